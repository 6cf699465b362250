//! Determines which mirror owns a destination topic when several mirrors select the same name. It
//! uses only the read model.
//!
//! Clients may write to a topic that a mirror has stopped, so other mirrors must leave it alone.

use std::sync::Arc;

use truemirror_domain::seen::Seen;
use truemirror_domain::side::Side;
use truemirror_domain::standing::{MirrorTopicState, TopicUsage};
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};

use super::ReadModel;

impl ReadModel {
    /// True if the mirror must not start on this new topic, because the mirror has failed over:
    /// `stop --all` has stopped its topics, and the new topic matches the same include pattern as
    /// one of them. A topic that only another pattern selects may start, since it is the next stage
    /// of a migration.
    pub fn defers_new_topic(
        &self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        selects_together: impl Fn(&str, &str) -> bool,
    ) -> bool {
        let first = MirrorPartition::new(mirror, topic, 0);
        if self.topic(mirror, topic).is_some() || self.partition(&first).is_some() {
            return false;
        }

        let topics = self.topics(mirror);
        let is_stopped = |record: &TopicValue| record.desired == DesiredState::Stopped;
        let mut failed_over = topics.iter().filter(|(_, record)| record.stopped_with_all);
        topics.values().all(is_stopped)
            && failed_over.any(|(name, _)| selects_together(name, topic))
    }

    /// Which mirrors have or had this topic, according to this state topic. The caller adds the
    /// facts that it has from elsewhere.
    pub fn topic_usage(&self, mirror: &Arc<str>, topic: &Arc<str>) -> TopicUsage {
        let tenure_of = |mirror: &Arc<str>| {
            let recorded = self.topic(mirror, topic).as_ref().map(MirrorTopicState::of);
            // `truemirror finish` removes the state record of a topic. If the clients stayed on
            // this cluster, the topic still counts as stopped.
            recorded.or_else(|| {
                let note = self.note(&NoteKind::Finished.of(mirror, topic))?;
                (note == Note::Finished(Side::Destination)).then_some(MirrorTopicState::Stopped)
            })
        };
        let others = self.mirrors().into_keys().filter(|other| other != mirror);

        TopicUsage {
            mirror: Arc::clone(mirror),
            own: tenure_of(mirror),
            others: others
                .filter_map(|other| tenure_of(&other).map(|tenure| (other, tenure)))
                .collect(),
            deleted_mirrors: self.stopped_topics(topic),
            copy: Seen::NOT_ASKED,
            reverse_mirror: None,
            on_divergence: None,
        }
    }

    /// Another mirror that has the topic, so that `mirror` must leave it alone. The mirror that
    /// records a topic first gets it. If both have recorded it, the one with the lower name does.
    pub fn rival(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<Arc<str>> {
        self.topic_usage(mirror, topic).rival()
    }
}
