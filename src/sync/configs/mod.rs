//! The job that syncs topic configs: the configs that are set on a mirrored source topic are set on
//! the destination, and no others. The exception is configs such as retention, which `sync::topics`
//! overrides on the destination while a topic is mirrored. For an overridden config, this job only
//! stores the value to restore when mirroring of the topic stops. `domain::topics::configs` chooses
//! the changes.
//!
//! It runs in the process that coordinates the mirror. Each round describes all mirrored topics on
//! both clusters, a few hundred per request, and sends each difference once. A rejected config is
//! logged once, and retried when the source's value changes, or after an hour.
//!
//! Between rounds, the job checks only the retention of the destination topics, every few seconds,
//! because the destination deletes records if someone changes it. In other processes, a round only
//! reads the source's `delete.retention.ms`, which tells a process whether it may have missed
//! tombstones.

pub mod alter;
mod batch_limits;
pub mod bulk_fill;
pub(crate) mod defaults;
pub mod final_changes;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;
use tracing::{debug, info, warn};
use truemirror_config::NamePatterns;
use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::state_topic::retention::{RETENTION_LIMITS, Retention};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::status::JobName;
use truemirror_domain::topics::batch_limit::{capped, lower_limit};
use truemirror_domain::topics::cleaning::is_reserved;
use truemirror_domain::topics::configs::{
    Ledger, OwnValues, differences, in_words, is_to_be_held_anew, renewed,
};
use truemirror_domain::topics::desired::{
    ConfigChange, Hold, TopicGate, Values, held_configs, is_copied, tombstones_kept,
};
use truemirror_domain::topics::durability::stricter_values;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::replication::replication_factor_of;
use truemirror_kafka::admin::source_topic::SourceTopic;
use truemirror_kafka::admin::tiering::TieredStorage;
use truemirror_kafka::admin::{
    AlterMode, ConfigSource, Configs, Refusal, describe_configs, describe_some_configs, effective,
    is_retriable_admin_error, topic_configs, with_defaults_of,
};
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_wire::error_code::ErrorCode;

use self::alter::TOPICS_AT_ONCE;
use self::defaults::broker_defaults;
use crate::configs::alter::{Altered, RefusedChange, alter};
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::rounds::{ReportedJob, Schedule, run_rounds};
use crate::jobs::source_topics::{topic_ids, unchanged};

/// The pause between checks that held topics still have unlimited retention. Brokers delete expired
/// records every few minutes.
const WATCHED_EVERY: Duration = Duration::from_secs(2);

/// The maximum number of topics in one such check. Each costs the broker as much as describing all
/// its configs.
const WATCHED_AT_ONCE: usize = 500;

/// The deadline of a round, in request timeouts.
const ROUND_IN_REQUEST_TIMEOUTS: u32 = 5;

/// After this many changes to a topic's retention, they are attributed to a program rather than an
/// operator.
const CHANGES_BY_A_PROGRAM: u32 = 3;

/// How many rejected configs an error names. The log has all of them.
const NAMED: usize = 5;

const NO_EFFECT: &str = "the destination accepts the value, but reports a different one afterwards";

const RETRY: &str = "truemirror retries when the source's value changes, or after an hour";

/// Copies the topic configs of one mirror. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ConfigSync {
    pub context: MirrorContext,
    pub exclude: NamePatterns,
    /// Takes the names of topics whose config overrides must be reapplied.
    pub hold: mpsc::Sender<Arc<str>>,
    pub synced: SyncedConfigs,
}

/// For each topic that needed no change in its last round, a hash of the source's configs. A round
/// holds the lock, so that it cannot overwrite the result of a later one with what it read earlier.
pub type SyncedConfigs = Arc<Mutex<BTreeMap<Arc<str>, u64>>>;

/// The topics that a round compares with the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compared {
    All,
    /// Only those whose configs have changed on the source, which is enough while clients wait.
    Changed,
}

