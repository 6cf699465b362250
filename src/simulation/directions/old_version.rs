//! Models how truemirror 0.3.0 decides which mirror of a pair replicates a topic, so that the model
//! checker can test mixed versions. That version records no switches or failovers. It only compares
//! the sequence numbers of turns.
//!
//! `ours` and `theirs` are the topic's state records at this site and at the other one.

use truemirror_domain::state_topic::values::{Claim, TopicValue};

/// True unless the reverse mirror is replicating the topic, or has announced (claimed) that it is
/// about to.
pub(super) fn is_free(theirs: Option<&TopicValue>) -> bool {
    theirs.is_none_or(|theirs| !theirs.is_unfinished() && theirs.claim.is_none())
}

/// True if the mirror starts replicating the topic: either the reverse mirror had the last turn and
/// has ended it, or the topic is new and missing on the destination.
pub(super) fn takes_turn(
    ours: Option<&TopicValue>,
    theirs: Option<&TopicValue>,
    has_destination: bool,
) -> bool {
    let ours = ours.filter(|ours| ours.claim != Some(Claim::First));
    if ours.is_some_and(TopicValue::is_unfinished) || !is_free(theirs) {
        return false;
    }

    match (ours, theirs) {
        (None, None) => !has_destination,
        (Some(_), None) => false,
        (None, Some(_)) => has_destination,
        (Some(ours), Some(theirs)) => has_destination && ours.turn < theirs.turn,
    }
}

pub(super) fn next_turn(ours: Option<&TopicValue>, theirs: Option<&TopicValue>) -> i32 {
    let turns = ours.into_iter().chain(theirs).map(|record| record.turn);
    turns.max().unwrap_or(0) + 1
}
