//! Measures how long applications cannot write during `switch --fence`: from the last acknowledged
//! write on the source to the first on the destination.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::failover::long::pair::{Pair, application};
use crate::support::ends::wait_for_same_end;
use crate::support::kafka::ClusterOptions;
use crate::support::producer::{Load, every_partition, records};
use crate::support::status::{check_time_limit, scaled};
use crate::support::steps::all_ends;

/// Switches `topics` topics of `width` partitions each, under a load of 1,000 records per second.
async fn switch_within(limit: Duration, topics: usize, width: i32) {
    let options = |name: &str| {
        let options = ClusterOptions {
            heap_mib: 1024,
            ..ClusterOptions::new(name)
        };
        options
            .with("broker.session.timeout.ms", "60000")
            .with("log.index.size.max.bytes", "65536")
    };
    let (mut pair, keys) = Pair::without_tls(options).await;
    let names: Vec<String> = (0..topics).map(|number| format!("wide-{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut all = Vec::new();
    for topic in &names {
        pair.active.kafka.create_topic(topic, width, 1, &[]).await;
        all.extend(every_partition(topic, width));
    }
    let files = pair.files(&["wide-.*"], &keys);
    pair.mirror(&files, all.len()).await;
    // The time that a client needs to start is not the time of the switch.
    pair.passive.kafka.create_topic("warm", 1, 1, &[]).await;
    let writer = pair.passive.producer().await;
    let record = records(1, 1);
    writer.produce("warm", 0, &record).await;

    let part = async |pair: &mut Pair| {
        let from = &pair.active.kafka;
        let to = &pair.passive.kafka;
        let from = from.direct_bootstrap();
        let to = to.direct_bootstrap();
        let source = pair.active.kafka.application_bootstrap();
        let load = Load::start_with(&source, 1_000, &all, &application());
        while load.delivered() < 2_000 + all.len() as u64 {
            sleep(Duration::from_millis(100)).await;
        }
        let mut switch = pair.switch(&[]).await;
        let begun = Instant::now();
        let mut delivered = load.delivered();
        let mut last_write = begun;
        // Like an application, the load ends when the write fence denies it.
        while load.failed() == 0 && switch.outcome().is_none() {
            if load.delivered() > delivered {
                delivered = load.delivered();
                last_write = Instant::now();
            }
            sleep(Duration::from_millis(2)).await;
        }
        let first_write = async {
            assert!(switch.succeeds().await);
            writer.produce(names[0], 0, &record).await;
            Instant::now()
        };
        let (counts, first_write) = tokio::join!(load.stop(), first_write);
        drop(switch);
        assert!(counts.failed > 0, "the fence refuses the load");
        for topic in &names {
            let ends = all_ends(&pair.passive.kafka, topic).await;
            let acknowledged = counts.last_offset.iter().filter(|((of, _), _)| of == topic);
            for ((_, partition), offset) in acknowledged {
                assert!(
                    ends[partition] > *offset,
                    "{topic}-{partition} lacks {offset}"
                );
            }
        }
        eprintln!("from the start of the command: {:?}", first_write - begun);
        let what = format!("{} partitions without a writable side", all.len());
        check_time_limit(limit, &what, first_write - last_write);
        wait_for_same_end(&to, &from, &names[..1]).await;
    };
    pair.explained("the switch", part).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_of_a_hundred_partitions_blocks_writes_for_under_two_seconds() {
    Box::pin(switch_within(Duration::from_secs(2), 10, 10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_of_thousands_of_partitions_blocks_writes_for_under_ten_seconds() {
    Box::pin(switch_within(Duration::from_secs(10), scaled(5, 50), 100)).await;
}
