//! Determines the active cluster, to which `truemirror replay` sends records, for a mirror without
//! a pair. For a pair, `failback::planner` decides.

use crate::failback::history::{Author, AuthoredTurn};
use crate::failback::snapshot::Direction;
use crate::state_topic::state::DesiredState;

/// Returns the cluster that clients use for a topic. `desired` is the state that the operator wants
/// for the topic in this mirror.
///
/// That mirroring of a topic was stopped does not prove that clients use the destination, because a
/// manual failback may have moved them since. So `newest` decides, the last turn between the two
/// topics: clients use its source while it runs, and its destination once it has stopped.
pub fn direction_without_pair(
    desired: Option<DesiredState>,
    newest: Option<AuthoredTurn>,
) -> Direction {
    if desired.is_some_and(|desired| desired != DesiredState::Stopped) {
        return Direction::Source;
    }

    let Some(turn) = newest else {
        return desired.map_or(Direction::Open, |_| Direction::Destination);
    };
    let is_stopped = turn.history.log_end.is_some();
    match turn.author {
        Author::Itself => Direction::Destination,
        Author::Another if is_stopped => Direction::Destination,
        Author::Another => Direction::Source,
        Author::Reverse if is_stopped => Direction::Source,
        Author::Reverse => Direction::Destination,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failback::history::History;

    #[test]
    fn the_source_is_active_while_mirroring_runs_and_the_destination_after_it_stops() {
        use Author::{Another, Itself, Reverse};
        use DesiredState::{Mirroring, Paused, Stopped};
        use Direction::{Destination, Open, Source};

        let turn = |author, log_end| {
            let history = History {
                log_end,
                ..History::unknown(Default::default())
            };
            Some(AuthoredTurn { history, author })
        };
        for (desired, newest, direction) in [
            (Some(Mirroring), turn(Reverse, Some(5)), Source),
            (Some(Paused), None, Source),
            (Some(Stopped), None, Destination),
            (Some(Stopped), turn(Itself, Some(5)), Destination),
            (Some(Stopped), turn(Reverse, None), Destination),
            (Some(Stopped), turn(Reverse, Some(5)), Source),
            (None, turn(Another, Some(5)), Destination),
            (None, turn(Another, None), Source),
            (None, None, Open),
        ] {
            let found = direction_without_pair(desired, newest);
            assert_eq!(found, direction, "{desired:?} {newest:?}");
        }
    }
}
