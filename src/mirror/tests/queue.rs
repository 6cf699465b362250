//! Tests the queue between fetch and append: filling holes, and freeing the memory of a stalled
//! queue.

#![cfg(test)]

use truemirror_domain::append::Response as AppendResponse;

use super::*;

/// Sets up a partition with a hole from 10 to 20, followed by enough records to fill its queue.
fn hole_and_records(harness: &mut Harness) -> PartitionKey {
    harness.mirror.cx.parts.config.fetch.partition_max_bytes = 1;
    let key = harness.mirroring(10);
    let epoch = harness.partition(key).source.epoch();
    harness.partition(key).push_hole(20, epoch);
    harness.queue(key, 1_000);
    harness.fetched(key, FetchOutcome::default());
    harness.pass(Duration::from_millis(500));
    assert!(!harness.is_fetching(key));
    key
}

/// The number of queued entries, and their bytes.
fn queued(harness: &mut Harness, key: PartitionKey) -> (usize, usize) {
    let partition = harness.partition(key);
    (partition.queue.len(), partition.queue.bytes())
}

#[tokio::test(start_paused = true)]
async fn records_dropped_while_empty_offsets_are_being_filled_are_fetched_again_afterwards() {
    let mut harness = Harness::new();
    let key = hole_and_records(&mut harness);
    harness.begin_fill(key);
    harness.pass(Duration::from_secs(5));
    assert_eq!(queued(&mut harness, key), (1, 0));
    assert!(!harness.is_fetching(key), "nothing could be done with it");
    // The log is unchanged. The first control record, which is also an epoch barrier, is written,
    // and then those for the rest of the hole.
    harness.end_read(key, 10);
    harness.filled(key, FillResponse::Written);
    harness.end_read(key, 11);
    harness.filled(key, FillResponse::Written);
    harness.end_read(key, 20);
    assert_eq!(queued(&mut harness, key), (0, 0));
    assert!(harness.is_fetching(key));
}

#[tokio::test(start_paused = true)]
async fn the_log_end_of_a_deposed_leader_is_ignored() {
    for is_deposed in [false, true] {
        let mut harness = Harness::new();
        let key = hole_and_records(&mut harness);
        harness.begin_fill(key);
        harness.pass_at_once(DRAIN);
        let asked = harness.partition(key).destination.leader();
        if is_deposed {
            // The new leader may lack records that only the old one had acknowledged.
            harness.lead(Side::Destination, 2, 2);
            harness.mirror.follow_destination_leaders();
        }
        let read = EndRead {
            leader_epoch: asked.unwrap().1,
            log_end_offset: 10,
            high_watermark: 10,
        };
        let tag = harness.partition(key).tag();
        harness.handle(Response::LogEnds(vec![(tag, Some(read))]));
        assert_eq!(harness.partition(key).machine().is_filling(), !is_deposed);
    }
}

#[tokio::test(start_paused = true)]
async fn with_an_overdue_heartbeat_a_stalled_queue_drops_records_but_keeps_offsets_to_fill() {
    let mut harness = Harness::with_session(Duration::ZERO);
    let key = hole_and_records(&mut harness);
    harness.pass(Duration::from_secs(5));
    assert_eq!(queued(&mut harness, key), (1, 0));
    assert!(!harness.is_fetching(key));
    assert_eq!(
        harness.partition(key).queue.next_hole().unwrap().end_offset,
        20
    );
}

#[tokio::test(start_paused = true)]
async fn a_mirror_whose_topic_channel_closes_awaits_its_responses_and_shuts_down() {
    let mut harness = Harness::new();
    let lane = LaneKey {
        broker: BrokerId(1),
        number: 0,
    };
    harness.mirror.appenders.pretend_request(lane);
    let (gone, topics) = watch::channel(Arc::default());
    drop(gone);
    harness.mirror.cx.parts.topics = topics;
    // The paused clock advances only while the mirror sleeps.
    harness.mirror.run().await;
    assert!(harness.mirror.cx.is_ending);
}

#[tokio::test(start_paused = true)]
async fn a_fetcher_resumes_when_memory_becomes_available() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    let all = harness.mirror.memory.share_bytes();
    let reservation = harness.mirror.memory.reserve_for(BrokerId(1), all);
    harness.fetched(key, FetchOutcome::default());
    harness.pass(Duration::from_secs(5));
    assert!(!harness.is_fetching(key));
    drop(reservation);
    harness.pass(Duration::from_secs(1));
    assert!(harness.is_fetching(key));
}

#[tokio::test(start_paused = true)]
async fn empty_offsets_are_filled_only_if_all_earlier_records_are_replicated() {
    // The columns: whether the batch before the hole is sent with acks=all, the source's log start
    // offset, and the destination's log end offset and high watermark.
    for (case, acks_all, source_start, log_end_offset, high_watermark, is_filled) in [
        ("the answer is the proof", true, 0, 0, 0, true),
        ("acks=1", false, 0, 15, 15, true),
        ("acks=1, followers lag", false, 0, 15, 11, false),
        ("acks=1, records are lost", false, 0, 11, 11, false),
        ("gap", true, 16, 15, 15, true),
        ("gap, followers lag", true, 16, 15, 11, false),
        ("gap, records are lost", true, 16, 11, 11, false),
    ] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        // The first hole is special, because its control record is also an epoch barrier. Fill one
        // first, so that the hole under test is an ordinary one.
        harness.partition(key).push_hole(11, LeaderEpoch::NONE);
        harness.begin_fill(key);
        harness.pass_at_once(DRAIN);
        harness.end_read(key, 10);
        harness.filled(key, FillResponse::Written);
        harness.end_read(key, 11);

        harness.queue(key, 15);
        let partition = harness.partition(key);
        let span = partition.queue.next_span().unwrap();
        let sent = match acks_all {
            true => partition.machine_mut().append_replicated(&span, 0),
            false => partition.machine_mut().append(&span, 0),
        };
        assert_eq!(sent.unwrap().acks_all, acks_all);
        partition.queue.send();
        let appended = AppendResponse::Appended {
            base_offset: 11,
            repeated: false,
        };
        let _next = partition.machine_mut().answered(11, appended);
        partition.logs.source_start = Some(source_start);
        partition.push_hole(16, LeaderEpoch::NONE);
        harness.fill(key);
        let machine = harness.partition(key).machine_mut();
        let _next = machine.end_read(EndRead {
            leader_epoch: LeaderEpoch(1),
            log_end_offset,
            high_watermark,
        });
        let _next = machine.filled(FillResponse::Written);
        assert_eq!(machine.acknowledged_end() == 16, is_filled, "{case}");
    }
}
