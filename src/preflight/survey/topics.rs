//! Works out what `run` would do with each topic of a mirror: create it, keep it, skip it or reject
//! it. It reads the configs on both clusters and applies the decisions of `domain::topics`.
//! Creations are only validated. `check` and `plan` report the result.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::slice::from_ref;
use std::sync::Arc;

use futures::{StreamExt, stream};
use truemirror_coordinator::copies::KEEP_PREFIX;
use truemirror_coordinator::{Earlier, Pairing};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::planner::{Act, WaitCause};
use truemirror_domain::seen::Seen;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::standing::{MirrorTopicState, Standing, TopicBlocker, TopicUsage};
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
use truemirror_wire::error_code::ErrorCode;

use super::defaults::destination_defaults;
use super::restoration::{CopyConfigs, configs_of_new};
use super::{Connected, MirrorClusters, Remedy, SurveyError};

/// The number of topics in one DescribeConfigs request.
const DESCRIBED_AT_ONCE: usize = 100;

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
        known: Vec<ConfigChange>,
    },
    /// An operator has paused or stopped mirroring of the topic, so `run` leaves it alone.
    Leave(DesiredState),
    /// This mirror of a pair is not replicating the topic at present, for this reason.
    StandsBy(String),
    /// `run` would reject the topic, because another mirror or its clients are using it.
    Taken { by: TakenBy, reason: String },
    /// `run` would reject the topic, because the destination cannot have the same partitions.
    Unfit(String),
    /// The destination rejects the topic's creation.
    Uncreatable(SurveyError),
    /// The topic cannot be described on one of the clusters.
    Unknown(SurveyError),
}

