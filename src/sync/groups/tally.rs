//! Counts the results of one round about groups, and keeps its most important error. Must not ask a cluster.

use std::error::Error;

use tracing::debug;

use crate::domain::error_chain::chain;
use crate::kafka::cluster::Side;
use crate::kafka::group_offsets::{GroupCallError, passes};
use crate::sync::jobs::RoundError;
use crate::sync::rights::grant;
use crate::wire::error_code::ErrorCode;

/// The results of one round.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) groups: usize,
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
    pub(super) failed: u64,
    /// The first error as a message, and whether it passes by itself.
    trouble: Option<(String, bool)>,
}

impl Tally {
    /// Counts a broker's error about one group.
    pub(super) fn of_group(&mut self, side: Side, group: &str, what: &str, code: ErrorCode) {
        let operation = match side {
            Side::Source => "Describe",
            Side::Destination => "Read",
        };
        let remedy = match code {
            ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                format!("; {}", grant(side, operation, &format!("--group {group}")))
            }
            _ => String::new(),
        };
        self.failed(format!("{what}: {code}{remedy}"), passes(code));
    }

    /// Counts an error. An error that does not pass by itself is more important.
    pub(super) fn failed(&mut self, words: String, passes: bool) {
        self.failed += 1;
        let known = self.trouble.as_ref();
        if known.is_none_or(|(_, known)| *known && !passes) {
            self.trouble = Some((words, passes));
        }
    }

    /// Counts a request without a result. The cluster's contact reports an unreachable broker, once for all jobs.
    pub(super) fn unreached(&mut self, what: &str, error: &GroupCallError) {
        if let GroupCallError::Refused { api, code } = error {
            return self.failed(format!("{what}: {api}: {code}"), passes(*code));
        }
        self.unanswered(what, error);
    }

    pub(super) fn unanswered(&mut self, what: &str, error: &(dyn Error + 'static)) {
        self.failed += 1;
        debug!(what, error = %chain(error), "group offsets wait for the next round");
    }

    /// The outcome of the round.
    pub(super) fn outcome(&self) -> Result<(), RoundError> {
        match &self.trouble {
            Some((trouble, true)) => Err(RoundError::Passing(trouble.clone())),
            Some((trouble, false)) => Err(RoundError::Failed(trouble.clone())),
            None if self.failed > 0 => Err(RoundError::Unreached("groups or logs".to_owned())),
            None => Ok(()),
        }
    }
}
