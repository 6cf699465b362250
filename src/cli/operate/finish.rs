//! `truemirror finish`: ends mirroring permanently, typically after a migration. It prints any
//! warnings and blockers, asks for confirmation, waits until both sites have completed, and lists
//! what is left to clean up. The running truemirror process does the checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};
use truemirror_domain::names::abridged;
use truemirror_readiness::finish::FinishReport;
use truemirror_terminal::output::counted;
use truemirror_terminal::selection::Selection;
use truemirror_wire::mirror_rpc::FinishMirrorRequest;

use super::arguments::FinishFlags;
use super::connection::findings;
use super::connection::server::{OperateError, decode_report};
use super::output::consent::Consent;
use super::output::console::{Output, eprint};
use super::output::summary::{CommandSummary, Outcome, PhaseTime};
use super::routing::target::Target;

const NAMED_TOPICS: usize = 20;
const POLL_PAUSE: Duration = Duration::from_secs(1);

/// The fields of `finish --json` that `switch` does not have.
#[derive(Debug, Default, Serialize)]
pub(crate) struct FinishDetails {
    /// The selected topics, by the cluster that stays active.
    active: BTreeMap<String, Vec<String>>,
    /// `None` until the wait for the sites has ended.
    pending_sites: Option<Vec<String>>,
    /// `None` until all sites have completed the command.
    cleanup_script: Option<String>,
}

/// Runs the command. It succeeds if mirroring of the topics has ended permanently, or if a dry run
/// finds no blocker.
pub(crate) async fn finish(
    target: &Target,
    flags: &FinishFlags,
    summary: &mut CommandSummary<FinishDetails>,
) -> Result<Outcome, OperateError> {
    summary.mirror = Some(target.mirror.clone());
    let output = Output::from_json_flag(flags.json);
    let selection = Selection::of(&flags.topics);
    let preview = FinishMirrorRequest {
        mirror_name: target.mirror.as_str().into(),
        names: selection.names.clone(),
        patterns: selection.patterns.texts().map(Arc::from).collect(),
        dry_run: true,
        is_forwarded: false,
    };

    let report = timed("check", &mut summary.phases, send(target, &preview)).await?;
    summary.set_findings(&[&report.blockers[..], &report.warnings[..]].concat());
    summary.details.active.clone_from(&report.active);

    eprint(&findings::warnings(&report.warnings))?;
    if let Some(first) = report.blockers.first() {
        if let Some(invocation) = &target.server.invocation {
            invocation.note_refusal(&first.text);
        }
        let blockers = findings::labelled("cannot finish: ", &report.blockers);
        summary.explain_failure(&(blockers + "Nothing was changed.\n"))?;
        return Ok(Outcome::Blocked);
    }
    if report.active.is_empty() && selection.has_patterns() {
        return Err(OperateError::no_topic(&target.mirror, &selection));
    }

    for (cluster, topics) in &report.active {
        let count = counted(topics.len(), "topic");
        output.say(&format!(
            "{cluster} stays active for {count}: {}\n",
            abridged(topics, NAMED_TOPICS)
        ))?;
    }
    if !report.is_recorded {
        if flags.dry_run {
            let result = if report.warnings.is_empty() {
                "Ready to finish"
            } else {
                "Review the warnings before you finish"
            };
            output.say(&format!("{result} (dry run, nothing was changed).\n"))?;
            return Ok(Outcome::Ready);
        }

        Consent::unless(flags.yes)
            .obtain("stop mirroring them permanently")
            .await?;
        let request = FinishMirrorRequest {
            dry_run: false,
            ..preview.clone()
        };
        timed("record", &mut summary.phases, send(target, &request)).await?;
    }

    let waiting = wait_for_sites(target, &preview);
    let last = timed("wait-for-sites", &mut summary.phases, waiting).await?;
    summary.details.pending_sites = Some(last.pending_sites.clone());
    if !is_complete(&last) {
        summary.explain_failure(&format!(
            "The command is recorded, but has not completed at {}. Keep truemirror running \
             there, and run the command again.\n",
            last.pending_sites.join(" and ")
        ))?;
        return Ok(Outcome::Incomplete);
    }

    output.say(&format!(
        "Finished: truemirror no longer mirrors or manages these topics.\n\n{}",
        last.leftovers
    ))?;
    summary.details.cleanup_script = Some(last.leftovers);
    Ok(if report.is_recorded {
        Outcome::AlreadyDone
    } else {
        Outcome::Done
    })
}

/// Runs a phase and adds its time to `phases`, even if it fails.
async fn timed<T>(
    name: &'static str,
    phases: &mut Vec<PhaseTime>,
    phase: impl Future<Output = T>,
) -> T {
    let began_at = Instant::now();
    let result = Box::pin(phase).await;
    phases.push(PhaseTime::new(name, began_at.elapsed()));
    result
}

fn is_complete(report: &FinishReport) -> bool {
    report.is_recorded && report.pending_sites.is_empty()
}

/// Waits until each site has completed the command or the timeout expires. Returns the last report.
async fn wait_for_sites(
    target: &Target,
    preview: &FinishMirrorRequest,
) -> Result<FinishReport, OperateError> {
    let began_at = Instant::now();
    loop {
        let report = send(target, preview).await?;
        if is_complete(&report) || began_at.elapsed() >= target.server.timeout {
            return Ok(report);
        }
        sleep(POLL_PAUSE).await;
    }
}

async fn send(
    target: &Target,
    request: &FinishMirrorRequest,
) -> Result<FinishReport, OperateError> {
    let response = target.server.call("finish", request).await?;
    decode_report("finish", &target.server, &response.report)
}
