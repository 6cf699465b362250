//! Offsets without records: holes, the prefix of a log that begins above 0, and the beginning that the source has removed. Must not decide
//! what is a hole; `domain::records::plan` does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::partition::{Partition, PartitionKey};
use super::permit::Permit;
use super::queue::{Hole, Queued};
use super::{Event, Mirror};
use crate::domain::partition::{Beginning, Cause, Prefix, State, Trim};
use crate::domain::records::align::OnGap;
use crate::domain::state_topic::state::PartitionState;
use crate::domain::state_topic::values::DataLoss;
use crate::domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use crate::kafka::cluster::{Cluster, Lane};
use crate::kafka::offsets::{PartitionError, delete_records};
use crate::kafka::reader::{ReadOptions, VisibleReader};
use crate::wire::error_code::ErrorCode;

/// How long the source may take to show a batch behind a hole.
const PROBE_PATIENCE: Duration = Duration::from_secs(5);

/// A lag may be overstated by this much, because both ends are read at different times.
const SURELY_BEHIND: Duration = Duration::from_secs(2);

/// From this width on, the progress of a hole is shown, because filling takes a while.
const WIDE: i64 = 10_000;

/// The result of the removal of a partition's first offsets: the new start of its log.
pub(super) type Trimmed = (PartitionKey, u64, Result<i64, Option<PartitionError>>);

/// The order to remove the offsets of a partition below `start`.
struct Removal {
    key: PartitionKey,
    generation: u64,
    permit: Permit,
    partition: TopicPartition,
    start: i64,
}

