//! Tests the output and exit codes of the operator commands (`describe`, `pause`, `stop` and so
//! on). The real binary runs against scripted fakes of the daemon's listener, so neither a broker
//! nor a daemon is needed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use regex::RegexSet;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use truemirror_config::Limits;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::BrokerId;
use truemirror_host::Listener;
use truemirror_metrics::Metrics;
use truemirror_server::{ListenerOptions, ListenerSecurity, Service, serve};
use truemirror_wire::api::api_versions::versions_of;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{DescribeReadinessRequest, DescribeReadinessResponse, *};
use truemirror_wire::switch_record::SwitchResult;

use crate::support::fake_broker::FakeBroker;

/// This limit only ends a hang.
const HANG: Duration = Duration::from_secs(300);

/// The scripted responses of a listener, and the requests that it received.
#[derive(Debug, Default)]
pub(super) struct Script {
    list: ListClusterMirrorsResponse,
    pub(super) describe: DescribeClusterMirrorsResponse,
    /// The verdicts for the next switches. When there are none, the report has no mirror.
    verdicts: Vec<Value>,
    /// The report at every depth, in place of `verdicts`.
    pub(super) report: Option<Value>,
    pub(super) switch: SwitchResult,
    /// How many change requests get COORDINATOR_LOAD_IN_PROGRESS before one succeeds.
    loading: usize,
    /// The process says that it has not read the state topic to its end.
    is_reading_states: bool,
    /// The search for applications that keep their offsets outside Kafka never ends.
    is_search_stuck: bool,
    /// The process refuses to describe the results of a failover.
    refuses_results: bool,
    asked: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Scripted(pub(super) Arc<Mutex<Script>>);

impl Scripted {
    /// Records the request, and returns a result for each topic. Names that begin with "bad" are
    /// rejected.
    fn topics(
        &self,
        asked: String,
        names: Vec<Arc<str>>,
    ) -> Result<Vec<MirrorTopicResult>, ErrorCode> {
        let mut script = self.0.lock().unwrap();
        script.asked.push(asked);
        if let Some(left) = script.loading.checked_sub(1) {
            script.loading = left;
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        let result = |name: Arc<str>| MirrorTopicResult {
            error_code: match &*name {
                "bad-paused" => ErrorCode::MIRROR_TOPIC_ALREADY_PAUSED,
                name if name.starts_with("bad") => ErrorCode::TOPIC_ALREADY_IN_CLUSTER_MIRROR,
                _ => ErrorCode::NONE,
            },
            error_message: (&*name == "bad-words").then(|| "west has it".into()),
            name,
        };
        Ok(names.into_iter().map(result).collect())
    }

    /// Adds the topics that the patterns of a stop select, as the daemon does.
    fn with_matching_topics(
        &self,
        request: &StopMirrorTopicsRequest,
        mut names: BTreeSet<Arc<str>>,
    ) -> Vec<Arc<str>> {
        let whole_names = request.patterns.iter().map(|text| format!("^(?:{text})$"));
        let patterns = RegexSet::new(whole_names).unwrap();

        let script = self.0.lock().unwrap();
        let mirrors = script.describe.mirrors.iter();
        let mirror = mirrors.filter(|mirror| mirror.mirror_name == request.mirror_name);
        for topic in mirror.flat_map(|mirror| &mirror.topics) {
            let is_stopped = topic.desired_state == PartitionState::Stopped.number();
            if !is_stopped && patterns.is_match(&topic.topic_name) {
                names.insert(Arc::clone(&topic.topic_name));
            }
        }
        Vec::from_iter(names)
    }

    pub(super) fn has_only_dry_runs(&self) -> bool {
        self.asked().iter().all(|one| one.contains("dry_run: true"))
    }

    fn asked(&self) -> Vec<String> {
        self.0.lock().unwrap().asked.clone()
    }
}

macro_rules! changes {
    ($($method:ident: $request:ident => $response:ident $(with $select:ident)?;)+) => {$(
        async fn $method(&self, request: $request) -> $response {
            let names = request.topics.iter().map(|topic| Arc::clone(&topic.topic_name)).collect();
            $(let names = self.$select(&request, names);)?
            if &*request.mirror_name == "nobody" {
                return $response::refused(ErrorCode::UNKNOWN_CLUSTER_MIRROR, None);
            }
            match self.topics(format!("{request:?}"), names) {
                Ok(topics) => $response {
                    // As in the KIP-1279 reference implementation, the first topic error is also
                    // the top-level error.
                    error_code: topics
                        .iter()
                        .map(|topic| topic.error_code)
                        .find(|code| !code.is_none())
                        .unwrap_or_default(),
                    topics,
                    ..$response::default()
                },
                Err(code) => $response::refused(code, None),
            }
        }
    )+};
}

impl Service for Scripted {
    changes! {
        start_mirror_topics: StartMirrorTopicsRequest => StartMirrorTopicsResponse;
        stop_mirror_topics: StopMirrorTopicsRequest => StopMirrorTopicsResponse with with_matching_topics;
        pause_mirror_topics: PauseMirrorTopicsRequest => PauseMirrorTopicsResponse;
        resume_mirror_topics: ResumeMirrorTopicsRequest => ResumeMirrorTopicsResponse;
        recover_mirror_topics: RecoverMirrorTopicsRequest => RecoverMirrorTopicsResponse;
    }

