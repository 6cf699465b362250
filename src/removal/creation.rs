//! Before a repair deletes a diverged destination topic, checks that the topic could be created
//! again, and that the destination would accept the config overrides that hold it. It only sends
//! `validate_only` requests, and changes nothing.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::side::{BySide, Side};
use truemirror_domain::takeover::Tiering;
use truemirror_domain::topics::desired::{Values, held_configs};
use truemirror_domain::topics::replication::BROKER_DEFAULT;
use truemirror_domain::topics::rescue::RESCUE_PREFIX;
use truemirror_kafka::admin::negotiation::{KnownBatchLimit, Negotiator};
use truemirror_kafka::admin::new_topics::NewCopy;
use truemirror_kafka::admin::replication::choose_replication_factor;
use truemirror_kafka::admin::{
    Configs, NewTopic, create_topic, describe_broker_configs, effective, is_retriable_admin_error,
    to_be_copied, topic_configs,
};
use truemirror_kafka::cluster::{Lane, Metadata, Topics};
use truemirror_kafka::network::connection::Connection;

use super::blocker::{RepairBlocker, Resource, is_denied};
use super::subject::Subject;
use super::unknown::Unknown;

/// True if truemirror is authorized to create the topic. Brokers check this before they check
/// whether the topic exists.
pub async fn may_create(
    controller: &Connection,
    topic: &Arc<str>,
    timeout: Duration,
) -> Result<bool, Unknown> {
    let new_topic = NewTopic {
        name: Arc::clone(topic),
        partitions: 1,
        replication_factor: 1,
        configs: Vec::new(),
    };
    let validate_only = true;
    match create_topic(controller, &new_topic, validate_only, timeout).await {
        Ok(_) => Ok(true),
        Err(error) if error.code().is_none_or(is_retriable_admin_error) => Err(Unknown::of(error)),
        Err(error) => Ok(!is_denied(&error)),
    }
}

/// Returns the reason why the topic could not be created again with its configs, if there is one.
pub(super) async fn creation_blocker(
    subject: &Subject<'_>,
    configs: &BySide<Configs>,
) -> Result<Option<RepairBlocker>, Unknown> {
    let settings = subject.settings;
    let timeout = settings.request_timeout;
    let controller = subject.controller().await?;
    if !may_create(&controller, subject.name, timeout).await? {
        return Ok(Some(RepairBlocker::MissingPermission {
            side: Side::Destination,
            operations: vec!["Create"],
            resource: Resource::Topic(subject.name.to_string()),
            purpose: "create the topic again",
        }));
    }

    let cluster = subject.clusters.destination;
    let replication = subject.replication_of_new_topic();
    let replication_factor =
        choose_replication_factor(cluster, &controller, &subject.unused_name(), replication).await;
    let source = topic_configs(&to_be_copied(&configs.source, &configs.destination));

    // Brokers validate configs, replicas and policies only for a name that is not in use.
    let wanted = NewCopy {
        name: &subject.unused_name(),
        partitions: subject.partition_count(Side::Source),
        source: &source,
        defaults: &configs.destination,
        is_excluded: &|key| settings.config_exclude.matches(key),
        replication_factor,
        fewest_replicas: replication.required(),
        tiering: Values::new(),
    }
    .wanted();
    let negotiator = Negotiator {
        connection: &controller,
        timeout,
        known_limit: &KnownBatchLimit::default(),
    };

    // The overrides that the validation of the new topic does not cover are validated below, as
    // config changes of the existing topic.
    let destination = effective(&configs.destination);
    let mut unvalidated: Values = held_configs(&source.effective, &destination)
        .into_iter()
        .map(|(key, rule)| (key, rule.value()))
        .collect();
    match negotiator.new_topic(&wanted).await {
        Ok(_) => {
            for (key, _) in &wanted.topic.configs {
                unvalidated.remove(key);
            }
        }
        Err(error) if is_denied(&error) => {
            if let Some(blocker) = blocker_from_broker_configs(subject).await? {
                return Ok(Some(blocker));
            }
        }
        Err(error) => {
            let step = "create a topic with the same partitions, replicas and configs";
            return RepairBlocker::from_refusal(error, step).map(Some);
        }
    }

    // An existing topic with tiered storage rejects some retention and cleanup values. The new
    // topic accepts them, if necessary by being created without tiered storage, so they are not
    // validated against the existing one.
    if Tiering::of(&destination) != Tiering::Off {
        unvalidated.retain(|key, _| !key.starts_with("retention.") && &**key != "cleanup.policy");
    }
    overrides_blocker(subject, &destination, unvalidated.into_iter().collect()).await
}

/// Returns the reason why the existing topic would not accept the config overrides in `held`, if
/// there is one.
pub(super) async fn overrides_blocker(
    subject: &Subject<'_>,
    effective: &Values,
    mut held: Vec<(Arc<str>, Arc<str>)>,
) -> Result<Option<RepairBlocker>, Unknown> {
    if held.is_empty() {
        return Ok(None);
    }

    let negotiator = Negotiator {
        connection: &subject.connection(Side::Destination).await?,
        timeout: subject.settings.request_timeout,
        known_limit: &KnownBatchLimit::default(),
    };
    match negotiator
        .overrides(subject.name, effective, &mut held)
        .await
    {
        Ok(_) => Ok(None),
        Err(error) => {
            RepairBlocker::from_refusal(error, "override the configs of the mirrored topic")
                .map(Some)
        }
    }
}

