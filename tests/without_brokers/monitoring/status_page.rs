//! Tests the HTML status page in a real browser. The data behind the page is scripted, so no broker
//! is needed.

use std::collections::BTreeMap;

use regex::Regex;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;
use truemirror_config::SecretSource;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::{
    HeldTopic, JobName, JobStatus, MemberStatus, RecordedMirror, RecordedPartition,
};
use truemirror_http::{BearerToken, PeerResponse};
use truemirror_readiness::{Finding, Severity};
use truemirror_wire::mirror_rpc::{
    DescribedMirror, DescribedMirrorPartition, DescribedMirrorTopic,
};

use super::scripted_site::{Site, cluster};
use crate::support::browser::{DESKTOP, PHONE, Tab, commands, shown, text};

const HEALTHY: &str = "east is active. The standby west is ready.";

#[tokio::test]
async fn the_headline_summarizes_a_healthy_mirror() {
    let mut site = Site::one_way(312);
    site.status.mirrors[0].partitions[7].lag_records = Some(1_204);
    let served = site.serve().await;
    let mut tab = served.open("").await;
    // The page measures this itself, before the second sample of the process.
    tab.wait_for("document.querySelector('[aria-label*=\": 0 records/s \"]')")
        .await;

    let page = tab.document().await;
    assert_eq!(text(&page, "news"), HEALTHY);
    assert_eq!(tab.health().await, "good");
    assert_eq!(tab.text_of("#to-do").await, "No action needed.");
    assert!(
        tab.text_of("#rows")
            .await
            .contains("would lose at most 78 records")
    );
    // The process has just started: the charts span seconds, have no grey, and need no choice of
    // hours.
    let lag = r"Lag of east-to-west, last [0-9.ms ]+: 1,204 records \(0\.4 s\) now";
    assert!(Regex::new(lag).unwrap().is_match(&page), "{page}");
    let without_grey = page.matches(r#"<path class="unknown" d="">"#);
    assert_eq!(without_grey.count(), 2, "{page}");
    assert!(
        page.contains(r#"Time range of the charts" hidden="">"#),
        "{page}"
    );
    // A chart shows a figure only under the pointer.
    assert_eq!(page.matches("<output></output>").count(), 2, "{page}");
    let clusters = "from kafka.example.org:9092 to standby.example.org:9092";
    assert!(shown(&page).contains(clusters), "{page}");
}

#[tokio::test]
async fn html_in_names_and_reasons_is_escaped() {
    let markup = "<img src=x onerror=alert(1)><b>'\"&amp;`x`</b>";
    let escaped = "&lt;img src=x onerror=alert(1)&gt;&lt;b&gt;'\"&amp;amp;`x`&lt;/b&gt;";
    let mut site = Site::one_way(2);
    let status = &mut site.status;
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
    status.recorded = BTreeMap::from([("east-to-west".to_owned(), recorded)]);
    site.verdicts[0].findings = vec![Finding::new(
        Severity::Blocker,
        Code::PartitionFailed,
        format!("fact {markup}"),
        format!("remedy {markup}"),
    )];

    let page = site.document("#state=FAILED").await;
    for words in [
        format!("<b>fact {escaped}</b>"),
        format!("What to do: </b>remedy {escaped}"),
        format!("differ at offset 17: {escaped}"),
        format!("failed: group {escaped}"),
        format!("{escaped}={escaped}"),
    ] {
        assert!(page.contains(&words), "{words} in {page}");
    }
    assert!(!page.contains("<img"), "{page}");
}

#[tokio::test]
async fn a_partition_of_an_unreachable_source_is_not_shown_as_mirroring() {
    let mut site = Site::one_way(10);
    site.status.mirrors[0].source = cluster(false);
    site.verdicts[0].source.answers = Some(false);
    site.verdicts[0].findings = vec![Finding::new(
        Severity::Blocker,
        Code::ClusterSilent,
        "east is unreachable",
        "fail over: truemirror failover --to west\nor wait",
    )];

    let page = site.document("").await;
    assert_eq!(
        text(&page, "news"),
        "east is active. truemirror cannot reach east."
    );
    assert_eq!(commands(&page), ["truemirror failover --to west"]);
    assert!(page.contains("10 WAITING</button>"), "{page}");
    assert!(!shown(&page).contains("MIRRORING"), "{page}");
}

#[tokio::test]
async fn partitions_with_the_same_reason_are_grouped() {
    let mut site = Site::one_way(10);
    for one in &mut site.status.mirrors[0].partitions {
        one.reason = Some(Reason::without_code(format!("fills {} offsets", one.partition)).into());
    }

    let shown = shown(&site.document("").await);
    assert!(
        shown.contains("orders-0-0 and 9 more like it: fills 0 offsets"),
        "{shown}"
    );
    assert_eq!(shown.matches("fills ").count(), 1, "{shown}");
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
        // Neither the value of a record nor the first half of a command is offered.
        r#""\" kafka-topics.sh --delete --topic a ""#,
        "kafka-acls.sh --add --topic <name>",
        r"kafka-acls.sh --topic $'a\' --topic '$(id)'",
        "kafka-acls.sh --topic '\u{15}id'",
    ];
    let mut site = Site::one_way(1);
    let status = &mut site.status;
    status.mirrors[0].jobs = vec![JobStatus {
        last_error: Some(format!(
            "{}; group {}\n# kafka-acls.sh --add --topic first",
            offered.join("; "),
            names_of_groups.join("; group ")
        )),
        ..JobStatus::new(JobName::Groups)
    }];
    let mut found = commands(&site.document("").await);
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
    let mut site = Site::one_way(1);
    let status = &mut site.status;
    status.recorded = BTreeMap::from([("east-to-west".to_owned(), recorded)]);
    let page = site.document("").await;
    for words in [
        "<details><summary>2 topics will have configs restored on switch or failover</summary>",
        "<li><b>a, c</b>: retention.ms=1000</li></ul></details>",
    ] {
        assert!(page.contains(words), "{words} in {page}");
    }
}

#[tokio::test]
async fn an_unknown_lag_is_shown_as_unknown_and_not_as_zero() {
    let mut site = Site::one_way(3);
    let status = &mut site.status;
    let mirror = &mut status.mirrors[0];
    mirror.partitions[2].lag_records = None;
    mirror.elsewhere = vec![RecordedPartition {
        topic: "orders-1".into(),
        partition: 0,
        state: PartitionState::Mirroring,
        reason: None,
    }];
    let page = site.document("#partition=east-to-west/orders-0/2").await;
    assert!(page.contains("1 WAITING</button>"), "{page}");
    assert!(page.contains("<dt>Lag</dt><dd>unknown</dd>"), "{page}");
}

#[tokio::test]
async fn the_page_does_not_reassure_without_a_verdict() {
    let served = Site::one_way(1).serve().await;
    let mut tab = served.open("").await;
    assert_eq!(tab.text_of("#news").await, HEALTHY);

    served.change(|site| site.verdicts.clear());
    tab.wait_for_text("#to-do", "the request for the verdict has failed")
        .await;
    assert!(
        tab.text_of("#news")
            .await
            .starts_with("The active cluster is unknown.")
    );
    assert_eq!(tab.health().await, "unknown");
    assert!(!tab.text_of("body").await.contains("No action needed"));
}

#[tokio::test]
async fn a_page_without_its_process_says_so_and_keeps_its_figures_until_that_returns() {
    let mut served = Site::one_way(1).serve().await;
    let mut tab = served.open("").await;

    served.stop().await;
    tab.wait_for_text("#age", "disconnected").await;
    assert_eq!(
        tab.eval("document.title").await,
        "! This page cannot reach truemirror. truemirror at west"
    );
    assert_eq!(tab.health().await, "stale");
    assert!(
        tab.text_of("#to-do")
            .await
            .starts_with("Unknown, because this page has lost")
    );
    assert!(tab.text_of("#partitions").await.contains("orders-0"));
    let opacity = "getComputedStyle(document.getElementById('partitions').parentNode).opacity";
    assert_eq!(tab.eval(opacity).await, "0.55");

    // The verdict from before the outage must not return with the process.
    served.change(|site| site.verdicts.clear());
    served.start_again().await;
    tab.wait_for_text("#age", "live").await;
    assert_eq!(tab.health().await, "unknown");
}

#[tokio::test]
async fn a_hidden_tab_keeps_its_title_current_and_asks_for_no_tables() {
    // The script records the requests and the pauses, and shortens those.
    const HIDDEN: &str = "
        Object.defineProperty(document, 'hidden', { value: true });
        window.paths = new Set();
        window.pauses = new Set();
        { const [ask, wait, clock] = [fetch, setTimeout, Date.now];
          let skipped = 0;
          Date.now = () => clock() + skipped;
          fetch = (path, options) => (paths.add(path), ask(path, options));
          setTimeout = (run, pause) => (pauses.add(pause), wait(() => ((skipped += 5000), run()), 500)); }";
    let served = Site::one_way(1).serve().await;
    let mut tab = Tab::open_with(&served.url(), HIDDEN).await;
    tab.wait_for(&format!("document.title.startsWith({HEALTHY:?})"))
        .await;

    let pause = Finding::new(Severity::Blocker, Code::TopicPaused, "paused", "resume");
    served.change(|site| site.verdicts[0].findings.push(pause));
    tab.wait_for("document.title.startsWith('! east is active. A switch to west is blocked.')")
        .await;
    assert_eq!(
        tab.eval("[[...paths], [...pauses]]").await,
        json!([["api/v1/overview", "api/v1/readiness"], [30_000]])
    );
}

/// A site with 30 topics, and 30 groups that each read one of them.
fn with_groups() -> Site {
    let group = |number| {
        json!({
            "name": format!("billing  {number}"),
            "members": {},
            "topics": [{ "name": format!("orders-{number}"), "active": "east", "reads_on": "east", "lag": 0, "behind": 0 }],
        })
    };
    let groups = Vec::from_iter((0..30).map(group));
    Site {
        applications: json!([{ "mirror": "east-to-west", "topics": [], "groups": groups, "sets": [], "errors": [] }]),
        ..Site::one_way(300)
    }
}

#[tokio::test]
async fn the_filter_finds_topics_and_groups_by_name_without_scrolling() {
    let served = with_groups().serve().await;
    let mut tab = served.open("").await;

    for (typed, found, words) in [
        ("ORDERS-17 ", "1 topic and 1 group", "orders-17"),
        ("billing  2", "0 topics and 11 groups", "billing  2"),
        ("east-to", "0 topics and 0 groups", "No group matches"),
    ] {
        tab.type_into("#topic", typed).await;
        assert_eq!(
            tab.text_of("#summary").await,
            format!("The filter finds {found}.")
        );
        assert!(tab.text_of("#groups").await.contains(words), "{typed}");

        for screen in [PHONE, DESKTOP] {
            tab.resize(screen).await;
            let is_visible =
                "document.getElementById('groups').getBoundingClientRect().top + 60 < innerHeight";
            assert_eq!(tab.eval(is_visible).await, true, "{typed} on {screen:?}");
        }
        tab.save_screenshots(&format!("filter-{}", found.replace(' ', "-")))
            .await;
    }
}

#[tokio::test]
async fn the_keyboard_opens_a_topic_and_shows_more_rows_of_one_table() {
    let served = with_groups().serve().await;
    let mut tab = served.open("").await;

    tab.focus("[data-more=groups]").await;
    tab.press_space().await;
    let rows =
        "['partitions', 'groups'].map((id) => document.querySelectorAll(`#${id} tbody tr`).length)";
    assert_eq!(tab.eval(rows).await, json!([20, 30]));
    assert_eq!(tab.eval("document.activeElement.id").await, "groups");

    tab.focus("[data-open]").await;
    tab.press_space().await;
    assert!(tab.text_of(".opened").await.contains("40018"));
}

#[tokio::test]
async fn the_longest_topic_name_leaves_room_for_the_figures() {
    let name = "a".repeat(249);
    let mut site = Site::one_way(1);
    site.status.mirrors[0].partitions[0].topic = name.as_str().into();
    site.applications = with_groups().applications;
    site.applications[0]["groups"][0]["name"] = json!(name);
    let served = site.serve().await;
    let mut tab = served
        .open(&format!("#open=east-to-west/{name}&topic=aaa"))
        .await;

    for screen in [PHONE, DESKTOP] {
        tab.resize(screen).await;
        let overflows = "[...document.querySelectorAll('html, .wide')].some((one) => one.scrollWidth > one.clientWidth)";
        assert_eq!(tab.eval(overflows).await, false, "{screen:?}");
    }
    tab.save_screenshots("long-name").await;
}

#[tokio::test]
async fn the_tables_include_the_partitions_of_other_processes() {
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
            mirror_name: "east-to-west".into(),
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
        sidecar: "west-4".into(),
        mirrors: Err("connection refused".to_owned()),
    };
    let peers = vec![answer("west-2", true), answer("west-3", false), dead];
    let mut site = Site::one_way(2);
    let members = &mut site.status.group.members;
    for peer in &peers {
        members.push(MemberStatus {
            sidecar: peer.sidecar.to_string(),
            ..members[0].clone()
        });
    }
    site.peers = peers;

    let page = site.document("").await;
    for words in [
        "3 MIRRORING</button>",
        "1 WAITING</button>",
        "west-3: east is unreachable",
        "unknown: connection refused",
    ] {
        assert!(page.contains(words), "{words} in {page}");
    }
}

