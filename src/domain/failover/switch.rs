//! The state machine of a switch. From the end offsets on both clusters, it decides when producers
//! have stopped and every record is mirrored, so that mirroring can stop without loss. The caller
//! performs each requested action, and passes the result back as an event.
//!
//! The steps check the lag and permissions, wait until the source is quiet, wait for the last
//! records, sync the consumer offsets, and compare the end offsets once more:
//!
//! ```text
//! Check ──► Quiet ──► Records ──► Offsets ──► Compare ──► Stop
//!             ▲──────────┴───────────────────────┘ an end of the source has moved
//! ```
//!
//! The stop loses nothing, because `Compare` reads the end offsets after the consumer offsets were
//! synced, and finds that no end has moved, that nothing is undecided, and that the destination has
//! replicated every offset. Only a write fence keeps producers from writing after that read.
//! Records that they still write are late writes, which the source watch reports.
//!
//! The caller runs the steps from `Stop` on.
//!
//! The end offsets that prove the source quiet are kept only in memory. If another process takes
//! over the switch, it therefore goes back to `Quiet`, and again sets the write fence.

use std::collections::BTreeMap;
use std::time::Duration;

use super::source_liveness::SILENT;
use crate::reasons::Reason;
use crate::state_topic::switch::Fencing;
use crate::state_topic::switch::{SwitchOptions, SwitchStep};
use crate::types::TopicPartition;

/// After this time, a switch repeats all the slow work of its preparation.
pub const PREPARATION_LIFETIME: Duration = Duration::from_secs(300);

/// How long the `Check` step waits for the transactions that were open at its start to end, and for
/// the destination to catch up.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Without a write fence, the source counts as quiet when no end offset has moved for this time.
const QUIET: Duration = Duration::from_secs(3);

/// Replaces `QUIET` when a write fence is in place. A short wait is still needed, because a request
/// that was authorized just before the ACLs took effect can still be appended.
const SETTLE: Duration = Duration::from_millis(250);

/// The pause between two reads of the end offsets, while the switch waits for anything but quiet.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// How long the switch waits for the owners of the partitions to write their end offsets to the
/// state topic.
const RECORDING_TIME: Duration = Duration::from_secs(5);

/// The end offsets of one partition on both clusters, as a switch compares them. All are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SwitchEnds {
    /// The last stable offset of the source.
    pub stable: i64,
    /// The log end of the source's leader. It includes records that are not replicated yet.
    pub end: i64,
    /// The high watermark of the destination.
    pub copied: i64,
    /// The offset up to which the partition was mirrored, according to the state topic; `None` if
    /// the state topic has no such entry for the partition.
    pub recorded: Option<i64>,
}

/// The ends of all partitions of a switch.
pub type Logs = BTreeMap<TopicPartition, SwitchEnds>;

/// The result of the last action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// All partitions are MIRRORING and have these ends. The requests were sent at `asked_at`.
    Read { asked_at: Duration, logs: Logs },
    /// Nothing blocks the switch, and it was prepared earlier.
    Allowed,
    /// Nothing blocks the switch, and its preparation has just ended.
    Prepared,
    /// Every broker of the source denies writes.
    Fenced,
    /// The consumer offsets are in sync, and the source's transaction coordinators have no open
    /// transaction in the topics.
    OffsetsSynced,
    /// More topics were added to the running switch.
    Added,
    /// A retriable error.
    Waiting(String),
    /// The source does not respond.
    Unresponsive(String),
    /// The switch cannot continue.
    Blocker(Reason),
}

/// The next action of a switch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SwitchAction {
    /// Read the states and end offsets of the partitions now.
    Read,
    /// Read them after a pause.
    ReadLater,
    /// Check that nothing blocks the switch, and do its slow work.
    Prepare,
    /// Deny writes at the source.
    Fence,
    /// Sync the final consumer offsets.
    SyncOffsets,
    /// Stop mirroring the topics and make them writable: the destination has every record.
    Stop,
    GiveUp(Reason),
}

