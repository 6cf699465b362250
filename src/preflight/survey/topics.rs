//! Works out what `run` would do with each topic of a mirror: create it, keep it, skip it or reject
//! it. It reads the configs on both clusters and applies the decisions of `domain::topics`.
//! Creations are only validated. `check` and `plan` report the result.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::slice::from_ref;
use std::sync::Arc;

use futures::{StreamExt, stream};
use truemirror_coordinator::copies::KEEP_PREFIX;
use truemirror_coordinator::{Earlier, Pairing, ReadModel};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::planner::{Act, Plan, WaitCause};
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Seen;
use truemirror_domain::standing::{MirrorTopicState, Standing, TopicUsage};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::cleaning::is_reserved;
use truemirror_domain::topics::configs::{OwnValues, differences};
use truemirror_domain::topics::desired::{
    ConfigChange, Creation, SourceConfigs, TopicAction, Values, held_configs, is_copied, next_step,
};
use truemirror_domain::topics::replication::Replication;
use truemirror_domain::topics::restoration::Restoration;
use truemirror_domain::topics::tiering::is_tiered;
use truemirror_kafka::admin::negotiation::Concession;
use truemirror_kafka::admin::new_topics::{NewCopy, POLICY_ADVICE};
use truemirror_kafka::admin::permissions::{COPY, operation_names};
use truemirror_kafka::admin::replication::{choose_replication_factor, replication_factor_of};
use truemirror_kafka::admin::source_topic::SourceTopic;
use truemirror_kafka::admin::tiering::TieredStorage;
use truemirror_kafka::admin::{
    AdminError, Configs, Creatable, describe_configs, effective, topic_configs, with_defaults_of,
};
use truemirror_kafka::cluster::TopicMetadata;
use truemirror_readiness::Finding;
use truemirror_wire::error_code::ErrorCode;

use super::defaults::destination_defaults;
use super::restoration::{CopyConfigs, configs_of_new};
use super::{Connected, MirrorClusters, blocker, unread};

/// Creations that are validated at the same time.
pub(crate) const VALIDATED_AT_ONCE: usize = 4;

/// One topic of the mirror.
#[derive(Debug)]
pub(crate) struct Topic {
    /// Partitions at the source.
    pub partitions: i32,
    pub plan: TopicPlan,
    /// An earlier switch away from the destination has left ACLs there that deny writes to the
    /// topic. `run` takes over the management of these ACLs.
    pub(crate) has_write_fence: bool,
    /// The configs of tiered storage that `run` sets on the copy.
    pub(crate) tiering: Values,
    /// What the new copy gives up because the destination rejects it, such as a replica or a
    /// config.
    pub(crate) concessions: Vec<Concession>,
    /// The config changes that a switch would make to the copy. Set only if the topic is mirrored.
    pub(crate) restoration: Option<Restoration>,
}

/// The plan for a topic.
#[derive(Debug)]
pub(crate) enum TopicPlan {
    /// Create the topic, with the config overrides for mirroring.
    Create {
        source: SourceConfigs,
        creation: Creation,
        /// The destination's response to the validation.
        creatable: Creatable,
    },
    /// The topic exists.
    Keep {
        partitions: i32,
        source: SourceConfigs,
        destination: SourceConfigs,
        /// The values that a switch or failover restores, as saved in the state topic when the
        /// configs were overridden.
        to_restore: Vec<ConfigChange>,
    },
    /// An operator has paused or stopped mirroring of the topic, so `run` leaves it alone.
    Leave(DesiredState),
    /// This mirror of a pair is not replicating the topic at present, for this reason.
    StandsBy(String),
    /// `run` would reject the topic, because another mirror or its clients are using it, or because
    /// the destination cannot have the same partitions.
    Refused(Finding),
    /// The destination rejects the topic's creation.
    Uncreatable(Finding),
    /// The topic cannot be described on one of the clusters.
    Unknown(Finding),
}

impl Topic {
    pub(crate) fn new(partitions: i32, plan: TopicPlan) -> Self {
        Self {
            partitions,
            plan,
            has_write_fence: false,
            tiering: Values::new(),
            concessions: Vec::new(),
            restoration: None,
        }
    }

