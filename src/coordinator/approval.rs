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
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::current_offsets;
use truemirror_wire::reason_text::is_repair_given_up;

use super::earlier::Earlier;
use super::handle::Handle;
use super::model::ReadModel;

/// Kept short, because an operator's command is waiting for the result.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

impl ReadModel {
    /// Returns, for each topic, the partitions whose repair waits for an operator.
    #[doc(hidden)]
    pub fn waiting_repairs(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, Vec<i32>> {
        let waiting = self.pick_partitions(mirror, |value| is_repair_given_up(value).then_some(()));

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
    #[doc(hidden)]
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
}

impl Earlier<'_> {
    /// True if a one-way mirror may remove records of this topic only with an operator's approval,
    /// because applications may have written them. That is so if:
    ///
    /// - a planned switch has moved this topic away from the mirror's destination,
    /// - an operator has restarted mirroring of other topics while applications were using the
    ///   destination, or
    /// - a switch or failover has moved applications to the destination.
    ///
    /// Otherwise the `on_divergence` setting approves every repair.
    #[doc(hidden)]
    pub fn needs_approval(&self, topic: &Arc<str>) -> bool {
        let reverses_switch = self.there.is_some_and(|(there, destination_id)| {
            let mut mirrors = there.mirrors().into_keys();
            mirrors.any(|mirror| {
                there.is_of(&mirror, destination_id) && there.is_switched(&mirror, topic)
            })
        });

        // `TakenBack` means that an operator ran `start` while applications were using the
        // destination. That command shows which records its topics would lose, and stores a state
        // record for each of them. So the operator has never seen the losses of a topic without
        // such a record.
        let taken_back = self.here.note(&NoteKind::TakenBack.of_mirror(self.mirror));
        let was_never_shown = taken_back.is_some() && self.here.topic(self.mirror, topic).is_none();

        reverses_switch || was_never_shown || self.here.has_moved_topics(self.mirror)
    }
}

impl Handle {
    /// The log end offsets of these topics on the destination, including records that are not yet
    /// replicated. A topic is omitted unless all of its leaders respond in time.
    #[doc(hidden)]
    pub async fn read_log_ends(&self, topics: &[Arc<str>]) -> BTreeMap<Arc<str>, LogOffsets> {
        let Some(location) = self.location.as_ref().filter(|_| !topics.is_empty()) else {
            return BTreeMap::new();
        };

        let reading = current_offsets(&location.cluster, topics, OffsetKind::LogEnd);
        let ends = timeout(READ_TIMEOUT, Box::pin(reading)).await;
        ends.ok().and_then(Result::ok).unwrap_or_default()
    }
}
