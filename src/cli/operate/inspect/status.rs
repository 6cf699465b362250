//! `truemirror status`: shows on one screen which cluster is active, whether a switch is ready, and
//! what needs attention. The verdicts come from a running process, or directly from the clusters if
//! no process responds. This file only presents them and chooses the exit code.

use std::time::Duration;

use truemirror_host::wall_clock_ms;
use truemirror_preflight::survey;
use truemirror_readiness::{Depth, Finding, Report, Status, Verdict, cut_off_process};
use truemirror_terminal::output::to_json;

use crate::exit;
use crate::operate::arguments::StatusArgs;
use crate::operate::connection::findings::{missing_role, request_report};
use crate::operate::connection::server::{OperateError, ServerArgs};
use crate::operate::output::console::print;
use crate::operate::output::layout::labelled;
use crate::operate::output::paragraphs::findings_text;
use crate::operate::output::watch::watch;
use crate::operate::routing::dead_process;
use crate::operate::routing::route::{Route, SEARCH_TIMEOUT};

/// The status is shortened to this many lines.
const SCREEN_LINES: usize = 30;

/// A cluster that takes longer than this counts as unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Prints the status, and returns the exit code.
pub(crate) async fn status(args: &StatusArgs) -> Result<u8, OperateError> {
    let route = Route::new(&args.server, &args.route)?;
    if args.watch {
        watch(async || Ok(text(&read(args, &route).await?))).await?;
        return Ok(exit::DONE);
    }

    let status = read(args, &route).await?;
    let text = if args.json {
        to_json(&status) + "\n"
    } else {
        text(&status)
    };
    print(&text)?;
    Ok(exit_code(&status))
}

async fn read(args: &StatusArgs, route: &Route) -> Result<Status, OperateError> {
    let from_process = Box::pin(verdicts_of_process(args, route)).await;
    let (mut verdicts, process_error) = match (from_process, &route.config) {
        (Ok(verdicts), _) => (verdicts, None),
        (Err(error), Some(config)) => {
            let verdicts = survey::verdicts::of_file(config, Depth::Lag, SEARCH_TIMEOUT).await;
            (verdicts, Some(error.first_line()))
        }
        (Err(error), None) => return Err(error),
    };

    if let Some(name) = &args.mirror {
        verdicts.retain(|verdict| verdict.is_in_pair_of(name));
    }
    if verdicts.is_empty() {
        return Err(OperateError::no_such_mirror());
    }

    if let Some(verdict) = verdicts.first_mut() {
        verdict.findings.extend(route.faulty_file());
    }
    if let Some(config) = &route.config {
        for verdict in &mut verdicts {
            let has_responded = verdict.is_local && process_error.is_none();
            if verdict.leads() && !has_responded {
                let finding = dead_process::find(verdict, config, &args.server).await;
                verdict.findings.extend(finding);
            }
        }
    }
    Ok(Status::new(verdicts, process_error))
}

async fn verdicts_of_process(
    args: &StatusArgs,
    route: &Route,
) -> Result<Vec<Verdict>, OperateError> {
    let nearest = route.nearest().await?;
    let listener = &nearest.listener;

    // A process that has read its state asks the others itself about a cluster that it cannot reach.
    let report = Box::pin(report_of(args, listener)).await?;
    let mut verdicts = report.mirrors.iter();
    let lacks_destination = |verdict: &&Verdict| {
        verdict.is_local && verdict.pair.is_some() && verdict.destination.answers == Some(false)
    };
    if report.is_loading
        && let Some(own) = verdicts.find(lacks_destination)
        && let Some(other) = route.better_connected(listener, &report, &own.mirror).await
    {
        let mut verdicts = Box::pin(report_of(args, &other.listener)).await?.mirrors;
        for verdict in verdicts.iter_mut().filter(|one| one.mirror == own.mirror) {
            let finding = cut_off_process(&listener.server, &own.destination.name);
            verdict.findings.push(finding);
        }
        return Ok(verdicts);
    }
    Ok(report.mirrors)
}

/// The report of one process, with a note if it would not accept a failover from this caller.
async fn report_of(args: &StatusArgs, listener: &ServerArgs) -> Result<Report, OperateError> {
    let request = Depth::Lag.request(args.mirror.as_deref(), STATUS_TIMEOUT);
    let (report, missing_role) = tokio::join!(
        request_report(listener, &request, listener.timeout),
        missing_role(listener)
    );
    let mut report = report?;
    let verdicts = &mut report.mirrors;
    if let Some(verdict) = verdicts.iter_mut().max_by_key(|verdict| verdict.leads()) {
        verdict.findings.extend(missing_role);
    }
    Ok(report)
}

fn exit_code(status: &Status) -> u8 {
    if !status.ready {
        exit::FAILED
    } else if status.findings().into_iter().any(Finding::needs_attention) {
        exit::ACTION_NEEDED
    } else {
        exit::DONE
    }
}

fn text(status: &Status) -> String {
    let mut parts = Vec::new();
    if let Some(error) = &status.process_error {
        parts.push(format!(
            "{error}\nThis status was read directly from the state topics."
        ));
    }
    for rows in status.sections(wall_clock_ms()) {
        let lines = rows.iter().map(|row| labelled(row.label, &row.text));
        parts.push(Vec::from_iter(lines).join("\n"));
    }

    let summary = parts.join("\n\n");
    let room = SCREEN_LINES.saturating_sub(summary.lines().count() + 1);
    parts.push(findings_text(&status.findings(), room));
    parts.join("\n\n") + "\n"
}

#[cfg(test)]
mod tests {
    use truemirror_domain::reasons::Code;
    use truemirror_readiness::Severity;

    use super::*;

    #[test]
    fn the_worst_finding_sets_the_exit_code_and_the_output_fits_on_one_screen() {
        for (severity, code, words) in [
            (Severity::Note, 0, "ready: truemirror switch"),
            (Severity::ActionNeeded, 4, "ready: truemirror switch"),
            (Severity::Wait, 1, "not ready yet"),
            (Severity::Blocker, 1, "blocked"),
        ] {
            let findings = vec![Finding::new(severity, Code::RescueTopic, "text", "remedy"); 2_000];
            let status = Status::new(
                vec![Verdict {
                    is_local: true,
                    findings,
                    ..Verdict::default()
                }],
                Some("no process".to_owned()),
            );
            let text = text(&status);
            assert_eq!(exit_code(&status), code);
            assert!(
                text.contains(words) && text.lines().count() <= SCREEN_LINES,
                "{text}"
            );
        }
    }
}
