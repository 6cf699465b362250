//! Compares records of mirrored partitions with the source while the mirror works. A few partitions run at a time, and the one that has
//! waited longest comes first. Must not repair anything: a partition with a difference becomes FAILED.

use std::ops::Range;
use std::time::Duration;

use futures::FutureExt;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::partition::{Partition, PartitionKey, Verification};
use super::{Event, Mirror, TICK};
use crate::domain::partition::Cause;
use crate::domain::records::verification::Allowance;
use crate::verify::{LogRange, Outcome, PartitionReport, Sample, VerifyOptions};

/// The size that one answer of a broker should have.
const FETCH_BYTES: i32 = 256 << 10;

/// If a partition cannot be read for this long, it is compared later.
const PATIENCE: Duration = Duration::from_secs(30);

/// The pause after a failed second read of offsets that differed. Other partitions have their turn meanwhile.
const READ_AGAIN: Duration = Duration::from_secs(10);

/// The comparisons of all partitions of a mirror.
#[derive(Debug, Default)]
pub(super) struct Verifying {
    allowance: Allowance,
    /// The bytes that all partitions had mirrored at the last call of `earn_verification`.
    mirrored_bytes: u64,
    running: usize,
}

impl Partition {
    /// The offsets that both clusters have, if the partition can be compared now.
    fn comparable(&self) -> Option<Range<i64>> {
        let waits = self.verification.not_before > Some(Instant::now());
        let is_idle = self.is_copied() && !self.verification.running && !waits;
        self.logs.common().filter(|_| is_idle)
    }
}

impl Mirror {
    /// Allows comparisons to read a share of the bytes that partitions mirrored since the last call. `bytes` is their total.
    pub(super) fn earn_verification(&mut self, bytes: u64) {
        // The sum falls when partitions have gone to another process.
        let more = bytes.saturating_sub(self.verifying.mirrored_bytes);
        self.verifying.mirrored_bytes = bytes;
        let percent = self.parts.verify.percent;
        self.verifying.allowance.earn(more, percent);
    }

    /// Begins comparisons that are due or affordable.
    pub(super) fn verify_next(&mut self, now: Instant) {
        if !self.parts.verify.enabled {
            return;
        }
        // This many comparisons at a time give every partition its turn within the interval.
        let ticks = self.parts.verify.interval.as_millis() / TICK.as_millis();
        let ticks = usize::try_from(ticks).unwrap_or(usize::MAX).max(1);
        let at_once = self.partitions.len().div_ceil(ticks);
        while self.verifying.running < at_once
            && let Some((key, offsets)) = self.next_to_verify(now)
        {
            self.verify(key, offsets, now);
        }
    }

    fn next_to_verify(&self, now: Instant) -> Option<(PartitionKey, Range<i64>)> {
        let partitions = self.partitions.iter();
        let comparable =
            partitions.filter_map(|(key, one)| one.comparable().map(|log| (*key, one, log)));
        let (key, partition, log) = comparable.min_by_key(|(_, partition, _)| {
            let verification = &partition.verification;
            (verification.differed.is_none(), verification.begun_at)
        })?;
        let verification = &partition.verification;
        if let Some(offsets) = &verification.differed {
            return Some((key, offsets.clone()));
        }
        let interval = self.parts.verify.interval;
        let is_due = verification
            .begun_at
            .is_none_or(|begun| now.saturating_duration_since(begun) >= interval);
        let may_begin = is_due || self.verifying.allowance.allows_a_sample();
        may_begin.then(|| (key, verification.verified.next_sample(&log)))
    }

