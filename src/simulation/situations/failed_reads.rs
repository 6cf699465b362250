//! Checks that a failed read never looks like good news. It runs `status`, `finish`, `check`, `plan`
//! and the dry run of a switch while one kind of Kafka request at a time fails. Each problem must
//! still be reported, or the command must say what it could not check. In a healthy situation, the
//! command must say so for every read that its result depends on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_readiness::{Finding, Report, Severity};

use super::masks::masked;
use super::play;
use super::stage::{Host, Stage, produce};
use super::table::{INTO_WEST, start_mirror};
use crate::kafka::Kafka;

/// The requests with which these commands inspect a cluster, with their API keys.
const REQUESTS: [(&str, i16); 11] = [
    ("Fetch", 1),
    ("ListOffsets", 2),
    ("Metadata", 3),
    ("OffsetFetch", 9),
    ("DescribeGroups", 15),
    ("ListGroups", 16),
    ("OffsetForLeaderEpoch", 23),
    ("DescribeAcls", 29),
    ("DescribeConfigs", 32),
    ("DescribeCluster", 60),
    ("DescribeTransactions", 65),
];

/// The findings that report a failed read.
const ADMISSIONS: [Code; 4] = [
    Code::NotChecked,
    Code::ClusterSilent,
    Code::StatesUnread,
    Code::NoLeader,
];

/// The simulated time in which the processes reconnect after a fault.
const RECOVERY: Duration = Duration::from_secs(15);

