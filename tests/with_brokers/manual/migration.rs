//! Runs the commands in `docs/guide/migration.md` against real clusters. Three teams move from the
//! cluster `old` to `new` in three waves, while the other teams keep working. A fourth team, the
//! bystander, stays on both clusters.

use std::collections::BTreeSet;

use kafka_protocol::messages::{ListGroupsRequest, MetadataRequest};

use super::bystander::{Access, PAYROLL, concerns_bystander};
use super::page::{Page, Step};
use super::secured_pair::Site;
use super::team::{Application, Team};
use super::terminal::{ACTION_NEEDED, CONFIG, READY, Terminal};
use crate::eventually;
use crate::security::acls::{DENY, all, create, delete};
use crate::support::kafka::ConfigOf;
use crate::support::process::free_port;
use crate::support::settings::Settings;
use crate::support::steps::end_of;

const PAGE: &str = "docs/guide/migration.md";

const SHOP: Team = Team {
    name: "shop",
    topics: &["orders"],
    foreign_topics: &[],
};
const BILLING: Team = Team {
    name: "billing",
    topics: &["invoices", "payments"],
    foreign_topics: &[],
};
const SEARCH: Team = Team {
    name: "search",
    topics: &["clicks"],
    foreign_topics: &["orders"],
};
const TEAMS: [Team; 3] = [SHOP, BILLING, SEARCH];

/// The producers pause at this count while the guide shows record counts.
const FIRST_RECORDS: usize = 20;

/// A team writes this many records right after its move, and then pauses again.
const RECORDS_AFTER_MOVE: usize = 5;

struct Migration {
    applications: [Application; 3],
    old: Site,
    new: Site,
    terminal: Terminal,
}

fn topics() -> impl Iterator<Item = &'static str> {
    TEAMS.into_iter().flat_map(|team| team.topics).copied()
}

impl Migration {
    /// Starts both clusters, with all teams working on `old`.
    async fn start() -> Self {
        let users = TEAMS.map(|team| team.name);
        let (mut old, mut new) =
            tokio::join!(Site::start("old", &users), Site::start("new", &users));
        tokio::join!(
            old.add_bystander(Access::OwnAcls),
            new.add_bystander(Access::OwnAndTesterAcls)
        );
        Box::pin(Self::start_on(old, new)).await
    }

    async fn start_on(old: Site, new: Site) -> Self {
        let mut terminal = Terminal::new(&new.kafka);
        old.add_to(&mut terminal).await;
        new.add_to(&mut terminal).await;

        for topic in topics() {
            old.kafka
                .create_topic(topic, 1, 1, &[("retention.ms", "864000000")])
                .await;
        }
        let mut applications = TEAMS.map(Application::new);
        for application in &mut applications {
            create(&old.kafka, &application.team.acls()).await;
            application.produce_up_to(FIRST_RECORDS);
            application.start(&old.kafka);
        }

        let migration = Self {
            applications,
            old,
            new,
            terminal,
        };
        migration.all_receive(FIRST_RECORDS).await;
        migration
    }

    fn use_free_ports(&self, file: &str, prefix: &str) {
        for table in ["listener", "http"] {
            let address = format!("127.0.0.1:{}", free_port());
            self.terminal.edit(file, |text| {
                text.set(&format!("{prefix}{table}.bind"), address)
            });
        }
    }

    fn exclude_bystander(&self) {
        self.terminal.edit(CONFIG, |file| {
            file.set_list("mirror.topics.exclude", &["__.*", PAYROLL])
                .set("mirror.groups.exclude", PAYROLL)
        });
    }

    async fn check_bystander(&mut self) {
        tokio::join!(self.old.check_bystander(), self.new.check_bystander());
    }

    async fn set_up(&mut self, page: &mut Page) {
        self.terminal.run(&page.step("init")).await;
        self.use_free_ports(CONFIG, "");
        self.exclude_bystander();
        self.terminal.run(&page.step("--grants")).await;

        self.new
            .start_truemirror(&self.terminal, &page.step("run").command);
        self.terminal
            .repeat(&page.step("status"), READY, "are in sync")
            .await;
    }

    fn produce_up_to(&self, count: usize) {
        for application in &self.applications {
            application.produce_up_to(count);
        }
    }

