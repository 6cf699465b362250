//! Reads what a replay needs from both clusters of a mirror. This file lists the rescue topics, and
//! finds the active cluster for each topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_config::{Config, Mirror};
use truemirror_coordinator::{Earlier, Pairing, ReadModel, TopicSelector, Upstream};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::replay::active::direction_without_pair;
use truemirror_domain::replay::warnings::RecordedStop;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::commands::Scope;
use truemirror_domain::state_topic::early_rescue::EarlyRescue;
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::topics::applications::{Application, application_of};
use truemirror_domain::topics::desired::another_source;
use truemirror_domain::topics::rescue::{JOURNAL_TOPIC, rescue_time, rescued_topic};
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_host::wall_clock_ms;
use truemirror_inventory::{Endpoint, Listed};
use truemirror_kafka::cluster::{Cluster, Topics};
use truemirror_kafka::offsets::transactions::{producers, recent_producers};

use super::place::{ClusterTopic, NamedCluster, Route};

/// Why a cluster's topics or mirroring state cannot be read or used. Each message tells the
/// operator what to do.
#[derive(Debug, thiserror::Error)]
pub enum ClustersError {
    #[error("{cluster} is unreachable, and a replay needs both clusters: {cause}")]
    Unreachable { cluster: Arc<str>, cause: String },
    #[error(
        "cannot read {topic} on {cluster}, so the active cluster is unknown. Run: truemirror check"
    )]
    StatesUnread { cluster: Arc<str>, topic: String },
    #[error("{0}")]
    AnotherSource(String),
}

/// Why rescued records cannot be replayed to a topic now.
#[derive(Debug, thiserror::Error)]
pub enum Unwritable {
    #[error(
        "the topic is active on both clusters. To resolve the conflict, run: truemirror status"
    )]
    Conflict,
    #[error("neither cluster has been made active for the topic. Run: truemirror status")]
    NoActiveCluster,
    #[error("{cluster} is active, but has no such topic; create it")]
    Missing { cluster: Arc<str> },
    #[error(
        "the topic is not writable on {cluster}: mirror {mirror} is mirroring it; wait until \
         truemirror describe shows it as STOPPED there"
    )]
    Copy { cluster: Arc<str>, mirror: Arc<str> },
    #[error("the repair of the topic is still saving records; wait until it is MIRRORING")]
    RescueRuns,
    #[error(
        "these records may stay in their topic on {cluster}, whose repair is waiting for approval. \
         To approve it first, or to keep the topic there, run: truemirror status"
    )]
    AwaitsApproval { cluster: Arc<str> },
}

/// Lists a cluster's topics and reads its state topic. The connections use the cluster's real topic
/// names, without translating a mirror's topic prefix, because a replay may write to the source
/// too.
async fn read_cluster(
    config: &Config,
    endpoint: Endpoint<'_>,
    name: &str,
) -> Result<(Listed, ReadModel), ClustersError> {
    let unreachable_error =
        |error: &(dyn std::error::Error + 'static)| ClustersError::Unreachable {
            cluster: name.into(),
            cause: chain(error).to_string(),
        };
    let endpoint = Endpoint {
        prefix: None,
        ..endpoint
    };
    let cluster = Cluster::new(endpoint.options()).map_err(|error| unreachable_error(&error))?;
    let listed = Listed::list(&cluster, Topics::All, endpoint.connection.request_timeout).await;
    let listed = listed.map_err(|error| unreachable_error(&error))?;

    let states = listed.states_or_empty(&config.state.topic).await;
    let states = states.map_err(|_| ClustersError::StatesUnread {
        cluster: name.into(),
        topic: config.state.topic.clone(),
    })?;
    Ok((listed, states))
}

/// Returns, for each topic, a description of the offsets that producers have written to the source
/// after mirroring was stopped. The result is empty for a mirror with a pair: there, the opposite
/// mirror saves such records to a rescue topic automatically.
pub async fn late_offsets(
    config: &Config,
    mirror: &Mirror,
) -> Result<BTreeMap<Arc<str>, Vec<String>>, ClustersError> {
    if mirror.pair.is_some() {
        return Ok(BTreeMap::new());
    }

    let name = config.cluster_names(mirror).destination;
    let (_, states) = read_cluster(config, Endpoint::destination(config), &name).await?;
    let watches = states.pick_topics(&mirror.name.as_str().into(), |record| {
        record.source_watch.clone()
    });
    Ok(watches
        .iter()
        .map(|(topic, watch)| (Arc::clone(topic), watch.late_offsets(topic)))
        .collect())
}

