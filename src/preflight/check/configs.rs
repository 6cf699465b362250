//! The part of `truemirror check` that asks the destination, with validate-only requests, whether
//! it accepts the configs of the mirrored topics. It uses the same code as `run`, for three sets of
//! configs: the overrides that apply while a topic is mirrored, the configs synced from the source,
//! and the final configs that a switch restores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, stream};
use truemirror_domain::error_chain::chain;
use truemirror_domain::topics::configs::to_be_held;
use truemirror_domain::topics::desired::{Creation, MAX_MESSAGE_BYTES};
use truemirror_domain::topics::restoration::{Rejections, Restoration};
use truemirror_kafka::admin::negotiation::{Concession, WantedTopic};
use truemirror_kafka::admin::new_topics::POLICY_ADVICE;
use truemirror_kafka::admin::{AdminError, AlterMode, NewTopic};
use truemirror_kafka::network::connection::Connection;
use truemirror_sync::configs::alter::alter;
use truemirror_sync::configs::final_changes::{FinalChanges, Restorations, harmful_rejection};
use truemirror_wire::error_code::ErrorCode;

use super::report::{CheckReport, some};
use crate::survey::MirrorClusters;
use crate::survey::topics::{MirrorTopics, Topic, TopicPlan, VALIDATED_AT_ONCE};

const CHECK: &str = "topic configs";
const FINAL: &str = "final configs";

/// The topics whose `max.message.bytes` is lower than on the source, with the lower value.
pub(super) type BatchLimits = BTreeMap<Arc<str>, i64>;

/// The destination's validation results for one topic.
#[derive(Default)]
struct ValidationResults {
    concessions: Vec<Concession>,
    /// The rejection of an override, without which the topic cannot be mirrored.
    rejected_override: Option<AdminError>,
    rejected_at_switch: Rejections,
    /// Why a validation could not be completed.
    error: Option<AdminError>,
}

pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) -> BatchLimits {
    // The rows about the brokers and the topics report an unreachable controller.
    let Ok(connection) = clusters.destination.controller().await else {
        return BatchLimits::new();
    };
    let validator = Validator {
        clusters,
        connection,
    };

    let mut validations = Vec::new();
    for (name, topic) in planned.iter().filter(|(_, topic)| topic.is_mirrored()) {
        let validator = &validator;
        validations.push(async move { (Arc::clone(name), validator.one_topic(name, topic).await) });
    }
    let mut answers: BTreeMap<_, _> = stream::iter(validations)
        .buffer_unordered(VALIDATED_AT_ONCE)
        .collect()
        .await;
    if let Err(error) = validator.existing_topics(planned, &mut answers).await {
        let found = format!(
            "the configs of existing topics were not validated: {}",
            chain(&error)
        );
        report.warn(CHECK, found, "check again");
    }

    report_concessions(clusters, &answers, report);
    report_rejections(clusters, planned, &answers, report);

    let limits = answers.iter().flat_map(|(name, answers)| {
        answers
            .concessions
            .iter()
            .filter_map(|concession| match concession {
                Concession::LowerBatchLimit { accepted, .. } => Some((Arc::clone(name), *accepted)),
                Concession::FewerReplicas { .. } | Concession::LeftOut { .. } => None,
            })
    });
    limits.collect()
}

struct Validator<'v> {
    clusters: &'v MirrorClusters<'v>,
    connection: Connection,
}