impl ConfigSync {
    /// Keeps configs in sync until the mirror stops, except those that match `exclude`. If a topic's
    /// overrides need other values, its name is sent to `hold`, whose receiver reapplies them.
    #[truemirror_host::boxed]
    pub async fn run(self) {
        let context = self.context.clone();
        let schedule = Schedule {
            interval: context.refresh_interval.min(WATCHED_EVERY),
            deadline: context
                .request_timeout
                .saturating_mul(ROUND_IN_REQUEST_TIMEOUTS),
        };
        let job = self.into_job();
        run_rounds(&context, JobName::Configs, schedule, job).await;
    }

    /// Syncs the configs of these topics one last time, right before their mirroring stops.
    #[truemirror_host::boxed]
    pub async fn last_round(
        self,
        topics: &[Arc<str>],
        compared: Compared,
    ) -> Result<(), RoundError> {
        let mut job = ConfigCopy {
            is_last: true,
            compared,
            ..self.into_job()
        };
        let topics = BTreeSet::from_iter(topics);

        let failure = job.keep_equal(|topic| topics.contains(topic)).await;
        match (failure.map_err(RoundError::Retriable)?, job.postponed) {
            (Some(failure), _) => Err(RoundError::Failed(failure)),
            (None, Some(cause)) => Err(RoundError::Retriable(cause)),
            (None, None) => Ok(()),
        }
    }

    fn into_job(self) -> ConfigCopy {
        ConfigCopy {
            context: self.context,
            exclude: self.exclude,
            hold: self.hold,
            synced: self.synced,
            upstream_version: None,
            is_last: false,
            compared: Compared::All,
            postponed: None,
            ledger: Ledger::default(),
            begun: Instant::now(),
            next_comparison: Instant::now(),
            retention_changes: BTreeMap::new(),
            next_watched: 0,
        }
    }
}

struct ConfigCopy {
    context: MirrorContext,
    exclude: NamePatterns,
    hold: mpsc::Sender<Arc<str>>,
    synced: SyncedConfigs,
    /// The version of the source's state topic at the last round. A change triggers a full
    /// comparison.
    upstream_version: Option<u64>,
    /// True if mirroring of the topics stops after this round. Such a round does not report
    /// rejected configs, because the regular rounds have already done so.
    is_last: bool,
    compared: Compared,
    /// The latest error that another attempt may not get.
    postponed: Option<String>,
    /// The changes that failed recently, so that they are not retried in every round.
    ledger: Ledger,
    /// The time origin for `ledger`.
    begun: Instant,
    /// When all configs are compared again.
    next_comparison: Instant,
    /// How often somebody else has changed the retention of each held topic.
    retention_changes: BTreeMap<Arc<str>, u32>,
    /// The index of the topic with which the next retention check starts.
    next_watched: usize,
}

/// A mirrored topic whose config overrides are in place.
#[derive(Debug)]
struct HeldTopic {
    topic_ids: BySide<TopicId>,
    /// The config values that mirroring needed to know when the overrides were applied. `None`
    /// while they are being applied.
    hold: Option<Hold>,
    /// The configs to restore when mirroring of the topic stops.
    restored: Vec<ConfigChange>,
}

/// The changes that one round must make.
#[derive(Debug, Default)]
struct DueChanges {
    /// For each topic, the configs to set or remove on the destination.
    changes: Vec<(Arc<str>, Vec<ConfigChange>)>,
    /// For each topic, new values to restore when its mirroring stops.
    renewed: Vec<(Arc<str>, Vec<ConfigChange>)>,
    /// The topics whose retention on the source differs from the one stored in the state topic.
    retentions: Vec<(Arc<str>, Retention)>,
    /// The topics whose overrides must be reapplied with other values.
    held_anew: Vec<Arc<str>>,
    /// The topics with a lower `max.message.bytes` than their source, and both values.
    lower_limits: Vec<(Arc<str>, BySide<i64>)>,
    /// All configs that differ, including those that failed recently and are not retried yet.
    differences: Vec<ClusterDifference>,
    /// The first error that an operator should read.
    failure: Option<String>,
    /// The topics that were compared, each with the hash of its configs on the source.
    hashes: BTreeMap<Arc<str>, u64>,
}

