//! Scenario tests of what the readers of a standby can see: no record that the source hides from
//! them, in a copy or in a rescue topic, and no record that nobody wrote.

use truemirror_domain::access::acls::Operation::Read;
use truemirror_domain::access::acls::ResourceType::Topic;
use truemirror_domain::access::authorizer::example_rules;
use truemirror_domain::topics::rescue::{is_rescue_topic, rescue_time};

use super::play;
use super::stage::{Stage, expire, log_of, produce};
use super::table::{INTO_WEST, WEST, configure_pair, start_mirror, start_pair};
use crate::kafka::{Authorizer, Configs, Kafka};

const WAIVER: &str = r#"mirror.acls.public_topics = ["invoices", "orders"]"#;

fn can_read(cluster: &Kafka, user: &str, topic: &str) -> bool {
    let state = cluster.state();
    let authorizer = Authorizer {
        acls: &state.acls,
        is_open: state.is_open,
    };
    authorizer.allows(&format!("User:{user}"), Read, (Topic, topic))
}

fn grant(cluster: &Kafka, rules: &str) {
    cluster.state().acls.extend(example_rules(rules));
}

fn rescue_topics(cluster: &Kafka) -> Vec<String> {
    let state = cluster.state();
    let names = state.topics.keys().filter(|name| is_rescue_topic(name));
    names.map(|name| name.to_string()).collect()
}

async fn repair_west(stage: &mut Stage) {
    produce(&stage.west, "orders", 3);
    stage.settle().await;
    stage.operate(WEST, "recover --topics orders --yes").await;
}

#[test]
fn a_denial_on_the_source_holds_for_the_copy_without_any_acl_sync() {
    play(async |stage| {
        grant(&stage.west, "intern Read *");
        grant(&stage.east, "!intern Read ord+");
        start_mirror(stage, "").await;
        assert!(!can_read(&stage.west, "intern", "orders"));
        assert!(can_read(&stage.west, "intern", "invoices"));

        grant(&stage.east, "!intern All invoices");
        let revoked = example_rules("!intern Read ord+");
        stage
            .east
            .state()
            .acls
            .retain(|rule| !revoked.contains(rule));
        stage.settle().await;
        assert!(can_read(&stage.west, "intern", "orders"));
        assert!(!can_read(&stage.west, "intern", "invoices"));
    });
}

#[test]
fn on_an_open_cluster_copies_and_rescue_topics_get_their_acls_first() {
    play(async |stage| {
        grant(&stage.east, "shop Read orders");
        stage.west.state().open_by_default();
        grant(&stage.west, "truemirror All __mirror_state");
        start_pair(stage).await;
        repair_west(stage).await;

        assert!(can_read(&stage.west, "shop", "orders"));
        let rescue_topic = rescue_topics(&stage.west).pop().unwrap();
        for topic in ["orders", "invoices", &rescue_topic] {
            assert!(!can_read(&stage.west, "intern", topic), "{topic}");
        }
        assert!(can_read(&stage.west, "intern", "of-another-team"));
    });
}

#[test]
fn without_an_authorizer_a_protected_topic_starts_only_with_a_waiver() {
    play(async |stage| {
        stage.west.state().has_authorizer = false;
        stage.west.state().acls.clear();
        start_mirror(stage, "").await;
        assert!(!stage.west.state().topics.contains_key("orders"));
        stage
            .expect(INTO_WEST, "status", 1, "mirror.acls.public_topics")
            .await;
        stage.expect(INTO_WEST, "check", 1, WAIVER).await;

        start_mirror(stage, WAIVER.trim_start_matches("mirror.")).await;
        stage
            .expect(INTO_WEST, "status", 0, "No action needed")
            .await;

        // A copy that exists keeps running.
        start_mirror(stage, "").await;
        produce(&stage.east, "orders", 5);
        stage.settle().await;
        assert_eq!(log_of(&stage.west, "orders").end(), 105);
        assert!(stage.has_finding(INTO_WEST, "copy-exposed").await);
    });
}

#[test]
fn a_rescue_topic_sorts_after_one_that_a_host_with_a_fast_clock_has_named() {
    for earlier in [
        "__truemirror_rescue.orders.20370101T000000Z",
        "orders.diverged.20370101T000000Z",
    ] {
        play(async |stage| {
            configure_pair(stage, "");
            stage.start(WEST).await;
            stage.east.state().create_topic(earlier, 2, Configs::new());
            repair_west(stage).await;

            let later = rescue_topics(&stage.west).pop().unwrap();
            assert!(rescue_time(&later) > rescue_time(earlier), "{later}");
        });
    }
}

#[test]
fn a_subscribed_group_holds_the_fill_if_no_fence_can_keep_it_out() {
    play(async |stage| {
        expire(&stage.east, "orders", 60);
        grant(&stage.east, "* Read *");
        grant(&stage.west, "* Read *");
        stage.west.change(|state| {
            let sink = state.group("sink");
            sink.subscription = vec!["orders".into()];
            sink.has_consumers = true;
        });

        start_mirror(stage, "").await;
        assert_eq!(log_of(&stage.west, "orders").end(), 0);
        stage
            .expect(INTO_WEST, "status", 1, "group sink is subscribed")
            .await;

        stage.west.state().group("sink").has_consumers = false;
        stage.settle().await;
        let copy = log_of(&stage.west, "orders");
        assert_eq!(copy.start()..copy.end(), 60..100);
    });
}

#[test]
fn named_readers_are_denied_until_the_empty_records_are_gone() {
    play(async |stage| {
        expire(&stage.east, "orders", 60);
        grant(&stage.west, "sink Read orders");
        stage.west.change(|state| {
            let sink = state.group("sink");
            sink.subscription = vec!["orders".into()];
            sink.has_consumers = true;
        });

        let west = stage.west.clone();
        let watch = async {
            loop {
                let has_topic = west.state().topics.contains_key("orders");
                let is_exposed = has_topic && log_of(&west, "orders").first_without_key().is_some();
                assert!(!(is_exposed && can_read(&west, "sink", "orders")));
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            () = start_mirror(stage, "") => {}
            () = watch => {}
        }

        assert_eq!(log_of(&stage.west, "orders").end(), 100);
        assert!(can_read(&stage.west, "sink", "orders"));
    });
}
