//! The state record of a switch: its topics, its options, its current step and the time each step
//! took. Any process can continue a switch from this record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::commands::{Commands, Scope};
use crate::reasons::Reason;

/// The steps of a switch, in order. A switch can be aborted (given up) before [`SwitchStep::Stop`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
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
    pub fn words(self, fence: Fencing) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Quiet if fence == Fencing::All => "apply the write fence",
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

/// The topics that a switch fences on its source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fencing {
    #[default]
    Off,
    /// The topics that an ACL can fence. The switch also waits until the other topics are quiet.
    WherePossible,
    All,
}

impl Fencing {
    pub fn is_on(self) -> bool {
        self != Self::Off
    }
}

/// Whether a switch or failover raises the destination's leader epochs above the source's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EpochRaising {
    #[default]
    Off,
    /// As far as that is possible within [`RAISING_LIMIT`](crate::failover::epochs::RAISING_LIMIT).
    BestEffort,
    /// `--raise-epochs`: the elections may use the whole timeout of the command.
    Requested,
}

/// The request of an operator for a switch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SwitchOptions {
    /// The topics that the command names.
    pub names: Vec<Arc<str>>,
    /// Regular expressions that match the whole names of more topics.
    pub patterns: Vec<Arc<str>>,
    pub fence: Fencing,
    pub epochs: EpochRaising,
    /// Missing permissions of applications do not block the switch.
    pub ignore_rights: bool,
    /// The switch is aborted if it has not reached the step `Stop` after this time.
    pub timeout: Duration,
}

/// The moment at which a switch was confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SwitchStart {
    /// Milliseconds since 1970.
    pub time_ms: i64,
    /// The highest generation of the commands that had made the source active by then.
    pub source_generation: i64,
}

impl SwitchStart {
    /// `at_source` are the command records of the source's site.
    pub fn new(time_ms: i64, at_source: &BTreeMap<Scope, Commands>) -> Self {
        let generations = at_source.values().filter_map(own_generation);
        Self {
            time_ms,
            source_generation: generations.max().unwrap_or(0),
        }
    }
}

fn own_generation(commands: &Commands) -> Option<i64> {
    commands.own.map(|_| commands.generation())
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
    /// `None` if version 0.7.0 or an earlier one has written the record.
    pub start: Option<SwitchStart>,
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

    /// The time since the confirmation, including any time in which no process ran the switch. An
    /// unknown time counts as too long while the switch can still be aborted.
    pub fn age(&self, now_ms: i64) -> Duration {
        let by_clock = match self.start {
            Some(start) => {
                let millis = now_ms.saturating_sub(start.time_ms);
                Duration::from_millis(u64::try_from(millis).unwrap_or(0))
            }
            None if self.step < SwitchStep::Stop => self.options.timeout,
            None => Duration::ZERO,
        };
        by_clock.max(self.time())
    }

    /// True if the switch was aborted within the last `period`.
    pub fn was_aborted_within(&self, period: Duration, now_ms: i64) -> bool {
        self.step == SwitchStep::GivenUp && self.age(now_ms).saturating_sub(self.time()) < period
    }

    /// True if a command since the confirmation has chosen the source for one of the topics.
    /// `at_source` are the command records of the source's site.
    pub fn is_overtaken_by(&self, at_source: &BTreeMap<Scope, Commands>) -> bool {
        let Some(start) = self.start else {
            return false;
        };

        at_source.iter().any(|(scope, commands)| {
            own_generation(commands).is_some_and(|generation| generation > start.source_generation)
                && matches!(scope, Scope::Topic(topic) if self.has(topic))
        })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topic::commands::{Promotion, PromotionCause};

    fn failover(topic: &str, time_ms: i64) -> (Scope, Commands) {
        let own = Promotion {
            time_ms,
            cause: PromotionCause::Failover,
            later_turn: None,
        };
        let commands = Commands {
            own: Some(own),
            ..Commands::default()
        };
        (Scope::Topic(topic.into()), commands)
    }

    #[test]
    fn only_a_later_command_for_one_of_its_topics_overtakes_a_switch() {
        let switch = SwitchValue {
            topics: vec!["orders".into()],
            start: Some(SwitchStart::new(0, &[failover("orders", 10)].into())),
            ..SwitchValue::default()
        };

        for (topic, time_ms, overtakes) in [
            ("orders", 10, false),
            ("orders", 11, true),
            ("other", 11, false),
        ] {
            let at_source = [failover(topic, time_ms)].into();
            assert_eq!(switch.is_overtaken_by(&at_source), overtakes);
        }
    }

    #[test]
    fn the_age_of_a_switch_includes_the_time_without_a_process() {
        let seconds = Duration::from_secs;
        let began = Some(SwitchStart::default());
        for (start, step, now_ms, age) in [
            (began, SwitchStep::Quiet, 90_000, 90),
            // The clock of another host may be behind.
            (began, SwitchStep::Quiet, -5_000, 2),
            (None, SwitchStep::Quiet, 0, 30),
            (None, SwitchStep::Writable, 0, 2),
        ] {
            let mut switch = SwitchValue {
                start,
                step,
                took: vec![seconds(2)],
                ..SwitchValue::default()
            };
            switch.options.timeout = seconds(30);
            assert_eq!(switch.age(now_ms), seconds(age));
        }
    }
}
