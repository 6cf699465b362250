//! Tests the HTML status page in a real browser. The data behind the page is scripted, so no broker
//! is needed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use regex::Regex;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use truemirror_config::SecretSource;
use truemirror_domain::reasons::{BlockedRepair, Code, Reason};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::{
    ClusterStatus, GroupStatus, HeldTopic, JobName, JobStatus, MemberStatus, MirrorStatus,
    PartitionStatus, RecordedMirror, RecordedPartition, Status,
};
use truemirror_http::{Access, BearerToken, PeerResponse, Readiness, ReportSource, Sources, serve};
use truemirror_metrics::Metrics;
use truemirror_wire::mirror_rpc::{
    DescribedMirror, DescribedMirrorPartition, DescribedMirrorTopic,
};

use crate::support::browser::{TWO_POLLS, commands, document, document_with, shown, text};

/// Serves `status`, without a verdict, until the returned set is dropped.
async fn served(
    status: Status,
    peers: Vec<PeerResponse>,
    access: Access,
) -> (JoinSet<()>, SocketAddr) {
    served_with(status, peers, access, Reports::default()).await
}

/// The responses that need both clusters.
#[derive(Default)]
pub(super) struct Reports {
    pub(super) verdicts: Option<ReportSource>,
    pub(super) applications: Option<ReportSource>,
}