#[derive(Debug)]
enum Fault {
    Request((&'static str, i16)),
    /// Partition 0 of this topic has no leader.
    NoLeader(Arc<str>),
}

impl Fault {
    fn all(cluster: &Kafka) -> Vec<Self> {
        let mut topics = Vec::from_iter(cluster.state().topics.keys().cloned());
        topics.retain(|topic| !topic.starts_with("__") || is_rescue_topic(topic));

        let requests = REQUESTS.into_iter().map(Self::Request);
        requests
            .chain(topics.into_iter().map(Self::NoLeader))
            .collect()
    }

    async fn during<T>(&self, cluster: &Kafka, command: impl Future<Output = T>) -> T {
        cluster.change(|state| match self {
            Self::Request((_, api_key)) => state.faults.failing_api = Some(*api_key),
            Self::NoLeader(topic) => state.partition(topic, 0).unwrap().lose_leader(),
        });

        let output = command.await;

        cluster.change(|state| {
            state.faults.failing_api = None;
            state.start_brokers();
        });
        sleep(RECOVERY).await;
        output
    }
}

/// Plays the scenario `arrange`. At each point where the scenario stores the output of one of the
/// commands, runs that command with each fault.
pub(super) fn assert_nothing_is_hidden(arrange: impl AsyncFnOnce(&mut Stage)) {
    play(async |stage| {
        stage.before_record = Some(|stage, host, command| {
            Box::pin(async move {
                let is_switch = command.starts_with("switch ") && command.ends_with(" --dry-run");
                if command == "status" {
                    Box::pin(check_status(stage, host)).await;
                } else if is_switch || ["check", "plan"].contains(&command) {
                    Box::pin(check_preview(stage, host, command)).await;
                }
            })
        });
        arrange(stage).await;
    });
}

/// Each fault on each cluster that is running.
fn faults(stage: &Stage) -> Vec<(&Kafka, Fault)> {
    let running = [&stage.east, &stage.west].into_iter();
    let running = running.filter(|cluster| cluster.answers());
    running
        .flat_map(|cluster| {
            Fault::all(cluster)
                .into_iter()
                .map(move |fault| (cluster, fault))
        })
        .collect()
}

async fn findings(stage: &Stage, host: Host) -> Vec<Finding> {
    let printed = stage.run(host, "status --json").await;
    let report: Report =
        serde_json::from_str(&printed.stdout).unwrap_or_else(|_| panic!("{printed:?}"));
    report
        .mirrors
        .into_iter()
        .flat_map(|verdict| verdict.findings)
        .collect()
}

/// Returns the codes of all findings that are more severe than an informational note.
fn open_codes(findings: &[Finding]) -> BTreeSet<&str> {
    let open = findings
        .iter()
        .filter(|finding| finding.severity < Severity::Note);
    open.map(|finding| finding.code.as_str()).collect()
}

/// True if `finish` fails, or warns that it cannot check the old cluster. An old cluster that does
/// not respond at all only causes that warning, because it may have been shut down on purpose.
async fn is_finish_blocked(stage: &Stage, host: Host) -> bool {
    let printed = stage.run(host, "finish --dry-run").await;
    printed.exit_code != 0
        || printed
            .stderr
            .contains("cannot tell whether it has received late writes")
}

async fn check_status(stage: &Stage, host: Host) {
    let before = findings(stage, host).await;
    if open_codes(&before).is_empty() {
        return;
    }
    let was_finish_blocked = is_finish_blocked(stage, host).await;

    for (cluster, fault) in faults(stage) {
        let name = cluster.state().name;
        let commands = async {
            (
                findings(stage, host).await,
                is_finish_blocked(stage, host).await,
            )
        };
        let (during, is_blocked) = Box::pin(fault.during(cluster, commands)).await;

        let is_admitted = during.iter().any(|finding| {
            !before.contains(finding) && ADMISSIONS.into_iter().any(|code| finding.is(code))
        });
        let hidden = &open_codes(&before) - &open_codes(&during);
        assert!(
            hidden.is_empty() || is_admitted,
            "{fault:?} on {name} hides {hidden:?}: {during:#?}"
        );
        assert!(
            is_blocked || !was_finish_blocked,
            "{fault:?} on {name} unblocks finish"
        );
    }
}

/// What a command that changes nothing has reported.
#[derive(Debug)]
struct Preview {
    has_failed: bool,
    /// The problems that `check` has found, or the changes that `plan` predicts.
    news: BTreeSet<String>,
    /// The messages about anything that has failed or is unknown.
    complaints: BTreeSet<String>,
}

impl Preview {
    async fn of(stage: &Stage, host: Host, command: &str) -> Self {
        let has_rows = ["check", "plan"].contains(&command);
        let format = if has_rows { " --json" } else { "" };
        let printed = stage.run(host, &format!("{command}{format}")).await;
        let mut preview = Self {
            has_failed: printed.exit_code != 0,
            news: BTreeSet::new(),
            complaints: masked(&printed.stderr).lines().map(str::to_owned).collect(),
        };
        if !has_rows {
            let is_complaint = |line: &&str| {
                let mut labels = ["BLOCKER", "WAITING", "NOTE"].into_iter();
                line.contains(" unknown: ") || labels.any(|label| line.starts_with(label))
            };
            let lines = printed.stdout.lines().filter(is_complaint);
            preview.complaints.extend(lines.map(masked));
            return preview;
        }

        let report: Value = serde_json::from_str(&printed.stdout).unwrap();
        for row in report["rows"].as_array().unwrap() {
            let fields = |names: [&str; 3]| names.map(|name| row[name].to_string()).join(" ");
            let (news, is_complaint) = match row["result"].as_str() {
                Some("OK") => continue,
                Some(_) => (fields(["check", "side", "result"]), true),
                None => (
                    fields(["what", "name", "action"]),
                    row["action"] == "unknown" || row["action"] == "refused",
                ),
            };
            preview.news.insert(news);
            if is_complaint {
                preview.complaints.insert(masked(&row.to_string()));
            }
        }
        preview
    }

    fn admits_more_than(&self, before: &Self) -> bool {
        !self.complaints.is_subset(&before.complaints)
    }
}

async fn check_preview(stage: &Stage, host: Host, command: &str) {
    let before = Preview::of(stage, host, command).await;
    if !before.has_failed && before.news.is_empty() {
        return;
    }

    for (cluster, fault) in faults(stage) {
        let name = cluster.state().name;
        let during = Box::pin(fault.during(cluster, Preview::of(stage, host, command))).await;

        let is_admitted = during.admits_more_than(&before);
        assert!(
            before.news.is_subset(&during.news) || is_admitted,
            "{fault:?} on {name} hides a result of {command}: {before:#?} {during:#?}"
        );
        // A warning of `check` does not change its exit code.
        let has_warned = command == "check" && is_admitted;
        assert!(
            during.has_failed || !before.has_failed || has_warned,
            "{fault:?} on {name} lets {command} succeed: {before:#?} {during:#?}"
        );
    }
}

/// The requests that a command does not need for a mirror that is up to date and has no active
/// clients, on its source and on its destination. A switch and `status` use what the running
/// process has already read from the logs.
const UNNEEDED: [(&str, BySide<&str>); 4] = [
    (
        "check",
        BySide {
            source: "Fetch OffsetForLeaderEpoch OffsetFetch DescribeGroups DescribeCluster \
                     DescribeTransactions",
            destination: "OffsetForLeaderEpoch OffsetFetch DescribeTransactions",
        },
    ),
    (
        "plan",
        BySide {
            source: "Fetch ListOffsets OffsetForLeaderEpoch DescribeGroups DescribeCluster \
                     DescribeTransactions",
            destination: "OffsetForLeaderEpoch DescribeGroups DescribeCluster DescribeTransactions",
        },
    ),
    (
        "switch --all --dry-run",
        BySide {
            source: "Fetch DescribeGroups DescribeCluster DescribeTransactions",
            destination: "Fetch OffsetForLeaderEpoch DescribeCluster DescribeTransactions",
        },
    ),
    // It takes the consumer offsets and the topic configs from the periodic comparison.
    (
        "status",
        BySide {
            source: "Fetch OffsetFetch DescribeGroups ListGroups DescribeCluster \
                     DescribeTransactions",
            destination: "Fetch OffsetForLeaderEpoch OffsetFetch DescribeConfigs DescribeCluster \
                          DescribeTransactions",
        },
    ),
];

#[test]
fn a_healthy_mirror_is_not_reported_as_healthy_if_a_needed_read_fails() {
    play(async |stage| {
        start_mirror(stage, "\nacls.include = [\"TOPIC\"]").await;

        let mut overlooked = Vec::new();
        for (command, unneeded) in UNNEEDED {
            let before = Preview::of(stage, INTO_WEST, command).await;
            assert!(!before.has_failed && before.news.is_empty(), "{before:#?}");

            for (cluster, side) in [
                (&stage.east, Side::Source),
                (&stage.west, Side::Destination),
            ] {
                let is_needed =
                    |(name, _): &(&str, i16)| unneeded[side].split(' ').all(|one| one != *name);
                for fault in REQUESTS.into_iter().filter(is_needed).map(Fault::Request) {
                    let running = Preview::of(stage, INTO_WEST, command);
                    let during = Box::pin(fault.during(cluster, running)).await;
                    if !during.admits_more_than(&before) {
                        overlooked.push(format!("{command}: {fault:?} on the {side}"));
                    }
                }
            }
        }
        assert!(overlooked.is_empty(), "{overlooked:#?}");
    });
}

#[test]
fn a_failed_read_never_means_that_no_permissions_are_missing() {
    const COMMAND: &str = "check --grants --for switch --side east";
    const GOOD_NEWS: &str = "no permissions are missing";
    const NEEDED: [&str; 5] = [
        "Metadata",
        "DescribeGroups",
        "DescribeAcls",
        "DescribeCluster",
        "DescribeTransactions",
    ];

    play(async |stage| {
        start_mirror(stage, "").await;
        stage.expect(INTO_WEST, COMMAND, 0, GOOD_NEWS).await;

        for request in REQUESTS
            .into_iter()
            .filter(|(name, _)| NEEDED.contains(name))
        {
            let fault = Fault::Request(request);
            let printed = Box::pin(fault.during(&stage.east, stage.run(INTO_WEST, COMMAND))).await;
            assert!(!printed.stderr.contains(GOOD_NEWS), "{fault:?}");
        }
    });
}

/// The records are written to the old cluster during the fault, so the running processes have not
/// reported them yet. Only the command's own read can find them.
#[test]
fn the_finish_command_does_not_overlook_writes_to_the_old_cluster_when_a_request_fails() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.operate(INTO_WEST, "switch --all --yes").await;

        for fault in Fault::all(&stage.east).into_iter().rev() {
            assert!(!is_finish_blocked(stage, INTO_WEST).await);
            let finishing = async {
                produce(&stage.east, "orders", 1);
                is_finish_blocked(stage, INTO_WEST).await
            };
            assert!(
                Box::pin(fault.during(&stage.east, finishing)).await,
                "{fault:?}"
            );

            stage.settle().await;
            stage
                .operate(INTO_WEST, "recover --topics orders --yes")
                .await;
        }
    });
}
