//! The state of a partition before and during a takeover. `takeovers` decides when one is needed
//! and runs it.
//!
//! The partition's append state machine is idle meanwhile. So it fetches, appends, fills and
//! verifies nothing, and ignores new leaders.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tokio::time::Instant;
use truemirror_domain::fill::{FillConditions, progress, rough_time};
use truemirror_domain::partition::{Event, Reading, TakeoverFailures, TakeoverResult};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::types::{BrokerId, LeaderEpoch, ProducerEpoch};
use truemirror_takeover::TakeoverError;

use super::{Partition, Queue};
use crate::context::Context;
use crate::effects::Effects;
use crate::ownership::{WritePermit, WritePermits};
use crate::response::{Served, TakeoverOutcome};

/// What a takeover must do for one partition.
#[derive(Clone, Debug)]
pub(crate) struct TakeoverOrder {
    /// The broker id of truemirror.
    pub(crate) broker: BrokerId,
    /// The end of the destination's log.
    pub(crate) end: i64,
    /// The offset to reach: the new log start offset if `records` is `None`, and otherwise the
    /// source's last known last stable offset.
    pub(crate) goal: i64,
    /// The records to serve to the followers. `None` if the log only jumps to `goal`.
    pub(crate) records: Option<RecordsOrder>,
}

/// Where the records of a takeover come from.
#[derive(Clone, Debug)]
pub(crate) struct RecordsOrder {
    /// The leader of the source that has confirmed the copied records.
    pub(crate) source_leader: BrokerId,
    /// The epoch of this leader.
    pub(crate) source_epoch: LeaderEpoch,
    /// The source's epoch of the last copied batch.
    pub(crate) last_epoch: LeaderEpoch,
    /// The end of the hole that follows the copy. A fetch has already confirmed this hole.
    pub(crate) after_hole: Reading,
    /// The producer epoch of the batches that the followers receive. Brokers then reject any
    /// delayed Produce request of the mirror that has an earlier epoch.
    pub(crate) producer_epoch: ProducerEpoch,
    /// The settings and conditions that determine how the partition can fill holes.
    pub(crate) conditions: FillConditions,
}

/// A partition's state in a takeover, from the time it asks for one until the takeover ends.
#[derive(Debug)]
struct Led {
    order: TakeoverOrder,
    /// `None` while the partition waits for its takeover.
    begun_at: Option<Instant>,
    /// Issues the permission to write to the partition. `None` once the partition has withdrawn
    /// from the running takeover, which revokes that permission.
    permits: Option<WritePermits>,
    /// The offset that all replicas have reached.
    reached: Arc<AtomicI64>,
}

/// A partition that enters a running takeover.
#[derive(Debug)]
pub(crate) struct BegunOrder {
    pub(crate) order: TakeoverOrder,
    /// Authorizes this process to carry out the order.
    pub(crate) permit: WritePermit,
    /// The counter for the offset that all replicas have reached.
    pub(crate) reached: Arc<AtomicI64>,
}

/// The takeovers of one partition.
#[derive(Debug, Default)]
pub(crate) struct TakeoverState {
    led: Option<Box<Led>>,
    failures: TakeoverFailures<Instant>,
    /// The last error, if failures have paused further takeovers of this partition.
    error: Option<Box<str>>,
    /// A takeover has ended, and the append state machine has not yet found out where the
    /// destination's log ends now.
    has_just_ended: bool,
}

impl TakeoverState {
    pub(crate) fn may_lead(&self) -> bool {
        self.failures.paused_until(Instant::now()).is_none()
    }

    /// True from the request for a takeover until the real brokers have the partition back.
    pub(crate) fn is_led(&self) -> bool {
        self.led.is_some()
    }

    /// Returns what the takeover must do, if the partition is still waiting for it to begin.
    pub(crate) fn waiting(&self) -> Option<&TakeoverOrder> {
        let led = self.led.as_ref().filter(|led| led.begun_at.is_none())?;
        Some(&led.order)
    }

    pub(crate) fn reason(&self, now: Instant) -> Option<Reason> {
        let Some(led) = &self.led else {
            let until = self.failures.paused_until(now)?;
            let error = self.error.as_ref()?;
            let pause = rough_time(until.saturating_duration_since(now));
            return Some(Reason::new(
                Code::TakeoverFailed,
                format!(
                    "cannot lead the partition as a broker, and tries again in {pause}: {error}"
                ),
            ));
        };

        let TakeoverOrder {
            broker, end, goal, ..
        } = led.order;
        let facts = match (led.begun_at, &led.permits) {
            (None, _) => format!("waiting to join the cluster as broker {broker}"),
            (Some(_), None) => {
                format!("waiting for truemirror, as broker {broker}, to hand the partition back")
            }
            (Some(begun_at), Some(_)) => {
                let activity = format!("leading the partition as broker {broker}");
                let spent = now.saturating_duration_since(begun_at);
                let reached = led.reached.load(Ordering::Relaxed);
                progress(&activity, end, reached, goal.max(reached), spent)
            }
        };
        Some(Reason::without_code(facts))
    }

    /// Withdraws the partition from its takeover. If that has not begun, the partition is free at
    /// once. Otherwise it receives no more records, but `is_led` stays true until the takeover
    /// ends.
    pub(super) fn withdraw(&mut self) {
        self.led.take_if(|led| led.begun_at.is_none());
        if let Some(led) = &mut self.led {
            led.permits = None;
        }
    }

