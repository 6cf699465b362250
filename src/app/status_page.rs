//! Supplies the status page with its overview, the verdicts and the applications.
//!
//! It adds the age of the synced consumer offsets to each verdict. Only the process that syncs the
//! offsets knows that age, so a process at the active site has to query one at the other site.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use serde::Serialize;
use tokio::time::Instant;
use truemirror_coordinator::ReadModel;
use truemirror_domain::address::Address;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::commands::Commands;
use truemirror_host::{host_name, wall_clock_ms};
use truemirror_http::ReportSource;
use truemirror_readiness::overview::{MirrorMoment, Overview, Roles};
use truemirror_readiness::{Depth, Process, Report, Status, Verdict};

use crate::active_cluster::answer;
use crate::view::{MirrorView, View};

/// After this time, the status page shows a cluster as not responding.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(4);
const AGE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a process is not queried again after it has failed to respond. A firewall between the
/// sites must not delay every verdict, and rejected credentials must not flood the other site's
/// log.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

pub(crate) fn verdicts_source(view: View) -> ReportSource {
    let verdicts = Arc::new(PageVerdicts {
        view,
        failed_at: Mutex::default(),
    });
    Arc::new(move || Arc::clone(&verdicts).json().boxed())
}

pub(crate) fn applications_source(view: View) -> ReportSource {
    Arc::new(move || view.clone().applications_json(Vec::new()).boxed())
}

pub(crate) fn overview_source(view: View) -> ReportSource {
    Arc::new(move || {
        let view = view.clone();
        async move { serde_json::to_vec(&overview(&view, None).await).unwrap_or_default() }.boxed()
    })
}

async fn overview(view: &View, status: Option<&Status>) -> Overview {
    let mirrors = view.mirrors();
    let moments = join_all(mirrors.iter().map(|mirror| moment(view, mirror))).await;
    Overview::new(&moments, view.started_ms, status, wall_clock_ms())
}

async fn moment(view: &View, mirror: &MirrorView) -> MirrorMoment {
    let name = &mirror.configured.name;
    let states = view.states.model();
    let pairing = view.states.pairing(name);

    // An open page is no follower, so its request is not recorded as a poll.
    let roles = match &pairing {
        _ if !states.is_loaded() => Some(Roles::Unknown),
        Some(pairing) => {
            let answer = answer(&mirror.context, pairing, view.started_ms, None).await;
            Some(answer.into())
        }
        None => None,
    };
    let running_step = |states: &ReadModel, mirror| {
        Some(states.switch(mirror)?.step).filter(|step| !step.is_over())
    };
    let of_other_site = pairing
        .as_ref()
        .and_then(|pairing| running_step(pairing.records().there?, &pairing.names.pair));

    // A one-way mirror records no commands, but each of its moves stops more topics.
    let commands = states.commands(name);
    let of_commands = commands.values().map(Commands::generation).max();
    let generation = of_commands.unwrap_or_else(|| {
        let directions = mirror.inspector.directions(name, None).into_values();
        let stopped = directions.filter(|direction| *direction == Direction::Destination);
        stopped.count().try_into().unwrap_or(i64::MAX)
    });

    MirrorMoment {
        mirror: name.to_string(),
        names: mirror.inspector.cluster_names().clone(),
        roles,
        switches: BySide {
            source: of_other_site,
            destination: running_step(states, name),
        },
        is_failing_over: !states.running_failovers(name).is_empty(),
        generation,
    }
}

/// The JSON of `/api/v1/readiness`.
#[derive(Serialize)]
struct PageReport {
    #[serde(flatten)]
    report: Report,
    overview: Overview,
}

struct PageVerdicts {
    view: View,
    /// When each process last failed to respond.
    failed_at: Mutex<BTreeMap<Address, Instant>>,
}

impl PageVerdicts {
    async fn json(self: Arc<Self>) -> Vec<u8> {
        let request = Depth::Lag.request(None, CLUSTER_TIMEOUT);
        let mut report = self.view.report(request).await;

        for verdict in &mut report.mirrors {
            if verdict.leads() && verdict.commit_age_seconds.is_none() {
                verdict.commit_age_seconds = self.commit_age(verdict).await;
            }
        }

        let status = Status::new(report.mirrors.clone(), None);
        let overview = overview(&self.view, Some(&status)).await;
        serde_json::to_vec(&PageReport { report, overview }).unwrap_or_default()
    }

    async fn commit_age(&self, verdict: &Verdict) -> Option<f64> {
        let mut requests = Vec::new();
        for listener in self.listeners_to_ask(verdict) {
            requests.push(self.request_age(listener, &verdict.mirror));
        }

        // During a rebalance, two processes may both report an age. The larger one is the safe
        // choice.
        let ages = join_all(requests).await;
        ages.into_iter().flatten().reduce(f64::max)
    }

    fn listeners_to_ask(&self, verdict: &Verdict) -> Vec<Address> {
        let mut failed_at = self.failed_at();
        failed_at.retain(|_, time| time.elapsed() < RETRY_PAUSE);

        let own_host = host_name();
        let processes = verdict.processes.iter().flatten();
        processes
            .filter_map(|process| usable_listener(process, &own_host))
            .filter(|listener| *listener != self.view.this.advertised)
            .filter(|listener| !failed_at.contains_key(listener))
            .collect()
    }

    async fn request_age(&self, listener: Address, mirror: &str) -> Option<f64> {
        let request = Depth::Names.request(Some(mirror), AGE_TIMEOUT);
        let Some(report) = self.view.ask(&listener, &request).await else {
            self.failed_at().insert(listener, Instant::now());
            return None;
        };

        let mut verdicts = report.mirrors.into_iter();
        let verdict = verdicts.find(|verdict| verdict.mirror == mirror)?;
        verdict.commit_age_seconds
    }

    fn failed_at(&self) -> MutexGuard<'_, BTreeMap<Address, Instant>> {
        self.failed_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the address at which `process` receives requests. Returns `None` for a loopback address
/// of another host, which would reach the wrong program from here.
fn usable_listener(process: &Process, own_host: &str) -> Option<Address> {
    let listener: Address = process.listener.parse().ok()?;
    let is_loopback = listener
        .host
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_on_own_host = process.host_name.as_deref() == Some(own_host);
    (is_on_own_host || !is_loopback).then_some(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loopback_listener_is_asked_only_on_its_own_host() {
        for (listener, host_name, is_asked) in [
            ("127.0.0.1:9496", Some("eu-1"), true),
            ("127.0.0.1:9496", Some("us-1"), false),
            ("[::1]:9496", None, false),
            ("us-1:9494", None, true),
        ] {
            let process = Process {
                listener: listener.to_owned(),
                host_name: host_name.map(str::to_owned),
                ..Process::default()
            };
            let usable = usable_listener(&process, "eu-1");
            assert_eq!(usable.is_some(), is_asked, "{process:?}");
        }
    }
}
