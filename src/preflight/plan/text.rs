//! Renders the result of `truemirror plan` as text, merging similar rows into one entry. It is a
//! list because a table would be too wide in a pipe, and would wrap commands in a terminal.

use std::fmt;

use truemirror_config::Config;
use truemirror_domain::side::BySide;
use truemirror_terminal::output::{abridged, grouped};

use super::rows::{ALL, Action, Plan, Row, TOPIC};
use crate::wording;

/// A list of names longer than this many bytes is printed one name per line.
const LONGEST_LIST: usize = 50;

const SHOWN_NAMES: usize = 5;

/// Whether similar rows are merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Equal rows of several topics or groups share an entry, and so do all config overrides. A row
    /// that removes records is never merged.
    Folded,
    EachRow,
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.list(None, Detail::EachRow))
    }
}

impl Plan {
    /// Returns the output of the command. `config` is the configuration from which the plan was
    /// made.
    pub fn text(&self, config: &Config, detail: Detail) -> String {
        let pair = match config.mirrors.as_slice() {
            [mirror] if config.other_site.is_some() => Some(config.cluster_names(mirror)),
            _ => None,
        };
        self.list(pair.as_ref(), detail)
    }

    /// Renders the entries under one heading per mirror. If the configuration describes two sites
    /// that mirror to each other, `pair` has the names of their clusters, and a single heading
    /// names those instead.
    fn list(&self, pair: Option<&BySide<String>>, detail: Detail) -> String {
        let entries = match detail {
            Detail::Folded => grouped(&self.rows, Row::merge_key),
            Detail::EachRow => self.rows.iter().map(|row| (row, Vec::new())).collect(),
        };

        let mut lines = Vec::new();
        if let Some(BySide {
            source,
            destination,
        }) = pair
        {
            lines.push(format!(
                "Planned changes on {destination}, for mirroring from {source}:"
            ));
        }
        let mut last_mirror = None;
        for (row, others) in &entries {
            if pair.is_none() && last_mirror != Some(&row.mirror) {
                lines.push(match row.mirror.as_str() {
                    ALL => "all mirrors:".to_owned(),
                    mirror => format!("mirror {mirror}:"),
                });
            }
            last_mirror = Some(&row.mirror);
            lines.push(entry(row, others));
        }

        let mut summary = match (self.changes(), self.refused()) {
            (0, 0) => "nothing to do".to_owned(),
            (changes, 0) => format!("changes: {changes}"),
            (changes, refused) => format!("changes: {changes}, blocked or unknown: {refused}"),
        };
        if entries.len() < self.rows.len() && self.changes() > 0 {
            summary += " (--verbose shows all)";
        }
        lines.push(summary);
        lines.join("\n")
    }
}

/// Returns the lines of one entry, which covers `row` and the `others` with the same `MergeKey`.
fn entry(row: &Row, others: &[&Row]) -> String {
    let (subject, key) = row.subject();
    let mut subjects = vec![subject];
    subjects.extend(others.iter().map(|row| row.subject().0));
    subjects.dedup();

    let mut names = abridged(&subjects, SHOWN_NAMES);
    let mut below = Vec::new();
    if subjects.len() > 1 && names.len() > LONGEST_LIST {
        names.clear();
        below.extend(subjects.iter().take(SHOWN_NAMES).map(ToString::to_string));
        let more = subjects.len().saturating_sub(SHOWN_NAMES);
        below.extend((more > 0).then(|| format!("and {more} more")));
    }

    let (mut title, change) = if row.action == Action::Hold && !others.is_empty() {
        let change = "override for mirroring, until a switch or failover";
        (vec!["configs for", &names], change.to_owned())
    } else {
        below.extend(wording::clauses(&row.remark).into_iter().map(str::to_owned));
        let kind = match row.what {
            _ if row.is_about_cluster() => "cluster",
            TOPIC if subjects.len() > 1 => "topics",
            "group offsets" => "consumer offsets for",
            "held config" => "config",
            what => what,
        };
        (vec![kind, &names, key], change(row))
    };
    title.retain(|word| !word.is_empty());

    let mut lines = vec![format!("  {}: {change}", title.join(" "))];
    lines.append(&mut below);
    lines.join("\n      ")
}

fn change(row: &Row) -> String {
    let action = row.action;
    match (&row.from, &row.to) {
        (Some(from), Some(to)) => format!("{action} ({from} -> {to})"),
        (Some(from), None) => format!("{action} (currently {from})"),
        (None, Some(to)) => format!("{action} ({to})"),
        (None, None) => action.to_string(),
    }
}

impl Row {
    /// Splits the row's name into the topic or group and the config key. The key is empty unless
    /// the row is about a config.
    fn subject(&self) -> (&str, &str) {
        match self.what {
            "config" | "held config" => self.name.split_once(' ').unwrap_or((&self.name, "")),
            _ => (&self.name, ""),
        }
    }

    fn merge_key(&self) -> MergeKey<'_> {
        let (subject, key) = self.subject();
        let removes_records = matches!(self.action, Action::Recreate | Action::Truncate);
        // A merged entry would show the command for its first topic only.
        let has_command = self.remark.contains("--topics");
        let details = Details {
            subject: (removes_records || has_command).then_some(subject),
            key,
            from: self.from.as_deref(),
            to: self.to.as_deref(),
            remark: wording::words_without(subject, &self.remark),
        };

        MergeKey {
            mirror: &self.mirror,
            what: self.what,
            action: self.action,
            details: (self.action != Action::Hold).then_some(details),
        }
    }
}

/// Rows with an equal `MergeKey` are printed as one entry.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MergeKey<'r> {
    mirror: &'r str,
    what: &'static str,
    action: Action,
    /// `None` for config overrides, which all share an entry.
    details: Option<Details<'r>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Details<'r> {
    /// Set only for a row that removes records, so that it is never merged.
    subject: Option<&'r str>,
    key: &'r str,
    from: Option<&'r str>,
    to: Option<&'r str>,
    remark: Vec<&'r str>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_and_remarks_are_split_into_lines_but_commands_stay_intact() {
        let acl = |number| format!("ALLOW READ on TOPIC t{number} (LITERAL) for User:app from *");
        let mut rows: Vec<Row> = (0..7)
            .map(|number| Row::new("m", "acl", acl(number), Action::Create))
            .collect();
        let command =
            "kafka-acls.sh --bootstrap-server b:9092 --add --operation Read --group 'a; b'";
        let remark = format!("it is hidden (here; there); {command}");
        rows.push(Row::new("m", "group", "g", Action::Unknown).remark(remark));

        let pair = BySide {
            source: "eu",
            destination: "us",
        }
        .map(str::to_owned);
        let text = Plan { rows }.list(Some(&pair), Detail::Folded);
        assert_eq!(
            Vec::from_iter(text.lines().map(str::trim)),
            [
                "Planned changes on us, for mirroring from eu:",
                "acl: create",
                &acl(0),
                &acl(1),
                &acl(2),
                &acl(3),
                &acl(4),
                "and 2 more",
                "group g: unknown",
                "it is hidden (here; there)",
                command,
                "changes: 7, blocked or unknown: 1 (--verbose shows all)",
            ]
        );
    }
}
