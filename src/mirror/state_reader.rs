//! Passes changes in the state topic on to a mirror's partitions: the desired state that an
//! operator has set, and the state recorded for each partition. It reads the in-memory copy of the
//! topic, and each partition's lifecycle decides what to do.

use std::time::Duration;

use tokio::time::Instant;
use truemirror_coordinator::Deletion;
use truemirror_domain::partition::{Desired, Event};
use truemirror_domain::state_topic::switch::Fencing;
use truemirror_domain::state_topic::switch::SwitchStep;

use super::context::Context;
use super::effects::{Effects, PartitionAction, Timer};
use super::partition::Partitions;

/// The minimum pause between two reads.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(crate) struct StateReader {
    has_timer: bool,
    /// How long the last read took.
    took: Duration,
    /// Whether an operator has deleted the mirror.
    deletion: Deletion,
}

impl StateReader {
    pub(crate) fn has_timer(&self) -> bool {
        self.has_timer
    }

    /// Schedules a read after the state topic has changed. With very many partitions a read takes
    /// long, so the pause before it grows with that duration to leave time for other work.
    pub(crate) fn schedule(&mut self, effects: &mut Effects) {
        self.has_timer = true;
        effects.wake_in(PAUSE.max(self.took * 10), Timer::ReadStates);
    }

    pub(crate) fn timer_fired(&mut self) {
        self.has_timer = false;
    }

    pub(crate) fn read(
        &mut self,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let model = cx.parts.states.model();
        let begun_at = Instant::now();
        if !model.is_loaded()
            || cx.producer_expiration.is_none()
            || self.deletion.look(model, &cx.name)
        {
            return;
        }

        let topics = model.all_topics(&cx.name);
        // At these steps of a planned switch, each partition saves the offset range that it has
        // mirrored in the state topic. The source is idle or fenced by then, so the range hardly
        // changes any more.
        let switch = model.switch(&cx.name).filter(|switch| {
            let first_step = if switch.options.fence == Fencing::All {
                SwitchStep::Quiet
            } else {
                SwitchStep::Offsets
            };
            (first_step..=SwitchStep::Compare).contains(&switch.step)
        });
        let keys: Vec<_> = partitions
            .sorted()
            .map(|partition| partition.key())
            .collect();

        partitions.each(&keys, |partition| {
            let stored = model.partition(&partition.state_key(cx));
            let state = stored
                .as_ref()
                .map(|stored| stored.state)
                .unwrap_or_default();
            let topic = topics.get(&partition.name().topic);
            let desired = topic
                .map(|topic| Desired::of(topic, state))
                .unwrap_or_default();
            let mut has_changed = partition.lifecycle().desired() != Some(desired);
            if has_changed {
                partition.on(Event::Desired(desired), cx, effects);
            }

            let recorded = &mut partition.recorded;
            if let Some(stored) = stored
                && !recorded.is_writing()
                && stored.state_epoch > recorded.value().state_epoch
            {
                has_changed = true;
                recorded.read(stored);
                partition.on(Event::Read, cx, effects);
            }
            effects.schedule_all(
                partition.key(),
                has_changed.then_some(PartitionAction::Reconcile),
            );

            let topic = &partition.name().topic;
            if switch.as_ref().is_some_and(|switch| switch.has(topic)) {
                partition.record_turn(cx, effects);
            }
        });
        self.took = begun_at.elapsed();
    }
}
