//! The rule by which version 0.3.0 takes turns, for one topic with numbered turns. It knows the
//! records of topics, and no commands.

use truemirror_domain::state_topic::values::{Claim, TopicValue};

/// True unless the pair has the topic or claims it.
pub(super) fn is_free(theirs: Option<&TopicValue>) -> bool {
    theirs.is_none_or(|theirs| !theirs.is_unfinished() && theirs.claim.is_none())
}

/// True if the mirror takes its turn: the pair has stopped the topic last, or the destination lacks
/// a new topic.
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
