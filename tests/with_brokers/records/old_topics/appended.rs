//! Tests `mirror.fill.method = "append"` for topics with many missing offsets. truemirror occupies
//! those offsets with batches of fillers. Compaction or DeleteRecords must remove them before the
//! partition becomes MIRRORING.

use super::*;
use crate::support::kafka::{ConfigOf, shared_pair};
use crate::support::steps::{trim, wait_config};

#[tokio::test(flavor = "multi_thread")]
async fn compaction_removes_all_filler_records_before_the_partition_is_reported_as_mirroring() {
    let lent = plain_pair().await;
    let topic = unique("old-bulk");
    let log = OldLog::changelog(600);
    lent.source.create_topic(&topic, 2, 1, COMPACTED).await;
    age(lent.source, &[(&topic, log)]).await;

    let mut daemon = start(lent.source, lent.destination, &[&topic], "append");
    wait_mirroring(&mut [&mut daemon], 2).await;
    assert_no_filler(lent.destination, &topic, 2, log);
    assert_holes_cost_nothing(&lent, &topic, 2);
    assert_copied(&lent, &topic, log).await;
    wait_config(lent.destination, &topic, "cleanup.policy", "compact,delete").await;
    let of = ConfigOf::Topic(topic.clone());
    let original = lent.source.describe_config(&of).await;
    for key in [
        "segment.ms",
        "min.cleanable.dirty.ratio",
        "min.compaction.lag.ms",
    ] {
        wait_config(lent.destination, &topic, key, &original[key]).await;
    }
    assert_goes_on(&lent, &mut daemon, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_offsets_are_filled_without_control_records_if_no_group_reads_the_copy() {
    let (source, destination) = shared_pair().await;
    let topic = unique("old-gap");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(source, destination, &[&topic], "append");
    arrives(source, destination, &[&topic]).await;
    end(&mut daemon).await;
    produce(source, &topic, 0, &records(2, 2_000)).await;
    trim(source, &topic, 2_000).await;

    daemon.start_again();
    arrives(source, destination, &[&topic]).await;
    let copy = batches_of_replica(destination, 1, &topic, 0);
    assert_eq!(copy.iter().find(|batch| batch.control), None);
    assert_verified(&daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_compacted_topic_gets_no_control_record_by_default() {
    let lent = plain_pair().await;
    let topic = unique("old-small");
    let log = OldLog {
        start: 0,
        records: 20,
        stride: 50,
    };
    lent.source.create_topic(&topic, 1, 1, COMPACTED).await;
    age(lent.source, &[(&topic, log)]).await;

    let mut daemon = crate::support::steps::start(lent.source, lent.destination, &[&topic]);
    wait_mirroring(&mut [&mut daemon], 1).await;
    assert_copied(&lent, &topic, log).await;
    let copy = batches_of_replica(lent.destination, 1, &topic, 0);
    assert_eq!(copy.iter().find(|batch| batch.control), None);
}
