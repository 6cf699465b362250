//! Counts the results of one round about groups, and keeps its most important error. Must not send
//! a request.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;

use tracing::debug;
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::listing::IncompleteListing;
use truemirror_kafka::consumer_groups::offsets::{GroupCallError, is_retriable_group_error};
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
    /// Groups with an open transactional commit at the source.
    pub(super) unstable: u64,
    /// Offsets that are higher at the destination because another client committed them.
    pub(super) ahead: u64,
    /// Offsets that groups have read since the last round.
    pub(super) repeats: i64,
    /// The round leaves out a commit: its partition is PAUSED, for example, or its group has members
    /// on the destination.
    pub(super) has_uncopied_commits: bool,
    pub(super) failed: u64,
    /// The groups for which a group or topic permission is missing.
    pub(super) denied: BTreeSet<Arc<str>>,
    /// The groups whose offsets the round has not found equal on both clusters.
    pub(super) unequal: BTreeSet<Arc<str>>,
    /// For each topic outside the mirror that synced groups read: one of these groups.
    pub(super) other_inputs: BTreeMap<Arc<str>, Arc<str>>,
    /// Why a commit waits for a later round, without an error.
    pub(super) deferred: Option<String>,
    /// The first of the errors that last longest.
    failure: Option<Failure>,
    /// The first request without a response.
    unreached: Option<String>,
}

#[derive(Debug)]
struct Failure {
    message: String,
    end: FailureEnd,
}

/// What ends an error. A later variant lasts longer.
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

    /// Counts a group that cannot get its `commits`, because it has members at the destination. If
    /// it is behind them, it would handle records twice after a switch.
    pub(super) fn has_members(
        &mut self,
        destination: &str,
        group: &str,
        commits: &Offsets,
        at_destination: Option<&DestinationGroup>,
    ) {
        self.active += 1;

        let behind = commits.iter().find(|(name, commit)| {
            let current =
                at_destination.and_then(|at_destination| at_destination.offsets.get(*name));
            current.is_none_or(|current| current.offset < commit.offset)
        });
        if let Some((name, commit)) = behind {
            self.has_uncopied_commits = true;
            self.deferred = Some(format!(
                "group {} has active members on {destination}, so offset {} of {name} cannot be \
                 committed; stop its consumers there and wait for their session timeout, or add \
                 the group to mirror.groups.exclude",
                in_prose(group),
                commit.offset
            ));
        }
    }

    /// Adds the commits and the errors of a part of the round.
    pub(super) fn add_results(&mut self, part: Self) {
        self.committed += part.committed;
        let failed = self.failed + part.failed;
        if let Some(failure) = part.failure {
            self.note(failure);
        }
        self.unreached = self.unreached.take().or(part.unreached);
        self.failed = failed;
    }

    /// Counts an error that a later round may not have.
    pub(super) fn note_retriable(&mut self, message: String) {
        self.note(Failure {
            message,
            end: FailureEnd::Retry,
        });
    }

    /// Counts an error that stays until an operator acts.
    pub(super) fn note_lasting(&mut self, message: String) {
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

    /// Counts a request without a result. The cluster's contact reports an unreachable broker, once
    /// for all jobs.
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

    /// A switch waits for members: a cluster that returns from a disaster still lists its dead
    /// consumers until their sessions time out.
    pub(super) fn outcome_of_switch(&self) -> Result<(), RoundError> {
        self.outcome_if_awaited(FailureEnd::MembersLeave)
    }

    fn outcome_if_awaited(&self, awaited: FailureEnd) -> Result<(), RoundError> {
        match &self.failure {
            Some(failure) if failure.end <= awaited => {
                Err(RoundError::Passing(failure.message.clone()))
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
    fn members_are_an_error_of_the_job_for_which_a_switch_waits() {
        let mut stats = RoundStats::default();
        stats.note_retriable("loading".to_owned());
        stats.note_members("members".to_owned());
        assert!(matches!(stats.outcome(), Err(RoundError::Failed(text)) if text == "members"));
        let of_switch = stats.outcome_of_switch();
        assert!(matches!(of_switch, Err(RoundError::Passing(text)) if text == "members"));

        stats.note_lasting("denied".to_owned());
        let of_switch = stats.outcome_of_switch();
        assert!(matches!(of_switch, Err(RoundError::Failed(text)) if text == "denied"));
    }
}
