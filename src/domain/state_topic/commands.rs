//! The command record, in which each site of a pair stores its last switch or failover, and the
//! last one that it accepted from the other site. `failback::direction` compares both records to
//! find the active cluster.
//!
//! A failover must work without the other cluster. So each site writes only its own record, and no
//! common counter orders the commands.

use std::sync::Arc;

use crate::types::TopicId;

/// The topics that a command record is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    /// The topics that no mirror has copied and no command has named. A command for all topics
    /// writes a record with this scope.
    NewTopics,
    Topic(Arc<str>),
}

/// The key of a command record. The record is in the state topic partition of its mirror, so one
/// append changes it together with the topic's state record.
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
    /// The number of the turn that this record belongs to. Version 0.3.0 begins turns without
    /// updating this record, so a record with an earlier turn than its topic is out of date.
    pub turn: i32,
    /// The id of the topic on this cluster; all zero for new topics, or if it is unknown.
    pub topic_id: TopicId,
    /// The command that made this cluster active. `None` while it is the standby.
    pub own: Option<Promotion>,
    /// The [time](Promotion::time_ms) of the other site's accepted command.
    pub seen_ms: Option<i64>,
    /// truemirror has applied its config overrides to the destination topic in this turn. So if
    /// they disappear, somebody may have [made the topic writable
    /// manually](crate::failback::release).
    pub was_held: bool,
    /// Somebody has made the destination topic writable without truemirror, so clients may write to
    /// both clusters. A later switch or failover at this site keeps the flag, and does not decide
    /// which cluster is active.
    pub is_released: bool,
    /// See [`Self::generation`]. 0 in the records of version 0.5.0 and earlier.
    pub stored_generation: i64,
}

impl Commands {
    /// Returns a number that orders the choices of the active cluster.
    ///
    /// A command gets a higher generation than any that its site knows. So does the `start` with
    /// which an operator chooses a cluster after conflicting commands at both sites. The generation
    /// is also at least the command's time in milliseconds. That orders it after earlier commands
    /// that its site does not know, because of a network partition or a lost state topic.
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
}

/// The highest generation of these command records; 0 if there are none.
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
    /// If the other site stopped mirroring the topic in this turn or a later one, it did so after
    /// this command. This orders the command against those of version 0.3.0, which stores only
    /// turns.
    pub later_turn: Option<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PromotionCause {
    Switch,
    /// `failover`, `stop` or `promote`.
    Failover,
    /// A failover of a topic that was already writable, after a switch or a manual change. It moved
    /// no client, so unlike other failovers it gives no [approval](super::permit::RepairPermit) to
    /// remove the records that only the other cluster has.
    NeedlessFailover,
    /// Not a command: truemirror has found that the destination topic was made writable manually.
    Release,
}
