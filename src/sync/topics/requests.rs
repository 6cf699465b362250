//! The admin requests that are needed to prepare a topic, such as Metadata, DescribeConfigs and
//! CreateTopics. Each method looks like a call for one topic, but concurrent calls are combined
//! into one request, and each topic gets its own result. Retrying is up to the caller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::{Handle, Upstream};
use truemirror_domain::access::privacy::{AccessControl, Exposure};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_domain::topics::replication::Replication;
use truemirror_kafka::admin::negotiation::KnownBatchLimit;
use truemirror_kafka::admin::replication::choose_replication_factor;
use truemirror_kafka::admin::{
    AdminError, AlterMode, Configs, NewTopic, Refusal, alter_topic_configs, create_topics,
    describe_configs,
};
use truemirror_kafka::cluster::{Cluster, Metadata, Topics};
use truemirror_kafka::network::connection::{Connection, RequestError};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;

use super::batches::RequestBatches;
use super::step_error::StepError;
use crate::access::acl_error::AclError;
use crate::access::protection::{Starting, Unprotected};
use crate::configs::defaults::broker_defaults;
use crate::jobs::context::MirrorContext;

type ByTopic<T> = BTreeMap<Arc<str>, T>;
type Outcomes = Result<ByTopic<Result<(), Refusal>>, RequestError>;
type Names<R> = RequestBatches<Arc<str>, Result<R, StepError>>;

#[derive(Default)]
pub(super) struct Requests {
    metadata: Names<Arc<Metadata>>,
    controllers: RequestBatches<(), Result<Connection, StepError>>,
    configs: Names<ByTopic<Result<Configs, Refusal>>>,
    ends: Names<ByTopic<OffsetsByPartition>>,
    creations: RequestBatches<NewTopic, Outcomes>,
    changes: RequestBatches<(Arc<str>, Vec<ConfigChange>), Outcomes>,
    factors: RequestBatches<(), i16>,
    defaults: RequestBatches<(), Result<Configs, StepError>>,
    catch_ups: RequestBatches<(), ()>,
    protections: RequestBatches<Starting, Result<Unprotected, AclError>>,
    accesses: RequestBatches<(), Option<Arc<AccessControl>>>,
    listings: RequestBatches<(), Result<Arc<Metadata>, StepError>>,
    pub(super) known_batch_limit: KnownBatchLimit,
}

impl Requests {
    pub(super) async fn metadata(
        &self,
        cluster: &Cluster,
        topic: &Arc<str>,
    ) -> Result<Arc<Metadata>, StepError> {
        let side = cluster.side().to_string();
        let cluster = cluster.clone();
        let send = async move |names| Ok(cluster.refresh(Topics::Named(names)).await?);

        let batch = self.metadata.join(&side, Arc::clone(topic), 1, send);
        Result::clone(&*batch.await)
    }

    /// The metadata of all topics.
    pub(super) async fn listing(&self, cluster: &Cluster) -> Result<Arc<Metadata>, StepError> {
        let side = cluster.side().to_string();
        let cluster = cluster.clone();
        let send = async move |_| Ok(cluster.refresh(Topics::All).await?);
        Result::clone(&*self.listings.join(&side, (), 1, send).await)
    }

    /// See [`Cluster::controller`], which sends a Metadata request.
    pub(super) async fn controller(&self, cluster: &Cluster) -> Result<Connection, StepError> {
        let side = cluster.side().to_string();
        let cluster = cluster.clone();
        let send = async move |_| Ok(cluster.controller().await?);
        Result::clone(&*self.controllers.join(&side, (), 1, send).await)
    }

    /// Returns the topic's configs as the broker of this `connection` has them.
    pub(super) async fn configs(
        &self,
        connection: &Connection,
        topic: &Arc<str>,
        timeout: Duration,
    ) -> Result<Result<Configs, Refusal>, StepError> {
        let broker = connection.clone();
        let send = async move |names: Vec<_>| {
            let names = Vec::from_iter(BTreeSet::from_iter(names));
            let described = describe_configs(&broker, &names, timeout).await?;
            Ok(described.into_iter().collect())
        };

        let batch = self
            .configs
            .join(connection.peer(), Arc::clone(topic), 1, send);
        part_of(&*batch.await, topic)?.ok_or_else(|| {
            StepError::Waiting("the response to DescribeConfigs does not contain the topic".into())
        })
    }

    /// See [`broker_defaults`].
    pub(super) async fn defaults(
        &self,
        connection: &Connection,
        states: &Handle,
        timeout: Duration,
    ) -> Result<Configs, StepError> {
        let broker = connection.clone();
        let states = states.clone();
        let send = async move |_| Ok(broker_defaults(&broker, &states, timeout).await?);
        Result::clone(&*self.defaults.join(connection.peer(), (), 1, send).await)
    }