    /// True if the copy is tiered, or if `run` makes it so.
    pub(crate) fn has_tiered_copy(&self) -> bool {
        match &self.plan {
            TopicPlan::Create { creation, .. } => is_tiered(&creation.configs),
            TopicPlan::Keep { destination, .. } => {
                is_tiered(&self.tiering) || is_tiered(&destination.effective)
            }
            _ => false,
        }
    }

    /// Returns the changes that the config sync would make to an existing copy, apart from the
    /// configs that are overridden while the topic is mirrored.
    pub(crate) fn config_changes(&self, is_excluded: &dyn Fn(&str) -> bool) -> Vec<ConfigChange> {
        let TopicPlan::Keep {
            source,
            destination,
            to_restore,
            ..
        } = &self.plan
        else {
            return Vec::new();
        };

        let held = held_configs(&source.effective, &destination.effective);
        let copied = |key: &str| is_copied(key, is_excluded) && !is_reserved(to_restore, key);
        let mut changes = differences(&shown(&source.own), &shown(&destination.own), &held, copied);
        changes.extend(shown(&self.tiering));
        changes
    }

    /// True if `run` would mirror the topic, and commit group offsets for it.
    pub(crate) fn is_mirrored(&self) -> bool {
        matches!(self.plan, TopicPlan::Create { .. } | TopicPlan::Keep { .. })
    }
}

fn shown(own: &Values) -> OwnValues {
    own.iter()
        .map(|(key, value)| (Arc::clone(key), Some(Arc::clone(value))))
        .collect()
}

pub(crate) type MirrorTopics = BTreeMap<Arc<str>, Topic>;

/// The topics that `run` would mirror, including those that it cannot create yet.
pub(crate) fn to_be_copied(topics: &MirrorTopics) -> Vec<Arc<str>> {
    let copied = topics.iter().filter(|(_, topic)| {
        topic.is_mirrored() || matches!(topic.plan, TopicPlan::Uncreatable(_))
    });
    copied.map(|(name, _)| Arc::clone(name)).collect()
}

/// Plans every topic that the mirror selects. `taken` maps each topic that an earlier mirror of the
/// same configuration would start to the name of that mirror, and this mirror's topics are added to
/// it.
pub(crate) async fn plan_topics(
    clusters: &MirrorClusters<'_>,
    pairing: Option<&Pairing>,
    taken: &mut BTreeMap<Arc<str>, Arc<str>>,
) -> MirrorTopics {
    let (mut requested, mut topics) = selected_topics(clusters);
    clusters
        .states
        .show_late_starts(&clusters.source.cluster, &clusters.destination.cluster);
    let planner = Planner::new(clusters, pairing);
    planner.skip_unmirrored(&mut requested);

    requested.retain(|name, partitions| {
        let Some(plan) = planner.plan_without_copying(name, taken) else {
            taken.insert(Arc::clone(name), Arc::clone(&planner.mirror));
            return true;
        };
        topics.insert(Arc::clone(name), Topic::new(*partitions, plan));
        false
    });
    let names: Vec<Arc<str>> = requested.keys().cloned().collect();
    let configs = TopicConfigs::read(clusters, &names).await;

    let mut missing = Vec::new();
    for (name, partitions) in requested {
        let copy = clusters.destination.listing.topics.get(&name);
        let record = clusters.states.topic(&planner.mirror, &name);
        let to_restore = record.unwrap_or_default().restored_configs;
        match existing(clusters, &name, partitions, copy, &configs, to_restore) {
            Ok(Some(plan)) | Err(plan) => {
                topics.insert(name, Topic::new(partitions, plan));
            }
            Ok(None) => missing.push((name, partitions)),
        }
    }

    let storage = TieredStorage::of(&clusters.destination.cluster);
    topics.extend(validate_creations(clusters, missing, &configs, &storage).await);
    planner.find_write_fences(&mut topics);
    add_config_plans(clusters, &mut topics, configs, &storage).await;
    topics
}

/// Splits the selected topics into those to plan, with their partition counts, and those for which
/// the source reports an error. `run` skips a topic while it does.
fn selected_topics(clusters: &MirrorClusters<'_>) -> (BTreeMap<Arc<str>, i32>, MirrorTopics) {
    let mut requested = BTreeMap::new();
    let mut skipped = MirrorTopics::new();
    for (name, metadata) in clusters.selected() {
        if metadata.error.is_none() && !metadata.partitions.is_empty() {
            requested.insert(Arc::clone(name), count(metadata));
        } else {
            let plan = topic_error(clusters.source, name, metadata);
            let partitions = 0;
            skipped.insert(Arc::clone(name), Topic::new(partitions, plan));
        }
    }
    (requested, skipped)
}

