//! Replays one partition of a rescue topic. It sends each saved record to the active cluster,
//! unless it is already there or was saved twice. In a compacted topic, a record is also skipped if
//! a client has since written a newer value for its key.

use bytes::Bytes;
use truemirror_domain::replay::keys::NewerKeys;
use truemirror_kafka::record_format::quote_part;
use truemirror_kafka::records::isolation::IsolationLevel::ReadCommitted;
use truemirror_wire::records::Record;

use super::error::ReplayError;
use super::journal::{Replayed, Writer};
use super::lost::LostAgain;
use super::originals::{Finder, Rescued, Run};
use super::place::{Bounds, ClusterTopic};
use super::report::{ConcurrentlyWrittenKey, Progress, ReplaySummary, RescuePosition};
use super::sender::Sender;

/// Reads a compacted partition of the active cluster from the failover on, to learn for which keys
/// clients have written newer values.
pub(super) struct KeyWatch<'k> {
    pub(super) keys: NewerKeys<'k>,
    /// The next offset to read.
    pub(super) offset: i64,
    /// The offsets to which replays have written records of this rescue topic and of older ones.
    /// These do not count as newer values.
    pub(super) replayed: Replayed,
}

impl KeyWatch<'_> {
    /// Reads up to `end` and notes who wrote each key. Waits for open transactions below `end`.
    async fn read_to(
        &mut self,
        target: &ClusterTopic,
        index: i32,
        end: i64,
    ) -> Result<(), ReplayError> {
        let mut reader = target.log(index).read(self.offset..end, ReadCommitted);
        while let Some(batch) = reader.next().await? {
            let is_replayed = self.replayed.in_batch(&batch);
            for record in &batch.records {
                match &record.key {
                    Some(key) if is_replayed(record.offset) => self.keys.written_by_replay(key),
                    Some(key) => self.keys.written_by_client(key, record.offset),
                    None => {}
                }
            }
        }

        self.offset = self.offset.max(end);
        Ok(())
    }
}

/// The decision about a rescued record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordAction {
    AlreadyThere,
    RescuedTwice,
    Superseded,
    Send,
}

/// Search the active topic and the already handled parts of rescue topics for duplicates of the
/// records in one `Run` (a part of a rescue partition whose original offsets ascend).
struct DuplicateFinders {
    active: Finder,
    rescued: Vec<Finder>,
}

/// One partition of a replay.
pub(super) struct PartitionReplay<'p, 'r> {
    pub(super) target: &'p ClusterTopic,
    pub(super) index: i32,
    /// The offsets of the active cluster's partition when its replay begins.
    pub(super) active: Bounds,
    /// Earlier replays have sent or skipped the records below this offset of the rescue partition.
    pub(super) resume_at: i64,
    /// The original offset from which the saved records were never removed from their topic. They
    /// are not sent.
    pub(super) kept_from: i64,
    /// The records that replays have sent from this rescue topic and from the topic's other rescue
    /// topics.
    pub(super) sent_before: Replayed,
    /// The runs whose records have been sent or skipped, including those of other rescue topics.
    pub(super) handled_runs: Vec<Run>,
    /// The saved records that had been replayed once, and were then lost in another failover.
    pub(super) lost_again: LostAgain<'p>,
    /// `None` unless the topic is compacted.
    pub(super) watch: Option<KeyWatch<'p>>,
    /// `None` in a dry run.
    pub(super) sender: Option<Sender<'p, 'r>>,
    pub(super) outcome: &'p mut ReplaySummary,
    pub(super) progress: &'p Progress,
}

impl PartitionReplay<'_, '_> {
    pub(super) async fn replay(mut self, runs: &[Run]) -> Result<(), ReplayError> {
        let replayed = self.replay_runs(runs).await;

        // Count and check the keys even after an error. The earlier transactions stay committed,
        // and clients may have written the same keys concurrently.
        self.count_committed();
        if replayed.is_err()
            && let Some(sender) = &mut self.sender
        {
            sender.abort().await;
        }
        let checked = self.check_keys().await;
        replayed.and(checked)
    }

    async fn replay_runs(&mut self, runs: &[Run]) -> Result<(), ReplayError> {
        if let Some(watch) = &mut self.watch {
            watch.offset = watch.offset.max(self.active.start);
        }
        self.follow_active_log().await?;

        for run in runs {
            self.replay_run(run).await?;
            self.handled_runs.push(run.clone());
        }
        Ok(())
    }

    async fn replay_run(&mut self, run: &Run) -> Result<(), ReplayError> {
        let mut duplicates = self.duplicate_finders(run);
        let mut reader = run.read();
        while let Some(Rescued { position, original }) = reader.next().await? {
            self.progress.count_handled();

            // If the active log already has a saved record, the key watch has taken it for a
            // client's newer value and must be corrected. That includes the records before
            // `resume_at`. A record from `kept_from` on needs no correction, because it really is
            // newer than all records to send.
            let is_kept = original.offset >= self.kept_from;
            let is_there = !is_kept && duplicates.active.has(&original).await?;
            if is_there && let (Some(watch), Some(key)) = (&mut self.watch, &original.key) {
                watch.keys.was_rescued(key, original.offset);
            }
            if position < self.resume_at {
                continue;
            }

            self.note_origin(position, &original).await?;
            let action = if is_there || is_kept {
                RecordAction::AlreadyThere
            } else {
                self.action_for_missing(&original, &mut duplicates).await?
            };
            self.carry_out(action, position, original).await?;

            if self.sender.as_ref().is_some_and(Sender::is_due) {
                self.flush(position.saturating_add(1)).await?;
            }
        }

        if run.positions.end > self.resume_at {
            self.flush(run.positions.end).await?;
        }
        Ok(())
    }

