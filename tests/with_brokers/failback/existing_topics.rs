//! Tests mirroring into topics that already exist on the destination. A mirror never automatically
//! deletes a topic that was stopped, and `check` and `plan` list every topic that would be deleted.

use serde_json::Value;

use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::{check, done, planned};
use crate::support::producer::records;
use crate::support::settings::mirror_as;
use crate::support::status::wait_mirrored;
use crate::support::steps::{arrives, end_of, produce, start, stop_with_control_record, trim};

#[tokio::test(flavor = "multi_thread")]
async fn failback_continues_a_log_that_starts_after_the_marker_written_when_mirroring_stopped() {
    let (old, new) = shared_pair().await;
    let topic = unique("expired");
    old.create_topic(&topic, 1, 1, &[]).await;
    produce(old, &topic, 0, &records(1, 10)).await;
    let mut forth = start(old, new, &[&topic]);
    arrives(old, new, &[&topic]).await;
    stop_with_control_record(&mut forth, (old, new), &topic).await;
    drop(forth);
    produce(old, &topic, 0, &records(2, 1)).await;
    trim(old, &topic, 11).await;
    produce(new, &topic, 0, &records(3, 5)).await;

    let mut back = start(new, old, &[&topic]);
    wait_mirrored(&mut back, &topic, 0).await;
    assert_eq!(end_of(old, &topic).await, 16);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_one_mirror_made_writable_is_not_deleted_by_another_until_start_is_run() {
    let (source, destination) = shared_pair().await;
    let topic = unique("promoted");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let policy = "[mirror.policy]\non_divergence = \"recreate\"\n";
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let text = config(&from, &to, &[&topic], policy);
    let twice = format!("{text}{}", mirror_as(&text, "zest"));
    let mut daemon = Daemon::start(&twice);
    let has = |mirror: &Value| mirror["partitions"][0]["lag_records"] == 0;
    let refused = |mirror: &Value, words: &str| mirror["topic_errors"].to_string().contains(words);
    let status = daemon
        .wait_until("one has it, the other is refused", |status| {
            let a = &status["mirrors"][0];
            let b = &status["mirrors"][1];
            let words = "mirrors this topic";
            (has(a) && refused(b, words)) || (has(b) && refused(a, words))
        })
        .await;
    let is_first = has(&status["mirrors"][0]) && !refused(&status["mirrors"][0], "mirrors this");
    let name = |at: usize| status["mirrors"][at]["name"].as_str().unwrap().to_owned();
    let owner = name(usize::from(!is_first));
    let other = name(usize::from(is_first));
    let stop = ["stop", "--mirror", &owner, "--topics", &topic, "--yes"];
    done(&mut daemon, &stop).await;
    let words = format!("truemirror start --mirror {other} --topics {topic}");
    daemon
        .wait_logged(&["original topic configs restored", &topic])
        .await;
    let end = end_of(destination, &topic).await;
    produce(destination, &topic, 0, &records(2, 7)).await;
    daemon
        .wait_until("the other leaves it alone", |status| {
            let mut mirrors = status["mirrors"].as_array().unwrap().iter();
            mirrors.any(|mirror| refused(mirror, &words))
        })
        .await;
    assert_eq!(end_of(destination, &topic).await, end + 7);
    let plan = planned(&twice).await;
    let refused = plan.iter().find(|row| row["action"] == "refused").unwrap();
    assert!(refused.to_string().contains(&words), "{plan:#?}");
    let start = ["start", "--mirror", &other, "--topics", &topic, "--yes"];
    done(&mut daemon, &start).await;
    arrives(source, destination, &[&topic]).await;
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_and_plan_list_the_existing_topics_that_would_be_deleted() {
    let (source, destination) = shared_pair().await;
    let empty = unique("existing-empty");
    let other = unique("existing-other");
    for topic in [&empty, &other] {
        source.create_topic(topic, 1, 1, &[]).await;
        destination.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 20)).await;
    }
    produce(destination, &other, 0, &records(2, 5)).await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    for (policy, wanted, checked) in [
        (
            "recreate",
            "recreate",
            "will delete the topic with all its partitions",
        ),
        ("fail", "refused", "do not delete the destination topic"),
    ] {
        let policy = format!("[mirror.policy]\non_divergence = \"{policy}\"\n");
        let text = config(&from, &to, &[&empty, &other], &policy);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), &text).unwrap();
        let (_, printed) = check(file.path(), &[]).await;
        let mut lines = printed.lines();
        let named = lines.any(|line| line.contains(&other) && line.contains(checked));
        assert!(named, "{printed}");
        let plan = planned(&text).await;
        let existing = plan.iter().filter(|row| row["what"] == "existing topic");
        let actions: Vec<_> = existing.map(|row| (&row["name"], &row["action"])).collect();
        let empty = Value::from(&*empty);
        let other = Value::from(&*other);
        let goes_on = Value::from("continue");
        let wanted = Value::from(wanted);
        assert_eq!(
            actions,
            [(&empty, &goes_on), (&other, &wanted)],
            "{plan:#?}"
        );
    }
}
