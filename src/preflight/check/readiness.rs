//! The part of `truemirror check` that includes the findings of the verdict. `truemirror status`
//! shows it too, and `readiness` computes it. This file also reports the state of a pair, and
//! whether the listeners of running processes are reachable.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;
use truemirror_coordinator::Pairing;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::reasons::Code;
use truemirror_domain::reasons::rules::InCheck;
use truemirror_readiness::{Depth, Finding, Inspector, Measured, Process, Severity};

use super::report::{CheckReport, CheckResult, some};
use crate::survey::MirrorClusters;

const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    pairing: Option<Arc<Pairing>>,
    measured: &Measured,
    report: &mut CheckReport,
) {
    let config = clusters.config;
    let mirror = clusters.mirror;
    let is_one_file = config.other_site.is_some();
    let is_new = clusters
        .states
        .mirror(&mirror.name.as_str().into())
        .is_none();

    // If the other site's state cannot be read, the usual cause is a missing permission on its
    // state topic, so the remedy is a grant.
    let is_unreadable = pairing
        .as_ref()
        .is_some_and(|pairing| pairing.link() == Link::Unreadable);
    let reader = &clusters.source.tools;

    if let Some(pairing) = &pairing {
        match pairing.names.fault(pairing.link()) {
            None => report.ok(
                "pair",
                format!("the reverse mirror is {}", pairing.names.pair),
            ),
            Some((found, remedy)) if is_unreadable => {
                report.fail("pair", found, remedy).brief.grantee = reader.grantee();
            }
            Some((found, _)) if is_new && is_one_file => report.ok("pair", found),
            Some((found, remedy)) => {
                report.warn("pair", found, remedy);
            }
        }
    }

    let inspector = Inspector::new(
        config,
        mirror,
        clusters.clients(),
        clusters.states,
        clusters.upstream,
        pairing,
    );
    let verdicts = inspector.inspect(Depth::Findings, TIMEOUT, measured).await;

    for verdict in verdicts {
        // If one configuration file covers both sites, the other direction is checked separately.
        if is_one_file && !verdict.is_local {
            continue;
        }

        for mut finding in verdict.findings {
            let mut result = row_result(&finding, mirror.pair.is_some(), is_new);

            // The finding that ACL sync has failed comes from the running daemon and can be
            // outdated. It becomes a FAIL if `check` has just found the same failure itself.
            let lacks_acls = finding.is(Code::SyncFailed) && !finding.topics.is_empty();
            if lacks_acls && verdict.is_local && measured.has_failed_acl_sync {
                finding.text += &format!(". This blocks the switch of {}", some(&finding.topics));
                result = Some(CheckResult::Fail);
            }

            if is_unreadable && finding.is(Code::StatesUnread) && finding.severity == Severity::Note
            {
                finding = finding.granted_by(reader);
            }

            if let Some(result) = result {
                report
                    .add("readiness", result, finding)
                    .label
                    .clone_from(&verdict.mirror);
            }
        }

        let processes = verdict.processes.unwrap_or_default();
        if verdict.is_local && processes.len() > 1 {
            check_listeners(&processes, report).await;
        }
    }
}

/// The result of the row for a finding; `None` if it gets no row. `is_new` means that the mirror is
/// not in the state topic yet.
fn row_result(finding: &Finding, is_pair: bool, is_new: bool) -> Option<CheckResult> {
    match finding.rules().in_check {
        InCheck::NoRow => None,
        InCheck::WarnsOfNote => (finding.severity == Severity::Note).then_some(CheckResult::Warn),
        InCheck::WarnsOfStartedPair => (is_pair && !is_new).then_some(CheckResult::Warn),
        InCheck::FailsOnBlockerOfPair if is_pair && finding.is_blocker() => Some(CheckResult::Fail),
        InCheck::FailsOnBlocker if finding.is_blocker() => Some(CheckResult::Fail),
        InCheck::Fails => Some(CheckResult::Fail),
        InCheck::Warns | InCheck::FailsOnBlockerOfPair | InCheck::FailsOnBlocker => {
            Some(CheckResult::Warn)
        }
    }
}

/// Warns about each process whose listener this host cannot reach.
async fn check_listeners(processes: &[Process], report: &mut CheckReport) {
    let reached = join_all(processes.iter().map(is_reachable)).await;
    // If none is reachable, this host is probably just outside the site.
    if !reached.contains(&true) {
        return;
    }

    for (Process { id, listener, .. }, is_reached) in processes.iter().zip(reached) {
        if !is_reached {
            let found = format!("this host cannot reach process {id} at {listener}");
            report
                .warn(
                    "listener",
                    found,
                    "open this port between all truemirror hosts",
                )
                .about(listener);
        }
    }
}

async fn is_reachable(process: &Process) -> bool {
    let connected = timeout(TIMEOUT, TcpStream::connect(&process.listener)).await;
    matches!(connected, Ok(Ok(_)))
}
