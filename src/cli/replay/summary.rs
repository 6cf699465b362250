//! A one-line summary of `truemirror replay`, which sends saved records back to the active cluster,
//! for the daemon's log. It has only counts and topic names, never a record's key or value.

use std::collections::BTreeSet;

use truemirror_terminal::output::abridged;
use truemirror_wire::mirror_rpc::CommandResult;

use super::report::{Ending, Row, exit_code};
use crate::exit;

/// The maximum number of topics listed in a summary.
const NAMED_TOPICS: usize = 5;

pub(crate) struct Summary {
    pub(crate) exit_code: u8,
    pub(crate) result: CommandResult,
    /// The number of records, and the topics that get them.
    pub(crate) extent: Option<String>,
}

impl Summary {
    pub(super) fn of(rows: &[Row]) -> Self {
        let exit_code = exit_code(rows);
        let result = if exit_code == exit::FAILED {
            CommandResult::Failed
        } else if rows
            .iter()
            .all(|row| matches!(row.ending, Ending::LeftOut(_)))
        {
            CommandResult::NothingToDo
        } else {
            CommandResult::Done
        };

        Self {
            exit_code,
            result,
            extent: extent(rows),
        }
    }
}

fn extent(rows: &[Row]) -> Option<String> {
    let sent: u64 = rows.iter().map(|row| row.outcome.sent).sum();
    let superseded: u64 = rows.iter().map(|row| row.outcome.superseded).sum();
    let raced: usize = rows.iter().map(|row| row.outcome.raced_keys.len()).sum();
    let targets: BTreeSet<_> = rows
        .iter()
        .filter(|row| row.outcome.sent > 0 || row.outcome.superseded > 0)
        .filter_map(|row| Some(format!("{} on {}", row.topic, row.active.as_ref()?)))
        .collect();

    let targets = abridged(&Vec::from_iter(targets), NAMED_TOPICS);
    (sent > 0 || superseded > 0 || raced > 0).then(|| {
        format!(
            "records: {sent}; superseded: {superseded}; keys written concurrently: {raced}; to \
             {targets}"
        )
    })
}
