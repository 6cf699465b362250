//! Changes destination logs in ways that only their leader can: truncating them, starting them at a
//! later offset (a *jump*), or appending batches with holes in their offsets. Each of the last two
//! is a `Load`. No client API does this, so truemirror does a takeover. The caller decides which
//! records to remove or add.
//!
//! [`domain::takeover`](truemirror_domain::takeover) derives each step from the cluster's metadata.
//! So no state has to be stored, and [`Takeover::heal`] can return any partition that a killed
//! process left behind.

mod admission;
mod broker;
mod cluster_info;
mod controllers;
mod error;
mod followers;
mod following;
mod group;
mod load;
mod logs;
mod peer;
pub mod probes;
mod replicas;
mod serve;
mod strays;
pub mod stuck_watermarks;
mod taken_partition;
mod uploads;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, join, join_all, ready};
use kafka_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;
use tracing::{info, warn};
use truemirror_config as config;
use truemirror_domain::takeover::Tiering;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::offsets::OffsetKind::{HighWatermark, LogEnd, LogStart};
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::records::log::Log;
use truemirror_wire::error_code::ErrorCode;

use self::admission::BrokerAuthenticator;
use self::broker::{Broker, BrokerState, Registration};
use self::cluster_info::ClusterInfo;
use self::controllers::Controllers;
pub use self::error::TakeoverError;
use self::followers::Port;
use self::group::{Cohort, Leadership, Outcomes};
pub use self::load::{Chunk, Content, Load, TAKEOVER_PARTITIONS};
use self::logs::Logs;
use self::replicas::topics_of;
pub use self::replicas::{Election, Replicas};
use self::strays::{Leftovers, Strays};
use self::taken_partition::TakenPartition;

/// The number of partitions that are truncated at the same time. The first partition is truncated
/// alone, before the others.
const TRUNCATED_AT_ONCE: usize = 8;

/// How long UnregisterBroker is retried. A broker waits 30 s for a frozen controller before it
/// forwards a request to the next.
const UNREGISTER_LIMIT: Duration = Duration::from_secs(60);

/// The pause before a retry of UnregisterBroker.
const UNREGISTER_PAUSE: Duration = Duration::from_millis(500);

/// A truncation of one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// The partition.
    pub partition: TopicPartition,
    /// The id of its topic.
    pub topic_id: TopicId,
    /// The first offset to remove. It must be the first of a batch.
    pub from: i64,
    /// The current log end offset.
    pub end: i64,
}

/// Says whether a truncation is still wanted, and whether this process may still perform it.
pub type Permission<'a> = &'a (dyn Fn() -> BoxFuture<'static, Result<(), TakeoverError>> + Sync);

/// The permission of a caller that never withdraws a truncation.
pub const ALWAYS_PERMITTED: Permission<'static> = &|| Box::pin(ready(Ok(())));

/// A load whose partition has passed the checks before a takeover.
struct CheckedLoad {
    load: Load,
    /// The real brokers.
    replicas: Vec<BrokerId>,
    /// The epoch of their leader.
    leader_epoch: LeaderEpoch,
}

/// The work to do while truemirror is registered as a broker.
enum RegistrationWork<'a> {
    Truncations {
        cuts: &'a [Truncation],
        tierings: &'a BTreeMap<Arc<str>, Tiering>,
        permission: Permission<'a>,
    },
    Loads(Vec<CheckedLoad>),
    Nothing,
}

impl RegistrationWork<'_> {
    fn partitions(&self) -> Vec<TopicPartition> {
        match self {
            Self::Truncations { cuts, .. } => {
                cuts.iter().map(|cut| cut.partition.clone()).collect()
            }
            Self::Loads(loads) => loads
                .iter()
                .map(|checked| checked.load.partition.clone())
                .collect(),
            Self::Nothing => Vec::new(),
        }
    }
}

