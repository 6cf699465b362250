//! The default output of `check`: no passed checks, and each cause once. Must not change a result.

use std::collections::BTreeSet;

use truemirror_terminal::output::counted;

use super::grants::Script;
use super::report::{Row, Verdict, some};
use super::table::Findings;

impl Findings {
    #[doc(hidden)]
    pub fn short(&self) -> String {
        let mut problems: Vec<&Row> = self
            .rows
            .iter()
            .filter(|row| row.result != Verdict::Ok)
            .collect();
        let mut text = String::new();

        for script in &self.scripts {
            let is_granted =
                |row: &mut &Row| row.grantee.is_some() && row.grantee == script.grantee;
            let lacking_rights: Vec<_> = problems.extract_if(.., is_granted).collect();
            text.extend(missing_rights(script, &lacking_rights));
        }

        text += &problems_text(problems);

        format!(
            "{text}{} (--verbose shows all checks){}",
            self.report.summary(),
            self.scripts_text()
        )
    }
}

/// An entry for each cause of `rows`.
pub(super) fn problems_text(rows: Vec<&Row>) -> String {
    fold_by_cause(rows).iter().map(Entry::text).collect()
}

/// The rows of one cause.
struct Entry<'r> {
    first: &'r Row,
    others: Vec<&'r Row>,
}

impl Entry<'_> {
    fn has_cause_of(&self, row: &Row) -> bool {
        let first = self.first;
        row.cause.is_some()
            && row.cause == first.cause
            && row.check == first.check
            && row.label == first.label
            && row.result == first.result
    }

    /// The first row in full, and the topic or else the finding of each other row.
    fn text(&self) -> String {
        let Row {
            check,
            label,
            result,
            found,
            what_to_do,
            ..
        } = self.first;
        let mut text = format!("{result}  {check} ({label}): {found}\n");

        let subjects: Vec<&str> = self
            .others
            .iter()
            .map(|row| row.topic.as_deref().unwrap_or(&row.found))
            .collect();
        if !subjects.is_empty() {
            let count = subjects.len();
            text += &format!("      {count} more of this kind: {}\n", some(&subjects));
        }

        if !self.first.is_remedy_in_found {
            text += &format!("      {what_to_do}\n");
        }
        text
    }
}

/// The entries, in the order of their first rows.
fn fold_by_cause(rows: Vec<&Row>) -> Vec<Entry<'_>> {
    let mut entries: Vec<Entry<'_>> = Vec::new();
    for row in rows {
        match entries.iter_mut().find(|entry| entry.has_cause_of(row)) {
            Some(entry) => entry.others.push(row),
            None => entries.push(Entry {
                first: row,
                others: Vec::new(),
            }),
        }
    }
    entries
}

/// One entry for all rows that `script` would mend. `None` without such rows.
fn missing_rights(script: &Script, rows: &[&Row]) -> Option<String> {
    let worst = rows.iter().max_by_key(|row| row.result == Verdict::Fail)?;
    let checks: BTreeSet<_> = rows.iter().map(|row| &row.check).collect();

    Some(format!(
        "{}  rights ({}): missing for {}: {}\n      paste the commands below\n",
        worst.result,
        script.bootstrap_server,
        counted(rows.len(), "check"),
        some(&Vec::from_iter(checks))
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::cause::RowCause;
    use crate::check::report::CheckReport;
    use crate::survey::Remedy;

    #[test]
    fn a_cause_of_many_topics_stands_once() {
        let mut report = CheckReport::default();
        let topics = ["a", "b", "c"];
        for name in topics {
            report.ok("topics", "m", name);
            let found = RowCause::UnfitPartitions.at_topic(name, format!("{name}: refused"));
            report.fail("topics", "m", found, "repair");
        }
        report.fail("topics", "m", "a: hidden", Remedy::in_finding());
        let text = Findings::new(report, Vec::new()).short();
        assert_eq!(
            Vec::from_iter(text.lines().map(str::trim)),
            [
                "FAIL  topics (m): a: refused",
                "2 more of this kind: b, c",
                "repair",
                "FAIL  topics (m): a: hidden",
                "3 OK, 0 WARN, 4 FAIL (--verbose shows all checks)"
            ]
        );
    }
}