impl DueChanges {
    fn topics(&self) -> BTreeSet<&Arc<str>> {
        let changed = self.changes.iter().chain(&self.renewed);
        let changed = changed.map(|(topic, _)| topic);
        let with_retention = self.retentions.iter().map(|(topic, _)| topic);
        changed
            .chain(with_retention)
            .chain(&self.held_anew)
            .collect()
    }

    fn retain(&mut self, fits: impl Fn(&Arc<str>) -> bool) {
        self.changes.retain(|(topic, _)| fits(topic));
        self.renewed.retain(|(topic, _)| fits(topic));
        self.retentions.retain(|(topic, _)| fits(topic));
        self.held_anew.retain(fits);
    }
}

impl ReportedJob for ConfigCopy {
    /// Runs one round. Returns `None` if no topic has config overrides, if only the retention was
    /// checked, or if the source is unreachable.
    async fn round(&mut self) -> Option<Result<(), RoundError>> {
        let held = self.held_topics(self.context.records());

        // Forget the topics that are paused or no longer mirrored, along with their rejected
        // configs.
        self.ledger.retain(|topic| held.contains_key(topic));
        self.retention_changes
            .retain(|topic, _| held.contains_key(topic));

        let upstream_version = self.context.upstream.version();
        if Instant::now() < self.next_comparison && upstream_version == self.upstream_version {
            if let Err(error) = self.watch_retention(held.keys()).await {
                debug!(
                    mirror = %self.context.mirror, error,
                    "cannot check the retention of mirrored topics, retrying"
                );
            }
            return None;
        }

        self.show_refused(self.ledger.words().len());
        if held.is_empty() {
            self.context.jobs.rest(JobName::Configs);
            return None;
        }

        self.upstream_version = upstream_version;
        // An unreachable source is already reported through `source_contact`.
        if !self.context.source_contact.view().reachable {
            return None;
        }

        let outcome = self.keep_equal(|topic| held.contains_key(topic)).await;
        self.next_comparison = Instant::now() + self.context.refresh_interval;

        let refused = self.ledger.words();
        self.show_refused(refused.len());
        Some(match outcome {
            Ok(None) if refused.is_empty() => Ok(()),
            Ok(None) => Err(RoundError::AlreadyLogged(summarize_rejected(
                &refused,
                &self.remedy(),
            ))),
            Ok(Some(failure)) => Err(RoundError::Failed(failure)),
            Err(message) => Err(RoundError::Unreached(message)),
        })
    }

    async fn rest(&mut self) {
        if Instant::now() < self.next_comparison {
            return;
        }

        self.next_comparison = Instant::now() + self.context.refresh_interval;
        self.ledger = Ledger::default();
        self.retention_changes.clear();

        self.show_refused(0);

        if let Err(error) = self.watch_tombstone_retention().await {
            debug!(
                mirror = %self.context.mirror, error,
                "cannot read delete.retention.ms on the source, retrying"
            );
        }
    }
}

impl ConfigCopy {
    /// Returns the topics that are mirrored and have their config overrides. A regular round leaves
    /// out those whose overrides are being applied, but a last round has no later chance.
    fn held_topics(
        &self,
        records: BTreeMap<Arc<str>, TopicValue>,
    ) -> BTreeMap<Arc<str>, HeldTopic> {
        let set = Arc::clone(&self.context.topics.borrow());
        let held = records.into_iter().filter_map(|(topic, value)| {
            let hold = match set.topics.get(&topic).map(|entry| &entry.gate) {
                Some(TopicGate::Held(hold)) => Some(*hold),
                _ if self.is_last => None,
                _ => return None,
            };
            let held = value.is_held().then_some(HeldTopic {
                topic_ids: topic_ids(&value),
                hold,
                restored: value.restored_configs,
            })?;
            Some((topic, held))
        });
        held.collect()
    }

