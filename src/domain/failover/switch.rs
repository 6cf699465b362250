//! The state machine of a planned switch. From the end offsets on both clusters, it decides when
//! producers have stopped and every record is mirrored, so that mirroring can stop without loss.
//! The caller performs each requested action, and passes the result back as an event.
//!
//! The steps check the lag and permissions, wait until the source is quiet, wait for the last
//! records, sync the consumer offsets, and compare the end offsets once more:
//!
//! ```text
//! Check ──► Quiet ──► Records ──► Commits ──► Compare ──► Stop
//!             ▲──────────┴───────────────────────┘ an end of the source has moved
//! ```
//!
//! The proof is kept in memory. A new coordinator therefore goes back to `Quiet`, and sets the
//! write fence again.

use std::collections::BTreeMap;
use std::time::Duration;

use super::source_liveness::SILENT;
use crate::state_topic::switch::{SwitchOptions, SwitchStep};
use crate::types::TopicPartition;

/// How long transactions that are open at the check have to end, and the copy has to catch up.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Without a write fence, the source is quiet when no end has moved for this time.
const QUIET: Duration = Duration::from_secs(3);

/// The same with a write fence in place. A request that was authorized just before the ACL can
/// still be appended.
const SETTLE: Duration = Duration::from_millis(250);

/// How long the processes that mirror the partitions have to record their end offsets. Older
/// versions never do.
const RECORDING_TIME: Duration = Duration::from_secs(5);

/// The ends of one partition at both clusters, as a switch compares them. All are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SwitchEnds {
    /// The last stable offset of the source.
    pub stable: i64,
    /// The log end of the source's leader. It includes records that are not replicated yet.
    pub end: i64,
    /// The high watermark of the destination.
    pub copied: i64,
    /// The end of the copy in the state topic; `None` if the partition has no history.
    pub recorded: Option<i64>,
}

/// The ends of all partitions of a switch.
pub type Logs = BTreeMap<TopicPartition, SwitchEnds>;

/// The result of the last action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// All partitions are MIRRORING and have these ends. The requests were sent at `asked_at`.
    Read { asked_at: Duration, logs: Logs },
    /// truemirror has the required permissions.
    Allowed,
    /// Every broker of the source denies writes.
    Fenced,
    /// The consumer offsets are in sync, and the source's transaction coordinators have no open
    /// transaction in the topics.
    OffsetsSynced,
    /// Further topics have joined the switch.
    Added,
    /// A retriable error.
    Waiting(String),
    /// The source does not respond.
    Unresponsive(String),
    /// The switch cannot continue.
    Blocker(String),
}

/// The next action of a switch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SwitchAction {
    /// Read states and ends now.
    Read,
    /// Read them after a pause.
    ReadLater,
    /// Check that truemirror has the permissions for the switch.
    CheckPermissions,
    /// Deny writes at the source.
    Fence,
    /// Sync the final consumer offsets.
    SyncOffsets,
    /// Stop the topics: the copy has every record.
    Stop,
    GiveUp(String),
}

/// A switch before its stop. Times count from the start of the switch.
#[derive(Debug)]
pub struct Progress {
    /// The name of the source in reasons.
    source: String,
    step: SwitchStep,
    fence: bool,
    timeout: Duration,
    is_fenced: bool,
    baseline: Option<Baseline>,
    heard_at: Duration,
    /// The switch waits for the recorded ends of the copies until this time.
    awaits_recorded_ends_until: Option<Duration>,
    reason: Option<String>,
}