    async fn list_cluster_mirrors(
        &self,
        _: ListClusterMirrorsRequest,
    ) -> ListClusterMirrorsResponse {
        self.0.lock().unwrap().list.clone()
    }

    async fn describe_cluster_mirrors(
        &self,
        request: DescribeClusterMirrorsRequest,
    ) -> DescribeClusterMirrorsResponse {
        let mut answer = self.0.lock().unwrap().describe.clone();
        if let Some(name) = request.mirror_names.first() {
            answer.mirrors.retain(|mirror| mirror.mirror_name == *name);
        }
        answer
    }

    async fn describe_readiness(
        &self,
        request: DescribeReadinessRequest,
    ) -> DescribeReadinessResponse {
        const WITH_LAG: i8 = 3;
        let mut script = self.0.lock().unwrap();
        if script.is_reading_states {
            return DescribeReadinessResponse {
                report: json!({ "is_loading": true }).to_string().into(),
                ..DescribeReadinessResponse::default()
            };
        }

        if let Some(report) = &script.report {
            return DescribeReadinessResponse {
                report: report.to_string().into(),
                ..DescribeReadinessResponse::default()
            };
        }

        let verdicts = &mut script.verdicts;
        if request.depth < WITH_LAG || verdicts.is_empty() {
            return DescribeReadinessResponse {
                report: json!({}).to_string().into(),
                ..DescribeReadinessResponse::default()
            };
        }
        DescribeReadinessResponse {
            report: json!({ "mirrors": [verdicts.remove(0)] })
                .to_string()
                .into(),
            ..DescribeReadinessResponse::default()
        }
    }

    async fn begin_switch(&self, request: BeginSwitchRequest) -> BeginSwitchResponse {
        let mut script = self.0.lock().unwrap();
        script.asked.push(format!("{request:?}"));
        BeginSwitchResponse {
            switch: script.switch.clone(),
            ..BeginSwitchResponse::default()
        }
    }

    async fn describe_copies(&self, _: DescribeCopiesRequest) -> DescribeCopiesResponse {
        DescribeCopiesResponse::default()
    }

    async fn describe_stops(&self, request: DescribeStopsRequest) -> DescribeStopsResponse {
        let script = self.0.lock().unwrap();
        if script.refuses_results && !request.only_progress {
            return DescribeStopsResponse::refused(ErrorCode::UNKNOWN_SERVER_ERROR, None);
        }
        if script.is_reading_states {
            let message = Some("the process is still reading the state topic".into());
            return DescribeStopsResponse::refused(
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
                message,
            );
        }

        let is_unwritable = |topic: &&DescribedMirrorTopic| {
            let mut partitions = topic.partitions.iter();
            topic.write_denied
                || !topic.held_configs.is_empty()
                || partitions.any(|partition| &*partition.state_value != "STOPPED")
        };
        let topics = script
            .describe
            .mirrors
            .iter()
            .flat_map(|mirror| &mirror.topics);
        let names = topics
            .filter(is_unwritable)
            .map(|topic| Arc::clone(&topic.topic_name));
        DescribeStopsResponse {
            becoming_writable: names.collect(),
            ..DescribeStopsResponse::default()
        }
    }

    async fn describe_signs(&self, _: DescribeSignsRequest) -> DescribeSignsResponse {
        if self.0.lock().unwrap().is_search_stuck {
            std::future::pending::<()>().await;
        }
        DescribeSignsResponse::refused(ErrorCode::UNKNOWN_SERVER_ERROR, None)
    }

    async fn read_mirror_states(&self, _: ReadMirrorStatesRequest) -> ReadMirrorStatesResponse {
        ReadMirrorStatesResponse::default()
    }

    async fn write_mirror_states(&self, _: WriteMirrorStatesRequest) -> WriteMirrorStatesResponse {
        WriteMirrorStatesResponse::default()
    }

