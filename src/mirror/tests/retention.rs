//! Tests the handling of log start offsets: the fillers of the lead-in, and records that another
//! program has deleted from the destination.

#![cfg(test)]

use super::*;
use crate::example::SOURCE_TOPIC_ID;
use truemirror_domain::reasons::Code;

#[tokio::test(start_paused = true)]
async fn filling_up_to_the_source_log_start_ends_if_the_destination_already_starts_there() {
    let mut harness = Harness::new();
    let key = harness.own(PartitionState::Unknown, PartitionState::LogTruncation);
    harness.step(key, PartitionAction::Reconcile);
    harness.align(key, 4);
    for (destination_start, has_lead_in) in [(0, true), (4, false)] {
        harness.partition(key).logs.compared(4, destination_start);
        harness.step(key, PartitionAction::Begin);
        assert!(harness.partition(key).state().works());
        assert_eq!(
            harness.partition(key).state().lead_in().is_some(),
            has_lead_in
        );
    }
}

#[tokio::test(start_paused = true)]
async fn records_deleted_only_on_the_destination_fail_the_partition() {
    for (source_start, read_again, removed_by_us, start, is_missed) in [
        (0, Some(0), 0, 0, false),
        (0, Some(0), 0, 5, true),
        (0, Some(0), 0, 10, true),
        // The source has deleted the records too.
        (5, Some(5), 0, 5, false),
        // The source deleted the records after the last fetch, or its start cannot be read again.
        (0, Some(5), 0, 5, false),
        (0, None, 0, 5, false),
        // A new source leader still has records that the previous one had deleted.
        (3, Some(3), 5, 5, false),
        (3, Some(3), 5, 6, true),
    ] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let partition = harness.partition(key);
        partition.logs.source_start = Some(source_start);
        partition.logs.removed_below = Some(removed_by_us);
        harness.respond(
            key,
            PartitionResponse::Bounds {
                start,
                high_watermark: start,
            },
        );
        assert!(harness.partition(key).state().failure().is_none());
        harness.respond(
            key,
            PartitionResponse::Starts {
                destination: start,
                source: read_again,
            },
        );
        let partition = harness.partition(key);
        let failure = partition.state().failure();
        let reason = failure
            .map(|failure| failure.reason.to_string())
            .unwrap_or_default();
        assert_eq!(failure.is_some(), is_missed, "{start}: {reason}");
        if is_missed {
            let words = format!("starts at offset {start}, the source at {source_start}");
            assert!(reason.contains(&words), "{reason}");
            assert!(reason.contains("truemirror recover"), "{reason}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_start_offset_of_a_recreated_source_topic_is_not_mistaken_for_expired_records() {
    for (listed, is_kept) in [(SOURCE_TOPIC_ID, false), (TopicId([9; 16]), true)] {
        let mut harness = Harness::new();
        let key = harness.mirroring(2);

        let source = &harness.mirror.cx.parts.source;
        let mut topics = source.leaders().topics.clone();
        topics.get_mut("t").unwrap().topic_id = listed;
        source.learn(&Metadata {
            topics,
            ..Metadata::default()
        });
        let log = Some(700..701);
        harness.respond(key, PartitionResponse::SourceLog { offset: 2, log });

        let failure = harness.partition(key).state().failure();
        let is_replaced =
            failure.is_some_and(|failure| failure.reason.is(Code::SourceTopicRecreated));
        assert_eq!(is_replaced, is_kept);
    }
}
