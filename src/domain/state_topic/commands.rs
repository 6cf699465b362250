//! The record of a site of a pair about the commands that move clients. Must not compare the
//! records of both sites: `failback::direction` does.
//!
//! A failover must work without the other cluster. So each site writes only its own record, and no
//! common counter orders the commands.

use std::sync::Arc;

use super::state::DesiredState;
use super::values::TopicValue;
use crate::types::TopicId;

/// The topics that a record is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    /// The topics that no mirror has copied and no command has named. A command for all topics
    /// writes this record.
    NewTopics,
    Topic(Arc<str>),
}

/// The record is in the state partition of its mirror, so one append changes it together with the
/// record of the topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommandsKey {
    pub mirror: Arc<str>,
    pub scope: Scope,
}

impl Scope {
    pub fn of(self, mirror: &Arc<str>) -> CommandsKey {
        CommandsKey {
            mirror: Arc::clone(mirror),
            scope: self,
        }
    }
}

/// The last command of this site, and the last command of the other site that this site has
/// accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Commands {
    /// The turn that this record belongs to. Version 0.3.0 begins turns without this record, and so
    /// outdates it.
    pub turn: i32,
    /// The topic at this cluster; all zero for new topics, and if it is not known.
    pub topic_id: TopicId,
    /// The command by which clients use this cluster. `None` while this cluster is the standby.
    pub own: Option<Promotion>,
    /// The [time](Promotion::time_ms) of the other site's accepted command.
    pub seen_ms: Option<i64>,
    /// The copy has had its held configs in this turn. So their loss can be a [release by
    /// hand](crate::failback::release).
    pub was_held: bool,
    /// Somebody has made the copy writable without truemirror. No later command at this site
    /// chooses a side.
    pub is_released: bool,
    /// See [`Self::generation`]. 0 in the records of version 0.5.0 and earlier.
    pub stored_generation: i64,
}

impl Commands {
    /// The rank of the last choice of a cluster that this site knows. A command, or the `start`
    /// that ends a conflict, outranks all that its site knows. It is also at least its time in
    /// milliseconds, which orders it after commands that a split or a lost state topic hides.
    pub fn generation(&self) -> i64 {
        let seen_ms = self.seen_ms.unwrap_or(0);
        let by_times = match self.own {
            Some(own) => own.time_ms.max(seen_ms.saturating_add(1)),
            None => seen_ms,
        };
        by_times.max(self.stored_generation)
    }

    /// The same record with at least this generation.
    pub fn raised_to(self, generation: i64) -> Self {
        Self {
            stored_generation: self.generation().max(generation),
            ..self
        }
    }

    /// True if the mirror with this `record` still copies in the turn in which it has set the held
    /// configs.
    pub fn holds(&self, record: &TopicValue) -> bool {
        self.was_held && self.turn == record.turn && record.desired != DesiredState::Stopped
    }
}

/// 0 if there is no record.
pub(crate) fn highest_generation(records: impl IntoIterator<Item = Option<Commands>>) -> i64 {
    let generations = records.into_iter().flatten().map(|one| one.generation());
    generations.max().unwrap_or(0)
}

/// A command that has sent clients to this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Promotion {
    /// Milliseconds since 1970. Each command of a site has a later time than its predecessor, so
    /// the time also identifies it. The times of different sites are never compared.
    pub time_ms: i64,
    pub cause: PromotionCause,
    /// From this turn on, each stop at the other site is known to be later than this command.
    /// Version 0.3.0 records only turns.
    pub later_turn: Option<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PromotionCause {
    Switch,
    /// `failover`, `stop` or `promote`.
    Failover,
    /// A failover of a topic that a switch or a release had made writable already. It has moved no
    /// client, so it gives no [permit](super::permit::Permit).
    NeedlessFailover,
    /// truemirror has found a copy that was released by hand.
    Release,
}