impl Mirror {
    /// The source has answered a fetch from `offset` on. An answer without a batch proves nothing: a broker whose tiered storage is late
    /// gives such an answer, and a filler in place of a record could not be taken back. So the source is asked again until a batch comes,
    /// or its log start rises.
    pub(super) fn note_silence(&mut self, key: PartitionKey, offset: i64) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let Some(ends) = partition.logs.source_ends else {
            return;
        };
        let undecided_end = partition.undecided().map(|undecided| undecided.end_offset);
        let readable = undecided_end.unwrap_or(ends.last_stable_offset);
        let reading = &mut partition.queue.reading;
        if reading.offset != offset
            || readable <= offset
            || partition.source.is_delayed
            || !partition.machine.is_positioned()
        {
            reading.may_be_silent();
            return;
        }
        // A fetch of decided records leaves out open transactions, but the batch that proves the hole may belong to one.
        let is_open = ends.high_watermark > readable && undecided_end.is_none();
        if !reading.is_silent(is_open) {
            return;
        }
        let (name, generation) = (partition.name.clone(), partition.generation);
        let (cluster, topic_id) = (self.parts.source.clone(), partition.source_topic_id);
        let options = ReadOptions {
            patience: PROBE_PATIENCE,
            ..ReadOptions::new(Lane::Compare, true)
        };
        self.asked.push(
            async move {
                let range = offset..readable;
                let mut reader = VisibleReader::new(cluster, name, topic_id, range, options);
                let found = reader.next().await.ok();
                Event::Probed {
                    key,
                    generation,
                    offset,
                    end_offset: found.map_or(offset, |batch| match batch {
                        Some(batch) => batch.base_offset.clamp(offset, readable),
                        None => readable,
                    }),
                }
            }
            .boxed(),
        );
    }

    /// Queues a hole, because the source has no batch from `offset` up to `end_offset`.
    pub(super) fn probed(
        &mut self,
        key: PartitionKey,
        generation: u64,
        offset: i64,
        end_offset: i64,
    ) {
        let Some(partition) = self
            .partitions
            .get_mut(&key)
            .filter(|partition| partition.generation == generation)
        else {
            return;
        };
        partition.queue.reading.end_probe();
        // The partition may have been fetched or rewound meanwhile.
        if partition.machine.is_positioned()
            && partition.queue.reading.blocked().is_none()
            && partition.queue.reading.offset == offset
        {
            let epoch = partition.source.epoch;
            partition.push_hole(end_offset, epoch);
        }
        self.want_fetch(key);
        self.list(key);
    }

    /// Decides how a partition goes on after the comparison. Both logs agree up to the machine's cursor, but the source's log may begin
    /// above it. True if records may come next.
    pub(super) fn bridge(&mut self, key: PartitionKey) -> bool {
        let limit = self.parts.config.fill.prefix_limit;
        let Some(partition) = self.partitions.get_mut(&key) else {
            return false;
        };
        let Some(cursor) = partition.machine.cursor() else {
            return true;
        };
        let topic = self
            .parts
            .states
            .model()
            .topic(&self.mirror, &partition.name.topic);
        let is_added = topic.is_some_and(|topic| topic.has_added(partition.name.partition));
        let is_new = partition.is_new() && !is_added;
        let (offsets, start) = match partition.life.beginning(cursor, &partition.logs, is_new) {
            Beginning::Record => {
                // A prefix may be gone although the answer to its removal was lost.
                if let State::Aligning { prefix, .. } = &mut partition.life {
                    *prefix = None;
                }
                return true;
            }
            Beginning::Gap { end_offset } => return self.gap(key, end_offset),
            Beginning::Prefix {
                offsets,
                end_offset,
            } => (offsets, end_offset),
        };
        if offsets > limit {
            let reason = format!(
                "the source's log starts at offset {start}: truemirror would have to fill {offsets} offsets in front of it, more than \
                 mirror.fill.prefix_limit allows ({limit}); raise this limit, then run truemirror recover, or exclude the topic",
            );
            self.fail(key, "prefix", reason, Cause::Permanent);
            return false;
        }
        if let State::Aligning { prefix, .. } = &mut partition.life {
            *prefix = Some(Prefix {
                first_offset: cursor,
                begun_at: Instant::now(),
                end_offset: start,
            });
        }
        if offsets > 0 {
            let name = &partition.name;
            info!(
                mirror = %self.name, topic = %name.topic, partition = name.partition, offset = cursor, start,
                "filling the offsets in front of the source's log"
            );
        }
        true
    }

    /// The source has removed the next offsets, up to `start`: fills them, or fails the partition. True if the partition goes on.
    pub(super) fn gap(&mut self, key: PartitionKey, start: i64) -> bool {
        let on_gap = self.parts.config.policy.on_gap;
        let Some(partition) = self.partitions.get_mut(&key) else {
            return false;
        };
        let (name, from) = (partition.name.clone(), partition.queue.reading.offset);
        if start <= from {
            return true;
        }
        let last = start.saturating_sub(1);
        if on_gap == OnGap::Fail {
            let reason = format!(
                "the source removed offsets {from} to {last} before truemirror copied them (the source's log starts at {start}); to go on \
                 without these records, set mirror.policy.on_gap = \"fill\", then run truemirror recover"
            );
            self.fail(key, "gap", reason, Cause::Permanent);
            return false;
        }
        let offsets = u64::try_from(start.saturating_sub(from)).unwrap_or(0);
        // After a restart, the offsets of a gap that are not filled yet are counted again.
        partition.metrics.gap_offsets.inc_by(offsets);
        warn!(
            mirror = %self.name, topic = %name.topic, partition = name.partition, from_offset = from, to_offset = last, offsets,
            "the source removed these offsets before they were copied; truemirror fills them and raises the log start of the copy"
        );
        // The epoch of removed records is not known. A leader that is asked about a wrong one answers that the logs diverge.
        partition.push_hole(start, LeaderEpoch::NONE);
        self.doubt(key, |doubts| doubts.with_gap(from, start));
        self.list(key);
        true
    }

    /// Fills the next hole of a partition, if this process may decide.
    pub(super) fn fill(&mut self, key: PartitionKey, hole: Hole) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        // The next owner could not tell a filled gap from a hole, so the gap is recorded first. The next tick looks again.
        if !self.ownership.holds(&partition.name) || partition.recorded.may_lack_gap() {
            return;
        }
        // The partition moves to another lane now, so the machine must ask the leader again.
        let is_first = !std::mem::replace(&mut partition.has_holes, true);
        // No comparison would find a filler in place of a record that the source has removed.
        let is_gap = Some(hole.first_offset) < partition.logs.source_start;
        let effect = partition.machine.fill(hole.end_offset, is_first || is_gap);
        if partition.machine.is_filling() {
            partition.queue.begin_hole(Instant::now());
        }
        self.effects.push_back((key, partition.generation, effect));
        if is_first {
            self.note_lane(key);
        }
    }

    /// Lists partitions with a hole or prefix again, because it could not be filled before.
    pub(super) fn look_for_holes(&mut self, keys: &[PartitionKey]) {
        for key in self.keys_where(keys, |partition| {
            partition.queue.next_hole().is_some() || partition.life.prefix().is_some()
        }) {
            self.list(key);
        }
    }

    // ---- deletions that may have been missed

    /// Finds partitions that lag for longer than the source keeps deletions. The source may have removed deletions whose older records were
    /// copied.
    pub(super) fn look_for_missed_deletions(&mut self, now: Instant, long_poll: Duration) {
        let mut missed = Vec::new();
        let compacted = self
            .topics
            .topics
            .keys()
            .filter_map(|topic| Some((topic, self.topics.tombstones_kept(topic)?)));
        let compacted = compacted.flat_map(|(topic, kept)| {
            let at = |partition| TopicPartition {
                topic: Arc::clone(topic),
                partition,
            };
            self.keys
                .range(at(0)..=at(i32::MAX))
                .map(move |(_, key)| (key, kept))
        });
        for (key, kept) in compacted {
            let Some(partition) = self.partitions.get_mut(key) else {
                continue;
            };
            let recorded = &partition.recorded;
            let known = recorded.value.doubts.uncertain_from.is_some();
            let is_logged = recorded.doubts().uncertain_from.is_some();
            let labels = [
                self.name.as_str(),
                &partition.name.topic,
                &partition.name.partition.to_string(),
            ];
            let gauge = self.parts.metrics.uncertain.with_label_values(&labels);
            gauge.set(i64::from(known));
            let behind = partition.lag(now, long_poll);
            if !is_logged
                && partition.state() == PartitionState::Mirroring
                && behind > kept.saturating_add(SURELY_BEHIND)
                // Another owner may have kept up.
                && self.ownership.holds(&partition.name)
            {
                missed.push((*key, behind));
            }
        }
        for (key, behind) in missed {
            self.may_have_missed(key, behind);
        }
    }

    /// The first batch after a restart tells how far the partition was behind, and so whether deletions may have been missed.
    pub(super) fn look_back(&mut self, key: PartitionKey, max_timestamp: i64) {
        let now_ms = (self.parts.wall_clock_ms)();
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        partition.queue.continues = false;
        let Some(kept) = self.topics.tombstones_kept(&partition.name.topic) else {
            return;
        };
        let behind_ms = u64::try_from(now_ms.saturating_sub(max_timestamp)).unwrap_or(0);
        let behind = Duration::from_millis(behind_ms);
        if behind > kept.saturating_add(SURELY_BEHIND) {
            self.may_have_missed(key, behind);
        }
    }

    fn may_have_missed(&mut self, key: PartitionKey, behind: Duration) {
        let on_gap = self.parts.config.policy.on_gap;
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let name = partition.name.clone();
        let kept = self.topics.tombstones_kept(&name.topic);
        let from = partition.machine.acknowledged_end();
        let (behind, kept) = (
            whole_seconds(behind),
            whole_seconds(kept.unwrap_or_default()),
        );
        if on_gap == OnGap::Fail {
            let reason = format!(
                "the copy lagged by {behind} at offset {from}, but the source keeps deletions for only {kept} (delete.retention.ms): some \
                 may have been missed; to go on, set mirror.policy.on_gap = \"fill\", then run truemirror recover, or mirror the topic \
                 again"
            );
            return self.fail(key, "uncertain", reason, Cause::Permanent);
        }
        if partition.recorded.doubts().uncertain_from.is_some() {
            return;
        }
        warn!(
            mirror = %self.name, topic = %name.topic, partition = name.partition, offset = from, %behind, kept = %kept,
            "the copy lagged for longer than the source keeps deletions (delete.retention.ms): some may have been missed, and the \
             copy may still have records that the source deleted; truemirror recover acknowledges this"
        );
        self.doubt(key, |doubts| DataLoss {
            uncertain_from: doubts.uncertain_from.or(Some(from)),
            ..doubts
        });
    }

    // ---- prefixes and log starts

    /// Queues the next batches of a prefix.
    pub(super) fn top_up(&mut self, key: PartitionKey) {
        let now_ms = (self.parts.wall_clock_ms)();
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let (Some(prefix), Some((leader, _))) = (partition.life.prefix(), partition.leader) else {
            return;
        };
        let config = partition.machine.config();
        let (depth, batch_bytes) = (config.max_in_flight, config.max_batch_bytes);
        while partition.queue.len() < depth && partition.queue.reading.offset < prefix.end_offset {
            let (from, to) = (partition.queue.reading.offset, prefix.end_offset);
            match self.empties.batch(from, to, batch_bytes, now_ms) {
                Ok(batch) => {
                    let held = Arc::new(self.budget.hold(leader, 0));
                    partition.queue.push(Queued::new(batch, held));
                }
                Err(error) => {
                    let reason = format!("empty records cannot be encoded: {error}");
                    return self.fail(key, "prefix", reason, Cause::Permanent);
                }
            }
        }
    }

    /// If the last batch of a prefix is acknowledged, asks for the high watermarks at once, because the removal of the prefix waits for
    /// them.
    pub(super) fn prefix_filled(&mut self, key: PartitionKey) {
        let filled = self.partitions.get(&key).is_some_and(|partition| {
            let prefix = partition.life.prefix();
            prefix.is_some_and(|prefix| partition.machine.acknowledged_end() >= prefix.end_offset)
        });
        if filled {
            self.ask_watermarks(&[key]);
            self.trim(&[key]);
        }
    }

    /// Removes the first offsets of partitions at the destination, up to where the source's log starts.
    pub(super) fn trim(&mut self, keys: &[PartitionKey]) {
        let mut wanted: BTreeMap<BrokerId, Vec<Removal>> = BTreeMap::new();
        let now = Instant::now();
        for key in keys {
            let Some(partition) = self.partitions.get_mut(key) else {
                continue;
            };
            let waits = match partition.life.trim() {
                Trim::Idle => false,
                Trim::InFlight => true,
                Trim::Refused { until } => until > now,
            };
            let Some((broker, _)) = partition.leader.filter(|_| !waits) else {
                continue;
            };
            let recorded = partition.recorded.value.state;
            let Some(start) = partition.life.wanted_start(&partition.logs, recorded) else {
                continue;
            };
            if !self.ownership.holds(&partition.name) {
                continue;
            }
            partition.life.set_trim(Trim::InFlight);
            partition.logs.expect_start(start);
            wanted.entry(broker).or_default().push(Removal {
                key: *key,
                generation: partition.generation,
                permit: partition.permits.issue(&self.ownership),
                partition: partition.name.clone(),
                start,
            });
        }
        for (broker, wanted) in wanted {
            let (cluster, timeout) = (self.parts.destination.clone(), self.parts.request_timeout);
            self.asked.push(
                async move { Event::Trimmed(trim_at(&cluster, broker, wanted, timeout).await) }
                    .boxed(),
            );
        }
    }

    pub(super) fn trimmed(&mut self, (key, generation, outcome): Trimmed) {
        let Some(partition) = self
            .partitions
            .get_mut(&key)
            .filter(|partition| partition.generation == generation)
        else {
            return;
        };
        let name = partition.name.clone();
        partition.life.set_trim(Trim::Idle);
        match outcome {
            Ok(start) => {
                partition.logs.destination_start = Some(start);
                if let State::Aligning { prefix, .. } = &mut partition.life
                    && prefix.is_some_and(|prefix| start >= prefix.end_offset)
                {
                    *prefix = None;
                    self.trim_denied.remove(&name.topic);
                    self.begin_mirroring(key);
                }
            }
            Err(Some(PartitionError::Refused {
                code: code @ (ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::POLICY_VIOLATION),
                ..
            })) => {
                partition.life.set_trim(Trim::Refused {
                    until: Instant::now() + TRIM_PAUSE,
                });
                if self.trim_denied.insert(Arc::clone(&name.topic)) {
                    error!(
                        mirror = %self.name, topic = %name.topic, %code,
                        "the destination refuses DeleteRecords, so the copy starts at a lower offset than the source; grant DELETE \
                         on the destination topic to truemirror's principal (for POLICY_VIOLATION, add delete to cleanup.policy \
                         of the topic); truemirror retries by itself"
                    );
                }
            }
            // The next tick tries again. By then the leader may have moved, or the high watermark may have risen.
            Err(_) => {}
        }
        self.go_on(key);
    }
}

