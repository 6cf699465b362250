//! Probes the paths of this process to both clusters and to the other processes, and tells the
//! group. A single process probes nothing. Must not decide who does the work:
//! `domain::assign::paths` does.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, join_all};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};
use truemirror_domain::assign::offers::{Duty, Paths, Target};
use truemirror_domain::assign::paths::{PathWatch, is_broken_for_all};
use truemirror_domain::failover::source_liveness::SILENT;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::network::peer::Peers;
use truemirror_readiness::Depth;
use truemirror_wire::mirror_rpc::DescribeClusterMirrorsRequest;

use crate::view::{MirrorView, View};

/// The time between two probes, and the time limit of each.
const INTERVAL: Duration = Duration::from_secs(4);
/// Shorter than the time after which a stop takes a source for dead.
const HEARSAY_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Probes {
    pub(crate) view: View,
    /// Not the connections of other requests: a missed deadline closes a connection.
    pub(crate) peers: Peers,
    /// The broker id of takeovers.
    pub(crate) guest: Option<BrokerId>,
}

type Probe<'p> = BoxFuture<'p, (Target, bool)>;

fn probe<'p>(target: Target, request: impl Future<Output = Option<()>> + Send + 'p) -> Probe<'p> {
    timeout(INTERVAL, request)
        .map(|outcome| (target, outcome != Ok(Some(()))))
        .boxed()
}