/// What keeps a mirror from starting to mirror a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TakenBy {
    /// The mirror has already created copies with a different `mirror.topics.prefix`.
    OtherPrefix,
    /// Another mirror replicates the topic, or has made it writable for clients.
    OtherMirror(TopicBlocker),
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
            known,
            ..
        } = &self.plan
        else {
            return Vec::new();
        };

        let held = held_configs(&source.effective, &destination.effective);
        let copied = |key: &str| is_copied(key, is_excluded) && !is_reserved(known, key);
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
    let mut topics = MirrorTopics::new();
    let mut requested: BTreeMap<Arc<str>, i32> = BTreeMap::new();
    for (name, metadata) in clusters.selected() {
        if metadata.error.is_none() && !metadata.partitions.is_empty() {
            requested.insert(Arc::clone(name), count(metadata));
        } else {
            // `run` skips the topic while the source reports the error.
            let message = format!(
                "{} reports {} for the topic",
                clusters.source.name(),
                metadata.error
            );
            let plan = TopicPlan::Unknown(SurveyError::new(message, ""));
            let partitions = 0;
            topics.insert(Arc::clone(name), Topic::new(partitions, plan));
        }
    }

    let names: Vec<Arc<str>> = requested.keys().cloned().collect();
    let (source, mut destination) = configs_of_both(clusters, &names).await;
    let defaults = Box::pin(destination_defaults(clusters))
        .await
        .unwrap_or_default();
    for configs in destination.values_mut().flatten() {
        *configs = with_defaults_of(&defaults, std::mem::take(configs));
    }

    clusters
        .states
        .show_late_starts(&clusters.source.cluster, &clusters.destination.cluster);
    let other_prefix = clusters.states.other_prefix(
        &clusters.mirror.name.as_str().into(),
        &clusters.mirror.topics.filter.prefix,
        &clusters.source.listing,
    );
    let mirror: Arc<str> = clusters.mirror.name.as_str().into();
    let together = |first: &str, second: &str| {
        clusters
            .mirror
            .topics
            .filter
            .selects_together(first, second)
    };
    let mut missing = Vec::new();
    let (acts, left_by_pair) = pairing
        .map(Pairing::plan)
        .map(|plan| (plan.topics, plan.unmirrored))
        .unwrap_or_default();
    let recreated = clusters
        .states
        .recreated_topics(&mirror, Some(&clusters.source.listing));
    let reselected = clusters.selector().reselected(clusters.states);
    let there = clusters
        .upstream
        .model()
        .zip(clusters.destination.listing.cluster_id.as_ref());

    // Skip the topics that were recreated on the source or are no longer mirrored.
    // `plan::kept_copies` has the rows about them.
    requested.retain(|name, _| {
        !recreated.contains(name) && (reselected.contains(name) || !left_by_pair.contains_key(name))
    });

    for (name, partitions) in requested {
        let here = clusters.destination.listing.topics.get(&name);
        let known = clusters.states.topic(&mirror, &name);
        let mut usage = TopicUsage {
            copy: Seen::found(here.map(|here| here.topic_id)),
            reverse_mirror: there.and_then(|(there, ours)| there.mirrors_from(ours, &name).pop()),
            on_divergence: Some(clusters.mirror.policy.on_divergence),
            ..clusters.states.topic_usage(&mirror, &name)
        };
        // If an earlier mirror of the same configuration also selects this new topic, `run` would
        // assign the topic to that mirror first.
        if let (None, Some(earlier)) = (&known, taken.get(&name)) {
            usage
                .others
                .insert(Arc::clone(earlier), MirrorTopicState::Mirrored);
        }

        let mut known = known.unwrap_or_default();
        let waits = match acts.get(&name).map(|topic| topic.act) {
            Some(Act::Claim) => {
                known.desired = DesiredState::Mirroring;
                None
            }
            Some(Act::Release) => Some(WaitCause::Conflict),
            Some(Act::Wait(reason)) => Some(reason),
            Some(Act::Copy) | None => None,
        };

        // The first blocker decides. `None` means that the topic has to be created.
        let plan = if let Some(text) = &other_prefix {
            Some(TopicPlan::Taken {
                reason: format!("{text}; {KEEP_PREFIX}"),
                by: TakenBy::OtherPrefix,
            })
        } else if let (Some(pairing), Some(reason)) = (pairing, waits) {
            Some(TopicPlan::StandsBy(pairing.reason(reason, from_ref(&name))))
        } else if known.desired != DesiredState::Mirroring {
            Some(TopicPlan::Leave(known.desired))
        } else if let Standing::Refused(blocker) = usage.standing() {
            Some(TopicPlan::Taken {
                reason: blocker.in_words(&mirror, &name),
                by: TakenBy::OtherMirror(blocker),
            })
        } else if here.is_none()
            && pairing.is_none()
            && clusters.states.defers_new_topic(&mirror, &name, together)
        {
            Some(TopicPlan::Leave(DesiredState::Stopped))
        } else {
            taken.insert(Arc::clone(&name), Arc::clone(&mirror));
            let known = known.restored_configs;
            existing(
                clusters,
                &name,
                partitions,
                here,
                &source,
                &destination,
                known,
            )
            .unwrap_or_else(Some)
        };

        match plan {
            Some(plan) => {
                topics.insert(name, Topic::new(partitions, plan));
            }
            None => missing.push((name, partitions)),
        }
    }

    let storage = TieredStorage::of(&clusters.destination.cluster);
    let created = stream::iter(missing)
        .map(|(name, partitions)| {
            let source = &source;
            let defaults = &defaults;
            let storage = &storage;
            async move {
                let topic = create(clusters, &name, partitions, source, defaults, storage).await;
                (
                    name,
                    topic.unwrap_or_else(|plan| Topic::new(partitions, plan)),
                )
            }
        })
        .buffer_unordered(VALIDATED_AT_ONCE);
    topics.extend(created.collect::<Vec<_>>().await);

    let earlier = Earlier {
        mirror: &mirror,
        here: clusters.states,
        there,
    };
    let exclude = &clusters.mirror.topics.config_exclude;
    for (name, topic) in &mut topics {
        topic.has_write_fence = earlier.has_write_fence(name);
        let Some(Ok(original)) = source.get(name) else {
            continue;
        };

        let (source, copy, known) = match &topic.plan {
            TopicPlan::Create {
                source,
                creation,
                creatable,
            } => (source, configs_of_new(creation, creatable), &[][..]),
            TopicPlan::Keep {
                source,
                destination: copy,
                known,
                ..
            } => {
                topic.tiering = storage
                    .missing_configs(source, &copy.effective, exclude)
                    .await;
                let described = destination.remove(name).and_then(Result::ok);
                (source, described.unwrap_or_default(), known.as_slice())
            }
            _ => continue,
        };
        let facts = CopyConfigs {
            source,
            source_retention: original.retention(),
            copy,
            known,
        };
        topic.restoration = Some(facts.restoration(&defaults, exclude));
    }
    topics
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
    let clients = BySide {
        source: &clusters.source.cluster,
        destination: &clusters.destination.cluster,
    };
    let pairing = Pairing::of(
        clusters.config,
        clusters.mirror,
        clients,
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
pub(super) type Described<C = Configs> = BTreeMap<Arc<str>, Result<C, SurveyError>>;

pub(crate) async fn configs(connected: &Connected, names: &[Arc<str>]) -> Described {
    let mut by_topic = Described::new();
    for chunk in names.chunks(DESCRIBED_AT_ONCE) {
        let responses = async {
            let connection = connected.any().await?;
            let responses = describe_configs(&connection, chunk, connected.time_limit).await;
            responses.map_err(|error| SurveyError::new(chain(&error).to_string(), ""))
        };
        match responses.await {
            Ok(responses) => by_topic.extend(responses.into_iter().map(|(name, configs)| {
                let configs = configs.map_err(|refusal| {
                    let remedy = if refusal.code == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
                        Remedy::grant(&connected.tools, &["DescribeConfigs"], &["--topic", &name])
                    } else {
                        Remedy::default()
                    };
                    SurveyError::new(format!("DescribeConfigs: {refusal}"), remedy)
                        .refused_by(connected.cluster.side(), Some(refusal.code))
                });
                (name, configs)
            })),
            Err(error) => {
                let unknown = |name| (Arc::clone(name), Err(error.clone()));
                by_topic.extend(chunk.iter().map(unknown));
            }
        }
    }
    by_topic
}