#[tokio::test]
async fn five_thousand_partitions_render_as_few_html_elements() {
    let served = Site::one_way(5_000).serve().await;
    let page = served.open("").await.document().await;
    assert!(page.contains("5,000 MIRRORING</button>"));
    let elements = page.matches("</").count();
    assert!(elements < 2_000, "{elements}");

    // The page asks for this every few seconds.
    let begun = Instant::now();
    let mut stream = TcpStream::connect(served.address).await.unwrap();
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
async fn metrics_are_compressed_only_for_a_client_that_accepts_gzip() {
    let served = Site::one_way(3).serve().await;
    for (accepted, is_gzip) in [("gzip", true), ("gzip;q=0", false), ("identity", false)] {
        let mut stream = TcpStream::connect(served.address).await.unwrap();
        let request = format!(
            "GET /metrics HTTP/1.1\r\nHost: x\r\nAccept-Encoding: {accepted}\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();

        let head_end = answer
            .windows(4)
            .position(|end| end == b"\r\n\r\n")
            .unwrap();
        let (head, body) = answer.split_at(head_end + 4);
        let head = String::from_utf8_lossy(head);
        assert_eq!(head.contains("content-encoding: gzip"), is_gzip, "{head}");

        let text = if is_gzip {
            std::io::read_to_string(flate2::read::GzDecoder::new(body))
        } else {
            std::io::read_to_string(body)
        };
        assert!(text.unwrap().contains("# HELP truemirror_"));
    }
}

#[tokio::test]
async fn the_page_prompts_for_the_bearer_token() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "secret\n").unwrap();
    let token = BearerToken::new(&SecretSource::File(file.path().to_owned())).unwrap();
    let mut site = Site::one_way(1);
    site.access.token = Some(token);
    let served = site.serve().await;
    let mut tab = served.open("").await;
    assert!(!tab.text_of("body").await.contains("west"));

    for (typed, selector, words) in [
        ("secret€", "#refused", "Invalid token."),
        ("secret", "#news", HEALTHY),
    ] {
        tab.type_into("#token", typed).await;
        tab.focus("#login button").await;
        tab.press_space().await;
        tab.wait_for_text(selector, words).await;
    }
}