    /// Requests that a topic's overrides be reapplied if someone has changed its retention.
    async fn watch_retention(
        &mut self,
        held: impl ExactSizeIterator<Item = &Arc<str>>,
    ) -> Result<(), String> {
        if self.next_watched >= held.len() {
            self.next_watched = 0;
        }
        let first = self.next_watched;
        self.next_watched += WATCHED_AT_ONCE;
        let names: Vec<Arc<str>> = held.skip(first).take(WATCHED_AT_ONCE).cloned().collect();

        let connection = self.context.destination.any(Lane::Control).await;
        let connection = connection.map_err(unreached)?;
        let limit = self.context.request_timeout;
        let described = describe_some_configs(&connection, &names, &RETENTION_LIMITS, limit).await;
        for (topic, configs) in described.map_err(unreached)? {
            if configs.is_ok_and(|configs| self.check_expiry(&topic, &effective(&configs))) {
                // If the queue is full, the next check repeats the request.
                self.hold.try_send(topic).ok();
            }
        }
        Ok(())
    }

    /// Returns true if a held topic no longer has unlimited retention, so that records may expire
    /// on the destination. Logs once if another program keeps changing the retention.
    fn check_expiry(&mut self, topic: &Arc<str>, at_destination: &Values) -> bool {
        let changed = RETENTION_LIMITS.iter().find_map(|key| {
            let value = at_destination.get(*key).filter(|value| ***value != *"-1")?;
            Some(format!("{key}={value}"))
        });
        let Some(changed) = changed else {
            return false;
        };

        let times = self.retention_changes.entry(Arc::clone(topic)).or_default();
        *times = times.saturating_add(1);
        if *times == CHANGES_BY_A_PROGRAM {
            warn!(
                mirror = %self.context.mirror, %topic, found = %changed,
                "another tool keeps changing the retention of this mirrored topic, and truemirror \
                 keeps reverting it. In between, the destination may delete records that the \
                 source still has. Exclude the topic from that tool while it is mirrored: annotate \
                 Strimzi's KafkaTopic with strimzi.io/managed=false, or remove the topic from \
                 Terraform or from the script"
            );
        }
        true
    }

    /// Reads how long the source keeps tombstones, and reports a change through `hold`. Runs while
    /// another process coordinates the mirror. This process needs the value because it mirrors
    /// partitions too, and must read tombstones before the source removes them.
    async fn watch_tombstone_retention(&self) -> Result<(), String> {
        if !self.context.source_contact.view().reachable {
            return Ok(());
        }

        let set = Arc::clone(&self.context.topics.borrow());
        let held = set.topics.iter().filter_map(|(topic, entry)| {
            let TopicGate::Held(hold) = entry.gate else {
                return None;
            };
            Some((Arc::clone(topic), hold.tombstones_kept))
        });
        let held: BTreeMap<_, _> = held.collect();

        let names: Vec<Arc<str>> = held.keys().cloned().collect();
        for names in names.chunks(TOPICS_AT_ONCE) {
            for (topic, configs) in self.describe(&self.context.source, names).await? {
                let kept = configs.map(|configs| tombstones_kept(&effective(&configs)));
                if kept.is_ok_and(|kept| held.get(&topic) != Some(&kept)) {
                    // If the queue is full, the next round repeats the request.
                    self.hold.try_send(topic).ok();
                }
            }
        }
        Ok(())
    }

