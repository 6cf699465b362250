//! Removes the end of logs at the destination. No client call does that, so truemirror registers as a broker for a moment, leads the
//! partitions, and gives them back. Must not decide which records to remove.
//!
//! [`domain::takeover`](crate::domain::takeover) decides each step from what the cluster shows. So a process that was killed leaves nothing
//! behind that [`Takeover::heal`] cannot give back, and nothing has to be remembered.

mod admission;
mod broker;
mod cluster_info;
mod controllers;
mod error;
mod followers;
mod following;
mod group;
mod peer;
mod replicas;
mod strays;
mod uploads;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use self::admission::Admission;
use self::broker::{Broker, BrokerState, Registration};
use self::cluster_info::ClusterInfo;
use self::controllers::Controllers;
pub use self::error::TakeoverError;
use self::followers::{Logs, Port};
use self::group::{Group, Lead, Part};
pub(crate) use self::replicas::{Election, Replicas};
use self::strays::Strays;
use crate::config;
use crate::domain::takeover::Tiering;
use crate::domain::types::{BrokerId, TopicId, TopicPartition};
use crate::kafka::cluster::{Cluster, Lane, Topics};
use crate::kafka::dial::Secured;
use crate::kafka::offsets::{OffsetKind, list_offset};
use crate::wire::api::broker_lifecycle::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use crate::wire::error_code::ErrorCode;

/// Partitions that are led at the same time. The first one is led alone.
const TOGETHER: usize = 8;

/// How long UnregisterBroker is retried. A broker waits 30 s for a frozen controller before it forwards a request to the next.
const UNREGISTER_LIMIT: Duration = Duration::from_secs(60);

/// The pause before a retry of UnregisterBroker.
const UNREGISTER_PAUSE: Duration = Duration::from_millis(500);

/// The end of one log that is to be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The partition.
    pub partition: TopicPartition,
    /// The id of its topic.
    pub topic_id: TopicId,
    /// The first offset to remove. It must be the first of a batch.
    pub from: i64,
    /// The next offset of the log now.
    pub end: i64,
}

/// Says whether a cut is still wanted, and whether this process may still make it.
pub(crate) type Permission<'a> =
    &'a (dyn Fn() -> BoxFuture<'static, Result<(), TakeoverError>> + Sync);

/// Takes over partitions of one cluster.
#[derive(Clone, Debug)]
pub struct Takeover {
    cluster: Cluster,
    config: config::Takeover,
    secured: Secured,
    client_id: Arc<str>,
    timeout: Duration,
    /// Topics take turns, because there is one broker id. Each step of a turn has a deadline.
    turn: Arc<Mutex<()>>,
}

impl Takeover {
    /// Prepares takeovers of `cluster`. Connects to nobody.
    pub fn new(
        cluster: Cluster,
        config: &config::Takeover,
        connection: &config::Connection,
    ) -> Self {
        let limit = connection.request_timeout;
        Self {
            cluster,
            secured: Secured::for_command(&config.security, "controllers", limit),
            config: config.clone(),
            client_id: connection.client_id.as_str().into(),
            timeout: limit,
            turn: Arc::default(),
        }
    }

    /// The same takeovers through other connections to the cluster. Does not wait for the turn of this one, so it is only for checks.
    pub(crate) fn of(&self, cluster: Cluster) -> Self {
        Self {
            cluster,
            turn: Arc::default(),
            ..self.clone()
        }
    }

    fn id(&self) -> BrokerId {
        BrokerId(self.config.broker_id)
    }