    async fn delete_cluster_mirror(
        &self,
        request: DeleteClusterMirrorRequest,
    ) -> DeleteClusterMirrorResponse {
        self.0.lock().unwrap().asked.push(format!("{request:?}"));
        if &*request.mirror_name == "busy" {
            return DeleteClusterMirrorResponse::refused(ErrorCode::CLUSTER_MIRROR_NOT_EMPTY, None);
        }
        DeleteClusterMirrorResponse::default()
    }
}

/// Listeners that are gone with the test.
#[derive(Default)]
pub(super) struct Listeners {
    tasks: JoinSet<()>,
}

impl Listeners {
    pub(super) async fn start(&mut self) -> (SocketAddr, Scripted) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = Scripted::default();
        let options = ListenerOptions::new(&Limits {
            memory_bytes: 0,
            connections: 16,
            request_max_bytes: 1 << 20,
        });
        let metrics = Metrics::new("0").unwrap();
        self.tasks.spawn(serve(
            Listener::Tcp(listener),
            None,
            service.clone(),
            metrics,
            options,
            ListenerSecurity::default(),
            CancellationToken::new(),
        ));
        (address, service)
    }
}

/// The exit code and output of a command.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) code: i32,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

fn command(server: SocketAddr, arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command
        .args(arguments.split(' '))
        .args(["--server", &server.to_string()])
        .env_remove("RUST_LOG")
        .env_remove("TRUEMIRROR_SERVER")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

pub(super) async fn run(server: SocketAddr, arguments: &str) -> Outcome {
    let output = timeout(HANG, command(server, arguments).output());
    let output = output.await.expect("the command ends").unwrap();
    Outcome {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// The cells of the lines of a table.
fn cells(text: &str) -> Vec<Vec<&str>> {
    let lines = text.lines();
    lines
        .map(|line| line.split_whitespace().collect())
        .collect()
}

pub(super) fn partition(index: i32, state: &str) -> DescribedMirrorPartition {
    DescribedMirrorPartition {
        partition_index: index,
        state_value: state.into(),
        ..DescribedMirrorPartition::default()
    }
}

pub(super) fn topic(name: &str, partitions: Vec<DescribedMirrorPartition>) -> DescribedMirrorTopic {
    DescribedMirrorTopic {
        topic_name: name.into(),
        partitions,
        desired_state: 2,
        ..DescribedMirrorTopic::default()
    }
}

pub(super) fn mirror(name: &str, topics: Vec<DescribedMirrorTopic>) -> DescribedMirror {
    DescribedMirror {
        mirror_name: name.into(),
        desired_state: 2,
        topics,
        ..DescribedMirror::default()
    }
}

fn held(name: &str, restored_value: Option<&str>) -> HeldConfig {
    HeldConfig {
        name: name.into(),
        restored_value: restored_value.map(Into::into),
    }
}

fn member(sidecar: &str, address: SocketAddr) -> MirrorMember {
    MirrorMember {
        sidecar: sidecar.into(),
        host: address.ip().to_string().into(),
        port: address.port().into(),
        broker_id: BrokerId(1),
        version: "0".into(),
    }
}

/// Two processes that own a partition each, and a third that nobody reaches.
async fn three(listeners: &mut Listeners) -> (SocketAddr, Scripted) {
    let (one, first) = listeners.start().await;
    let (two, second) = listeners.start().await;
    // A port that was free a moment ago.
    let gone = TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    let owned = |index| DescribedMirrorPartition {
        source_offset: 1_500,
        destination_offset: 1_400,
        lag: 100,
        lag_ms: 2_500,
        sidecar: Some(format!("s{index}").into()),
        state_epoch: 4,
        ..partition(index, "MIRRORING")
    };
    let failed = DescribedMirrorPartition {
        retry_attempt: -1,
        reason: Some(
            Reason::new(Code::ForeignWriter, "changed by another writer at offset 7").into(),
        ),
        state_epoch: 9,
        ..partition(2, "FAILED")
    };
    let members = vec![member("s0", one), member("s1", two), member("s2", gone)];
    first.0.lock().unwrap().describe = DescribeClusterMirrorsResponse {
        mirrors: vec![mirror(
            "east",
            vec![topic(
                "orders",
                vec![owned(0), partition(1, "MIRRORING"), failed.clone()],
            )],
        )],
        members: members.clone(),
        answering: Some("s0".into()),
        ..DescribeClusterMirrorsResponse::default()
    };
    second.0.lock().unwrap().describe = DescribeClusterMirrorsResponse {
        mirrors: vec![DescribedMirror {
            source_reachable: false,
            error_message: Some("connection refused".into()),
            jobs: vec![DescribedMirrorJob {
                name: "groups".into(),
                last_success_ms: 1_000,
                error_message: Some("group g: rejected".into()),
            }],
            ..mirror(
                "east",
                vec![DescribedMirrorTopic {
                    held_configs: vec![
                        held("retention.ms", Some("10")),
                        held("compression.type", None),
                    ],
                    write_denied: true,
                    state_epoch: 1,
                    ..topic("orders", vec![partition(0, "MIRRORING"), owned(1), failed])
                }],
            )
        }],
        members,
        answering: Some("s1".into()),
        ..DescribeClusterMirrorsResponse::default()
    };
    (one, first)
}

#[tokio::test]
async fn describe_merges_the_responses_of_all_members_and_reports_unreachable_ones() {
    let mut listeners = Listeners::default();
    let (server, _) = three(&mut listeners).await;
    let outcome = run(server, "describe --verbose").await;
    assert_eq!(outcome.code, 0, "{outcome:?}");
    let table = cells(&outcome.stdout);
    assert_eq!(
        table[0].join(" "),
        "MIRROR TOPIC PARTITION SOURCE-OFFSET DESTINATION-OFFSET LAG SECONDS STATE VERIFIED REASON"
    );
    assert_eq!(
        table[1].join(" "),
        "east orders 0 1500 1400 100 2.5 MIRRORING -"
    );
    assert_eq!(
        table[2].join(" "),
        "east orders 1 1500 1400 100 2.5 MIRRORING -"
    );
    assert_eq!(
        table[3].join(" "),
        "east orders 2 unknown unknown unknown unknown FAILED - [foreign-writer] changed by another \
         writer at offset 7; waiting for truemirror recover --mirror east --topics orders"
    );
    let rest: Vec<&str> = outcome.stdout.lines().skip(5).collect();
    assert_eq!(
        rest[0],
        "3 partitions: 2 MIRRORING, 1 FAILED; lag at least 200 records"
    );
    assert_eq!(
        rest[1],
        "orders: configs restored on switch or failover: retention.ms=10, compression.type=(broker \
         default)"
    );
    assert_eq!(
        rest[2],
        "orders: read-only while mirrored: an ACL denies Write to all users except superusers"
    );
    assert_eq!(
        rest[3],
        "mirror east: the source is unreachable: connection refused"
    );
    assert_eq!(rest[4], "mirror east, groups: group g: rejected");
    assert!(
        rest[5].starts_with(
            "process s2 did not respond, so the offsets of its partitions are missing: cannot \
             reach truemirror at 127.0.0.1:"
        ),
        "{rest:#?}"
    );
    assert_eq!((rest.len(), outcome.stderr.as_str()), (6, ""), "{rest:#?}");
}

#[tokio::test]
async fn describe_json_has_the_kip_1279_fields_and_truemirrors_own() {
    let mut listeners = Listeners::default();
    let (server, _) = three(&mut listeners).await;
    let outcome = run(server, "describe --mirror east --json").await;
    assert_eq!(outcome.code, 0, "{outcome:?}");
    assert!(
        outcome.stderr.starts_with("process s2 did not respond"),
        "{outcome:?}"
    );
    let found: Value = serde_json::from_str(&outcome.stdout).unwrap();
    let held = json!({"retention.ms": "10", "compression.type": null});
    let jobs =
        json!([{"name": "groups", "lastSuccessMs": 1000, "errorMessage": "group g: rejected"}]);
    let owned = |index: i32| {
        json!({
            "mirror": "east", "topic": "orders", "partition": index, "sourceOffset": 1500, "destinationOffset": 1400,
            "lag": 100, "state": "MIRRORING", "retryAttempt": 0, "errorMessage": null, "lagSeconds": 2.5,
            "undecidedRecords": null, "sourceLogStartOffset": null, "nextRetrySeconds": null, "sidecar": format!("s{index}"),
            "verifiedShare": null, "verifiedOffset": null, "lastVerifiedSeconds": null,
            "stateEpoch": 4, "desiredState": "MIRRORING", "sourceReachable": false,
            "heldConfigs": held.clone(), "writeDenied": true, "rescueTopic": null, "writesAfterStop": null, "jobs": jobs.clone()
        })
    };
    let failed = json!({
        "mirror": "east", "topic": "orders", "partition": 2, "sourceOffset": -1, "destinationOffset": -1,
        "lag": -1, "state": "FAILED", "retryAttempt": -1, "errorMessage": "changed by another writer at offset 7",
        "reasonCode": "foreign-writer",
        "lagSeconds": null, "undecidedRecords": null, "sourceLogStartOffset": null, "nextRetrySeconds": null,
        "verifiedShare": null, "verifiedOffset": null, "lastVerifiedSeconds": null, "sidecar": null, "stateEpoch": 9, "desiredState": "MIRRORING", "sourceReachable": false,
        "heldConfigs": held.clone(), "writeDenied": true, "rescueTopic": null, "writesAfterStop": null, "jobs": jobs.clone()
    });
    assert_eq!(found, json!([owned(0), owned(1), failed]));
}

#[tokio::test]
async fn describe_can_filter_by_failed_state_and_by_topic() {
    let mut listeners = Listeners::default();
    let (server, _) = three(&mut listeners).await;
    let outcome = run(server, "describe --failed").await;
    let table = cells(&outcome.stdout);
    assert_eq!(
        table[0].join(" "),
        "MIRROR TOPIC PARTITION RETRY NEXT ERROR"
    );
    assert_eq!(
        table[1].join(" "),
        "east orders 2 NonRetryable - [foreign-writer] changed by another writer at offset 7"
    );
    for (arguments, stdout) in [
        (
            "describe --failed --topics other",
            "No failed partitions found\n",
        ),
        ("describe --topics ord", "No mirror partitions found\n"),
        ("describe --topics o.*x --json", "[]\n"),
    ] {
        let outcome = run(server, arguments).await;
        assert!(
            outcome.stdout.starts_with(stdout),
            "{arguments}: {outcome:?}"
        );
        assert_eq!(outcome.code, 0);
    }
    let outcome = run(server, "describe --topics o.*s --json").await;
    let found: Value = serde_json::from_str(&outcome.stdout).unwrap();
    assert_eq!(found.as_array().unwrap().len(), 3);
}

#[tokio::test]
async fn an_unknown_mirror_is_an_error() {
    let mut listeners = Listeners::default();
    let (server, _) = three(&mut listeners).await;
    for arguments in [
        "describe --mirror nobody",
        "pause --mirror nobody --all",
        "resume --mirror nobody --topics a",
    ] {
        let outcome = run(server, arguments).await;
        assert_eq!(outcome.code, 1, "{arguments}: {outcome:?}");
        let line = "mirror nobody: UNKNOWN_CLUSTER_MIRROR (137): there is no such mirror; truemirror list shows all mirrors\n";
        assert!(outcome.stderr.ends_with(line), "{arguments}: {outcome:?}");
        assert_eq!(outcome.stdout, "", "{arguments}");
    }
}

#[tokio::test]
async fn describe_watch_refreshes_its_output() {
    let mut listeners = Listeners::default();
    let (server, service) = three(&mut listeners).await;
    let mut watching = command(server, "describe --watch")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watching.stdout.take().unwrap()).lines();
    let mut until = async |wanted: &str| {
        let reading = async {
            loop {
                let line = lines.next_line().await.unwrap().expect("it goes on");
                if line.contains(wanted) {
                    return;
                }
            }
        };
        timeout(HANG, reading).await.expect(wanted);
    };
    until("2 MIRRORING, 1 FAILED").await;
    service.0.lock().unwrap().describe.mirrors[0]
        .topics
        .push(topic("new", vec![partition(0, "PAUSED")]));
    until("2 MIRRORING, 1 PAUSED, 1 FAILED").await;
    let pid = watching.id().unwrap().to_string();
    let interrupted = Command::new("kill")
        .args(["-s", "INT", &pid])
        .status()
        .await;
    assert!(interrupted.unwrap().success());
    let ended = timeout(HANG, watching.wait()).await.unwrap().unwrap();
    assert_eq!(ended.code(), Some(0));
}

#[tokio::test]
async fn list_is_sorted_and_shows_a_dash_for_missing_values() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    let outcome = run(server, "list").await;
    assert_eq!(
        (outcome.code, outcome.stdout.as_str()),
        (0, "No mirrors found\n")
    );
    let listed = |name: &str, id: &str, desired_state| ListedMirror {
        mirror_name: name.into(),
        source_bootstrap: "a:1,b:2".into(),
        source_cluster_id: id.into(),
        topic_count: 2,
        topic_names: vec!["orders".into(), "x".into()],
        desired_state,
    };
    service.0.lock().unwrap().list.mirrors = vec![listed("west", "", -1), listed("east", "c1", 4)];
    service.0.lock().unwrap().describe.mirrors = vec![DescribedMirror {
        mirror_name: "east".into(),
        topics: vec![
            topic("orders", vec![partition(0, "PAUSED")]),
            topic("x", vec![partition(0, "PAUSED"), partition(1, "FAILED")]),
        ],
        ..DescribedMirror::default()
    }];
    let outcome = run(server, "list").await;
    let table: Vec<String> = cells(&outcome.stdout)
        .iter()
        .map(|line| line.join(" "))
        .collect();
    assert_eq!(
        table,
        [
            "MIRROR TOPICS STATES SOURCE-CLUSTER-ID SOURCE-BOOTSTRAP-SERVER",
            "east 2 1 PAUSED, 1 FAILED c1 a:1,b:2",
            "west 0 - - a:1,b:2",
        ]
    );
    let outcome = run(server, "list --json").await;
    let found: Value = serde_json::from_str(&outcome.stdout).unwrap();
    assert_eq!(
        found[0],
        json!({
            "mirror": "east", "topics": 2, "topicNames": ["orders", "x"], "sourceClusterId": "c1",
            "sourceBootstrap": "a:1,b:2", "desiredState": "PAUSED", "topicStates": {"PAUSED": 1, "FAILED": 1}
        })
    );
}

#[tokio::test]
async fn each_topic_gets_one_line_and_a_rejection_shows_its_error_code_and_message() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    let outcome = run(
        server,
        "pause --mirror east --topics orders,bad-paused --topics bad-words",
    )
    .await;
    assert_eq!(outcome.code, 1, "{outcome:?}");
    assert_eq!(
        outcome.stdout,
        "bad-paused: REJECTED: MIRROR_TOPIC_ALREADY_PAUSED (140): the topic is paused; resume it \
         first\n\
         bad-words: REJECTED: TOPIC_ALREADY_IN_CLUSTER_MIRROR (138): west has it\n\
         orders: pausing\n\
         mirror east: 1 topic pausing, 2 rejected\n"
    );
    // Literal topic names need no lookup.
    assert_eq!(service.asked().len(), 1);
    let outcome = run(server, "resume --mirror east --topics orders").await;
    assert_eq!(
        (outcome.code, outcome.stdout.as_str()),
        (0, "orders: resuming\nmirror east: 1 topic resuming\n")
    );
    assert!(service.asked()[1].starts_with("ResumeMirrorTopicsRequest"));
}

#[tokio::test]
async fn a_dry_run_is_flagged_in_the_request_and_in_the_output() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    for (arguments, first, last) in [
        (
            "start --mirror m --topics a --dry-run",
            "a: would start mirroring",
            "mirror m: 1 topic would start mirroring (dry run, nothing was changed)",
        ),
        (
            "pause --mirror m --topics a --dry-run",
            "a: would pause mirroring",
            "mirror m: 1 topic would pause mirroring (dry run, nothing was changed)",
        ),
        (
            "resume --mirror m --topics a --dry-run",
            "a: would resume mirroring",
            "mirror m: 1 topic would resume mirroring (dry run, nothing was changed)",
        ),
        (
            "stop --mirror m --topics a --dry-run",
            "a: would stop mirroring",
            "To avoid data loss if the source is still up, run this instead: truemirror switch \
             --mirror m --topics a",
        ),
        (
            "recover --mirror m --topics a --dry-run",
            "a: would be retried",
            "mirror m: 1 topic would be retried (dry run, nothing was changed)",
        ),
        (
            "delete --mirror m --dry-run",
            "mirror m: would be deleted",
            "mirror m: would be deleted",
        ),
    ] {
        let outcome = run(server, arguments).await;
        assert_eq!(outcome.code, 0, "{arguments}: {outcome:?}");
        let lines: Vec<&str> = outcome.stdout.lines().collect();
        assert_eq!(
            (lines[0], *lines.last().unwrap()),
            (first, last),
            "{arguments}"
        );
        let asked = service.asked();
        assert!(
            asked.last().unwrap().contains("dry_run: true"),
            "{arguments}: {asked:?}"
        );
    }
}

