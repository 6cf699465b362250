//! Tests the HTML status page of a pair between the clusters `eu` and `us` in a real browser, as
//! seen at both sites. The data behind the page is scripted.

use std::sync::Arc;

use serde_json::{Value, json};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::{PairStatus, Status};
use truemirror_http::{Access, ReportSource};

use super::status_page::{Reports, healthy, served_with};
use crate::support::browser::{PHONE, commands, document_with, shown, text};

/// The responses of a process of a pair whose clients use eu.
struct Site {
    status: Status,
    /// The verdict for the direction from `eu` to `us`.
    copying: Value,
    idle: Value,
    applications: Value,
}

impl Site {
    fn healthy(site: &str) -> Self {
        let cluster = |name: &str| {
            let active_topics = u8::from(name == "eu");
            json!({ "name": name, "answers": true, "active_topics": active_topics })
        };
        let verdict = |from: &str, to: &str| {
            json!({
                "mirror": format!("{from}-to-{to}"),
                "pair": format!("{to}-to-{from}"),
                "is_local": to == site,
                "source": cluster(from),
                "destination": cluster(to),
                "processes": [{ "host_name": format!("{to}-1"), "page": "http://127.0.0.1:9495/" }],
                "findings": [],
            })
        };
        let mut copying = verdict("eu", "us");
        copying["lag"] = json!(78);
        copying["loss"] = json!({ "text": "at most 78 records" });
        copying["commit_age_seconds"] = json!(1.2);
        copying["partitions"] = json!({ "by_state": { "MIRRORING": 5 }, "under_repair": 0 });

        let (name, pair, active, state) = match site {
            "us" => ("eu-to-us", "us-to-eu", "source", PartitionState::Mirroring),
            _ => (
                "us-to-eu",
                "eu-to-us",
                "destination",
                PartitionState::Stopped,
            ),
        };
        let mut status = healthy(5);
        let mirror = &mut status.mirrors[0];
        name.clone_into(&mut mirror.name);
        mirror.pair = Some(PairStatus {
            name: pair.into(),
            active: Some(active),
            is_well: true,
            summary: String::new(),
        });
        for partition in &mut mirror.partitions {
            partition.state = state;
        }

        Self {
            status,
            copying,
            idle: verdict("us", "eu"),
            applications: json!([]),
        }
    }

    async fn open(&self, browser_flags: &[&str]) -> String {
        let source = |report: Value| -> ReportSource {
            Arc::new(move || Box::pin(std::future::ready(report.to_string().into_bytes())))
        };
        let reports = Reports {
            verdicts: Some(source(json!({ "mirrors": [self.copying, self.idle] }))),
            applications: Some(source(self.applications.clone())),
        };

        let status = self.status.clone();
        let (_server, addr) = served_with(status, Vec::new(), Access::default(), reports).await;
        document_with(&format!("http://{addr}/"), browser_flags).await
    }
}

#[track_caller]
fn assert_has(page: &str, parts: &[&str]) {
    let (body, _) = page.split_once("<script").unwrap();
    for part in parts {
        assert!(body.contains(part), "{part} in {body}");
    }
}

#[tokio::test]
async fn both_sites_show_the_active_direction_and_not_the_idle_mirror() {
    for (site, charts) in [("eu", 0), ("us", 2)] {
        let page = Site::healthy(site).open(&[]).await;

        assert_eq!(
            text(&page, "news"),
            "eu is active. The standby us is ready."
        );
        assert_has(
            &page,
            &[
                r#"<body data-health="good""#,
                r#"<div class="flow good"><b>mirroring</b>"#,
                "If eu went down now, you would lose at most 78 records.",
                "Consumer offsets on us are up to 1.2 s behind.",
            ],
        );
        assert_eq!(page.matches("<figure").count(), charts);

        let shown = shown(&page);
        for word in ["STOPPED", "source", "destination", "-to-"] {
            assert!(!shown.contains(word), "{word} in {shown}");
        }
    }
}

#[tokio::test]
async fn an_unknown_consumer_offset_sync_delay_is_not_green_and_points_to_the_standbys_host() {
    let mut site = Site::healthy("eu");
    site.copying["commit_age_seconds"] = Value::Null;

    let page = site.open(&[]).await;
    assert_has(
        &page,
        &[
            r#"<body data-health="unsure""#,
            "eu is active. Its records are being mirrored to us.",
            "open the status page at us",
            "truemirror at us runs on the host us-1.",
        ],
    );
    assert!(!page.contains("<a href"), "{page}");
}

