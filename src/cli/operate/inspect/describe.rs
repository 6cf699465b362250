//! `truemirror describe`: collects the state of every mirrored partition from the running
//! processes. In a pair, the other site may be the one that is currently mirroring, and then its
//! processes are asked too. `show` formats the output.

use truemirror_readiness::{Depth, Verdict};
use truemirror_terminal::selection::Selection;
use truemirror_wire::error_code::ErrorCode;

use super::applications;
use crate::operate::arguments::DescribeFlags;
use crate::operate::connection::findings::request_report;
use crate::operate::connection::members::{MergedDescriptions, find_mirror, gather};
use crate::operate::connection::server::{OperateError, ServerArgs, ensure_accepted};
use crate::operate::output::console::{eprint, print};
use crate::operate::output::watch::watch;
use crate::operate::output::{json, show};
use crate::operate::routing::route::member_listeners;
use crate::operate::routing::route::{SEARCH_TIMEOUT, first_responder, runs_mirror};

/// Prints the partitions, with `--watch` until interrupted.
///
/// # Errors
/// See [`OperateError`].
pub async fn describe(listener: &ServerArgs, flags: &DescribeFlags) -> Result<bool, OperateError> {
    if flags.watch {
        watch(async || Box::pin(description(listener, flags)).await).await?;
    } else {
        print(&Box::pin(description(listener, flags)).await?)?;
    }
    Ok(true)
}

async fn description(listener: &ServerArgs, flags: &DescribeFlags) -> Result<String, OperateError> {
    if flags.groups {
        return applications::description(listener, flags).await;
    }

    let mirror = flags.mirror.as_deref();
    let mut gathered = gather(listener, mirror).await?;
    // A process knows no topic until it has loaded the state topic. A script would take its empty
    // list as proof that no partition is FAILED, or still STOPPING.
    if flags.json && gathered.mirrors.iter().all(|one| one.topics.is_empty()) {
        let request = Depth::Names.request(mirror, SEARCH_TIMEOUT);
        let report = request_report(listener, &request, listener.timeout).await?;
        if report.is_loading {
            ensure_accepted("describe", ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, None)?;
        }
        gathered = gather(listener, mirror).await?;
    }
    if let Some(mirror) = mirror {
        find_mirror(&gathered.mirrors, mirror)?;
    }

    let selection = Selection::from_lists_or_all(&flags.topics);
    let is_selected = |topic: &str| selection.contains(topic);
    if flags.json {
        for unresponsive in &gathered.unresponsive {
            // Standard output has only JSON.
            eprint(&show::unresponsive_line(unresponsive)).ok();
        }
        let rows = show::rows(&gathered, flags.failed, is_selected);
        return Ok(json::partitions(&rows));
    }

    let verdicts = request_verdicts(listener, mirror, &gathered).await;
    let mut elsewhere = String::new();
    for verdict in &verdicts {
        let copies_at_other_site = !verdict.is_local && verdict.leads();
        if mirror.is_none() && copies_at_other_site {
            match gather_at_other_site(listener, verdict).await {
                Some(other) => {
                    gathered.mirrors.extend(other.mirrors);
                    gathered.unresponsive.extend(other.unresponsive);
                }
                None => elsewhere.push_str(&unreachable_site_line(verdict)),
            }
        }
    }
    gathered
        .mirrors
        .sort_by(|left, right| left.mirror_name.cmp(&right.mirror_name));

    let description = show::Description {
        gathered: &gathered,
        rows: &show::rows(&gathered, flags.failed, is_selected),
        verdicts: &verdicts,
        flags,
        elsewhere: &elsewhere,
    };
    Ok(description.text())
}

/// Requests the verdict of each mirror; empty if the process provides none. The process queries the
/// clusters only if that is needed to find the other site's processes, or to check whether a rescue
/// topic still exists.
async fn request_verdicts(
    listener: &ServerArgs,
    mirror: Option<&str>,
    gathered: &MergedDescriptions,
) -> Vec<Verdict> {
    let verdicts_at = async |depth: Depth| {
        let request = depth.request(mirror, SEARCH_TIMEOUT);
        let report = request_report(listener, &request, 3 * SEARCH_TIMEOUT).await;
        report.unwrap_or_default().mirrors
    };
    let verdicts = verdicts_at(Depth::Names).await;

    let mut topics = gathered.mirrors.iter().flat_map(|mirror| &mirror.topics);
    let has_other_site = mirror.is_none() && verdicts.iter().any(|one| one.pair.is_some());
    if has_other_site || topics.any(|topic| topic.rescue_topic.is_some()) {
        return verdicts_at(Depth::Contact).await;
    }
    verdicts
}

async fn gather_at_other_site(
    listener: &ServerArgs,
    verdict: &Verdict,
) -> Option<MergedDescriptions> {
    let mirror = &verdict.mirror;
    let listeners = member_listeners(verdict, listener);
    let responder = first_responder(listeners, |report| runs_mirror(report, mirror)).await?;
    gather(&responder.listener, Some(mirror)).await.ok()
}

/// The line that is printed instead of the other site's partitions if they cannot be fetched.
fn unreachable_site_line(verdict: &Verdict) -> String {
    let from = &verdict.source.name;
    let to = &verdict.destination.name;
    let cause = match verdict.processes.as_deref() {
        _ if verdict.destination.answers == Some(false) => {
            format!("{to} is unreachable. For details, run: truemirror status")
        }
        Some([]) => {
            format!("truemirror is not running at {to}. For details, run: truemirror status")
        }
        Some(_) | None => {
            format!("this host cannot reach a process at {to}. Run there: truemirror describe")
        }
    };
    format!("Mirroring from {from} to {to} is not shown: {cause}\n")
}
