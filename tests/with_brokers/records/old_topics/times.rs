//! Tests that fillers do not break features that depend on timestamps: offset lookups by time, and
//! `min.compaction.lag.ms`.

use std::ops::Range;

use super::*;
use crate::eventually;
use crate::support::kafka::{ConfigOf, shared_pair};
use crate::support::operate::{operate, text};
use crate::support::producer::{Producer, ProducerOptions};
use crate::support::steps::{self, trim};

const SMALL_SEGMENTS: &[(&str, &str)] = &[("segment.bytes", "1048576")];

/// 1,000 of these records fill a segment.
fn timed(numbers: Range<i64>) -> Vec<TestRecord> {
    let record = |number| TestRecord {
        timestamp: Some(time_of(number)),
        ..TestRecord::new("key", &"v".repeat(1_000))
    };
    numbers.map(record).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamp_lookups_work_after_filling_up_to_the_log_start_and_over_expired_offsets() {
    let (source, destination) = shared_pair().await;
    let topic = unique("timed");
    source.create_topic(&topic, 1, 1, SMALL_SEGMENTS).await;
    for first in [0, 3_000] {
        produce(source, &topic, 0, &timed(first..first + 3_000)).await;
        trim(source, &topic, first + 10).await;
        let mut daemon = steps::start(source, destination, &[&topic]);
        arrives(source, destination, &[&topic]).await;
        for offset in [first + 10, first + 1_500, first + 2_999] {
            assert_eq!(
                offset_at(destination, &topic, 0, time_of(offset)).await,
                offset
            );
        }
        assert_verified(&daemon).await;
        end(&mut daemon).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_in_a_transactional_topic_are_exact_with_a_takeover_and_reported_without_one() {
    let lent = plain_pair().await;
    let (source, destination) = (lent.source, lent.destination);
    for has_takeover in [true, false] {
        let topic = unique("timed-transactions");
        source.create_topic(&topic, 1, 1, &[]).await;
        let options = ProducerOptions::default().transactional(&topic);
        let producer = Producer::new(&source.direct_bootstrap(), &options).await;
        for first in [0, 10, 20] {
            producer.begin().await;
            producer.produce(&topic, 0, &timed(first..first + 10)).await;
            producer.commit().await;
        }

        let takeover = if has_takeover {
            table(destination)
        } else {
            String::new()
        };
        let file = takeover + &config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
        let mut daemon = Daemon::start(&file);
        arrives(source, destination, &[&topic]).await;
        wait_given_back(destination, &topic).await;

        if has_takeover {
            // Two markers precede the record.
            assert_eq!(offset_at(destination, &topic, 0, time_of(25)).await, 27);
        }
        for command in ["switch", "failover"] {
            let arguments = [command, "--mirror", "test", "--all", "--dry-run"];
            let output = operate(&mut daemon, &arguments).await;
            let printed = text(&output.stdout) + &text(&output.stderr);
            let is_reported = printed.contains(&format!("lookups by timestamp in topic {topic}"));
            assert_eq!(is_reported, !has_takeover, "{printed}");
        }
        end(&mut daemon).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_reports_the_timestamp_defects_in_copies_made_by_earlier_versions() {
    let (source, destination) = shared_pair().await;
    let events = unique("timed-prefix");
    let store = unique("timed-store");
    let versions = ["1", "2", "3"].map(|value| TestRecord {
        timestamp: Some(truemirror_host::wall_clock_ms() - 1_000),
        ..TestRecord::new("key", value)
    });
    let last = [TestRecord {
        timestamp: Some(truemirror_host::wall_clock_ms()),
        ..TestRecord::new("last", "")
    }];
    for (cluster, lead_in_time, lag) in [
        (source, Some(time_of(0)), "86400000"),
        (destination, None, "0"),
    ] {
        cluster.create_topic(&events, 1, 1, SMALL_SEGMENTS).await;
        let mut log = timed(0..3_000);
        log[0].timestamp = lead_in_time;
        produce(cluster, &events, 0, &log[..2]).await;
        produce(cluster, &events, 0, &log[2..]).await;
        trim(cluster, &events, 1).await;
        cluster
            .create_topic(
                &store,
                1,
                1,
                &[
                    COMPACTED[0],
                    ("segment.ms", "100"),
                    ("min.compaction.lag.ms", lag),
                ],
            )
            .await;
        produce(cluster, &store, 0, &versions).await;
        produce(cluster, &store, 0, &last).await;
    }
    eventually!(
        "the cleaner has passed",
        [first = offset_at(destination, &store, 0, 1).await],
        first == 2
    );
    destination
        .alter_config(
            &ConfigOf::Topic(store.clone()),
            &[("min.compaction.lag.ms", Some("86400000"))],
        )
        .await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &[&events, &store],
            "",
        ),
    )
    .unwrap();
    let (code, printed) = offline("verify", file.path(), &[]).await;
    assert_eq!(code, Some(1), "{printed}");
    for words in [
        "finds no offset on the destination",
        "min.compaction.lag.ms guarantees",
        "mirror the topic again",
    ] {
        assert!(printed.contains(words), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn filling_empty_offsets_in_bulk_respects_min_compaction_lag_and_uses_no_codec_but_gzip() {
    let lent = plain_pair().await;
    let topic = unique("old-versions");
    let log = OldLog::changelog(100);
    lent.source
        .create_topic(
            &topic,
            1,
            1,
            &[COMPACTED[0], ("min.compaction.lag.ms", "86400000")],
        )
        .await;
    age(lent.source, &[(&topic, log)]).await;
    for version in ["1", "2", "3", "4"] {
        produce(lent.source, &topic, 0, &[TestRecord::new("rate", version)]).await;
    }
    let mut daemon = start(lent.source, lent.destination, &[&topic], "append");
    wait_mirroring(&mut [&mut daemon], 1).await;
    arrives(lent.source, lent.destination, &[&topic]).await;
    let copy = batches_of_replica(lent.destination, 1, &topic, 0);
    assert_eq!(visible(&copy), log.records + 4);
    assert_eq!(
        copy.iter()
            .find(|batch| batch.control || batch.count == 0 || batch.codec > 1),
        None
    );
    assert_verified(&daemon).await;
}