    /// Syncs the configs of the selected topics. Returns the first problem that an operator should
    /// read, if any. Fails with a message if a cluster does not respond.
    async fn keep_equal(
        &mut self,
        is_selected: impl Fn(&Arc<str>) -> bool,
    ) -> Result<Option<String>, String> {
        let mut synced = Arc::clone(&self.synced).lock_owned().await;
        let MirrorContext {
            mirror,
            destination,
            states,
            request_timeout,
            ..
        } = &self.context;
        let (_, records) = states.records_here(mirror).await.map_err(unreached)?;
        let mut held = self.held_topics(records);
        synced.retain(|topic, _| held.contains_key(topic));
        held.retain(|topic, _| is_selected(topic));

        let names: Vec<Arc<str>> = held.keys().cloned().collect();
        let connection = destination.any(Lane::Changes).await.map_err(unreached)?;
        let defaults = broker_defaults(&connection, states, *request_timeout)
            .await
            .map_err(unreached)?;

        let mut due = DueChanges::default();
        for names in names.chunks(TOPICS_AT_ONCE) {
            self.compare_chunk(names, &held, &defaults, &synced, &mut due)
                .await?;
        }

        // A topic with a difference is compared again, whatever becomes of its changes.
        synced.append(&mut due.hashes);
        let differing = due
            .differences
            .iter()
            .filter_map(|one| one.subject.topic.as_ref());
        for topic in due.topics().into_iter().chain(differing) {
            synced.remove(topic);
        }
        if !self.is_last {
            let lower_limits = std::mem::take(&mut due.lower_limits);
            let review = batch_limits::review(&self.context, &connection, lower_limits).await;
            let review = review.map_err(unreached)?;
            due.held_anew.extend(review.raisable);
            due.differences.extend(review.capped);
        }
        self.retain_mirrored(&mut due, &held).await?;
        if !self.is_last {
            self.context
                .jobs
                .last_reads()
                .compared(JobName::Configs, due.differences);
        }

        let mirror = &self.context.mirror;
        debug!(
            %mirror, topics = held.len(), changed = due.changes.len(), renewed = due.renewed.len(),
            held_anew = due.held_anew.len(), "topic configs compared"
        );

        for topic in due.held_anew {
            // If the queue is full, the next round repeats the request.
            self.hold.try_send(topic).ok();
        }

        if !due.retentions.is_empty() {
            let renewing = self.context.states.decide(mirror, |draft, mirror| {
                for (topic, retention) in due.retentions {
                    draft.renew_source_retention(mirror, &topic, retention);
                }
            });
            renewing.await.map_err(|error| error.to_string())?;
        }
        if !due.renewed.is_empty() {
            let renewing = self.context.states.decide(mirror, |draft, mirror| {
                for (topic, restored) in due.renewed {
                    draft.renew_restored(mirror, &topic, restored);
                }
            });
            renewing.await.map_err(|error| error.to_string())?;
        }

        if due.changes.is_empty() {
            return Ok(due.failure);
        }
        Ok(due.failure.or(self.change(due.changes).await?))
    }

    /// Describes the topics `names` at both clusters, and adds their differences to `due`.
    async fn compare_chunk(
        &mut self,
        names: &[Arc<str>],
        held: &BTreeMap<Arc<str>, HeldTopic>,
        defaults: &Configs,
        synced: &BTreeMap<Arc<str>, u64>,
        due: &mut DueChanges,
    ) -> Result<(), String> {
        // The source topic may itself be the destination of another mirror, and have config
        // overrides. Its real values are then in the source's state topic. They are read both
        // before and after the configs, because the overrides can be removed in between.
        let upstream = self.context.upstream.clone();
        let restored = |topic: &Arc<str>| {
            let source_topic_id = held.get(topic).map(|held| held.topic_ids.source);
            upstream.restored(topic, source_topic_id.unwrap_or_default())
        };
        let restored_before: Vec<_> = names.iter().map(restored).collect();

        let at_source = self.describe(&self.context.source, names).await?;
        let mut at_source = self.readable(Side::Source, at_source, due);
        upstream.catch_up(&self.context.source).await;

        let mut originals = BTreeMap::new();
        for (topic, before) in names.iter().zip(restored_before) {
            let Some(configs) = at_source.remove(topic) else {
                continue;
            };
            let restored = [before, restored(topic)].concat();
            let topic_ids = held
                .get(topic)
                .map(|held| (held.topic_ids.source, held.topic_ids.destination));
            let hash = BuildHasherDefault::<DefaultHasher>::new()
                .hash_one((&configs, &restored, topic_ids));
            if self.compared == Compared::All || synced.get(topic) != Some(&hash) {
                originals.insert(
                    Arc::clone(topic),
                    (SourceTopic::new(configs, &restored), hash),
                );
            }
        }
        if originals.is_empty() {
            return Ok(());
        }

        let names = Vec::from_iter(originals.keys().cloned());
        let at_destination = self.describe(&self.context.destination, &names).await?;
        let storage = TieredStorage::of(&self.context.destination);
        for (topic, copy) in self.readable(Side::Destination, at_destination, due) {
            if let Some((original, hash)) = originals.get(&topic)
                && let Some(held_topic) = held.get(&topic)
            {
                let copy = with_defaults_of(defaults, copy);
                self.compare(&topic, original, &copy, held_topic, &storage, due)
                    .await;
                due.hashes.insert(topic, *hash);
            }
        }
        Ok(())
    }