/// The state of a switch until mirroring stops. Times count from the start of the switch.
#[derive(Debug)]
pub struct Progress {
    /// The name of the source cluster, for messages.
    source: String,
    step: SwitchStep,
    fence: Fencing,
    timeout: Duration,
    /// The write fence is in place for all topics of the switch.
    is_fenced: bool,
    baseline: Option<Baseline>,
    /// The time of the last event other than `Event::Unresponsive`.
    last_response_at: Duration,
    /// Until this time, the switch waits for the end offsets of the mirrored partitions to be
    /// written to the state topic.
    awaits_recorded_ends_until: Option<Duration>,
    reason: Option<String>,
}

/// Earlier end offsets, with which later ones are compared.
#[derive(Debug)]
struct Baseline {
    known_since: Duration,
    /// How long these ends had been unchanged before the switch began.
    earlier_quiet: Duration,
    logs: Logs,
}

impl Baseline {
    fn new(logs: Logs, now: Duration) -> Self {
        Self {
            known_since: now,
            earlier_quiet: Duration::ZERO,
            logs,
        }
    }

    fn quiet_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.known_since)
            .saturating_add(self.earlier_quiet)
    }
}

/// The partitions for which a switch waits.
struct Laggards<'l> {
    /// The name of the first partition, and the number of the others.
    names: String,
    /// The ends of the first partition.
    ends: &'l SwitchEnds,
}

impl<'l> Laggards<'l> {
    fn find(logs: &'l Logs, lags: impl Fn(&TopicPartition, &SwitchEnds) -> bool) -> Option<Self> {
        let mut lagging = logs.iter().filter(|(name, ends)| lags(name, ends));
        let (name, ends) = lagging.next()?;
        let names = match lagging.count() {
            0 => name.to_string(),
            more => format!("{name} (and {more} more)"),
        };
        Some(Self { names, ends })
    }

    fn undecided_reason(&self, source: &str) -> String {
        let Self { names, ends } = self;
        format!(
            "{names} has an open transaction or unreplicated records on {source} from offset {}; \
             end the transaction, or wait for its transaction.timeout.ms",
            ends.stable
        )
    }

    fn unequal_reason(&self, source: &str) -> String {
        let Self { names, ends } = self;
        format!(
            "{names} is mirrored up to offset {}, but {source} ends at {}",
            ends.copied, ends.end
        )
    }
}

impl Progress {
    /// Starts a switch, or resumes one whose step is `recorded` in the state topic. It resumes no
    /// later than at `Quiet`.
    pub fn new(recorded: SwitchStep, options: &SwitchOptions, source: &str, now: Duration) -> Self {
        Self {
            source: source.to_owned(),
            step: recorded.min(SwitchStep::Quiet),
            fence: options.fence,
            timeout: options.timeout,
            is_fenced: false,
            baseline: None,
            last_response_at: now,
            awaits_recorded_ends_until: None,
            reason: None,
        }
    }

    /// Takes the ends that the source has had for the last `quiet_for`, while the operator was
    /// stopping the clients.
    pub fn count_earlier_quiet(&mut self, logs: Logs, quiet_for: Duration, now: Duration) {
        self.baseline = Some(Baseline {
            earlier_quiet: quiet_for,
            ..Baseline::new(logs, now)
        });
    }

    /// The pause of [`SwitchAction::ReadLater`].
    pub fn pause(&self, now: Duration) -> Duration {
        let baseline = self
            .baseline
            .as_ref()
            .filter(|_| self.step == SwitchStep::Quiet);
        let until_quiet =
            baseline.and_then(|baseline| self.quiet_time().checked_sub(baseline.quiet_for(now)));
        until_quiet.map_or(POLL_PAUSE, |time| time.min(SETTLE))
    }

    fn quiet_time(&self) -> Duration {
        if self.fence == Fencing::All {
            SETTLE
        } else {
            QUIET
        }
    }

    pub fn step(&self) -> SwitchStep {
        self.step
    }

    /// Why the step is waiting. After [`SwitchAction::Stop`], what it gave up waiting for.
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// The action to take when the switch times out.
    pub fn timed_out(&self) -> SwitchAction {
        let reason = self.reason.as_ref().map(|reason| format!(": {reason}"));
        SwitchAction::GiveUp(
            format!(
                "timed out after {:?} at the step \"{}\"{}",
                self.timeout,
                self.step.words(self.fence),
                reason.unwrap_or_default()
            )
            .into(),
        )
    }