fn described<'d, C>(
    cluster: &Connected,
    name: &str,
    by_topic: &'d Described<C>,
) -> Result<&'d C, TopicPlan> {
    let error = match by_topic.get(name) {
        Some(Ok(configs)) => return Ok(configs),
        Some(Err(error)) => error.clone(),
        None => SurveyError::new("the response does not contain the topic", ""),
    };

    let found = format!("configs on {}: {}", cluster.name(), error.found);
    Err(TopicPlan::Unknown(SurveyError { found, ..error }))
}

/// The plan for an existing topic; `None` if the topic does not exist.
fn existing(
    clusters: &MirrorClusters<'_>,
    name: &str,
    partitions: i32,
    here: Option<&TopicMetadata>,
    source: &Described<SourceTopic>,
    destination: &Described,
    known: Vec<ConfigChange>,
) -> Result<Option<TopicPlan>, TopicPlan> {
    if let Some(here) = here
        && !here.error.is_none()
    {
        let message = format!(
            "{} reports {} for the topic",
            clusters.destination.name(),
            here.error
        );
        return Err(TopicPlan::Unknown(SurveyError::new(message, "")));
    }

    match (next_step(partitions, here.map(count)), here) {
        (TopicAction::Refuse { reason }, _) => Err(TopicPlan::Unfit(reason)),
        (TopicAction::Create, _) | (_, None) => Ok(None),
        (TopicAction::Grow { .. } | TopicAction::Nothing, Some(here)) => {
            let source = described(clusters.source, name, source)?;
            let destination = described(clusters.destination, name, destination)?;
            Ok(Some(TopicPlan::Keep {
                partitions: count(here),
                source: source.configs(destination),
                destination: topic_configs(destination),
                known,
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
        Err(error) => {
            let remedy = creation_remedy(&error, clusters, name);
            let refusal = SurveyError::new(chain(&error).to_string(), remedy);
            return Err(TopicPlan::Uncreatable(
                refusal.refused_by(Side::Destination, error.code()),
            ));
        }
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

/// The remedy if the destination rejects a topic's creation.
fn creation_remedy(error: &AdminError, clusters: &MirrorClusters<'_>, topic: &Arc<str>) -> Remedy {
    let destination = clusters.destination;
    match error.code() {
        // A topic that exists but was missing from the metadata is one that truemirror may not
        // describe.
        Some(
            ErrorCode::TOPIC_ALREADY_EXISTS
            | ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ) => {
            let operations = operation_names(COPY);
            Remedy::grant(&destination.tools, &operations, &["--topic", topic])
        }
        Some(ErrorCode::INVALID_REPLICATION_FACTOR) => {
            "start more brokers, or set mirror.topics.replication_factor".into()
        }
        Some(ErrorCode::POLICY_VIOLATION | ErrorCode::INVALID_CONFIG) => format!(
            "{POLICY_ADVICE}, or create the topic yourself with the source's number of partitions, \
             or {}",
            clusters.mirror.topics.exclusion([topic])
        )
        .into(),
        Some(ErrorCode::INVALID_TOPIC_EXCEPTION) => {
            "choose another mirror.topics.prefix, or exclude the topic".into()
        }
        _ => destination.see_log().into(),
    }
}
