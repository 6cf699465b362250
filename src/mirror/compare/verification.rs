//! Background verification: compares samples of mirrored records with the source while mirroring
//! runs. A few partitions are compared at a time, starting with the one that has waited longest. If
//! a second read confirms a difference, the partition becomes FAILED.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, warn};
use truemirror_domain::partition::Cause;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::records::verification::Allowance;
use truemirror_kafka::record_format::log_records;
use truemirror_verify::{LogRange, Outcome, PartitionReport, Sample, VerifyOptions};

use crate::context::Context;
use crate::effects::{Effects, TICK, spawn};
use crate::keys::Tag;
use crate::partition::{Partition, Partitions};
use crate::response::Response;

/// The size limit of one Fetch response for a sample.
const FETCH_BYTES: i32 = 256 << 10;

/// If a partition cannot be read for this long, it is compared later.
const READ_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Verifier {
    allowance: Allowance,
    /// The bytes that all partitions had mirrored at the last call of `earn`.
    mirrored_bytes: u64,
    running: usize,
}

impl Verifier {
    /// Allows comparisons to read a share of the bytes that partitions mirrored since the last
    /// call.
    pub(crate) fn earn(&mut self, partitions: &Partitions, cx: &Context) {
        let mirrored = partitions
            .iter()
            .map(|partition| partition.metrics().bytes_mirrored.get());
        let bytes = mirrored.fold(0, u64::saturating_add);
        // The sum can fall, because partitions that were reassigned to another process no longer
        // count.
        let new_bytes = bytes.saturating_sub(std::mem::replace(&mut self.mirrored_bytes, bytes));
        self.allowance.earn(new_bytes, cx.parts.verify.percent);
    }

    /// Starts the comparisons that are due, or that the read budget allows.
    pub(crate) fn send(
        &mut self,
        partitions: &mut Partitions,
        now: Instant,
        cx: &Context,
        effects: &mut Effects,
    ) {
        // Run just enough comparisons at a time that every partition gets one within
        // `verify.interval`, if each takes one timer tick.
        let ticks = cx.parts.verify.interval.as_millis() / TICK.as_millis();
        let at_once = partitions
            .len()
            .div_ceil(usize::try_from(ticks).unwrap_or(usize::MAX).max(1));

        while cx.parts.verify.enabled
            && self.running < at_once
            && let Some((partition, offsets)) = self.next(partitions, now, cx)
        {
            self.running = self.running.saturating_add(1);
            let topic_id = partition.destination_topic_id();
            partition.samples.begin(topic_id, now);
            compare(partition, offsets, cx, effects);
        }
    }

    fn next<'p>(
        &self,
        partitions: &'p mut Partitions,
        now: Instant,
        cx: &Context,
    ) -> Option<(&'p mut Partition, Range<i64>)> {
        let idle = partitions
            .iter_mut()
            .filter(|partition| partition.is_copied() && partition.samples.may_begin(now));
        let comparable =
            idle.filter_map(|partition| partition.logs.common().map(|log| (partition, log)));
        let (partition, log) = comparable.min_by_key(|(partition, _)| {
            (
                partition.samples.differed().is_none(),
                partition.samples.begun_at(),
            )
        })?;

        let samples = &partition.samples;
        let is_due = samples
            .begun_at()
            .is_none_or(|at| now.saturating_duration_since(at) >= cx.parts.verify.interval);
        let next = || (is_due || self.allowance.allows_a_sample()).then(|| samples.next(&log));
        let offsets = samples.differed().or_else(next)?;
        Some((partition, offsets))
    }

    pub(crate) fn verified(
        &mut self,
        partitions: &mut Partitions,
        tag: Tag,
        offsets: Range<i64>,
        report: Option<PartitionReport>,
        cx: &Context,
        effects: &mut Effects,
    ) {
        self.running = self.running.saturating_sub(1);
        self.allowance
            .spend(report.as_ref().map_or(0, |report| report.bytes));
        let Some(partition) = partitions.get_mut(tag.key) else {
            return;
        };

        // If the partition's append state machine has been replaced since the comparison began, its
        // tag has changed, and the report says nothing about the present log.
        let report = if partition.tag() == tag { report } else { None };
        let is_read =
            |report: &PartitionReport| !matches!(report.outcome, Outcome::Unreadable { .. });
        let had_differed = partition.samples.end(report.as_ref().is_some_and(is_read));
        if let Some(report) = report {
            evaluate(partition, offsets, report, had_differed, cx, effects);
        }
    }
}

