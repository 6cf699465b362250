//! The report of `truemirror check`: one row per check, with its result (OK, WARN or FAIL), what
//! was found and the remedy. This file only collects the rows; `table` and `short` print them.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use truemirror_terminal::output::abridged;

use super::cause::{RowCause, RowFinding};
use crate::survey::{Connected, Remedy, SurveyError};

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum CheckResult {
    /// Nothing to do.
    Ok,
    /// Mirroring works, with a restriction.
    Warn,
    /// Something will not work.
    Fail,
}

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ok => "OK",
            Self::Warn => "WARN",
            Self::Fail => "FAIL",
        })
    }
}

/// The result of one check, as `--json` shows it.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Row {
    /// Name of the check.
    pub(super) check: String,
    /// The name of the destination or of a mirror, or a word such as `all`.
    #[serde(rename = "side")]
    pub(super) label: String,
    pub(super) result: CheckResult,
    pub(super) found: String,
    /// The remedy; empty if there is nothing to do.
    pub(super) what_to_do: String,
    #[serde(skip)]
    pub(super) folding: Folding,
}

/// The values that the default output uses to merge similar rows.
#[derive(Clone, Debug)]
pub(super) struct Folding {
    /// Replaces `check` in the default output. Scripts select rows by `check` and `label`, so these
    /// keep the words "source" and "destination", and the names of mirrors.
    pub(super) title: Option<&'static str>,
    /// Replaces `label` in the default output.
    pub(super) place: Option<String>,
    /// `None` if the row is never merged with other rows.
    pub(super) cause: Option<RowCause>,
    /// The topic or server that `found` is about.
    pub(super) subject: Option<Arc<str>>,
    pub(super) remedy: Remedy,
}

/// The rows that the checks have added, in their order.
#[derive(Clone, Debug, Default)]
pub(super) struct CheckReport {
    pub(super) rows: Vec<Row>,
}

impl CheckReport {
    pub(super) fn has(&self, result: CheckResult) -> bool {
        self.rows.iter().any(|row| row.result == result)
    }

    pub(super) fn ok(&mut self, check: &str, label: &str, found: impl Into<RowFinding>) {
        self.push(
            check,
            label,
            CheckResult::Ok,
            found.into(),
            Remedy::default(),
        );
    }

    pub(super) fn warn(
        &mut self,
        check: &str,
        label: &str,
        found: impl Into<RowFinding>,
        remedy: impl Into<Remedy>,
    ) {
        self.push(check, label, CheckResult::Warn, found.into(), remedy.into());
    }

    pub(super) fn fail(
        &mut self,
        check: &str,
        label: &str,
        found: impl Into<RowFinding>,
        remedy: impl Into<Remedy>,
    ) {
        self.push(check, label, CheckResult::Fail, found.into(), remedy.into());
    }

    /// Adds a FAIL row for a request that a cluster rejected.
    pub(super) fn refused(
        &mut self,
        check: &str,
        label: &str,
        cluster: &Connected,
        error: SurveyError,
    ) {
        let remedy = if error.remedy.is_empty() {
            cluster.see_log().into()
        } else {
            error.remedy
        };
        self.fail(
            check,
            label,
            format!("{}: {}", cluster.name(), error.found),
            remedy,
        );
    }

    /// Adds the rows of `other`, which the default output shows under this title and place.
    pub(super) fn add_titled(&mut self, other: Self, title: &'static str, place: &str) {
        for mut row in other.rows {
            row.folding.title = Some(title);
            row.folding.place = Some(place.to_owned());
            self.rows.push(row);
        }
    }

    fn push(
        &mut self,
        check: &str,
        label: &str,
        result: CheckResult,
        found: RowFinding,
        remedy: Remedy,
    ) {
        self.rows.push(Row {
            check: check.to_owned(),
            label: label.to_owned(),
            result,
            found: found.text,
            what_to_do: remedy.text.clone(),
            folding: Folding {
                title: None,
                place: None,
                cause: found.cause,
                subject: found.subject,
                remedy,
            },
        });
    }
}

/// Lists the first five names, followed by the number of remaining ones.
pub(super) fn some<T: AsRef<str>>(names: &[T]) -> String {
    abridged(names, 5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_abridged() {
        let names: Vec<String> = (0..7).map(|number| number.to_string()).collect();
        assert_eq!(some(&names), "0, 1, 2, 3, 4 and 2 more");
        assert_eq!(some(&names[..5]), "0, 1, 2, 3, 4");
    }
}