fn topic_error(cluster: &Connected, name: &str, topic: &TopicMetadata) -> TopicPlan {
    let text = format!("{} reports {} for the topic", cluster.name(), topic.error);
    let remedy = format!("inspect it with {}", cluster.tools.describe_topic(name));
    TopicPlan::Unknown(blocker(Code::NotChecked, text, remedy))
}

/// The configs that the plans of a mirror's topics depend on.
struct TopicConfigs {
    source: Described<SourceTopic>,
    /// Those of the existing copies, completed with `defaults`.
    destination: Described,
    /// The destination's defaults.
    defaults: Configs,
}

impl TopicConfigs {
    async fn read(clusters: &MirrorClusters<'_>, names: &[Arc<str>]) -> Self {
        let (source, mut destination) = configs_of_both(clusters, names).await;
        let defaults = Box::pin(destination_defaults(clusters))
            .await
            .unwrap_or_default();
        for configs in destination.values_mut().flatten() {
            *configs = with_defaults_of(&defaults, std::mem::take(configs));
        }
        Self {
            source,
            destination,
            defaults,
        }
    }
}

/// Plans single topics from what the state topics say. It sends no requests.
struct Planner<'p> {
    clusters: &'p MirrorClusters<'p>,
    mirror: Arc<str>,
    /// The pair and its plan, if the mirror is part of one.
    pair: Option<(&'p Pairing, Plan)>,
    /// Says so if the mirror has created copies with another `mirror.topics.prefix`.
    other_prefix: Option<String>,
    /// The state topic of the source, and the cluster ID of the destination, if both are known.
    source_states: Option<(&'p ReadModel, &'p Arc<str>)>,
}

impl<'p> Planner<'p> {
    fn new(clusters: &'p MirrorClusters<'p>, pairing: Option<&'p Pairing>) -> Self {
        let mirror: Arc<str> = clusters.mirror.name.as_str().into();
        let other_prefix = clusters.states.other_prefix(
            &mirror,
            &clusters.mirror.topics.filter.prefix,
            &clusters.source.listing,
        );
        let destination_id = clusters.destination.listing.cluster_id.as_ref();
        Self {
            clusters,
            mirror,
            pair: pairing.map(|pairing| (pairing, pairing.plan())),
            other_prefix,
            source_states: clusters.upstream.model().zip(destination_id),
        }
    }

    /// Removes the topics that were recreated on the source or are no longer mirrored.
    /// `plan::kept_copies` has the rows about them.
    fn skip_unmirrored(&self, requested: &mut BTreeMap<Arc<str>, i32>) {
        let clusters = self.clusters;
        let recreated = clusters
            .states
            .recreated_topics(&self.mirror, Some(&clusters.source.listing));
        let reselected = clusters.selector().reselected(clusters.states);
        let pair_plan = self.pair.as_ref().map(|(_, plan)| plan);
        requested.retain(|name, _| {
            let is_left_by_pair = pair_plan.is_some_and(|plan| plan.unmirrored.contains_key(name));
            !recreated.contains(name) && (reselected.contains(name) || !is_left_by_pair)
        });
    }

