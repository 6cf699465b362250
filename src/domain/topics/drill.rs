//! The topic of a drill. No mirror copies it but that of the drill. Must not run a drill.

use std::sync::Arc;

use crate::topics::rescue::shortened;

/// How the names of all topics of drills begin.
pub const PREFIX: &str = "truemirror-drill-";

/// The most characters of a canary topic: the name of its state topic is a little longer.
const LONGEST: usize = 240;

/// The canary topic for the clusters of a mirror. The mirror and the consumer group of the drill
/// have the same name.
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
    fn a_canary_belongs_to_the_mirror_of_its_own_name() {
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