/// Takes over partitions of one cluster.
#[derive(Clone, Debug)]
pub struct Takeover {
    cluster: Cluster,
    config: config::Takeover,
    secured: Secured,
    client_id: Arc<str>,
    timeout: Duration,
    /// Allows one takeover at a time across all topics and mirrors, because there is only one
    /// broker id. Waiting for this lock is bounded, because each step of a takeover has a deadline.
    broker_id_lock: Arc<Mutex<()>>,
    is_untested: Arc<AtomicBool>,
}

impl Takeover {
    /// Prepares takeovers of `cluster`. Opens no connection.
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
            broker_id_lock: Arc::default(),
            is_untested: Arc::default(),
        }
    }

    /// True if the cluster was too new for takeovers when its settings were last read.
    pub fn is_untested(&self) -> bool {
        self.is_untested.load(Ordering::Relaxed)
    }

    pub fn has_authentication(&self) -> bool {
        self.config.has_authentication()
    }

    /// Returns a copy that uses the connections of `cluster`. It does not share the lock on the
    /// broker id, so use it only for checks.
    pub fn of(&self, cluster: Cluster) -> Self {
        Self {
            cluster,
            broker_id_lock: Arc::default(),
            ..self.clone()
        }
    }

    /// Shares the lock on the broker ID with `other`, so that their takeovers never overlap.
    pub fn sharing_broker_id(self, other: &Self) -> Self {
        Self {
            broker_id_lock: Arc::clone(&other.broker_id_lock),
            ..self
        }
    }

    /// The id with which truemirror registers.
    pub const fn broker_id(&self) -> BrokerId {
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
            us: self.broker_id(),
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
    #[truemirror_host::boxed]
    pub async fn check(&self) -> Result<(), TakeoverError> {
        let _broker_id_guard = self.broker_id_lock.lock().await;
        let cluster_info = self.cluster_info().await?;
        cluster_info.check_version()?;
        BrokerAuthenticator::new(&self.config, &cluster_info.listener).await?;

        // These requests name no partitions, so they change nothing, but they need the same
        // permissions as real ones.
        self.replicas().first_pending(&[]).await?;
        self.replicas().assign(Vec::new()).await?;
        self.strays().check_id().await
    }

    /// Reads the settings of the brokers, and checks that the controllers would accept us.
    async fn cluster_info(&self) -> Result<ClusterInfo, TakeoverError> {
        let cluster_info = cluster_info::describe(&self.cluster, self.timeout).await?;
        self.is_untested
            .store(!cluster_info.is_tested, Ordering::Relaxed);
        let mut controllers = self.controllers();

        // No broker has this epoch, so the response says only whether we may send heartbeats.
        let request = BrokerHeartbeatRequest::default()
            .with_broker_id(self.broker_id().0.into())
            .with_broker_epoch(-1)
            .with_want_fence(true);
        let code = |response: &BrokerHeartbeatResponse| ErrorCode(response.error_code);
        let response = controllers.call(&request, code).await?;
        if code(&response) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
            return Err(controllers.denied("BrokerHeartbeat"));
        }

        cluster_info.check_placement()?;
        Ok(cluster_info)
    }

    /// Gives all partitions of these topics back to their real brokers, if an interrupted takeover
    /// has left truemirror among their replicas.
    ///
    /// # Errors
    /// If the brokers do not have them back within a while.
    #[truemirror_host::boxed]
    pub async fn heal(&self, topics: &[Arc<str>]) -> Result<(), TakeoverError> {
        let metadata = self
            .replicas()
            .metadata(Topics::Named(topics.to_vec()))
            .await?;

        let on_us = strays::partitions_on(self.broker_id(), &metadata).into_iter();
        let taken = on_us.map(|(partition, _)| TakenPartition::abandoned(&partition, &metadata));
        self.give_back(taken.collect()).await
    }

    async fn give_back(&self, taken: Vec<TakenPartition>) -> Result<(), TakeoverError> {
        if taken.is_empty() {
            return Ok(());
        }

        let first = taken.first().map(|part| part.partition.to_string());
        warn!(
            broker = self.broker_id().0,
            partitions = taken.len(),
            first,
            "an interrupted takeover has left partitions on truemirror; handing them back to their \
             brokers"
        );
        self.cohort(taken, None).run().await
    }

    fn cohort<'a>(
        &'a self,
        taken: Vec<TakenPartition>,
        lead: Option<Leadership<'a>>,
    ) -> Cohort<'a> {
        Cohort {
            us: self.broker_id(),
            replicas: self.replicas(),
            lead,
            partitions: taken,
        }
    }

    /// Checks that tiered storage has none of the records to remove. Changes nothing. Returns the
    /// tiering of each topic.
    #[truemirror_host::boxed]
    pub async fn check_uploads(
        &self,
        cuts: &[Truncation],
    ) -> Result<BTreeMap<Arc<str>, Tiering>, TakeoverError> {
        let names = topics_of(cuts.iter().map(|cut| &cut.partition));
        let tierings = uploads::tierings(&self.cluster, &names, self.timeout).await?;

        let mut topics = BTreeMap::new();
        for cut in cuts {
            let partition = &cut.partition;
            let topic = &cut.partition.topic;
            let tiering = tierings.of(topic)?;
            topics.insert(Arc::clone(topic), tiering);

            let Some((leader, leader_epoch)) = self.cluster.leader(partition) else {
                return Err(TakeoverError::Retriable(format!(
                    "{partition} has no leader"
                )));
            };
            uploads::check_replica(
                &self.cluster,
                leader,
                leader_epoch,
                cut,
                tiering,
                self.timeout,
            )
            .await?;
        }
        Ok(topics)
    }

    /// Truncates each of these logs. Stops at the first error, so earlier logs are truncated and
    /// later ones are not. With no logs, it only removes the broker registration that a killed
    /// process has left. Checks the `permission` before truemirror joins the replicas of a
    /// partition, and again before it is elected leader.
    ///
    /// This crate does not judge whether the records may go. The caller has compared the logs, and
    /// has passed the gate for the offsets `from..end` (`sync/topics/repair/truncate.rs`). This
    /// function checks that each log still ends at `end`, both first and while truemirror follows
    /// it, and that tiered storage has none of these offsets.
    ///
    /// # Errors
    /// The first error. All partitions have their real brokers again, or [`Takeover::heal`] gives
    /// them back.
    #[truemirror_host::boxed]
    pub async fn cut<'a>(
        &'a self,
        cuts: &[Truncation],
        permission: Permission<'a>,
    ) -> Result<(), TakeoverError> {
        let _broker_id_guard = self.broker_id_lock.lock().await;
        let cluster_info = self.cluster_info().await?;
        cluster_info.check_version()?;
        self.strays().check_id().await?;

        let partitions: Vec<_> = cuts.iter().map(|cut| cut.partition.clone()).collect();
        if let Some(pending) = self.replicas().first_pending(&partitions).await? {
            return Err(TakeoverError::reassigned(&pending));
        }
        let tierings = self.check_uploads(cuts).await?;

        let work = RegistrationWork::Truncations {
            cuts,
            tierings: &tierings,
            permission,
        };
        Box::pin(self.as_broker(&cluster_info, Leftovers::default(), work)).await?;
        Ok(())
    }

    /// Registers as a broker, gives back the partitions of interrupted takeovers (`leftovers`),
    /// does the work, moves away new partitions that were placed on truemirror, and unregisters.
    /// The controllers admit one registration of our id, so no other process does any of this
    /// meanwhile. Returns the outcomes of loads.
    async fn as_broker(
        &self,
        cluster_info: &ClusterInfo,
        leftovers: Leftovers,
        work: RegistrationWork<'_>,
    ) -> Result<Outcomes, TakeoverError> {
        let (statuses, heartbeats) = watch::channel(None);
        let logs = Arc::new(Logs::new(heartbeats));
        let admission =
            Arc::new(BrokerAuthenticator::new(&self.config, &cluster_info.listener).await?);
        let _port = Port::open(self.config.bind, Arc::clone(&admission), Arc::clone(&logs)).await?;

        let registration = Registration {
            id: self.broker_id(),
            address: self.config.advertised.clone(),
            bind: self.config.bind,
            cluster_info,
        };
        let broker = registration.register(self.controllers(), statuses).await?;
        info!(
            broker = self.broker_id().0,
            cordons = broker.cordons,
            "registered as a broker for a takeover"
        );

        let mut partitions = work.partitions();
        partitions.extend(leftovers.named);
        let all_topics = OnceLock::new();
        let lead = Leadership {
            broker: &broker,
            logs: &logs,
            permission: None,
            all_topics: Some(&all_topics),
        };
        let outcomes = self.do_work(work, leftovers.abandoned, lead).await;

        let fenced = broker.change(BrokerState::Fenced).await;
        self.leave(&broker, &partitions, all_topics.get()).await;

        // If a wrong certificate or wrong credentials kept all brokers out, that explains any other
        // error.
        let cause = |error| admission.last_error().unwrap_or(error);
        let outcomes = outcomes.and_then(|outcomes| fenced.map(|()| outcomes));
        let outcomes = outcomes.map_err(cause)?.into_iter();
        Ok(outcomes
            .map(|(partition, outcome)| (partition, outcome.map_err(cause)))
            .collect())
    }

    /// Gives the `abandoned` partitions back, and then does the work.
    async fn do_work(
        &self,
        work: RegistrationWork<'_>,
        abandoned: Vec<TakenPartition>,
        lead: Leadership<'_>,
    ) -> Result<Outcomes, TakeoverError> {
        let given_back = Box::pin(self.give_back(abandoned)).await;

        match work {
            RegistrationWork::Truncations {
                cuts,
                tierings,
                permission,
            } => {
                let cut = Box::pin(self.truncate_all(cuts, tierings, permission, lead)).await;
                cut.map(|()| Vec::new())
            }
            RegistrationWork::Loads(loads) => {
                if let Err(error) = given_back {
                    warn!(%error, "cannot hand back the partitions of an interrupted takeover yet");
                }
                Ok(Box::pin(self.lead_loads(loads, lead)).await)
            }
            RegistrationWork::Nothing => given_back.map(|()| Vec::new()),
        }
    }

    /// Moves away new partitions that were placed on truemirror, and unregisters. `own` are the
    /// partitions of this takeover.
    async fn leave(
        &self,
        broker: &Broker,
        own: &[TopicPartition],
        all_topics: Option<&Arc<Metadata>>,
    ) {
        // A cordoned broker gets no new partitions. `all_topics` was read after we were last
        // cordoned, so it has all partitions that the controller has placed on us.
        let has_only_own = |metadata: &Arc<Metadata>| {
            let on_us = strays::partitions_on(self.broker_id(), metadata);
            on_us.iter().all(|(partition, _)| own.contains(partition))
        };
        let has_no_strays = broker.cordons && all_topics.is_some_and(has_only_own);
        if !has_no_strays && let Err(error) = Box::pin(self.strays().evict(broker, own)).await {
            warn!(
                broker = self.broker_id().0,
                %error,
                "new partitions may have a replica on truemirror: look for this broker id with \
                 kafka-topics.sh --describe"
            );
        }

        if let Err(error) = self.unregister(broker).await {
            warn!(
                broker = self.broker_id().0,
                %error,
                "cannot unregister after the takeover, so truemirror remains a fenced broker"
            );
        }
    }

    async fn lead_loads(&self, loads: Vec<CheckedLoad>, lead: Leadership<'_>) -> Outcomes {
        let mut taken = Vec::new();
        let mut feeds = Vec::new();
        for checked in loads {
            let part = TakenPartition::load(&checked.load, checked.leader_epoch);
            if let Some(chunks) =
                lead.logs
                    .load(checked.load, &checked.replicas, checked.leader_epoch)
            {
                feeds.push(lead.logs.feed(part.key(), chunks));
            }
            taken.push(part);
        }

        let cohort = self.cohort(taken, Some(lead));
        let (outcomes, _) = join(cohort.run_each(), join_all(feeds)).await;
        outcomes
    }

    /// Removes our registration, also across a change of the active controller. Nothing else would
    /// remove it, and a registered broker can get new replicas.
    async fn unregister(&self, broker: &Broker) -> Result<(), TakeoverError> {
        let begun_at = Instant::now();
        while broker.is_registered() {
            match self.replicas().unregister(self.broker_id()).await {
                Err(TakeoverError::Retriable(_)) if begun_at.elapsed() < UNREGISTER_LIMIT => {
                    sleep(UNREGISTER_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
        Ok(())
    }

    async fn truncate_all(
        &self,
        cuts: &[Truncation],
        tierings: &BTreeMap<Arc<str>, Tiering>,
        permission: Permission<'_>,
        lead: Leadership<'_>,
    ) -> Result<(), TakeoverError> {
        let (first, rest) = cuts.split_at(cuts.len().min(1));
        let groups: Vec<&[Truncation]> = first
            .chunks(1)
            .chain(rest.chunks(TRUNCATED_AT_ONCE))
            .collect();

        for (number, group) in (1..).zip(&groups) {
            let is_last = number == groups.len();
            let mut taken = Vec::with_capacity(group.len());
            for cut in *group {
                let tiering = tierings.get(&cut.partition.topic).copied();
                taken.push(
                    self.check_truncation(cut, tiering.unwrap_or(Tiering::Off))
                        .await?,
                );
            }

            permission().await?;
            let lead = Leadership {
                broker: lead.broker,
                logs: lead.logs,
                permission: Some(permission),
                all_topics: if is_last { lead.all_topics } else { None },
            };
            self.cohort(taken, Some(lead)).run().await?;
            if !is_last {
                lead.broker.change(BrokerState::Assignable).await?;
            }
        }
        Ok(())
    }

    /// Checks the log once more, and prepares its truncation. Fails if anybody has written to it
    /// since it was compared with the source.
    async fn check_truncation(
        &self,
        cut: &Truncation,
        tiering: Tiering,
    ) -> Result<TakenPartition, TakeoverError> {
        let Truncation {
            partition,
            topic_id,
            from,
            end,
        } = cut;
        let leaders = self.cluster.leaders();
        let (Some((leader, leader_epoch)), Some(listed)) =
            (self.cluster.leader(partition), leaders.partition(partition))
        else {
            return Err(TakeoverError::Retriable(format!(
                "{partition} has no leader"
            )));
        };
        let mut replicas = listed.replicas.clone();
        replicas.retain(|id| *id != self.broker_id());

        let context = format!("cannot read the end offsets of {partition}");
        let kinds = [LogStart, LogEnd, HighWatermark];
        let ends = LogEnds::new(&self.cluster, Lane::Control, self.timeout, kinds);
        let ends = ends.one_at(leader, (partition.clone(), leader_epoch)).await;
        let [start, log_end, high_watermark] =
            ends.map_err(|error| TakeoverError::retriable(&context, &error))?;

        // The caller has accounted only for the records below `end`. A longer log has records that
        // nobody has compared or rescued.
        if log_end != *end || high_watermark != *end {
            return Err(TakeoverError::moved(partition, log_end, *end));
        }

        let log = Log::new(&self.cluster, partition, *topic_id).within(self.timeout);
        let last_epoch = if *from > start {
            Some(following::epoch_below(&log, *from).await?)
        } else {
            None
        };
        Ok(TakenPartition::cut(
            cut,
            last_epoch,
            &replicas,
            leader_epoch,
            tiering,
        ))
    }
}
