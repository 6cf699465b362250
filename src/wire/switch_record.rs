//! The format of a switch: its options, its progress, and the response to a request for one. These
//! fields are stored in the state topic and sent in mirror requests. `failover::switch` runs the
//! steps.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::reasons::Reason;
use truemirror_domain::state_topic::switch::{EpochRaising, Fencing};
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStart, SwitchStep, SwitchValue};

use super::schema::wire_struct;

wire_struct! {
    /// The request for a switch.
    pub struct SwitchOptionsFields {
        /// The named topics.
        names: Vec<Arc<str>> [0..],
        /// Regular expressions for the whole names of further topics.
        patterns: Vec<Arc<str>> [0..],
        /// Whether to deny writes to all topics at the source with an ACL.
        fence: bool [0..],
        /// Whether the operator has asked to raise the destination's leader epochs.
        raise_epochs: bool [0..],
        /// The time until the switch is aborted, in milliseconds.
        timeout_ms: i64 [0..],
    }
    tagged {
        /// Missing permissions of applications do not block the switch.
        0 => ignore_rights: bool [0..],
        /// Without `fence`: deny writes to the topics that an ACL can fence.
        1 => fences_where_possible: bool [0..],
        /// Without `raise_epochs`: raise the epochs as far as that is quick.
        2 => tries_epochs: bool [0..],
    }
}

wire_struct! {
    /// The running or the last switch of a mirror.
    pub struct SwitchFields {
        /// Counts the switches of the mirror; 0: there was none.
        id: i32 [0..],
        /// The request.
        options: SwitchOptionsFields [0..],
        /// The topics.
        topics: Vec<Arc<str>> [0..],
        /// The current step, as its index in `SwitchStep::ALL`.
        step: i8 [0..],
        /// The milliseconds that each step has taken, by the same index.
        took_ms: Vec<i64> [0..],
        /// Why the step is waiting, or why the switch was aborted.
        reason: Option<Arc<Reason>> [0..],
        /// Warnings to show to the operator when the switch ends.
        warnings: Vec<Arc<str>> [0..],
        /// The source has partitions that are not mirrored yet.
        lacks_partitions: bool [0..],
    }
    tagged {
        /// When the switch was confirmed, in milliseconds since 1970, or 0.
        0 => start_time_ms: i64 [0..],
        /// The highest generation of the commands that had made the source active by then.
        1 => source_generation: i64 [0..],
    }
}

wire_struct! {
    /// The response to the request for a switch.
    pub struct SwitchResult {
        /// The id of the switch, with which the caller can follow its progress; 0 or -1: none.
        id: i32 [0..] = -1,
        /// The switch was running before this request.
        was_running: bool [0..],
        /// The topics to switch.
        topics: Vec<Arc<str>> [0..],
        /// The selected topics whose mirroring had already stopped.
        stopped: Vec<Arc<str>> [0..],
        /// For a dry run: why the switch would be blocked, or null.
        obstacle: Option<Arc<str>> [0..],
        /// Lines about the clients on the source. A dry run names those that are active, and a
        /// switch without topics to move names the groups that it leaves behind.
        active: Vec<Arc<str>> [0..],
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

fn duration(millis: i64) -> Duration {
    Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}

impl SwitchOptionsFields {
    pub fn of(options: &SwitchOptions) -> Self {
        Self {
            names: options.names.clone(),
            patterns: options.patterns.clone(),
            fence: options.fence == Fencing::All,
            fences_where_possible: options.fence == Fencing::WherePossible,
            raise_epochs: options.epochs == EpochRaising::Requested,
            tries_epochs: options.epochs == EpochRaising::BestEffort,
            ignore_rights: options.ignore_rights,
            timeout_ms: millis(options.timeout),
        }
    }

    pub fn into_options(self) -> SwitchOptions {
        SwitchOptions {
            names: self.names,
            patterns: self.patterns,
            fence: match (self.fence, self.fences_where_possible) {
                (true, _) => Fencing::All,
                (false, true) => Fencing::WherePossible,
                (false, false) => Fencing::Off,
            },
            epochs: match (self.raise_epochs, self.tries_epochs) {
                (true, _) => EpochRaising::Requested,
                (false, true) => EpochRaising::BestEffort,
                (false, false) => EpochRaising::Off,
            },
            ignore_rights: self.ignore_rights,
            timeout: duration(self.timeout_ms),
        }
    }
}

impl SwitchFields {
    pub fn of(value: Option<&SwitchValue>) -> Self {
        value.map_or_else(Self::default, |value| Self {
            id: value.id,
            options: SwitchOptionsFields::of(&value.options),
            topics: value.topics.clone(),
            step: i8::try_from(value.step.index()).unwrap_or(i8::MAX),
            took_ms: value.took.iter().copied().map(millis).collect(),
            reason: value.reason.clone(),
            warnings: value.warnings.clone(),
            lacks_partitions: value.lacks_partitions,
            start_time_ms: value.start.map_or(0, |start| start.time_ms),
            source_generation: value.start.map_or(0, |start| start.source_generation),
        })
    }

    /// Returns `None` if there was no switch, or if only a later version knows its step.
    pub fn into_value(self) -> Option<SwitchValue> {
        let step = *SwitchStep::ALL.get(usize::try_from(self.step).ok()?)?;
        let value = SwitchValue {
            id: self.id,
            options: self.options.into_options(),
            topics: self.topics,
            step,
            took: self.took_ms.into_iter().map(duration).collect(),
            reason: self.reason,
            warnings: self.warnings,
            lacks_partitions: self.lacks_partitions,
            start: (self.start_time_ms != 0).then_some(SwitchStart {
                time_ms: self.start_time_ms,
                source_generation: self.source_generation,
            }),
        };
        (value.id > 0).then_some(value)
    }
}