    /// The plan for a topic that `run` would not copy; `None` if it would.
    fn plan_without_copying(
        &self,
        name: &Arc<str>,
        taken: &BTreeMap<Arc<str>, Arc<str>>,
    ) -> Option<TopicPlan> {
        let (clusters, mirror) = (self.clusters, &self.mirror);
        let copy = clusters.destination.listing.topics.get(name);
        let record = clusters.states.topic(mirror, name);
        // If an earlier mirror of the same configuration also selects this new topic, `run` would
        // assign the topic to that mirror first.
        let earlier_mirror = taken.get(name).filter(|_| record.is_none());
        let usage = self.usage(name, copy, earlier_mirror);

        let mut record = record.unwrap_or_default();
        let pair_plan = self
            .pair
            .as_ref()
            .and_then(|(_, plan)| plan.topics.get(name));
        let waits = match pair_plan.map(|topic| topic.act) {
            Some(Act::Claim) => {
                record.desired = DesiredState::Mirroring;
                None
            }
            Some(Act::Release) => Some(WaitCause::Conflict),
            Some(Act::Wait(reason)) => Some(reason),
            Some(Act::Copy) | None => None,
        };
        let filter = &clusters.mirror.topics.filter;
        let together = |first: &str, second: &str| filter.selects_together(first, second);

        if let Some(text) = &self.other_prefix {
            Some(TopicPlan::Refused(blocker(
                Code::PrefixChanged,
                text,
                KEEP_PREFIX,
            )))
        } else if let (Some((pairing, _)), Some(reason)) = (&self.pair, waits) {
            Some(TopicPlan::StandsBy(pairing.reason(reason, from_ref(name))))
        } else if record.desired != DesiredState::Mirroring {
            Some(TopicPlan::Leave(record.desired))
        } else if let Standing::Refused(cause) = usage.standing() {
            let text = cause.in_words(mirror, name);
            Some(TopicPlan::Refused(blocker(
                Code::MirroredElsewhere,
                text,
                "",
            )))
        } else if copy.is_none()
            && self.pair.is_none()
            && clusters.states.defers_new_topic(mirror, name, together)
        {
            Some(TopicPlan::Leave(DesiredState::Stopped))
        } else {
            None
        }
    }

    /// Returns who uses the topic. `earlier_mirror` counts as mirroring it.
    fn usage(
        &self,
        name: &Arc<str>,
        copy: Option<&TopicMetadata>,
        earlier_mirror: Option<&Arc<str>>,
    ) -> TopicUsage {
        let mut usage = TopicUsage {
            copy: Seen::found(copy.map(|copy| copy.topic_id)),
            reverse_mirror: self
                .source_states
                .and_then(|(states, ours)| states.mirrors_from(ours, name).pop()),
            on_divergence: Some(self.clusters.mirror.policy.on_divergence),
            ..self.clusters.states.topic_usage(&self.mirror, name)
        };
        if let Some(earlier) = earlier_mirror {
            usage
                .others
                .insert(Arc::clone(earlier), MirrorTopicState::Mirrored);
        }
        usage
    }

    fn find_write_fences(&self, topics: &mut MirrorTopics) {
        let earlier = Earlier {
            mirror: &self.mirror,
            here: self.clusters.states,
            there: self.source_states,
        };
        for (name, topic) in topics {
            topic.has_write_fence = earlier.has_write_fence(name);
        }
    }
}

/// Plans the `missing` topics, each with its partition count.
async fn validate_creations(
    clusters: &MirrorClusters<'_>,
    missing: Vec<(Arc<str>, i32)>,
    configs: &TopicConfigs,
    storage: &TieredStorage,
) -> Vec<(Arc<str>, Topic)> {
    let (source, defaults) = (&configs.source, &configs.defaults);
    stream::iter(missing)
        .map(|(name, partitions)| async move {
            let topic = create(clusters, &name, partitions, source, defaults, storage).await;
            (
                name,
                topic.unwrap_or_else(|plan| Topic::new(partitions, plan)),
            )
        })
        .buffer_unordered(VALIDATED_AT_ONCE)
        .collect()
        .await
}

/// Adds to each mirrored topic the configs of tiered storage that its existing copy lacks, and the
/// changes that a switch would make.
async fn add_config_plans(
    clusters: &MirrorClusters<'_>,
    topics: &mut MirrorTopics,
    mut configs: TopicConfigs,
    storage: &TieredStorage,
) {
    let exclude = &clusters.mirror.topics.config_exclude;
    for (name, topic) in topics {
        let Some(Ok(original)) = configs.source.get(name) else {
            continue;
        };

        let (source, copy, to_restore) = match &topic.plan {
            TopicPlan::Create {
                source,
                creation,
                creatable,
            } => (source, configs_of_new(creation, creatable), &[][..]),
            TopicPlan::Keep {
                source,
                destination: copy,
                to_restore,
                ..
            } => {
                topic.tiering = storage
                    .missing_configs(source, &copy.effective, exclude)
                    .await;
                let described = configs.destination.remove(name).and_then(Result::ok);
                (source, described.unwrap_or_default(), to_restore.as_slice())
            }
            _ => continue,
        };
        let facts = CopyConfigs {
            source,
            source_retention: original.retention(),
            copy,
            to_restore,
        };
        topic.restoration = Some(facts.restoration(&configs.defaults, exclude));
    }
}

