//! `truemirror replay` sends rescued records to the cluster that clients are using. This file
//! determines that cluster for a mirror that has no reverse mirror configured as its pair. For a
//! pair, `failback::planner` decides.

use crate::failback::history::{Author, AuthoredTurn};
use crate::failback::snapshot::Direction;
use crate::state_topic::state::DesiredState;

/// The cluster that clients use for a topic. `desired` is the state of the topic in this mirror.
///
/// A stopped topic does not prove that clients use the destination: a manual failback may have
/// moved them since. The `newest` turn, the last period of mirroring between the two topics, shows
/// that.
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
