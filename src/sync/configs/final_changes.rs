//! Sends the *final changes*, which undo the config overrides of a held topic.
//!
//! ```text
//! recorded values, destination's defaults --> domain::topics::restoration
//!                                               --> validate, apply, read back --> mismatches
//! ```
//!
//! 1. While a topic is mirrored, the state topic has the values to restore and the source's
//!    retention, so a failover does not need the source.
//! 2. The same plan is sent twice: with `validate_only` before a switch stops its topics, and for
//!    real after the stop. `failover/switch/config_watch.rs` repeats the validation for `status`.
//! 3. A stopped topic is first made writable (`sync/topics/stop/writable.rs`), and then restored
//!    while its clients write (`sync/topics/stop/restore.rs`). `domain::topics::restore_order` says
//!    which configs cannot wait.
//! 4. The configs are read back, and a value that differs becomes a note. `status` reports it. If
//!    the retention is shorter than it was on the source, a reverse mirror does not follow the
//!    topic's log start offset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_config::NamePatterns;
use truemirror_coordinator::{Handle, Unavailable};
use truemirror_domain::backoff::Backoff;
use truemirror_domain::state_topic::config_mismatch::ConfigMismatch;
use truemirror_domain::state_topic::retention::{RETENTION_LIMITS, RETENTION_MS, Retention};
use truemirror_domain::topics::cleaning::POLICY;
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_domain::topics::restoration::{DestinationConfigs, Rejections, Restoration};
use truemirror_domain::topics::tiering::Tiering;
use truemirror_kafka::admin::{
    AdminError, AlterMode, Configs, Refusal, alter_topic_configs, default_values,
    describe_some_configs, effective, with_defaults_of,
};
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::network::connection::{Connection, RequestError};

use super::alter::{TOPICS_AT_ONCE, alter};
use super::defaults::broker_defaults;
use crate::jobs::polls::Polls;

const ALTER_API: &str = "IncrementalAlterConfigs";

/// How long a broker may take to report a change that the controller has accepted.
const PROPAGATION_TIME: Duration = Duration::from_secs(5);

/// A broker applies changes much more slowly than the controller accepts them. It gets this much
/// more time for each topic.
const PROPAGATION_TIME_PER_TOPIC: Duration = Duration::from_millis(20);

/// How many topics are sampled to see whether a broker has caught up with all changes.
const WATCHED_TOPICS: usize = 10;

/// Applications may be waiting for a topic, so the first pauses are short.
const READ_BACK_PAUSES: Backoff = Backoff {
    first: Duration::from_millis(10),
    cap: Duration::from_millis(200),
};

/// The maximum length, in characters, of a broker's error message in the state topic.
const CAUSE_CHARS: usize = 300;

pub type Restorations = BTreeMap<Arc<str>, Restoration>;

/// For each topic, the values that were rejected, or an error that is not about a value.
pub type Outcomes = BTreeMap<Arc<str>, Result<Rejections, AdminError>>;

