//! `truemirror replay`: sends the records of a rescue topic to their original topic on the active
//! cluster. It first surveys the rescue topic for risks, such as overwriting newer values in a
//! compacted topic. It deletes nothing.
//!
//! Each record arrives exactly once, because every transaction writes its records together with a
//! progress entry in the journal topic. All replays into a topic share one transactional ID. A
//! replay initializes this ID before it reads the journal, which fences all earlier replays.

pub mod clusters;
mod error;
mod journal;
mod lost;
mod originals;
mod partition;
mod place;
mod receipt;
mod report;
mod samples;
mod sender;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use truemirror_domain::error_chain::chain;
use truemirror_domain::replay::keys::{NewerKeys, RescuedKeys};
use truemirror_domain::replay::warnings::{DivergencePoint, RecordedStop, ReplayWarning};
use truemirror_host::{boxed, wall_clock_ms};
use truemirror_kafka::offsets::times::look_up;

pub use self::error::ReplayError;
pub use self::journal::{Journal, ReadUpTo};
use self::journal::{Replayed, Step, Transaction};
use self::lost::{LostAgain, check_order};
use self::originals::{Rescued, Run};
use self::partition::{KeyWatch, PartitionReplay};
use self::place::Bounds;
pub use self::place::{ClusterTopic, NamedCluster, Route};
use self::receipt::Receipt;
pub use self::report::{ConcurrentlyWrittenKey, Progress, ReplaySummary, RescuePosition};
use self::sender::{Sender, Session};
use self::target::TargetConfigs;

/// A compacted topic counts as idle if it receives no record for this long.
const QUIET_TIME: Duration = Duration::from_secs(3);

/// Another rescue topic of the same topic. An interrupted repair can have saved a record in both.
#[derive(Clone, Debug)]
pub struct Sibling {
    pub place: ClusterTopic,
    /// See [`Replay::kept_from`].
    pub kept_from: BTreeMap<i32, i64>,
    /// True if the same command replays this sibling first.
    pub goes_first: bool,
}

/// What a replay does if there are warnings about a compacted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnWarning {
    Refuse,
    Send,
}

/// The replay of one rescue topic.
#[derive(Debug)]
pub struct Replay {
    pub rescue: ClusterTopic,
    pub route: Route,
    pub siblings: Vec<Sibling>,
    /// For each partition, the original offset from which the saved records were never removed from
    /// their topic. Those records are never sent, even if retention has deleted them since.
    pub kept_from: BTreeMap<i32, i64>,
    /// For each partition, where mirroring stopped in the failover, if the state topics still
    /// record it.
    pub stops: BTreeMap<i32, RecordedStop>,
    /// The replication factor for a journal topic that has to be created, if the cluster has that
    /// many brokers.
    pub journal_replicas: i16,
    pub on_warning: OnWarning,
}

/// What the survey has found in one partition of the rescue topic.
struct Surveyed {
    index: i32,
    runs: Vec<Run>,
    /// Earlier replays have sent or skipped the records below this offset.
    resume_at: i64,
    has_work: bool,
    /// The point at which the logs of the two clusters diverged. It is set only for a compacted
    /// topic.
    fork: Option<DivergencePoint>,
}

/// The result of the survey, the first pass over a rescue topic.
struct Survey {
    partitions: Vec<Surveyed>,
    /// The keys of the saved records. They are collected only for a compacted topic.
    keys: Option<RescuedKeys>,
    /// The lowest timestamp of the records that no earlier replay has sent or skipped.
    oldest_ms: Option<i64>,
    sum_of_ends: i64,
}

/// A replay that is ready to send.
pub struct Prepared<'r> {
    replay: &'r Replay,
    journal: Journal,
    session: Session<'r>,
    receipt: Option<Receipt<'r>>,
    survey: Survey,
}

