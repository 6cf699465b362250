//! The facts of one cluster, and the reads that add to them. Must not judge a fact.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tokio::time::{Instant, timeout};
use truemirror_coordinator::ReadModel;
use truemirror_domain::access::authorizer::Settings;
use truemirror_domain::error_chain::chain;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::broker_settings::broker_settings;
use truemirror_kafka::admin::describe_some_configs;
use truemirror_kafka::admin::permissions::{Visibility, visibility};
use truemirror_kafka::cluster::ClusterError;
use truemirror_kafka::cluster::TopicMetadata;
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::consumer_groups::listing::{
    IncompleteListing, groups_with_members, read_all_groups,
};
use truemirror_kafka::consumer_groups::offsets::BrokerGroups;
use truemirror_kafka::membership::described::{DescribedMember, describe_members};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;

use crate::access::{Access, read_access};
use crate::states::read_states;

/// By topic: the high watermarks of its partitions.
pub type TopicEnds = BTreeMap<Arc<str>, OffsetsByPartition>;

/// The known facts of a cluster. `Listing` is the type of its list of topics, so that a caller
/// that cannot work without this list need not check it at each use.
pub struct ClusterInventory<Listing = Seen<Arc<Metadata>>> {
    pub cluster: Cluster,
    name: String,
    /// The time limit of each step that asks the cluster.
    pub time_limit: Duration,
    /// The response to the first request, which may have named only a few topics.
    pub contact: Seen<Arc<Metadata>>,
    pub listing: Listing,
    /// The processes of truemirror at this cluster.
    pub members: Seen<Vec<DescribedMember>>,
    pub access: Seen<Access>,
}

/// The inventory of a cluster that has listed its topics.
pub type Listed = ClusterInventory<Arc<Metadata>>;

impl<Listing> ClusterInventory<Listing> {
    fn with_listing(cluster: Cluster, name: &str, time_limit: Duration, listing: Listing) -> Self {
        Self {
            cluster,
            name: name.to_owned(),
            time_limit,
            contact: Seen::NOT_ASKED,
            listing,
            members: Seen::NOT_ASKED,
            access: Seen::NOT_ASKED,
        }
    }

    /// The cluster in a sentence.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn timed_out(&self) -> Unread {
        Unread::Unreachable(format!("no response within {:?}", self.time_limit))
    }
}

impl Listed {
    /// Lists these topics. The cluster's own timeouts limit this first request.
    pub async fn list(
        cluster: &Cluster,
        topics: Topics,
        time_limit: Duration,
    ) -> Result<Self, ClusterError> {
        let listing = cluster.refresh(topics).await?;
        Ok(Self {
            contact: Seen::Is(Arc::clone(&listing)),
            ..Self::with_listing(cluster.clone(), cluster.name(), time_limit, listing)
        })
    }

    /// The content of the state topic with this name.
    pub async fn states(&self, state_topic: &str) -> Seen<ReadModel> {
        read_states(&self.cluster, &self.listing, state_topic, self.time_limit).await
    }

    /// Like [`Self::states`], for a caller to which a cluster without a state topic has no states.
    pub async fn states_or_empty(&self, state_topic: &str) -> Result<ReadModel, Unread> {
        match self.states(state_topic).await {
            Seen::Is(states) => Ok(states),
            Seen::Absent => Ok(ReadModel::default()),
            Seen::Unknown(cause) => Err(cause),
        }
    }
}

impl ClusterInventory {
    pub fn unasked(cluster: &Cluster, name: &str, time_limit: Duration) -> Self {
        Self::with_listing(cluster.clone(), name, time_limit, Seen::NOT_ASKED)
    }

    /// Asks for `topics`, and for the members of truemirror's `group`. Only a request for all topics
    /// gives a listing, and also reads the ACLs.
    #[truemirror_host::boxed]
    pub async fn read(&mut self, topics: Topics, group: Option<&Arc<str>>) {
        let is_for_all_topics = topics == Topics::All;
        self.contact = self.request_metadata(topics).await.into();
        if is_for_all_topics {
            self.listing = self.contact.clone();
        }
        if self.contact.is_unknown() {
            return;
        }

        let members = async {
            let group = group.ok_or(Unread::NotAsked)?;
            let members = self.in_time(describe_members(&self.cluster, group)).await?;
            members.ok_or_else(|| Unread::Incomplete("no broker describes the group".to_owned()))
        };
        let access = async {
            if !is_for_all_topics {
                return Err(Unread::NotAsked);
            }
            self.in_time(read_access(&self.cluster)).await?
        };
        let (members, access) = join(members, access).await;
        self.members = members.into();
        self.access = access.into();
    }