/// For each topic, the effective values that differ from the intended ones.
pub(crate) type Mismatches = BTreeMap<Arc<str>, Vec<ConfigMismatch>>;

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    States(#[from] Unavailable),
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// Sends the final changes to one broker of the destination.
#[derive(Debug)]
pub struct FinalChanges {
    pub connection: Connection,
    pub timeout: Duration,
}

impl FinalChanges {
    /// Plans the changes for those `topics` that have config overrides. Only the process that
    /// coordinates the mirror can do this.
    #[truemirror_host::boxed]
    pub async fn plan(
        &self,
        states: &Handle,
        mirror: &Arc<str>,
        topics: Vec<Arc<str>>,
        exclude: &NamePatterns,
    ) -> Result<Restorations, PlanError> {
        let recorded = states.recorded_configs(mirror, topics).await?;
        let names: Vec<_> = recorded.keys().cloned().collect();
        let restored = recorded.values().flat_map(|configs| &configs.restored);
        let keys = restored.map(|(key, _)| Arc::clone(key)).collect();

        let (mut described, defaults) = tokio::try_join!(
            self.describe(&names, &keys),
            broker_defaults(&self.connection, states, self.timeout)
        )?;

        let plans = recorded.into_iter().map(|(topic, recorded)| {
            let configs = described.remove(&topic).unwrap_or_default();
            let destination = destination_configs(configs, &defaults);
            (
                topic,
                Restoration::plan(recorded, destination, |key| exclude.matches(key)),
            )
        });
        Ok(plans.collect())
    }

    /// Finds out which changes the destination would reject. Changes nothing.
    #[truemirror_host::boxed]
    pub async fn validate(&self, plans: &Restorations) -> Result<Outcomes, RequestError> {
        let changes = plans
            .iter()
            .map(|(topic, plan)| (Arc::clone(topic), plan.changes()));
        let mut outcomes = Outcomes::new();
        self.send_each(changes.collect(), AlterMode::ValidateOnly, &mut outcomes)
            .await?;
        Ok(outcomes)
    }

    /// Makes all changes of a topic at once. After a rejection it makes them one by one, and the
    /// retention limits last, because they depend on `cleanup.policy`.
    pub(crate) async fn apply(&self, plans: &Restorations) -> Result<Outcomes, RequestError> {
        let changes = plans.iter().map(|(topic, plan)| (topic, plan.changes()));
        let mut outcomes = self.apply_at_once(changes.collect()).await?;
        let remaining: Vec<_> = plans
            .iter()
            .filter(|(topic, _)| !outcomes.contains_key(*topic))
            .collect();
        let is_limit = |key: &str| RETENTION_LIMITS.contains(&key);

        let mut others = Vec::new();
        for (topic, plan) in &remaining {
            let mut changes = plan.changes();
            changes.retain(|(key, _)| !is_limit(key));
            others.push((Arc::clone(topic), changes));
        }
        self.send_each(others, AlterMode::Apply, &mut outcomes)
            .await?;

        let mut limits = Vec::new();
        for (topic, plan) in remaining {
            if let Some(Ok(rejections)) = outcomes.get_mut(topic) {
                rejections.extend(plan.withheld_limits(rejections));
                let mut changes = plan.changes();
                changes.retain(|(key, _)| is_limit(key) && !rejections.contains_key(key));
                limits.push((Arc::clone(topic), changes));
            }
        }
        self.send_each(limits, AlterMode::Apply, &mut outcomes)
            .await?;
        Ok(outcomes)
    }

    /// Sends all changes of each topic together. The result includes only the topics whose changes
    /// were all accepted.
    async fn apply_at_once(
        &self,
        changes: Vec<(&Arc<str>, Vec<ConfigChange>)>,
    ) -> Result<Outcomes, RequestError> {
        let mut outcomes = Outcomes::new();
        for topics in changes.chunks(TOPICS_AT_ONCE) {
            let request = topics
                .iter()
                .map(|(topic, changes)| (*topic, &**changes))
                .collect();
            let responses =
                alter_topic_configs(&self.connection, request, AlterMode::Apply, self.timeout)
                    .await?;
            let accepted = responses
                .into_iter()
                .filter(|(_, response)| response.is_ok());
            outcomes.extend(accepted.map(|(topic, _)| (topic, Ok(Rejections::new()))));
        }
        Ok(outcomes)
    }

    /// Sends the changes, one by one after a rejection, and adds their results to `outcomes`.
    async fn send_each(
        &self,
        changes: Vec<(Arc<str>, Vec<ConfigChange>)>,
        mode: AlterMode,
        outcomes: &mut Outcomes,
    ) -> Result<(), RequestError> {
        let altered = alter(&self.connection, &changes, mode, self.timeout).await?;
        let mut answered: BTreeSet<_> = altered.taken.into_iter().collect();

        for (topic, _) in &changes {
            outcomes
                .entry(Arc::clone(topic))
                .or_insert(Ok(Rejections::new()));
        }
        for refused in altered.refused {
            if let Some(Ok(rejections)) = outcomes.get_mut(&refused.topic) {
                rejections.insert(Arc::clone(&refused.change.0), cause_of(&refused.refusal));
            }
            answered.insert((refused.topic, refused.change));
        }

        for (topic, changes) in changes {
            if changes
                .into_iter()
                .any(|change| !answered.contains(&(Arc::clone(&topic), change)))
            {
                let subject = Arc::clone(&topic);
                outcomes.insert(
                    topic,
                    Err(AdminError::LeftOut {
                        api: ALTER_API,
                        subject,
                    }),
                );
            }
        }
        for (topic, refusal) in altered.failed {
            let subject = Arc::clone(&topic);
            outcomes.insert(
                topic,
                Err(AdminError::Refused {
                    api: ALTER_API,
                    subject,
                    refusal,
                }),
            );
        }
        Ok(())
    }

    /// Reads the changes back. If removing an override has had no effect, sets the intended value
    /// on the topic instead. Returns the values that still differ.
    ///
    /// After a restart, a broker can keep the configs of a deleted topic, and apply them to the
    /// next topic of that name. The controller does not have them, so it ignores their removal.
    pub(crate) async fn confirm(
        &self,
        plans: &Restorations,
        outcomes: &Outcomes,
    ) -> Result<Mismatches, RequestError> {
        self.wait_for_broker(plans, outcomes).await?;
        let mismatches = self.read_back(plans, outcomes).await?;

        let corrections = mismatches.iter().filter_map(|(topic, mismatches)| {
            let rejections = outcomes.get(topic)?.as_ref().ok()?;
            let changes = ignored_removals(plans.get(topic)?, rejections, mismatches);
            (!changes.is_empty()).then_some((topic, changes))
        });

        // A broker accepts all corrections of a topic or none. So a retention limit is never
        // restored without the `cleanup.policy` that belongs with it.
        let corrected = self.apply_at_once(corrections.collect()).await?;
        if corrected.is_empty() {
            return Ok(mismatches);
        }
        self.read_back(plans, outcomes).await
    }

    /// Waits until the broker shows the changes of one of the topics that were changed last. A
    /// broker applies changes in order, so it then has the earlier ones too. Polling all topics
    /// would slow it down.
    async fn wait_for_broker(
        &self,
        plans: &Restorations,
        outcomes: &Outcomes,
    ) -> Result<(), RequestError> {
        let changed = changed_topics(plans, outcomes);
        if changed.len() <= WATCHED_TOPICS {
            return Ok(());
        }

        let keys = changed_keys(plans);
        let last = Vec::from_iter(changed.keys().rev().take(WATCHED_TOPICS).cloned());
        let shows_change = |(topic, configs): (&Arc<str>, &Configs)| {
            let change = changed.get(topic);
            change
                .is_some_and(|(plan, rejections)| plan.has_arrived(&effective(configs), rejections))
        };

        let topics = u32::try_from(changed.len()).unwrap_or(u32::MAX);
        let limit = PROPAGATION_TIME_PER_TOPIC.saturating_mul(topics);
        let mut polls = Polls::new(READ_BACK_PAUSES, limit);
        loop {
            let described = self.describe(&last, &keys).await?;
            if described.iter().any(shows_change) || !polls.next().await {
                return Ok(());
            }
        }
    }

    /// Reads the effective values of the changed topics, and compares them with the intended ones.
    /// Leaves out a topic that the broker does not describe.
    async fn read_back(
        &self,
        plans: &Restorations,
        outcomes: &Outcomes,
    ) -> Result<Mismatches, RequestError> {
        let keys = changed_keys(plans);
        let mut unconfirmed = changed_topics(plans, outcomes);

        let mut mismatches = BTreeMap::new();
        let mut polls = Polls::new(READ_BACK_PAUSES, PROPAGATION_TIME);
        loop {
            let names: Vec<_> = unconfirmed.keys().cloned().collect();
            let described = self.describe(&names, &keys).await?;
            unconfirmed.retain(|topic, (plan, rejections)| {
                let Some(values) = described.get(topic).map(effective) else {
                    return true;
                };
                mismatches.insert(Arc::clone(topic), plan.mismatches(&values, rejections));
                !plan.is_applied(&values, rejections)
            });

            if unconfirmed.is_empty() || !polls.next().await {
                return Ok(mismatches);
            }
        }
    }

    /// Reads these `keys`, and the configs of retention and tiering. Leaves out topics with an
    /// error.
    pub async fn describe(
        &self,
        topics: &[Arc<str>],
        keys: &BTreeSet<Arc<str>>,
    ) -> Result<BTreeMap<Arc<str>, Configs>, RequestError> {
        let mut all_keys: BTreeSet<&str> = Retention::keys().chain(Tiering::KEYS).collect();
        all_keys.extend(keys.iter().map(|key| &**key));
        let all_keys = Vec::from_iter(all_keys);

        let described = describe_some_configs(&self.connection, topics, &all_keys, self.timeout);
        let described = described.await?.into_iter();
        let readable = described.filter_map(|(topic, configs)| Some((topic, configs.ok()?)));
        Ok(readable.collect())
    }
}

/// Returns the topics for which the controller has responded, each with its plan and its rejected
/// values.
fn changed_topics<'p>(
    plans: &'p Restorations,
    outcomes: &'p Outcomes,
) -> BTreeMap<Arc<str>, (&'p Restoration, &'p Rejections)> {
    let changed = outcomes.iter().filter_map(|(topic, outcome)| {
        let change = (plans.get(topic)?, outcome.as_ref().ok()?);
        Some((Arc::clone(topic), change))
    });
    changed.collect()
}