    fn replicas(&self) -> Replicas<'_> {
        Replicas {
            controller: None,
            cluster: &self.cluster,
            timeout: self.timeout,
        }
    }

    fn strays(&self) -> Strays<'_> {
        Strays {
            us: self.id(),
            address: &self.config.advertised,
            replicas: self.replicas(),
        }
    }

    fn controllers(&self) -> Controllers {
        Controllers {
            addresses: self.config.controllers.clone().into(),
            secured: self.secured.clone(),
            tools: self.cluster.tools().with_login(self.secured.clone()),
            client_id: Arc::clone(&self.client_id),
            timeout: self.timeout,
            tasks: TaskTracker::new(),
            active: None,
        }
    }

    /// Finds out whether takeovers are possible. Changes nothing.
    ///
    /// # Errors
    /// The first error, with its remedy.
    pub async fn check(&self) -> Result<(), TakeoverError> {
        let _turn = self.turn.lock().await;
        let cluster_info = cluster_info::describe(&self.cluster, self.timeout).await?;
        self.check_controllers(&cluster_info).await?;
        Admission::new(&self.config, &cluster_info.listener).await?;
        // Empty requests need the same rights.
        self.replicas().pending(&[]).await?;
        self.replicas().assign(Vec::new()).await?;
        self.strays().check_id().await
    }

    async fn check_controllers(&self, cluster_info: &ClusterInfo) -> Result<(), TakeoverError> {
        let mut controllers = self.controllers();
        // No broker has this epoch, so the response says only whether we may send heartbeats.
        let request = BrokerHeartbeatRequest {
            broker_id: self.id(),
            broker_epoch: -1,
            want_fence: true,
            ..BrokerHeartbeatRequest::default()
        };
        let code = |response: &BrokerHeartbeatResponse| response.error_code;
        let response = controllers.call(&request, code).await?;
        if response.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
            return Err(controllers.denied("BrokerHeartbeat"));
        }
        let listener = &cluster_info.listener;
        if listener.is_shared && !cluster_info.cordons {
            return Err(TakeoverError::Refused(format!(
                "clients and brokers use the same listener {}, and with a finalized metadata.version below 4.3 the cluster would create \
                 partitions of new topics on truemirror: give the brokers a listener of their own (inter.broker.listener.name), or \
                 upgrade to Kafka 4.3 and finalize the upgrade with kafka-features.sh",
                listener.name
            )));
        }
        Ok(())
    }

    /// Gives all partitions of these topics back to their real brokers, if a process has left one behind.
    ///
    /// # Errors
    /// If the brokers do not have them back within a while.
    pub async fn heal(&self, topics: &[Arc<str>]) -> Result<(), TakeoverError> {
        let metadata = self
            .replicas()
            .metadata(Topics::Named(topics.to_vec()))
            .await?;
        let us = self.id();
        let left = metadata.topics.iter().flat_map(|(name, topic)| {
            let partitions = topic.partitions.iter();
            let left = partitions.filter(|(_, partition)| partition.replicas.contains(&us));
            left.map(|(index, _)| Part::abandoned(name, *index, topic.topic_id))
        });
        let parts: Vec<Part> = left.collect();
        if parts.is_empty() {
            return Ok(());
        }
        warn!(
            broker = us.0,
            partitions = parts.len(),
            "an earlier process has left partitions behind: truemirror gives them back to their brokers"
        );
        self.group(parts, None).run().await
    }

    fn group<'a>(&'a self, parts: Vec<Part>, lead: Option<Lead<'a>>) -> Group<'a> {
        Group {
            us: self.id(),
            cluster: &self.cluster,
            replicas: self.replicas(),
            timeout: self.timeout,
            lead,
            parts,
        }
    }

    /// Removes the end of each of these logs. Stops at the first error: earlier logs are cut then, later ones are not. Without logs it
    /// only removes the registration that a killed process has left.
    ///
    /// # Errors
    /// The first error. All partitions have their real brokers again, or [`Takeover::heal`] gives them back.
    pub async fn cut(&self, cuts: &[Cut]) -> Result<(), TakeoverError> {
        self.cut_if(cuts, &|| Box::pin(ready(Ok(())))).await
    }

    /// Checks that tiered storage has none of the records to remove. Changes nothing. Returns the tiering of each topic.
    pub(crate) async fn check_uploads(
        &self,
        cuts: &[Cut],
    ) -> Result<BTreeMap<Arc<str>, Tiering>, TakeoverError> {
        let mut topics = BTreeMap::new();
        for cut in cuts {
            let (partition, topic) = (&cut.partition, &cut.partition.topic);
            let tiering = match topics.get(topic) {
                Some(known) => *known,
                None => uploads::tiering(&self.cluster, topic, self.timeout).await?,
            };
            topics.insert(Arc::clone(topic), tiering);
            let Some(leader) = self.cluster.leader(partition) else {
                return Err(TakeoverError::Passing(format!("{partition} has no leader")));
            };
            uploads::check_replica(&self.cluster, leader, cut, tiering, self.timeout).await?;
        }
        Ok(topics)
    }

    /// Like [`Takeover::cut`]. Asks for the `permission` before it joins the replicas of a partition, and again before its election.
    pub(crate) async fn cut_if(
        &self,
        cuts: &[Cut],
        permission: Permission<'_>,
    ) -> Result<(), TakeoverError> {
        let _turn = self.turn.lock().await;
        let cluster_info = cluster_info::describe(&self.cluster, self.timeout).await?;
        self.check_controllers(&cluster_info).await?;
        self.strays().check_id().await?;
        let partitions: Vec<_> = cuts.iter().map(|cut| cut.partition.clone()).collect();
        if let Some(pending) = self.replicas().pending(&partitions).await? {
            return Err(TakeoverError::Passing(format!(
                "the replicas of {pending} are being reassigned: truemirror waits for the end"
            )));
        }
        let tierings = self.check_uploads(cuts).await?;
        let (statuses, heartbeats) = watch::channel(None);
        let logs = Arc::new(Logs::new(heartbeats));
        let admission = Arc::new(Admission::new(&self.config, &cluster_info.listener).await?);
        let _port = Port::open(self.config.bind, Arc::clone(&admission), Arc::clone(&logs)).await?;
        let registration = Registration {
            id: self.id(),
            address: self.config.advertised.clone(),
            bind: self.config.bind,
            cluster_info: &cluster_info,
        };
        let broker = registration.register(self.controllers(), statuses).await?;
        info!(
            broker = self.id().0,
            cordons = broker.cordons,
            "registered as a broker"
        );
        let (first, rest) = cuts.split_at(cuts.len().min(1));
        let all_topics = OnceLock::new();
        let groups: Vec<&[Cut]> = first.chunks(1).chain(rest.chunks(TOGETHER)).collect();
        let mut outcome = Ok(());
        for (number, together) in (1..).zip(&groups) {
            let is_last = number == groups.len();
            let lead = Lead {
                broker: &broker,
                logs: &logs,
                permission,
                all_topics: is_last.then_some(&all_topics),
            };
            outcome = self.cut_together(together, &tierings, lead).await;
            if outcome.is_ok() && !is_last {
                outcome = broker.change(BrokerState::Assignable).await;
            }
            if outcome.is_err() {
                break;
            }
        }
        let outcome = outcome.and(broker.change(BrokerState::Fenced).await);
        // That list is from the time of our last cordon, so it has all partitions that the controller has placed on us.
        let is_clean = broker.cordons
            && all_topics.get().is_some_and(|metadata| {
                let held = strays::held(self.id(), metadata);
                held.iter()
                    .all(|(partition, _)| partitions.contains(partition))
            });
        if !is_clean && let Err(error) = Box::pin(self.strays().evict(&broker, &partitions)).await {
            warn!(
                broker = self.id().0, %error,
                "new partitions may have a replica on truemirror: look for this broker id with kafka-topics.sh --describe"
            );
        }
        if let Err(error) = self.unregister(&broker).await {
            warn!(broker = self.id().0, %error, "truemirror stays registered as a fenced broker");
        }
        outcome.map_err(|error| admission.last_error().unwrap_or(error))
    }

    /// Removes our registration, also across a change of the active controller. No later step would, and it can get new replicas.
    async fn unregister(&self, broker: &Broker) -> Result<(), TakeoverError> {
        let begun = Instant::now();
        while broker.is_registered() {
            match self.replicas().unregister(self.id()).await {
                Err(TakeoverError::Passing(_)) if begun.elapsed() < UNREGISTER_LIMIT => {
                    sleep(UNREGISTER_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
        Ok(())
    }

    async fn cut_together(
        &self,
        cuts: &[Cut],
        tierings: &BTreeMap<Arc<str>, Tiering>,
        lead: Lead<'_>,
    ) -> Result<(), TakeoverError> {
        let mut parts = Vec::with_capacity(cuts.len());
        for cut in cuts {
            let tiering = tierings.get(&cut.partition.topic).copied();
            parts.push(self.part(cut, tiering.unwrap_or(Tiering::Off)).await?);
        }
        (lead.permission)().await?;
        self.group(parts, Some(lead)).run().await
    }

    /// Checks the log once more. Nobody may have written to it since it was compared.
    async fn part(&self, cut: &Cut, tiering: Tiering) -> Result<Part, TakeoverError> {
        let Cut {
            partition,
            topic_id,
            from,
            end,
        } = cut;
        let Some((leader, followed)) = self.cluster.leader(partition) else {
            return Err(TakeoverError::Passing(format!("{partition} has no leader")));
        };
        let what = format!("cannot ask for the ends of {partition}");
        let connection = self.cluster.broker(leader, Lane::Control).await;
        let connection = connection.map_err(|error| TakeoverError::retriable(&what, &error))?;
        let offset = async |kind| {
            let listed = list_offset(&connection, kind, (partition, followed), self.timeout).await;
            let listed = listed.map_err(|error| TakeoverError::retriable(&what, &error))?;
            listed.map_err(|error| TakeoverError::retriable(&what, &error))
        };
        let start = offset(OffsetKind::LogStart).await?;
        let found = offset(OffsetKind::LogEnd).await?;
        let replicated = offset(OffsetKind::HighWatermark).await?;
        if found != *end || replicated != *end {
            return Err(TakeoverError::Passing(format!(
                "the log of {partition} ends at offset {found} and not at {end} any more: stop the program that writes to it"
            )));
        }
        let last_epoch = match *from > start {
            true => {
                following::epoch_below(&self.cluster, partition, *topic_id, *from, self.timeout)
                    .await?
            }
            false => None,
        };
        Ok(Part::new(cut, last_epoch, followed, tiering))
    }
}

renamed!(Trouble = TakeoverError);
