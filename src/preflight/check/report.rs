//! The report of `check` as a table. Must not send requests.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use truemirror_domain::side::Side;
use truemirror_terminal::output::{abridged, framed_table};

use super::grants::Script;
use crate::survey::SurveyError;

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Verdict {
    /// Nothing to do.
    Ok,
    /// Mirroring works, with a restriction.
    Warn,
    /// Something will not work.
    Fail,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ok => "OK",
            Self::Warn => "WARN",
            Self::Fail => "FAIL",
        })
    }
}

/// One line of the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    /// Name of the check.
    pub check: String,
    /// `destination`, the name of a mirror, or `all`.
    pub side: String,
    /// The result.
    pub result: Verdict,
    /// The finding.
    pub found: String,
    /// The remedy; empty if there is nothing to do.
    pub what_to_do: String,
}

/// All checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckReport {
    /// In the order of the checks.
    pub rows: Vec<Row>,
}

impl CheckReport {
    pub(super) fn summary(&self) -> String {
        let [ok, warn, fail] = [Verdict::Ok, Verdict::Warn, Verdict::Fail]
            .map(|verdict| self.rows.iter().filter(|row| row.result == verdict).count());
        format!("{ok} OK, {warn} WARN, {fail} FAIL")
    }

    /// True if a check failed.
    pub fn failed(&self) -> bool {
        self.rows.iter().any(|row| row.result == Verdict::Fail)
    }

    pub(super) fn ok(&mut self, check: &str, side: &str, found: impl Into<String>) {
        self.push(check, side, Verdict::Ok, found.into(), String::new());
    }

    pub(super) fn warn(
        &mut self,
        check: &str,
        side: &str,
        found: impl Into<String>,
        what_to_do: impl Into<String>,
    ) {
        self.push(check, side, Verdict::Warn, found.into(), what_to_do.into());
    }

    pub(super) fn fail(
        &mut self,
        check: &str,
        side: &str,
        found: impl Into<String>,
        what_to_do: impl Into<String>,
    ) {
        self.push(check, side, Verdict::Fail, found.into(), what_to_do.into());
    }

    /// Adds a FAIL row for a request that a cluster refused.
    pub(super) fn refused(&mut self, check: &str, label: &str, side: Side, error: SurveyError) {
        let remedy = match error.remedy {
            none if none.is_empty() => format!("look at the {side} broker's log"),
            remedy => remedy,
        };
        self.fail(check, label, format!("{side}: {}", error.found), remedy);
    }

    fn push(
        &mut self,
        check: &str,
        side: &str,
        result: Verdict,
        found: String,
        what_to_do: String,
    ) {
        self.rows.push(Row {
            check: check.to_owned(),
            side: side.to_owned(),
            result,
            found,
            what_to_do,
        });
    }
}

impl fmt::Display for CheckReport {
    /// A table as wide as the terminal, and a summary.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = framed_table(&["check", "mirror/side", "result", "found", "what to do"]);
        for row in &self.rows {
            table.add_row([
                &row.check,
                &row.side,
                &row.result.to_string(),
                &row.found,
                &row.what_to_do,
            ]);
        }
        write!(f, "{table}\n{}", self.summary())
    }
}

/// The report, and the scripts that grant missing rights.
#[derive(Clone, Debug, Serialize)]
pub struct Findings {
    /// The table.
    #[serde(flatten)]
    pub report: CheckReport,
    #[serde(rename = "grants")]
    pub(super) scripts: Vec<Script>,
    /// The topics of all clusters.
    #[serde(skip)]
    pub(super) topics: BTreeSet<Arc<str>>,
}

impl fmt::Display for Findings {
    /// The scripts stand below the table, because a table breaks their lines.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.report, self.scripts_text())
    }
}

impl Findings {
    pub(super) fn scripts_text(&self) -> String {
        const HINT: &str = "# --for drill,failback,switch adds the rights for drills, the way \
                            back and a switch. --grants prints only the commands";
        let parts = self.scripts.iter().map(ToString::to_string).chain(
            self.scripts
                .first()
                .filter(|one| !one.is_complete)
                .map(|_| HINT.to_owned()),
        );
        parts.fold(String::new(), |text, part| text + "\n\n" + &part)
    }
}

/// The first names, and the number of the other names.
pub(super) fn some<T: AsRef<str>>(names: &[T]) -> String {
    abridged(names, 5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fail_is_a_failed_check_and_everything_is_in_the_table() {
        let mut report = CheckReport::default();
        report.ok("versions", "destination", "good");
        report.warn("topics", "m", "compacted", "exclude it");
        assert!(!report.failed());
        report.fail("brokers", "m", "refused", "start it");
        assert!(report.failed());
        let text = report.to_string();
        for part in [
            "what to do",
            "exclude it",
            "refused",
            "1 OK, 1 WARN, 1 FAIL",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["rows"][2]["result"], "FAIL");
    }

    #[test]
    fn long_lists_are_cut() {
        let names: Vec<String> = (0..7).map(|number| number.to_string()).collect();
        assert_eq!(some(&names), "0, 1, 2, 3, 4 and 2 more");
        assert_eq!(some(&names[..5]), "0, 1, 2, 3, 4");
    }
}
