//! Requests the verdict on readiness, and prints the findings that concern a `switch` or a `stop`.
//! Must not judge a cluster.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::failover::source_liveness::VERDICT_WAIT;
use truemirror_domain::reasons::Code;
use truemirror_readiness::{Depth, Finding, Report, Severity, StopVerdict, SwitchVerdict};
use truemirror_terminal::selection::Selection;
use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

use super::server::decode_report;
use super::server::{OperateError, Server, ServerArgs};

/// A switch takes a cluster for dead after this time.
pub(super) const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);

/// A stop goes on without the verdict after this time.
const STOP_VERDICT_TIMEOUT: Duration = VERDICT_WAIT.saturating_mul(2);

/// The pause before a process that reads the state topic is asked again.
const LOADING_PAUSE: Duration = Duration::from_millis(250);

/// The report of a process; empty if it has an older version.
pub(super) async fn request_report(
    args: &ServerArgs,
    request: &DescribeReadinessRequest,
    timeout: Duration,
) -> Result<Report, OperateError> {
    let listener = ServerArgs {
        timeout,
        ..args.clone()
    };
    let server = Server::connect(&listener).await?;
    let Some(response) = server.call_if_known("readiness", request).await? else {
        return Ok(Report::default());
    };

    decode_report("readiness", args, &response.report)
}

/// Waits for a process that has just started, because its verdict is an obstacle until then.
pub(super) async fn of_switch(
    args: &ServerArgs,
    mirror: &str,
    selection: &Selection,
) -> Result<SwitchVerdict, OperateError> {
    let request = Depth::Switch.request(Some(mirror), CLUSTER_TIMEOUT);
    let deadline = Instant::now() + CLUSTER_TIMEOUT;
    loop {
        let report = request_report(args, &request, 3 * CLUSTER_TIMEOUT).await?;
        if !report.is_loading || Instant::now() >= deadline {
            return Ok(SwitchVerdict::of(report, mirror, |topic| {
                selection.contains(topic)
            }));
        }
        sleep(LOADING_PAUSE).await;
    }
}

/// How long a stop waits for the verdict.
#[derive(Clone, Copy, Debug)]
pub(super) enum Haste {
    /// Clients wait for the stop.
    Urgent,
    /// A limit depends on the verdict, so a slow cluster must not pass for one without findings.
    Thorough,
}

pub(super) async fn of_stop(
    args: &ServerArgs,
    mirror: &str,
    selection: &Selection,
    haste: Haste,
) -> StopVerdict {
    let (request, timeout) = match haste {
        Haste::Urgent => {
            let request = DescribeReadinessRequest {
                is_urgent: true,
                ..Depth::Findings.request(Some(mirror), VERDICT_WAIT)
            };
            (request, STOP_VERDICT_TIMEOUT)
        }
        Haste::Thorough => {
            let request = Depth::Findings.request(Some(mirror), STOP_VERDICT_TIMEOUT);
            (request, 3 * CLUSTER_TIMEOUT)
        }
    };

    let response = request_report(args, &request, timeout.min(args.timeout)).await;
    match response {
        Ok(report) => StopVerdict::of(report, mirror, |topic| selection.contains(topic)),
        // The stop itself reports these errors.
        Err(error @ (OperateError::Unreachable { .. } | OperateError::Config(_))) => StopVerdict {
            doubt: Some(error.first_line()),
            ..StopVerdict::default()
        },
        Err(error) => {
            let text = format!(
                "the mirrored topics could not be checked: {}",
                error.first_line()
            );
            let remedy = "check them afterwards: truemirror status";
            StopVerdict {
                losses: vec![Finding::new(
                    Severity::Note,
                    Code::NotChecked,
                    &text,
                    remedy,
                )],
                doubt: Some(text),
                ..StopVerdict::default()
            }
        }
    }
}

pub(super) fn warnings(findings: &[Finding]) -> String {
    // After the move, a deletion would hit the cluster of the applications.
    let mut findings = findings.to_vec();
    for finding in findings.iter_mut().filter(|one| one.advises_deletion) {
        "for the next step, run: truemirror status".clone_into(&mut finding.remedy);
    }

    labelled("WARNING: ", &findings)
}

/// A note keeps the label that it has in `status`, so that an ordinary switch shows no warning.
pub(super) fn warnings_and_notes(findings: Vec<Finding>) -> String {
    let is_note = |finding: &Finding| finding.severity == Severity::Note;
    let (notes, others): (Vec<_>, Vec<_>) = findings.into_iter().partition(is_note);
    warnings(&others) + &labelled("NOTE: ", &notes)
}

/// Each finding after the label, with its further lines indented.
pub(super) fn labelled(label: &str, findings: &[Finding]) -> String {
    findings
        .iter()
        .flat_map(|finding| {
            let remedy = format!("to do: {}", finding.remedy);
            let lines = finding.text.lines().chain(remedy.lines());
            [label.to_owned(), Vec::from_iter(lines).join("\n  ") + "\n"]
        })
        .collect()
}
