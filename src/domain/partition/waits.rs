//! What a mirrored partition can be waiting for: a comparison of both logs, a trim, or an open
//! transaction on the source. Only some variants of `State` track these, so this file also has
//! their accessors.

use super::{State, TimePoint};
use crate::status::OpenTransaction;

/// Why the source and destination logs cannot be compared now. `T` is a point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incomparable<T> {
    /// The reason, in words.
    pub reason: String,
    /// Since when the logs have differed in a way that may be temporary.
    pub differs_since: Option<T>,
}

/// The state of the DeleteRecords request that advances the destination's log start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trim<T> {
    /// No request is in flight, and one may be sent.
    Idle,
    /// A DeleteRecords request is in flight.
    InFlight,
    /// DeleteRecords was rejected.
    Refused {
        /// It is not sent again before this time.
        until: T,
    },
}

/// Mirroring waits, because the source's last stable offset is below its high watermark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldBack<T> {
    /// The offset.
    pub last_stable_offset: i64,
    /// Since when the offset has not moved.
    pub since: T,
    /// When the source was last asked which open transaction is the cause.
    pub asked_at: Option<T>,
    /// The open transaction that the source has reported.
    pub by: Option<OpenTransaction>,
}

impl<T: TimePoint> State<T> {
    /// Why both logs cannot be compared now.
    pub fn incomparable(&self) -> Option<&Incomparable<T>> {
        match self {
            Self::Aligning { incomparable, .. }
            | Self::Copying { incomparable, .. }
            | Self::Stopping { incomparable, .. } => incomparable.as_ref(),
            Self::Unknown | Self::Resting | Self::Draining { .. } | Self::Failed(_) => None,
        }
    }

    /// Sets or clears the reason why the logs cannot be compared. Does nothing in a state that does
    /// not track it.
    pub fn set_incomparable(&mut self, why: Option<Incomparable<T>>) {
        if let Self::Aligning { incomparable, .. }
        | Self::Copying { incomparable, .. }
        | Self::Stopping { incomparable, .. } = self
        {
            *incomparable = why;
        }
    }

    /// Returns the state of the DeleteRecords request.
    pub fn trim(&self) -> Trim<T> {
        match self {
            Self::Aligning { trim, .. }
            | Self::Copying { trim, .. }
            | Self::Draining { trim, .. }
            | Self::Stopping { trim, .. } => *trim,
            Self::Unknown | Self::Resting | Self::Failed(_) => Trim::Idle,
        }
    }

    /// Sets the state of the DeleteRecords request. Does nothing in a state that does not track it.
    pub fn set_trim(&mut self, step: Trim<T>) {
        if let Self::Aligning { trim, .. }
        | Self::Copying { trim, .. }
        | Self::Draining { trim, .. }
        | Self::Stopping { trim, .. } = self
        {
            *trim = step;
        }
    }

    /// The open transaction of the source that holds the partition back.
    pub fn held_back_by(&self) -> Option<&OpenTransaction> {
        match self {
            Self::Copying { held_back, .. } => held_back.as_ref()?.by.as_ref(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::partition::After;
    use crate::state_topic::state::PartitionState;

    #[test]
    fn pausing_or_stopping_keeps_track_of_a_delete_records_request_in_flight() {
        let mut current = State::aligning();
        current.set_trim(Trim::InFlight);
        let current = current.copying();
        assert_eq!(current.draining(After::Pause).trim(), Trim::InFlight);
        let current = current.stopping(PartitionState::Mirroring, true, true, Duration::ZERO);
        assert_eq!(current.trim(), Trim::InFlight);
    }
}
