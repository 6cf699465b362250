//! The facts about one mirror that all findings need, and their words for topics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::{Pairing, ReadModel};
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::group_records::Ends;

use crate::Inspector;
use crate::clusters::Seen;

/// The most topics that a sentence names, and that a command has.
const NAMED: usize = 5;
pub(crate) const IN_COMMAND: usize = 20;

/// A mirror of either site.
#[derive(Clone, Copy)]
pub(crate) struct Direction<'d> {
    pub(crate) inspector: &'d Inspector,
    pub(crate) mirror: &'d Arc<str>,
    pub(crate) is_local: bool,
    pub(crate) states: &'d ReadModel,
    pub(crate) other_states: Option<&'d ReadModel>,
    pub(crate) pairing: Option<&'d Pairing>,
    /// The plan of a mirror that has a pair.
    pub(crate) plan: Option<&'d Plan>,
    /// The topics that clients may use at both clusters.
    pub(crate) conflicts: &'d BTreeSet<Arc<str>>,
    pub(crate) source: &'d Seen<'d>,
    pub(crate) destination: &'d Seen<'d>,
    /// The topics that clients use at the source.
    pub(crate) active: &'d BTreeSet<Arc<str>>,
    /// The number of topics that clients use at the destination.
    pub(crate) moved: usize,
    pub(crate) patience: Duration,
}

pub(crate) fn in_words(topics: &[Arc<str>]) -> String {
    format!(
        "topic{} {}",
        if topics.len() == 1 { "" } else { "s" },
        abridged(topics, NAMED)
    )
}

/// The value of `--topics`. The next verdict has the command for further topics.
pub(crate) fn in_command(topics: &[Arc<str>]) -> String {
    topics.get(..IN_COMMAND).unwrap_or(topics).join(",")
}

pub(crate) fn sum(ends: &Ends) -> i64 {
    ends.values().copied().fold(0, i64::saturating_add)
}

impl Direction<'_> {
    /// False for a mirror that stands by. The other verdict has the findings about both mirrors.
    pub(crate) fn leads(&self) -> bool {
        !self.active.is_empty() || !self.conflicts.is_empty() || (self.moved == 0 && self.is_local)
    }

    pub(crate) fn command(&self, verb: &str, topics: &[Arc<str>]) -> String {
        format!(
            "truemirror {verb} --mirror {} --topics {}",
            self.mirror,
            in_command(topics)
        )
    }
}
