//! Reads the facts of one cluster for a verdict. Must not judge them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tokio::time::{Instant, timeout};
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::authorizer::Settings;
use truemirror_domain::error_chain::chain;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::acls::describe_acls;
use truemirror_kafka::admin::describe_some_configs;
use truemirror_kafka::admin::quotas::describe_scram_users;
use truemirror_kafka::admin::{AdminError, Configs, describe_broker_configs};
use truemirror_kafka::cluster::TopicMetadata;
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::membership::described::{DescribedMember, describe_members};
use truemirror_kafka::network::connection::RequestError;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;
use truemirror_wire::error_code::ErrorCode;

use crate::Depth;

/// By topic: the high watermarks of its partitions.
pub(crate) type TopicEnds = BTreeMap<Arc<str>, OffsetsByPartition>;

/// Who may do what at a cluster.
pub(crate) struct Access {
    /// `None` without an authorizer.
    pub(crate) acls: Option<BTreeSet<AclRule>>,
    /// The SCRAM users with their mechanisms, if the cluster shows them.
    pub(crate) users: Option<BTreeMap<Arc<str>, Vec<&'static str>>>,
}

/// What one inspection knows about a cluster.
pub(crate) struct ClusterFacts<'c> {
    pub(crate) cluster: &'c Cluster,
    pub(crate) name: &'c str,
    /// The time limit of each step that asks the cluster.
    pub(crate) time_limit: Duration,
    /// Whether the cluster has answered; `None` if it was not asked.
    pub(crate) answer: Option<Result<(), String>>,
    /// The cluster has not answered, but a broker lives: a login, TLS or a quota is in the way.
    pub(crate) is_hindered: bool,
    /// All topics; `None` if they are unknown.
    pub(crate) listing: Option<Arc<Metadata>>,
    /// Those of the rescue topics in the request that the cluster does not have.
    pub(crate) deleted_rescue_topics: Vec<String>,
    /// The processes of truemirror at this cluster; `None` if they are unknown.
    pub(crate) members: Option<Vec<DescribedMember>>,
    pub(crate) access: Result<Access, String>,
}

impl<'c> ClusterFacts<'c> {
    /// `group` is that of truemirror's processes, if any should run at this cluster.
    pub(crate) async fn read(
        cluster: &'c Cluster,
        name: &'c str,
        group: Option<&Arc<str>>,
        rescue_topics: Vec<Arc<str>>,
        depth: Depth,
        time_limit: Duration,
    ) -> Self {
        let no_response = || format!("no response within {time_limit:?}");
        let mut facts = Self {
            cluster,
            name,
            time_limit,
            answer: None,
            is_hindered: false,
            listing: None,
            deleted_rescue_topics: Vec::new(),
            members: None,
            access: Err(no_response()),
        };

        let topics = match depth {
            Depth::Names => return facts,
            Depth::Contact => Topics::Named(rescue_topics.clone()),
            Depth::Findings | Depth::Lag => Topics::All,
        };
        let asked_at = Instant::now();
        let listing = match timeout(time_limit, cluster.refresh(topics)).await {
            Ok(Ok(listing)) => Ok(listing),
            Ok(Err(error)) => {
                facts.is_hindered = error.is_access_failure();
                Err(chain(&error).to_string())
            }
            Err(_) => {
                let hindrance = cluster.hindrance(asked_at);
                facts.is_hindered = hindrance.is_some();
                Err(hindrance.map_or_else(no_response, |hindrance| hindrance.to_string()))
            }
        };
        facts.answer = Some(listing.clone().map(drop));
        let Ok(listing) = listing else {
            return facts;
        };

        let deleted = rescue_topics
            .iter()
            .filter(|name| listing.id_of(name).is_none());
        facts.deleted_rescue_topics = deleted.map(ToString::to_string).collect();

        let reading_members = async {
            if let Some(group) = group {
                facts.members = describe_members(cluster, group).await;
            }
        };
        let reading_access = async {
            if depth > Depth::Contact {
                facts.listing = Some(listing);
                facts.access = read_access(cluster).await;
            }
        };
        // A fact that does not arrive in time stays unknown.
        timeout(time_limit, join(reading_members, reading_access))
            .await
            .ok();
        facts
    }

