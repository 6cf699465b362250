//! Tests how a mirror handles Fetch responses from the source: errors, truncated logs, holes, gaps
//! and backlogs.

#![cfg(test)]

use truemirror_domain::partition::write_state;

use super::*;

/// A response of a source whose log was replaced from `end` on.
fn replaced_from(end: i64) -> FetchOutcome {
    let mut outcome = response(end, end, Vec::new());
    outcome.partitions[0].diverging = Some((LeaderEpoch(1), end));
    outcome
}

#[tokio::test(start_paused = true)]
async fn an_epoch_unknown_to_the_source_leader_triggers_a_comparison_not_a_failure() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    harness.fetched(key, replaced_from(10));
    assert!(harness.partition(key).state().failure().is_none());
    assert!(
        !harness.partition(key).machine().is_positioned(),
        "compared anew"
    );
    harness.end_read(key, 10);
    harness.agree(key, 10);
    let partition = harness.partition(key);
    assert_eq!(
        partition.queue.reading().epoch,
        LeaderEpoch::NONE,
        "not asked with it again"
    );
    assert!(harness.is_fetching(key));
}

#[tokio::test(start_paused = true)]
async fn the_fetch_after_expired_source_records_sends_no_last_fetched_epoch() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    harness.lead(Side::Source, 1, 2);
    harness.mirror.follow_source_leaders();
    let offset = harness.partition(key).queue.reading().offset;
    harness.respond(
        key,
        PartitionResponse::SourceLog {
            offset,
            log: Some(20..30),
        },
    );
    let reading = &harness.partition(key).queue.reading();
    assert_eq!((reading.offset, reading.epoch), (20, LeaderEpoch::NONE));
    assert!(!harness.partition(key).may_append());
    harness.fetched(key, response(30, 30, Vec::new()));
    assert!(harness.partition(key).may_append(), "the gap can be filled");
}

#[tokio::test(start_paused = true)]
async fn only_a_broker_that_has_the_partition_shows_that_the_source_is_reachable() {
    for (code, is_reachable) in [
        (ErrorCode::NONE, true),
        (ErrorCode::OFFSET_OUT_OF_RANGE, true),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, false),
    ] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let contact = Arc::clone(&harness.mirror.cx.parts.source_contact);
        contact.failed(&std::io::Error::other("connection lost"));
        let mut outcome = response(10, 10, Vec::new());
        outcome.partitions[0].error_code = code;
        harness.fetched(key, outcome);
        assert_eq!(contact.view().reachable, is_reachable, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn expired_offsets_are_saved_in_the_state_topic_before_placeholders_fill_them() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    let offset = harness.partition(key).queue.reading().offset;
    harness.respond(
        key,
        PartitionResponse::SourceLog {
            offset,
            log: Some(20..30),
        },
    );
    let write = harness.partition(key).recorded.begin_write().unwrap();
    harness.fill(key);
    assert!(!harness.partition(key).machine().is_filling());
    harness.written(key, write, Ok(Ok(1)));
    harness.fill(key);
    assert!(harness.partition(key).machine().is_filling());
}

/// Returns the first offset and the end offset of the next hole to fill.
fn hole(harness: &mut Harness, key: PartitionKey) -> Option<(i64, i64)> {
    let hole = harness.partition(key).queue.next_hole()?;
    Some((hole.first_offset, hole.end_offset))
}

#[tokio::test(start_paused = true)]
async fn offsets_count_as_empty_only_once_a_later_batch_arrives_not_after_an_empty_fetch() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    for _ in 0..20 {
        harness.fetched(key, response(30, 30, Vec::new()));
        harness.pass(TICK);
        assert_eq!(hole(&mut harness, key), None);
        assert!(harness.is_fetching(key), "asked again");
    }
    let status = harness.status(key);
    let reason = status.reason.unwrap().to_string();
    assert!(reason.contains("no batch at offset 10"), "{reason}");
    assert_eq!(status.source_last_stable_offset, Some(30));
    let behind = Empties::default().batch(20, 30, usize::MAX, 0).unwrap();
    harness.fetched(key, response(30, 30, vec![behind]));
    assert_eq!(hole(&mut harness, key), Some((10, 20)));
    let status = harness.status(key);
    assert_eq!(status.reason, None);
}

#[tokio::test(start_paused = true)]
async fn empty_fetches_trigger_an_uncommitted_read_only_if_a_transaction_is_open() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    for is_open in [false, true] {
        let end = if is_open { 40 } else { 30 };
        for _ in 0..3 {
            harness.fetched(key, response(30, end, Vec::new()));
            harness.pass(TICK);
        }
        assert_eq!(harness.partition(key).queue.reading().is_probed(), is_open);
    }
    for (end_offset, found) in [(10, None), (30, Some((10, 30)))] {
        harness.respond(key, PartitionResponse::Hole(10..end_offset));
        assert_eq!(hole(&mut harness, key), found);
    }
}

#[tokio::test(start_paused = true)]
async fn source_truncation_fails_the_partition_only_if_it_removes_mirrored_records() {
    for by_offset in [false, true] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        harness.queue(key, 50);
        let respond = |harness: &mut Harness, end| {
            if by_offset {
                let offset = harness.partition(key).queue.reading().offset;
                harness.respond(
                    key,
                    PartitionResponse::SourceLog {
                        offset,
                        log: Some(0..end),
                    },
                );
            } else {
                harness.fetched(key, replaced_from(end));
            }
            let partition = harness.partition(key);
            let failure = partition.state().failure();
            let is_permanent = failure.map(|failure| failure.is_permanent());
            (partition.queue.reading().offset, is_permanent)
        };
        let machine = harness.partition(key).machine().clone();
        harness.partition(key).machine_mut().leader_moved();
        assert_eq!(respond(&mut harness, 30), (50, None), "{by_offset}");
        *harness.partition(key).machine_mut() = machine;
        assert_eq!(respond(&mut harness, 30), (10, None), "{by_offset}");
        let (_, failure) = respond(&mut harness, 5);
        assert_eq!(failure, Some(true), "{by_offset}");
    }
}