#[tokio::test]
async fn patterns_and_all_select_only_the_topics_that_the_command_would_change() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    let wanted = |desired_state, topic| DescribedMirrorTopic {
        desired_state,
        ..topic
    };
    service.0.lock().unwrap().describe.mirrors = vec![
        mirror(
            "east",
            vec![
                topic(
                    "orders-1",
                    vec![partition(0, "MIRRORING"), partition(1, "FAILED")],
                ),
                // Paused a moment ago.
                wanted(4, topic("orders-2", vec![partition(0, "MIRRORING")])),
                wanted(6, topic("payments", vec![partition(0, "STOPPED")])),
            ],
        ),
        mirror(
            "west",
            vec![topic("orders-9", vec![partition(0, "MIRRORING")])],
        ),
    ];
    for (arguments, topics) in [
        ("pause --mirror east --all", vec!["orders-1"]),
        (
            "pause --mirror east --topics payments,o.*",
            vec!["orders-1", "payments"],
        ),
        ("resume --mirror east --all", vec!["orders-2"]),
        (
            "recover --mirror east --topics orders-[0-9]",
            vec!["orders-1"],
        ),
        (
            "promote --mirror east --all --yes --wait=false",
            vec!["orders-1", "orders-2"],
        ),
    ] {
        let outcome = run(server, arguments).await;
        assert_eq!(outcome.code, 0, "{arguments}: {outcome:?}");
        let named: Vec<&str> = outcome
            .stdout
            .lines()
            .map(|line| line.split(": ").next().unwrap())
            .filter(|name| !name.starts_with("mirror "))
            .collect();
        assert_eq!(named, topics, "{arguments}");
    }
    let asked = service.asked().len();
    let outcome = run(server, "resume --mirror west --all").await;
    assert_eq!(
        (outcome.code, outcome.stdout.as_str()),
        (
            0,
            "mirror west: nothing to do: 1 topic found, none of them would resume mirroring\n"
        )
    );
    let outcome = run(server, "pause --mirror west --topics x.*,y+").await;
    assert_eq!(outcome.code, 1);
    assert_eq!(
        outcome.stderr,
        "mirror west: no topic matches \"x.*\", \"y+\"\nTo list its topics, run: truemirror describe --mirror west\n"
    );
    assert_eq!(service.asked().len(), asked);
}

