//! Records a switch in the state topic: its start, each step, and the point at which its topics
//! stop mirroring. Each step is a compare-and-set, so a switch cannot both complete and be aborted.
//! The caller decides when a step is complete.

use std::sync::Arc;

use super::{Command, Draft, Shard, StopOptions};
use crate::reasons::Reason;
use crate::state_topic::notes::{Note, NoteKind};
use crate::state_topic::state::DesiredState;
use crate::state_topic::switch::{
    SwitchOptions, SwitchStart, SwitchStep, SwitchValue, fit_into_record,
};
use crate::state_topic::values::TopicValue;

/// The topics that a request for a switch selects.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Selected {
    /// The id of the switch that has begun or was already running, with which the caller can follow
    /// its progress. 0 if there is none.
    pub id: i32,
    /// A switch of the same topics was already running, so no new one has begun.
    pub was_running: bool,
    /// The topics to switch, sorted.
    pub topics: Vec<Arc<str>>,
    /// The selected topics whose mirroring had already been stopped.
    pub stopped: Vec<Arc<str>>,
}

/// Why a switch does not begin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SwitchRefusal {
    #[error(
        "topic {topic} is not part of this mirror; if its clients use the source, first run \
         truemirror start --mirror {mirror} --topics {topic}"
    )]
    UnknownTopic { mirror: Arc<str>, topic: Arc<str> },
    #[error(
        "a switch of other topics is in progress; wait until truemirror describe shows that it has \
         completed"
    )]
    OtherSwitchRuns,
    #[error(
        "topic {0} is no longer mirrored, so it cannot be switched; leave it out, or see what to \
         do with: truemirror status"
    )]
    Unmirrored(Arc<str>),
    #[error("the command names too many topics; select them with a regular expression instead")]
    TooManyNames,
}

impl Shard {
    /// The topics of a switch whose record does not list them, sorted. Their notes are written
    /// before that record.
    pub(super) fn marked_for_switch(&self, mirror: &Arc<str>, id: i32) -> Vec<Arc<str>> {
        let marks = self.notes_of(NoteKind::InSwitch, mirror);
        marks
            .filter(|(_, note)| **note == Note::InSwitch(id))
            .map(|(topic, _)| Arc::clone(topic))
            .collect()
    }
}

