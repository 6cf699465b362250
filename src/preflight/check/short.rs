//! The default, concise output of `truemirror check`. It omits the checks that passed, and merges
//! all rows with the same cause into one entry with one remedy.

use std::collections::BTreeSet;

use truemirror_terminal::output::grouped;

use super::grants::Script;
use super::report::{CheckResult, Row, some};
use super::table::{Findings, summary};
use crate::wording;

const ABOUT_SHORTCUTS: &str = "Omit \"| sh -e\" to review the commands first. With Strimzi, use \
                               check --grants --strimzi instead.";

impl Findings {
    pub fn short(&self) -> String {
        let (passed, mut problems): (Vec<&Row>, Vec<&Row>) = self
            .rows
            .iter()
            .partition(|row| row.result == CheckResult::Ok);

        let mut entries = Vec::new();
        for script in &self.scripts {
            let is_granted =
                |row: &mut &Row| row.brief.grantee.is_some() && row.brief.grantee == script.grantee;
            let lacking_permissions: Vec<_> = problems.extract_if(.., is_granted).collect();
            entries.push(Entry::from_missing_permissions(
                script,
                &lacking_permissions,
            ));
        }
        entries.extend(fold(problems));

        // The summary counts the entries, so that it agrees with the lines above it.
        let shown = entries.iter().map(|entry| entry.result);
        let results = passed.iter().map(|row| row.result).chain(shown);
        let mut text: String = entries.iter().map(Entry::text).collect();
        text += &format!("{} (--verbose shows all checks)", summary(results));

        if self.scripts.iter().any(|script| script.shortcut.is_none()) {
            // The scripts come last, so that the operator can copy everything up to the end of the
            // output into a shell.
            return text + &self.scripts_text();
        }
        if !self.scripts.is_empty() {
            text += &format!("\n{ABOUT_SHORTCUTS}");
        }
        if let Some(next_step) = &self.next_step {
            text += &format!("\n{next_step}");
        }
        text
    }
}

/// Formats `rows` as one entry per cause.
pub(super) fn problems_text(rows: Vec<&Row>) -> String {
    fold(rows).iter().map(Entry::text).collect()
}

/// One cause with its remedy.
struct Entry<'r> {
    result: CheckResult,
    title: &'r str,
    /// The affected clusters, directions or mirrors.
    places: Vec<&'r str>,
    lines: Vec<String>,
}

impl<'r> Entry<'r> {
    /// Builds an entry that shows the first row in full, and only the subjects of the others.
    fn from_cause(first: &'r Row, others: &[&Row]) -> Self {
        let found = wording::clauses(&first.found).into_iter();
        let mut lines: Vec<String> = found.map(str::to_owned).collect();

        let subjects = others.iter().filter_map(|row| row.brief.subject.as_deref());
        let subjects = Vec::from_iter(subjects);
        if !subjects.is_empty() {
            let count = subjects.len();
            lines.push(format!("also affects {count} more: {}", some(&subjects)));
        }
        if !first.brief.omits_remedy {
            lines.push(first.what_to_do.clone());
        }

        Self {
            result: first.result,
            title: first.brief.title.unwrap_or(&first.check),
            places: vec![first.brief.place.as_deref().unwrap_or(&first.label)],
            lines,
        }
    }

