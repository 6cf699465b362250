//! Finds the replication factor and the configs that a cluster accepts for a topic, when a topic
//! policy rejects the ones that truemirror wants. It changes nothing, because all its requests use
//! `validate_only`.
//!
//! A policy rejects a request as a whole, and gives its reason only as text. So truemirror starts
//! with the minimum that the topic needs, and adds the other configs one at a time. Each value that
//! it has to give up is a `Concession`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::topics::batch_limit::{DEFAULT_BATCH_LIMIT, LimitSearch};
use truemirror_domain::topics::desired::{MAX_MESSAGE_BYTES, Values, max_message_bytes};
use truemirror_wire::error_code::ErrorCode;

use super::configs::validate_topic_configs;
use super::errors::AdminError;
use super::topics::{Creatable, NewTopic, creatable_topic};
use crate::network::connection::Connection;

/// A key and its value.
type Config = (Arc<str>, Arc<str>);

/// The outer error is unrelated to the request's content. The inner error is a rejection of that
/// content.
type Answer<T> = Result<Result<T, AdminError>, AdminError>;

/// A new topic as truemirror would like to create it, and its minimum requirements.
#[derive(Clone, Debug)]
pub struct WantedTopic {
    pub topic: NewTopic,
    /// The configs without which the topic is useless. `max.message.bytes` is never among them.
    pub required: BTreeSet<Arc<str>>,
    /// The lowest replication factor to fall back to if the cluster rejects the wanted one.
    pub fewest_replicas: i16,
}

/// The closest match to a [`WantedTopic`] that the cluster would create.
#[derive(Clone, Debug)]
pub struct AcceptedTopic {
    pub topic: NewTopic,
    /// The replication factor and the effective configs that the validation has reported.
    pub creatable: Creatable,
    pub concessions: Vec<Concession>,
}

impl AcceptedTopic {
    /// A topic for which nothing has been given up yet.
    fn new(topic: NewTopic, creatable: Creatable) -> Self {
        Self {
            topic,
            creatable,
            concessions: Vec::new(),
        }
    }
}

/// Converts a wanted topic that the cluster has accepted as it is. No validation request was sent,
/// so nothing was given up and `creatable` is empty.
impl From<WantedTopic> for AcceptedTopic {
    fn from(wanted: WantedTopic) -> Self {
        Self::new(wanted.topic, Creatable::default())
    }
}

/// A value that truemirror has given up because the cluster rejects it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Concession {
    FewerReplicas {
        wanted: i16,
        accepted: i16,
    },
    LowerBatchLimit {
        wanted: i64,
        accepted: i64,
    },
    LeftOut {
        key: Arc<str>,
        value: Arc<str>,
        cause: String,
    },
}

impl fmt::Display for Concession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FewerReplicas { wanted, accepted } => {
                write!(f, "replication factor {accepted} instead of {wanted}")
            }
            Self::LowerBatchLimit { wanted, accepted } => {
                write!(f, "{MAX_MESSAGE_BYTES}={accepted} instead of {wanted}")
            }
            Self::LeftOut { key, value, cause } => write!(f, "no {key}={value} ({cause})"),
        }
    }
}

/// The highest `max.message.bytes` that the cluster's policy accepted in the last search. The next
/// search uses it as a hint, because most topics of a cluster have the same cap.
#[derive(Debug, Default)]
pub struct KnownBatchLimit(AtomicI64);

/// Sends the validation requests to one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Negotiator<'c> {
    /// A connection to the controller for new topics, or to any broker for existing ones.
    pub connection: &'c Connection,
    pub timeout: Duration,
    pub known_limit: &'c KnownBatchLimit,
}

