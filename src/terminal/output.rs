//! Formatting helpers for the output of commands: tables, JSON and lists of names. They return
//! values, and callers print them.

use std::collections::BTreeMap;

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use serde::Serialize;
pub use truemirror_domain::names::{abridged, counted};

/// A table without borders, at most as wide as the terminal. The columns in `right` are aligned to
/// the right.
pub fn plain_table(header: &[&str], right: &[usize]) -> Table {
    let mut table = Table::new();
    if !truemirror_host::is_stdout_terminal() {
        table.force_no_tty();
    }
    table
        .load_preset(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(header);
    for column in right {
        if let Some(column) = table.column_mut(*column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

/// A table with borders.
pub fn framed_table(header: &[&str]) -> Table {
    let mut table = plain_table(header, &[]);
    table.load_preset(presets::UTF8_FULL_CONDENSED);
    table
}

/// Returns indented JSON without a final line feed. Serialization can only fail for a map whose
/// keys are not strings, and no command prints such a map.
pub fn to_json(document: &impl Serialize) -> String {
    serde_json::to_string_pretty(document).unwrap_or_else(|error| error.to_string())
}

/// Groups rows by key. Each group is its first row and the remaining rows, and the groups are in
/// order of first appearance.
pub fn grouped<'r, T, K: Ord>(
    rows: impl IntoIterator<Item = &'r T>,
    key: impl Fn(&'r T) -> K,
) -> Vec<(&'r T, Vec<&'r T>)> {
    let mut places = BTreeMap::new();
    let mut groups = Vec::<(_, Vec<_>)>::new();
    for row in rows {
        let place = *places.entry(key(row)).or_insert(groups.len());
        match groups.get_mut(place) {
            Some((_, others)) => others.push(row),
            None => groups.push((row, Vec::new())),
        }
    }
    groups
}