    /// One entry for all rows that running `script` would fix.
    fn from_missing_permissions(script: &'r Script, rows: &[&Row]) -> Self {
        let has_failed = rows.iter().any(|row| row.result == CheckResult::Fail);
        let user = script.principal.as_deref().unwrap_or("truemirror");
        let remedy = script
            .shortcut
            .as_deref()
            .unwrap_or("run the commands below");

        let mut lines = vec![format!("{user} is missing {}", script.missing.summary())];
        let failures = rows.iter().filter(|row| row.result == CheckResult::Fail);
        if let Some(topic) = failures
            .filter_map(|row| row.brief.subject.as_deref())
            .min()
        {
            lines.push(format!("this blocks topics such as {topic}"));
        }
        lines.push(remedy.to_owned());

        // Alternatives to granting, such as turning a feature off, are offered only if no required
        // permission is missing.
        if !has_failed {
            let alternatives = rows.iter().filter_map(|row| row.brief.alternative);
            let alternatives = BTreeSet::from_iter(alternatives).into_iter();
            lines.extend(alternatives.map(|alternative| format!("or {alternative}")));
        }

        Self {
            result: if has_failed {
                CheckResult::Fail
            } else {
                CheckResult::Warn
            },
            title: "permissions",
            places: vec![&script.cluster],
            lines,
        }
    }

    fn says_the_same_as(&self, other: &Self) -> bool {
        self.result == other.result && self.title == other.title && self.lines == other.lines
    }

    fn text(&self) -> String {
        let lines: Vec<&str> = self.lines.iter().flat_map(|text| text.lines()).collect();
        let places = self.places.join(", ");
        format!(
            "{}  {} ({places}): {}\n",
            self.result,
            self.title,
            lines.join("\n      ")
        )
    }
}

/// Merges rows with the same cause into entries, in the order of their first rows.
fn fold(rows: Vec<&Row>) -> Vec<Entry<'_>> {
    let causes = grouped(rows, cause_of);

    // Both mirrors of a pair report the same problems with a cluster or the configuration file.
    // Merge such identical entries.
    let mut entries: Vec<Entry<'_>> = Vec::new();
    for (first, others) in causes {
        let entry = Entry::from_cause(first, &others);
        match entries
            .iter_mut()
            .find(|known| known.says_the_same_as(&entry))
        {
            Some(known) => {
                known.places.extend(entry.places);
                known.places.sort_unstable();
                known.places.dedup();
            }
            None => entries.push(entry),
        }
    }
    entries
}

/// What is left of a row without its subject, and without the offsets and counts that it has found.
fn cause_of(row: &Row) -> impl Ord {
    let subject = row.brief.subject.as_deref();
    let without_subject = |text| wording::words_without(subject.unwrap_or_default(), text);

    let mut found = without_subject(&row.found);
    found.retain(|word| subject.is_none() || !word.starts_with(|c: char| c.is_ascii_digit()));
    let remedy = without_subject(&row.what_to_do);
    (&row.check, &row.label, row.result, found, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::report::CheckReport;

    #[test]
    fn topics_with_the_same_cause_are_reported_together() {
        let mut report = CheckReport::new("m");
        let topics = ["a", "b", "c"];
        for name in topics {
            report.ok("topics", name);
            report
                .fail("topics", format!("{name}: refused"), "repair")
                .about(name);
        }
        report.fail("topics", "a: hidden", "");
        let text = Findings::new(report, Vec::new()).short();
        assert_eq!(
            Vec::from_iter(text.lines().map(str::trim)),
            [
                "FAIL  topics (m): a: refused",
                "also affects 2 more: b, c",
                "repair",
                "FAIL  topics (m): a: hidden",
                "3 OK, 0 WARN, 2 FAIL (--verbose shows all checks)"
            ]
        );
    }

    #[test]
    fn a_problem_that_affects_both_directions_is_reported_once() {
        let mut report = CheckReport::new("eu");
        for check in ["source brokers", "destination brokers"] {
            let row = report.fail(check, "broker 2 is down", "start it");
            row.brief.title = Some("connection");
        }
        report.warn("group", "foreign", "").label = "us".to_owned();
        report.warn("group", "foreign", "");

        let text = Findings::new(report, Vec::new()).short();
        assert_eq!(
            Vec::from_iter(text.lines().map(str::trim)),
            [
                "FAIL  connection (eu): broker 2 is down",
                "start it",
                "WARN  group (eu, us): foreign",
                "0 OK, 1 WARN, 1 FAIL (--verbose shows all checks)"
            ]
        );
    }
}