#[tokio::test]
async fn the_stop_command_fails_if_the_server_does_not_confirm_that_it_raises_leader_epochs() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    let outcome = run(
        server,
        "stop --mirror east --topics orders --yes --raise-epochs",
    )
    .await;
    assert_eq!(outcome.code, 1, "{outcome:?}");
    assert!(
        outcome.stdout.starts_with("orders: stopping\n"),
        "{outcome:?}"
    );
    let (warning, rest) = outcome.stderr.split_once('\n').unwrap();
    assert!(
        warning.starts_with("WARNING: leader epochs: no estimate is available: "),
        "{outcome:?}"
    );
    assert!(
        rest.lines()
            .last()
            .unwrap()
            .starts_with("--raise-epochs has no effect on orders: "),
        "{outcome:?}"
    );
    assert!(service.asked()[0].contains("raise_epochs: true"));
}

#[tokio::test]
async fn start_sends_topic_names_and_patterns_to_the_server() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    let outcome = run(server, "start --mirror east --topics orders,pay.*").await;
    assert_eq!(
        (outcome.code, outcome.stdout.as_str()),
        (0, "orders: starting\nmirror east: 1 topic starting\n")
    );
    let asked = service.asked();
    for part in [
        "StartMirrorTopicsRequest { mirror_name: \"east\"",
        "topic_name: \"orders\"",
        "state_validation_offset: -1",
        "include_patterns: [\"pay.*\"]",
    ] {
        assert!(asked[0].contains(part), "{part} in {asked:?}");
    }
    let outcome = run(server, "start --mirror east --all").await;
    assert_eq!(outcome.code, 1, "{outcome:?}");
    assert!(service.asked()[1].contains("include_patterns: [\".*\"]"));
    assert!(outcome.stderr.contains("no topic matches"), "{outcome:?}");
}

