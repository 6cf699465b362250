//! The report of `truemirror check`: one row per check, with its result (OK, WARN or FAIL), what
//! was found and the remedy. This file only collects the rows; `table` and `short` print them.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use truemirror_kafka::cluster::tools::Grantee;
use truemirror_readiness::Finding;
use truemirror_terminal::output::abridged;

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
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
    pub(super) brief: Brief,
}

/// What only the default output needs to know about a row.
#[derive(Clone, Debug, Default)]
pub(super) struct Brief {
    /// Replaces `check`. Scripts select rows by `check` and `label`, so these keep the words
    /// "source" and "destination", and the names of mirrors.
    pub(super) title: Option<&'static str>,
    /// Replaces `label`.
    pub(super) place: Option<String>,
    /// The topic or server that `found` is about. Rows without one are never merged.
    pub(super) subject: Option<String>,
    /// See [`Finding::grantee`].
    pub(super) grantee: Option<Arc<Grantee>>,
    /// What users can do who cannot obtain that grant.
    pub(super) alternative: Option<&'static str>,
    /// `found` already says what to do.
    pub(super) omits_remedy: bool,
}

impl Row {
    pub(super) fn about(&mut self, subject: &str) -> &mut Self {
        self.brief.subject = Some(subject.to_owned());
        self
    }

    pub(super) fn or(&mut self, alternative: &'static str) {
        self.what_to_do += &format!("; or {alternative}");
        self.brief.alternative = Some(alternative);
    }
}

/// The rows that the checks have added, in their order.
#[derive(Clone, Debug)]
pub(super) struct CheckReport {
    /// The label of new rows.
    label: String,
    pub(super) rows: Vec<Row>,
}

impl CheckReport {
    pub(super) fn new(label: &str) -> Self {
        Self {
            label: label.to_owned(),
            rows: Vec::new(),
        }
    }

    pub(super) fn has(&self, result: CheckResult) -> bool {
        self.rows.iter().any(|row| row.result == result)
    }

    pub(super) fn ok(&mut self, check: &str, found: impl Into<String>) {
        self.push(check, CheckResult::Ok, found.into(), String::new());
    }

    /// `remedy` is empty if `found` already says what to do.
    pub(super) fn warn(
        &mut self,
        check: &str,
        found: impl Into<String>,
        remedy: impl Into<String>,
    ) -> &mut Row {
        self.push(check, CheckResult::Warn, found.into(), remedy.into())
    }

    pub(super) fn fail(
        &mut self,
        check: &str,
        found: impl Into<String>,
        remedy: impl Into<String>,
    ) -> &mut Row {
        self.push(check, CheckResult::Fail, found.into(), remedy.into())
    }

    pub(super) fn add(&mut self, check: &str, result: CheckResult, finding: Finding) -> &mut Row {
        let row = self.push(check, result, finding.text, finding.remedy);
        row.brief.grantee = finding.grantee;
        row
    }

    pub(super) fn push(
        &mut self,
        check: &str,
        result: CheckResult,
        found: String,
        mut remedy: String,
    ) -> &mut Row {
        let omits_remedy = remedy.is_empty();
        if omits_remedy && result != CheckResult::Ok {
            remedy.push_str("follow the advice in the message");
        }

        self.rows.push_mut(Row {
            check: check.to_owned(),
            label: self.label.clone(),
            result,
            found,
            what_to_do: remedy,
            brief: Brief {
                omits_remedy,
                ..Brief::default()
            },
        })
    }
}

/// Says which topics or groups a mirror's patterns match.
pub(super) fn matches(noun: &str, names: &[Arc<str>]) -> String {
    match names.len() {
        0 => format!("no {noun} matches"),
        1 => format!("1 {noun} matches: {}", some(names)),
        count => format!("{count} {noun}s match: {}", some(names)),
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
