//! Tests a stop that is interrupted while the source has an open transaction. The stop fills that
//! transaction's offsets with control records, and must still copy all the records that other
//! producers wrote after it began. The test sets no time limits.

use crate::eventually;
use crate::support::checker::read_all;
use crate::support::kafka::unique;
use crate::support::operate::done;
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::proxy::{Action, Rule};
use crate::support::status::wait_mirrored;
use crate::support::steps::{end_of, produce, start, wait_in};

const WRITE_TXN_MARKERS: i16 = 27;

/// What happens between the first control record after the last stable offset and the later ones.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Interruption {
    ConnectionLost,
    Killed,
    /// The transaction also commits before the restart. Its remaining half must not be copied.
    KilledAndCommitted,
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_failover_still_copies_the_records_after_an_open_transaction() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    for interruption in [
        Interruption::ConnectionLost,
        Interruption::Killed,
        Interruption::KilledAndCommitted,
    ] {
        let topic = unique("interrupted");
        source.create_topic(&topic, 1, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 20)).await;
        let options = ProducerOptions::default().transactional(&topic);
        let open = Producer::new(&source.direct_bootstrap(), &options).await;
        open.begin().await;
        open.produce(&topic, 0, &records(2, 10)).await;
        produce(source, &topic, 0, &records(3, 10)).await;
        let mut daemon = start(source, destination, &[&topic]);
        wait_mirrored(&mut daemon, &topic, 0).await;

        let proxy = destination.proxy();
        let before = proxy.applied();
        let action = match interruption {
            Interruption::ConnectionLost => Action::CutRequest,
            Interruption::Killed | Interruption::KilledAndCommitted => Action::Stall,
        };
        // The first control record is sent on its own.
        proxy.add(Rule::on(WRITE_TXN_MARKERS, action).once());
        done(
            &mut daemon,
            &[
                "stop",
                "--mirror",
                "test",
                "--topics",
                &topic,
                "--yes",
                "--wait=false",
            ],
        )
        .await;
        eventually!(
            "the stop is interrupted",
            [applied = proxy.applied()],
            applied > before
        );
        if interruption != Interruption::ConnectionLost {
            poll_until("one is written", async || {
                match end_of(destination, &topic).await {
                    21 => Ok(()),
                    end => Err(end.to_string()),
                }
            })
            .await;
            daemon.kill();
            if interruption == Interruption::KilledAndCommitted {
                open.commit().await;
            }
            daemon.start_again();
        }
        wait_in(&mut daemon, &topic, 0, "STOPPED").await;
        let seen = read_all(&destination.direct_bootstrap(), &topic, "read_uncommitted").await;
        let offset = |line: &String| -> i64 {
            let end = line.find(',').unwrap();
            line["0: offset ".len()..end].parse().unwrap()
        };
        let mut offsets: Vec<i64> = seen.iter().map(offset).collect();
        offsets.sort_unstable();
        let wanted: Vec<i64> = (0..20).chain(30..40).collect();
        assert_eq!(offsets, wanted, "{interruption:?}");
    }
}
