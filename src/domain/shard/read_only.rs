//! With `read_only = "acl"`, truemirror denies Write on a mirrored topic with an ACL. This file
//! records in the state topic which of these ACLs are truemirror's own, so that a switch or
//! failover removes exactly those. The caller creates and deletes the ACLs.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Draft;
use crate::state_topic::values::TopicValue;

impl Draft<'_> {
    /// Stores that the ACLs of these topics are truemirror's, before they are created. Returns the
    /// topics for which that was stored. Skips topics whose mirroring an operator has stopped in
    /// the meantime.
    pub fn own_denials(
        &mut self,
        mirror: &Arc<str>,
        topics: impl IntoIterator<Item = Arc<str>>,
    ) -> BTreeSet<Arc<str>> {
        let mut recorded = BTreeSet::new();
        for topic in topics {
            let record = self.topic(mirror, &topic);
            if record.is_some_and(TopicValue::may_be_denied) {
                self.update_topic(mirror, &topic, |new| new.write_denied = true);
                recorded.insert(topic);
            }
        }
        recorded
    }

    /// Stores that these topics have no ACL of truemirror's. The caller has removed the ACLs first,
    /// so no ACL is left that the state topic does not know about.
    pub fn forget_denials(
        &mut self,
        mirror: &Arc<str>,
        topics: impl IntoIterator<Item = Arc<str>>,
    ) {
        for topic in topics {
            self.update_topic(mirror, &topic, |new| new.write_denied = false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::{Refusal, Shard, TopicChange};

    #[test]
    fn a_deny_write_acl_stays_recorded_through_other_updates_until_it_is_removed() {
        let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
        let shard = Shard::default();
        let mut draft = Draft::new(&shard);
        let own = |draft: &mut Draft<'_>| draft.own_denials(&mirror, [Arc::clone(&topic)]);
        let ours = BTreeSet::from([Arc::clone(&topic)]);
        assert!(own(&mut draft).is_empty(), "nothing is known of it");
        let held = TopicValue {
            restored_configs: vec![("a".into(), None)],
            ..TopicValue::default()
        };
        draft.remember_topic(&mirror, &topic, held.clone());
        assert_eq!(own(&mut draft), ours);
        assert_eq!(own(&mut draft), ours);
        assert_eq!(draft.topic(&mirror, &topic).unwrap().state_epoch, 2);
        // Neither applying overrides concurrently nor restoring the configs clears the flag.
        draft.remember_topic(&mirror, &topic, held);
        assert!(draft.topic(&mirror, &topic).unwrap().write_denied);
        let stop = TopicChange::Stop;
        draft.change_topic(&mirror, &topic, stop, None).unwrap();
        assert!(own(&mut draft).is_empty(), "stopped before it was created");
        draft.remember_topic(&mirror, &topic, TopicValue::default());
        draft.remember_mirror(&mirror, &"id".into(), false, 1);
        let not_empty = Err(Refusal::NotEmpty(Arc::clone(&topic)));
        assert_eq!(draft.delete_mirror(&mirror, true), not_empty);
        let records = draft.finish();
        let mut shard = Shard::default();
        for (offset, record) in (0..).zip(records) {
            shard.apply(offset, record);
        }
        let mut draft = Draft::new(&shard);
        assert_eq!(draft.delete_mirror(&mirror, true), not_empty);
        draft.forget_denials(&mirror, [Arc::clone(&topic), "never".into()]);
        assert!(!draft.topic(&mirror, &topic).unwrap().write_denied);
        assert_eq!(draft.delete_mirror(&mirror, true), Ok(()));
        assert_eq!(draft.finish().len(), 1);
    }

    #[test]
    fn a_stopped_topic_gets_no_new_deny_write_acl() {
        let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
        let shard = Shard::default();
        let mut draft = Draft::new(&shard);
        let held = TopicValue {
            restored_configs: vec![("a".into(), None)],
            ..TopicValue::default()
        };
        draft.remember_topic(&mirror, &topic, held);
        let topics = || [Arc::clone(&topic)];
        draft.own_denials(&mirror, topics());
        for (change, may) in [
            (TopicChange::Pause, true),
            (TopicChange::Stop, false),
            (TopicChange::Start, true),
        ] {
            draft.change_topic(&mirror, &topic, change, None).unwrap();
            let ours = draft.own_denials(&mirror, topics());
            assert_eq!(ours.contains(&topic), may, "{change:?}");
        }
    }
}