    /// Drops the changes for topics that were recreated on either cluster. The configs were read by
    /// name, so they may belong to a different topic.
    async fn retain_mirrored(
        &self,
        due: &mut DueChanges,
        held: &BTreeMap<Arc<str>, HeldTopic>,
    ) -> Result<(), String> {
        let requested: BTreeMap<_, _> = due
            .topics()
            .into_iter()
            .filter_map(|topic| Some((Arc::clone(topic), held.get(topic)?.topic_ids)))
            .collect();

        if !requested.is_empty() {
            let same = unchanged(self.context.clusters(), &requested).await;
            let same = same.map_err(unreached)?;
            due.retain(|topic| same.contains(topic));
        }
        Ok(())
    }

    async fn describe(
        &self,
        cluster: &Cluster,
        names: &[Arc<str>],
    ) -> Result<Vec<(Arc<str>, Result<Configs, Refusal>)>, String> {
        let connection = cluster.any(Lane::Control).await;
        let connection = connection.map_err(unreached)?;
        describe_configs(&connection, names, self.context.request_timeout)
            .await
            .map_err(unreached)
    }

    /// Returns the configs of the topics that the cluster could describe. The first error is stored
    /// in `due`.
    fn readable(
        &mut self,
        side: Side,
        described: Vec<(Arc<str>, Result<Configs, Refusal>)>,
        due: &mut DueChanges,
    ) -> BTreeMap<Arc<str>, Configs> {
        let mut readable = BTreeMap::new();
        for (topic, configs) in described {
            match configs {
                Ok(configs) => {
                    readable.insert(topic, configs);
                }
                Err(refusal) => {
                    let message = self.note_refusal(side, &topic, "DescribeConfigs", &refusal);
                    due.failure = due.failure.take().or(message);
                }
            }
        }
        readable
    }

