//! Tells whether a one-way mirror needs an operator's approval to repair a topic, that is, to
//! remove records that exist only on the destination. Also reads the log end offsets up to which an
//! approval is valid. The approval itself is granted elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_domain::topics::kept_copy::DestinationUse;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::current_offsets;

use super::earlier::Earlier;
use super::handle::Handle;
use super::model::ReadModel;

/// Kept short, because an operator's command is waiting for the result.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

impl ReadModel {
    /// Returns, for each topic, the partitions whose repair waits for an operator.
    pub fn waiting_repairs(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, Vec<i32>> {
        let waiting =
            self.pick_partitions(mirror, |value| value.is_repair_given_up().then_some(()));

        let mut by_topic: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for name in waiting.into_keys().map(|key| key.partition) {
            by_topic.entry(name.topic).or_default().push(name.partition);
        }
        by_topic
    }

    /// True if a switch or a failover has moved applications to the destination. Topics that became
    /// writable only because the mirror no longer selects them do not count. They have no state
    /// record of a switch or failover, and no `source_watch`, which looks for producers left on the
    /// source.
    pub fn has_moved_topics(&self, mirror: &Arc<str>) -> bool {
        let watched =
            self.pick_topics(mirror, |record| record.source_watch.is_some().then_some(()));
        let mut finished = self.finished(mirror).topics;
        finished.retain(|_, active| *active == Side::Destination);

        watched
            .into_keys()
            .chain(finished.into_keys())
            .chain(self.noted_topics(NoteKind::Stop, mirror))
            .chain(self.noted_topics(NoteKind::Switched, mirror))
            .any(|topic| !is_of_drill(&topic))
    }

    /// How much of the destination of a one-way mirror belongs to applications.
    pub fn destination_use(&self, mirror: &Arc<str>) -> DestinationUse {
        let moved_with_all =
            self.pick_topics(mirror, |record| record.stopped_with_all.then_some(()));

        if !self.has_moved_topics(mirror) {
            DestinationUse::Standby
        } else if moved_with_all.is_empty() {
            DestinationUse::SomeTopics
        } else {
            DestinationUse::Active
        }
    }
}

impl Earlier<'_> {
    /// True if a one-way mirror may remove records of this topic only with an operator's approval,
    /// because applications may have written them. That is so if:
    ///
    /// - a planned switch has moved this topic away from the mirror's destination,
    /// - a switch or failover has moved applications to the destination, or
    /// - applications have used the destination earlier, and may have created this topic there.
    ///
    /// Otherwise the `on_divergence` setting approves every repair.
    pub fn needs_approval(&self, topic: &Arc<str>) -> bool {
        let reverses_switch = self.there.is_some_and(|(there, destination_id)| {
            let mut mirrors = there.mirrors().into_keys();
            mirrors.any(|mirror| {
                there.is_of(&mirror, destination_id) && there.is_switched(&mirror, topic)
            })
        });

        let may_be_of_applications =
            self.have_applications_used_destination() && !self.has_been_mirrored(topic);

        reverses_switch || self.here.has_moved_topics(self.mirror) || may_be_of_applications
    }

    /// `start` and `delete` both erase the state records of a switch or failover. `start` leaves a
    /// note in their place, and `delete` a state record for each stopped topic.
    fn have_applications_used_destination(&self) -> bool {
        let taken_back = self.here.note(&NoteKind::TakenBack.of_mirror(self.mirror));
        let stopped_before_deletion = self.here.topics_of_deleted_mirror(self.mirror);

        taken_back.is_some()
            || stopped_before_deletion
                .keys()
                .any(|name| !is_of_drill(name))
    }

    /// True if the logs of all partitions were equal at some time. The topic's own state record is
    /// no proof, because one matching partition is enough for that, even an empty one.
    fn has_been_mirrored(&self, topic: &Arc<str>) -> bool {
        if !self.here.stopped_topics(topic).is_empty() {
            return true;
        }

        let record = self.here.topic(self.mirror, topic).unwrap_or_default();
        (0..record.first_partitions.unwrap_or(1)).all(|index| {
            let partition = MirrorPartition::new(self.mirror, topic, index);
            self.here.history(&partition).is_some()
        })
    }
}

impl Handle {
    /// The log end offsets of these topics on the destination, including records that are not yet
    /// replicated. A topic is omitted unless all of its leaders respond in time.
    pub async fn read_log_ends(&self, topics: &[Arc<str>]) -> BTreeMap<Arc<str>, LogOffsets> {
        let Some(location) = self.location.as_ref().filter(|_| !topics.is_empty()) else {
            return BTreeMap::new();
        };

        let reading = current_offsets(&location.cluster, topics, OffsetKind::LogEnd);
        let ends = timeout(READ_TIMEOUT, Box::pin(reading)).await;
        ends.ok().and_then(Result::ok).unwrap_or_default()
    }
}