#[tokio::test]
async fn stop_without_a_terminal_requires_yes() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    let outcome = run(server, "stop --mirror east --topics orders").await;
    assert_eq!(outcome.code, 2, "{outcome:?}");
    for part in [
        "cannot be undone",
        "--yes",
        "You may lose",
        "run truemirror pause",
    ] {
        assert!(outcome.stderr.contains(part), "{part} in {outcome:?}");
    }
    assert_eq!(service.asked(), Vec::<String>::new());
    let outcome = run(
        server,
        "stop --mirror east --topics orders --yes --wait=false",
    )
    .await;
    assert_eq!(
        (outcome.code, outcome.stdout.as_str()),
        (
            0,
            "orders: stopping\n\
             mirror east: 1 topic stopping; the topics are writable once truemirror describe shows \
             STOPPED\n"
        )
    );
}

#[tokio::test]
async fn stop_does_not_report_writable_topics_while_the_process_is_loading_its_state() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    service.0.lock().unwrap().describe.mirrors = vec![mirror("east", vec![])];

    for (is_reading_states, refuses_results, code, words) in [
        (true, false, 1, "still reading the state topic"),
        (false, false, 0, "1 topic writable"),
        (
            false,
            true,
            0,
            "WARNING: the result of the failover is unknown",
        ),
    ] {
        service.0.lock().unwrap().is_reading_states = is_reading_states;
        service.0.lock().unwrap().refuses_results = refuses_results;
        let arguments = "stop --mirror east --topics orders --yes --wait --timeout 3s";
        let outcome = run(server, arguments).await;

        assert_eq!(outcome.code, code, "{outcome:?}");
        let printed = outcome.stdout + &outcome.stderr;
        assert!(printed.contains(words), "{printed}");
    }
}