#[tokio::test]
async fn topics_and_groups_show_their_cluster_and_client_ids_are_escaped() {
    let mut site = Site::healthy("us");
    site.applications = json!([{
        "mirror": "eu-to-us",
        "topics": [
            { "name": "orders-0", "active": "eu", "end_offsets": {} },
            { "name": "invoices", "active": "us", "end_offsets": { "us": { "0": 9 } } },
        ],
        "groups": [{
            "name": "billing",
            "members": { "eu": [{ "client_id": "<b>x</b>", "host": "10.0.0.7" }] },
            "topics": [{ "name": "invoices", "active": "us", "reads_on": "eu", "lag": 2, "behind": 7 }],
        }],
        "sets": [["invoices", "orders-0"]],
        "errors": [],
    }]);

    let page = site.open(&[]).await;
    assert_has(
        &page,
        &[
            r#"orders-0</a></td><td class="name" data-label="Active cluster"><b>eu</b>"#,
            r#"invoices</a></td><td class="name" data-label="Active cluster"><b>us</b>"#,
            r#"data-label="Moves with">invoices<"#,
            "7 behind",
            "on eu: &lt;b&gt;x&lt;/b&gt; from 10.0.0.7",
        ],
    );
}

#[tokio::test]
async fn only_an_http_url_becomes_the_link_to_the_other_site() {
    let mut site = Site::healthy("eu");
    site.copying["processes"] = json!([
        { "page": "javascript:alert(1)" },
        { "page": "https://us-2.invalid:9495/" },
    ]);

    assert_has(
        &site.open(&[]).await,
        &[r#"<a href="https://us-2.invalid:9495/">"#],
    );
}

#[tokio::test]
async fn the_mirroring_arrow_shows_the_state_of_the_worst_partition() {
    let counts = |failed: u8, under_repair: u8| {
        let by_state = json!({ "FAILED": failed, "PAUSED": 1, "MIRRORING": 2 });
        json!({ "by_state": by_state, "under_repair": under_repair })
    };
    for (partitions, tone, word) in [
        (counts(2, 1), "bad", "1 FAILED"),
        (counts(2, 2), "warn", "2 under repair"),
        (counts(0, 0), "still", "1 PAUSED"),
        (Value::Null, "unsure", "state unknown"),
    ] {
        let mut site = Site::healthy("eu");
        site.copying["partitions"] = partitions;

        let page = site.open(&[]).await;
        assert_has(
            &page,
            &[&format!(r#"<div class="flow {tone}"><b>{word}</b>"#)],
        );
        assert!(!page.contains(r#"<body data-health="good""#), "{word}");
    }
}

#[tokio::test]
async fn one_failure_cause_is_shown_as_one_card_at_both_sites() {
    for name in ["eu", "us"] {
        let mut site = Site::healthy(name);
        let partition = &mut site.status.mirrors[0].partitions[0];
        if name == "us" {
            partition.state = PartitionState::Failed;
            partition.reason =
                Some(Reason::new(Code::SourceTopicDeleted, "the topic is gone").into());
        }
        site.copying["partitions"]["by_state"] = json!({ "FAILED": 1, "MIRRORING": 4 });
        site.copying["findings"] = json!([{
            "severity": "obstacle",
            "code": "source-topic-deleted",
            "topics": [&*partition.topic],
            "text": "eu no longer has the topic",
            "remedy": "run: truemirror failover --to us",
        }]);

        let page = site.open(&[]).await;
        assert_has(&page, &["1 partition is FAILED on us."]);
        assert_eq!(page.matches("<li class=\"bad\"").count(), 1, "{page}");
    }
}

#[tokio::test]
async fn the_headline_changes_after_a_failover() {
    let mut before = Site::healthy("us");
    before.copying["source"]["answers"] = json!(false);
    before.copying["findings"] = json!([{
        "severity": "obstacle",
        "code": "cluster-silent",
        "text": "eu is unreachable",
        "remedy": "fail over: truemirror failover --to us\nor wait",
    }]);
    let page = before.open(&[]).await;
    assert_eq!(text(&page, "news"), "The active cluster eu is unreachable.");
    assert_eq!(commands(&page), ["truemirror failover --to us"]);

    let mut after = Site::healthy("eu");
    after.copying["destination"]["answers"] = json!(false);
    after.copying["last_command"] =
        json!({ "kind": "failover", "to": "eu", "time": "2026-12-31T00:55:44Z" });
    assert_has(
        &after.open(&[]).await,
        &[
            "eu is active after the failover. The standby us is unreachable.",
            "The last failover to eu was ",
            " ago (Dec 3",
            "<b>not mirroring</b>",
        ],
    );
}

#[tokio::test]
async fn no_cluster_is_shown_as_active_before_the_first_topic() {
    let mut site = Site::healthy("eu");
    site.copying["source"]["active_topics"] = json!(0);
    site.idle["destination"]["active_topics"] = json!(0);

    let page = site.open(&[]).await;
    assert_eq!(text(&page, "news"), "No topics are being mirrored yet.");
    assert_eq!(shown(&page).matches("role unknown").count(), 2);
    assert_has(&page, &[r#"<body data-health="unsure""#]);
}

#[tokio::test]
async fn the_phone_layout_shows_one_entry_per_topic_with_its_worst_state() {
    let mut site = Site::healthy("us");
    site.status.mirrors[0].partitions[3].state = PartitionState::Failed;

    let page = site.open(&[PHONE]).await;
    assert_has(
        &page,
        &[
            r#"data-label="State"><span class="word FAILED">"#,
            "<b>1 FAILED</b>",
        ],
    );
    assert_eq!(page.matches(r#"data-label="Topic""#).count(), 1);
}
