//! Follows the guide to one bootstrap address for both clusters, from the file that `init` writes
//! to a running producer that follows a failover through HAProxy. truemirror has only the
//! documented permissions, and the read fence must keep consumers off the standby. The fault
//! scenario `one-address` has more clients, and clusters with two brokers.

mod long {
    use std::fs;

    use rdkafka::ClientConfig;
    use rdkafka::producer::{FutureProducer, FutureRecord};
    use tempfile::TempDir;

    use crate::eventually;
    use crate::manual::bystander::concerns_bystander;
    use crate::manual::page::{Page, settings_on};
    use crate::manual::pair::set_up;
    use crate::manual::secured_pair::{CANARY, ORDERS, SecuredPair, Site};
    use crate::manual::terminal::{CONFIG, READY, Running, Terminal};
    use crate::security::acls::{DENY, READ, all, create, read};
    use crate::support::HANG;
    use crate::support::process::free_port;
    use crate::support::security::{PASSWORD, TestCa};
    use crate::support::settings::{Settings, fill_in};
    use crate::support::steps::end_of;

    const GUIDE: &str = "docs/guide/one-address.md";
    const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy");

    /// HAProxy and `truemirror follow`, which run until this value is dropped.
    struct SharedAddress {
        bootstrap: String,
        _processes: [Running; 2],
        _directory: TempDir,
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_guide_leads_to_a_producer_that_follows_a_failover() {
        let pair = &mut SecuredPair::start().await;
        Box::pin(set_up(pair)).await;
        let readers = [read(ORDERS, "app"), read(ORDERS, "backup")];
        create(&pair.east.kafka, &readers).await;

        let mut page = Page::read(GUIDE);
        Box::pin(turn_on_the_setting(pair, &mut page)).await;
        Box::pin(open_the_http_endpoints(pair)).await;
        let address = Box::pin(point_the_address(pair, &mut page)).await;
        Box::pin(switch(pair, &mut page)).await;
        page.finish();

        Box::pin(fail_over(pair, &address)).await;
        Box::pin(bring_back_west(pair)).await;
        pair.check_bystander().await;
    }

    async fn turn_on_the_setting(SecuredPair { terminal, .. }: &SecuredPair, page: &mut Page) {
        let settings = settings_on(GUIDE, "shared_address");
        let (_header, lines) = settings.split_once('\n').unwrap();
        terminal.edit(CONFIG, |file| {
            let header = "\n[mirror.policy]\n";
            fill_in(&file, header, &format!("{header}{lines}"))
                .set("mirror.metadata_refresh_interval", "2s")
        });
        terminal.run(&page.step("--grants")).await;

        // The clusters of this test have one broker, which is their only shortcoming.
        let checked = terminal.run(&page.step("check")).await;
        assert!(checked.contains("has one replica of"), "{checked}");
        assert!(!checked.contains("kafka-acls.sh"), "{checked}");
    }

    /// Uses the settings to which the guide links. Each site gets its own token.
    async fn open_the_http_endpoints(pair: &mut SecuredPair) {
        let SecuredPair {
            east,
            west,
            terminal,
        } = pair;

        let ca = TestCa::new("operations");
        let identity = ca.issue("truemirror", &["127.0.0.1"]);
        fs::copy(ca.ca_file(), terminal.path("ca.pem")).unwrap();
        fs::copy(identity.cert_file, terminal.path("tls.crt")).unwrap();
        fs::copy(identity.key_file, terminal.path("tls.key")).unwrap();
        terminal.enter("chmod 600 tls.key").await;

        let settings =
            terminal.with_real_values(&settings_on("docs/reference/security.md", "[http]"));
        terminal.edit(CONFIG, |file| format!("{file}\n{settings}"));

        for name in ["east", "west"] {
            let token = terminal.path(&format!("{name}-token"));
            let token = token.to_str().unwrap();
            let create_token = format!("umask 077; openssl rand -hex 32 >'{token}'");
            terminal.enter(&create_token).await;

            let address = format!("127.0.0.1:{}", free_port());
            terminal.alias(&format!("truemirror-{name}:9495"), &address);
            terminal.edit(CONFIG, |file| {
                file.set(&format!("site.{name}.http.bind"), address)
                    .set(&format!("site.{name}.http.token_file"), token)
            });
        }

        for (site, name) in [(west, "west"), (east, "east")] {
            site.kill_truemirror();
            site.start_truemirror(terminal, &format!("truemirror run --site {name}"));
        }
    }

    async fn point_the_address(pair: &mut SecuredPair, page: &mut Page) -> SharedAddress {
        // The path of a socket must be short, so this is not the terminal's directory.
        let directory = tempfile::tempdir().unwrap();
        let terminal = &mut pair.terminal;
        terminal.alias("/usr/share/doc/truemirror/examples", DEPLOY);
        for example in [
            "/usr/local/bin",
            "/var/lib/truemirror-follow",
            "/run/haproxy",
        ] {
            terminal.alias(example, directory.path().to_str().unwrap());
        }
        terminal.run(&page.step("install")).await;

        let bootstrap = format!("127.0.0.1:{}", free_port());
        let haproxy = start_haproxy(pair, &bootstrap);
        let follower = start_follower(&pair.terminal, &page.step("FOLLOW_ARGUMENTS").command);

        SharedAddress {
            bootstrap,
            _processes: [haproxy, follower],
            _directory: directory,
        }
    }

