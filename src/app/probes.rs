//! Probes this process's connectivity to the brokers of both clusters and to the other truemirror
//! processes, and publishes the results to their group, so that work can move to a better connected
//! process.
//!
//! A process that runs alone sends no probes. `domain::assign::paths` decides who gets the work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, join_all};
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};
use truemirror_domain::assign::offers::{Duty, Paths, Target};
use truemirror_domain::assign::paths::PathWatch;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::network::peer::Peers;
use truemirror_readiness::Depth;
use truemirror_wire::mirror_rpc::DescribeClusterMirrorsRequest;

use crate::view::{MirrorView, View};

/// The time between two probes, and the time limit of each.
const INTERVAL: Duration = Duration::from_secs(4);
/// How often the other processes are asked about a source that is not responding. Shorter than the
/// time after which a failover considers the source dead.
const ASK_OTHERS_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Probes {
    pub(crate) view: View,
    /// Separate from the connections of other requests, because a timeout closes the connection.
    pub(crate) peers: Peers,
    /// The broker id under which truemirror itself temporarily joins the destination cluster. It is
    /// not a real broker, so it is not probed.
    pub(crate) takeover_broker: Option<BrokerId>,
}

/// A running probe. It yields its target, and true if the target could not be reached.
type Probe<'p> = BoxFuture<'p, (Target, bool)>;

fn probe<'p>(target: Target, request: impl Future<Output = Option<()>> + Send + 'p) -> Probe<'p> {
    timeout(INTERVAL, request)
        .map(|outcome| (target, outcome != Ok(Some(()))))
        .boxed()
}

async fn ping(cluster: &Cluster, id: BrokerId) -> Option<()> {
    // No other request of a mirror uses this connection.
    cluster
        .broker(id, Lane::Heartbeat)
        .await
        .inspect_err(|_| cluster.request_refresh())
        .ok()?
        .ping(INTERVAL)
        .await
        .ok()
}