/// The topics among `names` whose copies are tiered, or would be.
pub(super) async fn with_tiered_copies(
    clusters: &MirrorClusters<'_>,
    names: &[Arc<str>],
) -> BTreeSet<Arc<str>> {
    let (sources, mut copies) = configs_of_both(clusters, names).await;
    let storage = TieredStorage::of(&clusters.destination.cluster);

    let mut tiered = BTreeSet::new();
    for (name, source) in sources {
        let Ok(source) = source else { continue };
        let copy = copies
            .remove(&name)
            .and_then(Result::ok)
            .unwrap_or_default();
        let in_force = topic_configs(&copy).effective;
        let missing = storage
            .missing_configs(
                &source.configs(&copy),
                &in_force,
                &clusters.mirror.topics.config_exclude,
            )
            .await;
        if is_tiered(&in_force) || is_tiered(&missing) {
            tiered.insert(name);
        }
    }
    tiered
}

/// The configs of `names` at the source, and those of their existing copies.
async fn configs_of_both(
    clusters: &MirrorClusters<'_>,
    names: &[Arc<str>],
) -> (Described<SourceTopic>, Described) {
    let has_copy = |name: &&Arc<str>| clusters.destination.listing.topics.contains_key(*name);
    let copied: Vec<Arc<str>> = names.iter().filter(has_copy).cloned().collect();
    let (source, destination) = tokio::join!(
        configs(clusters.source, names),
        configs(clusters.destination, &copied)
    );

    let source = source.into_iter().map(|(name, configs)| {
        let topic_id = clusters.source.listing.topic_id(&name);
        let restored = clusters.upstream.restored(&name, topic_id);
        let topic = configs.map(|configs| SourceTopic::new(configs, &restored));
        (name, topic)
    });
    (source.collect(), destination)
}

/// If the mirror is part of a pair, loads all that is needed to decide which of the two mirrors
/// replicates each topic.
pub(crate) async fn pairing(clusters: &MirrorClusters<'_>) -> Option<Pairing> {
    let pairing = Pairing::of(
        clusters.config,
        clusters.mirror,
        clusters.clients(),
        clusters.states,
        clusters.upstream,
    )?;
    pairing.look_for_state_topic(&clusters.source.listing).await;

    let listings = pairing.list(
        Some(&clusters.source.listing),
        Some(&clusters.destination.listing),
    );
    pairing.set_listings(listings.await);
    Some(pairing)
}

pub(crate) fn count(topic: &TopicMetadata) -> i32 {
    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}

/// Configs of topics, or the reason why they are unknown.
pub(super) type Described<C = Configs> = BTreeMap<Arc<str>, Result<C, Finding>>;

pub(crate) async fn configs(connected: &Connected, names: &[Arc<str>]) -> Described {
    let describing = async {
        let connection = connected.any().await?;
        let described = describe_configs(&connection, names, connected.time_limit).await;
        described.map_err(|error| unread(&error))
    };
    let described = match describing.await {
        Ok(described) => described,
        Err(error) => {
            let unknown = |name| (Arc::clone(name), Err(error.clone()));
            return names.iter().map(unknown).collect();
        }
    };

    let by_topic = described.into_iter().map(|(name, configs)| {
        let configs = configs.map_err(|refusal| {
            let text = format!("DescribeConfigs: {refusal}");
            if refusal.code == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
                connected.denied(text, &["DescribeConfigs"], &["--topic", &name])
            } else {
                blocker(Code::NotChecked, text, connected.see_log())
            }
        });
        (name, configs)
    });
    by_topic.collect()
}

fn described<'d, C>(
    cluster: &Connected,
    name: &str,
    by_topic: &'d Described<C>,
) -> Result<&'d C, TopicPlan> {
    let error = match by_topic.get(name) {
        Some(Ok(configs)) => return Ok(configs),
        Some(Err(error)) => error.clone(),
        None => blocker(
            Code::NotChecked,
            "no response for the topic",
            cluster.see_log(),
        ),
    };

    let text = format!("configs on {}: {}", cluster.name(), error.text);
    Err(TopicPlan::Unknown(Finding { text, ..error }))
}

