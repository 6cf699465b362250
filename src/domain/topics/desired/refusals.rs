//! The topics and source clusters that a mirror must reject, with the messages that explain why:
//! internal topics, topics that belong to another mirror, and a source with the wrong cluster ID.

use crate::state_topic::name;
use crate::topics::drill::is_of_drill;
use crate::topics::rescue::{JOURNAL_TOPIC, is_rescue_topic};

/// Internal topics of Kafka and truemirror. No filter can include them, because their records
/// belong to one cluster.
const NEVER_MIRRORED: [&str; 7] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__share_group_state",
    "__transaction_state",
    name::DEFAULT,
    name::SUCCESSOR,
    JOURNAL_TOPIC,
];

/// Returns false for internal topics, for rescue topics and for the temporary topics of
/// `truemirror drill`. `is_internal` comes from the source's metadata.
pub fn may_be_mirrored(topic: &str, is_internal: bool) -> bool {
    !is_internal
        && !NEVER_MIRRORED.contains(&topic)
        && !is_rescue_topic(topic)
        && !is_of_drill(topic)
}

/// Why the source cluster `cluster_id` is rejected: its ID differs from the configured one or, if
/// none is configured, from the one that the mirror first connected to. `None` if it is the right
/// cluster.
pub fn another_source(
    cluster_id: &str,
    configured: Option<&str>,
    begun_with: Option<&str>,
) -> Option<String> {
    match (configured, begun_with) {
        (Some(configured), _) if configured != cluster_id => Some(format!(
            "the source is cluster {cluster_id}, but mirror.source.cluster_id is {configured}; \
             correct one of bootstrap_servers and cluster_id in [mirror.source]"
        )),
        (None, Some(begun_with)) if begun_with != cluster_id => Some(format!(
            "the source is cluster {cluster_id}, but this mirror began with cluster {begun_with}; \
             to accept the new cluster, set mirror.source.cluster_id = \"{cluster_id}\", else \
             correct mirror.source.bootstrap_servers"
        )),
        _ => None,
    }
}

/// Why a topic is rejected when another mirror replicates it.
pub fn refused_for(mirror: &str) -> String {
    format!(
        "mirror {mirror} mirrors this topic; exclude it here (mirror.topics.exclude), or stop it \
         there and start it here"
    )
}

/// Returns the message that rejects a destination topic which the mirror `stopped_by` has stopped
/// mirroring. That made the topic writable, so clients may be using it now.
pub fn belongs_to_its_owner(mirror: &str, topic: &str, stopped_by: &str) -> String {
    format!(
        "mirror {stopped_by} has stopped this topic, and clients can use it now; exclude it here \
         (mirror.topics.exclude), or let this mirror take it over: truemirror start --mirror \
         {mirror} --topics {topic}"
    )
}
