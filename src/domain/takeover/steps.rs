//! Chooses the next step of a takeover: joining a partition's replicas, leading it, or handing it
//! back to the real brokers. The step depends only on the current replicas and ISR, so it is also
//! right after a crash.

use thiserror::Error;

use crate::types::BrokerId;

/// The replicas of a partition, as the cluster shows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShownReplicas<'a> {
    /// The brokers that have a replica, the preferred leader first.
    pub replicas: &'a [BrokerId],
    /// The replicas that are in sync.
    pub isr: &'a [BrokerId],
}

/// The goal of the takeover for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// Lead it, to truncate or extend its log.
    Cut,
    /// Give it back to the real brokers: its log has been changed, something went wrong, or an
    /// earlier truemirror process left its takeover incomplete.
    Return,
}

/// What a takeover does next with a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TakeoverStep {
    /// Reassign the partition to these brokers, with truemirror as the first. truemirror must be a
    /// fenced broker at this point. An unfenced one would become the leader of new partitions
    /// unless it is cordoned, and Kafka does not add a cordoned broker to a partition.
    Assign(Vec<BrokerId>),
    /// Have the controller unfence truemirror. If the cluster supports it, the same heartbeat
    /// cordons truemirror, so that it gets no new partitions.
    Unfence,
    /// Fetch at the end of the log until the leader adds truemirror to the ISR.
    Follow,
    /// Have truemirror elected as the preferred leader, and wait until all followers have changed
    /// their logs.
    Lead,
    /// Stop serving the partition, then make these brokers the replicas.
    Return(Vec<BrokerId>),
    /// Like `Return`, while truemirror is not in the ISR. The reassignment that adds truemirror may
    /// be pending, and must be cancelled first.
    Cancel(Vec<BrokerId>),
    /// Have the controller fence truemirror, so that a real broker leads. This is needed when a
    /// real broker is out of sync, which blocks a reassignment. Nothing is lost, because truemirror
    /// has no record that exists only there.
    Fence,
    /// Elect a real broker in an unclean election, because only truemirror is in sync. Each real
    /// broker was in sync when truemirror joined, and no record of a client was replicated since
    /// then. So each has all records that were acknowledged.
    Revive,
    /// Nothing is left to do: only real brokers are replicas of the partition.
    Done,
    /// Wait: truemirror stays in the list of replicas until this broker is in sync again. Kafka
    /// completes a reassignment only when all remaining replicas are in sync.
    Incomplete(BrokerId),
    /// Stop, and give the partition back.
    GiveUp(AbortReason),
}

/// Why a takeover stops before the log is changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AbortReason {
    /// A real replica is not in the ISR.
    #[error("broker {broker} is not in sync")]
    NotInSync {
        /// Its broker.
        broker: BrokerId,
    },
    /// Somebody has changed the replicas meanwhile.
    #[error("the replicas were changed outside truemirror")]
    Removed,
}

/// The next step for a partition. `own_id` is truemirror's broker id.
pub fn next(own_id: BrokerId, is_fenced: bool, shown: ShownReplicas<'_>, aim: Aim) -> TakeoverStep {
    let mut real_replicas = shown.replicas.to_vec();
    real_replicas.retain(|id| *id != own_id);
    let is_replica = shown.replicas.contains(&own_id);
    let is_in_sync = shown.isr.contains(&own_id);
    let out_of_sync = real_replicas
        .iter()
        .find(|id| !shown.isr.contains(id))
        .copied();
    let has_real_in_sync = shown.isr.iter().any(|id| *id != own_id);

    // A real replica has dropped out of the ISR. If the takeover continued, truemirror could end up
    // as the only replica in sync.
    if aim == Aim::Cut
        && let Some(broker) = out_of_sync
    {
        return TakeoverStep::GiveUp(AbortReason::NotInSync { broker });
    }

    match aim {
        Aim::Return if !is_replica => TakeoverStep::Done,
        Aim::Return if out_of_sync.is_some() && !is_fenced => TakeoverStep::Fence,
        Aim::Return if is_in_sync && !has_real_in_sync => TakeoverStep::Revive,
        Aim::Return if is_in_sync => TakeoverStep::Return(real_replicas),
        Aim::Return => out_of_sync.map_or(
            TakeoverStep::Cancel(real_replicas),
            TakeoverStep::Incomplete,
        ),

        Aim::Cut if !is_replica && is_fenced => {
            real_replicas.insert(0, own_id);
            TakeoverStep::Assign(real_replicas)
        }
        Aim::Cut if !is_replica => TakeoverStep::GiveUp(AbortReason::Removed),
        Aim::Cut if is_fenced => TakeoverStep::Unfence,
        Aim::Cut if !is_in_sync => TakeoverStep::Follow,
        Aim::Cut => TakeoverStep::Lead,
    }
}

