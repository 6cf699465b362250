//! Tests the HTML status page of a pair between the clusters `east` and `west` in a real browser, as
//! seen at both sites. The data behind the page is scripted.

use serde_json::json;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_readiness::overview::Roles;
use truemirror_readiness::{Finding, Process, Severity};

use super::scripted_site::Site;
use crate::support::browser::{PHONE, shown, text};

#[track_caller]
fn assert_has(page: &str, parts: &[&str]) {
    let (body, _) = page.split_once("<script").unwrap();
    for part in parts {
        assert!(body.contains(part), "{part} in {body}");
    }
}

#[tokio::test]
async fn both_sites_show_the_active_direction_and_not_the_idle_mirror() {
    for (site, charts) in [("east", 0), ("west", 2)] {
        let page = Site::of_pair(site).document("").await;

        assert_eq!(
            text(&page, "news"),
            "east is active. The standby west is ready."
        );
        assert_has(
            &page,
            &[
                r#"<body data-health="good""#,
                r#"<div class="flow"><b>5 MIRRORING</b>"#,
                "would lose at most 78 records",
                "consumer offsets are up to 1.2 s behind on west",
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
async fn a_new_direction_withdraws_the_verdict_and_the_tables_of_the_old_one() {
    let mut site = Site::of_pair("west");
    site.applications = json!([{
        "mirror": "east-to-west",
        "topics": [{ "name": "orders-0", "active": "east", "end_offsets": {} }],
        "groups": [], "sets": [], "errors": [],
    }]);
    let served = site.serve().await;
    let mut tab = served.open("").await;
    assert_eq!(tab.text_of("#partitions td b").await, "east");

    // No new report arrives, so whatever the page shows of east is from before the change.
    served.change(|site| {
        site.verdicts.clear();
        site.applications = json!([]);
    });
    for (roles, headline) in [
        (Roles::Moving, "A switch or failover is in progress."),
        (Roles::Active(Side::Destination), "west is active."),
    ] {
        served.change(|site| site.moment.roles = Some(roles));
        tab.wait_for_text("#news", headline).await;

        assert_ne!(tab.health().await, "good");
        assert_ne!(tab.text_of("#partitions td b").await, "east");
        assert_ne!(tab.text_of("[data-role=active] b").await, "east");
        assert_eq!(tab.text_of("#rows").await, "");
        assert!(tab.text_of("#to-do").await.starts_with("Unknown"));
    }
}

#[tokio::test]
async fn topics_and_groups_show_their_cluster_and_client_ids_are_escaped() {
    let mut site = Site::of_pair("west");
    site.applications = json!([{
        "mirror": "east-to-west",
        "topics": [
            { "name": "orders-0", "active": "east", "end_offsets": {} },
            { "name": "invoices", "active": "west", "end_offsets": { "west": { "0": 9 } } },
        ],
        "groups": [{
            "name": "billing",
            "members": { "east": [{ "client_id": "<b>x</b>", "host": "10.0.0.7" }] },
            "topics": [{ "name": "invoices", "active": "west", "reads_on": "east", "lag": 2, "behind": 7 }],
        }],
        "sets": [["invoices", "orders-0"]],
        "errors": [],
    }]);

    assert_has(
        &site.document("").await,
        &[
            r#"orders-0</button></td><td class="name" data-label="Active cluster"><b>east</b>"#,
            r#"invoices</button></td><td class="name" data-label="Active cluster"><b>west</b>"#,
            r#"data-label="Moves with">invoices<"#,
            "7 behind",
            "on east: &lt;b&gt;x&lt;/b&gt; from 10.0.0.7",
        ],
    );
}

#[tokio::test]
async fn only_a_reachable_http_url_becomes_the_link_to_the_other_site() {
    let page = Site::of_pair("east").document("").await;
    assert_has(&page, &["truemirror at west runs on the host west-1."]);
    assert!(!page.contains("<a href"), "{page}");

    let mut site = Site::of_pair("east");
    let process = |page: &str| Process {
        page: Some(page.to_owned()),
        ..Process::default()
    };
    site.verdicts[0].processes = Some(vec![
        process("javascript:alert(1)"),
        process("https://west-2.invalid:9495/"),
    ]);
    assert_has(
        &site.document("").await,
        &[r#"<a href="https://west-2.invalid:9495/">"#],
    );
}

#[tokio::test]
async fn the_active_site_lists_failed_and_paused_topics_first() {
    let mut site = Site::of_pair("east");
    let names = Vec::from_iter((0..30).map(|number| format!("orders-{number}")));
    let topic = |name| json!({ "name": name, "active": "east", "end_offsets": {} });
    let topics = Vec::from_iter(names.iter().map(topic));
    site.applications = json!([{ "mirror": "west-to-east", "topics": topics, "groups": [], "sets": [], "errors": [] }]);

    let blocker = |code, topic| Finding::new(Severity::Blocker, code, "", topic).about([topic]);
    site.verdicts[0].topics = names;
    site.verdicts[0].findings = vec![
        blocker(Code::TopicPaused, "orders-28"),
        blocker(Code::PartitionFailed, "orders-29"),
    ];

    let served = site.serve().await;
    let mut tab = served.open("").await;
    let rows = "[...document.querySelectorAll('#partitions tbody tr')].slice(0, 3)\
                .map(({ cells }) => [0, 3, 4].map((index) => cells[index].innerText))";
    assert_eq!(
        tab.eval(rows).await,
        json!([
            ["orders-29", "FAILED on west", "shown at west"],
            ["orders-28", "PAUSED on west", "shown at west"],
            ["orders-0", "mirrored to west", "shown at west"],
        ])
    );
}

#[tokio::test]
async fn a_finding_is_one_action_item_and_the_page_still_says_whether_a_switch_is_possible() {
    for name in ["east", "west"] {
        let mut site = Site::of_pair(name);
        site.verdicts[0].findings = vec![Finding::new(
            Severity::ActionNeeded,
            Code::RescueTopic,
            "a rescue topic",
            "replay it",
        )];

        let page = site.document("").await;
        assert_eq!(
            text(&page, "news"),
            "east is active. Action is needed on 1 item."
        );
        assert_eq!(page.matches(r#"<li class="task""#).count(), 1, "{page}");
        assert!(
            shown(&page).contains("ready: truemirror switch --to west"),
            "{page}"
        );
    }
}

#[tokio::test]
async fn the_phone_layout_shows_one_entry_per_topic_with_its_worst_state() {
    let mut site = Site::of_pair("west");
    site.status.mirrors[0].partitions[3].state = PartitionState::Failed;
    let served = site.serve().await;
    let mut tab = served.open("").await;
    tab.resize(PHONE).await;

    let page = tab.document().await;
    assert_has(
        &page,
        &[r#"data-label="State"><span class="word FAILED">1 FAILED"#],
    );
    assert_eq!(page.matches(r#"data-label="Topic""#).count(), 1);
}
