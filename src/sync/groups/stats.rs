//! Collects the results of one round of consumer offset sync: counters for the log and the metrics,
//! and the most serious error, which becomes the outcome of the round.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;

use tracing::debug;
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::listing::IncompleteListing;
use truemirror_kafka::consumer_groups::offsets::{
    BrokerGroups, GroupCallError, is_retriable_group_error,
};
use truemirror_wire::error_code::ErrorCode;

use super::offsets::{DestinationGroup, Offsets};
use crate::jobs::RoundError;

/// The results of one round.
#[derive(Debug, Default)]
pub(super) struct RoundStats {
    /// Groups of the source with offsets in the copied partitions.
    pub(super) groups: usize,
    /// Groups of a kind whose offsets truemirror does not copy.
    pub(super) others: usize,
    pub(super) committed: u64,
    /// Groups with members at the destination.
    pub(super) active: u64,
    /// Groups with a pending transactional offset commit on the source.
    pub(super) unstable: u64,
    /// Offsets that are higher at the destination because another client committed them.
    pub(super) ahead: u64,
    /// The number of records that groups would have reprocessed after a failover before this round.
    pub(super) repeats: i64,
    /// True if the round skips an offset, for example because its partition is PAUSED, or its group
    /// has members on the destination.
    pub(super) has_unsynced_offsets: bool,
    /// In the round of a switch: true if a group's offset or a log start offset is higher on the
    /// destination.
    pub(super) may_skip: bool,
    /// In the round of a switch: a warning about groups whose offsets may end up outside the log.
    pub(super) warning: Option<String>,
    pub(super) failed: u64,
    /// The groups for which a group or topic permission is missing.
    pub(super) denied: BTreeSet<Arc<str>>,
    /// The groups whose offsets the round has not found equal on both clusters.
    pub(super) unequal: BTreeSet<Arc<str>>,
    /// For each topic outside the mirror that synced groups read: one of these groups.
    pub(super) other_inputs: BTreeMap<Arc<str>, Arc<str>>,
    /// Why an offset waits for a later round, if that is not an error.
    pub(super) deferred: Option<String>,
    /// The first error of the most persistent kind.
    failure: Option<Failure>,
    /// The first request without a response.
    unreached: Option<String>,
}

#[derive(Debug)]
struct Failure {
    message: String,
    end: FailureEnd,
}

/// What resolves an error. Later variants are more persistent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FailureEnd {
    Retry,
    /// The members of a group leave, or the sessions of dead members time out.
    MembersLeave,
    Operator,
}

impl FailureEnd {
    fn of(code: ErrorCode) -> Self {
        if is_retriable_group_error(code) {
            Self::Retry
        } else {
            Self::Operator
        }
    }
}

