//! Tests migrations to a managed cluster with restrictions (topic policies, limited ACL support),
//! from `init` to `finish`. The simulated tenant applies only the remedies that truemirror prints,
//! and `check` must predict the outcome for each topic.

mod long {
    use kafka_protocol::messages::ApiVersionsResponse;
    use regex::Regex;
    use serde::Deserialize;
    use serde_json::Value;

    use crate::eventually;
    use crate::manual::secured_pair::Site;
    use crate::manual::team::{Application, Team};
    use crate::manual::terminal::{CONFIG, Terminal};
    use crate::security::acls::{
        ALL, ALLOW, CLUSTER, DENY, DESCRIBE, GROUP, LITERAL, TOPIC, WRITE, all, create, rule,
        wait_rules,
    };
    use crate::support::kafka::{ClusterOptions, ConfigOf};
    use crate::support::policy::with_policy;
    use crate::support::process::free_port;
    use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
    use crate::support::proxy::{Action, Rule};
    use crate::support::raw::{API_VERSIONS, on_answer};
    use crate::support::settings::Settings;
    use crate::support::steps::{arrives, produce};

    const SHOP: Team = Team {
        name: "shop",
        topics: &["orders"],
        foreign_topics: &[],
    };
    const RECORDS_ON_OLD: usize = 10;

    struct Tenant {
        shop: Application,
        old: Site,
        new: Site,
        terminal: Terminal,
    }

    #[derive(Debug, Deserialize)]
    struct Row {
        check: String,
        result: String,
        found: String,
        what_to_do: String,
    }

    #[derive(Debug, Deserialize)]
    struct Report {
        rows: Vec<Row>,
    }

    impl Report {
        fn row(&self, result: &str, words: &str) -> &Row {
            let mut rows = self.rows.iter();
            rows.find(|row| row.result == result && row.found.contains(words))
                .unwrap_or_else(|| panic!("no {result} with {words:?} in {self:#?}"))
        }

        fn failures(&self) -> impl Iterator<Item = &Row> {
            self.rows.iter().filter(|row| row.result == "FAIL")
        }

        fn fails(&self, topic: &str) -> bool {
            self.failures().any(|row| row.found.contains(topic))
        }
    }

    impl Tenant {
        /// Starts both clusters, with the team `shop` working on `old`. Every broker of `old` has a
        /// replica of `orders`.
        async fn start(
            old: impl FnOnce(ClusterOptions) -> ClusterOptions,
            new: impl FnOnce(ClusterOptions) -> ClusterOptions,
        ) -> Self {
            let users = [SHOP.name];
            let (old, new) = tokio::join!(
                Site::start_with("old", &users, old),
                Site::start_with("new", &users, new)
            );
            let mut terminal = Terminal::new(&old.kafka);
            old.add_to(&mut terminal).await;
            new.add_to(&mut terminal).await;

            let replicas = old.kafka.broker_ids().len() as i16;
            old.kafka.create_topic("orders", 1, replicas, &[]).await;
            create(&old.kafka, &SHOP.acls()).await;
            wait_rules(&old.kafka, &SHOP.acls()).await;

            let mut shop = Application::new(SHOP);
            shop.produce_up_to(RECORDS_ON_OLD);
            shop.start(&old.kafka);
            shop.receives("orders", RECORDS_ON_OLD).await;
            shop.stop().await;

            Self {
                shop,
                old,
                new,
                terminal,
            }
        }

        /// Writes the configuration, and grants the permissions on old. Returns the output of
        /// `init`.
        async fn init(&self) -> String {
            let printed = self
                .terminal
                .enter(
                    "truemirror init --migration \
                     --source kafka-old:9093 --source-security properties_file=old.properties \
                     --destination kafka-new:9093 --destination-security properties_file=new.properties",
                )
                .await;
            self.terminal.edit(CONFIG, |file| {
                file.set("listener.bind", format!("127.0.0.1:{}", free_port()))
                    .set("http.bind", format!("127.0.0.1:{}", free_port()))
                    .set("state.partitions", 3)
                    .set("mirror.metadata_refresh_interval", "2s")
            });

            self.grant("old").await;
            printed
        }

        async fn grant(&self, cluster: &str) {
            let grants = format!("truemirror check --grants --for switch --side {cluster}");
            let line = format!("{grants} --admin-config {cluster}-admin.properties | sh -e");
            self.terminal.enter(&line).await;
            self.terminal
                .wait_for(&format!(
                    "grep 'no permissions are missing' <({grants} 2>&1)"
                ))
                .await;
        }

