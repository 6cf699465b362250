//! The topics and sources that a mirror must not copy, with the reasons for operators. Must not
//! read the state topic.

use crate::topics::drill::is_of_drill;
use crate::topics::rescue::{JOURNAL_TOPIC, is_rescue_topic};

/// Internal topics of Kafka and truemirror. No filter can include them, because their records
/// belong to one cluster.
const NEVER_MIRRORED: [&str; 6] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__mirror_state",
    "__share_group_state",
    "__transaction_state",
    JOURNAL_TOPIC,
];

/// False for internal topics, rescue topics and the topics of drills. `is_internal` comes from the
/// source's metadata.
pub fn may_be_mirrored(topic: &str, is_internal: bool) -> bool {
    !is_internal
        && !NEVER_MIRRORED.contains(&topic)
        && !is_rescue_topic(topic)
        && !is_of_drill(topic)
}

/// The reason to refuse the source cluster `cluster_id`: its id differs from the configured id, or,
/// without a configured id, from the first contact of the mirror. `None` if the cluster is right.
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

/// The reason to refuse a topic that another mirror has.
pub fn refused_for(mirror: &str) -> String {
    format!(
        "mirror {mirror} mirrors this topic; exclude it from one of both mirrors \
         (mirror.topics.exclude), or stop it there and start it here"
    )
}

/// The reason to refuse a destination topic that another mirror has stopped: clients may use it
/// now.
pub fn belongs_to_its_owner(mirror: &str, topic: &str, stopped_by: &str) -> String {
    format!(
        "mirror {stopped_by} has stopped this topic, and clients can use it now; exclude it here \
         (mirror.topics.exclude), or let this mirror take it over: truemirror start --mirror \
         {mirror} --topics {topic}"
    )
}
