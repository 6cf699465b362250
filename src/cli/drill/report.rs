//! The report of `truemirror drill`, which tests a failover with a temporary topic: the result of
//! each step, and the measured recovery point (RPO) and recovery time (RTO). This file only formats
//! the report, as a table or JSON; `steps` takes the measurements.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use truemirror_terminal::output::{counted, to_json};

use super::canary::StepError;

/// The loss that a failover would have caused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Loss {
    /// Records that the source had accepted and the destination did not have.
    pub records: i64,
    /// The age of the oldest of them.
    pub seconds: f64,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct DrillStep {
    name: &'static str,
    seconds: f64,
    /// Details of a successful step; may be empty.
    result: String,
    /// Why the step failed.
    error: Option<String>,
}

/// The steps and figures of one drill.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct DrillReport {
    mirror: String,
    steps: Vec<DrillStep>,
    /// The largest potential loss while producing to the source. `None` if the drill failed
    /// earlier.
    pub rpo: Option<Loss>,
    /// Seconds from the stop command until the destination accepted a write. `None` if the drill
    /// failed earlier.
    pub rto_seconds: Option<f64>,
}

impl DrillReport {
    pub(super) fn new(mirror: &str) -> Self {
        Self {
            mirror: mirror.to_owned(),
            steps: Vec::new(),
            rpo: None,
            rto_seconds: None,
        }
    }

    pub(super) fn add(
        &mut self,
        name: &'static str,
        took: Duration,
        outcome: &Result<String, StepError>,
    ) {
        self.steps.push(DrillStep {
            name,
            seconds: took.as_secs_f64(),
            result: outcome.clone().unwrap_or_default(),
            error: outcome.as_ref().err().map(|error| error.0.clone()),
        });
    }

    /// True if a step failed.
    pub fn failed(&self) -> bool {
        self.steps.iter().any(|step| step.error.is_some())
    }

    /// The report as indented JSON.
    pub fn json(&self) -> String {
        to_json(self)
    }
}

impl fmt::Display for DrillReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, " {:<42}{:>8}  RESULT", "STEP", "SECONDS")?;
        for step in &self.steps {
            let result = match &step.error {
                None => step.result.clone(),
                Some(error) => format!("FAILED: {error}"),
            };
            let line = format!(" {:<42}{:>8.2}  {result}", step.name, step.seconds);
            writeln!(f, "{}", line.trim_end())?;
        }

        writeln!(f)?;
        match self.rpo {
            Some(Loss { records, seconds }) => writeln!(
                f,
                "RPO  {seconds:.2} s, {} (recovery point: the highest lag while producing)",
                counted(records, "record")
            )?,
            None => writeln!(f, "RPO  unknown")?,
        }
        match self.rto_seconds {
            Some(seconds) => writeln!(
                f,
                "RTO  {seconds:.2} s (recovery time: from the failover to the first write)"
            )?,
            None => writeln!(f, "RTO  unknown")?,
        }

        let outcome = if self.failed() { "FAILED" } else { "passed" };
        write!(f, "\nmirror {}: drill {outcome}", self.mirror)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_that_was_not_measured_is_unknown() {
        let mut report = DrillReport::new("m");
        report.add(
            "one",
            Duration::from_millis(1_234),
            &Ok("5 records".to_owned()),
        );
        assert!(!report.failed());
        report.add(
            "two",
            Duration::ZERO,
            &Err(StepError("no right".to_owned())),
        );
        assert!(report.failed());
        let text = report.to_string();
        for part in [
            "1.23  5 records\n",
            "FAILED: no right\n",
            "RPO  unknown",
            "RTO  unknown",
            "drill FAILED",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        let json: serde_json::Value = serde_json::from_str(&report.json()).unwrap();
        assert_eq!(json["rto_seconds"], serde_json::Value::Null);
        assert_eq!(json["steps"][1]["error"], "no right");
    }
}