impl RoundStats {
    /// Counts a broker's error about one group.
    pub(super) fn of_group(&mut self, cluster: &Cluster, group: &str, what: &str, code: ErrorCode) {
        if matches!(
            code,
            ErrorCode::GROUP_AUTHORIZATION_FAILED | ErrorCode::TOPIC_AUTHORIZATION_FAILED
        ) {
            self.denied.insert(group.into());
        }

        let operation = match cluster.side() {
            Side::Source => "Describe",
            Side::Destination => "Read",
        };
        let remedy = match code {
            ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                format!(
                    "; {}",
                    cluster.tools().remedy(&[operation], &["--group", group])
                )
            }
            ErrorCode::GROUP_ID_NOT_FOUND if cluster.side() == Side::Destination => {
                "; a share group needs Kafka 4.2 on the destination: upgrade it, or add the group to \
                 mirror.groups.exclude".to_owned()
            }
            _ => String::new(),
        };
        self.note(Failure {
            message: format!("{what}: {code}{remedy}"),
            end: FailureEnd::of(code),
        });
    }

    /// Counts a group whose `consumer_offsets` cannot be applied, because it has members on the destination.
    /// If it is behind those offsets, it would process records twice after a switch.
    pub(super) fn has_members(
        &mut self,
        destination: &str,
        group: &str,
        consumer_offsets: &Offsets,
        at_destination: Option<&DestinationGroup>,
    ) {
        self.active += 1;

        let behind = consumer_offsets.iter().find(|(name, commit)| {
            let current =
                at_destination.and_then(|at_destination| at_destination.offsets.get(*name));
            current.is_none_or(|current| current.offset < commit.offset)
        });
        if let Some((name, commit)) = behind {
            self.has_unsynced_offsets = true;
            self.deferred = Some(format!(
                "group {} has active members on {destination}, so offset {} of {name} cannot be \
                 committed; stop its consumers there and wait for their session timeout, or add \
                 the group to mirror.groups.exclude",
                in_prose(group),
                commit.offset
            ));
        }
    }

    /// Adds the number of committed offsets and the errors from a part of the round.
    pub(super) fn add_results(&mut self, part: Self) {
        self.committed += part.committed;
        let failed = self.failed + part.failed;
        if let Some(failure) = part.failure {
            self.note(failure);
        }
        self.unreached = self.unreached.take().or(part.unreached);
        self.failed = failed;
    }

    /// Counts a retriable error.
    pub(super) fn note_retriable(&mut self, message: String) {
        self.note(Failure {
            message,
            end: FailureEnd::Retry,
        });
    }

    /// Counts an error that stays until an operator acts.
    pub(super) fn note_needs_operator(&mut self, message: String) {
        self.note(Failure {
            message,
            end: FailureEnd::Operator,
        });
    }

    /// Counts an error that stays while a group has members at the destination.
    pub(super) fn note_members(&mut self, message: String) {
        self.note(Failure {
            message,
            end: FailureEnd::MembersLeave,
        });
    }

    fn note(&mut self, failure: Failure) {
        self.failed += 1;
        let earlier = self.failure.as_ref();
        if earlier.is_none_or(|earlier| earlier.end < failure.end) {
            self.failure = Some(failure);
        }
    }

    /// Counts a failed request. An unreachable broker is reported elsewhere, once for all jobs.
    pub(super) fn unreached(&mut self, what: &str, error: &GroupCallError) {
        if let GroupCallError::Refused { api, code } = error {
            return self.note(Failure {
                message: format!("{what}: {api}: {code}"),
                end: FailureEnd::of(*code),
            });
        }
        self.without_response(what, error);
    }

    /// Counts a listing that may be missing groups.
    pub(super) fn note_coverage(
        &mut self,
        cluster: &Cluster,
        coverage: &Result<(), IncompleteListing>,
    ) {
        match coverage {
            Ok(()) => {}
            Err(IncompleteListing::CoordinatorsUnknown(error)) => {
                self.unreached("group coordinators", error)
            }
            Err(error) => self.note_retriable(format!("on {}, {error}", cluster.name())),
        }
    }

    /// Notes the brokers and the groups whose offsets could not be read.
    pub(super) fn note_unread_groups(
        &mut self,
        cluster: &Cluster,
        responses: &[(BrokerId, Result<BrokerGroups, GroupCallError>)],
    ) {
        let side = cluster.side();
        for (broker, response) in responses {
            if let Err(error) = response {
                self.unreached(&format!("groups of {side} broker {broker}"), error);
            }
            for (group, offsets) in response.iter().flat_map(|groups| &groups.offsets) {
                if let Err(code) = offsets {
                    let what = format!("group {} on the {side}", in_prose(group));
                    self.of_group(cluster, group, &what, *code);
                }
            }
        }
    }

    pub(super) fn without_response(&mut self, what: &str, error: &(dyn Error + 'static)) {
        self.note_unreached(&format!("{what}: {}", chain(error)));
    }

    pub(super) fn note_unreached(&mut self, what: &str) {
        self.failed += 1;
        self.unreached.get_or_insert_with(|| what.to_owned());
        debug!(what, "consumer offset sync postponed");
    }

    /// The outcome of the round.
    pub(super) fn outcome(&self) -> Result<(), RoundError> {
        self.outcome_if_awaited(FailureEnd::Retry)
    }

    /// Returns the outcome of a round for a planned switch. Here an error due to active group
    /// members is retriable, so that the switch waits for them. A cluster that returns from a
    /// disaster still lists its dead consumers until their sessions time out.
    pub(super) fn outcome_of_switch(&self) -> Result<(), RoundError> {
        self.outcome_if_awaited(FailureEnd::MembersLeave)
    }

    fn outcome_if_awaited(&self, awaited: FailureEnd) -> Result<(), RoundError> {
        match &self.failure {
            Some(failure) if failure.end <= awaited => {
                Err(RoundError::Retriable(failure.message.clone()))
            }
            Some(failure) => Err(RoundError::Failed(failure.message.clone())),
            None => self
                .unreached
                .clone()
                .map(RoundError::Unreached)
                .map_or(Ok(()), Err),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_group_members_fail_a_periodic_sync_but_are_retriable_in_a_planned_switch() {
        let mut stats = RoundStats::default();
        stats.note_retriable("loading".to_owned());
        stats.note_members("members".to_owned());
        assert!(matches!(stats.outcome(), Err(RoundError::Failed(text)) if text == "members"));
        let of_switch = stats.outcome_of_switch();
        assert!(matches!(of_switch, Err(RoundError::Retriable(text)) if text == "members"));

        stats.note_needs_operator("denied".to_owned());
        let of_switch = stats.outcome_of_switch();
        assert!(matches!(of_switch, Err(RoundError::Failed(text)) if text == "denied"));
    }
}
