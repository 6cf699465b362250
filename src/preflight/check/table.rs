//! Renders the full result of `truemirror check`, as a table or as JSON.

use std::fmt;

use serde::Serialize;
use truemirror_terminal::output::framed_table;

use super::grants::Script;
use super::report::{CheckReport, CheckResult, Row};

/// The number of each result.
pub(super) fn summary(results: impl Iterator<Item = CheckResult> + Clone) -> String {
    let [ok, warn, fail] = [CheckResult::Ok, CheckResult::Warn, CheckResult::Fail]
        .map(|verdict| results.clone().filter(|result| *result == verdict).count());
    format!("{ok} OK, {warn} WARN, {fail} FAIL")
}

/// The report, and the scripts that grant missing permissions.
#[derive(Clone, Debug, Serialize)]
pub struct Findings {
    /// In the order of the checks.
    pub(super) rows: Vec<Row>,
    #[serde(rename = "grants")]
    pub(super) scripts: Vec<Script>,
    /// The closing lines of the default output, if truemirror has never run.
    #[serde(skip)]
    pub(super) next_step: Option<String>,
}

impl fmt::Display for Findings {
    /// A table as wide as the terminal. The scripts are printed below it, because it would wrap their
    /// lines.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = framed_table(&["check", "mirror/side", "result", "found", "what to do"]);
        for row in &self.rows {
            let result = row.result.to_string();
            table.add_row([&row.check, &row.label, &result, &row.found, &row.what_to_do]);
        }

        let summary = summary(self.rows.iter().map(|row| row.result));
        write!(f, "{table}\n{summary}{}", self.scripts_text())
    }
}

impl Findings {
    pub(super) fn new(report: CheckReport, scripts: Vec<Script>) -> Self {
        Self {
            scripts,
            rows: report.rows,
            next_step: None,
        }
    }

    /// True if a check failed.
    pub fn failed(&self) -> bool {
        self.rows.iter().any(|row| row.result == CheckResult::Fail)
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
        let mut report = CheckReport::new("m");
        report.ok("versions", "good");
        report.warn("topics", "compacted", "exclude it");
        assert!(!Findings::new(report.clone(), Vec::new()).failed());
        report.fail("brokers", "refused", "start it");
        let report = Findings::new(report, Vec::new());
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