        /// The operator of `new` grants truemirror its topics and groups, but nothing on the
        /// cluster resource.
        async fn grant_topics_and_groups(&self) {
            let grants = [TOPIC, GROUP]
                .map(|kind| rule((kind, "*", LITERAL), "truemirror", "*", ALL, ALLOW));
            create(&self.new.kafka, &grants).await;
            eventually!(
                "new has the grants",
                [acls = all(&self.new.kafka).await],
                grants.iter().all(|grant| acls.contains(grant))
            );
        }

        async fn check(&self) -> Report {
            let line = "truemirror check --json 2>/dev/null && echo 0 || echo $?";
            let printed = self.terminal.enter(line).await;
            let (json, code) = printed.trim_end().rsplit_once('\n').unwrap();

            let report: Report = serde_json::from_str(json).unwrap();
            assert_eq!(code == "1", report.failures().next().is_some(), "{printed}");
            report
        }

        /// Starts truemirror, and asserts that exactly the topics that `report` has not failed can
        /// be switched.
        async fn run_as_predicted(&mut self, report: &Report, topics: &[&str]) {
            self.new.start_truemirror(&self.terminal, "truemirror run");
            self.terminal.wait_for("truemirror describe").await;

            for topic in topics {
                eventually!(
                    "the topic is mirrored or has failed",
                    [partition = self.first_partition(topic).await],
                    partition["state"] == "FAILED"
                        || (partition["state"] == "MIRRORING" && partition["lag"] == 0)
                );

                let dry_run = format!("truemirror switch --to new --topics {topic} --dry-run");
                if report.fails(topic) {
                    self.terminal.wait_for(&format!("! {dry_run}")).await;
                } else {
                    self.terminal.wait_for(&dry_run).await;
                    arrives(&self.old.kafka, &self.new.kafka, &[topic]).await;
                }
            }
        }

        async fn first_partition(&self, topic: &str) -> Value {
            let line = "truemirror describe --json 2>/dev/null || true";
            let rows = serde_json::from_str(&self.terminal.enter(line).await);
            let rows: Vec<Value> = rows.unwrap_or_default();
            rows.into_iter()
                .find(|row| row["topic"] == topic)
                .unwrap_or_default()
        }

