//! Tests an unhealthy state topic. The topic has lost its first records, contains transactions of
//! other programs, or cannot be read or written.

use tokio::time::Instant;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::{StateKey, StateValue, TopicValue};

use crate::states::fixtures::{make_state_topic, state_record};
use crate::support::daemon::{Daemon, config, state_topic};
use crate::support::kafka::{ConfigOf, shared_pair, unique};
use crate::support::operate::{check, done, offline, operate};
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::proxy::{Action, Rule};
use crate::support::raw::{FETCH, on_fetch_answer};
use crate::support::settings::Settings;
use crate::support::status::{is_in, wait_mirrored};
use crate::support::steps::{
    arrives, end, produce, reconfigure, restart, start, stop_and_time, trim, wait_in,
};

#[tokio::test]
async fn the_state_topic_is_read_from_its_log_start_and_without_aborted_records() {
    let (source, destination) = shared_pair().await;
    let topic = unique("trimmed-state");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 3)).await;
    let state = state_topic(&[&topic]);
    make_state_topic(destination, &state, 1, &[]).await;
    let of = ConfigOf::Topic(state.clone());
    // Nothing can be removed from a topic that is compacted only.
    let policy = |value| [("cleanup.policy", Some(value))];
    destination.alter_config(&of, &policy("delete")).await;
    let paused = |epoch| {
        let value = TopicValue {
            desired: DesiredState::Paused,
            state_epoch: epoch,
            ..TopicValue::default()
        };
        let key = StateKey::Topic {
            mirror: "test".into(),
            topic: topic.as_str().into(),
        };
        state_record(key, Some(StateValue::Topic(value)))
    };
    produce(destination, &state, 0, &[paused(1), paused(2)]).await;
    trim(destination, &state, 2).await;
    destination.alter_config(&of, &policy("compact")).await;
    let options = ProducerOptions::default().transactional(&state);
    let producer = Producer::new(&destination.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&state, 0, &[paused(3)]).await;
    producer.abort().await;

    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let mut daemon = Daemon::start(&text.set("state.partitions", 1));
    wait_mirrored(&mut daemon, &topic, 0).await;
    assert_eq!(daemon.get("/readyz").await.unwrap().0, 200);
}

#[tokio::test]
async fn a_denied_fetch_of_the_state_topic_is_retried_with_backoff() {
    const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
    let lent = proxied_pair().await;
    let topic = unique("refused-state");
    // The source's state topic has a single reader. With a record in it, the broker responds
    // immediately.
    let state = state_topic(&[&topic]);
    make_state_topic(lent.source, &state, 1, &[]).await;
    produce(lent.source, &state, 0, &records(1, 1)).await;
    let refuse = on_fetch_answer(|answer| {
        for partition in answer
            .responses
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            partition.error_code = TOPIC_AUTHORIZATION_FAILED;
        }
    });
    let proxy = lent.source.proxy();
    proxy.add(Rule::on(FETCH, Action::ReplaceAnswer(refuse)));
    proxy.reset_counts();
    let begun = Instant::now();
    let _daemon = start(lent.source, lent.destination, &[&topic]);
    let fetches = poll_until("ten fetches", async || {
        let fetches = proxy.requests(FETCH);
        (fetches >= 10).then_some(fetches).ok_or_else(String::new)
    })
    .await;
    // The pauses are 25, 50 and 100 ms, and then 200 ms. A slow machine only lowers the count.
    let most = 4 + (begun.elapsed().as_millis() as u64).saturating_sub(175) / 200;
    assert!(fetches <= most, "{fetches} fetches, at most {most}");
}

#[tokio::test]
async fn a_command_is_neither_confirmed_nor_applied_before_its_state_record_is_written() {
    let (source, destination) = shared_pair().await;
    let topic = unique("unwritable-state");
    source.create_topic(&topic, 1, 1, &[]).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    let state = ConfigOf::Topic(state_topic(&[&topic]));
    let limit = |bytes| [("max.message.bytes", bytes)];
    // A broker shows a config before its logs have it. When it shows the second change, it has
    // applied the first.
    for bytes in ["2", "1"] {
        destination.alter_config(&state, &limit(Some(bytes))).await;
    }
    let pause = ["pause", "--mirror", "test", "--topics", &topic];
    poll_until("the broker refuses the record", async || {
        let output = operate(&mut daemon, &[&pause[..], &["--timeout", "2s"]].concat()).await;
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let mut refusals = daemon.log_lines_with(&["the outcome of a state change is unknown"]);
        refusals.pop().ok_or_else(|| format!("{output:?}"))
    })
    .await;
    let status = daemon.status().await.unwrap();
    assert!(is_in(&status, &topic, 0, "MIRRORING"), "{status:#}");

    destination.alter_config(&state, &limit(None)).await;
    done(&mut daemon, &pause).await;
    wait_in(&mut daemon, &topic, 0, "PAUSED").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unwritable_state_topic_is_reported_and_the_move_states_command_migrates_it() {
    let (source, destination) = shared_pair().await;
    let copied = unique("moved");
    let stopped = unique("moved-stopped");
    let topics = [copied.as_str(), stopped.as_str()];
    for topic in topics {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 3)).await;
    }
    let mut daemon = start(source, destination, &topics);
    arrives(source, destination, &topics).await;
    stop_and_time(&mut daemon, &stopped, 1).await;
    let old = state_topic(&topics);
    let new = unique("__moved");
    let file = daemon.config_file();
    destination
        .alter_config(
            &ConfigOf::Topic(old.clone()),
            &[("max.message.bytes", Some("20"))],
        )
        .await;
    restart(&mut daemon).await;
    daemon
        .wait_metric("truemirror_group_members", &[], 1.0)
        .await;
    let moving = async || offline("move-states", &file, &["--to", &new]).await;
    let (code, printed) = moving().await;
    assert!(
        code == Some(1) && printed.contains("still has members"),
        "{printed}"
    );
    daemon
        .wait_metric("truemirror_state_topic_unwritable", &[], 1.0)
        .await;
    let status = daemon.status().await.unwrap();
    assert!(
        status["state_topic_error"]
            .as_str()
            .unwrap()
            .contains("max.message.bytes")
    );
    let (code, printed) = check(&file, &["--json"]).await;
    assert!(
        code == Some(1) && printed.contains("a stop or a switch would fail"),
        "{printed}"
    );

    end(&mut daemon).await;
    let (code, printed) = moving().await;
    assert_eq!(code, Some(0), "{printed}");
    let (code, printed) = moving().await;
    assert!(code == Some(1) && printed.contains("exists"), "{printed}");
    reconfigure(&daemon, |file| file.set("state.topic", &new));
    daemon.start_again();
    wait_in(&mut daemon, &stopped, 0, "STOPPED").await;
    produce(source, &copied, 0, &records(2, 3)).await;
    arrives(source, destination, &[&copied]).await;
    done(
        &mut daemon,
        &["stop", "--mirror", "test", "--all", "--yes", "--wait"],
    )
    .await;

    end(&mut daemon).await;
    reconfigure(&daemon, |file| {
        file.set("state.topic", "__share_group_state")
    });
    let (code, printed) = check(&file, &["--json"]).await;
    assert!(
        code == Some(1) && printed.contains("reserve the name"),
        "{printed}"
    );
}