fn changed_keys(plans: &Restorations) -> BTreeSet<Arc<str>> {
    let changes = plans.values().flat_map(Restoration::changes);
    changes.map(|(key, _)| key).collect()
}

/// Finds the overrides whose removal was accepted but had no effect, and returns changes that set
/// their intended values explicitly.
fn ignored_removals(
    plan: &Restoration,
    rejections: &Rejections,
    mismatches: &[ConfigMismatch],
) -> Vec<ConfigChange> {
    let is_still_in_force = |key: &Arc<str>| {
        let mismatch = mismatches.iter().find(|mismatch| mismatch.key == *key);
        mismatch.is_some_and(|mismatch| plan.current().get(key) == Some(&mismatch.effective))
    };

    plan.changes()
        .into_iter()
        .filter(|(key, value)| value.is_none() && !rejections.contains_key(key))
        .filter(|(key, _)| is_still_in_force(key))
        .filter_map(|(key, _)| Some((Arc::clone(&key), Some(plan.intended(&key)?))))
        .collect()
}

/// Collects the effective values and the broker defaults for a mirrored topic from its `configs`.
/// The configs of the state topic supply defaults that the topic's overrides hide.
pub fn destination_configs(configs: Configs, of_state_topic: &Configs) -> DestinationConfigs {
    DestinationConfigs {
        effective: effective(&configs),
        has_retention_synonym: configs
            .get(RETENTION_MS)
            .is_some_and(|entry| entry.default.is_some()),
        defaults: default_values(&with_defaults_of(of_state_topic, configs)),
    }
}

fn cause_of(refusal: &Refusal) -> Arc<str> {
    let cause = format!("rejected with {refusal}");
    String::from_iter(cause.chars().take(CAUSE_CHARS)).into()
}

/// Returns a message that explains why a rejected config would abort a planned switch of `topic`,
/// and how to avoid that.
pub fn harmful_rejection(
    source_tools: &Tools,
    destination: &str,
    topic: &str,
    mismatch: &ConfigMismatch,
) -> String {
    let source = source_tools.name();
    let alter = source_tools.topic_configs("--alter", topic);

    let is_only_compacted = &*mismatch.key == POLICY && &*mismatch.intended == "compact";
    let alternative = if is_only_compacted {
        format!(
            "turn off the retention limits on {source}, where the compacted topic does not use \
             them: {alter} --add-config retention.ms=-1,retention.bytes=-1"
        )
    } else {
        format!(
            "set a value on {source} that {destination} accepts: {alter} --add-config {}=VALUE",
            mismatch.key
        )
    };
    format!(
        "{topic} would have {mismatch}, so {destination} would delete records that {source} \
         keeps. Allow the change on {destination}, or {alternative}"
    )
}