    /// Returns true once after each takeover.
    pub(super) fn take_just_ended(&mut self) -> bool {
        std::mem::take(&mut self.has_just_ended)
    }
}

impl Partition {
    /// Resets the append state machine and the queue, discards all pending responses, and waits for
    /// a takeover.
    pub(crate) fn wait_for_takeover(&mut self, order: TakeoverOrder) {
        self.renew(self.machine.config().clone());
        self.takeover.led = Some(Box::new(Led {
            reached: Arc::new(AtomicI64::new(order.end)),
            order,
            begun_at: None,
            permits: Some(WritePermits::default()),
        }));
    }

    /// Returns `None` unless the partition waits for a takeover.
    pub(crate) fn begin_takeover(&mut self, cx: &Context) -> Option<BegunOrder> {
        let led = self.takeover.led.as_mut();
        let led = led.filter(|led| led.begun_at.is_none())?;
        let permit = led.permits.as_ref()?.issue(&cx.ownership);

        led.begun_at = Some(Instant::now());
        Some(BegunOrder {
            order: led.order.clone(),
            permit,
            reached: Arc::clone(&led.reached),
        })
    }

    /// Updates the partition's lag from the takeover's progress. Withdraws the partition if its
    /// `TakeoverOrder` may be outdated.
    pub(crate) fn watch_takeover(&mut self, cx: &Context, effects: &mut Effects) {
        let Some(led) = &self.takeover.led else {
            return;
        };
        let reached = led.reached.load(Ordering::Relaxed);
        self.logs.destination_high_watermark = Some(reached.max(led.order.end));

        // A new source leader must confirm that it has the copied records, which only a normal
        // fetch can do. That does not matter if the takeover only skips the offsets before the
        // source's log start offset, because it then fetches nothing.
        let has_new_source =
            self.source.unconfirmed_since().is_some() && self.lifecycle.state().lead_in().is_none();
        if cx.is_ending || has_new_source || !cx.ownership.owns(&self.name) {
            self.takeover.withdraw();
            if !self.takeover.is_led() {
                self.resume_after_takeover(cx, effects);
            }
        }
    }

    /// Called when the real brokers lead the partition again. Returns the error if this takeover
    /// has failed in a way that pauses further ones.
    pub(crate) fn end_takeover(
        &mut self,
        outcome: TakeoverOutcome,
        cx: &Context,
        effects: &mut Effects,
    ) -> Option<String> {
        let led = self.takeover.led.take()?;
        let has_advanced = self.record_served(&led, &outcome, cx);

        let (result, error) = match outcome.result {
            _ if has_advanced => (TakeoverResult::Advanced, String::new()),
            _ if led.permits.is_none() => (TakeoverResult::Void, String::new()),
            Err(TakeoverError::Busy(_)) => (TakeoverResult::Void, String::new()),
            Err(TakeoverError::Refused(error)) => (TakeoverResult::Refused, error),
            Err(TakeoverError::Retriable(error)) => (TakeoverResult::Retriable, error),
            Ok(()) => {
                let error = outcome.source_error;
                let error = error.unwrap_or_else(|| "the source has sent no batch".to_owned());
                (TakeoverResult::Retriable, error)
            }
        };

        let pauses = self.takeover.failures.ended(result, Instant::now());
        self.takeover.error = pauses.then(|| error.as_str().into());
        self.resume_after_takeover(cx, effects);
        pauses.then_some(error)
    }

    /// Updates the partition with the offsets that all replicas have received, and returns false if
    /// there are none. This cannot wait for the next comparison of both logs: mirroring may be
    /// stopped without one, and the stored history of mirrored offset ranges must include these
    /// offsets.
    fn record_served(&mut self, led: &Led, outcome: &TakeoverOutcome, cx: &Context) -> bool {
        let order = &led.order;
        let reached = led.reached.load(Ordering::Relaxed);
        let served = match order.records {
            Some(_) => {
                let mut sums = outcome.served.iter();
                sums.rfind(|sum| sum.end_offset <= reached).copied()
            }
            None if outcome.result.is_ok() || reached >= order.goal => {
                self.logs.destination_start = Some(order.goal);
                // The log jumped without copying a batch, so the source's leader epoch before
                // `goal` is not known.
                Some(Served::at(order.goal, LeaderEpoch::NONE))
            }
            None => None,
        };
        let Some(served) = served else {
            return false;
        };

        self.logs.destination_high_watermark = Some(served.end_offset);
        self.queue = Queue::new(served.epoch);
        self.note_end(served.end_offset);

        self.metrics.records_mirrored.inc_by(served.records);
        self.metrics.bytes_mirrored.inc_by(served.bytes);
        self.metrics.batches_mirrored.inc_by(served.batches);
        let offsets = u64::try_from(served.end_offset.saturating_sub(order.end)).unwrap_or(0);
        let skipped = &cx.parts.metrics.offsets_skipped;
        skipped
            .with_label_values(&[&*cx.name])
            .inc_by(offsets.saturating_sub(served.records));
        true
    }

    fn resume_after_takeover(&mut self, cx: &Context, effects: &mut Effects) {
        self.takeover.has_just_ended = self.lifecycle.state().copies();
        self.on(Event::TakeoverEnded, cx, effects);
    }
}
