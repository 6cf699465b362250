//! Finds out whether the steps after a deletion or a cut are allowed. Must not take a step: it
//! reads rights and sends validations.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::side::Side;
use truemirror_domain::takeover::Tiering;
use truemirror_domain::topics::configs::to_be_held;
use truemirror_domain::topics::desired::{Policy, Values, Wanted, creation, held_configs};
use truemirror_domain::topics::rescue::rescue_prefix;
use truemirror_kafka::admin::permissions::{
    ALTER_CONFIGS, DELETE, DESCRIBE_CONFIGS, Operation, READ, WRITE, allowed, missing,
};
use truemirror_kafka::admin::{
    Configs, NewTopic, create_topic, describe_broker_configs, describe_configs, effective, passes,
    to_be_copied, topic_configs, validate_topic_configs,
};
use truemirror_kafka::cluster::{Lane, Topics};
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::offsets::transactions::{Listing, listing};
use truemirror_rescue::create_rescue_topic;
use truemirror_verify::Surplus;
use truemirror_wire::error_code::ErrorCode;

use super::control_records::{may_write_control_records, needs_control_records};
use super::obstacle::{Obstacle, Resource, is_denied};
use super::subject::{Subject, Unknown};

/// The records that go.
#[derive(Clone, Copy, Debug)]
pub enum Extent<'a> {
    /// The whole topic.
    Topic,
    /// By partition, the end of its log.
    Ends(&'a [(i32, Surplus)]),
}

/// True if truemirror has the right to create the topic. Brokers check it before they look whether
/// the topic exists.
pub async fn may_create(
    controller: &Connection,
    topic: &Arc<str>,
    timeout: Duration,
) -> Result<bool, Unknown> {
    let new = NewTopic {
        name: Arc::clone(topic),
        partitions: 1,
        replication_factor: 1,
        configs: Vec::new(),
    };
    match create_topic(controller, &new, true, timeout).await {
        Err(error) if error.code().is_none_or(passes) => Err(Unknown::of(error)),
        tried => Ok(!tried.is_err_and(|error| is_denied(&error))),
    }
}