    async fn compare(
        &mut self,
        topic: &Arc<str>,
        original: &SourceTopic,
        copy: &Configs,
        held_topic: &HeldTopic,
        storage: &TieredStorage,
        due: &mut DueChanges,
    ) {
        let difference = |key: &str, detail| {
            ClusterDifference::named(DifferenceKind::Config, Some(topic), key, detail)
        };
        if self.check_expiry(topic, &effective(copy)) {
            let detail = format!("{topic} needs unlimited retention while it is mirrored");
            due.differences.push(difference("retention", detail));
        }

        let exclude = |key: &str| self.exclude.matches(key);
        let source = original.configs(copy);
        let destination = topic_configs(copy);
        let held = held_configs(&source.effective, &destination.effective);
        let limits = lower_limit(BySide {
            source: &source.effective,
            destination: &destination.effective,
        });
        due.lower_limits
            .extend(limits.map(|limits| (Arc::clone(topic), limits)));

        // Ignore `max.message.bytes` here. `batch_limits` decides whether a lower value on the
        // destination requires reapplying the overrides.
        let source = capped(source, 0);
        let needs_new_overrides =
            is_to_be_held_anew(&source, &destination, &held_topic.restored, exclude)
                || held_topic
                    .hold
                    .is_none_or(|hold| tombstones_kept(&source.effective) != hold.tombstones_kept);

        let tiering = storage
            .missing_configs(&source, &destination.effective, &self.exclude)
            .await;

        let mut stricter = stricter_values(
            BySide {
                source: &source.effective,
                destination: &destination.effective,
            },
            self.replicas_of(topic),
        );
        stricter.retain(|key, _| !exclude(key));

        let source = own_configs(&original.to_be_copied(copy));
        let destination = own_configs(copy);

        if needs_new_overrides && !self.is_last {
            // Reapplying the overrides also stores the configs to restore.
            due.held_anew.push(Arc::clone(topic));
        } else if let Some(restored) = renewed(&held_topic.restored, &source, exclude) {
            due.renewed.push((Arc::clone(topic), restored));
        }

        let retention = original.retention();
        let recorded = self
            .context
            .states
            .model()
            .source_retention(&self.context.mirror, topic);
        if recorded.as_ref() != Some(&retention) {
            due.retentions.push((Arc::clone(topic), retention));
        }

        let copied =
            |key: &str| is_copied(key, &exclude) && !is_reserved(&held_topic.restored, key);
        let mut differ = differences(&source, &destination, &held, copied);
        let added = tiering.into_iter().chain(stricter);
        differ.extend(added.map(|(key, value)| (key, Some(value))));
        for (key, value) in &differ {
            let detail = format!("{topic} needs {}", in_words(key, value.as_deref()));
            due.differences.push(difference(key, detail));
        }

        let changes = self.ledger.due(topic, differ, self.begun.elapsed());
        if !changes.is_empty() {
            due.changes.push((Arc::clone(topic), changes));
        }
    }

    fn replicas_of(&self, topic: &Arc<str>) -> i16 {
        let leaders = self.context.destination.leaders();
        leaders.topics.get(topic).map_or(0, replication_factor_of)
    }

    /// Applies these changes to the topics that still have their config overrides. Returns the
    /// first problem that an operator should read.
    async fn change(
        &mut self,
        mut changes: Vec<(Arc<str>, Vec<ConfigChange>)>,
    ) -> Result<Option<String>, String> {
        let mirror = Arc::clone(&self.context.mirror);
        let connection = self.context.destination.any(Lane::Changes).await;
        let connection = connection.map_err(unreached)?;

        // Once mirroring has stopped, a topic has its own configs again, and must not get those of
        // the source. So check the current state first.
        let names = changes.iter().map(|(topic, _)| Arc::clone(topic));
        let held = self.context.states.held_topics(&mirror, names.collect());
        let held = held.await.map_err(|error| error.to_string())?;
        changes.retain(|(topic, _)| held.contains(topic));

        let altered = alter(
            &connection,
            &changes,
            AlterMode::Apply,
            self.context.request_timeout,
        )
        .await;
        let Altered {
            taken,
            refused,
            failed,
        } = altered.map_err(unreached)?;

        let now = self.begun.elapsed();
        let mut set: BTreeMap<Arc<str>, Vec<String>> = BTreeMap::new();
        for (topic, change) in taken {
            let message = in_words(&change.0, change.1.as_deref());
            set.entry(Arc::clone(&topic)).or_default().push(message);
            if self.ledger.taken(&topic, &change, NO_EFFECT, now) {
                self.log_refused(&topic, &change, NO_EFFECT);
            }
        }
        for (topic, set) in set {
            info!(%mirror, %topic, set = %set.join(" "), "topic configs synced from the source");
        }

        for refused in refused {
            let RefusedChange {
                topic,
                change,
                refusal,
            } = refused;
            let reason = refusal.to_string();
            if self.ledger.refused(&topic, &change, &reason, now) {
                self.log_refused(&topic, &change, &reason);
            }
        }

        Ok(failed.iter().find_map(|(topic, refusal)| {
            self.note_refusal(Side::Destination, topic, "AlterConfigs", refusal)
        }))
    }

