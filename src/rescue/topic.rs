//! Creates a rescue topic. It has unlimited retention and the largest `max.message.bytes` that the
//! cluster allows.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::topics::desired::MAX_MESSAGE_BYTES;
use truemirror_kafka::admin::negotiation::{KnownBatchLimit, Negotiator, WantedTopic};
use truemirror_kafka::admin::{AdminError, NewTopic};
use truemirror_kafka::network::connection::Connection;

/// With these configs no broker deletes a saved record. Timestamps must be create times, because
/// our writer (`LogAppender`) takes a log append time in a Produce response to mean that the broker
/// had the batch already.
const CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

/// The default of `socket.request.max.bytes`. With this limit, every record fits that such a broker
/// accepts at all.
const LARGEST_BATCH: i64 = 100 << 20;

/// A rescue topic that does not exist yet.
#[derive(Clone, Copy, Debug)]
pub struct RescueTopic<'a> {
    pub name: &'a Arc<str>,
    pub partitions: i32,
    pub replication_factor: i16,
}

impl RescueTopic<'_> {
    /// Asks whether the destination would create the topic.
    pub async fn validate(
        &self,
        controller: &Connection,
        timeout: Duration,
    ) -> Result<(), AdminError> {
        let negotiator = Negotiator {
            connection: controller,
            timeout,
            known_limit: &KnownBatchLimit::default(),
        };
        negotiator.new_topic(&self.wanted()).await.map(drop)
    }

    /// Returns the topic to create. A saved record is larger than it was in its topic: it has three
    /// more headers, and is not compressed. So the topic gets the largest `max.message.bytes` that
    /// the cluster accepts.
    pub(crate) fn wanted(&self) -> WantedTopic {
        let limit = (MAX_MESSAGE_BYTES.into(), LARGEST_BATCH.to_string().into());
        let configs = CONFIGS.map(|(key, value)| (key.into(), value.into()));
        WantedTopic::own(NewTopic {
            name: Arc::clone(self.name),
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: configs.into_iter().chain([limit]).collect(),
        })
    }
}