    async fn request_metadata(&self, topics: Topics) -> Result<Arc<Metadata>, Unread> {
        let asked_at = Instant::now();
        match self.in_time(self.cluster.refresh(topics)).await {
            Ok(Ok(metadata)) => Ok(metadata),
            Ok(Err(error)) if error.is_access_failure() => {
                Err(Unread::Blocked(chain(&error).to_string()))
            }
            Ok(Err(error)) => Err(Unread::Unreachable(chain(&error).to_string())),
            Err(timed_out) => {
                let hindrance = self.cluster.hindrance(asked_at);
                Err(hindrance.map_or(timed_out, |hindrance| {
                    Unread::Blocked(hindrance.to_string())
                }))
            }
        }
    }

    pub(crate) async fn in_time<T>(&self, reading: impl Future<Output = T>) -> Result<T, Unread> {
        timeout(self.time_limit, reading)
            .await
            .map_err(|_| self.timed_out())
    }

    /// All topics; `None` if they are unknown.
    pub fn metadata(&self) -> Option<&Metadata> {
        self.listing.value().map(Arc::as_ref)
    }

    /// The selected groups with their offsets. They are known only if each coordinator responds.
    pub async fn groups(
        &self,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<BrokerGroups, Unread> {
        let request_timeout = self.cluster.options().request_timeout;
        self.ask_coordinators(read_all_groups(&self.cluster, is_selected, request_timeout))
            .await
    }

    pub async fn groups_with_members(&self) -> Result<BTreeSet<Arc<str>>, Unread> {
        let request_timeout = self.cluster.options().request_timeout;
        self.ask_coordinators(groups_with_members(&self.cluster, request_timeout))
            .await
    }

    /// A cluster that has not listed its topics gets no second wait.
    async fn ask_coordinators<T>(
        &self,
        reading: impl Future<Output = Result<T, IncompleteListing>>,
    ) -> Result<T, Unread> {
        if let Seen::Unknown(cause) = &self.listing {
            return Err(cause.clone());
        }
        let listed = self.in_time(reading).await?;
        listed.map_err(|error| Unread::Incomplete(error.to_string()))
    }

    /// Whether truemirror may describe topics of these names. Leaves out a name without a response.
    pub async fn visibility(&self, names: &[Arc<str>]) -> BTreeMap<Arc<str>, Visibility> {
        let asking = async {
            let connection = self.cluster.any(Lane::Control).await.ok()?;
            let request_timeout = self.cluster.options().request_timeout;
            visibility(&connection, names, request_timeout).await.ok()
        };
        let answers = self.in_time(asking).await.ok().flatten();
        answers.into_iter().flatten().collect()
    }

    /// The id of a topic that the cluster has listed.
    pub fn topic_id(&self, topic: &str) -> Option<TopicId> {
        self.metadata()?.id_of(topic)
    }

    /// True if the cluster has listed its topics, and this one is not among them.
    pub fn lacks_topic(&self, topic: &str) -> bool {
        self.listing.is_known() && self.topic_id(topic).is_none()
    }

    /// Leaves out a topic whose leaders do not respond.
    pub async fn high_watermarks(&self, topics: &[Arc<str>]) -> TopicEnds {
        let Some(listing) = self.metadata() else {
            return BTreeMap::new();
        };
        let reading = topic_ends(&self.cluster, listing, topics, OffsetKind::HighWatermark);
        timeout(self.time_limit, reading).await.unwrap_or_default()
    }

    pub fn listed_topic(&self, topic: &str) -> Option<&TopicMetadata> {
        let listed = self.metadata()?.topics.get(topic);
        listed.filter(|listed| !listed.partitions.is_empty())
    }

    /// The value of a numeric config of these topics. Leaves out a topic that the cluster does not
    /// describe in time.
    pub async fn config_numbers(&self, topics: &[Arc<str>], key: &str) -> BTreeMap<Arc<str>, i64> {
        if topics.is_empty() || self.listing.is_unknown() {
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
    pub async fn authorizer_settings(&self) -> Option<Settings> {
        self.metadata()?;
        let reading = timeout(self.time_limit, broker_settings(&self.cluster));
        let configs = reading.await.ok()??;

        let entries = configs.iter();
        let values = entries.map(|(key, entry)| (&**key, entry.value.as_deref()));
        Some(Settings::of_broker(&values.collect()))
    }
}