    /// Ends the transaction if this record has another origin than the previous one. The origin is
    /// the first rescue topic that held a record, and a transaction's progress entry can name only
    /// one.
    async fn note_origin(&mut self, position: i64, original: &Record) -> Result<(), ReplayError> {
        let origin = self.lost_again.origin(original.offset);
        if self
            .sender
            .as_ref()
            .is_some_and(|sender| sender.origin != origin)
        {
            self.flush(position).await?;
        }
        if let Some(sender) = &mut self.sender {
            sender.origin = origin;
        }
        Ok(())
    }

    fn duplicate_finders(&self, run: &Run) -> DuplicateFinders {
        let start = self.active.start.max(*run.old_offsets.start());
        let end = self
            .active
            .stable
            .min(run.old_offsets.end().saturating_add(1));
        let log = self.target.log(self.index);

        let overlapping = self.handled_runs.iter().filter(|other| other.overlaps(run));
        DuplicateFinders {
            active: Finder::in_active_log(&log, start..end, self.sent_before.clone()),
            rescued: overlapping.map(Finder::in_run).collect(),
        }
    }

    /// Decides what to do with a record that the active log does not have at its original offset.
    async fn action_for_missing(
        &mut self,
        original: &Record,
        duplicates: &mut DuplicateFinders,
    ) -> Result<RecordAction, ReplayError> {
        for finder in &mut duplicates.rescued {
            if finder.has(original).await? {
                return Ok(RecordAction::RescuedTwice);
            }
        }

        if let (Some(watch), Some(key)) = (&mut self.watch, &original.key)
            && watch.keys.keeps_newer_record(key)
        {
            return Ok(RecordAction::Superseded);
        }
        Ok(RecordAction::Send)
    }

    async fn carry_out(
        &mut self,
        action: RecordAction,
        position: i64,
        original: Record,
    ) -> Result<(), ReplayError> {
        match action {
            RecordAction::AlreadyThere => self.outcome.already_there += 1,
            RecordAction::RescuedTwice => self.outcome.rescued_twice += 1,
            RecordAction::Superseded => self.outcome.note_superseded(RescuePosition {
                partition: self.index,
                offset: position,
            }),
            RecordAction::Send => {
                self.outcome.not_compared += u64::from(original.offset < self.active.start);
                self.outcome.note_payload(original.key.as_deref());
                self.outcome.note_payload(original.value.as_deref());
                match &mut self.sender {
                    Some(sender) => sender.push(position, original).await?,
                    None => self.outcome.sent += 1,
                }
            }
        }
        Ok(())
    }

    async fn flush(&mut self, position: i64) -> Result<(), ReplayError> {
        let Some(sender) = &mut self.sender else {
            return Ok(());
        };
        sender.flush(position).await?;
        self.count_committed();

        // Learn which keys clients have written meanwhile, so that the next transaction does not
        // overwrite them.
        self.follow_active_log().await
    }

    fn count_committed(&mut self) {
        let Some(sender) = &mut self.sender else {
            return;
        };
        let committed = sender.take_committed();
        let records = committed
            .iter()
            .map(|range| range.end.abs_diff(range.start));
        self.outcome.sent += records.sum::<u64>();
        if let Some(watch) = &mut self.watch {
            let writer = Writer::Replay(sender.producer_id());
            watch.replayed.add(writer, &committed);
        }
    }

    async fn follow_active_log(&mut self) -> Result<(), ReplayError> {
        let Some(watch) = &mut self.watch else {
            return Ok(());
        };
        let bounds = self.target.bounds(self.index).await?;
        watch.read_to(self.target, self.index, bounds.stable).await
    }

    /// Reads the active log to its end, and adds two things to the summary: the number of keys that
    /// kept their newer value, and the keys that clients wrote concurrently with the replay.
    async fn check_keys(&mut self) -> Result<(), ReplayError> {
        let Some(watch) = &mut self.watch else {
            return Ok(());
        };
        if self.sender.is_some() {
            let bounds = self.target.bounds(self.index).await?;
            watch.read_to(self.target, self.index, bounds.end).await?;
        }

        self.outcome.kept_keys += watch.keys.kept();
        let raced = watch
            .keys
            .raced()
            .map(|(key, offset)| ConcurrentlyWrittenKey {
                key: quote_part(Some(&Bytes::copy_from_slice(key))),
                partition: self.index,
                offset,
            });
        self.outcome.raced_keys.extend(raced);
        Ok(())
    }
}