#[tokio::test]
async fn stop_warns_about_streams_state_even_if_the_application_lookup_fails_or_hangs() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    service.0.lock().unwrap().describe.mirrors = vec![mirror("east", vec![])];

    for is_search_stuck in [false, true] {
        service.0.lock().unwrap().is_search_stuck = is_search_stuck;
        let arguments = "stop --mirror east --topics bank-changelog --yes --json --timeout 1h";
        let outcome = run(server, arguments).await;

        assert_eq!(outcome.code, 0, "{outcome:?}");
        assert!(outcome.stderr.contains("state.dir"), "{outcome:?}");
        let result: Value = serde_json::from_str(&outcome.stdout).unwrap();
        let seen = &result["outside_positions"]["seen"];
        assert_eq!(seen[0]["code"], "streams-state-directory", "{result}");
    }
}

#[tokio::test]
async fn switch_without_a_terminal_requires_yes() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    let outcome = run(server, "switch --mirror east --all").await;
    assert_eq!(outcome.code, 2, "{outcome:?}");
    assert!(outcome.stderr.contains("--yes"), "{outcome:?}");
    assert!(!outcome.stderr.contains("stop"), "{outcome:?}");
    assert!(service.has_only_dry_runs());
}

#[tokio::test]
async fn a_repeated_switch_command_reports_the_result_of_a_switch_that_has_just_ended() {
    let verdict = |topics: &[&str], codes: &[&str]| {
        let finding = |code| json!({ "severity": "wait", "code": code, "topics": [], "text": "", "remedy": "" });
        let findings: Vec<_> = codes.iter().map(finding).collect();
        json!({ "mirror": "east", "destination": { "answers": true }, "topics": topics, "findings": findings })
    };
    let running = verdict(&["orders"], &["switch-runs"]);
    let moved = verdict(&[], &[]);
    let due = verdict(&["orders"], &[]);
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    service.0.lock().unwrap().switch = SwitchResult {
        id: 0,
        stopped: vec!["orders".into()],
        ..SwitchResult::default()
    };
    for (verdicts, code, words) in [
        ([&running, &moved], 0, "already active for 1 topic"),
        ([&running, &due], 1, "mirroring has not started: orders"),
        ([&due, &moved], 1, "mirroring has not started: orders"),
    ] {
        service.0.lock().unwrap().verdicts = verdicts.map(Value::clone).into();
        let outcome = run(server, "switch --mirror east --all --dry-run").await;
        assert_eq!(outcome.code, code, "{outcome:?}");
        let printed = outcome.stdout + &outcome.stderr;
        assert!(printed.contains(words), "{printed}");
    }
}

#[tokio::test]
async fn an_unparsable_readiness_report_blocks_a_switch() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    service.0.lock().unwrap().verdicts = vec![json!({ "mirror": "east", "findings": "none" })];

    let outcome = run(server, "switch --mirror east --all --yes").await;

    assert_eq!(outcome.code, 1, "{outcome:?}");
    assert!(
        outcome.stderr.contains("cannot parse the report"),
        "{outcome:?}"
    );
    assert_eq!(service.asked(), Vec::<String>::new());
}

#[tokio::test]
async fn a_switch_that_waited_for_a_running_one_is_still_blocked_by_a_missing_acl() {
    let finding = |severity, code, text| json!({ "severity": severity, "code": code, "topics": [], "text": text, "remedy": "" });
    let verdict = |findings: Value| json!({ "mirror": "east", "destination": { "answers": true }, "topics": ["orders"], "findings": findings });
    let obstacle = finding("obstacle", "rights-missing", "User:billing lacks Read");
    let running = verdict(json!([finding("wait", "switch-runs", ""), obstacle]));
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    service.0.lock().unwrap().switch = SwitchResult {
        id: 0,
        topics: vec!["orders".into()],
        ..SwitchResult::default()
    };
    // The process reads the end of the switch late.
    service.0.lock().unwrap().verdicts = vec![running.clone(), running, verdict(json!([obstacle]))];
    let outcome = run(server, "switch --mirror east --all --yes").await;
    assert_eq!(outcome.code, 1, "{outcome:?}");
    let refusal = "the switch is blocked: User:billing lacks Read";
    assert!(outcome.stderr.contains(refusal), "{outcome:?}");
    assert_eq!(outcome.stderr.matches("billing").count(), 1, "{outcome:?}");
    let asked = service.asked();
    let dry_runs = asked.iter().filter(|one| one.contains("dry_run: true"));
    assert_eq!((dry_runs.count(), asked.len()), (2, 2), "{asked:?}");
}