/// Returns the state records of a topic in a cluster's state topic, one for each mirror into that
/// cluster that has any, keyed by the mirror's name.
fn records_of(states: &ReadModel, topic: &Arc<str>) -> BTreeMap<Arc<str>, TopicValue> {
    let mirrors = states.mirrors().into_keys();
    mirrors
        .filter_map(|mirror| Some((Arc::clone(&mirror), states.topic(&mirror, topic)?)))
        .collect()
}

/// A rescue topic of a mirror.
#[derive(Clone)]
pub struct ListedRescueTopic {
    /// The topic from which the records were saved, under its name at the mirror's destination.
    pub topic: Arc<str>,
    pub side: Side,
    pub place: ClusterTopic,
}

impl ListedRescueTopic {
    fn order(&self) -> (&str, Option<&str>) {
        (&self.topic, rescue_time(&self.place.topic))
    }
}

/// Both clusters of a mirror.
pub struct Clusters<'c> {
    pub mirror: &'c Mirror,
    mirror_name: Arc<str>,
    sites: BySide<NamedCluster>,
    listed: BySide<Listed>,
    states: BySide<ReadModel>,
    /// The direction of each topic, as computed for both mirrors of a pair. `None` without a pair.
    plan: Option<Plan>,
}

impl<'c> Clusters<'c> {
    /// Reads both clusters. Returns `None`, without contacting the source, for a mirror that has
    /// neither a pair nor a rescue topic. Its source may be gone permanently, and that must not
    /// block the replays of other mirrors.
    pub async fn read(config: &Config, mirror: &'c Mirror) -> Result<Option<Self>, ClustersError> {
        let names = config.cluster_names(mirror);
        let (destination, destination_states) =
            read_cluster(config, Endpoint::destination(config), &names.destination).await?;
        if mirror.pair.is_none()
            && rescue_topics_at(mirror, &destination, &destination_states).is_empty()
        {
            return Ok(None);
        }

        let (source, source_states) =
            read_cluster(config, Endpoint::source(config, mirror), &names.source).await?;
        let mirror_name: Arc<str> = mirror.name.as_str().into();
        let recorded = destination_states.mirror(&mirror_name);
        let recorded_id = recorded.as_ref().map(|record| &*record.source_cluster_id);
        if let Some(text) = another_source(
            source.listing.cluster_id.as_deref().unwrap_or_default(),
            mirror.source.cluster_id.as_deref(),
            recorded_id.filter(|id| !id.is_empty()),
        ) {
            return Err(ClustersError::AnotherSource(text));
        }

        let listed = BySide {
            source,
            destination,
        };
        let states = BySide {
            source: source_states,
            destination: destination_states,
        };
        Ok(Some(Self {
            mirror,
            mirror_name,
            sites: BySide::from_fn(|side| NamedCluster {
                name: names[side].as_str().into(),
                cluster: listed[side].cluster.clone(),
            }),
            plan: plan_of_pair(config, mirror, &listed, &states).await,
            listed,
            states,
        }))
    }

    pub fn sites(&self) -> BySide<&NamedCluster> {
        self.sites.as_ref()
    }

    /// Returns the rescue topics of the mirror and of its pair. Those of one topic are in
    /// chronological order.
    pub fn rescue_topics(&self) -> Vec<ListedRescueTopic> {
        let mut found = Vec::new();
        for (side, listed) in self.listed.iter() {
            if side == Side::Destination || self.mirror.pair.is_some() {
                for (name, topic) in rescue_topics_at(self.mirror, listed, &self.states[side]) {
                    let place = self.sites[side].listed(&listed.listing, &name);
                    found.extend(place.map(|place| ListedRescueTopic { topic, side, place }));
                }
            }
        }
        found.sort_by(|one, other| one.order().cmp(&other.order()));
        found
    }

    pub fn journal_id(&self, side: Side) -> Option<TopicId> {
        self.listed[side].listing.id_of(JOURNAL_TOPIC)
    }

    /// True if an operator has dismissed the warning about this rescue topic.
    pub fn is_acknowledged(&self, rescue: &ListedRescueTopic) -> bool {
        self.states[rescue.side].is_acknowledged(&rescue.place.topic)
    }

    /// True if the rescue topic has the records of a topic that was deleted and recreated.
    pub fn has_old_records(&self, rescue: &ListedRescueTopic) -> bool {
        self.states[rescue.side].has_old_records(&rescue.place.topic)
    }

    /// While a repair waits for an operator's approval, truemirror already saves the records, in
    /// case they expire. Returns the progress of such an early rescue, if this was one.
    pub fn early_rescue(&self, rescue: &ListedRescueTopic) -> Option<EarlyRescue> {
        self.states[rescue.side].early_rescue(&rescue.place.topic)
    }