    /// Takes the result of the last action, and returns the next action.
    pub fn on(&mut self, event: Event, now: Duration) -> SwitchAction {
        if !matches!(event, Event::Unresponsive(_)) {
            self.last_response_at = now;
        }

        let action = match event {
            Event::Blocker(reason) => return SwitchAction::GiveUp(reason),
            Event::Unresponsive(reason) if now.saturating_sub(self.last_response_at) >= SILENT => {
                return SwitchAction::GiveUp(reason.into());
            }
            Event::Unresponsive(reason) | Event::Waiting(reason) => {
                // Groups can commit offsets during the wait, so an earlier sync no longer counts.
                self.step = self.step.min(SwitchStep::Offsets);
                self.wait(reason)
            }
            Event::Read { asked_at, logs } if self.step == SwitchStep::Check => {
                self.check(asked_at, &logs, now)
            }
            // The write fence is set only after the `Check` step, so that producers are not blocked
            // for a switch that cannot complete. A switch that gives up removes the fence again.
            Event::Read { .. } if self.fence.is_on() && !self.is_fenced => SwitchAction::Fence,
            Event::Read { asked_at, logs } => self.compare(asked_at, logs, now),
            // The elections of a preparation interrupt mirroring. Producers must not wait behind
            // the fence for that lag, so the `Check` step starts again.
            Event::Prepared if self.fence.is_on() => {
                self.baseline = None;
                SwitchAction::Read
            }
            // The baseline from the `Check` step is kept: if no end offset has moved since, the
            // source has been quiet for all of that time.
            Event::Allowed | Event::Prepared => {
                self.step = SwitchStep::Quiet;
                if self.fence.is_on() {
                    SwitchAction::Fence
                } else {
                    SwitchAction::Read
                }
            }
            // The quiet period starts again, because a request that was authorized before the fence
            // can still be appended.
            Event::Fenced => {
                self.is_fenced = true;
                self.baseline = None;
                SwitchAction::Read
            }
            // The new topics have neither a fence nor a baseline.
            Event::Added => {
                self.step = self.step.min(SwitchStep::Quiet);
                self.is_fenced = false;
                self.baseline = None;
                SwitchAction::Read
            }
            Event::OffsetsSynced => {
                self.step = SwitchStep::Compare;
                self.reason = None;
                SwitchAction::Read
            }
        };

        // A switch that has run out of time aborts, even if it could stop now. A reason to give up
        // is kept, because it says more than the timeout.
        match action {
            SwitchAction::GiveUp(_) => action,
            _ if now >= self.timeout => self.timed_out(),
            _ => action,
        }
    }

    fn wait(&mut self, reason: String) -> SwitchAction {
        self.reason = Some(reason);
        SwitchAction::ReadLater
    }

    /// Returns the baseline. If there is none yet, `logs` becomes it.
    fn baseline(&mut self, logs: &Logs, now: Duration) -> &Baseline {
        self.baseline
            .get_or_insert_with(|| Baseline::new(logs.clone(), now))
    }

    /// Runs the `Check` step, which gives up if a transaction stays open or the lag is too large. A
    /// busy source always has young transactions and some lag, so only the records that existed at
    /// the start of the check count.
    fn check(&mut self, asked_at: Duration, logs: &Logs, now: Duration) -> SwitchAction {
        let baseline = self.baseline(logs, now);
        let is_overdue = asked_at.saturating_sub(baseline.known_since) >= CATCH_UP;
        let goal = |name: &TopicPartition| baseline.logs.get(name).map_or(0, |ends| ends.end);

        let undecided = Laggards::find(logs, |name, ends| ends.stable < goal(name));
        let uncopied = Laggards::find(logs, |name, ends| ends.copied < goal(name));
        let reason = match (undecided, uncopied) {
            (Some(undecided), _) => undecided.undecided_reason(&self.source),
            (None, Some(uncopied)) => {
                format!(
                    "the lag is too large: {}",
                    uncopied.unequal_reason(&self.source)
                )
            }
            (None, None) => {
                self.reason = None;
                return SwitchAction::Prepare;
            }
        };

        if is_overdue {
            SwitchAction::GiveUp(reason.into())
        } else {
            self.wait(reason)
        }
    }