/// The ends that later ends are compared with.
#[derive(Debug)]
struct Baseline {
    known_since: Duration,
    logs: Logs,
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
    /// Starts a switch, or resumes from the recorded step.
    pub fn new(recorded: SwitchStep, options: &SwitchOptions, source: &str, now: Duration) -> Self {
        Self {
            source: source.to_owned(),
            step: recorded.min(SwitchStep::Quiet),
            fence: options.fence,
            timeout: options.timeout,
            is_fenced: false,
            baseline: None,
            heard_at: now,
            awaits_recorded_ends_until: None,
            reason: None,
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
        SwitchAction::GiveUp(format!(
            "timed out after {:?} at the step \"{}\"{}",
            self.timeout,
            self.step.words(self.fence),
            reason.unwrap_or_default()
        ))
    }

    /// Takes the result of the last action, and returns the next action.
    pub fn on(&mut self, event: Event, now: Duration) -> SwitchAction {
        if !matches!(event, Event::Unresponsive(_)) {
            self.heard_at = now;
        }

        let task = match event {
            Event::Blocker(reason) => return SwitchAction::GiveUp(reason),
            Event::Unresponsive(reason) if now.saturating_sub(self.heard_at) >= SILENT => {
                return SwitchAction::GiveUp(reason);
            }
            Event::Unresponsive(reason) | Event::Waiting(reason) => {
                self.step = self.step.min(SwitchStep::Commits);
                self.wait(reason)
            }
            Event::Read { asked_at, logs } if self.step == SwitchStep::Check => {
                self.check(asked_at, &logs, now)
            }
            // The fence is set only after the check, so that producers are not blocked for a switch
            // that cannot complete. A switch that gives up removes the fence again.
            Event::Read { .. } if self.fence && !self.is_fenced => SwitchAction::Fence,
            Event::Read { asked_at, logs } => self.compare(asked_at, logs, now),
            // The baseline of the check stays: if no end has moved since, the source has been quiet
            // for all of that time.
            Event::Allowed => {
                self.step = SwitchStep::Quiet;
                if self.fence {
                    SwitchAction::Fence
                } else {
                    SwitchAction::Read
                }
            }
            Event::Fenced => {
                self.is_fenced = true;
                self.baseline = None;
                SwitchAction::Read
            }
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

        match task {
            SwitchAction::GiveUp(_) => task,
            _ if now >= self.timeout => self.timed_out(),
            _ => task,
        }
    }

    fn wait(&mut self, reason: String) -> SwitchAction {
        self.reason = Some(reason);
        SwitchAction::ReadLater
    }

    /// The first ends that were read become the baseline.
    fn baseline(&mut self, logs: &Logs, now: Duration) -> &Baseline {
        self.baseline.get_or_insert_with(|| Baseline {
            known_since: now,
            logs: logs.clone(),
        })
    }

    /// A busy source always has young transactions and some lag. So only the records at the start
    /// of the check count.
    fn check(&mut self, asked_at: Duration, logs: &Logs, now: Duration) -> SwitchAction {
        let baseline = self.baseline(logs, now);
        let is_late = asked_at.saturating_sub(baseline.known_since) >= CATCH_UP;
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
                return SwitchAction::CheckPermissions;
            }
        };

        if is_late {
            SwitchAction::GiveUp(reason)
        } else {
            self.wait(reason)
        }
    }

    /// Advances from `Quiet` toward the stop, as far as these end offsets allow.
    fn compare(&mut self, asked_at: Duration, logs: Logs, now: Duration) -> SwitchAction {
        let baseline = self.baseline(&logs, now);
        let still_for = asked_at.saturating_sub(baseline.known_since);
        let has_moved = |name: &TopicPartition, ends: &SwitchEnds| {
            baseline
                .logs
                .get(name)
                .is_none_or(|old| old.end != ends.end)
        };
        if let Some(Laggards { names, .. }) = Laggards::find(&logs, has_moved) {
            return self.restart_quiet(&names, logs, now);
        }

        if let Some(undecided) = Laggards::find(&logs, |_, ends| ends.stable < ends.end) {
            self.step = SwitchStep::Quiet;
            return self.wait(undecided.undecided_reason(&self.source));
        }

        let quiet_time = if self.fence { SETTLE } else { QUIET };
        if still_for < quiet_time {
            self.step = SwitchStep::Quiet;
            return SwitchAction::ReadLater;
        }

        // The copy may end with the control record of an earlier stop.
        let differs =
            |ends: &SwitchEnds| !(ends.end..=ends.end.saturating_add(1)).contains(&ends.copied);
        if let Some(unequal) = Laggards::find(&logs, |_, ends| differs(ends)) {
            self.step = SwitchStep::Records;
            return self.wait(unequal.unequal_reason(&self.source));
        }

        self.sync_offsets_or_stop(&logs, now)
    }

    /// The partitions with these `names` have received records, so the quiet period starts again.
    fn restart_quiet(&mut self, names: &str, logs: Logs, now: Duration) -> SwitchAction {
        self.step = SwitchStep::Quiet;
        self.baseline = Some(Baseline {
            known_since: now,
            logs,
        });
        self.awaits_recorded_ends_until = None;

        let remedy = if self.fence {
            "the write fence does not stop superusers"
        } else {
            "stop its producers, or add --fence"
        };
        self.wait(format!(
            "{} is still receiving records in {names}; {remedy}",
            self.source
        ))
    }