/// True if this process knows the brokers of a cluster, and each of them responds now.
pub(crate) async fn reaches_all_brokers(cluster: &Cluster) -> bool {
    let brokers = Vec::from_iter(cluster.leaders().brokers.keys().copied());
    let pings = brokers
        .iter()
        .map(|id| timeout(INTERVAL, ping(cluster, *id)));
    let outcomes = join_all(pings).await;

    !brokers.is_empty() && outcomes.iter().all(|outcome| *outcome == Ok(Some(())))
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
            .wait_for(|membership| !membership.members.is_empty())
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
                .map(|mirror| Duty::Mirror(Arc::clone(&mirror.configured.name)))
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

    fn broker_probes<'p>(
        &self,
        cluster: &'p Cluster,
        target: impl Fn(BrokerId) -> Target,
    ) -> Vec<Probe<'p>> {
        let leaders = cluster.leaders();
        let brokers = leaders.brokers.keys().copied();
        let brokers = brokers.filter(|id| Some(*id) != self.takeover_broker);

        brokers
            .map(|id| probe(target(id), ping(cluster, id)))
            .collect()
    }

    /// Probes all targets, and returns for each of them whether the probe has failed.
    async fn probe_all(&self, mirrors: &[MirrorView]) -> BTreeMap<Target, bool> {
        let others = self.view.others();
        if others.is_empty() {
            return BTreeMap::new();
        }
        let Some(first) = mirrors.first() else {
            return BTreeMap::new();
        };

        let request = DescribeClusterMirrorsRequest {
            only_switch: true,
            ..Default::default()
        };
        let mut probes = self.broker_probes(&first.context.destination, Target::DestinationBroker);
        for other in &others {
            let call = self.peers.call(&other.advertised, &request, INTERVAL);
            let call = call.map(|response| response.ok().map(drop));
            probes.push(probe(Target::Listener(Arc::clone(&other.sidecar_id)), call));
        }
        for mirror in mirrors {
            let target = |id| Target::SourceBroker(Arc::clone(&mirror.configured.name), id);
            probes.extend(self.broker_probes(&mirror.context.source, target));
        }

        let mut failed: BTreeMap<_, _> = join_all(probes).await.into_iter().collect();
        for mirror in mirrors {
            self.judge_source(mirror, &mut failed);
        }
        failed
    }

    /// Adds the result for the source cluster as a whole. If it is unreachable, this single result
    /// replaces those of its brokers.
    fn judge_source(&self, mirror: &MirrorView, failed: &mut BTreeMap<Target, bool>) {
        let name = &mirror.configured.name;
        let is_broker =
            |target: &Target| matches!(target, Target::SourceBroker(of, _) if of == name);
        let source = Target::Source(Arc::clone(name));
        let contact = mirror.context.source_contact.view();
        let is_silent = failed
            .iter()
            .all(|(target, has_failed)| *has_failed || !is_broker(target));

        // An open connection still responds to probes after a password change. So the source also
        // counts as unreachable if another request has failed.
        let is_lost = is_silent || contact.error.is_some();
        if is_lost {
            failed.retain(|target, _| !is_broker(target));
        }
        failed.insert(source, is_lost);
    }

    /// Asks the other processes about a source that this process cannot reach. A failover must not
    /// mistake a local network problem for a dead source.
    async fn ask_about_sources(&self) {
        let group = &self.view.group;
        let mut not_before: BTreeMap<Arc<str>, Instant> = BTreeMap::new();
        loop {
            group
                .membership()
                .wait_for(|membership| membership.members.len() > 1)
                .await
                .ok();
            sleep(ASK_OTHERS_INTERVAL).await;

            let mirrors = self.view.mirrors();
            let others = self.view.others();
            for mirror in mirrors.iter() {
                let name = &mirror.configured.name;
                if !self.may_be_unreachable(mirror) || not_before.get(name) > Some(&Instant::now())
                {
                    continue;
                }

                let request = Depth::Contact.request(Some(name), INTERVAL / 2);
                let mut reports: FuturesUnordered<_> = others
                    .iter()
                    .map(|other| self.view.ask(&other.advertised, &request))
                    .collect();
                let mut is_alive = false;
                while !is_alive && let Some(report) = reports.next().await {
                    let verdict = report.as_ref().and_then(|report| report.mirrors.first());
                    match verdict.map(|verdict| &verdict.source) {
                        Some(source) if source.answers == Some(true) => {
                            mirror.context.source_contact.responded_elsewhere();
                        }
                        Some(source) if source.is_hindered => {
                            mirror.context.source_contact.blocked_elsewhere();
                        }
                        Some(_) | None => continue,
                    }
                    is_alive = true;
                }

                if !is_alive || (self.has_withdrawn_from(name) && !self.is_stopping(name)) {
                    not_before.insert(Arc::clone(name), Instant::now() + INTERVAL);
                }
            }
        }
    }

    /// True if a request or a probe has failed here, or if the source has not responded recently
    /// while a switch or failover is making topics writable.
    fn may_be_unreachable(&self, mirror: &MirrorView) -> bool {
        let contact = mirror.context.source_contact.view();
        let is_quiet = contact
            .since_last_answer
            .is_none_or(|since| since > ASK_OTHERS_INTERVAL);
        let silence = mirror.context.source_contact.silence();
        contact.error.is_some()
            || silence
                .since_unanswered_probe
                .is_some_and(|age| age < silence.lasted)
            || (is_quiet && self.is_stopping(&mirror.configured.name))
    }

    /// True while a switch or failover is making a topic of the mirror writable.
    fn is_stopping(&self, mirror: &Arc<str>) -> bool {
        !self
            .view
            .states
            .model()
            .becoming_writable(mirror)
            .is_empty()
    }

    /// True if this process is leaving the mirror to processes with better connectivity.
    fn has_withdrawn_from(&self, mirror: &Arc<str>) -> bool {
        let duty = Duty::Mirror(Arc::clone(mirror));
        self.view.group.paths().borrow().withdrawn.contains(&duty)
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
        if now.broken.contains(target) {
            warn!(
                "this process cannot reach {end}: its work will move if another process has better \
                 connectivity"
            );
        } else {
            info!("this process no longer reports {end} as unreachable");
        }
    }

    for duty in before.withdrawn.symmetric_difference(&now.withdrawn) {
        let work = match duty {
            Duty::States => "the state partitions".to_owned(),
            Duty::Mirror(mirror) => format!("mirror {mirror}"),
        };
        if now.withdrawn.contains(duty) {
            warn!(
                "this process is leaving {work} to processes with better connectivity; truemirror \
                 status shows the failed connection"
            );
        } else {
            info!("this process takes its share of {work} again");
        }
    }
}
