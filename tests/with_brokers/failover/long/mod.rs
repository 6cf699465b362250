//! Runs six failovers in a row between two clusters of three brokers, under load and with the
//! commands from the runbook. librdkafka clients check that no record is lost and no group skips a
//! record. The submodules have the other long failover and switch tests.

mod applications;
mod epochs;
mod hosts;
mod kills;
mod one_file;
pub(crate) mod pair;
mod switches;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Output;
use std::sync::Arc;

use kafka_protocol::messages::MetadataRequest;
use rdkafka::ClientConfig;
use regex::Regex;

use self::applications::{Applications, GROUPS, Memory, PARTITIONS, TOPIC};
use crate::eventually;
use crate::failback::rescue::rescue_topics;
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::ends::wait_for_same_end;
use crate::support::groups::{commit, committed};
use crate::support::kafka::{CONTROLLER_ID, ClusterOptions, ConfigOf, KafkaCluster};
use crate::support::operate::{offline, operate, planned, text};
use crate::support::poll_until;
use crate::support::process::free_port;
use crate::support::settings::Settings;
use crate::support::steps::reload;

/// A cluster, and the process that copies into it.
pub(crate) struct Site {
    pub(crate) kafka: KafkaCluster,
    mirror: &'static str,
    daemon: Option<Daemon>,
}

/// The numbers of the records that consumers see, by partition and offset.
type Log = BTreeMap<(i32, i64), usize>;

/// The members of a cluster that was killed leave their groups soon after its return.
fn three_brokers(name: &str) -> ClusterOptions {
    ClusterOptions::three_brokers(name)
        .with("default.replication.factor", "3")
        .with("min.insync.replicas", "2")
        .with("transaction.state.log.replication.factor", "3")
        .with("broker.session.timeout.ms", "20000")
        .with("group.consumer.min.session.timeout.ms", "10000")
        .with("group.consumer.session.timeout.ms", "10000")
}

impl Site {
    async fn start(mirror: &'static str, options: ClusterOptions) -> Self {
        let kafka = KafkaCluster::start(options).await;
        let daemon = None;
        Self {
            kafka,
            mirror,
            daemon,
        }
    }

    fn daemon(&mut self) -> &mut Daemon {
        self.daemon.as_mut().unwrap()
    }

    /// Runs a line of the runbook for this mirror, with more arguments.
    async fn run(&mut self, line: &str, more: &[&str]) -> Output {
        let page = include_str!("../../../../docs/runbook/way-back.md");
        assert!(page.contains(line.trim_end_matches(" --yes")), "{line}");
        let line = line.replace("east-to-west", self.mirror);
        let words: Vec<&str> = line
            .split(' ')
            .skip(1)
            .chain(more.iter().copied())
            .collect();
        operate(self.daemon(), &words).await
    }

    /// Runs a line until it succeeds and prints these words.
    async fn until(&mut self, line: &str, words: &[&str]) {
        eventually!(
            line,
            [
                output = self.run(line, &[]).await,
                printed = text(&output.stdout) + &text(&output.stderr)
            ],
            output.status.success() && words.iter().all(|words| printed.contains(words))
        );
    }

    /// Returns true if the dry run says that a failover would lose nothing.
    async fn loses_nothing(&mut self) -> bool {
        let line = "truemirror failover --mirror east-to-west --all --dry-run";
        self.run(line, &["--max-loss", "0"]).await.status.success()
    }

    async fn stop(&mut self) {
        self.until("truemirror failover --mirror east-to-west --all --yes", &[])
            .await;
        self.until(DESCRIBE, &["3 STOPPED"]).await;
    }