fn compare(partition: &Partition, offsets: Range<i64>, cx: &Context, effects: &mut Effects) {
    let sample = Sample {
        source: cx.parts.source.clone(),
        destination: cx.parts.destination.clone(),
        partition: partition.name().clone(),
        topic_ids: partition.topic_ids(),
        history: partition.history(cx),
        offsets: LogRange {
            start: offsets.start,
            end: offsets.end,
        },
        options: VerifyOptions {
            fetch_bytes: FETCH_BYTES,
            request_timeout: cx.parts.request_timeout,
            patience: READ_RETRY_TIMEOUT,
            ..VerifyOptions::default()
        },
    };

    // This runs in a task of its own, because the mirror's task must not wait while records are
    // decompressed and compared.
    let task = spawn(sample.compare());
    let tag = partition.tag();
    effects.send(async move {
        let report = task.await;
        Response::Verified {
            tag,
            offsets,
            report,
        }
    });
}

fn evaluate(
    partition: &mut Partition,
    offsets: Range<i64>,
    report: PartitionReport,
    had_differed: bool,
    cx: &Context,
    effects: &mut Effects,
) {
    let mirror = &*cx.name;
    let name = partition.name().clone();
    let difference = match report.outcome {
        Outcome::Equal => {
            let compared = report
                .compared
                .map_or(offsets, |range| range.start..range.end);
            if !compared.is_empty()
                && let Some(offset) = partition.samples.found_equal(compared, report.bytes)
            {
                partition
                    .metrics()
                    .verified(offset, (cx.parts.wall_clock_ms)() / 1_000);
            }
            return;
        }
        Outcome::Uncertain { reason } | Outcome::Unreadable { reason } => {
            return debug!(
                mirror,
                topic = %name.topic,
                partition = name.partition,
                ?offsets,
                reason,
                "records could not be compared with the source"
            );
        }
        Outcome::Different(difference) => difference,
    };

    let offset = difference.offset.unwrap_or(offsets.start);
    partition.samples.found_different(offsets);
    if !had_differed {
        return warn!(
            mirror,
            topic = %name.topic,
            partition = name.partition,
            offset,
            reason = difference.reason,
            "verification found a difference from the source; truemirror will compare these \
             offsets again"
        );
    }

    log_records(
        &name,
        offset,
        difference.source.as_deref(),
        difference.destination.as_deref(),
    );
    let reason = Reason::new(
        Code::VerificationFailed,
        format!(
            "the copy is not equal to the source at offset {offset}: {}",
            difference.reason
        ),
    )
    .with_remedy(format!(
        "to mirror the topic again, first save the records that only the destination has, \
             then delete the destination topic and run {}",
        partition.recover_command(cx)
    ));
    partition.fail("diverged", reason, Cause::Permanent, cx, effects);
}

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::state::PartitionState;
    use truemirror_verify::Difference;

    use super::*;
    use crate::tests::Harness;

    #[tokio::test(start_paused = true)]
    async fn a_suspected_difference_is_remembered_when_the_second_read_fails() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let different = || Outcome::Different(Difference::default());
        let unreadable = Outcome::Unreadable {
            reason: "no leader".to_owned(),
        };
        for (outcome, state) in [
            (different(), PartitionState::Mirroring),
            (unreadable, PartitionState::Mirroring),
            (different(), PartitionState::Failed),
        ] {
            let partition = harness.partition(key);
            let report = PartitionReport::new(partition.name(), outcome);
            let tag = partition.tag();
            harness.handle(Response::Verified {
                tag,
                offsets: 0..10,
                report: Some(report),
            });
            assert_eq!(harness.partition(key).samples.differed(), Some(0..10));
            assert_eq!(harness.partition(key).shown_state(), state);
        }
    }
}
