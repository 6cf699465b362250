//! Before a repair deletes or truncates a diverged destination topic, checks that the related steps
//! will succeed: saving its records, recreating it, overriding its configs, and mirroring it again.
//! Otherwise the records would be gone and the topic could still not be mirrored. It only reads
//! permissions and sends `validate_only` requests.

use std::slice::from_ref;
use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::topics::configs::to_be_held;
use truemirror_domain::topics::rescue::RESCUE_PREFIX;
use truemirror_kafka::admin::permissions::{
    DESCRIBE_CONFIGS, Operation, READ, WRITE, allowed, missing,
};
use truemirror_kafka::admin::{
    Configs, describe_topic_configs, effective, to_be_copied, topic_configs,
};
use truemirror_kafka::offsets::transactions::{Listing, listing};
use truemirror_rescue::RescueTopic;

use super::blocker::{RepairBlocker, Resource, is_denied};
use super::control_records::{may_write_control_records, needs_control_records};
use super::creation::{creation_blocker, overrides_blocker};
use super::needs::{Extent, destination_operations, logs_to_copy, long_lead_in_blocker};
use super::subject::Subject;
use super::unknown::Unknown;

const TO_COPY: &str = "mirror it again";
const TO_RESCUE: &str = "save the records that only the destination has";

impl Subject<'_> {
    /// Returns the steps that would fail once the records in `extent` are gone; empty if the topic
    /// can be mirrored afterwards.
    pub async fn obstacles(&self, extent: Extent<'_>) -> Result<Vec<RepairBlocker>, Unknown> {
        let mut obstacles = Vec::new();
        let at_source = self.mirroring_blocker(Side::Source, &[READ, DESCRIBE_CONFIGS]);
        obstacles.extend(at_source.await?);

        let to_copy = logs_to_copy(extent, &self.ends(Side::Source).await?);
        let operations = destination_operations(extent, &to_copy, self.recorded.has_write_fence);
        obstacles.extend(
            self.mirroring_blocker(Side::Destination, &operations)
                .await?,
        );

        // The remaining checks themselves need these permissions, so they cannot run without them.
        if !obstacles.is_empty() {
            return Ok(obstacles);
        }

        let configs = BySide {
            source: self.read_configs(Side::Source).await?,
            destination: self.read_configs(Side::Destination).await?,
        };
        match extent {
            Extent::Topic => {
                obstacles.extend(long_lead_in_blocker(&to_copy, self.settings.prefix_limit));
                obstacles.extend(creation_blocker(self, &configs).await?);
            }
            Extent::Ends(_) => obstacles.extend(self.config_blocker(&configs).await?),
        }

        // The permission is checked first, because finding out whether control records are needed
        // can mean reading the whole source topic.
        if obstacles.is_empty()
            && !may_write_control_records(self).await?
            && needs_control_records(self, &effective(&configs.source), &to_copy).await?
        {
            obstacles.push(RepairBlocker::no_control_records());
        }

        let transactions = listing(self.clusters.destination, self.settings.request_timeout).await;
        let transactions = transactions.map_err(|error| Unknown::Request(error.to_string()))?;
        if transactions == Listing::Denied {
            obstacles.push(RepairBlocker::hidden_transactions());
        }
        Ok(obstacles)
    }

    /// Returns the reason why the records that only the destination has could not be saved in a
    /// rescue topic, if there is one.
    pub(super) async fn rescue_blocker(&self) -> Result<Option<RepairBlocker>, Unknown> {
        let topic = RescueTopic {
            name: &self.unused_name(),
            partitions: self.partition_count(Side::Destination),
            replication_factor: self.rescue_replication_factor().await?,
        };
        let controller = self.controller().await?;
        let validated = topic
            .validate(&controller, self.settings.request_timeout)
            .await;

        let operations = match validated {
            Ok(()) => {
                self.missing_operations(Side::Destination, topic.name, &[WRITE, READ])
                    .await?
            }
            Err(error) if is_denied(&error) => vec!["Create", "Write", "Read"],
            Err(error) => {
                return RepairBlocker::from_refusal(error, "create the rescue topic").map(Some);
            }
        };
        Ok(
            (!operations.is_empty()).then(|| RepairBlocker::MissingPermission {
                side: Side::Destination,
                operations,
                resource: Resource::TopicPrefix(RESCUE_PREFIX.to_owned()),
                purpose: TO_RESCUE,
            }),
        )
    }

    /// Returns the reason why the topic would not accept the config overrides for mirroring after a
    /// truncation, if there is one.
    async fn config_blocker(
        &self,
        configs: &BySide<Configs>,
    ) -> Result<Option<RepairBlocker>, Unknown> {
        let source = topic_configs(&to_be_copied(&configs.source, &configs.destination));
        let destination = topic_configs(&configs.destination);
        let is_excluded = |key: &str| self.settings.config_exclude.matches(key);

        let held = to_be_held(
            &source,
            &destination,
            &self.recorded.restored_configs,
            is_excluded,
        );
        overrides_blocker(self, &destination.effective, held).await
    }

    /// Returns a blocker if truemirror is missing any of the `needed` permissions on the topic on
    /// one cluster.
    async fn mirroring_blocker(
        &self,
        side: Side,
        needed: &[Operation],
    ) -> Result<Option<RepairBlocker>, Unknown> {
        let operations = self.missing_operations(side, self.name, needed).await?;
        Ok(
            (!operations.is_empty()).then(|| RepairBlocker::MissingPermission {
                side,
                operations,
                resource: Resource::Topic(self.name.to_string()),
                purpose: TO_COPY,
            }),
        )
    }

    /// The operations of `needed` that truemirror may not do on a topic. The topic need not exist.
    async fn missing_operations(
        &self,
        side: Side,
        topic: &Arc<str>,
        needed: &[Operation],
    ) -> Result<Vec<&'static str>, Unknown> {
        let connection = self.connection(side).await?;
        let response = allowed(&connection, from_ref(topic), self.settings.request_timeout).await;
        let allowed_by_topic = response.map_err(Unknown::of)?;

        let allowed_bits = allowed_by_topic.get(topic);
        Ok(allowed_bits
            .map(|bits| missing(*bits, needed))
            .unwrap_or_default())
    }

    async fn read_configs(&self, side: Side) -> Result<Configs, Unknown> {
        let connection = self.connection(side).await?;
        let timeout = self.settings.request_timeout;
        let configs = describe_topic_configs(&connection, self.name, timeout).await;
        configs.map_err(|error| Unknown::Configs {
            side,
            topic: Arc::clone(self.name),
            cause: chain(&error).to_string(),
        })
    }
}