    async fn log(&self, topic: &str) -> Log {
        let record = Regex::new(r#"^(\d+): offset (\d+),.*value "record (\d+)""#).unwrap();
        let lines = read_all(&self.kafka.direct_bootstrap(), topic, "read_committed").await;
        let records = lines.iter().map(|line| {
            let found = record.captures(line).unwrap_or_else(|| panic!("{line}"));
            let place = (found[1].parse().unwrap(), found[2].parse().unwrap());
            (place, found[3].parse().unwrap())
        });
        records.collect()
    }

    /// All records that a consumer with this isolation level sees, as text.
    async fn records(&self, isolation: &'static str) -> BTreeSet<String> {
        let lines = read_all(&self.kafka.direct_bootstrap(), TOPIC, isolation).await;
        lines.into_iter().collect()
    }

    async fn rescued(&self) -> BTreeSet<usize> {
        let mut numbers = BTreeSet::new();
        for topic in rescue_topics(&self.kafka, TOPIC).await {
            numbers.extend(self.log(&topic).await.into_values());
        }
        numbers
    }

    async fn offsets(&self, group: &str) -> Vec<i64> {
        let offsets = committed(&self.kafka, group).await.into_values();
        offsets.map(|(offset, _)| offset).collect()
    }

    async fn topic_id(&self, wanted: &str) -> uuid::Uuid {
        let request = MetadataRequest::default().with_topics(None);
        let topics = self.kafka.admin(12, &request).await.topics.into_iter();
        let mut found =
            topics.filter(|topic| topic.name.as_ref().is_some_and(|name| **name == *wanted));
        found.next().unwrap().topic_id
    }

    async fn configs(&self) -> BTreeMap<String, String> {
        self.kafka
            .describe_config(&ConfigOf::Topic(TOPIC.into()))
            .await
    }
}

/// Words of a dry run.
const TRUNCATES: &str = "would TRUNCATE";
const DELETES: &str = "would DELETE";

const DESCRIBE: &str = "truemirror describe --mirror east-to-west";

/// Producers end, then consumers. An operator resets a group while truemirror is down. Nothing is
/// lost, and every offset arrives.
async fn fail_over_as_planned(
    from: &Site,
    to: &mut Site,
    [producers, consumers]: [Applications; 2],
    memory: &Memory,
) {
    producers.end().await;
    to.until(DESCRIBE, &["3 MIRRORING", "lag 0 records"]).await;
    consumers.end().await;
    let [(reset, _), _] = GROUPS;
    wait_for_offsets(from, to).await;
    to.daemon().kill();
    let back = (0..).zip(from.offsets(reset).await);
    let back: Vec<_> = back
        .map(|(partition, offset)| (TOPIC, partition, offset - 50))
        .collect();
    commit(&from.kafka, reset, &back, "").await;
    let log = from.log(TOPIC).await;
    for (_, partition, offset) in back {
        let mut read = memory.read.lock().unwrap();
        for (_, number) in log.range((partition, offset)..(partition + 1, 0)) {
            read.get_mut(reset).unwrap().remove(number);
        }
    }
    to.daemon().start_again();
    wait_for_offsets(from, to).await;
    poll_until("the forecast is 0", async || {
        to.loses_nothing()
            .await
            .then_some(())
            .ok_or_else(String::new)
    })
    .await;
    to.stop().await;
    assert_eq!(to.log(TOPIC).await, from.log(TOPIC).await);
    for (group, _) in GROUPS {
        assert_eq!(
            to.offsets(group).await,
            from.offsets(group).await,
            "{group}"
        );
    }
}

async fn wait_for_offsets(from: &Site, to: &Site) {
    for (group, _) in GROUPS {
        eventually!(
            "the offsets arrive",
            [
                wanted = from.offsets(group).await,
                found = to.offsets(group).await
            ],
            found == wanted
        );
    }
}

/// The source dies under load. With `lags`, truemirror has been down for a while, and the groups
/// have read records that it has not copied.
async fn fail_over_unplanned(
    from: &Site,
    to: &mut Site,
    [producers, consumers]: [Applications; 2],
    memory: &Memory,
    lags: bool,
) {
    if lags {
        to.daemon().kill();
        memory.progress().await;
    }
    for node in from.kafka.broker_ids().into_iter().chain([CONTROLLER_ID]) {
        from.kafka.kill(node);
    }
    if lags {
        to.daemon().start_again();
    }
    to.until(DESCRIBE, &[TOPIC]).await;
    assert!(!to.loses_nothing().await, "the loss is unknown");
    // A consumer cannot leave its group before the cluster returns, so the test does not wait for
    // it.
    drop(consumers);
    tokio::join!(to.stop(), producers.end());
}

/// Starts mirroring from the active cluster back to the other one. Returns whether truemirror
/// truncated the topic, and whether it deleted it. Both must match the dry run.
async fn fail_back(from: &mut Site, to: &mut Site, policy: Option<&str>) -> [bool; 2] {
    let topic_id = to.topic_id(TOPIC).await;
    let is_new = to.daemon.is_none();
    let file = if is_new {
        let (code, printed) = offline("reverse", &from.daemon().config_file(), &[]).await;
        assert_eq!(code, Some(0), "{printed}");
        printed
    } else {
        if let Some(policy) = policy {
            reload(to.daemon(), |file| {
                file.set("mirror.policy.on_divergence", policy)
            })
            .await;
        }
        std::fs::read_to_string(to.daemon().config_file()).unwrap()
    };
    let cuts = |site: &Site| {
        let words = [
            "truncating the records that exist only on the destination",
            "from_offset",
        ];
        site.daemon
            .as_ref()
            .map_or(0, |daemon| daemon.log_lines_with(&words).len())
    };
    let cuts_before = cuts(to);
    // `plan` ignores stopped topics, so use the dry run of `start` for them.
    let (foreseen, printed) = if is_new {
        let rows = planned(&file).await;
        to.daemon = Some(Daemon::start(&file));
        let has = |action| rows.iter().any(|row| row["action"] == action);
        assert!(!has("refused"), "{rows:#?}");
        ([has("truncate"), has("recreate")], format!("{rows:#?}"))
    } else {
        let line = "truemirror start --mirror east-to-west --all";
        let printed = poll_until("the dry run knows the records", async || {
            let output = to.run(line, &["--dry-run"]).await;
            let printed = text(&output.stdout) + &text(&output.stderr);
            if output.status.success() && !printed.contains("unknown") {
                Ok(printed)
            } else {
                Err(printed)
            }
        })
        .await;
        to.until(&format!("{line} --yes"), &[]).await;
        (
            [TRUNCATES, DELETES].map(|words| printed.contains(words)),
            printed,
        )
    };
    to.until(DESCRIBE, &["3 MIRRORING"]).await;
    let done = [cuts(to) > cuts_before, to.topic_id(TOPIC).await != topic_id];
    assert_eq!(done, foreseen, "cut and deleted: {printed}");
    done
}

/// Asserts that no group has committed past a record of the active log that it has not read.
async fn assert_nothing_is_skipped(active: &Site, memory: &Memory) {
    let log = active.log(TOPIC).await;
    for (group, _) in GROUPS {
        let offsets = active.offsets(group).await;
        assert_eq!(offsets.len(), PARTITIONS as usize, "{group}");
        let read = memory.read.lock().unwrap();
        let passed = log
            .iter()
            .filter(|((partition, offset), _)| *offset < offsets[*partition as usize]);
        let skipped: Vec<_> = passed
            .filter(|(_, number)| !read[group].contains(number))
            .collect();
        assert_eq!(skipped, [], "{group}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn six_failovers_in_a_row_lose_no_record_and_no_group_skips_one() {
    let (mut east, mut west) = tokio::join!(
        Site::start("west-to-east", three_brokers("long-east")),
        Site::start("east-to-west", three_brokers("long-west"))
    );
    let own = [
        ("retention.ms", "864000000"),
        ("max.message.bytes", "500000"),
    ];
    east.kafka.create_topic(TOPIC, PARTITIONS, 3, &own).await;
    let configs = east.configs().await;
    for (group, _) in GROUPS {
        let starts: Vec<_> = (0..PARTITIONS)
            .map(|partition| (TOPIC, partition, 0))
            .collect();
        commit(&east.kafka, group, &starts, "").await;
    }
    let more = format!(
        "[mirror.groups]\ninterval = \"500ms\"\n[mirror.policy]\non_divergence = \"truncate\"\n\
         [destination.takeover]\ncontrollers = [{:?}]\nbroker_id = 900\nbind = \"127.0.0.1:{}\"\n",
        west.kafka.controller(),
        free_port()
    );
    let file = config(
        &east.kafka.bootstrap(),
        &west.kafka.bootstrap(),
        &[TOPIC],
        &more,
    );
    west.daemon = Some(Daemon::start(&file.set("mirror.name", "east-to-west")));
    west.until(DESCRIBE, &["3 MIRRORING"]).await;

    let memory = Arc::new(Memory::default());
    let start = |site: &Site| {
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", site.kafka.direct_bootstrap());
        [Applications::producers, Applications::consumers].map(|start| start(&client, &memory))
    };
    let mut active = &mut east;
    let mut passive = &mut west;
    let mut applications = start(active);
    let mut before_failback = BTreeSet::new();
    for failover in 1..=6 {
        memory.progress().await;
        let is_planned = failover % 2 == 1;
        if is_planned {
            fail_over_as_planned(active, passive, applications, &memory).await;
        } else {
            fail_over_unplanned(active, passive, applications, &memory, failover != 6).await;
        }
        (active, passive) = (passive, active);
        assert_nothing_is_skipped(active, &memory).await;
        eventually!(
            "the topic has the configs of its first owner",
            [found = active.configs().await],
            found == configs
        );
        applications = start(active);
        memory.progress().await;
        if !is_planned {
            passive.kafka.start_all();
            passive.kafka.wait_ready().await;
            passive.kafka.wait_in_sync(TOPIC).await;
        }
        let policy = match failover {
            4 => Some("recreate"),
            6 => Some("truncate"),
            _ => None,
        };
        if failover == 6 {
            before_failback = passive.records("read_uncommitted").await;
        }
        let done = fail_back(active, passive, policy).await;
        // The last source may have died without any unmirrored record.
        if failover != 6 {
            assert_eq!(done, [failover == 2, failover == 4], "way back {failover}");
        }
        eprintln!("failover {failover} and its way back are done");
    }

    let [producers, consumers] = applications;
    producers.end().await;
    let from = active.kafka.direct_bootstrap();
    let to = passive.kafka.direct_bootstrap();
    wait_for_same_end(&from, &to, &[TOPIC]).await;
    let committed = active.records("read_committed").await;
    assert_eq!(passive.records("read_committed").await, committed);
    // The old source keeps the aborted records of its own clients. truemirror adds none.
    let aborted = &passive.records("read_uncommitted").await - &committed;
    assert_eq!(&aborted - &before_failback, BTreeSet::new());
    let kept: BTreeSet<usize> = active.log(TOPIC).await.into_values().collect();
    eventually!(
        "the groups have read every record",
        [
            read = memory.read.lock().unwrap(),
            unread = GROUPS.map(|(group, _)| kept.difference(&read[group]).count())
        ],
        unread == [0, 0]
    );
    consumers.end().await;
    wait_for_offsets(active, passive).await;
    let rescued = &active.rescued().await | &passive.rescued().await;
    let acknowledged = memory.acknowledged.lock().unwrap();
    let acknowledged: BTreeSet<usize> = acknowledged.values().flatten().copied().collect();
    let lost: Vec<_> = (&(&acknowledged - &kept) - &rescued).into_iter().collect();
    eprintln!(
        "{} records acknowledged, {} in the topic, {} rescued",
        acknowledged.len(),
        kept.len(),
        rescued.len()
    );
    assert_eq!(lost, [0_usize; 0]);
    assert!(!rescued.is_empty() && rescued.is_disjoint(&kept));
}