pub(super) async fn served_with(
    status: Status,
    peers: Vec<PeerResponse>,
    access: Access,
    Reports {
        verdicts,
        applications,
    }: Reports,
) -> (JoinSet<()>, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let fixed = |json: &'static str| -> ReportSource {
        Arc::new(move || Box::pin(std::future::ready(json.into())))
    };
    let sources = Sources {
        applications: applications.unwrap_or_else(|| fixed("[]")),
        metrics: Metrics::new("1").unwrap(),
        refresh: Arc::new(|| ()),
        readiness: Arc::new(Readiness::default),
        status: Arc::new(move || status.clone()),
        peers: Arc::new(move || Box::pin(std::future::ready(peers.clone()))),
        state_error: tokio::sync::watch::channel(None).1,
        active: Arc::new(|_| Box::pin(async { b"{}".to_vec() })),
        verdicts: verdicts.unwrap_or_else(|| fixed(r#"{"mirrors":[]}"#)),
    };
    let mut server = JoinSet::new();
    server.spawn(serve(listener, sources, access, CancellationToken::new()));
    (server, addr)
}

async fn opened(status: Status, access: Access, hash: &str) -> String {
    let (_server, addr) = served(status, Vec::new(), access).await;
    document(&format!("http://{addr}/{hash}")).await
}

fn cluster(reachable: bool) -> ClusterStatus {
    ClusterStatus {
        bootstrap_servers: vec!["kafka.example.org:9092".to_owned()],
        cluster_id: None,
        reachable,
        last_contact_seconds: Some(if reachable { 0.2 } else { 125.0 }),
        last_error: (!reachable).then(|| "connection refused".to_owned()),
    }
}

/// A healthy mirror of topics with ten partitions each.
pub(super) fn healthy(partitions: i32) -> Status {
    let one = |index: i32| PartitionStatus {
        source_last_stable_offset: Some(40_018),
        destination_high_watermark: Some(40_018),
        lag_records: Some(0),
        lag_seconds: Some(0.4),
        undecided_records: Some(0),
        ..PartitionStatus::new(
            format!("orders-{}", index / 10).into(),
            index % 10,
            PartitionState::Mirroring,
        )
    };
    let member = MemberStatus {
        sidecar: "us-1".to_owned(),
        broker_id: None,
        address: "us-1:9494".to_owned(),
        version: "1".to_owned(),
        config_differs: false,
    };
    Status {
        version: "1".to_owned(),
        sidecar: "us-1".to_owned(),
        group: GroupStatus {
            id: "truemirror".to_owned(),
            generation: 1,
            members: vec![member],
            may_decide: true,
        },
        destination: ClusterStatus {
            bootstrap_servers: vec!["standby.example.org:9092".to_owned()],
            ..cluster(true)
        },
        mirrors: vec![MirrorStatus {
            name: "eu-to-us".to_owned(),
            source: cluster(true),
            partitions: (0..partitions).map(one).collect(),
            ..MirrorStatus::default()
        }],
        ..Status::default()
    }
}

#[tokio::test]
async fn the_headline_summarizes_a_healthy_mirror() {
    let mut status = healthy(312);
    status.mirrors[0].partitions[7].lag_records = Some(1_204);
    let (_server, address) = served(status, Vec::new(), Access::default()).await;
    let url = format!("http://{address}/#topic=ORDERS-3");
    let page = document_with(&url, &[TWO_POLLS]).await;
    assert_eq!(
        text(&page, "headline"),
        "312 of 312 partitions are mirroring. The potential data loss is not known yet."
    );
    assert!(
        page.contains(r#"<p class="quiet">No action needed.</p>"#),
        "{page}"
    );
    // orders-3, orders-30 and the two of orders-31.
    assert_eq!(text(&page, "summary"), "Showing 22 of 312 partitions");
    // The process has just started: the charts span seconds, have no grey, and need no choice of
    // hours.
    let lag = r"Lag of eu-to-us, last [0-9.ms ]+: 1,204 records \(0\.4 s\) now";
    assert!(Regex::new(lag).unwrap().is_match(&page), "{page}");
    let without_grey = page.matches(r#"<path class="unknown" d="">"#);
    assert_eq!(without_grey.count(), 2, "{page}");
    assert!(
        page.contains(r#"Time range of the charts" hidden="">"#),
        "{page}"
    );
    // The page measures this itself, before the second sample of the process.
    assert!(page.contains(": 0 records/s "), "{page}");
    // A chart shows a figure only under the pointer.
    assert_eq!(page.matches("<output></output>").count(), 2, "{page}");
    let clusters = "from kafka.example.org:9092 to standby.example.org:9092";
    assert!(shown(&page).contains(clusters), "{page}");
}

#[tokio::test]
async fn html_in_names_and_reasons_is_escaped() {
    let markup = "<img src=x onerror=alert(1)><b>'\"&amp;`x`</b>";
    let escaped = "&lt;img src=x onerror=alert(1)&gt;&lt;b&gt;'\"&amp;amp;`x`&lt;/b&gt;";
    let mut status = healthy(2);
    let mirror = &mut status.mirrors[0];
    mirror.jobs = vec![JobStatus {
        last_error: Some(format!("group {markup}")),
        ..JobStatus::new(JobName::Groups)
    }];
    let failed = &mut mirror.partitions[1];
    failed.topic = markup.into();
    failed.state = PartitionState::Failed;
    failed.permanent = true;
    failed.lag_records = None;
    let facts = format!("source and destination differ at offset 17: {markup}");
    failed.reason = Some(Reason::new(Code::RecordsDiffer, facts).into());
    let held = HeldTopic {
        topic: markup.into(),
        restored_configs: vec![(markup.into(), Some(markup.into()))],
        write_denied: true,
    };
    let recorded = RecordedMirror {
        held: vec![held],
        ..RecordedMirror::default()
    };
    status.recorded = BTreeMap::from([("eu-to-us".to_owned(), recorded)]);
    let page = opened(status, Access::default(), "#state=FAILED").await;
    assert_eq!(
        text(&page, "headline"),
        "1 of 2 partitions are mirroring; 1 FAILED. The potential data loss is not known yet."
    );
    for words in [
        &format!("<b>{escaped}: 1 partition FAILED</b>"),
        &format!("differ at offset 17: {escaped}"),
        &format!("Mirror eu-to-us, groups: group {escaped}"),
        "stop them, then mirror the topic again",
        &format!("{escaped}={escaped}"),
    ] {
        assert!(page.contains(words), "{words} in {page}");
    }
    let topic = escaped.replace('\'', r"'\''");
    let retry = format!(
        "not retried until you run truemirror recover --mirror eu-to-us --topics '{topic}' \
         --server us-1:9494"
    );
    assert!(shown(&page).contains(&retry), "{retry} in {page}");
    assert!(!page.contains("<img"), "{page}");
}

#[tokio::test]
async fn a_diverged_topic_blocked_by_a_missing_permission_gets_no_advice_to_delete_it() {
    let mut status = healthy(1);
    let failed = &mut status.mirrors[0].partitions[0];
    failed.state = PartitionState::Failed;
    failed.permanent = true;
    let difference = Reason::new(
        Code::RecordsDiffer,
        "source and destination differ at offset 17",
    );
    let reason = Reason {
        blocker: Some(Box::new(BlockedRepair::Waits("grant Create".to_owned()))),
        ..difference.under_repair(Code::RepairWaits)
    };
    failed.reason = Some(reason.into());
    let page = opened(status, Access::default(), "").await;
    for words in ["What to do: </b>fix the cause", "Retry: automatic"] {
        assert!(page.contains(words), "{words} in {page}");
    }
    // The page also carries the text of the manual, which it does not show.
    assert!(!shown(&page).contains("kafka-topics.sh"), "{page}");
}

#[tokio::test]
async fn slow_filling_of_empty_offsets_shows_a_remedy_and_fast_filling_shows_its_progress() {
    let mut status = healthy(30);
    for one in &mut status.mirrors[0].partitions {
        let (state, reason) = match &*one.topic {
            "orders-0" => (
                PartitionState::LogTruncation,
                Reason::new(
                    Code::CleanerStuck,
                    "waiting for the log cleaner on broker 2, which is stuck: it has removed no filler",
                ),
            ),
            "orders-1" => (
                PartitionState::Mirroring,
                Reason::new(
                    Code::SlowGap,
                    "this gap takes control records, which are slow, because group g reads the topic",
                ),
            ),
            _ => (
                PartitionState::LogTruncation,
                Reason::without_code("filling holes in bulk, 0 to 99: 75 left, about 30s"),
            ),
        };
        one.state = state;
        one.reason = Some(reason.into());
        one.lag_seconds = Some(600.0);
    }
    let shown = shown(&opened(status, Access::default(), "#topic=orders-2").await);
    for (words, times) in [
        (
            "orders-0-0 and 9 more like it: waiting for the log cleaner",
            1,
        ),
        ("repair the cleaner of that broker", 1),
        ("because group g reads the topic", 1),
        ("stop the consumers of the topic", 1),
        ("75 left, about 30s", 1),
        // More memory does not shorten a fill.
        ("limits.memory", 0),
    ] {
        assert_eq!(shown.matches(words).count(), times, "{words} in {shown}");
    }
}

#[tokio::test]
async fn an_unreachable_source_is_shown_with_the_failover_command() {
    let mut status = healthy(10);
    let mirror = &mut status.mirrors[0];
    mirror.source = cluster(false);
    mirror.partitions[3].lag_records = Some(500);
    for partition in &mut mirror.partitions {
        partition.lag_seconds = Some(125.0);
    }
    let page = opened(status, Access::default(), "").await;
    assert_eq!(
        text(&page, "headline"),
        "0 of 10 partitions are mirroring: the source is unreachable. The potential data loss is \
         not known yet."
    );
    let shown = shown(&page);
    let silence = "Mirror eu-to-us: the source has not responded for 2m 5s: connection refused.";
    assert!(shown.contains(silence), "{shown}");
    assert_eq!(
        commands(&page),
        [
            "truemirror check",
            "truemirror failover --mirror eu-to-us --all --server us-1:9494"
        ]
    );
    assert!(page.contains("10 WAITING</button>"), "{page}");
    assert!(!shown.contains("MIRRORING"), "{shown}");
    // In the first line, and above the rows of the table.
    assert_eq!(shown.matches("the source is unreachable").count(), 2);
}

#[tokio::test]
async fn an_unreachable_source_needs_no_action_after_a_failover() {
    let mut status = healthy(2);
    let mirror = &mut status.mirrors[0];
    mirror.source = cluster(false);
    for partition in &mut mirror.partitions {
        partition.state = PartitionState::Stopped;
    }
    let page = opened(status, Access::default(), "").await;
    assert!(
        page.contains(r#"<p class="quiet">No action needed.</p>"#),
        "{page}"
    );
}

#[tokio::test]
async fn partitions_with_the_same_reason_are_grouped_and_get_complete_commands() {
    let mut status = healthy(60);
    status.group.members[0].address = "127.0.0.1:9494".to_owned();
    let acls = |topic: &str| {
        format!(
            "kafka-acls.sh --bootstrap-server b:9092 --add --allow-principal 'User:CN=a b' --operation Create --topic {topic}"
        )
    };
    for one in &mut status.mirrors[0].partitions {
        let topic = &*one.topic;
        let offset = one.partition;
        let facts = match topic { "orders-0" | "orders-1" => format!(
                "the source removed offsets 0 to {offset}; then run truemirror recover --mirror eu-to-us --topics {topic}"
            ),
            "orders-2" | "orders-3" => format!("CreateTopics was refused: {}, or wait", acls(topic)),
            // Neither the value of a record nor the first half of a command is offered.
            "orders-4" => r#"value "\" kafka-topics.sh --delete --topic a "; kafka-acls.sh --add --topic <name>"#.to_owned(),
            _ => format!("fills {offset} offsets"),
        };
        if topic != "orders-5" {
            one.state = PartitionState::Failed;
        }
        let reason = match topic {
            "orders-0" | "orders-1" => Reason::new(Code::Gap, facts),
            "orders-2" | "orders-3" => Reason::new(Code::TopicRequestRefused, facts),
            _ => Reason::without_code(facts),
        };
        one.reason = Some(reason.into());
    }
    let page = opened(status, Access::default(), "#topic=orders-5").await;
    let shown = shown(&page);
    for (words, times) in [
        ("orders-0, orders-1: 20 partitions FAILED", 1),
        ("the source removed offsets", 1),
        ("orders-2, orders-3: 20 partitions FAILED", 1),
        ("CreateTopics was refused", 2),
        ("orders-5-0 and 9 more like it: fills 0 offsets", 1),
        ("fills ", 1),
    ] {
        assert_eq!(shown.matches(words).count(), times, "{words} in {shown}");
    }
    let recover = "truemirror recover --mirror eu-to-us --topics orders-0,orders-1";
    assert_eq!(
        commands(&page),
        [
            "truemirror failover --dry-run --mirror eu-to-us --all",
            recover,
            recover,
            acls("orders-2").as_str(),
            acls("orders-3").as_str(),
        ]
    );
}

#[tokio::test]
async fn commands_in_reasons_are_offered_for_copying_unless_they_contain_shell_code() {
    let start = "--bootstrap-server '[::1]:9092' --command-config admin---1-9092.properties";
    let offered = [
        r#"kafka-acls.sh START --add --allow-principal "User:${KAFKA_USER:?}" --operation Alter --cluster"#,
        r"kafka-acls.sh START --add --allow-principal 'User:o'\''hara' --operation Read --group $'a\012b'",
        "kafka-acls.sh START --add --allow-principal User:m --operation Create --topic 't.diverged.' --resource-pattern-type prefixed",
        "kafka-acls.sh START --remove --force --deny-principal 'User:*' --operation Write --topic --t",
        "kafka-configs.sh START --alter --entity-type topics --entity-name t --add-config 'cleanup.policy=[compact,delete]'",
        "kafka-topics.sh START --describe --topic t",
        "kafka-transactions.sh START abort --topic 't.' --partition 0 --start-offset 7",
    ];
    let offered = offered.map(|command| command.replace("START", start));
    let names_of_groups = [
        r#"kafka-acls.sh --topic "$(id)""#,
        "kafka-acls.sh --topic $HOME",
        r"kafka-acls.sh --topic $'a\' --topic '$(id)'",
        "kafka-acls.sh --topic '\u{15}id'",
    ];
    let mut status = healthy(1);
    status.mirrors[0].jobs = vec![JobStatus {
        last_error: Some(format!(
            "{}; group {}\n# kafka-acls.sh --add --topic first",
            offered.join("; "),
            names_of_groups.join("; group ")
        )),
        ..JobStatus::new(JobName::Groups)
    }];
    let mut found = commands(&opened(status, Access::default(), "").await);
    found.retain(|command| command.starts_with("kafka-"));
    assert_eq!(found, offered);
}

#[tokio::test]
async fn only_configs_that_a_failover_would_change_are_listed_in_a_collapsed_section() {
    let held = |topic: &str, retention: &str| HeldTopic {
        topic: topic.into(),
        restored_configs: vec![
            ("compression.type".into(), None),
            ("retention.ms".into(), Some(retention.into())),
        ],
        write_denied: false,
    };
    let recorded = RecordedMirror {
        held: vec![held("a", "1000"), held("b", "-1"), held("c", "1000")],
        ..RecordedMirror::default()
    };
    let mut status = healthy(1);
    status.recorded = BTreeMap::from([("eu-to-us".to_owned(), recorded)]);
    let page = opened(status, Access::default(), "").await;
    for words in [
        "<details><summary>2 topics will have configs restored on switch or failover</summary>",
        "<li><b>a, c</b>: retention.ms=1000</li></ul></details>",
    ] {
        assert!(page.contains(words), "{words} in {page}");
    }
}

#[tokio::test]
async fn an_unknown_lag_is_shown_as_unknown_and_not_as_zero() {
    let mut status = healthy(3);
    let mirror = &mut status.mirrors[0];
    mirror.partitions[2].lag_records = None;
    mirror.elsewhere = vec![RecordedPartition {
        topic: "orders-1".into(),
        partition: 0,
        state: PartitionState::Mirroring,
        reason: None,
    }];
    let page = opened(status, Access::default(), "#partition=eu-to-us/orders-0/2").await;
    assert_eq!(
        text(&page, "headline"),
        "3 of 4 partitions are mirroring: no process is reporting on the rest. The potential data \
         loss is not known yet."
    );
    assert!(page.contains("<dt>Lag</dt><dd>unknown</dd>"), "{page}");
}

#[tokio::test]
async fn the_page_shows_the_loss_from_the_readiness_report_and_is_not_green_without_it() {
    let opened_with = async |source_answers: bool, loss: &str| {
        let verdict = json!({
            "mirror": "eu-to-us",
            "is_local": true,
            "source": { "name": "eu", "answers": source_answers, "active_topics": 1 },
            "destination": { "name": "us", "answers": true, "active_topics": 0 },
            "lag": 1204,
            "partitions": { "by_state": { "MIRRORING": 1 }, "under_repair": 0 },
            "loss": { "text": loss },
            "findings": [],
        });
        let report = json!({ "mirrors": [verdict] }).to_string().into_bytes();
        let verdicts: ReportSource = Arc::new(move || Box::pin(std::future::ready(report.clone())));

        let (_server, addr) = served_with(
            healthy(1),
            Vec::new(),
            Access::default(),
            Reports {
                verdicts: Some(verdicts),
                applications: None,
            },
        )
        .await;
        document(&format!("http://{addr}/")).await
    };
    let is_green = |page: &str| page.contains(r#"<body data-health="good""#);

    let page = opened_with(true, "at most 1204 records").await;
    let loss = "If eu went down now, you would lose at most 1204 records.";
    assert!(
        text(&page, "headline").ends_with(loss) && is_green(&page),
        "{page}"
    );

    let stated = "an unknown number of records; us has everything that eu had acknowledged at \
                  2027-01-02T06:51:57Z";
    let page = opened_with(false, stated).await;
    let loss = format!("If you failed over now, you would lose {stated}.");
    assert!(text(&page, "headline").ends_with(&loss), "{page}");

    assert!(!is_green(&opened(healthy(1), Access::default(), "").await));
}

#[tokio::test]
async fn the_headline_includes_the_partitions_of_other_processes() {
    let answer = |sidecar: &str, source_reachable| {
        let partition = DescribedMirrorPartition {
            state_value: "MIRRORING".into(),
            lag: 600,
            sidecar: Some(sidecar.into()),
            ..Default::default()
        };
        let topic = DescribedMirrorTopic {
            topic_name: sidecar.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let mirror = DescribedMirror {
            mirror_name: "eu-to-us".into(),
            topics: vec![topic],
            source_reachable,
            ..Default::default()
        };
        PeerResponse {
            sidecar: sidecar.into(),
            mirrors: Ok(vec![mirror]),
        }
    };
    let dead = PeerResponse {
        sidecar: "us-4".into(),
        mirrors: Err("connection refused".to_owned()),
    };
    let peers = vec![answer("us-2", true), answer("us-3", false), dead];
    let mut status = healthy(2);
    let members = &mut status.group.members;
    for peer in &peers {
        members.push(MemberStatus {
            sidecar: peer.sidecar.to_string(),
            ..members[0].clone()
        });
    }
    let (_server, addr) = served(status, peers, Access::default()).await;
    let page = document(&format!("http://{addr}/")).await;
    assert_eq!(
        text(&page, "headline"),
        "3 of 4 partitions are mirroring: the source is unreachable. The potential data loss is \
         not known yet."
    );
    for words in [
        "the source is unreachable from process us-3.",
        "Process us-4 is unreachable: connection refused.",
    ] {
        assert!(page.contains(words), "{words} in {page}");
    }
}

#[tokio::test]
async fn five_thousand_partitions_render_as_few_html_elements() {
    let page = opened(healthy(5_000), Access::default(), "").await;
    assert!(text(&page, "headline").starts_with("5,000 of 5,000 partitions are mirroring."));
    let elements = page.matches("</").count();
    assert!(elements < 2_000, "{elements}");

    // The page asks for this every few seconds.
    let (_server, addr) = served(healthy(5_000), Vec::new(), Access::default()).await;
    let begun = Instant::now();
    let mut stream = TcpStream::connect(addr).await.unwrap();
    let request = b"GET /api/v1/status HTTP/1.1\r\nHost: x\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    eprintln!(
        "5,000 partitions: {} bytes in {:?}",
        answer.len(),
        begun.elapsed()
    );
    assert!(answer.len() < 500_000, "{}", answer.len());
}

#[tokio::test]
async fn the_page_prompts_for_the_bearer_token() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "secret\n").unwrap();
    let token = BearerToken::new(&SecretSource::File(file.path().to_owned())).unwrap();
    let access = Access {
        token: Some(token),
        ..Access::default()
    };
    let page = opened(healthy(1), access, "").await;
    assert!(page.contains(r#"<form id="login">"#), "{page}");
    assert!(!page.contains("eu-to-us</"), "{page}");
}