/// The pause after a refused removal.
const TRIM_PAUSE: Duration = Duration::from_secs(30);

async fn trim_at(
    cluster: &Cluster,
    broker: BrokerId,
    wanted: Vec<Removal>,
    timeout: Duration,
) -> Vec<Trimmed> {
    let connection = cluster.broker(broker, Lane::Control).await;
    let (sent, outdated): (Vec<_>, Vec<_>) = wanted
        .iter()
        .partition(|one| one.permit.holds(&one.partition));
    let parts: Vec<_> = sent
        .iter()
        .map(|one| (one.partition.clone(), one.start))
        .collect();
    let answers = match connection {
        Ok(connection) if !parts.is_empty() => {
            delete_records(&connection, &parts, timeout).await.ok()
        }
        _ => None,
    };
    let mut answers = answers.unwrap_or_default().into_iter();
    let outcomes = sent.into_iter().chain(outdated).map(|one| {
        let outcome = match answers.next() {
            Some((_, outcome)) => outcome.map_err(Some),
            None => Err(None),
        };
        (one.key, one.generation, outcome)
    });
    outcomes.collect()
}

impl Partition {
    /// The reason shown when the source has offsets but returns no batch for them.
    pub(super) fn waits_for_batch(&self) -> Option<String> {
        let ends = self.logs.source_ends?;
        self.queue.reading.lacks_batch().then(|| {
            format!(
                "waits for the source, which has offsets up to {} but gives no batch from offset {} on; truemirror retries",
                ends.last_stable_offset.saturating_sub(1),
                self.queue.reading.offset
            )
        })
    }

