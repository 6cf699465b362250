//! The `--json` output of `switch` and `finish`. A command fills in its summary as it learns the
//! facts, so that a script gets one object with the same fields however the command ends.

use std::time::Duration;

use serde::Serialize;
use truemirror_readiness::Finding;
use truemirror_terminal::output::to_json;

use super::console::{eprint, print};
use crate::operate::connection::findings::without_deletion_advice;
use crate::operate::connection::server::OperateError;

/// How a `switch` or `finish` has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Done,
    /// An earlier command has done the work.
    AlreadyDone,
    /// A dry run has found no blocker.
    Ready,
    /// A dry run has found that an earlier command is still at work.
    InProgress,
    Blocked,
    Aborted,
    /// The command has taken effect, but not completely.
    Incomplete,
    /// The command has lost track of its switch.
    Unknown,
    /// The command has ended with an [`OperateError`].
    Failed,
}

impl Outcome {
    pub const fn is_success(self) -> bool {
        matches!(
            self,
            Self::Done | Self::AlreadyDone | Self::Ready | Self::InProgress
        )
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct PhaseTime {
    name: &'static str,
    seconds: f64,
}

impl PhaseTime {
    pub(crate) fn new(name: &'static str, time: Duration) -> Self {
        // Whole milliseconds, or 2.938 would be printed as 2.9379999999999997.
        let millis = (time.as_secs_f64() * 1_000.0).round();
        Self {
            name,
            seconds: millis / 1_000.0,
        }
    }
}

/// What a command has learnt so far. `D` has the fields that only this command has.
#[derive(Debug, Default, Serialize)]
pub struct CommandSummary<D> {
    /// `None` until the command has found its mirror.
    pub(crate) mirror: Option<String>,
    pub(crate) error: Option<String>,
    #[serde(flatten)]
    pub(crate) details: D,
    findings: Vec<Finding>,
    pub(crate) phases: Vec<PhaseTime>,
}

#[derive(Serialize)]
struct SummaryJson<D> {
    result: Outcome,
    dry_run: bool,
    #[serde(flatten)]
    summary: CommandSummary<D>,
}

impl<D: Serialize> CommandSummary<D> {
    pub(crate) fn set_findings(&mut self, findings: &[Finding]) {
        self.findings = without_deletion_advice(findings);
    }

    /// Prints why the command has not succeeded, and keeps the message for the JSON.
    pub(crate) fn explain_failure(&mut self, message: &str) -> Result<(), OperateError> {
        self.error = Some(message.trim_end().to_owned());
        eprint(message)
    }

    pub(crate) fn print(
        mut self,
        dry_run: bool,
        ending: &Result<Outcome, OperateError>,
    ) -> Result<(), OperateError> {
        let result = match ending {
            Ok(outcome) => *outcome,
            Err(error) => {
                self.error = Some(error.to_string());
                Outcome::Failed
            }
        };

        let json = SummaryJson {
            result,
            dry_run,
            summary: self,
        };
        print(&(to_json(&json) + "\n"))
    }
}