        /// Sets the list of `[mirror.topics]` that the remedy prints.
        fn set_printed_list(&self, row: &Row) {
            let setting = Regex::new(r#"mirror\.topics\.(\w+ = \[.*"\])"#).unwrap();
            let found = setting
                .captures(&row.what_to_do)
                .unwrap_or_else(|| panic!("{row:?}"));
            self.terminal
                .edit(CONFIG, |file| file.set_lines("mirror.topics", &found[1]));
        }

        async fn run_printed_grants(&self, row: &Row) {
            let command = Regex::new(r"kafka-acls\.sh [^\n;]*").unwrap();
            let commands = Vec::from_iter(command.find_iter(&row.what_to_do));
            assert!(!commands.is_empty(), "{row:?}");

            for command in commands {
                self.terminal.enter(command.as_str()).await;
            }
        }

        /// Switches all topics and runs `finish`. The team resumes from its committed offset.
        async fn complete(&mut self) {
            self.terminal.wait_for("truemirror check").await;
            self.terminal
                .wait_for("truemirror switch --to new --dry-run")
                .await;
            self.terminal
                .enter("truemirror switch --to new --yes")
                .await;

            self.shop.produce_up_to(2 * RECORDS_ON_OLD);
            self.shop.start(&self.new.kafka);
            self.shop.receives("orders", 2 * RECORDS_ON_OLD).await;
            self.shop.stop().await;

            self.terminal.wait_for("truemirror finish --dry-run").await;
            self.terminal.enter("truemirror finish --yes").await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn acl_sync_locks_nobody_out_of_a_cluster_that_allows_everyone_by_default() {
        let open = |options: ClusterOptions| {
            options
                .with("allow.everyone.if.no.acl.found", "true")
                .with("super.users", "User:ANONYMOUS")
        };
        let lenient =
            |options: ClusterOptions| options.with("transaction.max.timeout.ms", "3600000");
        let mut tenant = Box::pin(Tenant::start(lenient, open)).await;
        tenant.new.kafka.create_topic("resident", 1, 1, &[]).await;
        tenant.init().await;

        let report = tenant.check().await;
        assert_eq!(report.failures().count(), 0, "{report:#?}");
        report.row(
            "WARN",
            "transaction.max.timeout.ms is 900000 on new and 3600000 on old",
        );

        let terminal = &tenant.terminal;
        tenant.new.start_truemirror(terminal, "truemirror run");
        arrives(&tenant.old.kafka, &tenant.new.kafka, &["orders"]).await;
        terminal
            .wait_for("grep 'holds back 1 of the ACLs' <(truemirror status | tr -s ' \\n' ' ')")
            .await;
        // A new topic has no clients to lock out, but the group might.
        let of_topic = [
            rule((TOPIC, "orders", LITERAL), "truemirror", "*", ALL, ALLOW),
            rule((TOPIC, "orders", LITERAL), "shop", "*", ALL, ALLOW),
            rule((TOPIC, "orders", LITERAL), "shop", "*", WRITE, DENY),
        ];
        wait_rules(&tenant.new.kafka, &of_topic).await;

        // A closed cluster looks the same if truemirror has its access from a role.
        let refusal = terminal.enter("! truemirror switch --to new --yes").await;
        assert!(
            refusal.contains("User:shop would be denied access"),
            "{refusal}"
        );

        let warning = report.row("WARN", "would be the first");
        assert_eq!(warning.check, "acls");
        tenant.run_printed_grants(warning).await;

        let own = [(TOPIC, "orders"), (GROUP, "shop")]
            .map(|(kind, name)| rule((kind, name, LITERAL), "truemirror", "*", ALL, ALLOW));
        let fence = rule((TOPIC, "orders", LITERAL), "shop", "*", WRITE, DENY);
        wait_rules(
            &tenant.new.kafka,
            &[&own[..], &SHOP.acls(), &[fence]].concat(),
        )
        .await;
        let dry_run = "truemirror switch --to new --dry-run";
        tenant.terminal.wait_for(dry_run).await;
        let dry_run = tenant.terminal.enter(dry_run).await;
        assert!(dry_run.contains("transaction.max.timeout.ms"), "{dry_run}");

        tenant.complete().await;
        let client = "--bootstrap-server kafka-new:9093 --command-config";
        tenant
            .terminal
            .enter(&format!(
                "echo record | kafka-console-producer.sh {client} new-app.properties --sync --topic resident
                kafka-acls.sh {client} new-admin.properties --add --allow-principal User:app --topic next"
            ))
            .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restrictive_topic_policy_blocks_only_the_topic_with_an_oversized_batch() {
        const BATCH_CAP: i64 = 2_000_003;
        const DAY_MS: i64 = 86_400_000;

        let two_brokers = |options| ClusterOptions {
            brokers: 2,
            ..options
        };
        let large_batches = |options| two_brokers(options).with("message.max.bytes", "10485760");
        let restricted = |options| {
            let configs = [
                "cleanup.policy",
                "max.message.bytes",
                "message.timestamp.after.max.ms",
                "retention.ms",
            ];
            let caps = [
                ("replicas", 1),
                ("max.message.bytes", BATCH_CAP),
                ("retention.ms", 30 * DAY_MS),
            ];
            with_policy(two_brokers(options), &configs, &caps)
        };
        let mut tenant = Box::pin(Tenant::start(large_batches, restricted)).await;

        let old = &tenant.old.kafka;
        let archive = [("retention.ms", "31536000000"), ("segment.ms", "3600000")];
        old.create_topic("archive", 1, 1, &archive).await;
        produce(old, "archive", 0, &records(1, 10)).await;
        old.create_topic("images", 1, 1, &[]).await;
        let large = ProducerOptions {
            extra: vec![("message.max.bytes".into(), "10000000".into())],
            ..ProducerOptions::default()
        };
        let image = TestRecord::new("image", &"x".repeat(3_000_000));
        let producer = Producer::new(&old.direct_bootstrap(), &large).await;
        producer.produce("images", 0, &[image]).await;

        tenant.init().await;
        tenant.grant("new").await;
        let report = tenant.check().await;
        for lowered in [
            "__mirror_state only with replication factor 1 instead of 2",
            "__mirror_state only with no min.compaction.lag.ms",
            "orders only with replication factor 1 instead of 2",
            "orders only with max.message.bytes=2000003 instead of 10485760",
            "archive would have retention.ms=-1 instead of 31536000000",
        ] {
            report.row("WARN", lowered);
        }
        assert!(report.fails("images"), "{report:#?}");
        assert_eq!(report.failures().count(), 1, "{report:#?}");

        tenant
            .run_as_predicted(&report, &["orders", "archive", "images"])
            .await;
        let orders = ConfigOf::Topic("orders".into());
        let configs = tenant.new.kafka.describe_config(&orders).await;
        assert_eq!(configs["max.message.bytes"], BATCH_CAP.to_string());

        tenant.set_printed_list(report.row("FAIL", "images"));
        tenant.set_printed_list(report.row("WARN", "archive only with no segment.ms"));
        tenant
            .terminal
            .wait_for("truemirror status >status.txt && grep batch-limit-lowered status.txt")
            .await;
        tenant.complete().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn plain_topics_migrate_without_acl_apis_or_cluster_permissions() {
        const ACL_APIS: [i16; 3] = [29, 30, 31];

        let mut tenant = Box::pin(Tenant::start(|options| options, |options| options)).await;
        let without_acls = on_answer(|answer: &mut ApiVersionsResponse| {
            answer
                .api_keys
                .retain(|api| !ACL_APIS.contains(&api.api_key));
        });
        let proxy = tenant.new.kafka.proxy();
        proxy.add(Rule::on(API_VERSIONS, Action::ReplaceAnswer(without_acls)));

        let old = &tenant.old.kafka;
        old.create_topic("payments", 1, 1, &[]).await;
        let options = ProducerOptions::default().transactional("payments");
        let producer = Producer::new(&old.direct_bootstrap(), &options).await;
        producer.begin().await;
        producer.produce("payments", 0, &records(1, 3)).await;
        producer.commit().await;

        let printed = tenant.init().await;
        let decision = "ACLs are not synced, because new does not support ACL requests";
        assert!(printed.contains(decision), "{printed}");
        let needed = tenant
            .terminal
            .enter("truemirror check --grants --side new")
            .await;
        assert!(
            needed.contains("on every topic") && !needed.contains("kafka-acls.sh"),
            "{needed}"
        );
        create(&tenant.new.kafka, &SHOP.acls()).await;
        tenant.grant_topics_and_groups().await;

        let report = tenant.check().await;
        assert!(report.fails("payments"), "{report:#?}");
        assert_eq!(report.failures().count(), 1, "{report:#?}");
        tenant
            .run_as_predicted(&report, &["orders", "payments"])
            .await;

        tenant.set_printed_list(report.row("FAIL", "payments"));
        tenant.complete().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_failing_acl_sync_blocks_the_switch_only_while_an_application_lacks_access() {
        let mut tenant = Box::pin(Tenant::start(|options| options, |options| options)).await;
        let cluster = (CLUSTER, "kafka-cluster", LITERAL);
        create(
            &tenant.new.kafka,
            &[rule(cluster, "truemirror", "*", DESCRIBE, ALLOW)],
        )
        .await;
        tenant.grant_topics_and_groups().await;
        tenant.init().await;

        let report = tenant.check().await;
        let offer = &report.row("FAIL", "cannot keep producers").what_to_do;
        assert!(offer.contains("fence_standby = false"), "{offer}");
        tenant.terminal.edit(CONFIG, |file| {
            file.set("mirror.policy.fence_standby", false)
        });

        let report = tenant.check().await;
        let offer = &report.row("WARN", "cannot create ACLs").what_to_do;
        assert!(offer.contains("--operation Alter --cluster"), "{offer}");
        assert!(offer.contains("removing mirror.acls.include"), "{offer}");
        assert!(report.fails("orders"), "{report:#?}");
        tenant.run_as_predicted(&report, &["orders"]).await;

        let refusal = tenant
            .terminal
            .enter("! truemirror switch --to new --yes")
            .await;
        assert!(
            refusal.contains("User:shop would be denied access"),
            "{refusal}"
        );

        // Each check prints the next of the three grants: Read, Write, and the group.
        for _ in 0..3 {
            let acls = all(&tenant.new.kafka).await.len();
            tenant
                .run_printed_grants(tenant.check().await.row("FAIL", "User:shop"))
                .await;
            eventually!(
                "new has the grant",
                [now = all(&tenant.new.kafka).await.len()],
                now > acls
            );
        }
        tenant.complete().await;
    }
}