/// The topic whose `max.message.bytes` is in question.
#[derive(Clone, Copy)]
enum Subject<'t> {
    New(&'t NewTopic),
    Existing(&'t Arc<str>),
}

impl Negotiator<'_> {
    /// Returns the closest match to `wanted` that the cluster would create. Fails if the cluster
    /// rejects a required config, or rejects the creation for an unrelated reason.
    #[truemirror_host::boxed]
    pub async fn new_topic(&self, wanted: &WantedTopic) -> Result<AcceptedTopic, AdminError> {
        if let Ok(creatable) = self.validate_creation(&wanted.topic).await? {
            return Ok(AcceptedTopic::new(wanted.topic.clone(), creatable));
        }

        let mut accepted = self.least_topic(wanted).await?;
        let mut others = wanted.topic.configs.clone();
        others.retain(|config| !accepted.topic.configs.contains(config));
        others.sort_by_key(|(key, _)| !wanted.required.contains(key));

        for config in others {
            let is_required = wanted.required.contains(&config.0);
            self.add_config(&mut accepted, config, is_required).await?;
        }
        Ok(accepted)
    }

    /// Finds a minimal topic that the cluster accepts, as the starting point for adding configs. It
    /// first tries only the required configs. If the cluster rejects that, it tries no configs at
    /// all, because the required values may be the broker defaults anyway. It then also lowers the
    /// replication factor step by step until one is accepted.
    async fn least_topic(&self, wanted: &WantedTopic) -> Result<AcceptedTopic, AdminError> {
        let factor = wanted.topic.replication_factor;
        let mut topic = wanted.topic.clone();
        topic
            .configs
            .retain(|(key, _)| wanted.required.contains(key));

        let first_rejection = match self.validate_creation(&topic).await? {
            Ok(creatable) => return Ok(AcceptedTopic::new(topic, creatable)),
            Err(rejection) => rejection,
        };

        topic.configs.clear();
        let lower_factors = (wanted.fewest_replicas..factor).rev();
        for accepted in [factor].into_iter().chain(lower_factors) {
            topic.replication_factor = accepted;
            if let Ok(creatable) = self.validate_creation(&topic).await? {
                let concession = (accepted != factor).then_some(Concession::FewerReplicas {
                    wanted: factor,
                    accepted,
                });
                return Ok(AcceptedTopic {
                    topic,
                    creatable,
                    concessions: Vec::from_iter(concession),
                });
            }
        }
        Err(first_rejection)
    }

    async fn add_config(
        &self,
        accepted: &mut AcceptedTopic,
        (key, value): Config,
        is_required: bool,
    ) -> Result<(), AdminError> {
        let mut topic = accepted.topic.clone();
        topic.configs.push((Arc::clone(&key), Arc::clone(&value)));
        let rejection = match self.validate_creation(&topic).await? {
            Ok(creatable) => {
                accepted.topic = topic;
                accepted.creatable.configs.extend(creatable.configs);
                return Ok(());
            }
            Err(rejection) => rejection,
        };

        let inherited = &accepted.creatable.configs;
        if inherited.get(&key) == Some(&value) {
            return Ok(());
        }
        if is_required {
            return Err(rejection);
        }

        let Some(wanted) = batch_limit_of(&key, &value) else {
            let cause = match &rejection {
                AdminError::Refused { refusal, .. } => refusal.to_string(),
                other => chain(other).to_string(),
            };
            let concession = Concession::LeftOut { key, value, cause };
            accepted.concessions.push(concession);
            return Ok(());
        };

        let current = max_message_bytes(inherited).unwrap_or(DEFAULT_BATCH_LIMIT);
        let subject = Subject::New(&accepted.topic);
        let largest = self.largest_limit(subject, current, wanted).await?;
        if largest > current {
            accepted.topic.configs.push(batch_limit(largest));
            accepted.creatable.configs.extend([batch_limit(largest)]);
        }
        accepted.concessions.extend(lowered(wanted, largest));
        Ok(())
    }

    /// Validates the config overrides in `missing`, which truemirror wants to set on an existing
    /// topic. If the cluster caps `max.message.bytes`, lowers that entry of `missing` and returns
    /// the concession. Fails if the cluster rejects any other override.
    #[truemirror_host::boxed]
    pub async fn overrides(
        &self,
        topic: &Arc<str>,
        effective: &Values,
        missing: &mut Vec<Config>,
    ) -> Result<Option<Concession>, AdminError> {
        let Err(rejection) = self.validate_change(topic, missing).await? else {
            return Ok(None);
        };
        let mut limits = missing
            .iter()
            .filter_map(|(key, value)| batch_limit_of(key, value));
        let Some(wanted) = limits.next() else {
            return Err(rejection);
        };

        missing.retain(|(key, _)| &**key != MAX_MESSAGE_BYTES);
        self.validate_change(topic, missing).await??;

        let current = max_message_bytes(effective).unwrap_or(DEFAULT_BATCH_LIMIT);
        let largest = self
            .largest_limit(Subject::Existing(topic), current, wanted)
            .await?;
        if largest > current {
            missing.push(batch_limit(largest));
        }
        Ok(lowered(wanted, largest))
    }

    async fn largest_limit(
        &self,
        subject: Subject<'_>,
        current: i64,
        rejected: i64,
    ) -> Result<i64, AdminError> {
        let earlier = self.known_limit.0.load(Ordering::Relaxed);
        let mut search = LimitSearch::new(current, rejected, earlier);

        while let Some(limit) = search.next_value() {
            let is_accepted = match subject {
                Subject::New(topic) => {
                    let mut topic = topic.clone();
                    topic.configs.push(batch_limit(limit));
                    self.validate_creation(&topic).await?.is_ok()
                }
                Subject::Existing(topic) => {
                    let change = [batch_limit(limit)];
                    self.validate_change(topic, &change).await?.is_ok()
                }
            };
            search.tried(limit, is_accepted);
        }

        if search.largest() > current {
            self.known_limit
                .0
                .store(search.largest(), Ordering::Relaxed);
        }
        Ok(search.largest())
    }

    async fn validate_creation(&self, topic: &NewTopic) -> Answer<Creatable> {
        match creatable_topic(self.connection, topic, self.timeout).await {
            // This error means that the request is acceptable, because the controller applies its
            // quota only after the configs and the policy have passed.
            Err(error) if error.code() == Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED) => {
                Ok(Ok(Creatable::default()))
            }
            outcome => answer(outcome),
        }
    }

    async fn validate_change(&self, topic: &Arc<str>, configs: &[Config]) -> Answer<()> {
        if configs.is_empty() {
            return Ok(Ok(()));
        }

        let configs = configs.iter().cloned();
        let changes = Vec::from_iter(configs.map(|(key, value)| (key, Some(value))));
        answer(validate_topic_configs(self.connection, topic, &changes, self.timeout).await)
    }
}

fn answer<T>(outcome: Result<T, AdminError>) -> Answer<T> {
    match outcome {
        Err(error) if !error.is_config_error() => Err(error),
        outcome => Ok(outcome),
    }
}

fn batch_limit(bytes: i64) -> Config {
    (MAX_MESSAGE_BYTES.into(), bytes.to_string().into())
}

fn batch_limit_of(key: &str, value: &str) -> Option<i64> {
    value.parse().ok().filter(|_| key == MAX_MESSAGE_BYTES)
}

fn lowered(wanted: i64, accepted: i64) -> Option<Concession> {
    (accepted < wanted).then_some(Concession::LowerBatchLimit { wanted, accepted })
}
