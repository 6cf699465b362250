//! The rows of the verdict on readiness, of the pair, and of the listeners of running processes.
//! Must not judge: `readiness` does.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;
use truemirror_config::Config;
use truemirror_coordinator::Pairing;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::reasons::Code;
use truemirror_readiness::{Depth, Inspector, Process, Severity};

use super::report::CheckReport;
use crate::survey::Pair;

const PATIENCE: Duration = Duration::from_secs(5);

pub(super) async fn check(
    config: &Config,
    pair: &Pair<'_>,
    pairing: Option<Arc<Pairing>>,
    report: &mut CheckReport,
) {
    let mirror = pair.mirror;
    let is_one_file = config.other_site.is_some();
    let is_new = pair.states.mirror(&mirror.name.as_str().into()).is_none();
    if let Some(pairing) = &pairing {
        match pairing.names.fault(pairing.link()) {
            None => report.ok("pair", &mirror.name, pairing.status().summary),
            Some((found, remedy)) if pairing.link() == Link::Unreadable => {
                report.fail("pair", &mirror.name, found, remedy)
            }
            Some((found, _)) if is_new && is_one_file => report.ok("pair", &mirror.name, found),
            Some((found, remedy)) => report.warn("pair", &mirror.name, found, remedy),
        }
    }
    let inspector = Inspector::new(
        config,
        mirror,
        [&pair.source.cluster, &pair.destination.cluster],
        (pair.states, pair.upstream),
        pairing,
    );
    // With one file, the other direction gets its own rows.
    for verdict in inspector
        .inspect(Depth::Findings, PATIENCE)
        .await
        .into_iter()
        .filter(|one| one.is_local || !is_one_file)
    {
        for finding in verdict.findings {
            let is = |codes: &[Code]| codes.iter().any(|code| finding.is(*code));
            let row = match finding.severity {
                Severity::Obstacle | Severity::Task if is(&[Code::PairBroken]) => continue,
                // An operator checks before the start of a process.
                _ if is(&[Code::NotCopied])
                    || (is(&[Code::NoProcess]) && (is_new || mirror.pair.is_none())) =>
                {
                    continue;
                }
                _ if is(&[Code::OtherSourceCluster, Code::PrefixChanged]) => CheckReport::fail,
                Severity::Obstacle
                    if mirror.pair.is_some()
                        && is(&[
                            Code::Undecided,
                            Code::Conflict,
                            Code::RightsMissing,
                            Code::PathBroken,
                        ]) =>
                {
                    CheckReport::fail
                }
                _ => CheckReport::warn,
            };
            row(
                report,
                "readiness",
                &verdict.mirror,
                finding.text,
                finding.remedy,
            );
        }
        let processes = verdict
            .processes
            .filter(|all| all.len() > 1 && verdict.is_local)
            .unwrap_or_default();
        let open = join_all(processes.iter().map(async |one| {
            matches!(
                timeout(PATIENCE, TcpStream::connect(&one.listener)).await,
                Ok(Ok(_))
            )
        }))
        .await;
        // A host outside the site reaches no listener.
        for (Process { id, listener, .. }, _) in processes
            .iter()
            .zip(&open)
            .filter(|(_, is_open)| !**is_open && open.contains(&true))
        {
            report.warn(
                "listener",
                &verdict.mirror,
                format!("this host cannot reach process {id} at {listener}"),
                "open this port between all hosts of truemirror",
            );
        }
    }
}
