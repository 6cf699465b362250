//! Tests `mirror.fill.method = "takeover"` for topics with many missing offsets. truemirror leads
//! the partitions. The real brokers replicate the high start offsets and the holes from it, so no
//! fillers are needed.

use super::*;
use crate::eventually;
use crate::support::producer::{Producer, ProducerOptions};

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_reproduces_high_start_offsets_and_compacted_offset_ranges() {
    let lent = plain_pair().await;
    let events = unique("old-events");
    let changelog = unique("old-changelog");
    lent.source.create_topic(&events, 3, 1, &[]).await;
    lent.source.create_topic(&changelog, 2, 1, COMPACTED).await;
    let far = OldLog::starting_at(FAR);
    let holes = OldLog::changelog(3_000);
    age(lent.source, &[(&events, far), (&changelog, holes)]).await;

    let topics = [events.as_str(), changelog.as_str()];
    let mut daemon = start(lent.source, lent.destination, &topics, "takeover");
    wait_mirroring(&mut [&mut daemon], 5).await;
    assert_copied(&lent, &events, far).await;
    assert_copied(&lent, &changelog, holes).await;
    assert_holes_cost_nothing(&lent, &events, 3);
    assert_holes_cost_nothing(&lent, &changelog, 2);
    assert_goes_on(&lent, &mut daemon, &topics).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_skips_offsets_that_expired_during_an_outage() {
    let lent = plain_pair().await;
    let topic = unique("old-gap");
    let log = OldLog::starting_at(5_000_000_000);
    let mut daemon = outage(&lent, &topic, "takeover", log).await;
    daemon.start_again();
    assert_copied(&lent, &topic, log).await;
    assert_holes_cost_nothing(&lent, &topic, 1);
    let warning = "the source removed these offsets before they were mirrored";
    daemon.wait_logged(&["WARN", warning]).await;
    assert_goes_on(&lent, &mut daemon, &[&topic]).await;
}

/// The log ends with a hole, whose last offset gets a control record. kafka-go would misread an
/// empty batch.
#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_leaves_the_offsets_of_markers_and_aborted_records_empty() {
    let lent = plain_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("old-transactions");
    source.create_topic(&topic, 1, 1, &[]).await;
    let options = ProducerOptions::default().transactional(&unique("id"));
    let producer = Producer::new(&source.direct_bootstrap(), &options).await;
    for round in 0..6 {
        producer.begin().await;
        producer.produce(&topic, 0, &records(round, 3)).await;
        if round % 2 == 0 {
            producer.commit().await;
        } else {
            producer.abort().await;
        }
    }
    eventually!(
        "the last marker",
        [stable = ends(&source.direct_bootstrap(), &topic, "read_committed").await[&0].1],
        stable == 24
    );

    let mut daemon = start(source, destination, &[&topic], "takeover");
    arrives(source, destination, &[&topic]).await;
    wait_given_back(destination, &topic).await;
    let copy = batches_of_replica(destination, 1, &topic, 0);
    let (last, others) = copy.split_last().unwrap();
    assert_eq!((last.control, last.base_offset, last.count), (true, 23, 1));
    for batch in others {
        assert!(!batch.control && !batch.transactional, "{batch:?}");
    }
    assert_eq!(visible(&copy), 9);
    assert_goes_on(&lent, &mut daemon, &[&topic]).await;
}
