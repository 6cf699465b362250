//! Lookups that need the state topics of both clusters of a pair. `here` is the destination's state
//! topic and `there` the source's. Both are already in memory, so no requests are sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_config::TopicFilter;
use truemirror_domain::failback::pair_words::Names;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::state_topic::commands::{Commands, Scope};
use truemirror_domain::state_topic::notes::kinds;
use truemirror_domain::state_topic::switch::SwitchValue;
use truemirror_domain::state_topic::values::TopicValue;

use super::model::ReadModel;

/// Both state topics, as one mirror of a pair sees them.
#[derive(Clone, Copy, Debug)]
pub struct PairRecords<'p> {
    pub names: &'p Names,
    /// Whether the source's state topic is readable, and what it says about the opposite mirror.
    pub link: Link,
    /// The state topic of the destination.
    pub(super) here: &'p ReadModel,
    /// The state topic of the source, if it is readable and belongs to this pair.
    pub there: Option<&'p ReadModel>,
}

impl<'p> PairRecords<'p> {
    pub fn new(
        names: &'p Names,
        link: Link,
        here: &'p ReadModel,
        there: Option<&'p ReadModel>,
    ) -> Self {
        let counts = !matches!(link, Link::Unreadable | Link::OtherCluster);
        Self {
            names,
            link,
            here,
            there: there.filter(|_| counts),
        }
    }

    /// Tells the operator how to start these topics on one of the two mirrors, or what to fix
    /// first.
    pub fn start_step(self, mirror: &Arc<str>, topics: &[Arc<str>]) -> String {
        const THEN: &str = "and then follow truemirror status";

        let (names, link_without_source) = if *mirror == self.names.mirror {
            (self.names.clone(), Link::Unreadable)
        } else {
            (self.names.reversed(), Link::OtherCluster)
        };
        let Names {
            pair: opposite,
            source,
            destination,
            ..
        } = &names;
        if self.link == link_without_source {
            return format!(
                "allow truemirror at {destination} to read the state topic on {source}, {THEN}"
            );
        }

        let is_in_turn = |name: &Arc<str>| {
            let record = self
                .states_of(opposite)
                .and_then(|states| states.topic(opposite, name));
            record.is_some_and(|record| record.is_unfinished() || record.claim.is_some())
        };
        if topics.iter().any(is_in_turn) {
            return format!("wait until mirroring to {source} has stopped, {THEN}");
        }

        let filter = self.recorded_filter(mirror);
        let is_refused = |name: &&Arc<str>| filter.as_ref().is_some_and(|only| !only.matches(name));
        let refused: Vec<_> = topics.iter().filter(is_refused).cloned().collect();
        if !refused.is_empty() {
            let refused = refused.join(", ");
            return format!("add {refused} to mirror.topics at {destination}, {THEN}");
        }

        let topics = topics.join(",");
        let start = format!("truemirror start --mirror {mirror} --topics {topics}");
        format!("run {start} --dry-run\nand then {start}")
    }

    /// The state topic that has the records of `mirror`, which is one of the two. `None` if that is
    /// the source's state topic, and it is unreadable or belongs to another pair.
    fn states_of(self, mirror: &Arc<str>) -> Option<&'p ReadModel> {
        if *mirror == self.names.mirror {
            Some(self.here)
        } else {
            self.there
        }
    }

    /// The topic filter that one of the two mirrors has last stored in its state topic. Older
    /// versions store none.
    pub fn recorded_filter(self, mirror: &Arc<str>) -> Option<TopicFilter> {
        let states = self.states_of(mirror)?;
        let selection = states.mirror_note::<kinds::Selection>(mirror)?;

        let mut filter = TopicFilter::default();
        for pattern in &selection.include {
            filter.include.push(pattern).ok()?;
        }
        for pattern in &selection.exclude {
            filter.exclude.push(pattern).ok()?;
        }
        Some(filter)
    }

    /// The command records of the source's site.
    pub fn their_commands(self) -> BTreeMap<Scope, Commands> {
        self.there
            .map_or_else(BTreeMap::new, |there| there.commands(&self.names.pair))
    }

    /// The opposite mirror's switch while it is running. One that a command at this site has
    /// overtaken does not count, because it can only be aborted.
    pub fn their_running_switch(self) -> Option<Arc<SwitchValue>> {
        let switch = self.there?.switch(&self.names.pair)?;
        let is_overtaken = || {
            !switch.step.has_stopped_topics()
                && switch.is_overtaken_by(&self.here.commands(&self.names.mirror))
        };
        (!switch.step.is_over() && !is_overtaken()).then_some(switch)
    }

    /// The state records of the opposite mirror's topics.
    pub fn their_topics(self) -> BTreeMap<Arc<str>, TopicValue> {
        self.there
            .map_or_else(BTreeMap::new, |there| there.topics(&self.names.pair))
    }
}