impl Prepared<'_> {
    #[boxed]
    pub async fn send(
        &mut self,
        outcome: &mut ReplaySummary,
        progress: &Progress,
    ) -> Result<(), ReplayError> {
        let Replay {
            rescue,
            route,
            journal_replicas,
            ..
        } = self.replay;
        if rescue.site.cluster.cluster_id() == route.standby.cluster.cluster_id() {
            // The rescue topic is on the standby, so leave a receipt of the replay in that
            // cluster's journal too. A failure is only reported: a standby that cannot run
            // transactions must not keep the records from the applications.
            match Receipt::begin(
                route,
                rescue,
                *journal_replicas,
                self.session.journal.topic_id,
            )
            .await
            {
                Ok(receipt) => self.receipt = Some(receipt),
                Err(error) => outcome.missing_receipt = Some(chain(&error).to_string()),
            }
        }

        let session = Some(&mut self.session);
        self.replay
            .replay_partitions(&self.survey, &self.journal, session, outcome, progress)
            .await
    }

    /// Marks the rescue topic as completely replayed, so that `status` no longer asks the operator
    /// to deal with it. Later replays do not check its keys for concurrent writes again.
    #[boxed]
    pub async fn complete(&mut self, outcome: &mut ReplaySummary) -> Result<(), ReplayError> {
        let sum_of_ends = self.survey.sum_of_ends;
        self.session.commit(Step::Complete { sum_of_ends }).await?;

        // Kafka writes the transaction markers only after it has responded to the commit. This read
        // waits for the journal's marker, so that a `status` right after the command sees the
        // entry.
        Journal::default()
            .read(&self.session.journal, ReadUpTo::Everything)
            .await?;

        if let Some(receipt) = &mut self.receipt
            && let Err(error) = receipt.complete(Step::Complete { sum_of_ends }).await
        {
            outcome.missing_receipt = Some(chain(&error).to_string());
        }
        Ok(())
    }
}

impl Replay {
    /// Counts what a replay would do, and writes nothing.
    #[boxed]
    pub async fn preview(
        &self,
        outcome: &mut ReplaySummary,
        progress: &Progress,
    ) -> Result<(), ReplayError> {
        let configs = self.inspect_target(outcome).await?;
        let mut journal = Journal::default();
        for site in [&self.route.target.site, &self.route.standby] {
            journal.read_at(site, ReadUpTo::Decided).await?;
        }

        let survey = self.survey(configs, &journal, outcome, progress).await?;
        self.replay_partitions(&survey, &journal, None, outcome, progress)
            .await
    }