    /// The id of a topic that the cluster has listed.
    pub(crate) fn topic_id(&self, topic: &str) -> Option<TopicId> {
        self.listing.as_ref()?.id_of(topic)
    }

    /// True if the cluster has listed its topics, and this one is not among them.
    pub(crate) fn lacks_topic(&self, topic: &str) -> bool {
        self.listing.is_some() && self.topic_id(topic).is_none()
    }

    /// Leaves out a topic whose leaders do not respond.
    pub(crate) async fn high_watermarks(&self, topics: &[Arc<str>]) -> TopicEnds {
        let Some(listing) = &self.listing else {
            return BTreeMap::new();
        };
        let reading = topic_ends(self.cluster, listing, topics, OffsetKind::HighWatermark);
        timeout(self.time_limit, reading).await.unwrap_or_default()
    }

    pub(crate) fn listed_topic(&self, topic: &str) -> Option<&TopicMetadata> {
        let listed = self.listing.as_ref()?.topics.get(topic);
        listed.filter(|listed| !listed.partitions.is_empty())
    }

    /// The value of a numeric config of these topics. Leaves out a topic that the cluster does not
    /// describe in time.
    pub(crate) async fn config_numbers(
        &self,
        topics: &[Arc<str>],
        key: &str,
    ) -> BTreeMap<Arc<str>, i64> {
        if topics.is_empty() || self.listing.is_none() {
            return BTreeMap::new();
        }

        let reading = async {
            let connection = self.cluster.any(Lane::Control).await.ok()?;
            let request_timeout = self.cluster.options().request_timeout;
            describe_some_configs(&connection, topics, &[key], request_timeout)
                .await
                .ok()
        };
        let described = timeout(self.time_limit, reading).await.ok().flatten();

        let numbers = described
            .into_iter()
            .flatten()
            .filter_map(|(name, configs)| {
                let number = configs.ok()?.get(key)?.value.as_deref()?.parse().ok()?;
                Some((name, number))
            });
        numbers.collect()
    }

    /// The settings of the authorizer; `None` if no broker shows its configs.
    pub(crate) async fn authorizer_settings(&self) -> Option<Settings> {
        let reading = timeout(self.time_limit, self.read_broker_configs());
        let configs = reading.await.ok()??;

        let entries = configs.iter();
        let values = entries.map(|(key, entry)| (&**key, entry.value.as_deref()));
        Some(Settings::of_broker(&values.collect()))
    }

    async fn read_broker_configs(&self) -> Option<Configs> {
        let broker = *self.listing.as_ref()?.brokers.keys().next()?;
        let connection = self.cluster.broker(broker, Lane::Control).await.ok()?;
        let request_timeout = self.cluster.options().request_timeout;
        describe_broker_configs(&connection, broker, request_timeout)
            .await
            .ok()
    }
}

async fn read_access(cluster: &Cluster) -> Result<Access, String> {
    if cluster.tools().has_iam() {
        return Err("IAM policies grant its rights".to_owned());
    }

    let connection = cluster.any(Lane::Control).await;
    let connection = connection.map_err(|error| chain(&error).to_string())?;
    let request_timeout = cluster.options().request_timeout;

    let acls = match describe_acls(&connection, request_timeout).await {
        Ok(acls) => Some(acls),
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => None,
        Err(error) => return Err(chain(&error).to_string()),
    };

    let users = match describe_scram_users(&connection, request_timeout).await {
        Ok(users) => Some(users),
        // Brokers with KRaft have neither this request nor SCRAM users before Kafka 3.5.
        Err(AdminError::Request(RequestError::UnsupportedVersion(_))) => Some(BTreeMap::new()),
        Err(_) => None,
    };
    Ok(Access { acls, users })
}