    /// Returns the message for an operator, unless another attempt may succeed.
    fn note_refusal(
        &mut self,
        side: Side,
        topic: &str,
        operation: &str,
        refusal: &Refusal,
    ) -> Option<String> {
        self.postponed = Some(format!(
            "{operation} of topic {topic} on the {side}: {refusal}"
        ));
        error_message(&self.context.tools(side), topic, operation, refusal)
    }

    fn show_refused(&self, count: usize) {
        self.context
            .metrics
            .config_keys_refused
            .with_label_values(&[&*self.context.mirror])
            .set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    fn log_refused(&self, topic: &str, change: &ConfigChange, reason: &str) {
        if self.is_last {
            return;
        }

        let (key, value) = change;
        warn!(
            mirror = %self.context.mirror,
            topic,
            %key,
            value = value.as_deref().unwrap_or("the default"),
            reason,
            "truemirror cannot copy this topic config, but copies the others: {}", self.remedy()
        );
    }

    fn remedy(&self) -> String {
        let keys = self.ledger.refused_keys().into_iter().map(str::to_owned);
        format!(
            "allow the config on the destination, or set mirror.topics.config_exclude = {}; {RETRY}",
            self.exclude.list_with(keys)
        )
    }
}

/// Turns an error into a message for an operator. Returns `None` if it is retriable, or if the
/// topic is gone, which is reported elsewhere.
fn error_message(tools: &Tools, topic: &str, operation: &str, refusal: &Refusal) -> Option<String> {
    let side = tools.side();
    let remedy = match refusal.code {
        code if is_retriable_admin_error(code) || code == ErrorCode::THROTTLING_QUOTA_EXCEEDED => {
            debug!(%side, topic, operation, %refusal, "topic config sync postponed");
            return None;
        }
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            format!("; {}", tools.remedy(&[operation], &["--topic", topic]))
        }
        _ => String::new(),
    };
    Some(format!(
        "{operation} of topic {topic} on the {side}: {refusal}{remedy}"
    ))
}

fn unreached(error: impl std::error::Error + 'static) -> String {
    chain(&error).to_string()
}

/// Lists the first rejected configs, with the remedy.
fn summarize_rejected(refused: &[String], remedy: &str) -> String {
    let named: Vec<&str> = refused.iter().map(String::as_str).take(NAMED).collect();
    let more = match refused.len().saturating_sub(NAMED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("not synced: {}{more}; {remedy}", named.join(", "))
}

/// The configs that are set for the topic itself.
fn own_configs(configs: &Configs) -> OwnValues {
    configs
        .iter()
        .filter(|(_, entry)| entry.source == ConfigSource::TOPIC)
        .map(|(key, entry)| (Arc::clone(key), entry.value.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_message_names_the_first_rejected_configs_and_counts_the_rest() {
        let all: Vec<String> = (0..7).map(|at| format!("key{at}")).collect();
        let short = summarize_rejected(&all[..2], "use config_exclude");
        assert_eq!(short, "not synced: key0, key1; use config_exclude");
        let long = summarize_rejected(&all, "use config_exclude");
        assert!(long.contains("key4 and 2 more; "), "{long}");
        assert!(!long.contains("key5"), "{long}");
    }

    #[test]
    fn only_non_retriable_errors_are_reported_and_an_acl_error_names_the_missing_acl() {
        for (code, part) in [
            (29, Some("--operation AlterConfigs --topic t")),
            (-1, Some("UNKNOWN_SERVER_ERROR")),
            (3, None),
            (41, None),
            (89, None),
        ] {
            let refusal = Refusal {
                code: ErrorCode(code),
                message: None,
            };
            let message = error_message(
                &Tools::example(Side::Destination),
                "t",
                "AlterConfigs",
                &refusal,
            );
            match (part, &message) {
                (None, None) => {}
                (Some(part), Some(message)) if message.contains(part) => {}
                _ => panic!("{code}: {message:?}"),
            }
        }
    }
}