/// The fallback if truemirror is not authorized to validate a creation under an unused name: it
/// checks the number of brokers and their configs instead.
async fn blocker_from_broker_configs(
    subject: &Subject<'_>,
) -> Result<Option<RepairBlocker>, Unknown> {
    let topics = Topics::Named(vec![Arc::clone(subject.name)]);
    let metadata = subject.clusters.destination.refresh(topics).await;
    let metadata = metadata.map_err(Unknown::of)?;

    let old_partitions = subject.topics.destination.partitions.values();
    let brokers = Brokers {
        count: metadata.brokers.len(),
        configs: read_broker_configs(subject, &metadata).await?,
        replicas_of_old_topic: old_partitions
            .map(|partition| partition.replicas.len())
            .max(),
    };
    let replication = subject.replication_of_new_topic();
    let factor = if replication.is_met_by_default(None) {
        BROKER_DEFAULT
    } else {
        *replication.acceptable(brokers.count).start()
    };
    Ok(brokers.blocker(factor))
}

/// The configs of one destination broker; empty without the permission to read them.
async fn read_broker_configs(
    subject: &Subject<'_>,
    metadata: &Metadata,
) -> Result<Values, Unknown> {
    let Some(broker) = metadata.brokers.keys().next().copied() else {
        return Ok(Values::new());
    };

    let connection = subject
        .clusters
        .destination
        .broker(broker, Lane::Control)
        .await;
    let connection = connection.map_err(Unknown::of)?;
    match describe_broker_configs(&connection, broker, subject.settings.request_timeout).await {
        Ok(configs) => Ok(effective(&configs)),
        Err(error) if is_denied(&error) => Ok(Values::new()),
        Err(error) => Err(Unknown::of(error)),
    }
}

/// What is known about the brokers of the destination.
struct Brokers {
    count: usize,
    configs: Values,
    replicas_of_old_topic: Option<usize>,
}

impl Brokers {
    fn blocker(&self, replication_factor: i16) -> Option<RepairBlocker> {
        let replicas = self.replicas_of_new_topic(replication_factor);
        if replicas > self.count {
            return Some(RepairBlocker::Refused(format!(
                "the new topic needs {replicas} brokers, and the destination has {}; start more \
                 brokers, or set mirror.topics.replication_factor",
                self.count
            )));
        }

        // The brokers have a topic creation policy. Only a validated creation shows what it
        // decides, so truemirror needs the permission for that.
        let has_policy = self.configs.contains_key("create.topic.policy.class.name");
        has_policy.then(|| RepairBlocker::MissingPermission {
            side: Side::Destination,
            operations: vec!["Create"],
            resource: Resource::TopicPrefix(RESCUE_PREFIX.to_owned()),
            purpose: "validate the new topic against the destination's \
                      create.topic.policy.class.name",
        })
    }

    /// A negative `replication_factor` stands for the default of the brokers.
    fn replicas_of_new_topic(&self, replication_factor: i16) -> usize {
        if let Ok(configured) = usize::try_from(replication_factor) {
            return configured;
        }

        // Without the permission to read the brokers' default, the replication factor of the
        // existing topic is the best evidence of it.
        let default = self.configs.get("default.replication.factor");
        let default = default.and_then(|value| value.parse().ok());
        default.or(self.replicas_of_old_topic).unwrap_or(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_validated_creation_checks_the_broker_count_and_needs_create_for_a_policy() {
        let default_3 = Some(("default.replication.factor", "3"));
        let default_1 = Some(("default.replication.factor", "1"));
        let policy = Some(("create.topic.policy.class.name", "Strict"));

        // There are two brokers. Each case has a broker config, the replication factor, the
        // replicas of the old topic, and the expected outcome.
        let cases = [
            (None, 2, Some(3), "allowed"),
            (None, 3, Some(1), "too few brokers"),
            (default_3, 2, Some(3), "allowed"),
            (default_3, -1, Some(1), "too few brokers"),
            (default_1, -1, Some(3), "allowed"),
            (None, -1, Some(3), "too few brokers"),
            (None, -1, None, "allowed"),
            (policy, 2, Some(2), "needs Create"),
        ];
        for (config, replication_factor, replicas_of_old_topic, expected) in cases {
            let configs = config.map(|(key, value)| (key.into(), value.into()));
            let brokers = Brokers {
                count: 2,
                configs: configs.into_iter().collect(),
                replicas_of_old_topic,
            };

            let outcome = match brokers.blocker(replication_factor) {
                None => "allowed",
                Some(RepairBlocker::Refused(_)) => "too few brokers",
                Some(RepairBlocker::MissingPermission { .. }) => "needs Create",
                Some(blocker) => panic!("{blocker:?}"),
            };
            assert_eq!(outcome, expected, "{config:?} {replication_factor}");
        }
    }
}