/// Returns the step for a partition with an empty ISR. Kafka waits for an `eligible` leader replica
/// (KIP-966), or else for the `last_known` leader. If that is a real broker, truemirror waits too,
/// because clients may have written records that only this broker has. `None` if the cluster names
/// no broker.
pub fn without_isr(
    own_id: BrokerId,
    eligible: &[BrokerId],
    last_known: &[BrokerId],
) -> Option<TakeoverStep> {
    let with_all_records = if eligible.is_empty() {
        last_known
    } else {
        eligible
    };
    match with_all_records.iter().find(|id| **id != own_id) {
        Some(broker) => Some(TakeoverStep::Incomplete(*broker)),
        None => with_all_records
            .contains(&own_id)
            .then_some(TakeoverStep::Revive),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// (truemirror is fenced, replicas, ISR, aim, expected step)
    type Row = (bool, &'static [i32], &'static [i32], Aim, TakeoverStep);

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    #[test]
    fn the_next_step_of_joining_a_partition_as_a_broker_follows_from_its_replicas_and_isr() {
        use Aim::{Cut, Return};
        let out_of_sync = |id| {
            TakeoverStep::GiveUp(AbortReason::NotInSync {
                broker: BrokerId(id),
            })
        };
        let real_replicas = || ids(&[1, 2, 3]);
        let table: [Row; 17] = [
            (
                true,
                &[1, 2, 3],
                &[1, 2, 3],
                Cut,
                TakeoverStep::Assign(ids(&[9, 1, 2, 3])),
            ),
            (true, &[9, 1, 2, 3], &[1, 2, 3], Cut, TakeoverStep::Unfence),
            (false, &[9, 1, 2, 3], &[1, 2, 3], Cut, TakeoverStep::Follow),
            (false, &[9, 1, 2, 3], &[1, 2, 3, 9], Cut, TakeoverStep::Lead),
            (
                false,
                &[9, 1, 2, 3],
                &[3, 9, 1, 2],
                Return,
                TakeoverStep::Return(real_replicas()),
            ),
            (false, &[1, 2, 3], &[1, 2, 3], Return, TakeoverStep::Done),
            // A broker is down.
            (true, &[1, 2, 3], &[1, 3], Cut, out_of_sync(2)),
            (false, &[9, 1, 2, 3], &[9, 2, 3], Cut, out_of_sync(1)),
            (
                false,
                &[9, 1, 2, 3],
                &[9, 2, 3],
                Return,
                TakeoverStep::Fence,
            ),
            (
                true,
                &[9, 1, 2, 3],
                &[2, 3],
                Return,
                TakeoverStep::Incomplete(BrokerId(1)),
            ),
            // Somebody else has removed us. While unfenced we never add ourselves.
            (
                false,
                &[1, 2, 3],
                &[1, 2, 3],
                Cut,
                TakeoverStep::GiveUp(AbortReason::Removed),
            ),
            // After a crash, in each state.
            (
                true,
                &[9, 1, 2, 3],
                &[1, 2, 3],
                Return,
                TakeoverStep::Cancel(real_replicas()),
            ),
            (
                true,
                &[9, 1, 2, 3],
                &[9, 1, 2, 3],
                Return,
                TakeoverStep::Return(real_replicas()),
            ),
            (true, &[9, 1, 2, 3], &[9], Return, TakeoverStep::Revive),
            (
                true,
                &[9, 1, 2, 3],
                &[],
                Return,
                TakeoverStep::Incomplete(BrokerId(1)),
            ),
            (false, &[9, 1, 2, 3], &[9], Return, TakeoverStep::Fence),
            (true, &[1, 2, 3], &[1], Return, TakeoverStep::Done),
        ];
        for (fenced, replicas, isr, aim, step) in table {
            let replicas = ids(replicas);
            let isr = ids(isr);
            let shown = ShownReplicas {
                replicas: &replicas,
                isr: &isr,
            };
            let found = next(BrokerId(9), fenced, shown, aim);
            assert_eq!(found, step, "{fenced} {shown:?} {aim:?}");
        }
    }

    #[test]
    fn an_unclean_election_is_used_only_if_truemirror_is_the_only_eligible_leader() {
        let waits = Some(TakeoverStep::Incomplete(BrokerId(2)));
        let table: [(&[i32], &[i32], _); 6] = [
            (&[2], &[2], waits.clone()),
            (&[9, 2], &[9], waits.clone()),
            (&[], &[2], waits),
            (&[9], &[9], Some(TakeoverStep::Revive)),
            (&[], &[9], Some(TakeoverStep::Revive)),
            (&[], &[], None),
        ];
        for (eligible, last_known, step) in table {
            let found = without_isr(BrokerId(9), &ids(eligible), &ids(last_known));
            assert_eq!(found, step, "{eligible:?} {last_known:?}");
        }
    }
}
