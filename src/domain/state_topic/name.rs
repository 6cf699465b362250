//! The names of the state topic. Kafka 4.5 reserves the default for an internal topic, and rejects
//! writes to it. On such a cluster the *successor* takes its place. A configured name other than the
//! default has no successor.

pub const DEFAULT: &str = "__mirror_state";
pub const SUCCESSOR: &str = "__truemirror_state";

/// All names that a state topic with this `configured` name can have.
pub fn candidates(configured: &str) -> Vec<&str> {
    match configured {
        DEFAULT => vec![DEFAULT, SUCCESSOR],
        _ => vec![configured],
    }
}
