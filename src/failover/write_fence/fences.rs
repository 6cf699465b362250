//! Works out the state of each recorded write fence, the ACL with which `switch --fence` denies
//! writes on the source. A fence belongs to a running switch, stays in place after a completed one,
//! was abandoned by an aborted one, or has been taken over by the reverse mirror. This is derived
//! from the state topics of both clusters, without sending requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::switch::SwitchValue;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::write_fence::{FenceState, is_taking_over};

/// The topic entries in the state topic on the source. They belong to mirrors that write to the
/// source, such as the reverse mirror.
pub(super) type UpstreamRecords = Vec<(Arc<str>, TopicValue)>;

#[derive(Debug)]
struct Fence {
    id: i64,
    state: FenceState,
}

/// The recorded fences of a mirror.
#[derive(Debug, Default)]
pub(super) struct Fences {
    by_topic: BTreeMap<Arc<str>, Fence>,
}

impl Fences {
    pub(super) fn new(
        records: BTreeMap<Arc<str>, TopicValue>,
        last_switch: Option<&SwitchValue>,
        upstream_records: UpstreamRecords,
    ) -> Self {
        let taken: BTreeSet<(Arc<str>, i64)> = upstream_records
            .into_iter()
            .filter_map(|(topic, record)| Some((topic, record.write_fences.taken?)))
            .collect();
        let fencing_switch = last_switch.filter(|switch| switch.options.fence.is_on());

        let mut by_topic = BTreeMap::new();
        for (topic, record) in records {
            let Some(id) = record.write_fences.at_source else {
                continue;
            };
            let is_switching = fencing_switch.is_some_and(|switch| switch.has(&topic));
            let is_taken = taken.contains(&(Arc::clone(&topic), id));
            let state = FenceState::of(record.desired, is_switching, is_taken);
            by_topic.insert(topic, Fence { id, state });
        }
        Self { by_topic }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_topic.is_empty()
    }

    pub(super) fn has(&self, topic: &str) -> bool {
        self.by_topic.contains_key(topic)
    }

    /// Returns true if the topic has a fence that the reverse mirror has not taken over. This
    /// mirror is then the only one that removes its ACL.
    pub(super) fn owns(&self, topic: &str) -> bool {
        let fence = self.by_topic.get(topic);
        fence.is_some_and(|fence| fence.state != FenceState::Taken)
    }

    pub(super) fn topics(&self, state: FenceState) -> Vec<Arc<str>> {
        let fences = self
            .by_topic
            .iter()
            .filter(|(_, fence)| fence.state == state);
        fences.map(|(topic, _)| Arc::clone(topic)).collect()
    }

    pub(super) fn ids(&self, state: FenceState) -> BTreeSet<i64> {
        let fences = self.by_topic.values().filter(|fence| fence.state == state);
        fences.map(|fence| fence.id).collect()
    }
}

/// Returns true if the mirror that this state record belongs to has stopped mirroring the topic,
/// and has yet to remove its ACL that denies Write to all users.
pub(super) fn will_remove_denial(record: &TopicValue) -> bool {
    record.desired == DesiredState::Stopped && (record.write_denied || is_taking_over(record))
}

#[cfg(test)]
mod tests {
    use DesiredState::{Mirroring, Paused, Stopped};
    use truemirror_domain::state_topic::switch::Fencing;
    use truemirror_domain::state_topic::switch::SwitchStep;

    use super::*;

    const ID: i64 = 7;

    fn fences(desired: DesiredState, switch: Option<SwitchValue>, taken: Option<i64>) -> Fences {
        let mut record = TopicValue {
            desired,
            ..TopicValue::default()
        };
        record.write_fences.at_source = Some(ID);
        let mut upstream = TopicValue::default();
        upstream.write_fences.taken = taken;

        let records = [
            ("orders".into(), record),
            ("unfenced".into(), TopicValue::default()),
        ];
        Fences::new(
            records.into(),
            switch.as_ref(),
            vec![("orders".into(), upstream)],
        )
    }

    fn switch(topic: &str, step: SwitchStep, fence: bool) -> Option<SwitchValue> {
        let mut switch = SwitchValue {
            topics: vec![topic.into()],
            step,
            ..SwitchValue::default()
        };
        switch.options.fence = if fence { Fencing::All } else { Fencing::Off };
        Some(switch)
    }

    #[test]
    fn a_write_fence_stays_during_its_switch_and_after_mirroring_has_stopped() {
        use FenceState::{Abandoned, Standing, Switching, Taken};
        use SwitchStep::{Done, GivenUp, GivingUp, Records};

        let cases = [
            (Mirroring, switch("orders", Records, true), None, Switching),
            (Stopped, switch("orders", Done, true), None, Standing),
            (Stopped, switch("orders", GivenUp, true), None, Standing),
            (Stopped, None, None, Standing),
            (Mirroring, switch("orders", GivingUp, true), None, Abandoned),
            (Paused, switch("orders", GivenUp, true), None, Abandoned),
            (Mirroring, switch("orders", Done, true), None, Abandoned),
            (Mirroring, switch("orders", Records, false), None, Abandoned),
            (Mirroring, switch("other", Records, true), None, Abandoned),
            (Stopped, None, Some(ID), Taken),
            // The reverse mirror has taken over the fence of an earlier switch.
            (Stopped, None, Some(ID + 2), Standing),
        ];
        for (desired, switch, taken, expected) in cases {
            let case = format!("{desired:?} {switch:?} {taken:?}");
            let fences = fences(desired, switch, taken);

            assert_eq!(fences.topics(expected), ["orders".into()], "{case}");
            assert_eq!(fences.ids(expected), [ID].into(), "{case}");
            assert_eq!(fences.owns("orders"), expected != Taken, "{case}");
            assert!(!fences.has("unfenced") && !fences.owns("unfenced"));
        }
    }

    #[test]
    fn a_mirror_is_about_to_remove_the_deny_acl_for_all_users_only_while_stopping_the_topic() {
        let cases = [
            (Stopped, true, None, true),
            (Stopped, false, Some("User:*"), true),
            (Stopped, false, Some("User:billing"), false),
            (Stopped, false, None, false),
            (Mirroring, true, Some("User:*"), false),
        ];
        for (desired, write_denied, denied, expected) in cases {
            let mut record = TopicValue {
                desired,
                write_denied,
                ..TopicValue::default()
            };
            record.write_fences.denied.extend(denied.map(Arc::from));
            assert_eq!(will_remove_denial(&record), expected, "{record:?}");
        }
    }
}