    /// Advances from `Quiet` toward the stop, as far as these end offsets allow.
    fn compare(&mut self, asked_at: Duration, logs: Logs, now: Duration) -> SwitchAction {
        let baseline = self.baseline(&logs, now);
        let quiet_for = baseline.quiet_for(asked_at);
        let has_moved = |name: &TopicPartition, ends: &SwitchEnds| {
            baseline
                .logs
                .get(name)
                .is_none_or(|old| old.end != ends.end)
        };
        if let Some(Laggards { names, .. }) = Laggards::find(&logs, has_moved) {
            return self.restart_quiet(&names, logs, now);
        }

        // An open transaction may still commit, and a stop would treat it as aborted.
        if let Some(undecided) = Laggards::find(&logs, |_, ends| ends.stable < ends.end) {
            self.step = SwitchStep::Quiet;
            return self.wait(undecided.undecided_reason(&self.source));
        }

        if quiet_for < self.quiet_time() {
            self.step = SwitchStep::Quiet;
            return SwitchAction::ReadLater;
        }

        // The destination may be one offset ahead, because truemirror may have appended an epoch
        // barrier when it last stopped mirroring this partition.
        let differs =
            |ends: &SwitchEnds| !(ends.end..=ends.end.saturating_add(1)).contains(&ends.copied);
        if let Some(unequal) = Laggards::find(&logs, |_, ends| differs(ends)) {
            self.step = SwitchStep::Records;
            return self.wait(unequal.unequal_reason(&self.source));
        }

        self.sync_offsets_or_stop(&logs, now)
    }

    /// Starts the quiet period again, because the partitions with these `names` have received
    /// records.
    fn restart_quiet(&mut self, names: &str, logs: Logs, now: Duration) -> SwitchAction {
        self.step = SwitchStep::Quiet;
        self.baseline = Some(Baseline::new(logs, now));
        self.awaits_recorded_ends_until = None;

        let remedy = if self.fence.is_on() {
            "the write fence does not stop superusers"
        } else {
            "stop its producers"
        };
        self.wait(format!(
            "{} is still receiving records in {names}; {remedy}",
            self.source
        ))
    }

    /// Chooses the next action once the source is quiet and the destination has every record.
    /// Mirroring stops only in the `Compare` step, when the consumer offsets have been synced and
    /// no end offset has moved since.
    fn sync_offsets_or_stop(&mut self, logs: &Logs, now: Duration) -> SwitchAction {
        let is_unrecorded =
            |ends: &SwitchEnds| ends.recorded.is_some_and(|recorded| recorded < ends.end);
        let unrecorded = Laggards::find(logs, |_, ends| is_unrecorded(ends)).map(|laggards| {
            let names = laggards.names;
            format!("the process that mirrors {names} has not recorded its end offset")
        });
        if unrecorded.is_some() && self.awaits_recorded_ends(now) {
            // Groups can commit offsets during this wait, so the switch goes back to syncing them.
            self.step = SwitchStep::Offsets;
            self.reason = unrecorded;
            return SwitchAction::ReadLater;
        }

        if self.step == SwitchStep::Compare {
            self.reason = unrecorded;
            return SwitchAction::Stop;
        }

        if self.step != SwitchStep::Offsets {
            self.reason = None;
        }
        self.step = SwitchStep::Offsets;
        SwitchAction::SyncOffsets
    }

