//! Creates a rescue topic with the largest batches that the destination allows. Must not write
//! records.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::topics::desired::max_message_bytes;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::{AdminError, NewTopic, create_topic, describe_configs, effective};
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::error_code::ErrorCode;

/// Nothing is deleted by itself. The appender takes a log append time for the mark of a repeated
/// batch.
const CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

/// Every record fits that a broker takes at all (`socket.request.max.bytes`).
const LARGEST_BATCH: i64 = 100 << 20;

/// Creates the rescue topic `name` for `topic`, or only validates it. If a policy limits
/// `max.message.bytes`, tries lower values, down to that of `topic` and then the broker's default.
pub async fn create_rescue_topic(
    connection: &Connection,
    topic: &Arc<str>,
    name: &Arc<str>,
    (partitions, replication_factor): (i32, i16),
    validate_only: bool,
    timeout: Duration,
) -> Result<TopicId, AdminError> {
    let create = async |limit: Option<i64>| {
        let limit = limit.map(|limit| ("max.message.bytes".into(), limit.to_string().into()));
        let configs = CONFIGS.map(|(key, value)| (key.into(), value.into()));
        let new = NewTopic {
            name: Arc::clone(name),
            partitions,
            replication_factor,
            configs: configs.into_iter().chain(limit).collect(),
        };
        create_topic(connection, &new, validate_only, timeout).await
    };
    let refuses_a_config = |created: &Result<TopicId, AdminError>| {
        let code = created.as_ref().err().and_then(AdminError::code);
        code.is_some_and(ErrorCode::blames_a_config)
    };
    let mut created = create(Some(LARGEST_BATCH)).await;
    if !refuses_a_config(&created) {
        return created;
    }
    let mut described = describe_configs(connection, std::slice::from_ref(topic), timeout).await?;
    let configs = described.pop().and_then(|(_, configs)| configs.ok());
    let own = configs.and_then(|configs| max_message_bytes(&effective(&configs)));
    for limit in lower_limits(own) {
        created = create(limit).await;
        if !refuses_a_config(&created) {
            break;
        }
    }
    created
}

/// Values of `max.message.bytes` to try, the largest first; `None` is the broker's default. A saved
/// record is larger than it was in its topic, whose limit is `own`: it has three more headers, and
/// is not compressed.
fn lower_limits(own: Option<i64>) -> Vec<Option<i64>> {
    let mut limits: Vec<i64> = (0..=6).map(|power| 1 << (20 + power)).collect();
    limits.retain(|limit| own.is_none_or(|own| *limit > own));
    limits.reverse();
    limits
        .into_iter()
        .chain(own)
        .map(Some)
        .chain([None])
        .collect()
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
