//! The default output of `check`: no passed checks, and each cause once. Must not change a result.

use std::collections::BTreeSet;

use truemirror_terminal::output::{counted, grouped};

use super::SEE_FOUND;
use super::report::{Findings, Row, Verdict, some};

impl Findings {
    #[doc(hidden)]
    pub fn short(&self) -> String {
        let mut rows: Vec<&Row> = self
            .report
            .rows
            .iter()
            .filter(|row| row.result != Verdict::Ok)
            .collect();
        let mut text = String::new();
        for script in &self.scripts {
            let lacking: Vec<_> = rows
                .extract_if(.., |row| script.has_grant_in(&row.what_to_do))
                .collect();
            let checks = Vec::from_iter(
                lacking
                    .iter()
                    .map(|row| &row.check)
                    .collect::<BTreeSet<_>>(),
            );
            if let Some(worst) = lacking.iter().max_by_key(|row| row.result == Verdict::Fail) {
                text += &format!(
                    "{}  rights ({}): missing for {}: {}\n      paste the commands below\n",
                    worst.result,
                    script.bootstrap_server,
                    counted(lacking.len(), "check"),
                    some(&checks)
                );
            }
        }
        let is_topic = |word: &&str| self.topics.contains(*word);
        let is_cause =
            |word: &&str| !is_topic(word) && !word.contains(|c: char| c.is_ascii_digit());
        for (first, others) in grouped(rows, |row| {
            (
                &row.check,
                &row.side,
                row.result == Verdict::Fail,
                words(&row.found).filter(is_cause).collect::<Vec<_>>(),
            )
        }) {
            text += &format!(
                "{}  {} ({}): {}\n",
                first.result, first.check, first.side, first.found
            );
            if !others.is_empty() {
                let names: Vec<_> = others
                    .iter()
                    .map(|row| words(&row.found).find(is_topic).unwrap_or(&row.found))
                    .collect();
                text += &format!(
                    "      {} more of this kind: {}\n",
                    others.len(),
                    some(&names)
                );
            }
            if first.what_to_do != SEE_FOUND {
                text += &format!("      {}\n", first.what_to_do);
            }
        }
        format!(
            "{text}{} (--verbose shows all checks){}",
            self.report.summary(),
            self.scripts_text()
        )
    }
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