    /// What the partition is filling, how much is left, and how long it may take.
    pub(super) fn progress(&self, now: Instant) -> Option<String> {
        let reached = self.machine.acknowledged_end();
        let (what, first, since, end) = match (self.life.prefix(), self.queue.next_hole()) {
            (Some(prefix), _) => (
                "the offsets in front of the source's log",
                prefix.first_offset,
                prefix.begun_at,
                prefix.end_offset,
            ),
            (None, Some(hole)) => {
                let (first, since) = hole.begun?;
                ("offsets without records", first, since, hole.end_offset)
            }
            (None, None) => return None,
        };
        let width = end.saturating_sub(first);
        if width < WIDE {
            return None;
        }
        let (done, left) = (
            reached.saturating_sub(first).max(0),
            end.saturating_sub(reached),
        );
        let forecast = forecast(now.saturating_duration_since(since), done, left);
        let last = end.saturating_sub(1);
        Some(format!(
            "filling {what}, {first} to {last}: {left} left{forecast}"
        ))
    }
}

fn whole_seconds(time: Duration) -> String {
    humantime::format_duration(Duration::from_secs(time.as_secs())).to_string()
}

/// How long the rest will take at the speed so far, in words to append.
fn forecast(spent: Duration, done: i64, left: i64) -> String {
    let per_offset = match u32::try_from(done) {
        Ok(done) if done > 0 => spent.as_secs_f64() / f64::from(done),
        _ => return String::new(),
    };
    let left = f64::from(u32::try_from(left).unwrap_or(u32::MAX));
    let seconds = Duration::try_from_secs_f64((per_offset * left).ceil()).unwrap_or_default();
    format!(", about {}", humantime::format_duration(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::append::{DRAIN, EndRead, FillResponse, Response};
    use crate::mirror::rig::Rig;

    #[tokio::test(start_paused = true)]
    async fn a_comparison_that_finds_the_prefix_removed_ends_it() {
        let mut rig = Rig::new();
        let key = rig.own(PartitionState::Unknown, PartitionState::LogTruncation);
        rig.mirror.start(key);
        rig.align(key, 4);
        for (destination_start, has_prefix) in [(0, true), (4, false)] {
            rig.partition(key).logs.compared(4, destination_start);
            assert!(rig.mirror.bridge(key));
            assert_eq!(rig.partition(key).life.prefix().is_some(), has_prefix);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn fillers_need_a_whole_and_replicated_log() {
        // Whether the batch before has acks=all, start of the source's log, end and high watermark of the copy.
        for (case, acks_all, source_start, log_end_offset, high_watermark, is_filled) in [
            ("the answer is the proof", true, 0, 0, 0, true),
            ("acks=1", false, 0, 15, 15, true),
            ("acks=1, followers lag", false, 0, 15, 11, false),
            ("acks=1, records are lost", false, 0, 11, 11, false),
            ("gap", true, 16, 15, 15, true),
            ("gap, followers lag", true, 16, 15, 11, false),
            ("gap, records are lost", true, 16, 11, 11, false),
        ] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            // The first hole gets the fence.
            rig.partition(key).push_hole(11, LeaderEpoch::NONE);
            rig.begin_fill(key);
            rig.pass_at_once(DRAIN);
            rig.end_read(key, 10);
            rig.filled(key, FillResponse::Written);
            rig.end_read(key, 11);

            rig.queue(key, 15);
            let partition = rig.partition(key);
            let span = partition.queue.next_span().unwrap();
            let sent = match acks_all {
                true => partition.machine.append_replicated(&span, 0),
                false => partition.machine.append(&span, 0),
            };
            assert_eq!(sent.unwrap().acks_all, acks_all);
            partition.queue.send();
            let appended = Response::Appended {
                base_offset: 11,
                repeated: false,
            };
            let _next = partition.machine.answered(11, appended);
            partition.logs.source_start = Some(source_start);
            partition.push_hole(16, LeaderEpoch::NONE);
            let hole = partition.queue.next_hole().unwrap();
            rig.mirror.fill(key, hole);
            let machine = &mut rig.partition(key).machine;
            let _next = machine.end_read(EndRead {
                leader_epoch: LeaderEpoch(1),
                log_end_offset,
                high_watermark,
            });
            let _next = machine.filled(FillResponse::Written);
            assert_eq!(machine.acknowledged_end() == 16, is_filled, "{case}");
        }
    }
}