impl Probes {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        tokio::join!(self.report_paths(), self.ask_about_sources());
    }

    async fn report_paths(&self) {
        let group = &self.view.group;
        let begun = Instant::now();
        group
            .membership()
            .wait_for(|now| !now.members.is_empty())
            .await
            .ok();
        let mut watch = PathWatch::new(group.paths().borrow().clone());
        loop {
            let next = Instant::now() + INTERVAL;
            let mirrors = self.view.mirrors();
            let before = watch.paths().clone();
            watch.probed(self.probe_all(&mirrors).await);
            let duties = mirrors
                .iter()
                .map(|one| Duty::Mirror(Arc::clone(&one.configured.name)))
                .chain([Duty::States])
                .collect();
            watch.decide(
                &self.view.this.sidecar_id,
                &duties,
                &group.offers(),
                begun.elapsed(),
            );
            log_changes(&before, watch.paths());
            group.set_paths(watch.paths());
            sleep_until(next).await;
        }
    }

    fn of_brokers<'p>(
        &self,
        cluster: &'p Cluster,
        target: impl Fn(BrokerId) -> Target,
    ) -> Vec<Probe<'p>> {
        let known = cluster.leaders();
        let brokers = known
            .brokers
            .keys()
            .copied()
            .filter(|id| Some(*id) != self.guest);
        // No other request of a mirror uses this lane.
        let ping = |id| async move {
            cluster
                .broker(id, Lane::Heartbeat)
                .await
                .inspect_err(|_| cluster.request_refresh())
                .ok()?
                .ping(INTERVAL)
                .await
                .ok()
        };
        brokers.map(|id| probe(target(id), ping(id))).collect()
    }

    /// True for each path that has failed.
    async fn probe_all(&self, mirrors: &[MirrorView]) -> BTreeMap<Target, bool> {
        let others = self.view.others();
        let request = DescribeClusterMirrorsRequest {
            only_switch: true,
            ..Default::default()
        };
        let Some(first) = mirrors.first().filter(|_| !others.is_empty()) else {
            return BTreeMap::new();
        };
        let mut probes = self.of_brokers(&first.destination, Target::DestinationBroker);
        for other in &others {
            let call = self
                .peers
                .call(&other.advertised, &request, INTERVAL)
                .map(|response| response.ok().map(drop));
            probes.push(probe(Target::Listener(Arc::clone(&other.sidecar_id)), call));
        }
        for MirrorView {
            lister, configured, ..
        } in mirrors
        {
            probes.extend(self.of_brokers(&lister.context.source, |id| {
                Target::SourceBroker(Arc::clone(&configured.name), id)
            }));
        }
        let mut failed: BTreeMap<_, _> = join_all(probes).await.into_iter().collect();
        for MirrorView {
            configured,
            source_contact,
            ..
        } in mirrors
        {
            let is_broker = |target: &Target| matches!(target, Target::SourceBroker(name, _) if *name == configured.name);
            let source = Target::Source(Arc::clone(&configured.name));
            let contact = source_contact.view();
            let is_silent = failed
                .iter()
                .all(|(target, has_failed)| *has_failed || !is_broker(target));
            // A fetch fails only after the request timeout, and a stop would wait for the source
            // once more.
            if is_silent
                && contact.reachable
                && contact.since_last_answer > Some(SILENT)
                && is_broken_for_all(&self.view.group.offers(), &source)
            {
                source_contact.failed(&io::Error::other(
                    "no broker answers the probes of any process",
                ));
            }
            // An old connection outlives a password, so a failed listing counts too.
            let is_lost = is_silent || contact.error.is_some();
            failed.retain(|target, _| !(is_lost && is_broker(target)));
            failed.insert(source, is_lost);
        }
        failed
    }

    /// Asks the other processes about a source that does not answer here. A stop must not take this
    /// for the death of the source.
    async fn ask_about_sources(&self) {
        let mut not_before: BTreeMap<Arc<str>, Instant> = BTreeMap::new();
        loop {
            self.view
                .group
                .membership()
                .wait_for(|now| now.members.len() > 1)
                .await
                .ok();
            sleep(HEARSAY_INTERVAL).await;
            let mirrors = self.view.mirrors();
            let others = self.view.others();
            for MirrorView {
                configured,
                source_contact,
                ..
            } in mirrors.iter()
            {
                let name = &configured.name;
                let contact = source_contact.view();
                let is_stopping = || {
                    self.view
                        .states
                        .model()
                        .topics(name)
                        .values()
                        .any(|one| one.desired == DesiredState::Stopped && one.is_unfinished())
                };
                let is_in_doubt = contact.error.is_some()
                    || (contact
                        .since_last_answer
                        .is_none_or(|since| since > HEARSAY_INTERVAL)
                        && is_stopping());
                if !is_in_doubt || not_before.get(name) > Some(&Instant::now()) {
                    continue;
                }
                let request = Depth::Contact.request(Some(name), INTERVAL / 2);
                let mut asked = futures::stream::FuturesUnordered::new();
                for other in &others {
                    asked.push(self.view.ask(&other.advertised, &request));
                }
                let mut is_alive = false;
                while !is_alive && let Some(report) = futures::StreamExt::next(&mut asked).await {
                    is_alive = report.is_some_and(|report| {
                        report
                            .mirrors
                            .first()
                            .is_some_and(|one| one.source.answers == Some(true))
                    });
                }
                if is_alive {
                    source_contact.answered_elsewhere();
                }
                if !is_alive
                    || (self
                        .view
                        .group
                        .paths()
                        .borrow()
                        .withdrawn
                        .contains(&Duty::Mirror(Arc::clone(name)))
                        && !is_stopping())
                {
                    not_before.insert(Arc::clone(name), Instant::now() + INTERVAL);
                }
            }
        }
    }
}

fn log_changes(before: &Paths, now: &Paths) {
    for target in before.broken.symmetric_difference(&now.broken) {
        let end = match target {
            Target::Source(mirror) => format!("the source of mirror {mirror}"),
            Target::SourceBroker(mirror, id) => format!("source broker {id} of mirror {mirror}"),
            Target::DestinationBroker(id) => format!("destination broker {id}"),
            Target::Listener(id) => format!("the listener of process {id}"),
        };
        match now.broken.contains(target) {
            true => warn!(
                "this process cannot reach {end}: work moves if another process has better paths"
            ),
            false => info!("this process no longer reports a broken path to {end}"),
        }
    }
    for duty in before.withdrawn.symmetric_difference(&now.withdrawn) {
        let work = match duty {
            Duty::States => "the state partitions".to_owned(),
            Duty::Mirror(mirror) => format!("mirror {mirror}"),
        };
        match now.withdrawn.contains(duty) {
            true => warn!(
                "this process leaves {work} to processes with better paths; truemirror status \
                 names the broken path"
            ),
            false => info!("this process takes its share of {work} again"),
        }
    }
}