    /// The source is quiet, and the copy has every record. The stop follows only in `Compare`, when
    /// the consumer offsets have been synced and no end offset has moved since.
    fn sync_offsets_or_stop(&mut self, logs: &Logs, now: Duration) -> SwitchAction {
        let is_unrecorded =
            |ends: &SwitchEnds| ends.recorded.is_some_and(|recorded| recorded < ends.end);
        let unrecorded = Laggards::find(logs, |_, ends| is_unrecorded(ends)).map(|laggards| {
            let names = laggards.names;
            format!("the process that mirrors {names} has not recorded its end offset")
        });
        if unrecorded.is_some() && self.awaits_recorded_ends(now) {
            // Groups can commit during the wait.
            self.step = SwitchStep::Commits;
            self.reason = unrecorded;
            return SwitchAction::ReadLater;
        }

        if self.step == SwitchStep::Compare {
            self.reason = unrecorded;
            return SwitchAction::Stop;
        }

        if self.step != SwitchStep::Commits {
            self.reason = None;
        }
        self.step = SwitchStep::Commits;
        SwitchAction::SyncOffsets
    }

    /// A failback needs the end offset of each copy. If both the mirroring process and the source
    /// fail during the stop, only the state topic has it. The wait begins after the first offset
    /// sync, because most processes have recorded their end offsets by then.
    fn awaits_recorded_ends(&mut self, now: Duration) -> bool {
        if self.step == SwitchStep::Compare {
            // This wait must not make the switch give up.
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
    use SwitchStep::{Check, Commits, Compare, Quiet, Records};

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn progress(step: SwitchStep, fence: bool) -> Progress {
        let options = SwitchOptions {
            fence,
            timeout: ms(60_000),
            ..SwitchOptions::default()
        };
        Progress::new(step, &options, "eu", Duration::ZERO)
    }

    /// Reads the last stable offset, the log end and the end of the copy.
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

    fn gives_up(task: &SwitchAction, words: &str) -> bool {
        matches!(task, SwitchAction::GiveUp(reason) if reason.contains(words))
    }

    /// A fenced switch that has synced the consumer offsets at end offset 10.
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
            let task = read(&mut switch, 5_000, ends);
            match refusal {
                None => assert_eq!(task, SwitchAction::CheckPermissions),
                Some(words) => assert!(gives_up(&task, words), "{task:?}"),
            }
        }
    }

    #[test]
    fn the_check_counts_toward_the_quiet_period_if_no_end_offset_moved() {
        for (at, end, task) in [
            (2_999, 10, SwitchAction::ReadLater),
            (3_000, 10, SwitchAction::SyncOffsets),
            (9_000, 11, SwitchAction::ReadLater),
        ] {
            let mut switch = progress(Check, false);
            assert_eq!(
                read(&mut switch, 0, [10; 3]),
                SwitchAction::CheckPermissions
            );
            assert_eq!(switch.on(Event::Allowed, ms(at)), SwitchAction::Read);
            assert_eq!(read(&mut switch, at, [end; 3]), task, "{at} {end}");
        }
    }

    #[test]
    fn a_switch_always_waits_briefly_after_setting_the_write_fence() {
        let mut switch = progress(Check, true);
        assert_eq!(
            read(&mut switch, 0, [10; 3]),
            SwitchAction::CheckPermissions
        );
        assert_eq!(switch.on(Event::Allowed, ms(9_000)), SwitchAction::Fence);
        assert_eq!(switch.on(Event::Fenced, ms(9_000)), SwitchAction::Read);

        assert_eq!(read(&mut switch, 9_000, [10; 3]), SwitchAction::ReadLater);
        assert_eq!(read(&mut switch, 9_250, [10; 3]), SwitchAction::SyncOffsets);
    }

