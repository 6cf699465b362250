//! Renders the full result of `truemirror check`, as a table or as JSON.

use std::fmt;

use serde::Serialize;
use truemirror_terminal::output::framed_table;

use super::grants::Script;
use super::report::{CheckReport, CheckResult, Row};

/// One line of the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TableRow {
    /// Name of the check.
    pub check: String,
    /// `destination`, the name of a mirror, or `all`.
    pub side: String,
    /// The result.
    pub result: CheckResult,
    /// The finding.
    pub found: String,
    /// The remedy; empty if there is nothing to do.
    pub what_to_do: String,
}

/// All checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Table {
    /// In the order of the checks.
    pub rows: Vec<TableRow>,
}

impl Table {
    fn of(report: &CheckReport) -> Self {
        let printed = |row: &Row| TableRow {
            check: row.check.clone(),
            side: row.label.clone(),
            result: row.result,
            found: row.found.clone(),
            what_to_do: row.what_to_do.clone(),
        };
        Self {
            rows: report.rows.iter().map(printed).collect(),
        }
    }

    /// True if a check failed.
    pub fn failed(&self) -> bool {
        self.rows.iter().any(|row| row.result == CheckResult::Fail)
    }
}

/// The number of each result.
pub(super) fn summary(results: impl Iterator<Item = CheckResult> + Clone) -> String {
    let [ok, warn, fail] = [CheckResult::Ok, CheckResult::Warn, CheckResult::Fail]
        .map(|verdict| results.clone().filter(|result| *result == verdict).count());
    format!("{ok} OK, {warn} WARN, {fail} FAIL")
}

impl fmt::Display for Table {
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
        write!(
            f,
            "{table}\n{}",
            summary(self.rows.iter().map(|row| row.result))
        )
    }
}

/// The report, and the scripts that grant missing permissions.
#[derive(Clone, Debug, Serialize)]
pub struct Findings {
    /// The table.
    #[serde(flatten)]
    pub report: Table,
    #[serde(rename = "grants")]
    pub(super) scripts: Vec<Script>,
    /// The rows of the table with their causes, for the default output.
    #[serde(skip)]
    pub(super) rows: Vec<Row>,
    /// The closing lines of the default output, if truemirror has never run.
    #[serde(skip)]
    pub(super) next_step: Option<String>,
}

impl fmt::Display for Findings {
    /// The scripts are printed below the table, because a table would wrap their lines.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.report, self.scripts_text())
    }
}

impl Findings {
    pub(super) fn new(report: CheckReport, scripts: Vec<Script>) -> Self {
        Self {
            report: Table::of(&report),
            scripts,
            rows: report.rows,
            next_step: None,
        }
    }

    pub(super) fn scripts_text(&self) -> String {
        const HINT: &str = "# --for drill,failback,switch,replay adds the permissions for these \
                            operations. --grants prints only the commands";

        let mut text = String::new();
        for script in &self.scripts {
            text += &format!("\n\n{script}");
        }
        if self
            .scripts
            .first()
            .is_some_and(|script| !script.is_complete)
        {
            text += &format!("\n\n{HINT}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failed_row_fails_the_check_and_the_table_shows_all_rows() {
        let mut report = CheckReport::default();
        report.ok("versions", "destination", "good");
        report.warn("topics", "m", "compacted", "exclude it");
        assert!(!Table::of(&report).failed());
        report.fail("brokers", "m", "refused", "start it");
        let report = Table::of(&report);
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
}
