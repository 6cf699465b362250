//! `truemirror status`: shows on one screen which cluster is active, whether a switch is ready, and
//! what needs attention. The verdicts come from a running process, or directly from the clusters if
//! no process responds. This file only presents them and chooses the exit code.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use truemirror_domain::reasons::Code;
use truemirror_preflight::survey;
use truemirror_readiness::{Depth, Finding, Report, Severity, Verdict, cut_off_process};
use truemirror_terminal::output::to_json;

use super::commit_age;
use super::roles::finished;
use super::roles::shares;
use super::roles::{both_active, direction};
use crate::exit;
use crate::operate::arguments::StatusArgs;
use crate::operate::connection::findings::{missing_role, request_report};
use crate::operate::connection::server::{OperateError, ServerArgs};
use crate::operate::output::console::print;
use crate::operate::output::paragraphs::findings_text;
use crate::operate::output::watch::watch;
use crate::operate::routing::dead_process;
use crate::operate::routing::route::{Route, SEARCH_TIMEOUT};

/// The status is shortened to this many lines.
const SCREEN_LINES: usize = 30;

/// A cluster that takes longer than this counts as unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct Status {
    /// A switch would work now.
    ready: bool,
    /// The clusters that clients use.
    active: BTreeSet<String>,
    /// Why the status does not come from a process.
    process_error: Option<String>,
    mirrors: Vec<Verdict>,
}

/// Prints the status, and returns the exit code.
pub(crate) async fn status(args: &StatusArgs) -> Result<u8, OperateError> {
    let route = Route::new(&args.server, &args.route)?;
    if args.watch {
        watch(async || Ok(read(args, &route).await?.text())).await?;
        return Ok(exit::DONE);
    }

    let status = read(args, &route).await?;
    let text = if args.json {
        to_json(&status) + "\n"
    } else {
        status.text()
    };
    print(&text)?;
    Ok(status.exit_code())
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
        verdicts.retain(|verdict| is_in_pair_of(verdict, name));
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

/// True if `verdict` is about `mirror` or about the mirror in the opposite direction.
fn is_in_pair_of(verdict: &Verdict, mirror: &str) -> bool {
    verdict.mirror == mirror || verdict.pair.as_deref() == Some(mirror)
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

/// The report of one process, completed with the facts that only other processes have.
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

    let leading = verdicts.iter_mut().filter(|verdict| verdict.leads());
    join_all(leading.map(|verdict| commit_age::add(verdict, listener))).await;
    Ok(report)
}

impl Status {
    fn new(mut mirrors: Vec<Verdict>, process_error: Option<String>) -> Self {
        mirrors.sort_by(|left, right| left.mirror.cmp(&right.mirror));

        let ready = mirrors
            .iter()
            .filter(|verdict| verdict.leads() || verdict.has(Code::OtherSourceCluster))
            .all(Verdict::is_ready);
        let active = mirrors
            .iter()
            .flat_map(|verdict| {
                let clusters = [&verdict.source, &verdict.destination].into_iter();
                clusters.filter(|cluster| {
                    cluster.active_topics > 0
                        || (cluster.finished_topics > 0 && verdict.has_only_finished())
                })
            })
            .map(|cluster| cluster.name.clone())
            .collect();

        Self {
            ready,
            active,
            process_error,
            mirrors,
        }
    }

    /// The findings of all mirrors, most severe first.
    fn findings(&self) -> Vec<&Finding> {
        let mut findings: Vec<_> = self
            .mirrors
            .iter()
            .flat_map(|verdict| {
                let findings = verdict.findings.iter();
                findings.filter(move |finding| !follows_from_failure(finding, verdict))
            })
            .collect();
        findings.sort_by_key(|finding| finding.severity);
        findings
    }

    fn exit_code(&self) -> u8 {
        let is_task = |finding: &&Finding| finding.severity <= Severity::ActionNeeded;
        if !self.ready {
            exit::FAILED
        } else if self.findings().iter().any(is_task) {
            exit::ACTION_NEEDED
        } else {
            exit::DONE
        }
    }

    fn text(&self) -> String {
        let mut parts = Vec::new();
        if let Some(error) = &self.process_error {
            parts.push(format!(
                "{error}\nThis status was read directly from the state topics."
            ));
        }

        let conflict = self
            .mirrors
            .iter()
            .find(|verdict| verdict.has(Code::Conflict));
        parts.extend(conflict.map(both_active));
        let settled = self
            .mirrors
            .iter()
            .filter(|verdict| conflict.is_none_or(|other| !is_in_pair_of(verdict, &other.mirror)));
        parts.extend(
            settled
                .clone()
                .filter(|verdict| verdict.is_local)
                .filter_map(shares),
        );
        parts.extend(
            settled
                .filter(|verdict| verdict.leads() || verdict.pair.is_none())
                .filter(|verdict| !verdict.has_only_finished())
                .map(direction),
        );
        parts.extend(
            self.mirrors
                .iter()
                .filter(|verdict| verdict.is_local)
                .filter_map(finished),
        );

        let summary = parts.join("\n\n");
        let room = SCREEN_LINES.saturating_sub(summary.lines().count() + 1);
        parts.push(findings_text(&self.findings(), room));
        parts.join("\n\n") + "\n"
    }
}

/// Whether `finding` reports an incomplete initial sync that other findings already explain,
/// because each of its topics has a finding about a failed partition. Such a finding is not shown.
fn follows_from_failure(finding: &Finding, verdict: &Verdict) -> bool {
    let is_failed = |topic: &String| {
        let mut findings = verdict.findings.iter();
        findings.any(|other| other.is(Code::PartitionFailed) && other.topics.contains(topic))
    };
    finding.is(Code::FirstCopy) && finding.topics.iter().all(is_failed)
}

#[cfg(test)]
mod tests {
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
            let text = status.text();
            assert_eq!(status.exit_code(), code);
            assert!(
                text.contains(words) && text.lines().count() <= SCREEN_LINES,
                "{text}"
            );
        }
    }
}
