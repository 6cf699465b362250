//! Chooses the consumer offsets that one round commits on the destination, from the source offsets
//! that differ. Each is clamped to the mirrored part of the log, and may be delayed until other
//! topics have caught up. Groups with members on the destination are skipped. The caller commits
//! the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::failover::forecast::repeated;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::consumer_groups::offsets::{Logs, logs};

use super::commit_wait::CommitWait;
use super::offsets::{DestinationGroup, Offsets, OffsetsByGroup, OurOffsets, commit_of};
use super::read;
use super::same_logs::{Mismatch, SameLogs};
use super::scope::Scope;
use super::stats::RoundStats;
use crate::jobs::context::MirrorContext;

/// The number of offsets that a group would read again if the source died now.
fn repeats(source: &Offsets, at_destination: &Offsets, logs: &Logs) -> i64 {
    let counts = source.iter().filter_map(|(name, committed)| {
        let at_destination = at_destination.get(name)?;
        let log = logs.get(name)?;
        Some(repeated(
            committed.offset,
            at_destination.offset,
            *log.end(),
        ))
    });
    counts.fold(0, i64::saturating_add)
}

/// Limits each range in `logs` to the offset at which mirroring of its partition was stopped.
/// Returns the ranges after that point, where the destination's own clients may already have
/// written and read records.
fn split_off_client_offsets(context: &MirrorContext, scope: &Scope, logs: &mut Logs) -> Logs {
    let mut of_clients = Logs::new();
    for (name, log) in logs {
        if let Some(stop) = scope.stop_offset(context, name)
            && stop < *log.end()
        {
            of_clients.insert(name.clone(), stop.saturating_add(1)..=*log.end());
            *log = *log.start()..=stop.max(*log.start());
        }
    }
    of_clients
}

/// The inputs from which one round chooses its offsets.
pub(super) struct OffsetChoice<'r> {
    pub(super) context: &'r MirrorContext,
    pub(super) scope: &'r Scope,
    pub(super) at_destination: &'r BTreeMap<Arc<str>, DestinationGroup>,
    /// The offsets on the destination that truemirror committed itself.
    pub(super) ours: &'r OurOffsets,
    pub(super) same_logs: &'r mut SameLogs,
    pub(super) commit_wait: &'r mut CommitWait,
}

