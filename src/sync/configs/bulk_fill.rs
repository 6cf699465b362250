//! The job that sets the topic configs that each stage of a bulk fill needs, and restores the usual
//! ones afterwards. `domain::topics::cleaning` chooses the values.
//!
//! It runs in the process that coordinates the mirror, and reads the stage of each topic from the
//! state topic. The processes that mirror the partitions see the result on the brokers. It works
//! without the source, because the stop of a failover depends on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info, warn};
use truemirror_coordinator::FillTopic;
use truemirror_domain::error_chain::chain;
use truemirror_domain::fill::FillStage;
use truemirror_domain::topics::cleaning::{KEYS, RollLimiter, changes, is_recorded};
use truemirror_domain::topics::configs::in_words;
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::{
    AlterMode, Refusal, describe_some_configs, is_retriable_admin_error, topic_configs,
};
use truemirror_kafka::cluster::{Lane, Topics};
use truemirror_kafka::network::connection::Connection;

use crate::configs::alter::alter;
use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::{Pause, Periodic, repeat};
use crate::jobs::source_topics::is_same;

/// How often the configs are rechecked while the stages are unchanged, since another program may
/// change them.
const OBSERVE_EVERY: Duration = Duration::from_secs(1);

/// The minimum pause between two reads of the stages.
const PAUSE: Duration = Duration::from_millis(20);

/// A topic that is in a stage of a bulk fill, or still has the configs of such a stage.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FillState {
    topic_id: TopicId,
    stage: FillStage,
    /// The config values to restore, according to this process's cached view of the state topic.
    restored: Vec<ConfigChange>,
}

/// Runs until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext) {
    let job = FillConfigs {
        context: context.clone(),
        observed: BTreeMap::new(),
        next: Instant::now(),
        begun: Instant::now(),
        rolls: BTreeMap::new(),
        logged: BTreeSet::new(),
    };
    repeat(&context, job).await;
}

struct FillConfigs {
    context: MirrorContext,
    /// The topics of the job's previous run. `next` is when their configs are due to be rechecked.
    observed: BTreeMap<Arc<str>, FillState>,
    next: Instant,
    /// The time origin for `rolls`.
    begun: Instant,
    /// For each topic, limits how long it has the configs that force a segment roll.
    rolls: BTreeMap<Arc<str>, RollLimiter>,
    /// The topics for which a rejected config has been logged.
    logged: BTreeSet<Arc<str>>,
}

fn message(error: impl std::error::Error + 'static) -> String {
    chain(&error).to_string()
}

impl Periodic for FillConfigs {
    async fn round(&mut self) -> Pause {
        let begun = Instant::now();
        let Some(topics) = self.topics() else {
            return Pause::For(OBSERVE_EVERY);
        };

        // With very many partitions, reading the stages takes long. The pause grows with that time,
        // to leave room for other work.
        let pause = PAUSE.max(begun.elapsed().saturating_mul(10));
        if !topics.is_empty() && (topics != self.observed || self.next <= begun) {
            if let Err(error) = self.set_configs(&topics).await {
                debug!(
                    mirror = %self.context.mirror, error,
                    "the configs of a bulk fill are set later"
                );
            }
            self.next = Instant::now() + OBSERVE_EVERY;
        }

        self.observed = topics;
        let deadline = (!self.observed.is_empty()).then_some(self.next);
        Pause::UntilChange(pause, deadline)
    }
}

impl FillConfigs {
    /// Returns the topics whose configs this job manages. Returns `None` while another process
    /// coordinates the mirror, or until the state topic has been read completely.
    fn topics(&mut self) -> Option<BTreeMap<Arc<str>, FillState>> {
        let states = &self.context.states;
        let mirror = &self.context.mirror;
        if !states.coordinates(mirror) || !states.model().is_loaded() {
            return None;
        }

        let recorded = states
            .model()
            .filled_topics(mirror, self.context.clusters());
        self.rolls.retain(|topic, _| recorded.contains_key(topic));
        self.logged.retain(|topic| recorded.contains_key(topic));

        let now = self.begun.elapsed();
        let mut topics = BTreeMap::new();
        for (topic, (record, stage)) in recorded {
            let rolls = self.rolls.entry(Arc::clone(&topic)).or_default();
            let filled = FillState {
                topic_id: record.destination_topic_id,
                stage: rolls.limit(stage, now),
                restored: record.restored_configs,
            };
            topics.insert(topic, filled);
        }
        Some(topics)
    }