impl Subject<'_> {
    /// The steps that would fail once these records are gone; empty if the topic can be mirrored
    /// afterwards.
    pub async fn obstacles(&self, extent: Extent<'_>) -> Result<Vec<Obstacle>, Unknown> {
        let name = self.name;
        let topic = || Resource::Topic(name.to_string());
        let to_read = [READ, DESCRIBE_CONFIGS];
        let mut found = Vec::from_iter(
            self.lacks(Side::Source, name, topic(), &to_read, "copy it again")
                .await?,
        );
        let source_ends = self.ends(Side::Source).await?;
        // The offsets of the source that are copied after the removal.
        let to_copy = source_ends.iter().filter_map(|(partition, ends)| {
            let from = match extent {
                Extent::Topic => ends.log_start,
                Extent::Ends(cuts) => cuts.iter().find(|(index, _)| index == partition)?.1.from,
            };
            Some((*partition, from, *ends))
        });
        let to_copy: Vec<_> = to_copy.collect();
        let mut to_write = vec![WRITE, READ, DESCRIBE_CONFIGS, ALTER_CONFIGS];
        to_write.retain(|operation| !(self.has_write_fence && *operation == WRITE));
        // DeleteRecords removes the fill in front of the source's first offset.
        let fills = to_copy.iter().any(|(_, from, ends)| *from < ends.log_start);
        if fills || matches!(extent, Extent::Topic) {
            to_write.push(DELETE);
        }
        found.extend(
            self.lacks(Side::Destination, name, topic(), &to_write, "copy it again")
                .await?,
        );
        // The other checks need these rights.
        if !found.is_empty() {
            return Ok(found);
        }
        let source = self.configs(Side::Source).await?;
        let destination = self.configs(Side::Destination).await?;
        match extent {
            Extent::Topic => {
                let limit = self.settings.prefix_limit;
                let too_high = source_ends.iter().find(|(_, ends)| ends.log_start > limit);
                found.extend(too_high.map(|(partition, ends)| {
                    Obstacle::Fatal(format!(
                        "partition {partition} of the source starts at offset {}, and \
                         mirror.fill.prefix_limit allows {limit} to be filled in front of it; \
                         nothing was deleted; raise this limit, or set mirror.fill.method = \
                         \"takeover\"",
                        ends.log_start
                    ))
                }));
                found.extend(self.creation_obstacle(&source, &destination).await?);
            }
            Extent::Ends(_) => {
                let exclude = |key: &str| self.settings.config_exclude.matches(key);
                let source = topic_configs(&to_be_copied(&source, &destination));
                let held = to_be_held(
                    &source,
                    &topic_configs(&destination),
                    self.restored_configs,
                    exclude,
                );
                found.extend(self.hold_obstacle(held).await?);
            }
        }
        if found.is_empty()
            && !may_write_control_records(self).await?
            && needs_control_records(self, &effective(&source), &to_copy).await?
        {
            found.push(Obstacle::Right {
                side: Side::Destination,
                operations: vec!["ClusterAction"],
                resource: Resource::Cluster,
                purpose: "write the control records that the copy needs (from Kafka 3.8 on, Alter \
                          is enough)",
            });
        }

        let transactions = listing(self.destination, self.settings.request_timeout).await;
        let transactions = transactions.map_err(|error| Unknown(error.to_string()))?;
        if transactions == Listing::Denied {
            found.push(Obstacle::hidden_transactions());
        }
        Ok(found)
    }

    /// Why the records that only the destination has could not be saved.
    pub(super) async fn rescue_obstacle(&self) -> Result<Option<Obstacle>, Unknown> {
        const PURPOSE: &str = "save the records that only the destination has";
        let name = self.unused_name();
        let prefix = || Resource::TopicPrefix(rescue_prefix(self.name));
        let shape = (
            self.count(Side::Destination),
            self.settings.replication_factor,
        );
        let controller = self.controller().await?;
        let timeout = self.settings.request_timeout;
        match create_rescue_topic(&controller, self.name, &name, shape, true, timeout).await {
            Ok(_) => {
                self.lacks(Side::Destination, &name, prefix(), &[WRITE, READ], PURPOSE)
                    .await
            }
            Err(error) if is_denied(&error) => Ok(Some(Obstacle::Right {
                side: Side::Destination,
                operations: vec!["Create", "Write", "Read"],
                resource: prefix(),
                purpose: PURPOSE,
            })),
            Err(error) => Obstacle::of_refusal(error, "create the rescue topic").map(Some),
        }
    }

    /// Why the topic could not be created again with its configs. Brokers validate configs,
    /// replicas and policies only for a free name.
    async fn creation_obstacle(
        &self,
        source: &Configs,
        destination: &Configs,
    ) -> Result<Option<Obstacle>, Unknown> {
        let controller = self.controller().await?;
        let timeout = self.settings.request_timeout;
        if !may_create(&controller, self.name, timeout).await? {
            return Ok(Some(Obstacle::Right {
                side: Side::Destination,
                operations: vec!["Create"],
                resource: Resource::Topic(self.name.to_string()),
                purpose: "create the topic again",
            }));
        }
        let exclude = |key: &str| self.settings.config_exclude.matches(key);
        let policy = Policy {
            config_exclude: &exclude,
            replication_factor: self.settings.replication_factor,
        };
        let source = topic_configs(&to_be_copied(source, &Configs::new()));
        let wanted = creation(self.count(Side::Source), &source, policy);
        let destination = effective(destination);
        let held = held_configs(&source.effective, &destination);
        let mut new = NewTopic {
            name: self.unused_name(),
            partitions: wanted.partitions,
            replication_factor: wanted.replication_factor,
            configs: wanted.configs.clone().into_iter().collect(),
        };
        let mut tried = create_topic(&controller, &new, true, timeout).await;
        // The creation leaves out the copied configs that the destination refuses.
        if tried
            .as_ref()
            .is_err_and(|error| error.code().is_some_and(ErrorCode::blames_a_config))
        {
            new.configs.retain(|(key, _)| held.contains_key(key));
            tried = create_topic(&controller, &new, true, timeout).await;
        }
        let mut unvalidated: Values = held
            .into_iter()
            .map(|(key, rule)| (key, rule.value()))
            .collect();
        match tried {
            Ok(_) => unvalidated.retain(|key, _| !wanted.configs.contains_key(key)),
            Err(error) if is_denied(&error) => {
                if let Some(obstacle) = self.unvalidated_creation_obstacle().await? {
                    return Ok(Some(obstacle));
                }
            }
            Err(error) => {
                let step = "create a topic with the partitions, replicas and configs of the copy";
                return Obstacle::of_refusal(error, step).map(Some);
            }
        }
        // A tiered topic refuses values that the new topic, which is not tiered, takes.
        if Tiering::of(&destination) != Tiering::Off {
            unvalidated
                .retain(|key, _| !key.starts_with("retention.") && &**key != "cleanup.policy");
        }
        self.hold_obstacle(unvalidated.into_iter().collect()).await
    }

    /// Checks a creation by the brokers' configs, because truemirror may not create any free name.
    async fn unvalidated_creation_obstacle(&self) -> Result<Option<Obstacle>, Unknown> {
        let metadata = self
            .destination
            .refresh(Topics::Named(vec![Arc::clone(self.name)]))
            .await;
        let brokers = &metadata.map_err(Unknown::of)?.brokers;
        let mut configs = Values::new();
        if let Some(id) = brokers.keys().next() {
            let connection = self
                .destination
                .broker(*id, Lane::Control)
                .await
                .map_err(Unknown::of)?;
            match describe_broker_configs(&connection, *id, self.settings.request_timeout).await {
                Ok(found) => configs = effective(&found),
                Err(error) if is_denied(&error) => {}
                Err(error) => return Err(Unknown::of(error)),
            }
        }
        let replicas = match usize::try_from(self.settings.replication_factor) {
            Ok(configured) => Some(configured),
            Err(_) => configs
                .get("default.replication.factor")
                .and_then(|value| value.parse().ok()),
        };
        // Without the right to read the default, the old topic is the best evidence of it.
        let old = self
            .at_destination
            .partitions
            .values()
            .map(|partition| partition.replicas.len());
        let replicas = replicas.or_else(|| old.max()).unwrap_or(1);
        if replicas > brokers.len() {
            return Ok(Some(Obstacle::Refused(format!(
                "the new topic needs {replicas} brokers, and the destination has {}; start more \
                 brokers, or set mirror.topics.replication_factor",
                brokers.len()
            ))));
        }
        let has_policy = configs.contains_key("create.topic.policy.class.name");
        Ok(has_policy.then(|| Obstacle::Right {
            side: Side::Destination,
            operations: vec!["Create"],
            resource: Resource::TopicPrefix(rescue_prefix(self.name)),
            purpose: "ask the destination's create.topic.policy.class.name about the new topic",
        }))
    }

    async fn hold_obstacle(
        &self,
        held: Vec<(Arc<str>, Arc<str>)>,
    ) -> Result<Option<Obstacle>, Unknown> {
        if held.is_empty() {
            return Ok(None);
        }
        let changes: Vec<Wanted> = held
            .into_iter()
            .map(|(key, value)| (key, Some(value)))
            .collect();
        let connection = self.connection(Side::Destination).await?;
        let tried = validate_topic_configs(
            &connection,
            self.name,
            &changes,
            self.settings.request_timeout,
        )
        .await;
        let refused = tried
            .err()
            .map(|error| Obstacle::of_refusal(error, "hold the configs of the copy"));
        refused.transpose()
    }

    /// The operations of `needed` that truemirror may not do on a topic. The topic need not exist.
    async fn lacks(
        &self,
        side: Side,
        topic: &Arc<str>,
        resource: Resource,
        needed: &[Operation],
        purpose: &'static str,
    ) -> Result<Option<Obstacle>, Unknown> {
        let connection = self.connection(side).await?;
        let found = allowed(&connection, from_ref(topic), self.settings.request_timeout).await;
        let found = found.map_err(Unknown::of)?;
        let operations = found.get(topic).map(|bits| missing(*bits, needed));
        let operations = operations.filter(|operations| !operations.is_empty());
        Ok(operations.map(|operations| Obstacle::Right {
            side,
            operations,
            resource,
            purpose,
        }))
    }

    async fn configs(&self, side: Side) -> Result<Configs, Unknown> {
        let connection = self.connection(side).await?;
        let found = describe_configs(
            &connection,
            from_ref(self.name),
            self.settings.request_timeout,
        )
        .await;
        let found = found.map_err(Unknown::of)?.pop();
        let what = format!("the {side} does not show the configs of {}", self.name);
        match found {
            Some((_, Ok(configs))) => Ok(configs),
            Some((_, Err(refusal))) => Err(Unknown(format!("{what}: {refusal}"))),
            None => Err(Unknown(what)),
        }
    }

    async fn connection(&self, side: Side) -> Result<Connection, Unknown> {
        let (cluster, _) = self.side(side);
        cluster.any(Lane::Control).await.map_err(Unknown::of)
    }

    async fn controller(&self) -> Result<Connection, Unknown> {
        self.destination.controller().await.map_err(Unknown::of)
    }
}
