//! Creates a rescue topic with the largest batches that the destination allows. Must not write
//! records.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::topics::desired::max_message_bytes;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::{AdminError, NewTopic, create_topic, describe_configs, effective};
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::error_code::ErrorCode;

/// With these configs no broker deletes a saved record. Timestamps must be create times: the
/// appender takes a log append time in a response as the sign of a repeated batch.
const CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

/// The default of `socket.request.max.bytes`. With this limit, every record fits that such a broker
/// takes at all.
const LARGEST_BATCH: i64 = 100 << 20;

/// A rescue topic that does not exist yet.
#[derive(Clone, Copy, Debug)]
pub struct RescueTopic<'a> {
    pub name: &'a Arc<str>,
    /// The topic whose records it gets.
    pub rescued_topic: &'a Arc<str>,
    pub partitions: i32,
    pub replication_factor: i16,
}

impl RescueTopic<'_> {
    pub(crate) async fn create(
        &self,
        controller: &Connection,
        timeout: Duration,
    ) -> Result<TopicId, AdminError> {
        let validate_only = false;
        self.request(controller, validate_only, timeout).await
    }

    /// Asks whether the destination would create the topic.
    pub async fn validate(
        &self,
        controller: &Connection,
        timeout: Duration,
    ) -> Result<(), AdminError> {
        let validate_only = true;
        self.request(controller, validate_only, timeout).await?;
        Ok(())
    }

    /// Sends CreateTopics. If a policy limits `max.message.bytes`, tries lower values, down to that
    /// of the rescued topic and then the broker's default.
    async fn request(
        &self,
        controller: &Connection,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<TopicId, AdminError> {
        let create = async |limit: Option<i64>| {
            create_topic(controller, &self.with_limit(limit), validate_only, timeout).await
        };
        let mut created = create(Some(LARGEST_BATCH)).await;
        if !refuses_a_config(&created) {
            return created;
        }

        let topics = std::slice::from_ref(self.rescued_topic);
        let mut described = describe_configs(controller, topics, timeout).await?;
        let configs = described.pop().and_then(|(_, configs)| configs.ok());
        let old_limit = configs.and_then(|configs| max_message_bytes(&effective(&configs)));

        for limit in lower_limits(old_limit) {
            created = create(limit).await;
            if !refuses_a_config(&created) {
                break;
            }
        }
        created
    }

    fn with_limit(&self, max_message_bytes: Option<i64>) -> NewTopic {
        let limit =
            max_message_bytes.map(|limit| ("max.message.bytes".into(), limit.to_string().into()));
        let configs = CONFIGS.map(|(key, value)| (key.into(), value.into()));
        NewTopic {
            name: Arc::clone(self.name),
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: configs.into_iter().chain(limit).collect(),
        }
    }
}

fn refuses_a_config(created: &Result<TopicId, AdminError>) -> bool {
    let code = created.as_ref().err().and_then(AdminError::code);
    code.is_some_and(ErrorCode::blames_a_config)
}

/// Values of `max.message.bytes` to try, the largest first; `None` is the broker's default. A saved
/// record is larger than it was in its topic, whose limit is `old_limit`: it has three more
/// headers, and is not compressed.
fn lower_limits(old_limit: Option<i64>) -> Vec<Option<i64>> {
    // The powers of two from 1 MiB to 64 MiB.
    let mut limits: Vec<i64> = (0..=6).map(|power| 1 << (20 + power)).collect();
    limits.retain(|limit| old_limit.is_none_or(|old_limit| *limit > old_limit));
    limits.reverse();

    let explicit_limits = limits.into_iter().chain(old_limit).map(Some);
    explicit_limits.chain([None]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_fall_to_that_of_the_topic_and_then_to_the_default() {
        let wanted = [Some(64 << 20), Some(32 << 20), Some(20_000_000), None];
        assert_eq!(lower_limits(Some(20_000_000)), wanted);
        assert_eq!(lower_limits(None)[6..], [Some(1 << 20), None]);
    }
}