    /// Fences earlier replays, and surveys the rescue topic. Fails if its records must not be sent.
    #[boxed]
    pub async fn prepare<'r>(
        &'r self,
        outcome: &mut ReplaySummary,
        progress: &Progress,
    ) -> Result<Prepared<'r>, ReplayError> {
        let configs = self.inspect_target(outcome).await?;
        let mut journal = Journal::default();
        let session = self.take_over(&mut journal).await?;

        let survey = self.survey(configs, &journal, outcome, progress).await?;
        Ok(Prepared {
            replay: self,
            journal,
            session,
            receipt: None,
            survey,
        })
    }

    async fn inspect_target(
        &self,
        outcome: &mut ReplaySummary,
    ) -> Result<TargetConfigs, ReplayError> {
        let configs = target::inspect(&self.route.target).await?;
        outcome.gets_new_timestamps = configs.has_append_time;
        Ok(configs)
    }

    /// Fences all earlier replays, and then reads their progress into `journal`.
    async fn take_over(&self, journal: &mut Journal) -> Result<Session<'_>, ReplayError> {
        // A replay that began before the last failover can still be writing to what is now the
        // standby.
        if let Some(place) = Journal::find(&self.route.standby).await? {
            Session::take_producer(&self.route.standby, &self.route.standby_topic).await?;
            journal.read(&place, ReadUpTo::Everything).await?;
        }

        let active = &self.route.target.site;
        let replicas = self
            .journal_replicas
            .max(self.route.target.replication_factor);
        let place = Journal::create(active, replicas).await?;
        let producer = Session::take_producer(active, &self.route.target.topic).await?;
        journal.read(&place, ReadUpTo::Everything).await?;

        Ok(Session {
            producer,
            journal: place,
            route: &self.route,
            rescue: &self.rescue,
        })
    }

    /// Reads the rescue topic once. Fails if its records must not be sent.
    async fn survey(
        &self,
        configs: TargetConfigs,
        journal: &Journal,
        outcome: &mut ReplaySummary,
        progress: &Progress,
    ) -> Result<Survey, ReplayError> {
        let active_before = self.route.target.all_bounds().await?;
        let quiet_at = Instant::now() + QUIET_TIME;
        let keys = configs.tombstones_kept.map(|_| RescuedKeys::default());
        let mut survey = self.read_runs(keys, journal, outcome, progress).await?;

        let needed = survey.partitions.last().map_or(0, |last| last.index + 1);
        let found = self.route.target.partitions;
        if found < needed {
            return Err(ReplayError::FewerPartitions { found, needed });
        }

        for partition in &survey.partitions {
            if partition.has_work {
                check_order(journal, &self.route, &self.rescue, partition.index).await?;
            }
        }

        let target = &self.route.target;
        if let Some((retention, oldest_ms)) = configs.retention.zip(survey.oldest_ms) {
            target::check_retention(target, retention, oldest_ms)?;
        }
        outcome.gets_first_markers = !samples::has_markers(target).await?;
        outcome.is_produced_again =
            samples::are_produced_again(&self.rescue, target, journal).await?;

        let Some(tombstones_kept) = configs.tombstones_kept else {
            return Ok(survey);
        };
        let mut warnings = BTreeSet::new();
        for partition in &mut survey.partitions {
            partition.fork = self.fork(partition).await?;
            if let Some(fork) = partition.fork
                && partition.has_work
            {
                warnings.extend(fork.warnings(tombstones_kept, wall_clock_ms()));
            }
        }
        if survey.partitions.iter().any(|partition| partition.has_work) {
            sleep_until(quiet_at).await;
            warnings.extend(self.topic_warnings(&active_before).await?);
        }

        // Producers need not stop for a replay that sends nothing.
        if warnings.contains(&ReplayWarning::ProducersWrite) {
            let mut counts = ReplaySummary::default();
            self.replay_partitions(&survey, journal, None, &mut counts, &Progress::default())
                .await?;
            warnings.retain(|warning| counts.sent > 0 || *warning != ReplayWarning::ProducersWrite);
        }

        let warnings = Vec::from_iter(warnings);
        if self.on_warning == OnWarning::Refuse && !warnings.is_empty() {
            return Err(ReplayError::Warnings(warnings));
        }
        outcome.accepted_warnings = warnings;
        Ok(survey)
    }

    /// Splits each non-empty partition of the rescue topic into runs, within which the original
    /// offsets ascend. Also adds the records' keys to `keys`.
    async fn read_runs(
        &self,
        mut keys: Option<RescuedKeys>,
        journal: &Journal,
        outcome: &mut ReplaySummary,
        progress: &Progress,
    ) -> Result<Survey, ReplayError> {
        let all_bounds = self.rescue.all_bounds().await?;
        for bounds in &all_bounds {
            progress.expect(bounds.end.saturating_sub(bounds.start));
        }

        let mut partitions = Vec::new();
        let mut oldest_ms: Option<i64> = None;
        for (index, bounds) in (0..).zip(&all_bounds) {
            let resume_at = journal.position(&self.rescue, index).max(bounds.start);
            let visit = |Rescued { position, original }: &Rescued| {
                progress.count_surveyed();
                // A record without a timestamp expires by the time of its append.
                if *position >= resume_at && original.timestamp >= 0 {
                    oldest_ms = Some(original.timestamp.min(oldest_ms.unwrap_or(i64::MAX)));
                }
                if let (Some(keys), Some(key)) = (&mut keys, &original.key) {
                    keys.add(key);
                }
            };
            let runs = Run::all(&self.rescue.log(index), bounds.start..bounds.end, visit).await?;

            outcome.done_before += resume_at.saturating_sub(bounds.start);
            if !runs.is_empty() {
                partitions.push(Surveyed {
                    index,
                    runs,
                    resume_at,
                    has_work: resume_at < bounds.end,
                    fork: None,
                });
            }
        }

        Ok(Survey {
            partitions,
            keys,
            oldest_ms,
            sum_of_ends: all_bounds.iter().map(|bounds| bounds.end).sum(),
        })
    }

    async fn fork(&self, partition: &Surveyed) -> Result<Option<DivergencePoint>, ReplayError> {
        let runs = partition.runs.iter();
        let Some(first) = runs.min_by_key(|run| run.old_offsets.start()) else {
            return Ok(None);
        };

        let index = partition.index;
        let active = self.route.target.bounds(index).await?;
        let cluster = &self.route.target.site.cluster;
        let timeout = cluster.options().request_timeout;
        let later_ms = first.first_ms.saturating_add(1);
        let later = look_up(
            cluster,
            &self.route.target.partition(index),
            later_ms,
            timeout,
        )
        .await;
        let later = later.map_err(Box::new)?;

        Ok(Some(DivergencePoint {
            stop: self.stops.get(&index).copied(),
            first_rescued_offset: *first.old_offsets.start(),
            first_rescued_ms: first.first_ms,
            first_later_offset: later.map(|record| record.offset),
            active_start: active.start,
            active_end: active.end,
        }))
    }

    /// Returns the warnings that concern the whole topic. `before` has the active topic's offsets
    /// from a moment ago, to detect whether producers are writing.
    async fn topic_warnings(&self, before: &[Bounds]) -> Result<Vec<ReplayWarning>, ReplayError> {
        let now = self.route.target.all_bounds().await?;
        let is_written =
            |(before, now): (&Bounds, &Bounds)| now.end != before.end || now.stable < now.end;

        let mut warnings = Vec::new();
        if before.iter().zip(&now).any(is_written) {
            warnings.push(ReplayWarning::ProducersWrite);
        }
        if self.route.target.partitions > self.rescue.partitions {
            warnings.push(ReplayWarning::PartitionsAdded);
        }
        Ok(warnings)
    }

    /// Replays one partition at a time. Memory use does not grow with the number of records. But
    /// for a compacted topic, the `KeyWatch` remembers each key that clients have written to the
    /// partition and that a saved record may have too.
    async fn replay_partitions(
        &self,
        survey: &Survey,
        journal: &Journal,
        mut session: Option<&mut Session<'_>>,
        outcome: &mut ReplaySummary,
        progress: &Progress,
    ) -> Result<(), ReplayError> {
        let name = &*self.rescue.topic;
        let active = &self.route.target.site;
        let is_own_or_of_sibling = |transaction: &Transaction<'_>| {
            let is_of_it = |sibling: &Sibling| transaction.is_of(&sibling.place);
            transaction.is_of(&self.rescue)
                || (self.siblings.iter().any(is_of_it) && !transaction.may_be_in(&self.rescue))
        };
        // Comparing the names is enough: the names of rescue topics that have existed at the same
        // time sort in the order of their creation.
        let has_no_newer_records = |transaction: &Transaction<'_>| {
            transaction.is_older_than(&self.rescue) || *transaction.sent.origin <= *name
        };

        for partition in &survey.partitions {
            let index = partition.index;
            let transactions = journal.transactions(&self.rescue, index);
            let all = || transactions.iter().copied();
            let watch = survey.keys.as_ref().zip(partition.fork);
            let watch = watch.map(|(keys, fork)| KeyWatch {
                keys: NewerKeys::new(keys),
                offset: fork.offset(),
                replayed: Replayed::at(active, all().filter(has_no_newer_records)),
            });

            let replay = PartitionReplay {
                target: &self.route.target,
                index,
                active: self.route.target.bounds(index).await?,
                resume_at: partition.resume_at,
                kept_from: self.kept_from.get(&index).copied().unwrap_or(i64::MAX),
                sent_before: Replayed::at(active, all().filter(is_own_or_of_sibling)),
                handled_runs: self.handled_runs_of_siblings(journal, index).await?,
                lost_again: LostAgain::find(&transactions, &self.rescue, &partition.runs),
                watch,
                sender: session.as_mut().map(|session| Sender::new(session, index)),
                outcome,
                progress,
            };
            replay.replay(&partition.runs).await?;
        }
        Ok(())
    }

    async fn handled_runs_of_siblings(
        &self,
        journal: &Journal,
        index: i32,
    ) -> Result<Vec<Run>, ReplayError> {
        let mut runs = Vec::new();
        for Sibling {
            place,
            kept_from,
            goes_first,
        } in &self.siblings
        {
            let handled_end = if *goes_first {
                i64::MAX
            } else {
                journal.position(place, index)
            };
            let first_possible_duplicate =
                journal.first_possible_duplicate(place, &self.rescue, index);
            if index >= place.partitions || handled_end <= first_possible_duplicate {
                continue;
            }

            let bounds = place.bounds(index).await?;
            let positions = bounds.start.max(first_possible_duplicate)..bounds.end.min(handled_end);
            let handled = Run::all(&place.log(index), positions, |_| {}).await?;

            // The sibling's records from `kept_from` on stayed in their topic, so no replay has
            // sent them. A later repair may have removed them and saved them in our rescue topic,
            // so they must not count as already handled.
            let kept_from = kept_from.get(&index).copied().unwrap_or(i64::MAX);
            runs.extend(handled.into_iter().map(|run| run.below(kept_from)));
        }
        Ok(runs)
    }
}