    async fn all_receive(&self, count: usize) {
        for application in &self.applications {
            for topic in application.team.subscription() {
                application.receives(topic, count).await;
            }
        }
    }

    /// Moves the team at this position in `TEAMS`, and waits until it works on `new`.
    async fn move_team(&mut self, wave: usize, switch: impl AsyncFnOnce(&Terminal) -> String) {
        let application = &mut self.applications[wave];
        application.stop().await;
        switch(&self.terminal).await;

        let count = application.sent() + RECORDS_AFTER_MOVE;
        application.produce_up_to(count);
        application.start(&self.new.kafka);
        application
            .receives(application.team.topics[0], count)
            .await;
        self.check_bystander().await;
    }

    async fn move_team_by(&mut self, wave: usize, step: &Step) {
        self.move_team(wave, async |terminal| terminal.confirm(step).await)
            .await;
    }

    async fn revoke(&self, team: Team) {
        for rule in team.acls() {
            delete(&self.old.kafka, Some(&rule)).await;
        }
    }

    /// Follows the steps that `finish` has printed.
    async fn remove_truemirror(&mut self, printed: &str) {
        self.old.kill_truemirror();
        self.new.kill_truemirror();
        for site in [&self.old, &self.new] {
            eventually!(
                "the group of truemirror is empty",
                [
                    listed = site
                        .kafka
                        .admin(4, &ListGroupsRequest::default())
                        .await
                        .groups,
                    own = listed
                        .iter()
                        .find(|group| group.group_id.as_str() == "truemirror")
                ],
                own.is_none_or(|group| group.group_state.as_str() == "Empty")
            );
        }

        for command in printed.lines().filter(|line| line.starts_with("kafka-")) {
            self.terminal.enter(command).await;
        }
        self.check_bystander().await;
    }

    async fn assert_each_record_arrived_once(&mut self) {
        let count = self
            .applications
            .iter()
            .map(Application::sent)
            .max()
            .unwrap()
            + 5;
        self.produce_up_to(count);
        self.all_receive(count).await;

        for application in &mut self.applications {
            application.stop().await;
        }
        for topic in topics() {
            assert_eq!(end_of(&self.new.kafka, topic).await, count as i64);
        }
    }