    fn verify(&mut self, key: PartitionKey, offsets: Range<i64>, now: Instant) {
        let shared = self.partitions.get(&key).map(|one| self.shared(one));
        let Some((shared, partition)) = shared.zip(self.partitions.get_mut(&key)) else {
            return;
        };
        let topic_id = partition.destination_topic_id;
        if partition.verification.topic_id != topic_id {
            partition.verification = Verification {
                topic_id,
                ..Verification::default()
            };
        }
        partition.verification.begun_at = Some(now);
        partition.verification.running = true;
        self.verifying.running = self.verifying.running.saturating_add(1);
        let sample = Sample {
            source: self.parts.source.clone(),
            destination: self.parts.destination.clone(),
            partition: partition.name.clone(),
            source_topic_id: partition.source_topic_id,
            destination_topic_id: topic_id,
            offsets: LogRange {
                start: offsets.start,
                end: offsets.end,
            },
            options: VerifyOptions {
                fetch_bytes: FETCH_BYTES,
                request_timeout: self.parts.request_timeout,
                patience: PATIENCE,
                ..VerifyOptions::default()
            },
        };
        let generation = partition.generation;
        // This runs in a task of its own, because the mirror's task must not wait while records are decompressed and compared.
        let mut comparing = JoinSet::new();
        comparing.spawn(sample.compare_with_history(shared));
        self.asked.push(
            async move {
                Event::Verified {
                    key,
                    generation,
                    offsets,
                    report: comparing.join_next().await.and_then(Result::ok),
                }
            }
            .boxed(),
        );
    }

    pub(super) fn verified(
        &mut self,
        key: PartitionKey,
        generation: u64,
        offsets: Range<i64>,
        report: Option<PartitionReport>,
    ) {
        self.verifying.running = self.verifying.running.saturating_sub(1);
        let bytes = report.as_ref().map_or(0, |report| report.bytes);
        self.verifying.allowance.spend(bytes);
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let (mirror, name) = (&self.name, partition.name.clone());
        let (topic, index) = (&name.topic, name.partition);
        let verification = &mut partition.verification;
        verification.running = false;
        let report = report.filter(|_| partition.generation == generation);
        // A difference stays until a read has confirmed or disproved it.
        let is_read =
            |report: &PartitionReport| !matches!(report.outcome, Outcome::Unreadable { .. });
        let differed_before = verification.differed.is_some();
        if report.as_ref().is_some_and(is_read) {
            verification.differed = None;
        } else if differed_before {
            verification.not_before = Some(Instant::now() + READ_AGAIN);
        }
        let Some(report) = report else {
            return;
        };
        let difference = match report.outcome {
            Outcome::Equal => {
                let compared = report
                    .compared
                    .map_or(offsets, |found| found.start..found.end);
                if compared.is_empty() {
                    return;
                }
                verification.verified.add(compared, bytes);
                verification.equal_at = Some(Instant::now());
                if let Some(offset) = verification.verified.end_offset() {
                    let seconds = (self.parts.wall_clock_ms)() / 1_000;
                    partition.metrics.verified(offset, seconds);
                }
                return;
            }
            Outcome::Uncertain { reason } | Outcome::Unreadable { reason } => {
                debug!(mirror, %topic, partition = index, ?offsets, reason, "records could not be compared with the source");
                return;
            }
            Outcome::Different(difference) => difference,
        };
        let offset = difference.offset.unwrap_or(offsets.start);
        // The offsets are compared again even after an operator has recovered the partition.
        verification.differed = Some(offsets);
        if !differed_before {
            warn!(
                mirror, %topic, partition = index, offset, reason = difference.reason,
                "the copy differs from the source in a comparison; truemirror compares these offsets again"
            );
            return;
        }
        let side = |words: Option<String>| words.unwrap_or_else(|| "unknown".to_owned());
        let reason = format!(
            "the copy is not equal to the source at offset {offset}: {}; source: {}; destination: {}; to mirror the topic again, \
             first save the records that only the destination has, then delete the destination topic and run truemirror recover",
            difference.reason,
            side(difference.source),
            side(difference.destination),
        );
        self.fail(key, "diverged", reason, Cause::Permanent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::state_topic::state::PartitionState;
    use crate::mirror::rig::Rig;
    use crate::verify::Difference;

    #[tokio::test(start_paused = true)]
    async fn a_difference_outlasts_a_second_read_that_fails() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        let different = || Outcome::Different(Difference::default());
        let unreadable = Outcome::Unreadable {
            reason: "no leader".to_owned(),
        };
        for (outcome, state) in [
            (different(), PartitionState::Mirroring),
            (unreadable, PartitionState::Mirroring),
            (different(), PartitionState::Failed),
        ] {
            let partition = rig.partition(key);
            let report = PartitionReport::new(&partition.name, outcome);
            let generation = partition.generation;
            rig.mirror.verified(key, generation, 0..10, Some(report));
            assert_eq!(rig.partition(key).verification.differed, Some(0..10));
            assert_eq!(rig.partition(key).state(), state);
        }
    }
}