    pub(super) async fn ends(
        &self,
        cluster: &Cluster,
        topic: &Arc<str>,
        kind: OffsetKind,
    ) -> Result<OffsetsByPartition, StepError> {
        let side = cluster.side();
        let cluster = cluster.clone();
        let send = async move |names: Vec<_>| {
            let metadata = cluster.refresh(Topics::Named(names.clone())).await?;
            Ok(topic_ends(&cluster, &metadata, &names, kind).await)
        };

        let receiver = format!("{side} {kind:?}");
        let batch = self.ends.join(&receiver, Arc::clone(topic), 1, send);
        part_of(&*batch.await, topic)?.ok_or_else(|| {
            StepError::Waiting(format!("the {side} did not report the topic's end offsets"))
        })
    }

    /// Chooses the replication factor for a new topic. Concurrent calls with the same replication
    /// requirements share one choice, so the controller validates only the first topic.
    pub(super) async fn replication_factor(
        &self,
        cluster: &Cluster,
        controller: &Connection,
        topic: &Arc<str>,
        replication: Replication,
    ) -> i16 {
        let cluster = cluster.clone();
        let controller = controller.clone();
        let topic = Arc::clone(topic);
        let send = async move |_| {
            choose_replication_factor(&cluster, &controller, &topic, replication).await
        };

        *self
            .factors
            .join(&format!("{replication:?}"), (), 1, send)
            .await
    }

    pub(super) async fn create(
        &self,
        connection: &Connection,
        topic: &NewTopic,
        timeout: Duration,
    ) -> Result<(), AdminError> {
        let metadata_records =
            usize::try_from(topic.partitions).unwrap_or(0) + topic.configs.len() + 1;
        let broker = connection.clone();
        let send = async move |topics: Vec<_>| create_topics(&broker, &topics, timeout).await;

        let batch = self
            .creations
            .join(connection.peer(), topic.clone(), metadata_records, send);
        outcome(&*batch.await, "CreateTopics", &topic.name)
    }

    pub(super) async fn alter_configs(
        &self,
        connection: &Connection,
        topic: &Arc<str>,
        changes: Vec<ConfigChange>,
        timeout: Duration,
    ) -> Result<(), AdminError> {
        let broker = connection.clone();
        let metadata_records = changes.len();
        let send = async move |topics: Vec<(Arc<str>, Vec<ConfigChange>)>| {
            let topics: Vec<_> = topics
                .iter()
                .map(|(topic, changes)| (topic, &**changes))
                .collect();
            alter_topic_configs(&broker, topics, AlterMode::Apply, timeout).await
        };

        let item = (Arc::clone(topic), changes);
        let batch = self
            .changes
            .join(connection.peer(), item, metadata_records, send);
        outcome(&*batch.await, "IncrementalAlterConfigs", topic)
    }

    /// See [`MirrorContext::protect_copies`].
    pub(super) async fn protect(
        &self,
        context: &MirrorContext,
        starting: Starting,
    ) -> Result<Option<Exposure>, StepError> {
        let topic = Arc::clone(&starting.topic);
        let context = context.clone();
        let send = async move |topics| context.protect_copies(topics).await;

        let batch = self.protections.join("", starting, 1, send);
        Ok(part_of(&*batch.await, &topic)?.transpose()?)
    }

    /// How the source controls the access to its topics, if that can be read.
    pub(super) async fn source_access(
        &self,
        context: &MirrorContext,
    ) -> Option<Arc<AccessControl>> {
        let context = context.clone();
        let send = async move |_| context.access_on(Side::Source).await.ok().map(Arc::new);
        Option::clone(&*self.accesses.join("", (), 1, send).await)
    }

    /// See [`Upstream::catch_up`].
    pub(super) async fn catch_up(&self, upstream: &Upstream, source: &Cluster) {
        let upstream = upstream.clone();
        let source = source.clone();
        let send = async move |_| upstream.catch_up(&source).await;
        self.catch_ups.join("", (), 1, send).await;
    }
}

/// The part of a shared response that is about `topic`.
fn part_of<T: Clone, E: Clone>(
    response: &Result<ByTopic<T>, E>,
    topic: &str,
) -> Result<Option<T>, E> {
    let by_topic = response.as_ref().map_err(E::clone)?;
    Ok(by_topic.get(topic).cloned())
}

fn outcome(response: &Outcomes, api: &'static str, topic: &Arc<str>) -> Result<(), AdminError> {
    let subject = Arc::clone(topic);
    match part_of(response, topic)? {
        Some(outcome) => outcome.map_err(|refusal| AdminError::Refused {
            api,
            subject,
            refusal,
        }),
        None => Err(AdminError::LeftOut { api, subject }),
    }
}
