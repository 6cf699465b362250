//! Records in the state topic that a topic is to be stopped. If the source has a new topic or new
//! partitions (an `Addition`), the stop first waits for them to be copied. The caller decides how
//! long.

use std::sync::Arc;

use super::{Draft, Refusal, TopicChange};
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Addition, Raise, TopicValue};

/// The options of a stop request that apply to each of its topics.
#[derive(Clone, Copy, Debug)]
pub struct StopOptions {
    /// The end offset of the state topic partition when the sender checked the request. If the
    /// topic's state has changed since, the request is rejected.
    pub seen_offset: Option<i64>,
    pub dry_run: bool,
    /// The request is for all topics of the mirror.
    pub is_for_all: bool,
    /// Raises the leader epochs above those of the source before the topic is writable.
    pub raise_epochs: bool,
}

impl Draft<'_> {
    /// Stops a topic. With [`Addition::Topic`], the topic is new and needs no state record yet. The
    /// stop of a paused topic does not wait for new partitions, because nothing more is mirrored
    /// into it.
    pub fn stop_topic(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        addition: Option<Addition>,
        options: StopOptions,
    ) -> Result<(), Refusal> {
        self.refuse_finished(mirror, topic)?;

        let is_active = self.mirror(mirror).is_some_and(|mirror| !mirror.deleting);
        let (old, stop_adds) = match self.topic(mirror, topic) {
            None if addition == Some(Addition::Topic) && is_active => {
                (TopicValue::default(), addition)
            }
            recorded => {
                self.would_change_topic(mirror, topic, TopicChange::Stop, options.seen_offset)?;
                let old = recorded.cloned().unwrap_or_default();
                let adds_partitions = addition.is_some() && old.is_copied();
                (old, adds_partitions.then_some(Addition::Partitions))
            }
        };

        if !options.dry_run && old.desired != DesiredState::Stopped {
            let mut new = TopicValue {
                desired: DesiredState::Stopped,
                stop_adds,
                stopped_with_all: options.is_for_all,
                ..old
            };
            if options.raise_epochs {
                new.leader_epochs.raise = Raise::Wanted;
            }
            self.put_topic(mirror, topic, new);
        }
        Ok(())
    }

    /// Lets a stop that was waiting for a new topic or new partitions proceed. `exists` says that
    /// the mirror has created the destination topic, or accepted an existing one. Otherwise the
    /// state record of a new topic is removed, because there is nothing to stop.
    pub fn end_additions(&mut self, mirror: &Arc<str>, topic: &Arc<str>, exists: bool) {
        match self.topic(mirror, topic).and_then(|old| old.stop_adds) {
            Some(Addition::Topic) if !exists => self.forget_topic(mirror, topic),
            Some(_) | None => self.update_topic(mirror, topic, |new| new.stop_adds = None),
        }
    }

    /// Stores a topic that has no state record as stopped, which leaves it to the clients of the
    /// destination. Does so only if all other topics of the mirror are stopped, and returns true if
    /// it did.
    pub fn leave_topic(&mut self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        let is_stopped = |value: &TopicValue| value.desired == DesiredState::Stopped;
        let mut names = self.shard.topics_of(mirror).map(|(name, _)| name);
        let is_left_to_clients = self.topic(mirror, topic).is_none()
            && self.mirror(mirror).is_some_and(|mirror| !mirror.deleting)
            && names.all(|name| {
                self.topic(mirror, name).is_none_or(is_stopped) || self.is_unmirrored(mirror, name)
            });

        if is_left_to_clients {
            let stopped = TopicValue {
                desired: DesiredState::Stopped,
                ..TopicValue::default()
            };
            self.put_topic(mirror, topic, stopped);
        }
        is_left_to_clients
    }

    /// True if the mirror has a stopped topic whose name matches `fits`, in the log or in this
    /// draft.
    pub fn has_stopped_topic(&self, mirror: &Arc<str>, fits: impl Fn(&str) -> bool) -> bool {
        self.topic_names(mirror).any(|name| {
            let topic = self.topic(mirror, name);
            topic.is_some_and(|topic| topic.desired == DesiredState::Stopped) && fits(name)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::Shard;

    const NOW: StopOptions = StopOptions {
        seen_offset: None,
        dry_run: false,
        is_for_all: false,
        raise_epochs: false,
    };

    fn held() -> TopicValue {
        TopicValue {
            restored_configs: vec![("retention.ms".into(), None)],
            ..TopicValue::default()
        }
    }

    #[test]
    fn a_new_source_topic_found_during_a_failover_stays_recorded_only_if_it_was_mirrored() {
        let shard = Shard::default();
        let m = Arc::from("m");
        let t = Arc::from("t");
        for is_copied in [true, false] {
            let mut draft = Draft::new(&shard);
            draft.remember_mirror(&m, &"source".into(), false, 1);
            let unlisted = draft.stop_topic(&m, &t, None, NOW);
            assert_eq!(unlisted, Err(Refusal::UnknownTopic));
            let adds = Some(Addition::Topic);
            let dry_run = StopOptions {
                dry_run: true,
                ..NOW
            };
            draft.stop_topic(&m, &t, adds, dry_run).unwrap();
            assert_eq!(draft.topic(&m, &t), None);
            draft.stop_topic(&m, &t, adds, NOW).unwrap();
            if is_copied {
                draft.remember_topic(&m, &t, held());
            }
            let waiting = draft.topic(&m, &t).unwrap();
            assert!(waiting.is_unfinished() && !waiting.is_to_be_given_back());
            draft.end_additions(&m, &t, is_copied);
            let ended = draft.topic(&m, &t).map(TopicValue::is_to_be_given_back);
            assert_eq!(ended, is_copied.then_some(true));
        }
    }

    #[test]
    fn a_topic_counts_as_stopped_until_its_mirroring_is_started_again() {
        let mut shard = Shard::default();
        let m = Arc::from("m");
        let t = Arc::from("t");
        let mut draft = Draft::new(&shard);
        draft.remember_mirror(&m, &"source".into(), false, 1);
        assert!(draft.leave_topic(&m, &t));
        assert!(draft.has_stopped_topic(&m, |name| name == "t"));
        assert!(!draft.has_stopped_topic(&m, |name| name != "t"));
        assert!(!draft.has_stopped_topic(&"other".into(), |_| true));
        for (offset, record) in (0..).zip(draft.finish()) {
            shard.apply(offset, record);
        }
        let mut draft = Draft::new(&shard);
        assert!(draft.has_stopped_topic(&m, |_| true));
        draft
            .change_topic(&m, &t, TopicChange::Start, None)
            .unwrap();
        assert!(!draft.has_stopped_topic(&m, |_| true));
    }

    #[test]
    fn a_failover_does_not_wait_for_new_partitions_after_mirroring_was_restarted_or_paused() {
        let shard = Shard::default();
        let m = Arc::from("m");
        let t = Arc::from("t");
        let adds = Some(Addition::Partitions);
        let mut draft = Draft::new(&shard);
        draft.remember_topic(&m, &t, held());
        draft.stop_topic(&m, &t, adds, NOW).unwrap();
        assert_eq!(draft.topic(&m, &t).unwrap().stop_adds, adds);
        for change in [TopicChange::Start, TopicChange::Pause] {
            draft.change_topic(&m, &t, change, None).unwrap();
            assert_eq!(draft.topic(&m, &t).unwrap().stop_adds, None);
        }
        draft.stop_topic(&m, &t, adds, NOW).unwrap();
        assert_eq!(draft.topic(&m, &t).unwrap().stop_adds, None);
    }
}