    /// After an early rescue, the repair may never happen, and a replay would duplicate the records
    /// that are still in their topic. Returns the offset at which these begin, for each partition.
    pub fn kept_from(&self, rescue: &ListedRescueTopic) -> BTreeMap<i32, i64> {
        self.early_rescue(rescue)
            .map(|early| early.kept_from())
            .unwrap_or_default()
    }

    /// Returns where the records of a rescue topic go, or why they cannot be replayed now.
    pub fn route(&self, rescue: &ListedRescueTopic) -> Result<Route, Unwritable> {
        let is_saving = |record: &TopicValue| {
            record.rescue_is_open
                && record.recreating.is_some()
                && record.rescue_topic.as_ref() == Some(&rescue.place.topic)
        };
        let records = records_of(&self.states[rescue.side], &rescue.topic);
        if records.values().any(is_saving) {
            return Err(Unwritable::RescueRuns);
        }

        let topic_id = self.listed[rescue.side].listing.topic_id(&rescue.topic);
        if self
            .early_rescue(rescue)
            .is_some_and(|early| early.is_undecided_in(topic_id))
        {
            let cluster = Arc::clone(&rescue.place.site.name);
            return Err(Unwritable::AwaitsApproval { cluster });
        }

        let side = match self.direction(&rescue.topic) {
            Direction::Source => Side::Source,
            Direction::Destination => Side::Destination,
            Direction::Conflict => return Err(Unwritable::Conflict),
            Direction::Open => return Err(Unwritable::NoActiveCluster),
        };
        let cluster = Arc::clone(&self.sites[side].name);
        let Some(target) = self.place(side, &rescue.topic) else {
            return Err(Unwritable::Missing { cluster });
        };

        // No mirror may still be managing the target topic. A replayed record would take an offset
        // that mirroring needs, or be subject to the mirror's config overrides.
        let mut records = records_of(&self.states[side], &target.topic).into_iter();
        if let Some((mirror, _)) = records.find(|(_, record)| record.is_unfinished()) {
            return Err(Unwritable::Copy { cluster, mirror });
        }

        Ok(Route {
            target,
            standby: self.sites[side.other()].clone(),
            standby_topic: self.name_at(side.other(), &rescue.topic).into(),
            rescue_topics: self.rescue_topics_of(&rescue.topic),
        })
    }

    /// True if every recent producer of the active topic also writes to an internal topic of Kafka
    /// Streams. False if that is unknown.
    pub async fn is_streams_output(&self, Route { target, .. }: &Route) -> bool {
        const RECENT_MS: i64 = 86_400_000;

        let cluster = &target.site.cluster;
        let is_internal = |topic: &str| application_of(topic) == Some(Application::Streams);
        let mut partitions = Vec::new();
        for (topic, listed) in &cluster.leaders().topics {
            if *topic == target.topic
                || (is_internal(topic) && self.mirror.topics.filter.matches(topic))
            {
                let indexes = listed.partitions.keys();
                partitions.extend(indexes.map(|index| TopicPartition::of(topic, *index)));
            }
        }

        let states = producers(cluster, &partitions, cluster.options().request_timeout).await;
        let since_ms = wall_clock_ms().saturating_sub(RECENT_MS);
        let mut writers = recent_producers(states.unwrap_or_default(), since_ms);
        writers.retain(|_, producer| producer.topics.contains(&target.topic));
        !writers.is_empty() && writers.values().all(|producer| producer.topics.len() > 1)
    }

    /// Returns the rescue topics of a topic on both clusters. Even without a pair, the source can
    /// have some, left by a manual failback.
    fn rescue_topics_of(&self, topic: &str) -> Vec<ClusterTopic> {
        let mut found = Vec::new();
        for (side, listed) in self.listed.iter() {
            let names = || listed.listing.topics.keys();
            let own = names().filter(|name| rescued_topic(name, names()) == Some(topic));
            found.extend(own.filter_map(|name| self.sites[side].listed(&listed.listing, name)));
        }
        found.sort_by(|one, other| rescue_time(&one.topic).cmp(&rescue_time(&other.topic)));
        found
    }

    /// Returns, for each partition, where and when mirroring stopped in the failover that left the
    /// rescued records unmirrored. Version 0.4.0 and earlier did not store this for each rescue
    /// topic, so their rescue topics get the most recent stop.
    pub fn stops(&self, rescue: &ListedRescueTopic) -> BTreeMap<i32, RecordedStop> {
        let mut stops = self.last_stops(rescue);

        let recorded = self.states[rescue.side].failover_offsets(&rescue.place.topic);
        for (index, offset) in recorded.into_iter().flatten() {
            let same_stop = stops.get(&index).filter(|last| last.offset == offset);
            let time_ms = same_stop.and_then(|last| last.time_ms);
            stops.insert(index, RecordedStop { offset, time_ms });
        }
        stops
    }