impl Validator<'_> {
    fn is_excluded(&self, key: &str) -> bool {
        self.clusters.mirror.topics.config_exclude.matches(key)
    }

    /// Runs the validations that cannot share a request with other topics.
    async fn one_topic(&self, name: &Arc<str>, topic: &Topic) -> ValidationResults {
        let mut answers = ValidationResults {
            concessions: topic.concessions.clone(),
            ..ValidationResults::default()
        };

        match (&topic.plan, &topic.restoration) {
            (TopicPlan::Create { creation, .. }, Some(restoration)) => {
                match self.final_configs_of_new(name, creation, restoration).await {
                    Ok(rejections) => answers.rejected_at_switch = rejections,
                    Err(error) => answers.error = Some(error),
                }
            }
            (
                TopicPlan::Keep {
                    source,
                    destination,
                    to_restore,
                    ..
                },
                _,
            ) => {
                let mut missing =
                    to_be_held(source, destination, to_restore, |key| self.is_excluded(key));
                let negotiator = self.clusters.destination.negotiator(&self.connection);
                match negotiator
                    .overrides(name, &destination.effective, &mut missing)
                    .await
                {
                    Ok(concession) => answers.concessions.extend(concession),
                    Err(error) if error.is_config_error() => {
                        answers.rejected_override = Some(error)
                    }
                    Err(error) => answers.error = Some(error),
                }
            }
            _ => {}
        }
        answers
    }

    /// Kafka validates config changes only for an existing topic. For a new one, the closest test
    /// is whether the destination would create it with its final configs.
    async fn final_configs_of_new(
        &self,
        name: &Arc<str>,
        creation: &Creation,
        restoration: &Restoration,
    ) -> Result<Rejections, AdminError> {
        let mut configs = creation.configs.clone();
        for (key, value) in restoration.changes() {
            match value {
                // Skip `max.message.bytes`: validating the topic's creation has already found the
                // highest value that the destination accepts.
                _ if &*key == MAX_MESSAGE_BYTES => None,
                Some(value) => configs.insert(key, value),
                None => configs.remove(&key),
            };
        }
        if configs
            .iter()
            .all(|(key, value)| creation.configs.get(key) == Some(value))
        {
            return Ok(Rejections::new());
        }

        let wanted = WantedTopic {
            topic: NewTopic {
                name: Arc::clone(name),
                partitions: creation.partitions,
                replication_factor: creation.replication_factor,
                configs: configs.into_iter().collect(),
            },
            required: BTreeSet::new(),
            fewest_replicas: creation.replication_factor,
        };
        let negotiator = self.clusters.destination.negotiator(&self.connection);
        let concessions = negotiator.new_topic(&wanted).await?.concessions.into_iter();

        let rejections = concessions.filter_map(|concession| match concession {
            Concession::LeftOut { key, cause, .. } => {
                Some((key, format!("rejected with {cause}").into()))
            }
            Concession::FewerReplicas { .. } | Concession::LowerBatchLimit { .. } => None,
        });
        Ok(rejections.collect())
    }

    /// Validates the synced and the final configs of all topics that already exist on the
    /// destination.
    async fn existing_topics(
        &self,
        planned: &MirrorTopics,
        answers: &mut BTreeMap<Arc<str>, ValidationResults>,
    ) -> Result<(), AdminError> {
        let mut changes = Vec::new();
        let mut restorations = Restorations::new();
        for (name, topic) in planned {
            if let (TopicPlan::Keep { .. }, Some(restoration)) = (&topic.plan, &topic.restoration) {
                restorations.insert(Arc::clone(name), restoration.clone());
                changes.push((
                    Arc::clone(name),
                    topic.config_changes(&|key| self.is_excluded(key)),
                ));
            }
        }
        changes.retain(|(_, changes)| !changes.is_empty());

        let timeout = self.clusters.destination.time_limit;
        let synced = alter(&self.connection, &changes, AlterMode::ValidateOnly, timeout).await?;
        for refused in synced.refused {
            if let (key, Some(value)) = refused.change {
                let cause = refused.refusal.to_string();
                let of_topic = answers.entry(refused.topic).or_default();
                of_topic
                    .concessions
                    .push(Concession::LeftOut { key, value, cause });
            }
        }

        let requests = FinalChanges {
            connection: self.connection.clone(),
            timeout,
        };
        for (name, outcome) in requests.validate(&restorations).await? {
            let of_topic = answers.entry(name).or_default();
            match outcome {
                Ok(rejections) => of_topic.rejected_at_switch = rejections,
                Err(error) => of_topic.error = Some(error),
            }
        }
        Ok(())
    }
}