    async fn assert_only_applications_are_left(&self) {
        let (old, new) = (&self.old.kafka, &self.new.kafka);
        let acls_of_teams = async |cluster| {
            let mut acls = all(cluster).await;
            acls.retain(|rule| !concerns_bystander(rule));
            acls
        };
        eventually!(
            "new has only the teams' ACLs",
            [on_new = acls_of_teams(new).await],
            on_new == BTreeSet::from_iter(TEAMS.map(Team::acls).concat())
        );
        let on_old = acls_of_teams(old).await;
        assert!(
            on_old.iter().all(|(.., permission)| *permission == DENY),
            "{on_old:?}"
        );
        let fenced = on_old.iter().map(|(_, topic, ..)| topic.as_str());
        assert_eq!(BTreeSet::from_iter(fenced), topics().collect());

        for cluster in [old, new] {
            let listed = cluster
                .admin(9, &MetadataRequest::default().with_topics(None))
                .await
                .topics;
            let names = listed
                .iter()
                .filter(|topic| !topic.is_internal)
                .map(|topic| topic.name.as_ref().unwrap().as_str());
            assert_eq!(
                BTreeSet::from_iter(names),
                topics().chain([PAYROLL]).collect()
            );

            let groups = cluster.admin(4, &ListGroupsRequest::default()).await.groups;
            let names = groups.iter().map(|group| group.group_id.as_str());
            assert_eq!(
                BTreeSet::from_iter(names),
                TEAMS
                    .iter()
                    .map(|team| team.name)
                    .chain([PAYROLL])
                    .collect()
            );
        }

        new.create_topic("untouched", 1, 1, &[("retention.ms", "864000000")])
            .await;
        let expected = new
            .describe_config(&ConfigOf::Topic("untouched".into()))
            .await;
        for topic in topics() {
            assert_eq!(
                new.describe_config(&ConfigOf::Topic(topic.into())).await,
                expected
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_teams_migrate_to_a_new_cluster_one_by_one_and_truemirror_leaves_no_trace() {
    let mut migration = Box::pin(Migration::start()).await;
    let mut page = Page::read(PAGE);
    migration.set_up(&mut page).await;

    let terminal = &migration.terminal;
    terminal.run(&page.step("describe --groups")).await;
    terminal.run(&page.step("--dry-run")).await;
    migration
        .move_team_by(0, &page.step("--topics orders"))
        .await;

    let terminal = &migration.terminal;
    terminal.run(&page.step("verify")).await;
    terminal.run(&page.step("--remove")).await;
    terminal
        .repeat(&page.step("status"), ACTION_NEEDED, "acls-kept")
        .await;

    migration.produce_up_to(usize::MAX);
    migration.applications[1]
        .receives("invoices", 2 * FIRST_RECORDS)
        .await;
    for wave in [1, 2] {
        migration.move_team_by(wave, &page.step("switch")).await;
        migration.produce_up_to(usize::MAX);
        migration.revoke(TEAMS[wave]).await;
    }

    let printed = migration.terminal.confirm(&page.step("finish")).await;
    page.finish();
    migration.remove_truemirror(&printed).await;
    migration.assert_each_record_arrived_once().await;
    migration.assert_only_applications_are_left().await;
}

mod long {
    use regex::Regex;

    use super::*;
    use crate::support::checker::read_all;
    use crate::support::kafka::ClusterOptions;
    use crate::support::producer::TestRecord;
    use crate::support::steps::produce;

    /// Runs only the commands of the guide, and pastes only a setting that one of them prints.
    #[tokio::test(flavor = "multi_thread")]
    async fn teams_migrate_from_zookeeper_to_a_shared_cluster_that_has_one_of_their_topic_names() {
        let on_zookeeper = |options: ClusterOptions| {
            let options = ClusterOptions {
                kafka_version: "2.8.2".into(),
                ..options.with_zookeeper()
            };
            options.with(
                "authorizer.class.name",
                "kafka.security.authorizer.AclAuthorizer",
            )
        };
        let users = TEAMS.map(|team| team.name);
        let (old, mut new) = tokio::join!(
            Site::start_with("old", &users, on_zookeeper),
            Site::start("new", &users)
        );
        new.add_bystander(Access::OwnAndTesterAcls).await;
        old.kafka.create_topic(PAYROLL, 1, 1, &[]).await;
        produce(&old.kafka, PAYROLL, 0, &[TestRecord::new("a", "on old")]).await;

        let mut migration = Box::pin(Migration::start_on(old, new)).await;
        let mut page = Page::read(PAGE);
        migration.terminal.run(&page.step("init")).await;
        migration.use_free_ports(CONFIG, "");

        let terminal = &migration.terminal;
        let grants_and_check = page.step("--grants").command + " || true";
        let checked = terminal.enter(&grants_and_check).await;
        let setting = Regex::new(r#"set mirror\.topics\.(exclude = \[.*"\])"#).unwrap();
        let exclusion = &setting.captures(&checked).expect(&checked)[1];
        terminal.edit(CONFIG, |file| file.set_lines("mirror.topics", exclusion));
        terminal.wait_for("truemirror check").await;

        migration
            .new
            .start_truemirror(terminal, &page.step("run").command);
        terminal.wait_for(&page.step("status").command).await;
        terminal
            .enter(&page.step("describe --groups").command)
            .await;
        terminal.enter(&page.step("--dry-run").command).await;

        for (wave, team) in TEAMS.into_iter().enumerate() {
            let application = &mut migration.applications[wave];
            application.stop().await;
            let switch = page.step("switch").command + " --yes";
            migration.terminal.enter(&switch).await;
            application.start(&migration.new.kafka);

            if team.name == SHOP.name {
                for step in ["verify", "--remove"] {
                    migration.terminal.enter(&page.step(step).command).await;
                }
                page.step("status");
            }
        }

        let finish = page.step("finish").command + " --yes";
        let finished = migration.terminal.enter(&finish).await;
        assert!(finished.contains("stay there: payroll"), "{finished}");
        migration.assert_each_record_arrived_once().await;
        migration.new.check_bystander().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn three_teams_migrate_to_a_new_cluster_with_mirrors_configured_in_both_directions() {
        let mut migration = Box::pin(Migration::start()).await;
        let mut page = Page::read(PAGE);
        migration.produce_up_to(usize::MAX);

        migration
            .terminal
            .enter(&(page.step("init").command + " --pair old,new"))
            .await;
        migration.use_free_ports(CONFIG, "site.old.");
        migration.use_free_ports(CONFIG, "site.new.");
        migration.exclude_bystander();
        let Migration {
            old, new, terminal, ..
        } = &mut migration;
        terminal.run(&page.step("--grants")).await;
        new.start_truemirror(terminal, "truemirror run --site new");
        old.start_truemirror(terminal, "truemirror run --site old");
        terminal.wait_for("truemirror status").await;

        for (wave, team) in TEAMS.into_iter().enumerate() {
            let topics = team.topics.join(",");
            let switch = format!("truemirror switch --to new --topics {topics} --yes");
            migration
                .move_team(wave, async |terminal| terminal.enter(&switch).await)
                .await;
            migration.produce_up_to(usize::MAX);

            let terminal = &migration.terminal;
            terminal.wait_for("truemirror status").await;
            terminal
                .enter(&format!("truemirror verify --site new --topics {topics}"))
                .await;

            // The group search reads the copy of orders until the last wave.
            if team.name == BILLING.name {
                terminal
                    .enter(&format!("truemirror finish --topics {topics} --yes"))
                    .await;
                migration.revoke(team).await;
            }
        }

        let printed = migration.terminal.enter("truemirror finish --yes").await;
        migration.revoke(SHOP).await;
        migration.revoke(SEARCH).await;
        migration.remove_truemirror(&printed).await;
        migration.assert_each_record_arrived_once().await;
        migration.assert_only_applications_are_left().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_steps_that_status_prints_recover_records_written_to_the_old_cluster_after_migration()
     {
        let mut migration = Box::pin(Migration::start()).await;
        migration.set_up(&mut Page::read(PAGE)).await;
        for application in &mut migration.applications {
            application.stop().await;
        }
        let Migration {
            old, new, terminal, ..
        } = &migration;
        terminal
            .enter("truemirror switch --to new --topics orders --yes")
            .await;

        // The test is a superuser, so the write fence does not stop it.
        produce(&new.kafka, "orders", 0, &[TestRecord::new("a", "on time")]).await;
        produce(&old.kafka, "orders", 0, &[TestRecord::new("b", "late")]).await;
        terminal
            .wait_for("grep 'of orders-0' <(truemirror status)")
            .await;
        let task = terminal.enter("! truemirror status").await;
        let step = Regex::new(r"(?:\d\.|then) [^:]*:\s+(truemirror .*)").unwrap();
        let steps = Vec::from_iter(step.captures_iter(&task).map(|found| found[1].to_owned()));
        let [
            reverse,
            grants,
            run,
            preview,
            recover,
            replay,
            finish,
            delete,
        ] = steps.try_into().unwrap();

        terminal.enter(&reverse).await;
        terminal.edit("back.toml", |file| {
            file.set_lines("mirror.topics", "include = ['orders']")
        });
        migration.use_free_ports("back.toml", "");
        terminal.enter(&format!("{grants} | sh -e")).await;
        let reverse_mirror = terminal.start(&run, "back.log");
        terminal
            .wait_for("grep -E 'FAILED|diverged' <(truemirror describe --config back.toml)")
            .await;
        terminal.enter(&preview).await;
        terminal.enter(&format!("{recover} --yes")).await;
        terminal
            .wait_for("grep 'rescue-topic' <(truemirror status)")
            .await;
        terminal.enter(&format!("{replay} --yes")).await;
        terminal.enter(&format!("{finish} --yes")).await;
        terminal.enter(&delete).await;
        drop(reverse_mirror);

        terminal.wait_for("truemirror status").await;
        let records = read_all(&new.kafka.direct_bootstrap(), "orders", "read_committed").await;
        assert_eq!(records.len(), FIRST_RECORDS + 2, "{records:#?}");

        terminal.enter("truemirror switch --to new --yes").await;
        for team in TEAMS {
            migration.revoke(team).await;
        }
        // The check for late records must first see that the new offsets on `old` are copies.
        terminal.wait_for("truemirror finish --dry-run").await;
        let printed = terminal.enter("truemirror finish --yes").await;
        migration.remove_truemirror(&printed).await;
        migration.assert_only_applications_are_left().await;
    }
}