    /// Gives each topic the configs of its stage, or restores its usual ones. Returns an error
    /// message if the destination or the state topic does not respond.
    async fn set_configs(&mut self, topics: &BTreeMap<Arc<str>, FillState>) -> Result<(), String> {
        let connection = self.context.destination.any(Lane::Changes).await;
        let connection = connection.map_err(message)?;
        let differing = self.differing(&connection, topics).await?;
        if differing.is_empty() {
            return Ok(());
        }

        let states = self.context.states.clone();
        let mirror = Arc::clone(&self.context.mirror);
        // The cached view of the state topic can lag, so the current configs are stored through the
        // state topic's writer. Its response lists the topics that may be changed now, each with
        // the values to restore.
        let recorded = states.record_fill_configs(&mirror, differing).await;
        let mut due: Vec<(Arc<str>, Vec<ConfigChange>)> = Vec::new();
        for (fill_topic, restored) in recorded.map_err(message)? {
            let FillTopic {
                name: topic, own, ..
            } = fill_topic;
            let stage = topics.get(&topic).map(|filled| filled.stage);
            let changes_of_topic = changes(stage.unwrap_or_default(), &own, &restored);
            if !changes_of_topic.is_empty() {
                due.push((topic, changes_of_topic));
            }
        }

        let altered = alter(
            &connection,
            &due,
            AlterMode::Apply,
            self.context.request_timeout,
        )
        .await;
        let altered = altered.map_err(message)?;
        for refused in &altered.refused {
            let (key, value) = &refused.change;
            let config = in_words(key, value.as_deref());
            self.log_refusal(&refused.topic, &config, &refused.refusal);
        }
        for (topic, refusal) in &altered.failed {
            self.log_refusal(topic, "AlterConfigs", refusal);
        }

        let mut finished = Vec::new();
        for (topic, changes_of_topic) in due {
            let taken = altered.taken.iter().filter(|(name, _)| *name == topic);
            if taken.count() < changes_of_topic.len() {
                continue;
            }

            let set = changes_of_topic.iter();
            let set = set.map(|(key, value)| in_words(key, value.as_deref()));
            let set = set.collect::<Vec<_>>().join(" ");
            let stage = topics.get(&topic).map(|filled| filled.stage);
            if stage.is_some_and(FillStage::needs_cleaner) {
                info!(%mirror, %topic, set, "topic configs set for a bulk fill");
            } else {
                info!(%mirror, %topic, set, "topic configs restored after a bulk fill");
                finished.push(topic);
            }
        }

        if !finished.is_empty() {
            let forgetting = states.decide(&mirror, move |draft, mirror| {
                for topic in finished {
                    draft.forget_fill_configs(mirror, &topic);
                }
            });
            forgetting.await.map_err(message)?;
        }
        Ok(())
    }

    /// Returns the topics whose configs do not match their stage, or whose original values are not
    /// stored in the state topic yet.
    async fn differing(
        &mut self,
        connection: &Connection,
        topics: &BTreeMap<Arc<str>, FillState>,
    ) -> Result<Vec<FillTopic>, String> {
        let names: Vec<Arc<str>> = topics.keys().cloned().collect();
        let limit = self.context.request_timeout;
        let mut differing = Vec::new();
        let described = describe_some_configs(connection, &names, &KEYS, limit).await;
        for (topic, configs) in described.map_err(message)? {
            match (topics.get(&topic), configs) {
                (Some(filled), Ok(configs)) => {
                    let own = topic_configs(&configs).own;
                    if !is_recorded(&filled.restored)
                        || !changes(filled.stage, &own, &filled.restored).is_empty()
                    {
                        differing.push(FillTopic {
                            name: topic,
                            destination_topic_id: filled.topic_id,
                            own,
                        });
                    }
                }
                (Some(_), Err(refusal)) => self.log_refusal(&topic, "DescribeConfigs", &refusal),
                (None, _) => {}
            }
        }

        if !differing.is_empty() {
            // The configs were read by name, and the topic may have been recreated. Check its ID.
            let names = differing.iter().map(|topic| Arc::clone(&topic.name));
            let names = Topics::Named(names.collect());
            let listed = self.context.destination.refresh(names).await;
            let listed = listed.map_err(message)?;
            differing.retain(|topic| {
                let metadata = listed.topics.get(&topic.name);
                metadata.is_some_and(|metadata| is_same(topic.destination_topic_id, metadata))
            });
        }
        Ok(differing)
    }

    /// Logs the first non-retriable error for a topic.
    fn log_refusal(&mut self, topic: &Arc<str>, refused: &str, refusal: &Refusal) {
        if !is_retriable_admin_error(refusal.code) && self.logged.insert(Arc::clone(topic)) {
            warn!(
                mirror = %self.context.mirror, %topic, refused, reason = %refusal,
                "the destination rejects a topic config that a bulk fill needs, so the topic's \
                 partitions may stall; allow it on the destination; truemirror retries every second"
            );
        }
    }
}
