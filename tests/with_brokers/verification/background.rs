//! Tests background verification, in which the running daemon continuously compares the copy with
//! its source and fails a partition that differs.

use crate::eventually;
use crate::support::daemon::{Daemon, config, verified};
use crate::support::kafka::unique;
use crate::support::operate::done;
use crate::support::pairs::proxied_pair;
use crate::support::producer::{TestRecord, records};
use crate::support::proxy::{Action, Rule};
use crate::support::raw::{FETCH, on_records_with, position};
use crate::support::status::{partition, wait_failed, wait_mirrored};
use crate::support::steps::{arrives, end, produce};

/// Changes a letter of a record, and the checksum of its batch.
pub(crate) fn alter(mut batches: &mut [u8], text: &[u8]) {
    // Skip the batches before it.
    let mut at = position(batches, text).unwrap();
    let end_of = |batch: &[u8]| 12 + u32::from_be_bytes(batch[8..12].try_into().unwrap()) as usize;
    while at >= end_of(batches) {
        let length = end_of(batches);
        at -= length;
        batches = &mut batches[length..];
    }
    let batch = batches;
    batch[at] ^= 1;
    let crc = crc32c::crc32c(&batch[21..end_of(batch)]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn background_verification_finds_a_record_that_differs_from_the_source() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("verified");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 2_500)).await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&verified(&config(&from, &to, &[&topic], "")));
    daemon
        .wait_until("all is compared", |status| {
            partition(status, &topic, 0).is_some_and(|found| found["verified_offset"] == 2_500)
        })
        .await;
    let labels = [("topic", &*topic)];
    daemon
        .wait_metric("truemirror_verified_offset", &labels, 2_500.0)
        .await;

    // While the record is being copied, the proxy changes its value.
    end(&mut daemon).await;
    let text = b"as it was written";
    let altered = on_records_with(text.to_vec(), u64::MAX, move |answer| {
        let mut batch = answer.records.take().unwrap().to_vec();
        alter(&mut batch, text);
        answer.records = Some(batch.into());
    });
    source
        .proxy()
        .add(Rule::on(FETCH, Action::ReplaceAnswer(altered)));
    let record = TestRecord::new("key", "as it was written");
    produce(source, &topic, 0, &[record]).await;
    daemon.start_again();
    wait_mirrored(&mut daemon, &topic, 0).await;
    source.proxy().clear();
    let words = ["not equal to the source at offset 2500", "value", "recover"];
    wait_failed(&mut daemon, &topic, 0, &words).await;

    // Nothing has changed, so the comparison before the next append finds it again.
    let recover = ["recover", "--mirror", "test", "--topics", &topic];
    done(&mut daemon, &recover).await;
    // The status may still show the first failure. A deletion before the second one would count as
    // recovered.
    eventually!(
        "the second failure",
        [failures = daemon.log_lines_with(&["partition FAILED"]).len()],
        failures > 1
    );
    wait_failed(
        &mut daemon,
        &topic,
        0,
        &["at offset 2500", "value", "recover"],
    )
    .await;
    destination.delete_topic(&topic).await;
    wait_failed(&mut daemon, &topic, 0, &["was deleted"]).await;
    done(&mut daemon, &recover).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
}