/// A response with these offsets of a log that ends at 40.
fn with(first: i64, end: i64) -> FetchOutcome {
    let batch = Empties::default().batch(first, end, usize::MAX, 0).unwrap();
    FetchOutcome {
        record_bytes: batch.bytes.len(),
        ..response(40, 40, vec![batch])
    }
}

/// Delivers the source's response to a catch-up fetch that began at offset 20.
fn end_fetch(harness: &mut Harness, key: PartitionKey, outcome: FetchOutcome) {
    harness.fetch_ended(key, (Lane::Fetch(99), Duration::from_secs(1)), 20, outcome);
}

#[tokio::test(start_paused = true)]
async fn catch_up_fetches_yield_to_a_slow_destination_but_small_long_poll_responses_do_not() {
    for is_backlog in [false, true] {
        let mut harness = Harness::new();
        let key = harness.mirroring(20);
        match is_backlog {
            true => end_fetch(&mut harness, key, with(20, 40)),
            false => harness.fetched(key, with(20, 40)),
        }
        let (listed, is_empty) = harness.listed(key);
        assert!(!is_empty);
        assert_eq!(listed.is_empty(), is_backlog);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_queue_counts_as_a_backlog_until_it_is_empty() {
    let mut harness = Harness::new();
    let key = harness.mirroring(0);
    let mut end = 0;
    while !harness.partition(key).queue.is_backlog() {
        end += 1_000;
        harness.queue(key, end);
    }
    let queue = &mut harness.partition(key).queue;
    while !queue.is_empty() {
        assert!(queue.is_backlog());
        queue.send();
    }
    harness.queue(key, end + 1);
    assert!(!harness.partition(key).queue.is_backlog());
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_is_being_stopped_is_not_throttled_for_a_slow_destination() {
    let mut harness = Harness::new();
    let key = harness.mirroring(20);
    end_fetch(&mut harness, key, with(20, 40));
    harness.written(key, write_state(PartitionState::Stopping), Ok(Ok(2)));
    assert_eq!(harness.listed(key).0, [key]);
}

#[tokio::test(start_paused = true)]
async fn a_partition_keeps_using_catch_up_fetches_while_it_advances_and_still_lags() {
    let empty = response(40, 40, Vec::new());
    for (outcome, stays) in [(with(20, 30), true), (with(20, 40), false), (empty, false)] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        harness.fetched(key, with(10, 20));
        assert!(harness.is_in_backlog(key) && !harness.is_fetching(key));
        end_fetch(&mut harness, key, outcome);
        assert_eq!(harness.is_in_backlog(key), stays);
        assert_eq!(harness.is_fetching(key), !stays, "in the long poll");
    }
}

#[tokio::test(start_paused = true)]
async fn queue_entries_count_against_the_memory_limit() {
    let mut harness = Harness::new();
    let key = harness.mirroring(20);
    let outcome = with(20, 40);
    let bytes = outcome.record_bytes + size_of::<partition::Entry>();
    harness.fetched(key, outcome);
    let with_queue = harness.mirror.memory.held_bytes();
    harness.partition(key).drop_queue();
    assert_eq!(with_queue - harness.mirror.memory.held_bytes(), bytes);
}

#[tokio::test(start_paused = true)]
async fn catch_up_fetches_leave_memory_for_long_polls() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    let memory = &mut harness.mirror.memory;
    let mut reservation = Vec::new();
    while memory.has_room_for_backlog(BrokerId(1), 1 << 20) {
        reservation.push(memory.reserve_for(BrokerId(1), 1 << 20));
    }
    harness.fetched(key, with(10, 40));
    assert!(harness.is_fetching(key));
}

#[tokio::test(start_paused = true)]
async fn a_lower_leader_epoch_is_accepted_only_after_the_higher_one_stops_appearing() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    let name = harness.partition(key).name().clone();
    for (seconds, shown, known) in [
        (0, 7, 7),
        (0, 3, 7),
        (14, 7, 7),
        (1, 3, 7),
        (14, 3, 7),
        (1, 3, 3),
    ] {
        tokio::time::advance(Duration::from_secs(seconds)).await;
        harness.lead(Side::Destination, 1, shown);
        assert_eq!(
            harness.mirror.cx.parts.destination.leader(&name),
            Some((BrokerId(1), LeaderEpoch(known)))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn placeholder_records_that_another_mirror_wrote_to_the_source_are_not_copied() {
    use truemirror_wire::fillers::{FillOptions, Part, fill};
    let hole = [Part::Hole {
        end_offset: 20,
        epoch: LeaderEpoch(1),
    }];
    let in_bulk = fill(
        &hole,
        FillOptions {
            first_offset: 10,
            batch_bytes: 999,
        },
    )
    .unwrap()
    .batch;
    let in_gap = Empties::default().batch(10, 20, 999, 0).unwrap();
    for mut batch in [in_bulk, in_gap] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        batch.header.producer_id = harness.partition(key).machine().config().producer_id;
        let mut outcome = response(20, 20, Vec::new());
        outcome.partitions[0].batches.push(batch);
        harness.fetched(key, outcome);
        assert!(harness.partition(key).queue.is_empty());
        assert!(
            harness
                .status(key)
                .reason
                .unwrap()
                .facts
                .contains("fillers from offset 10")
        );
    }
}