    /// Returns, for each partition, where mirroring into the other cluster last stopped. That is
    /// the cluster without the rescue topic, which never received these records.
    fn last_stops(&self, rescue: &ListedRescueTopic) -> BTreeMap<i32, RecordedStop> {
        let side = rescue.side.other();
        let Some(copy) = self.place(side, &rescue.topic) else {
            return BTreeMap::new();
        };

        let states = &self.states[side];
        let old_source_id = rescue.place.site.cluster.cluster_id().unwrap_or_default();
        let mut stops = BTreeMap::new();
        for mirror in states.mirrors().keys() {
            if !states.is_of(mirror, &old_source_id) {
                continue;
            }

            let scope = Scope::Topic(Arc::clone(&copy.topic));
            let command = states.commands(mirror).remove(&scope);
            let time_ms = command.and_then(|commands| Some(commands.own?.time_ms));
            for index in 0..copy.partitions {
                let key = MirrorPartition::new(mirror, &copy.topic, index);
                if let Some(turn) = states.history(&key)
                    && turn.log_end.is_some()
                    && turn.destination_topic_id == copy.topic_id
                {
                    let offset = turn.copied_end;
                    stops.insert(index, RecordedStop { offset, time_ms });
                }
            }
        }
        stops
    }

    /// Looks up a topic of the mirror on one of its clusters.
    fn place(&self, side: Side, topic: &str) -> Option<ClusterTopic> {
        self.sites[side].listed(&self.listed[side].listing, self.name_at(side, topic))
    }

    fn name_at<'t>(&self, side: Side, topic: &'t str) -> &'t str {
        match side {
            Side::Source => self.mirror.topics.filter.prefix.at_source(topic),
            Side::Destination => topic,
        }
    }

    fn direction(&self, topic: &Arc<str>) -> Direction {
        if let Some(plan) = &self.plan {
            let planned = plan.topics.get(topic);
            return planned.map_or(Direction::Open, |planned| planned.direction);
        }

        let destination_id = self
            .listed
            .destination
            .cluster
            .cluster_id()
            .unwrap_or_default();
        let earlier = Earlier {
            mirror: &self.mirror_name,
            here: &self.states.destination,
            there: Some((&self.states.source, &destination_id)),
        };
        let ids = BySide::from_fn(|side| {
            let place = self.place(side, topic);
            place.map(|place| place.topic_id).unwrap_or_default()
        });
        let first_partition = earlier.shared(topic, ids, 1).pop();

        let record = self.states.destination.topic(&self.mirror_name, topic);
        direction_without_pair(
            record.map(|record| record.desired),
            first_partition.and_then(|common| common.newest_turn),
        )
    }
}

/// Returns the rescue topics on a cluster that belong to this mirror, each mapped to the topic from
/// which its records were saved.
fn rescue_topics_at(
    mirror: &Mirror,
    listed: &Listed,
    states: &ReadModel,
) -> BTreeMap<Arc<str>, Arc<str>> {
    let selector = TopicSelector::new(&mirror.name, &mirror.topics.filter);
    let mirror_name: Arc<str> = mirror.name.as_str().into();
    let names = || listed.listing.topics.keys();

    let mut found = BTreeMap::new();
    for name in names() {
        let Some(topic) = rescued_topic(name, names()).map(Arc::<str>::from) else {
            continue;
        };

        // The filters of two mirrors into one cluster can match the same topic name. The topic then
        // belongs to the mirror that has a state record for it.
        let holders = records_of(states, &topic);
        let is_pair = |holder: &Arc<str>| mirror.pair.as_deref() == Some(&**holder);
        let belongs_to_mirror = holders.contains_key(&mirror_name)
            || holders.keys().any(is_pair)
            || (holders.is_empty() && selector.selects_name(&topic));
        if belongs_to_mirror {
            found.insert(Arc::clone(name), topic);
        }
    }
    found
}

async fn plan_of_pair(
    config: &Config,
    mirror: &Mirror,
    listed: &BySide<Listed>,
    states: &BySide<ReadModel>,
) -> Option<Plan> {
    let BySide {
        source,
        destination,
    } = listed;
    let upstream = Upstream::default();
    let clusters = listed.as_ref().map(|listed| &listed.cluster);
    let pairing = Pairing::of(config, mirror, clusters, &states.destination, &upstream)?;

    if states.source.is_loaded() {
        upstream.set(&states.source);
    }
    pairing.look_for_state_topic(&source.listing).await;
    let listings = pairing
        .list(Some(&source.listing), Some(&destination.listing))
        .await;
    Some(pairing.plan_by(&listings))
}
