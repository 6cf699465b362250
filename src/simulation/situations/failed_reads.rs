//! Checks that a failed read never looks like good news. It runs `status` and `finish` (the command
//! that ends mirroring after a migration) while one kind of Kafka request at a time fails. Each
//! problem (*finding*) that blocks a move or needs action must still be reported, or the report
//! must say what it could not check.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use truemirror_domain::reasons::Code;
use truemirror_readiness::{Finding, Report, Severity};

use super::play;
use super::stage::{Host, Stage, produce};
use super::table::{INTO_WEST, start_mirror};
use crate::kafka::Kafka;

/// The requests with which these commands inspect a cluster, with their API keys.
const REQUESTS: [(&str, i16); 8] = [
    ("Fetch", 1),
    ("ListOffsets", 2),
    ("Metadata", 3),
    ("OffsetFetch", 9),
    ("DescribeGroups", 15),
    ("ListGroups", 16),
    ("DescribeAcls", 29),
    ("DescribeConfigs", 32),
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
        topics.retain(|topic| !topic.starts_with("__"));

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

/// Plays the scenario `arrange`. At each point where the scenario stores the output of `status`,
/// runs `status` and `finish` with each fault.
pub(super) fn assert_nothing_is_hidden(arrange: impl AsyncFnOnce(&mut Stage)) {
    play(async |stage| {
        stage.before_record = Some(|stage, host, command| {
            Box::pin(async move {
                if command == "status" {
                    Box::pin(check_each_fault(stage, host)).await;
                }
            })
        });
        arrange(stage).await;
    });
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

async fn check_each_fault(stage: &Stage, host: Host) {
    let before = findings(stage, host).await;
    if open_codes(&before).is_empty() {
        return;
    }
    let was_finish_blocked = is_finish_blocked(stage, host).await;

    for cluster in [&stage.east, &stage.west]
        .into_iter()
        .filter(|cluster| cluster.answers())
    {
        let name = cluster.state().name;
        for fault in Fault::all(cluster) {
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
