//! Fetches a mirror's verdict before a `switch` or a `failover`. Also formats its findings,
//! each with a remedy. The running truemirror process evaluates the clusters; this file does not.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::failover::source_liveness::VERDICT_WAIT;
use truemirror_domain::reasons::Code;
use truemirror_readiness::{
    Depth, FailoverVerdict, Finding, Report, Severity, SourceContact, SwitchVerdict,
};
use truemirror_terminal::selection::Selection;
use truemirror_wire::mirror_rpc::{CheckOperatorRequest, DescribeReadinessRequest};

use super::server::decode_report;
use super::server::{OperateError, Server, ServerArgs};

/// For a switch, a cluster that has not responded within this time counts as down.
pub(crate) const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);

/// After this time, a failover proceeds without the verdict.
const FAILOVER_VERDICT_TIMEOUT: Duration = VERDICT_WAIT.saturating_mul(2);

/// The pause before asking again while a process is still loading the state topic.
const LOADING_PAUSE: Duration = Duration::from_millis(250);

/// Requests the verdicts of a process.
pub(crate) async fn request_report(
    args: &ServerArgs,
    request: &DescribeReadinessRequest,
    timeout: Duration,
) -> Result<Report, OperateError> {
    let listener = args.with_timeout(timeout);
    let response = listener.call("readiness", request).await?;
    decode_report("readiness", args, &response.report)
}

/// A note for a caller who can read, but could not fail over.
pub(crate) async fn missing_role(args: &ServerArgs) -> Option<Finding> {
    let server = Server::connect(args).await.ok()?;
    let response = server.call(&CheckOperatorRequest::default()).await.ok()?;
    response.error_code.ok().err()?;

    let text = format!(
        "you could not switch or fail over through {}\n{}",
        args.server,
        response.error_message.unwrap_or_default()
    );
    let remedy = "get an operator's access before you need it: \
                  docs/reference/security.md#listener-users-and-roles";
    Some(Finding::new(
        Severity::Note,
        Code::RightsMissing,
        text,
        remedy,
    ))
}

/// The verdict for a switch. Waits for a process that has just started, because its verdict blocks
/// the switch until it has loaded its state.
pub(crate) async fn request_switch_verdict(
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

/// How long a failover waits for the verdict.
#[derive(Clone, Copy, Debug)]
pub(crate) enum VerdictUrgency {
    /// Wait only briefly, because clients are waiting for the failover.
    Urgent,
    /// Wait longer: a loss limit depends on the verdict, so a slow cluster must not be mistaken for
    /// one without problems.
    Thorough,
}

pub(crate) async fn request_failover_verdict(
    args: &ServerArgs,
    mirror: &str,
    selection: &Selection,
    urgency: VerdictUrgency,
) -> FailoverVerdict {
    let (request, timeout) = match urgency {
        VerdictUrgency::Urgent => {
            let request = DescribeReadinessRequest {
                is_urgent: true,
                ..Depth::Findings.request(Some(mirror), VERDICT_WAIT)
            };
            (request, FAILOVER_VERDICT_TIMEOUT)
        }
        VerdictUrgency::Thorough => {
            let request = Depth::Findings.request(Some(mirror), FAILOVER_VERDICT_TIMEOUT);
            (request, 3 * CLUSTER_TIMEOUT)
        }
    };

    let response = request_report(args, &request, timeout.min(args.timeout)).await;
    match response {
        Ok(report) => {
            let is_named = |topic: &str| selection.name_set.contains(topic);
            let mut verdict =
                FailoverVerdict::of(report, mirror, |topic| selection.contains(topic), is_named);

            // The finding about subscribers can be a minute old, and the operator may have stopped
            // them since. The server reads the groups again for the topics that a failover names.
            if verdict.contact == SourceContact::Reachable && !selection.has_patterns() {
                verdict.losses.retain(|finding| {
                    !finding.is(Code::DeletedTopicInUse) || finding.blocks_switch()
                });
            }
            verdict
        }
        // The failover request that follows will hit the same errors and report them.
        Err(
            error @ (OperateError::Unreachable { .. }
            | OperateError::NoCredentials(_)
            | OperateError::OlderVersion(_)
            | OperateError::Config(_)),
        ) => FailoverVerdict {
            uncertainty: Some(error.first_line()),
            ..FailoverVerdict::default()
        },
        Err(error) => {
            let text = format!(
                "the mirrored topics could not be checked: {}",
                error.first_line()
            );
            let remedy = "check them afterwards: truemirror status";
            FailoverVerdict {
                losses: vec![Finding::new(
                    Severity::Note,
                    Code::NotChecked,
                    &text,
                    remedy,
                )],
                uncertainty: Some(text),
                ..FailoverVerdict::default()
            }
        }
    }
}

pub(crate) fn warnings(findings: &[Finding]) -> String {
    labelled("WARNING: ", &without_deletion_advice(findings))
}

/// By the time the operator follows such advice, the switch or failover has completed, and the
/// deletion would hit the cluster that the applications now use.
pub(crate) fn without_deletion_advice(findings: &[Finding]) -> Vec<Finding> {
    let mut findings = findings.to_vec();
    for finding in findings.iter_mut().filter(|one| one.advises_deletion) {
        "for the next step, run: truemirror status".clone_into(&mut finding.remedy);
    }
    findings
}

/// Formats findings as warnings, except for those with the severity `Note`. These keep their NOTE
/// label from `status`, so that an ordinary switch prints no warning.
pub(crate) fn warnings_and_notes(findings: Vec<Finding>) -> String {
    let is_note = |finding: &Finding| finding.severity == Severity::Note;
    let (notes, others): (Vec<_>, Vec<_>) = findings.into_iter().partition(is_note);
    warnings(&others) + &labelled("NOTE: ", &notes)
}

/// Formats each finding with the label as a prefix, and indents its remaining lines.
pub(crate) fn labelled(label: &str, findings: &[Finding]) -> String {
    findings
        .iter()
        .flat_map(|finding| {
            let remedy = format!("to do: {}", finding.remedy);
            let lines = finding.text.lines().chain(remedy.lines());
            [label.to_owned(), Vec::from_iter(lines).join("\n  ") + "\n"]
        })
        .collect()
}
