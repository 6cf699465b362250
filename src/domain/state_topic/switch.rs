//! The state record of a switch: its topics, its options, its current step and the time each step
//! took. Any process can continue a switch from this record.

use crate::reasons::Reason;
use std::sync::Arc;
use std::time::Duration;

/// The steps of a switch, in order. A switch can be aborted (given up) before [`SwitchStep::Stop`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SwitchStep {
    /// Checks states, lag, transactions and permissions.
    #[default]
    Check,
    /// Denies writes at the source, or waits until they end.
    Quiet,
    /// Waits until the last records are mirrored.
    Records,
    /// Syncs the final consumer offsets.
    Offsets,
    /// Compares the ends of both logs.
    Compare,
    /// The switch can no longer be aborted, and stops the mirroring of its topics. That can take
    /// several appends to the state topic, so some topics may not be stored as stopped yet.
    Stop,
    /// Waits until clients may write at the destination.
    Writable,
    /// Restores the remaining topic configs, while clients write.
    Restore,
    /// The destination is writable, and its configs are restored.
    Done,
    /// The switch is being aborted, and removes the ACL that denies writes at the source.
    GivingUp,
    /// The switch was aborted, and its topics are still mirrored.
    GivenUp,
}

impl SwitchStep {
    /// All steps. The index is the stored number.
    pub const ALL: [Self; 11] = [
        Self::Check,
        Self::Quiet,
        Self::Records,
        Self::Offsets,
        Self::Compare,
        Self::Stop,
        Self::Writable,
        Self::Done,
        Self::GivingUp,
        Self::GivenUp,
        Self::Restore,
    ];

    pub fn index(self) -> usize {
        Self::ALL.iter().take_while(|step| **step != self).count()
    }

    pub fn is_over(self) -> bool {
        matches!(self, Self::Done | Self::GivenUp)
    }

    pub fn keeps_clients_waiting(self) -> bool {
        (Self::Quiet..=Self::Writable).contains(&self)
    }

    /// True once the switch has decided to move its topics.
    pub fn has_stopped_topics(self) -> bool {
        (Self::Stop..=Self::Done).contains(&self)
    }

    /// The name of the step, as shown to operators.
    pub fn words(self, fence: bool) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Quiet if fence => "apply the write fence",
            Self::Quiet => "wait for writes to stop",
            Self::Records => "mirror remaining records",
            Self::Offsets => "sync consumer offsets",
            Self::Compare => "compare end offsets",
            Self::Stop => "stop mirroring",
            Self::Writable => "make the topics writable",
            Self::Restore => "restore the topic configs",
            Self::Done => "done",
            Self::GivingUp => "give up",
            Self::GivenUp => "given up",
        }
    }
}

/// The request of an operator for a switch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SwitchOptions {
    /// The topics that the command names.
    pub names: Vec<Arc<str>>,
    /// Regular expressions that match the whole names of more topics.
    pub patterns: Vec<Arc<str>>,
    /// The switch sets a write fence on the source.
    pub fence: bool,
    /// The switch raises the destination's leader epochs above the source's.
    pub raise_epochs: bool,
    /// The switch is aborted if it has not reached the step `Stop` after this time.
    pub timeout: Duration,
}

/// The running or the last switch of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SwitchValue {
    /// Counts the switches of the mirror, from 1.
    pub id: i32,
    /// The request.
    pub options: SwitchOptions,
    /// The topics, sorted. A topic that the source adds joins them if a pattern matches.
    pub topics: Vec<Arc<str>>,
    /// The current step.
    pub step: SwitchStep,
    /// The time of each step so far, in the order of the steps. Each process that runs the switch
    /// adds the time that it has measured on its own clock.
    pub took: Vec<Duration>,
    /// Why the step waits, or why the switch was aborted.
    pub reason: Option<Arc<Reason>>,
    /// Warnings to show to the operator when the switch ends.
    pub warnings: Vec<Arc<str>>,
    /// The source has partitions that are not mirrored yet. While this is set, all processes
    /// refresh the metadata of both clusters more often.
    pub lacks_partitions: bool,
}

/// True if these names fit into the record of a switch, which must fit into one batch of the state
/// topic. The topics of a larger switch are marked by notes instead, and `Shard` collects them.
pub fn fit_into_record(names: &[Arc<str>]) -> bool {
    const NAME_BYTES: usize = 200_000;

    names.iter().map(|name| name.len()).sum::<usize>() <= NAME_BYTES
}

impl SwitchValue {
    /// True if the switch is running and includes this topic, so its write fence must stay.
    pub fn has(&self, topic: &str) -> bool {
        self.step < SwitchStep::Done
            && self
                .topics
                .binary_search_by(|own| (**own).cmp(topic))
                .is_ok()
    }

    pub fn time_of(&self, step: SwitchStep) -> Duration {
        self.took.get(step.index()).copied().unwrap_or_default()
    }

    /// The time of all steps.
    pub fn time(&self) -> Duration {
        let times = self.took.iter().copied();
        times.fold(Duration::ZERO, Duration::saturating_add)
    }

    /// Adds time to the current step.
    pub fn spend(&mut self, time: Duration) {
        self.took.resize(SwitchStep::ALL.len(), Duration::ZERO);
        if let Some(took) = self.took.get_mut(self.step.index()) {
            *took = took.saturating_add(time);
        }
    }

    /// A sentence that describes the switch, while it is running.
    pub fn words(&self) -> Option<String> {
        let step = self.step.words(self.options.fence);
        let reason = self.reason.as_ref().map(|reason| format!(": {reason}"));
        let words = format!(
            "a switch is in progress, at the step \"{step}\"{}",
            reason.unwrap_or_default()
        );
        (!self.step.is_over()).then_some(words)
    }
}
