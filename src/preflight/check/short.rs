//! The default output of `check`: no passed checks, and each cause once. Must not change a result.
//!
//! A finding can quote any message of a broker, so no code could name all causes. Two rows count as
//! the same cause if they read alike apart from topics and numbers. That only folds lines of this
//! output: the results and the exit code do not depend on it.

use std::collections::BTreeSet;

use truemirror_terminal::output::{counted, grouped};

use super::SEE_FOUND;
use super::grants::Script;
use super::report::{Findings, Row, Verdict, some};

impl Findings {
    #[doc(hidden)]
    pub fn short(&self) -> String {
        let rows = self.report.rows.iter();
        let mut problems: Vec<&Row> = rows.filter(|row| row.result != Verdict::Ok).collect();
        let mut text = String::new();

        for script in &self.scripts {
            let is_granted = |row: &mut &Row| script.has_grant_in(&row.what_to_do);
            let lacking_rights: Vec<_> = problems.extract_if(.., is_granted).collect();
            text.extend(missing_rights(script, &lacking_rights));
        }

        for (first, others) in grouped(problems, |row| self.likeness(row)) {
            text += &self.alike_rows(first, &others);
        }

        format!(
            "{text}{} (--verbose shows all checks){}",
            self.report.summary(),
            self.scripts_text()
        )
    }

    fn likeness<'r>(&self, row: &'r Row) -> Likeness<'r> {
        let is_number = |word: &str| word.contains(|c: char| c.is_ascii_digit());
        let is_general = |word: &&str| !self.topics.contains(*word) && !is_number(word);

        Likeness {
            check: &row.check,
            side: &row.side,
            fails: row.result == Verdict::Fail,
            general_words: words(&row.found).filter(is_general).collect(),
        }
    }

    /// The first row in full, and the topics of the others.
    fn alike_rows(&self, first: &Row, others: &[&Row]) -> String {
        let Row {
            check,
            side,
            result,
            found,
            what_to_do,
        } = first;
        let mut text = format!("{result}  {check} ({side}): {found}\n");

        if !others.is_empty() {
            let subjects: Vec<_> = others.iter().map(|row| self.subject(row)).collect();
            text += &format!(
                "      {} more of this kind: {}\n",
                others.len(),
                some(&subjects)
            );
        }
        if what_to_do != SEE_FOUND {
            text += &format!("      {what_to_do}\n");
        }
        text
    }

    /// The first topic that a row names, or else its whole finding.
    fn subject<'r>(&self, row: &'r Row) -> &'r str {
        let topic = words(&row.found).find(|word| self.topics.contains(*word));
        topic.unwrap_or(&row.found)
    }
}

/// What the rows of one cause have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness<'r> {
    check: &'r str,
    side: &'r str,
    fails: bool,
    general_words: Vec<&'r str>,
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

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split([' ', ':', ',', ';', '"', '\''])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::CheckReport;

    #[test]
    fn a_cause_of_many_topics_stands_once() {
        let mut report = CheckReport::default();
        let topics = ["a", "b", "c"];
        for name in topics {
            report.ok("topics", "m", name);
            report.fail("topics", "m", format!("{name}: refused"), "repair");
        }
        report.fail("topics", "m", "a: hidden", SEE_FOUND);
        let text = Findings {
            report,
            scripts: Vec::new(),
            topics: topics.map(Into::into).into(),
        }
        .short();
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