/// The plan for an existing topic; `None` if the topic does not exist.
fn existing(
    clusters: &MirrorClusters<'_>,
    name: &str,
    partitions: i32,
    here: Option<&TopicMetadata>,
    configs: &TopicConfigs,
    to_restore: Vec<ConfigChange>,
) -> Result<Option<TopicPlan>, TopicPlan> {
    if let Some(here) = here
        && !here.error.is_none()
    {
        return Err(topic_error(clusters.destination, name, here));
    }

    match (next_step(partitions, here.map(count)), here) {
        (TopicAction::Refuse { reason }, _) => Err(TopicPlan::Refused(blocker(
            Code::TooManyPartitions,
            reason,
            "",
        ))),
        (TopicAction::Create, _) | (_, None) => Ok(None),
        (TopicAction::Grow { .. } | TopicAction::Nothing, Some(here)) => {
            let source = described(clusters.source, name, &configs.source)?;
            let destination = described(clusters.destination, name, &configs.destination)?;
            Ok(Some(TopicPlan::Keep {
                partitions: count(here),
                source: source.configs(destination),
                destination: topic_configs(destination),
                to_restore,
            }))
        }
    }
}

/// The plan for a missing topic. The destination validates the requests that `run` would send.
async fn create(
    clusters: &MirrorClusters<'_>,
    name: &Arc<str>,
    partitions: i32,
    source: &Described<SourceTopic>,
    defaults: &Configs,
    storage: &TieredStorage,
) -> Result<Topic, TopicPlan> {
    let source = described(clusters.source, name, source)?.configs(defaults);
    let connected = clusters.destination;
    let connection = connected.controller().await.map_err(TopicPlan::Unknown)?;

    let original = clusters.source.listing.topics.get(name);
    let replication = Replication {
        configured: clusters.mirror.topics.replication_factor,
        original: original.map_or(0, replication_factor_of),
        replaced: 0,
    };
    let replication_factor =
        choose_replication_factor(&connected.cluster, &connection, name, replication).await;

    let exclude = &clusters.mirror.topics.config_exclude;
    let tiering = storage
        .missing_configs(&source, &effective(defaults), exclude)
        .await;
    let wanted = NewCopy {
        name,
        partitions,
        source: &source,
        defaults,
        is_excluded: &|key| exclude.matches(key),
        replication_factor,
        fewest_replicas: replication.required(),
        tiering,
    }
    .wanted();

    let accepted = match connected.negotiator(&connection).new_topic(&wanted).await {
        Ok(accepted) => accepted,
        Err(error) if connected.has_just_created(name, &error).await => wanted.into(),
        Err(error) => return Err(TopicPlan::Uncreatable(rejection(&error, clusters, name))),
    };

    let plan = TopicPlan::Create {
        source,
        creation: Creation {
            partitions,
            replication_factor: accepted.topic.replication_factor,
            configs: accepted.topic.configs.into_iter().collect(),
        },
        creatable: accepted.creatable,
    };
    Ok(Topic {
        concessions: accepted.concessions,
        ..Topic::new(partitions, plan)
    })
}

/// The finding for a creation that the destination rejects.
fn rejection(error: &AdminError, clusters: &MirrorClusters<'_>, topic: &Arc<str>) -> Finding {
    let destination = clusters.destination;
    let text = chain(error).to_string();

    let remedy = match error.code() {
        // A topic that exists but was missing from the metadata is one that truemirror may not
        // describe.
        Some(
            ErrorCode::TOPIC_ALREADY_EXISTS
            | ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ) => return destination.denied(text, &operation_names(COPY), &["--topic", topic]),
        Some(ErrorCode::INVALID_REPLICATION_FACTOR) => {
            "start more brokers, or set mirror.topics.replication_factor".into()
        }
        Some(ErrorCode::POLICY_VIOLATION | ErrorCode::INVALID_CONFIG) => format!(
            "{POLICY_ADVICE}, or create the topic yourself with the source's number of partitions, \
             or {}",
            clusters.mirror.topics.exclusion([topic])
        ),
        Some(ErrorCode::INVALID_TOPIC_EXCEPTION) => {
            "choose another mirror.topics.prefix, or exclude the topic".into()
        }
        _ => destination.see_log(),
    };
    blocker(Code::TopicRequestRefused, text, remedy)
}