    fn start_haproxy(pair: &SecuredPair, bootstrap: &str) -> Running {
        let mut config = fs::read_to_string(format!("{DEPLOY}/follow/haproxy.cfg")).unwrap();
        config = fill_in(&config, "0.0.0.0:9093", bootstrap);
        config = fill_in(&config, ".sock user truemirror-follow", ".sock");
        for (site, name) in [(&pair.east, "east"), (&pair.west, "west")] {
            for broker in 1..=2 {
                let example = format!("kafka-{name}-{broker}:9093");
                config = fill_in(&config, &example, &site.kafka.bootstrap());
            }
        }

        let terminal = &pair.terminal;
        let config = terminal.with_real_values(&config);
        fs::write(terminal.path("haproxy.cfg"), config).unwrap();
        terminal.start("haproxy -f haproxy.cfg", "haproxy.log")
    }

    /// Runs the command of the systemd unit. `variable` is the content of its environment file.
    fn start_follower(terminal: &Terminal, variable: &str) -> Running {
        let unit = format!("{DEPLOY}/systemd/truemirror-follow.service");
        let unit = fs::read_to_string(unit).unwrap();
        let mut lines = unit.lines();
        let command = lines.find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/"));

        let line = format!("env {variable} sh -c 'exec {}'", command.unwrap());
        terminal.start(&line, "follow.log")
    }

    async fn switch(pair: &SecuredPair, page: &mut Page) {
        let SecuredPair {
            east,
            west,
            terminal,
        } = pair;

        wait_for_address(terminal, "east").await;
        wait_for_denied_readers(west, &["User:app"]).await;
        terminal
            .wait_for("grep 'producer IDs of the standby are above' west.log")
            .await;
        terminal
            .repeat(&page.step("status"), READY, "No action needed")
            .await;

        let switched = terminal.confirm(&page.step("switch")).await;
        assert!(switched.contains("were not raised"), "{switched}");
        assert!(!switched.contains("bootstrap.servers"), "{switched}");
        wait_for_address(terminal, "west").await;
        wait_for_denied_readers(east, &["User:app"]).await;
        terminal.wait_for("truemirror status").await;
        wait_for_denied_readers(west, &[]).await;
    }

    async fn fail_over(pair: &mut SecuredPair, address: &SharedAddress) {
        let SecuredPair {
            east,
            west,
            terminal,
        } = pair;

        let producer = producer_of(&address.bootstrap);
        send(&producer).await;
        assert_eq!(end_of(&west.kafka, CANARY).await, 1);
        eventually!(
            "the copy of the record",
            [end = end_of(&east.kafka, CANARY).await],
            end > 0
        );

        // The new process cannot know that its cluster is still the standby.
        west.go_down();
        east.kill_truemirror();
        east.start_truemirror(terminal, "truemirror run --site east");
        terminal
            .wait_for("grep 'has not read the state topic on west' follow.log")
            .await;
        wait_for_address(terminal, "west").await;

        let result = terminal
            .enter("truemirror failover --to east --yes --json")
            .await;
        assert!(result.contains("\"epochs_not_raised\""), "{result}");
        let mut rules = all(&east.kafka).await;
        rules.retain(|rule| !concerns_bystander(rule));
        assert!(rules.iter().all(|rule| rule.6 != DENY), "{rules:?}");

        let end = end_of(&east.kafka, CANARY).await;
        send(&producer).await;
        assert_eq!(end_of(&east.kafka, CANARY).await, end + 1);
    }

    /// The old cluster gets the read fence, until the setting is turned off.
    async fn bring_back_west(SecuredPair { west, terminal, .. }: &mut SecuredPair) {
        west.come_back();
        west.start_truemirror(terminal, "truemirror run --site west");
        wait_for_denied_readers(west, &["User:app"]).await;

        terminal.edit(CONFIG, |file| {
            file.set("mirror.policy.shared_address", false)
        });
        wait_for_denied_readers(west, &[]).await;
        wait_for_address(terminal, "east").await;
    }

    fn producer_of(bootstrap: &str) -> FutureProducer {
        ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("security.protocol", "SASL_PLAINTEXT")
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", "app")
            .set("sasl.password", PASSWORD)
            .set("enable.idempotence", "true")
            .create()
            .unwrap()
    }

    async fn send(producer: &FutureProducer) {
        let record = FutureRecord::<(), _>::to(CANARY).payload("test");
        producer.send(record, HANG).await.unwrap();
    }

    async fn wait_for_address(terminal: &Terminal, cluster: &str) {
        let line = format!("grep -x 'active {cluster}' /var/lib/truemirror-follow/kafka.map");
        terminal.wait_for(&line).await;
    }

    async fn wait_for_denied_readers(site: &Site, wanted: &[&str]) {
        let denied = async || {
            let rules = all(&site.kafka).await.into_iter();
            let denials = rules.filter(|rule| (rule.5, rule.6) == (READ, DENY));
            Vec::from_iter(denials.map(|rule| rule.3))
        };
        eventually!(
            "the read fence",
            [denied = denied().await],
            denied == wanted
        );
    }
}