    #[test]
    fn a_switch_completes_only_when_end_offsets_match_and_have_not_moved() {
        for (ends, task, step) in [
            ([10, 10, 10], SwitchAction::Stop, Compare),
            // The control record of an earlier stop.
            ([10, 10, 11], SwitchAction::Stop, Compare),
            ([10, 10, 12], SwitchAction::ReadLater, Records),
            ([10, 10, 9], SwitchAction::ReadLater, Records),
            // A record that only the leader has.
            ([10, 11, 10], SwitchAction::ReadLater, Quiet),
            // A late record or a marker, already copied: groups may have read it.
            ([11, 11, 11], SwitchAction::ReadLater, Quiet),
            ([9, 10, 10], SwitchAction::ReadLater, Quiet),
        ] {
            let mut switch = at_compare();
            let found = read(&mut switch, 400, ends);
            assert_eq!((found, switch.step()), (task, step), "{ends:?}");
        }
    }

    #[test]
    fn a_switch_waits_a_limited_time_for_end_offsets_to_be_recorded() {
        // The time of the first comparison, and of the second with its recorded end.
        for (first_at, at, recorded, task) in [
            (400, 500, 10, SwitchAction::Stop),
            (400, 5_399, 9, SwitchAction::ReadLater),
            (400, 5_400, 9, SwitchAction::Stop),
            // The time limit is 60 s.
            (58_000, 59_000, 9, SwitchAction::Stop),
        ] {
            let mut switch = at_compare();
            let first = read_recorded(&mut switch, first_at, [10; 3], Some(9));
            assert_eq!(first, SwitchAction::ReadLater);
            assert_eq!(read(&mut switch, at, [10; 3]), SwitchAction::SyncOffsets);
            assert_eq!(switch.on(Event::OffsetsSynced, ms(at)), SwitchAction::Read);
            let second = read_recorded(&mut switch, at, [10; 3], Some(recorded));
            assert_eq!(second, task, "{first_at} {at} {recorded}");
            assert_eq!(switch.reason().is_some(), recorded < 10);
        }
    }

    /// A change of the step is a write to the state topic, and removes the reason that the command
    /// shows.
    #[test]
    fn waiting_for_recorded_end_offsets_does_not_change_the_step_or_reason() {
        let mut switch = at_compare();
        for at in [400, 450, 5_399] {
            let task = read_recorded(&mut switch, at, [10; 3], Some(9));
            assert_eq!(
                (task, switch.step()),
                (SwitchAction::ReadLater, Commits),
                "{at}"
            );
            let wanted = "the process that mirrors t-0 has not recorded its end offset";
            assert_eq!(switch.reason(), Some(wanted));
        }
        let task = read_recorded(&mut switch, 5_400, [10; 3], Some(9));
        assert_eq!(task, SwitchAction::SyncOffsets);
    }

    #[test]
    fn new_source_records_restart_the_wait_for_recorded_end_offsets() {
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
    fn without_a_fence_the_source_must_be_quiet_for_seconds() {
        let mut switch = progress(Compare, false);
        for (at, end) in [(0, 1), (2_000, 2), (4_999, 2)] {
            assert_eq!(read(&mut switch, at, [end; 3]), SwitchAction::ReadLater);
        }
        assert_eq!(read(&mut switch, 5_000, [2; 3]), SwitchAction::SyncOffsets);
        assert_eq!(switch.step(), Commits);
        let task = read(&mut switch, 60_000, [3; 3]);
        assert!(
            gives_up(&task, "eu is still receiving records in t-0"),
            "{task:?}"
        );
    }

    #[test]
    fn a_switch_fences_new_topics_and_syncs_offsets_again_after_an_error() {
        let mut switch = at_compare();
        switch.on(Event::Added, ms(400));
        assert_eq!(read(&mut switch, 500, [10; 3]), SwitchAction::Fence);
        let mut switch = at_compare();
        switch.on(Event::Waiting("election".into()), ms(400));
        assert_eq!(read(&mut switch, 500, [10; 3]), SwitchAction::SyncOffsets);
    }

    /// Each change of step writes a state record, and hides the reason.
    #[test]
    fn a_delayed_offset_sync_does_not_change_the_step_or_reason() {
        let mut switch = at_compare();
        for at in [400, 500] {
            switch.on(Event::Waiting("open".into()), ms(at));
            assert_eq!((switch.step(), switch.reason()), (Commits, Some("open")));
            assert_eq!(read(&mut switch, at, [10; 3]), SwitchAction::SyncOffsets);
            assert_eq!((switch.step(), switch.reason()), (Commits, Some("open")));
        }
        // The marker of the transaction.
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
