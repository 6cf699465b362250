//! Requests the verdict on readiness, and prints the findings that concern a `switch` or a `stop`.
//! Must not judge a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::failover::source_liveness::VERDICT_WAIT;
use truemirror_domain::reasons::Code;
use truemirror_readiness::{Depth, Finding, Report, Severity};
use truemirror_terminal::selection::Selection;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{DescribeReadinessRequest, MirrorResponse};

use super::server::{OperateError, Server, ServerArgs, ensure_accepted};

/// A switch takes a cluster for dead after this time.
pub(super) const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);

/// A stop goes on without the verdict after this time.
const STOP_VERDICT_TIMEOUT: Duration = VERDICT_WAIT.saturating_mul(2);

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
    let response = match server.call(request).await {
        Err(OperateError::NotOurs { .. }) => return Ok(Report::default()),
        response => response?,
    };

    if response.error_code != ErrorCode::UNSUPPORTED_VERSION {
        ensure_accepted("readiness", response.error_code, response.error_message())?;
    }
    Ok(serde_json::from_slice(&response.report).unwrap_or_default())
}

fn switch_runs(report: &Report, mirror: &str) -> bool {
    let mut verdicts = report.mirrors.iter();
    verdicts.any(|verdict| verdict.mirror == mirror && verdict.has(Code::SwitchRuns))
}

/// The findings about the selected topics of a mirror. Those of its pair are at most tasks, unless
/// their topics have no direction. While a switch runs, all are at most tasks.
fn selected_findings(report: Report, mirror: &str, selection: &Selection) -> Vec<Finding> {
    let mut selected = Vec::new();
    let is_switch_running = switch_runs(&report, mirror);

    for verdict in report.mirrors {
        for mut finding in verdict.findings {
            if finding.is(Code::SwitchRuns) {
                continue;
            }

            let is_own = verdict.mirror == mirror
                || finding.is(Code::Undecided)
                || finding.is(Code::Conflict)
                || finding.is(Code::TopicEnded);
            if is_switch_running || !is_own {
                finding.severity = finding.severity.max(Severity::Task);
            }

            if finding.topics.is_empty()
                || finding.topics.iter().any(|topic| selection.contains(topic))
            {
                selected.push(finding);
            }
        }
    }
    selected
}

/// The verdict on one switch.
pub(super) struct SwitchVerdict {
    pub(super) findings: Vec<Finding>,
    /// The topics that the switch must move.
    pub(super) due: BTreeSet<Arc<str>>,
    /// False if an earlier switch can have moved the clients already.
    pub(super) is_source_active: bool,
    /// The switch of an earlier command runs.
    pub(super) switch_runs: bool,
}

pub(super) async fn of_switch(
    args: &ServerArgs,
    mirror: &str,
    selection: &Selection,
) -> Result<SwitchVerdict, OperateError> {
    let request = Depth::Lag.request(Some(mirror), CLUSTER_TIMEOUT);
    let report = request_report(args, &request, 3 * CLUSTER_TIMEOUT).await?;

    let own = report
        .mirrors
        .iter()
        .find(|verdict| verdict.mirror == mirror)
        .filter(|verdict| verdict.destination.answers == Some(true));
    let topics = own.iter().flat_map(|verdict| &verdict.topics);
    let due: BTreeSet<_> = topics
        .filter(|topic| selection.contains(topic))
        .map(|topic| topic.as_str().into())
        .collect();
    let is_source_active =
        !due.is_empty() && own.is_some_and(|verdict| verdict.source.active_topics > 0);

    let switch_runs = switch_runs(&report, mirror);
    let mut findings = selected_findings(report, mirror, selection);

    // A repeated command must learn that its switch is done.
    if due.is_empty() {
        for finding in &mut findings {
            if finding.is(Code::PathBroken) {
                finding.severity = Severity::Task;
            }
        }
    }

    Ok(SwitchVerdict {
        findings,
        due,
        is_source_active,
        switch_runs,
    })
}

/// The losses of a stop. The stop has its own words for a dead source.
pub(super) async fn of_stop(
    args: &ServerArgs,
    mirror: &str,
    selection: &Selection,
) -> Vec<Finding> {
    let request = DescribeReadinessRequest {
        is_urgent: true,
        ..Depth::Findings.request(Some(mirror), VERDICT_WAIT)
    };

    let response = request_report(args, &request, STOP_VERDICT_TIMEOUT.min(args.timeout)).await;
    match response {
        Ok(report) => {
            let is_loss = |finding: &Finding| {
                finding.is(Code::IncompleteCopy)
                    || finding.is(Code::LateStart)
                    || (finding.severity <= Severity::Wait && !finding.is(Code::ClusterSilent))
            };
            selected_findings(report, mirror, selection)
                .into_iter()
                .filter(is_loss)
                .collect()
        }
        // The stop itself reports these errors.
        Err(OperateError::Unreachable { .. } | OperateError::Config(_)) => Vec::new(),
        Err(error) => vec![Finding::new(
            Severity::Note,
            Code::NotChecked,
            format!("the copies are not checked: {}", error.first_line()),
            "run truemirror status after the stop",
        )],
    }
}

pub(super) fn warnings(findings: &[Finding]) -> String {
    findings
        .iter()
        .flat_map(|finding| ["WARNING: ", &finding.text, "; ", &finding.remedy, "\n"])
        .collect()
}