impl Draft<'_> {
    /// Begins a switch of the topics that `is_selected` selects, or finds the running switch that has
    /// them. A mirror runs one switch at a time. A dry run has no `start`.
    pub fn begin_switch(
        &mut self,
        mirror: &Arc<str>,
        options: SwitchOptions,
        is_selected: impl Fn(&Arc<str>) -> bool,
        start: Option<SwitchStart>,
    ) -> Result<Selected, SwitchRefusal> {
        if let Some(topic) = options
            .names
            .iter()
            .find(|name| self.is_unmirrored(mirror, name))
        {
            return Err(SwitchRefusal::Unmirrored(Arc::clone(topic)));
        }

        let mut named = options.names.iter();
        if let Some(topic) = named.find(|name| self.topic(mirror, name).is_none()) {
            return Err(SwitchRefusal::UnknownTopic {
                mirror: Arc::clone(mirror),
                topic: Arc::clone(topic),
            });
        }

        let mut selected = self.select_for_switch(mirror, is_selected);
        let last = self.switch(mirror);
        if let Some(running) = last.filter(|last| !last.step.is_over()) {
            let has_same_topics = running.options.names == options.names
                && running.options.patterns == options.patterns;
            if !has_same_topics {
                return Err(SwitchRefusal::OtherSwitchRuns);
            }
            selected.id = running.id;
            selected.was_running = true;
            return Ok(selected);
        }

        if !fit_into_record(&options.names) {
            return Err(SwitchRefusal::TooManyNames);
        }

        if start.is_some() && !selected.topics.is_empty() {
            selected.id = last.map_or(0, |last| last.id).saturating_add(1);
            let value = SwitchValue {
                id: selected.id,
                options,
                topics: selected.topics.clone(),
                start,
                ..SwitchValue::default()
            };
            self.put_switch(mirror, value);
        }
        Ok(selected)
    }

    fn select_for_switch(
        &self,
        mirror: &Arc<str>,
        is_selected: impl Fn(&Arc<str>) -> bool,
    ) -> Selected {
        let mut selected = Selected::default();
        for (name, _) in self.shard.topics_of(mirror) {
            let Some(topic) = self.topic(mirror, name) else {
                continue;
            };
            if !is_selected(name)
                || self.has_ended(mirror, name)
                || self.is_unmirrored(mirror, name)
            {
                continue;
            }

            if topic.desired == DesiredState::Stopped {
                selected.stopped.push(Arc::clone(name));
            } else {
                selected.topics.push(Arc::clone(name));
            }
        }
        selected
    }

    /// Replaces the state record of a switch with `value`, if the switch is still at the step
    /// `from`. Returns false if it is not.
    pub fn advance_switch(
        &mut self,
        mirror: &Arc<str>,
        from: SwitchStep,
        value: SwitchValue,
    ) -> bool {
        let recorded = self.switch(mirror);
        let is_current =
            recorded.is_some_and(|recorded| (recorded.id, recorded.step) == (value.id, from));
        if is_current {
            self.put_switch(mirror, value);
        }
        is_current
    }

    /// Aborts the switch `id`, unless it has passed its point of no return. The process that runs it
    /// then removes its write fence.
    pub fn cancel_switch(&mut self, mirror: &Arc<str>, id: i32, reason: Reason, now_ms: i64) {
        let recorded = self.switch(mirror).cloned();
        let Some(mut switch) =
            recorded.filter(|switch| switch.id == id && switch.step < SwitchStep::Stop)
        else {
            return;
        };

        switch.spend(switch.age(now_ms).saturating_sub(switch.time()));
        switch.step = SwitchStep::GivingUp;
        switch.reason = Some(Arc::new(reason));
        self.put_switch(mirror, switch);
    }

    /// Stops the mirroring of all topics of a switch that is still at the step `from`. Returns
    /// false if it is not, or if one of its topics is no longer mirrored.
    ///
    /// The state record of the switch is written before those of the topics, because it is the
    /// decision to complete the switch. If only some of the records reach the log, the process that
    /// continues the switch repeats this call with `from` set to [`SwitchStep::Stop`].
    pub fn stop_switch(
        &mut self,
        mirror: &Arc<str>,
        from: SwitchStep,
        mut value: SwitchValue,
        options: StopOptions,
        command: Option<&Command>,
    ) -> bool {
        let is_copied = |name: &Arc<str>| {
            self.topic(mirror, name).is_some_and(TopicValue::is_copied)
                && !self.is_unmirrored(mirror, name)
        };
        let may_stop = from == SwitchStep::Stop
            || (from < SwitchStep::Stop && value.topics.iter().all(is_copied));

        let topics: Vec<_> = value
            .topics
            .iter()
            .map(|name| (Arc::clone(name), None))
            .collect();
        value.step = SwitchStep::Stop;
        if !may_stop || !self.advance_switch(mirror, from, value) {
            return false;
        }

        // Errors are ignored: only a topic without a state record is rejected, and it has no
        // mirroring to stop.
        let outcomes = self.stop_topics(mirror, &topics, options, command);
        for ((topic, _), outcome) in topics.iter().zip(outcomes) {
            if outcome.is_ok() {
                self.set_note(mirror, topic, Note::Switched);
            }
        }
        true
    }

    fn put_switch(&mut self, mirror: &Arc<str>, value: SwitchValue) {
        let Some(mut record) = self.mirror(mirror).cloned() else {
            return;
        };

        let recorded = record.switch.as_ref().map(|old| (old.id, &old.topics));
        if recorded != Some((value.id, &value.topics)) {
            self.mark_topics(mirror, &value);
        }
        record.switch = Some(Arc::new(value));
        self.put_mirror(mirror, record);
    }

    fn mark_topics(&mut self, mirror: &Arc<str>, switch: &SwitchValue) {
        let marked: &[Arc<str>] = if fit_into_record(&switch.topics) {
            &[]
        } else {
            &switch.topics
        };

        self.remove_notes(|key| {
            key.kind == NoteKind::InSwitch
                && key.mirror == *mirror
                && marked.binary_search(&key.topic).is_err()
        });
        for topic in marked {
            self.set_note(mirror, topic, Note::InSwitch(switch.id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::TopicChange;
    use crate::state_topic::values::StateKey;

    const STOP: StopOptions = StopOptions {
        seen_offset: None,
        dry_run: false,
        is_for_all: true,
        raise_epochs: false,
    };

    /// A mirror whose topics a and b are in a switch.
    fn switching() -> (Shard, Arc<str>, SwitchValue) {
        let mut shard = Shard::default();
        let m = Arc::from("m");
        for begins in [false, true] {
            let mut draft = Draft::new(&shard);
            draft.remember_mirror(&m, &"source".into(), false, 1);
            draft.begin_topic(&m, &"a".into());
            draft.begin_topic(&m, &"b".into());
            let start = begins.then(SwitchStart::default);
            let begun = draft.begin_switch(&m, SwitchOptions::default(), |_| true, start);
            assert_eq!(begun.unwrap().id, i32::from(begins));
            for (offset, record) in (0..).zip(draft.finish()) {
                shard.apply(offset, record);
            }
        }
        let value = Draft::new(&shard).switch(&m).unwrap().clone();
        (shard, m, value)
    }

    #[test]
    fn the_same_request_joins_a_running_switch_and_a_different_one_is_rejected() {
        let (shard, m, _) = switching();
        let mut draft = Draft::new(&shard);
        let start = Some(SwitchStart::default());
        let same = draft.begin_switch(&m, SwitchOptions::default(), |_| true, start);
        assert!(same.is_ok_and(|same| same.was_running && same.id == 1));
        let other = SwitchOptions {
            names: vec!["a".into()],
            ..SwitchOptions::default()
        };
        assert!(draft.begin_switch(&m, other, |_| true, start).is_err());
        assert!(draft.finish().is_empty());
    }

    #[test]
    fn a_planned_switch_either_makes_its_topics_writable_or_is_aborted_but_never_both() {
        let (shard, m, value) = switching();
        let giving_up = SwitchValue {
            step: SwitchStep::GivingUp,
            ..value.clone()
        };
        let mut draft = Draft::new(&shard);
        assert!(draft.advance_switch(&m, value.step, giving_up.clone()));
        assert!(!draft.stop_switch(&m, value.step, value.clone(), STOP, None));

        let mut draft = Draft::new(&shard);
        assert!(draft.stop_switch(&m, value.step, value.clone(), STOP, None));
        assert!(!draft.advance_switch(&m, value.step, giving_up));
        let mut records = draft.finish();
        records.retain(|record| record.key.is_state());
        assert!(matches!(records[0].key, StateKey::Mirror { .. }));
        assert_eq!(records.len(), 3);
    }

    #[test]
    fn a_switch_can_be_cancelled_only_before_its_stop() {
        let (shard, m, value) = switching();
        for (has_stopped, id, step) in [
            (false, 1, SwitchStep::GivingUp),
            (false, 2, SwitchStep::Check),
            (true, 1, SwitchStep::Stop),
        ] {
            let mut draft = Draft::new(&shard);
            if has_stopped {
                assert!(draft.stop_switch(&m, value.step, value.clone(), STOP, None));
            }
            draft.cancel_switch(&m, id, Reason::without_code("cancelled"), 0);
            assert_eq!(draft.switch(&m).unwrap().step, step);
        }
    }

    #[test]
    fn a_planned_switch_makes_no_topic_writable_if_one_of_them_was_paused_or_stopped() {
        for change in [TopicChange::Pause, TopicChange::Stop] {
            let (shard, m, value) = switching();
            let mut draft = Draft::new(&shard);
            draft.change_topic(&m, &"b".into(), change, None).unwrap();
            assert!(!draft.stop_switch(&m, value.step, value, STOP, None));
            assert_eq!(draft.finish().len(), 1);
        }
    }
}