    /// True while the switch should wait for the mirrored end offsets to be written to the state
    /// topic. A failback needs to know where each partition's copy ended. If both the owner and the
    /// source fail while mirroring stops, only the state topic can tell.
    ///
    /// The wait begins after the first consumer offset sync, because most processes have written
    /// their end offsets by then.
    fn awaits_recorded_ends(&mut self, now: Duration) -> bool {
        if self.step == SwitchStep::Compare {
            // The wait takes at most half of the remaining time, so that it cannot make the switch
            // time out.
            let longest_wait = RECORDING_TIME.min(self.timeout.saturating_sub(now) / 2);
            self.awaits_recorded_ends_until
                .get_or_insert(now + longest_wait);
        }
        self.awaits_recorded_ends_until
            .is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use SwitchStep::{Check, Compare, Offsets, Quiet, Records};

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn progress(step: SwitchStep, fence: bool) -> Progress {
        let options = SwitchOptions {
            fence: if fence { Fencing::All } else { Fencing::Off },
            timeout: ms(60_000),
            ..SwitchOptions::default()
        };
        Progress::new(step, &options, "eu", Duration::ZERO)
    }

    /// Passes the switch a read of the source's last stable offset, the source's log end offset and
    /// the destination's high watermark.
    fn read(progress: &mut Progress, at: u64, ends: [i64; 3]) -> SwitchAction {
        read_recorded(progress, at, ends, None)
    }

    fn read_recorded(
        progress: &mut Progress,
        at: u64,
        [stable, end, copied]: [i64; 3],
        recorded: Option<i64>,
    ) -> SwitchAction {
        let ends = SwitchEnds {
            stable,
            end,
            copied,
            recorded,
        };
        let logs = [(TopicPartition::new("t", 0), ends)].into();
        let asked_at = ms(at);
        progress.on(Event::Read { asked_at, logs }, asked_at)
    }

    fn gives_up(action: &SwitchAction, words: &str) -> bool {
        matches!(action, SwitchAction::GiveUp(reason) if reason.facts.contains(words))
    }

    /// A switch with a write fence that has synced the consumer offsets at end offset 10.
    fn at_compare() -> Progress {
        let mut switch = progress(Quiet, true);
        assert_eq!(read(&mut switch, 0, [10; 3]), SwitchAction::Fence);
        assert_eq!(switch.on(Event::Fenced, ms(0)), SwitchAction::Read);
        assert_eq!(read(&mut switch, 0, [10; 3]), SwitchAction::ReadLater);
        assert_eq!(read(&mut switch, 250, [10; 3]), SwitchAction::SyncOffsets);
        assert_eq!(switch.on(Event::OffsetsSynced, ms(300)), SwitchAction::Read);
        switch
    }

    #[test]
    fn the_switch_check_waits_only_for_records_that_existed_when_it_began() {
        for (ends, refusal) in [
            ([10, 99, 10], None),
            ([5, 99, 5], Some("open transaction")),
            ([99, 99, 9], Some("the lag is too large")),
        ] {
            let mut switch = progress(Check, false);
            assert_eq!(read(&mut switch, 0, [5, 10, 5]), SwitchAction::ReadLater);
            let action = read(&mut switch, 5_000, ends);
            match refusal {
                None => assert_eq!(action, SwitchAction::Prepare),
                Some(words) => assert!(gives_up(&action, words), "{action:?}"),
            }
        }
    }

    #[test]
    fn the_initial_lag_check_counts_as_time_without_writes_if_no_end_offset_moved() {
        for (at, end, action) in [
            (2_999, 10, SwitchAction::ReadLater),
            (3_000, 10, SwitchAction::SyncOffsets),
            (9_000, 11, SwitchAction::ReadLater),
        ] {
            let mut switch = progress(Check, false);
            assert_eq!(read(&mut switch, 0, [10; 3]), SwitchAction::Prepare);
            assert_eq!(switch.on(Event::Allowed, ms(at)), SwitchAction::Read);
            assert_eq!(read(&mut switch, at, [end; 3]), action, "{at} {end}");
        }
    }

    #[test]
    fn quiet_before_the_confirmation_counts_only_if_no_end_offset_has_moved_since() {
        for (quiet_for, end, action) in [
            (3_000, 10, SwitchAction::SyncOffsets),
            (2_000, 10, SwitchAction::ReadLater),
            (9_000, 11, SwitchAction::ReadLater),
        ] {
            let mut switch = progress(Check, false);
            let ends = SwitchEnds {
                stable: 10,
                end: 10,
                copied: 10,
                recorded: None,
            };
            let logs = [(TopicPartition::new("t", 0), ends)].into();
            switch.count_earlier_quiet(logs, ms(quiet_for), ms(0));

            assert_eq!(read(&mut switch, 0, [end; 3]), SwitchAction::Prepare);
            assert_eq!(switch.on(Event::Allowed, ms(0)), SwitchAction::Read);
            assert_eq!(read(&mut switch, 0, [end; 3]), action, "{quiet_for} {end}");
        }
    }

    #[test]
    fn the_lag_from_a_preparation_is_mirrored_before_the_write_fence_is_set() {
        let mut switch = progress(Check, true);
        assert_eq!(read(&mut switch, 0, [10; 3]), SwitchAction::Prepare);
        assert_eq!(switch.on(Event::Prepared, ms(5_000)), SwitchAction::Read);
        assert_eq!(
            read(&mut switch, 5_000, [90, 90, 40]),
            SwitchAction::ReadLater
        );
        assert_eq!(
            read(&mut switch, 6_000, [99, 99, 90]),
            SwitchAction::Prepare
        );
        assert_eq!(switch.on(Event::Allowed, ms(6_000)), SwitchAction::Fence);
    }

    #[test]
    fn a_switch_always_waits_briefly_after_setting_the_write_fence() {
        let mut switch = progress(Check, true);
        assert_eq!(read(&mut switch, 0, [10; 3]), SwitchAction::Prepare);
        assert_eq!(switch.on(Event::Allowed, ms(9_000)), SwitchAction::Fence);
        assert_eq!(switch.on(Event::Fenced, ms(9_000)), SwitchAction::Read);

        assert_eq!(read(&mut switch, 9_000, [10; 3]), SwitchAction::ReadLater);
        assert_eq!(read(&mut switch, 9_250, [10; 3]), SwitchAction::SyncOffsets);
    }

    #[test]
    fn a_switch_completes_only_when_end_offsets_match_and_have_not_moved() {
        for (ends, action, step) in [
            ([10, 10, 10], SwitchAction::Stop, Compare),
            // The extra offset is a control record from an earlier stop of mirroring.
            ([10, 10, 11], SwitchAction::Stop, Compare),
            ([10, 10, 12], SwitchAction::ReadLater, Records),
            ([10, 10, 9], SwitchAction::ReadLater, Records),
            // A record that only the leader has.
            ([10, 11, 10], SwitchAction::ReadLater, Quiet),
            // A late record or a transaction marker that is already mirrored. Groups may have read
            // it since their offsets were synced.
            ([11, 11, 11], SwitchAction::ReadLater, Quiet),
            ([9, 10, 10], SwitchAction::ReadLater, Quiet),
        ] {
            let mut switch = at_compare();
            let found = read(&mut switch, 400, ends);
            assert_eq!((found, switch.step()), (action, step), "{ends:?}");
        }
    }

    #[test]
    fn a_switch_waits_a_limited_time_for_end_offsets_to_reach_the_state_topic() {
        // The times of the first and second comparison, the end offset in the state topic at the
        // second, and the expected action.
        for (first_at, at, recorded, action) in [
            (400, 500, 10, SwitchAction::Stop),
            (400, 5_399, 9, SwitchAction::ReadLater),
            (400, 5_400, 9, SwitchAction::Stop),
            // The switch times out at 60 s, so it waits only half of the remaining 2 s.
            (58_000, 59_000, 9, SwitchAction::Stop),
        ] {
            let mut switch = at_compare();
            let first = read_recorded(&mut switch, first_at, [10; 3], Some(9));
            assert_eq!(first, SwitchAction::ReadLater);
            assert_eq!(read(&mut switch, at, [10; 3]), SwitchAction::SyncOffsets);
            assert_eq!(switch.on(Event::OffsetsSynced, ms(at)), SwitchAction::Read);
            let second = read_recorded(&mut switch, at, [10; 3], Some(recorded));
            assert_eq!(second, action, "{first_at} {at} {recorded}");
            assert_eq!(switch.reason().is_some(), recorded < 10);
        }
    }

    /// A change of the step is a write to the state topic, and removes the reason that the command
    /// shows.
    #[test]
    fn waiting_for_end_offsets_to_reach_the_state_topic_keeps_the_step_and_its_message() {
        let mut switch = at_compare();
        for at in [400, 450, 5_399] {
            let action = read_recorded(&mut switch, at, [10; 3], Some(9));
            assert_eq!(
                (action, switch.step()),
                (SwitchAction::ReadLater, Offsets),
                "{at}"
            );
            let wanted = "the process that mirrors t-0 has not recorded its end offset";
            assert_eq!(switch.reason(), Some(wanted));
        }
        let action = read_recorded(&mut switch, 5_400, [10; 3], Some(9));
        assert_eq!(action, SwitchAction::SyncOffsets);
    }

    #[test]
    fn new_source_records_restart_the_wait_for_end_offsets_to_reach_the_state_topic() {
        let mut switch = at_compare();
        assert_eq!(
            read_recorded(&mut switch, 400, [10; 3], Some(9)),
            SwitchAction::ReadLater
        );
        assert_eq!(read(&mut switch, 6_000, [11; 3]), SwitchAction::ReadLater);
        assert_eq!(
            read_recorded(&mut switch, 6_250, [11; 3], Some(10)),
            SwitchAction::SyncOffsets
        );
        assert_eq!(
            switch.on(Event::OffsetsSynced, ms(6_300)),
            SwitchAction::Read
        );
        assert_eq!(
            read_recorded(&mut switch, 6_300, [11; 3], Some(10)),
            SwitchAction::ReadLater
        );
    }

    #[test]
    fn without_a_write_fence_a_switch_waits_for_3_seconds_without_source_writes() {
        let mut switch = progress(Compare, false);
        for (at, end) in [(0, 1), (2_000, 2), (4_999, 2)] {
            assert_eq!(read(&mut switch, at, [end; 3]), SwitchAction::ReadLater);
        }
        assert_eq!(read(&mut switch, 5_000, [2; 3]), SwitchAction::SyncOffsets);
        assert_eq!(switch.step(), Offsets);
        let action = read(&mut switch, 60_000, [3; 3]);
        assert!(
            gives_up(&action, "eu is still receiving records in t-0"),
            "{action:?}"
        );
    }

    #[test]
    fn a_switch_denies_writes_to_added_topics_and_syncs_offsets_again_after_an_error() {
        let mut switch = at_compare();
        switch.on(Event::Added, ms(400));
        assert_eq!(read(&mut switch, 500, [10; 3]), SwitchAction::Fence);
        let mut switch = at_compare();
        switch.on(Event::Waiting("election".into()), ms(400));
        assert_eq!(read(&mut switch, 500, [10; 3]), SwitchAction::SyncOffsets);
    }

    /// Each change of step writes a state record, and hides the reason.
    #[test]
    fn a_delayed_consumer_offset_sync_keeps_the_switch_step_and_its_message() {
        let mut switch = at_compare();
        for at in [400, 500] {
            switch.on(Event::Waiting("open".into()), ms(at));
            assert_eq!((switch.step(), switch.reason()), (Offsets, Some("open")));
            assert_eq!(read(&mut switch, at, [10; 3]), SwitchAction::SyncOffsets);
            assert_eq!((switch.step(), switch.reason()), (Offsets, Some("open")));
        }
        // The open transaction has ended, and its marker has moved the source's end offset.
        assert_eq!(switch.on(Event::OffsetsSynced, ms(600)), SwitchAction::Read);
        assert_eq!(
            read(&mut switch, 600, [11, 11, 10]),
            SwitchAction::ReadLater
        );
        assert_eq!(switch.step(), Quiet);
    }

    #[test]
    fn an_unreachable_source_aborts_the_switch() {
        let mut switch = at_compare();
        let mut silent = |at| switch.on(Event::Unresponsive("silent".into()), ms(at));
        assert_eq!(silent(10_000), SwitchAction::ReadLater);
        assert!(gives_up(&silent(10_300), "silent"));
    }
}