fn report_concessions(
    clusters: &MirrorClusters<'_>,
    answers: &BTreeMap<Arc<str>, ValidationResults>,
    report: &mut CheckReport,
) {
    let source = clusters.source.name();
    let destination = clusters.destination.name();

    let concessions = answers.values().flat_map(|answers| &answers.concessions);
    let left_out = concessions.filter_map(|concession| match concession {
        Concession::LeftOut { key, .. } => Some(key.to_string()),
        Concession::FewerReplicas { .. } | Concession::LowerBatchLimit { .. } => None,
    });
    let exclude = &clusters.mirror.topics.config_exclude;
    let excluded = exclude.list_with(BTreeSet::from_iter(left_out));

    for (name, answers) in answers {
        for concession in &answers.concessions {
            let remedy = match concession {
                Concession::FewerReplicas { .. } => {
                    format!("if the topic needs more replicas, {POLICY_ADVICE}")
                }
                Concession::LowerBatchLimit { .. } => format!(
                    "a larger batch cannot be mirrored. To rule that out, lower \
                     {MAX_MESSAGE_BYTES} on {source}"
                ),
                Concession::LeftOut { .. } => format!(
                    "the topic is mirrored without this config. If it is not needed on \
                     {destination}, set mirror.topics.config_exclude = {excluded}"
                ),
            };
            let found = format!("{destination} accepts {name} only with {concession}");
            report.warn(CHECK, found, remedy).about(name);
        }
    }
}

fn report_rejections(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    answers: &BTreeMap<Arc<str>, ValidationResults>,
    report: &mut CheckReport,
) {
    let mut unanswered: Vec<(&Arc<str>, &AdminError)> = Vec::new();

    for (name, answers) in answers {
        if let Some(error) = &answers.rejected_override {
            let found = format!("{name} cannot get its config overrides: {}", chain(error));
            let remedy = format!(
                "{POLICY_ADVICE}, or {}",
                clusters.mirror.topics.exclusion([name])
            );
            report.fail(CHECK, found, remedy);
        }
        if let Some(restoration) = planned
            .get(name)
            .and_then(|topic| topic.restoration.as_ref())
        {
            report_final_configs(
                clusters,
                name,
                restoration,
                &answers.rejected_at_switch,
                report,
            );
        }

        // Two errors need no row here. A missing permission has its own row, and
        // TOPIC_ALREADY_EXISTS only means that a running truemirror process has just created the
        // topic.
        let has_known_cause = |error: &&AdminError| {
            matches!(
                error.code(),
                Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::TOPIC_ALREADY_EXISTS)
            )
        };
        let error = answers
            .error
            .as_ref()
            .filter(|error| !has_known_cause(error));
        unanswered.extend(error.map(|error| (name, error)));
    }

    if let Some((_, error)) = unanswered.first() {
        let topics = Vec::from_iter(unanswered.iter().map(|(name, _)| name));
        let found = format!(
            "the configs of {} were not validated: {}",
            some(&topics),
            chain(*error)
        );
        report.warn(CHECK, found, "check again");
    }
}

fn report_final_configs(
    clusters: &MirrorClusters<'_>,
    name: &Arc<str>,
    restoration: &Restoration,
    rejections: &Rejections,
    report: &mut CheckReport,
) {
    let destination = clusters.destination.name();

    if let Some(mismatch) = restoration.harmful_rejection(rejections) {
        let reason = harmful_rejection(&clusters.source.tools, destination, name, &mismatch);
        let found = format!("a switch would be aborted: {reason}");
        report.fail(FINAL, found, "").about(name);
        return;
    }

    let mismatches = restoration.mismatches(&restoration.outcome(rejections), rejections);
    for mismatch in mismatches {
        // A lower `max.message.bytes` is already reported by `report_concessions`.
        if rejections.contains_key(&mismatch.key) && &*mismatch.key != MAX_MESSAGE_BYTES {
            let found = format!("after a switch, {name} would have {mismatch}");
            let remedy = format!("if the applications need that value, {POLICY_ADVICE}");
            report.warn(FINAL, found, remedy).about(name);
        }
    }
}
