//! Names the *canary* topic of `truemirror drill`, which rehearses a failover on a temporary topic.
//! Only the drill's own temporary mirror may replicate that topic.

use std::sync::Arc;

use crate::topics::rescue::shortened;

/// The prefix of all drill topics.
pub const PREFIX: &str = "truemirror-drill-";

/// The maximum length of a canary topic's name. It is below Kafka's limit, because the drill stores
/// its state in a second topic with a slightly longer name.
const LONGEST: usize = 240;

/// Returns the name of the canary topic for a drill between the clusters of `mirror`. The drill's
/// temporary mirror and consumer group have this name too.
pub fn canary_topic(mirror: &str) -> Arc<str> {
    let room = LONGEST.saturating_sub(PREFIX.len());
    format!("{PREFIX}{}", shortened(mirror, room)).into()
}

/// True if only a drill may mirror the topic.
pub fn is_of_drill(topic: &str) -> bool {
    topic.starts_with(PREFIX)
}

/// True if `mirror` is the mirror of the drill with this canary topic.
pub fn is_own_canary(mirror: &str, topic: &str) -> bool {
    is_of_drill(topic) && mirror == topic
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_topic_belongs_only_to_the_mirror_with_the_same_name() {
        let canary = canary_topic("eu-to-us");
        assert_eq!(&*canary, "truemirror-drill-eu-to-us");
        assert!(is_of_drill(&canary) && is_own_canary(&canary, &canary));
        assert!(!is_own_canary("eu-to-us", &canary));
        assert!(!is_own_canary("orders", "orders"));
        let long = canary_topic(&"m".repeat(249));
        assert_eq!(long.len(), LONGEST);
        assert_ne!(long, canary_topic(&"m".repeat(248)));
    }
}