#[tokio::test]
async fn stop_asks_for_confirmation_on_a_terminal() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    for (answer, code, asked) in [("no\n", 1, 0), ("\n", 1, 0), ("yes\n", 0, 1)] {
        let line = format!(
            "{} promote --mirror east --topics orders,x --server {server}",
            env!("CARGO_BIN_EXE_truemirror")
        );
        // `script` gives the command a terminal.
        let mut typing = Command::new("script")
            .args(["--quiet", "--return", "--command", &line, "/dev/null"])
            .env_remove("RUST_LOG")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("the command script (Debian package bsdutils)");
        let mut stdin = typing.stdin.take().unwrap();
        stdin.write_all(answer.as_bytes()).await.unwrap();
        let output = timeout(HANG, typing.wait_with_output())
            .await
            .unwrap()
            .unwrap();
        drop(stdin);
        let shown = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{answer:?}: {shown}");
        for part in ["cannot be undone", "for 2 topics: orders, x", "Type yes"] {
            assert!(shown.contains(part), "{part} in {shown}");
        }
        assert_eq!(shown.contains("nothing was changed"), code == 1, "{shown}");
        assert_eq!(service.asked().len(), asked, "{answer:?}");
    }
}

#[tokio::test]
async fn a_mirror_with_topics_is_not_deleted() {
    let mut listeners = Listeners::default();
    let (server, _) = listeners.start().await;
    let outcome = run(server, "delete --mirror busy").await;
    assert_eq!((outcome.code, outcome.stdout.as_str()), (1, ""));
    assert_eq!(
        outcome.stderr,
        "mirror busy: CLUSTER_MIRROR_NOT_EMPTY (143): the mirror has topics that are not stopped; stop them first\n"
    );
    let outcome = run(server, "delete --mirror idle").await;
    assert_eq!(
        (outcome.code, outcome.stdout.as_str()),
        (0, "mirror idle: deleted\n")
    );
}

#[tokio::test]
async fn a_command_retries_while_the_coordinator_is_loading() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    service.0.lock().unwrap().loading = 2;
    let outcome = run(server, "pause --mirror east --topics orders").await;
    assert_eq!(outcome.code, 0, "{outcome:?}");
    assert_eq!(service.asked().len(), 3);
    service.0.lock().unwrap().loading = usize::MAX;
    let outcome = run(server, "pause --mirror east --topics orders --timeout 5s").await;
    assert_eq!(outcome.code, 1);
    let words =
        "mirror east: COORDINATOR_LOAD_IN_PROGRESS (14): the process that coordinates the mirror";
    assert!(outcome.stderr.starts_with(words), "{outcome:?}");
}

#[tokio::test]
async fn an_unreachable_server_is_reported_with_troubleshooting_hints() {
    let gone = TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    for arguments in [
        "list",
        "describe",
        "pause --mirror m --all",
        "delete --mirror m",
    ] {
        let outcome = run(gone, arguments).await;
        assert_eq!(outcome.code, 1, "{arguments}: {outcome:?}");
        for part in [
            format!("cannot reach truemirror at {gone}: cannot connect to 127.0.0.1"),
            "refused".to_owned(),
            "Check that the process is running".to_owned(),
            "--server HOST:PORT".to_owned(),
        ] {
            assert!(
                outcome.stderr.contains(&part),
                "{arguments}: {part} in {outcome:?}"
            );
        }
    }
    // A server that accepts connections but never responds.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let outcome = run(silent.local_addr().unwrap(), "list --timeout 1s").await;
    assert_eq!(outcome.code, 1);
    assert!(
        outcome
            .stderr
            .contains("does not respond to Kafka requests"),
        "{outcome:?}"
    );
    assert!(outcome.stderr.contains("limits.connections"), "{outcome:?}");
}

#[tokio::test]
async fn a_command_rejects_a_process_before_the_previous_release_and_sends_it_no_request() {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&requests);
    let older =
        FakeBroker::start(Box::new(move |asked| {
            if !asked.is::<ApiVersionsRequest>() {
                received.lock().unwrap().push(asked.header.api_key);
                return None;
            }

            let api_keys = vec![
                versions_of::<ApiVersionsRequest>(),
                versions_of::<ListClusterMirrorsRequest>(),
                versions_of::<DescribeClusterMirrorsRequest>(),
                versions_of::<DescribeReadinessRequest>(),
                versions_of::<StopMirrorTopicsRequest>(),
                versions_of::<BeginSwitchRequest>(),
            ];
            Some(asked.answer::<ApiVersionsRequest>(
                &ApiVersionsResponse::default().with_api_keys(api_keys),
            ))
        }))
        .await;

    for arguments in [
        "status",
        "list",
        "describe",
        "describe --groups",
        "pause --mirror east --all",
        "switch --to west --yes",
        "failover --mirror east --topics orders --yes",
        "finish --mirror east --all --yes",
    ] {
        let outcome = run(older.address, arguments).await;
        assert_eq!(outcome.code, 1, "{arguments}: {outcome:?}");
        for part in [
            &format!(
                "the process at {} runs truemirror 0.6.0 or earlier",
                older.address
            ),
            "stop all older processes",
        ] {
            assert!(outcome.stderr.contains(part), "{arguments}: {outcome:?}");
        }
    }
    assert_eq!(*requests.lock().unwrap(), [0_i16; 0]);
}

#[tokio::test]
async fn invalid_arguments_exit_with_2_and_send_no_request() {
    let mut listeners = Listeners::default();
    let (server, service) = listeners.start().await;
    for arguments in [
        "pause --mirror east",
        "pause --topics a",
        "pause --mirror= --all",
        "stop --mirror east --topics ( --yes",
        "describe --watch --json",
    ] {
        let outcome = run(server, arguments).await;
        assert_eq!(outcome.code, 2, "{arguments}: {outcome:?}");
    }
    assert_eq!(service.asked(), Vec::<String>::new());
}
