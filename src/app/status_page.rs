//! Supplies the status page with its overview, the verdicts and the applications.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use serde::Serialize;
use truemirror_coordinator::ReadModel;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::commands::Commands;
use truemirror_host::wall_clock_ms;
use truemirror_http::ReportSource;
use truemirror_readiness::overview::{MirrorMoment, Overview, Roles};
use truemirror_readiness::{Depth, Report, Status};

use crate::active_cluster::answer;
use crate::view::{MirrorView, View};

/// After this time, the status page shows a cluster as not responding.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) fn verdicts_source(view: View) -> ReportSource {
    Arc::new(move || readiness_json(view.clone()).boxed())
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

async fn readiness_json(view: View) -> Vec<u8> {
    let report = view.report(Depth::Lag.request(None, CLUSTER_TIMEOUT)).await;
    let status = Status::new(report.mirrors.clone(), None);
    let overview = overview(&view, Some(&status)).await;
    serde_json::to_vec(&PageReport { report, overview }).unwrap_or_default()
}