impl OffsetChoice<'_> {
    /// Decides which of the source's `pending` offsets are committed, and clamps them to the logs.
    pub(super) async fn consumer_offsets(
        mut self,
        pending: OffsetsByGroup,
        stats: &mut RoundStats,
    ) -> OffsetsByGroup {
        self.commit_wait
            .update(
                self.context,
                self.scope,
                &pending,
                self.at_destination,
                stats,
            )
            .await;

        let mut consumer_offsets = self.clamp_to_logs(pending, stats).await;
        self.leave_out_active(&mut consumer_offsets, stats).await;
        consumer_offsets
    }

    /// Reads the destination's log start and end offsets for the partitions in `pending`.
    async fn read_logs(&mut self, pending: &OffsetsByGroup, stats: &mut RoundStats) -> Logs {
        let names: BTreeSet<&TopicPartition> = pending.values().flat_map(BTreeMap::keys).collect();
        let limit = self.context.request_timeout;
        let (mut logs, silent) =
            logs(&self.context.destination, names.into_iter().cloned(), limit).await;

        for (leader, error) in silent {
            let what = format!("end offsets on destination broker {}", leader.0);
            stats.unreached(&what, &error);
        }

        // Exclude records at the end of a log that may have been appended at the wrong offsets.
        // This is skipped once mirroring has stopped: the verified end offset is already stored,
        // and the control record that truemirror writes when it stops would look like such a
        // record.
        let is_final = matches!(self.scope, Scope::Stopped(_));
        if !is_final {
            self.commit_wait
                .limit_to_confirmed(self.context, &mut logs)
                .await;
        }

        let mut names = pending.values().flat_map(BTreeMap::keys);
        if let Some(name) = names.find(|name| !logs.contains_key(*name)) {
            let reason = format!("the destination did not report the end offset of {name}");
            if is_final {
                // No later round commits the offsets that this one leaves out, so it must fail and
                // be repeated.
                self.context.destination.request_refresh();
                stats.note_retriable(reason);
            } else {
                stats.deferred = Some(reason);
            }
        }
        logs
    }

    async fn clamp_to_logs(
        &mut self,
        pending: OffsetsByGroup,
        stats: &mut RoundStats,
    ) -> OffsetsByGroup {
        let at_destination = self.at_destination;
        let mut logs = self.read_logs(&pending, stats).await;
        let of_clients = split_off_client_offsets(self.context, self.scope, &mut logs);

        let mut consumer_offsets = OffsetsByGroup::new();
        let mut changed = Logs::new();
        let destination_offset = |group: &str, name: &TopicPartition| {
            Some(at_destination.get(group)?.offsets.get(name)?.offset)
        };
        for (group, mut offsets) in pending {
            let Some(at_destination) = at_destination.get(&group) else {
                continue;
            };

            // A group that has read records of the destination's own clients keeps its offset.
            offsets.retain(|name, _| {
                let position = of_clients.get(name).zip(destination_offset(&group, name));
                position.is_none_or(|(of_clients, offset)| !of_clients.contains(&offset))
            });

            let current = &at_destination.offsets;
            let repeats = repeats(&offsets, current, &logs);
            stats.repeats = stats.repeats.saturating_add(repeats);

            self.commit_wait
                .delay(&group, &mut offsets, current, &logs, stats);
            let (chosen, ahead) = self.ours.to_commit(&group, &offsets, current, &logs);
            stats.ahead += ahead;

            for (name, commit) in &chosen {
                if destination_offset(&group, name) != Some(commit.offset) {
                    changed.extend(logs.get(name).map(|log| (name.clone(), log.clone())));
                }
            }
            consumer_offsets.insert(group, chosen);
        }

        // A source offset refers to the same record on the destination only if the last mirrored
        // record is identical on both clusters.
        let mismatches = self.same_logs.mismatches(self.context, changed).await;
        consumer_offsets.retain(|group, offsets| {
            offsets.retain(|name, commit| match mismatches.get(name) {
                None => true,
                // The group keeps its committed offset. A group without one gets the log start
                // offset, because it would otherwise reset to the end and skip records.
                Some(Mismatch::Differs) => {
                    let log_start = logs.get(name).map_or(0, |log| *log.start());
                    *commit = commit_of(log_start);
                    destination_offset(group, name).is_none()
                }
                // The logs could not be compared. Lowering the offset only repeats records, but
                // raising it could skip some, so that waits for a later round.
                Some(Mismatch::Unknown) => {
                    let rises =
                        destination_offset(group, name).is_some_and(|at| at < commit.offset);
                    if rises {
                        let message = format!(
                            "{name}: the last mirrored record cannot be read on both clusters"
                        );
                        stats.note_retriable(message);
                    }
                    !rises
                }
            });
            !offsets.is_empty()
        });
        consumer_offsets
    }

    /// Drops the offsets of groups with members on the destination, so that the state topic does
    /// not list them as committed by truemirror. If a broker does not list its groups, the offsets
    /// are kept, and the broker rejects them if the group has members.
    async fn leave_out_active(
        &self,
        consumer_offsets: &mut OffsetsByGroup,
        stats: &mut RoundStats,
    ) {
        let at_destination = self.at_destination;
        let brokers = consumer_offsets
            .keys()
            .filter_map(|group| at_destination.get(group));
        let brokers: BTreeSet<BrokerId> = brokers
            .map(|at_destination| at_destination.coordinator)
            .collect();
        let listed = read::list_destination(self.context, brokers.into_iter()).await;

        for (group, has_members) in listed.into_iter().flatten().flatten() {
            if has_members && let Some(offsets) = consumer_offsets.remove(&group) {
                stats.has_members(
                    self.context.destination.name(),
                    &group,
                    &offsets,
                    at_destination.get(&group),
                );
            }
        }
    }
}
