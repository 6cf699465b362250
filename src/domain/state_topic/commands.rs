//! The state topic record in which each site of a pair of mirrors stores its last switch or
//! failover command, and the last one it accepted from the other site. `failback::direction`
//! compares both records to find the active cluster. A *turn* is one period of mirroring a topic in
//! one direction.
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
    /// The id of the topic on this cluster; all zero for new topics, or if it is unknown.
    pub topic_id: TopicId,
    /// The command that made this cluster active. `None` while it is the standby.
    pub own: Option<Promotion>,
    /// The [time](Promotion::time_ms) of the other site's accepted command.
    pub seen_ms: Option<i64>,
    /// The config overrides were applied to the copy in this turn. So if they disappear, that can
    /// be a [manual release](crate::failback::release).
    pub was_held: bool,
    /// Somebody has made the copy writable without truemirror. No later command at this site
    /// chooses a side.
    pub is_released: bool,
    /// See [`Self::generation`]. 0 in the records of version 0.5.0 and earlier.
    pub stored_generation: i64,
}

impl Commands {
    /// Orders the choices of the active cluster. A command, or the `start` that ends a conflict,
    /// gets a higher generation than any that its site knows. The generation is also at least the
    /// command's time in milliseconds, which orders it after commands hidden by a network partition
    /// or a lost state topic.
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

    /// True if the mirror with this `record` is still in the turn in which it applied the config
    /// overrides.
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
    /// A failover of a topic that a switch or a manual release had already made writable. It moved
    /// no client, so it grants no [permit](super::permit::RepairPermit).
    NeedlessFailover,
    /// truemirror has found a copy that was made writable manually.
    Release,
}
