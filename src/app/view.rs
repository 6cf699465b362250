//! Read-only access to the running components of the process. It provides the conditions for
//! `/readyz`, the status report, and the gauges that are computed on each scrape.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use truemirror_config::{Config, are_known_to_differ};
use truemirror_coordinator::{Handle, MirrorWork, ReadModel};
use truemirror_domain::address::Address;
use truemirror_domain::error_chain::chain;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::status::{
    GroupStatus, HeldTopic, MemberStatus, MirrorStatus, RecordedMirror, RecordedPartition, Status,
    TopicError,
};

use truemirror_domain::types::BrokerId;
use truemirror_http as http;

use truemirror_kafka::cluster::contact::ContactView;
use truemirror_kafka::membership::{GroupHandle, Identity, Membership, boot_time};
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::peer::Peers;
use truemirror_metrics::Metrics;
use truemirror_mirror::status::cluster_status;
use truemirror_readiness::Inspector;
use truemirror_server::{ConfiguredMirror, RunningMirror};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_wire::mirror_rpc::DescribeClusterMirrorsRequest;

use crate::followers::Followers;
use crate::other_processes::OtherProcesses;
use crate::owners::Owners;

/// The timeout for connecting to another process, and for its response. The status page is blocked
/// in the meantime.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// The handles through which the other parts of the process reach one mirror.
#[derive(Clone)]
pub(super) struct MirrorView {
    pub(super) context: MirrorContext,
    pub(super) status: watch::Receiver<Arc<MirrorStatus>>,
    pub(super) configured: ConfiguredMirror,

    pub(super) running: Arc<RunningMirror>,
    pub(super) inspector: Arc<Inspector>,
    pub(super) owners: Owners,
    pub(super) followers: Followers,
}

impl MirrorView {
    /// Returns the line for `/readyz` while the first request to the source is still pending.
    fn awaited_source(&self) -> Option<String> {
        let contact = self.context.source_contact.view_of_responses();
        let has_cluster_id = self.context.source.cluster_id().is_some();
        if contact.reachable || contact.error.is_some() || has_cluster_id {
            return None;
        }

        let name = &self.configured.name;
        Some(format!(
            "the source of mirror {name} has not responded yet; the process will continue without \
             it when the request times out"
        ))
    }

    fn stop_estimate_seconds(&self) -> f64 {
        self.running.forecaster.failover_time().silent.as_secs_f64()
    }

    pub(super) fn work(&self) -> MirrorWork {
        MirrorWork {
            name: Arc::clone(&self.configured.name),
            topics: self.context.topics.clone(),
            destination: self.context.destination.clone(),
        }
    }
}

/// Handles to the components of the process. Cheap to clone.
#[derive(Clone)]
pub(super) struct View {
    pub(super) mirrors: watch::Receiver<Arc<[MirrorView]>>,
    /// The identity of this process at its start. The configuration may have changed since.
    pub(super) this: Identity,
    pub(super) group: GroupHandle,
    pub(super) states: Handle,
    /// Why the state topic is not writable, if it is not.
    pub(super) state_error: watch::Receiver<Option<String>>,
    /// Configured number of partitions of the state topic.
    pub(super) state_partitions: i32,
    /// When the process started, in milliseconds since 1970.
    pub(super) started_ms: i64,
    pub(super) other_processes: OtherProcesses,
    /// When each process last failed to tell the age of the consumer offsets.
    pub(super) failed_queries: Arc<Mutex<BTreeMap<Address, Instant>>>,
}

impl View {
    /// The other members of the group.
    pub(super) fn others(&self) -> Vec<Identity> {
        self.other_processes.members()
    }

    pub(super) fn mirrors(&self) -> Arc<[MirrorView]> {
        Arc::clone(&self.mirrors.borrow())
    }

    pub(super) fn mirror(&self, name: &str) -> Option<MirrorView> {
        let views = self.mirrors.borrow();
        let view = views.iter().find(|view| *view.configured.name == *name);
        view.cloned()
    }

    fn membership(&self) -> Arc<Membership> {
        Arc::clone(&self.group.membership().borrow())
    }

    /// The conditions for `/readyz`.
    pub(super) fn readiness_source(&self) -> http::ReadinessSource {
        let view = self.clone();
        Arc::new(move || http::Readiness {
            missing: view.unmet_conditions(),
        })
    }

    fn unmet_conditions(&self) -> Vec<String> {
        let mirrors = self.mirrors();
        let mut missing = Vec::new();

        let destination = destination_view(&mirrors);
        // The contact status is updated only after the first topic listing has completed on both
        // clusters, so a known cluster ID also counts as a response.
        let has_cluster_id =
            |mirror: &MirrorView| mirror.context.destination.cluster_id().is_some();
        if let Some(error) = destination.error {
            missing.push(format!(
                "the destination cluster cannot be reached: {error}"
            ));
        } else if !destination.reachable && !mirrors.iter().any(has_cluster_id) {
            missing.push("the destination cluster has not responded yet".to_owned());
        }
        if !self.states.is_ready() {
            missing.push("the state topic is not loaded yet".to_owned());
        }

        // Before it has joined the group, this process may still become its leader.
        let membership = self.membership();
        let may_lead = membership.leads || membership.members.is_empty();
        let knows_topics = mirrors.iter().map(|mirror| {
            (
                &*mirror.configured.name,
                mirror.context.topics.borrow().known,
            )
        });
        missing.extend(unknown_work(may_lead, knows_topics));

        // An unresponsive source is not itself a reason to be unready. But the conditions above
        // wait until the first request for its topics has ended, so the message mentions it.
        if !missing.is_empty() {
            missing.extend(mirrors.iter().filter_map(MirrorView::awaited_source));
        }
        missing
    }

    /// Sets the gauges that change with time.
    pub(super) fn metrics_refresh(&self, metrics: &Metrics) -> http::MetricsRefresh {
        let metrics = metrics.clone();
        let view = self.clone();
        let started = Instant::now();
        Arc::new(move || {
            let uptime = started.elapsed();
            view.set_cluster_gauges(&metrics, uptime);
            view.set_group_gauges(&metrics, uptime);
            view.set_state_gauges(&metrics);
        })
    }

    /// For a cluster that has never responded, the time since the last contact is `uptime`.
    fn set_cluster_gauges(&self, metrics: &Metrics, uptime: Duration) {
        let silent_seconds = |since: Option<Duration>| since.unwrap_or(uptime).as_secs_f64();
        let mirrors = self.mirrors();
        let destination = destination_view(&mirrors);
        metrics
            .destination_last_contact_seconds
            .set(silent_seconds(destination.since_last_answer));

        for mirror in mirrors.iter() {
            let labels = [&*mirror.configured.name];
            let last_contact = metrics
                .source_last_contact_seconds
                .with_label_values(&labels);
            let source = mirror.context.source_contact.view_of_responses();
            last_contact.set(silent_seconds(source.since_last_answer));
            let stop_estimate = metrics.stop_estimate_seconds.with_label_values(&labels);
            stop_estimate.set(mirror.stop_estimate_seconds());

            let commit_ages = &metrics.group_commit_age_seconds;
            match mirror.context.commit_age() {
                Some(age) => commit_ages
                    .with_label_values(&labels)
                    .set(age.as_secs_f64()),
                // The metric may not exist yet.
                None => commit_ages.remove_label_values(&labels).unwrap_or_default(),
            }
        }
    }

    fn set_group_gauges(&self, metrics: &Metrics, uptime: Duration) {
        let membership = self.membership();
        let last_contact = self.group.lease().last_contact();
        let silence = last_contact.map_or(uptime, |at| boot_time().saturating_sub(at));
        let fingerprint = self.group.config_fingerprint();
        show_group(metrics, &membership, fingerprint, &self.brokers(), silence);

        let unowned = self.group.unowned_partitions();
        metrics.unowned_partitions.set(gauge_value(unowned));
    }

    fn set_state_gauges(&self, metrics: &Metrics) {
        let partitions = usize::try_from(self.state_partitions).unwrap_or(0);
        metrics.show_state_partitions(partitions, self.states.ready_partitions());
        metrics
            .state_keys
            .set(gauge_value(self.states.model().keys()));
        show_late_writes(metrics, self.states.model());
    }

    /// The destination's brokers, from the first mirror that knows them.
    fn brokers(&self) -> BTreeSet<BrokerId> {
        let mirrors = self.mirrors();
        let mut known = mirrors.iter().map(|mirror| {
            let leaders = mirror.context.destination.leaders();
            leaders.brokers.keys().copied().collect::<BTreeSet<_>>()
        });
        known
            .find(|brokers| !brokers.is_empty())
            .unwrap_or_default()
    }

    /// Returns a callback that asks all other processes to describe their mirrors, each time it is
    /// called.
    pub(super) fn peers_source(&self, secured: Secured) -> http::PeersSource {
        let view = self.clone();

        // These connections are separate from those that forward state changes to other processes,
        // because a timeout closes a connection and would abort the changes in flight on it.
        let connections = Arc::new(Peers::new(secured));
        Arc::new(move || {
            let requests = view
                .others()
                .into_iter()
                .map(|member| describe(Arc::clone(&connections), member));
            Box::pin(join_all(requests))
        })
    }

    /// Builds the status at each request.
    pub(super) fn status_source(&self, config: &Config) -> http::StatusSource {
        let servers = config.destination.bootstrap_servers.iter();
        let servers: Vec<String> = servers.map(Address::to_string).collect();
        let group_id = config.group.id.clone();
        let started_at_seconds = u64::try_from(self.started_ms / 1_000).ok();
        let view = self.clone();

        Arc::new(move || {
            let mirrors = &view.mirrors();
            let membership = view.membership();
            let fingerprint = view.group.config_fingerprint();
            let may_decide = view.group.lease().may_decide();
            let names = mirrors.iter().map(|mirror| &*mirror.configured.name);
            let cluster_id = mirrors
                .iter()
                .find_map(|mirror| mirror.context.destination.cluster_id());

            Status {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                started_at_seconds,
                sidecar: view.this.sidecar_id.to_string(),
                group: group_status(&group_id, &membership, fingerprint, may_decide),
                destination: cluster_status(servers.clone(), cluster_id, destination_view(mirrors)),
                recorded: recorded_mirrors(view.states.model(), names),
                mirrors: mirrors
                    .iter()
                    .map(|mirror| view.mirror_status(mirror))
                    .collect(),
            }
        })
    }

    /// The status of the data path, with what the state topic and the jobs know.
    fn mirror_status(&self, mirror: &MirrorView) -> MirrorStatus {
        let name = &mirror.configured.name;
        let mut status = MirrorStatus::clone(&mirror.status.borrow());

        self.show_partitions(name, &mut status);
        status.pair = self.states.pairing(name).map(|pairing| pairing.status());
        status.jobs = mirror.context.jobs.view();
        status.write_fence = mirror.running.switcher.fence.notice();
        status.group_repeats = mirror.context.jobs.repeats();
        status.stop_estimate_seconds = Some(mirror.stop_estimate_seconds());
        status
    }

    /// Divides the partitions of a mirror into those that this process reports, and the others.
    fn show_partitions(&self, mirror: &Arc<str>, status: &mut MirrorStatus) {
        let model = self.states.model();

        // No process owns the partitions of a recreated topic that waits for an operator, so the
        // mirror's coordinator reports them.
        let mut unreplaced = BTreeSet::new();
        if self.states.coordinates(mirror) {
            unreplaced = model.unreplaced_partitions(mirror);
        }
        for name in unreplaced.iter().filter(|name| name.partition == 0) {
            status.topic_errors.push(TopicError {
                topic: Arc::clone(&name.topic),
                reason: model.replacement_reason(mirror, &name.topic),
            });
        }

        let owned = std::mem::take(&mut status.partitions);
        for (name, shown) in model.shown_partitions(mirror, owned) {
            if shown.is_owned || unreplaced.contains(&name) {
                status.partitions.push(shown.status);
            } else {
                status.elsewhere.push(RecordedPartition {
                    topic: name.topic,
                    partition: name.partition,
                    state: shown.status.state,
                    reason: shown.status.reason,
                });
            }
        }
    }
}

async fn describe(peers: Arc<Peers>, member: Identity) -> http::PeerResponse {
    let request = DescribeClusterMirrorsRequest::default();
    let mirrors = match peers.call(&member.advertised, &request, PEER_TIMEOUT).await {
        Ok(response) if response.error_code.is_none() => Ok(response.mirrors),
        Ok(response) => Err(response.error_code.to_string()),
        Err(error) => Err(chain(&error).to_string()),
    };
    http::PeerResponse {
        sidecar: member.sidecar_id,
        mirrors,
    }
}

/// The destination counts as reachable if any mirror reaches it.
fn destination_view(mirrors: &[MirrorView]) -> ContactView {
    let views = mirrors
        .iter()
        .map(|mirror| mirror.context.destination_contact.view_of_responses());
    let best = views.min_by_key(|view| {
        let since = view.since_last_answer;
        (!view.reachable, since.is_none(), since)
    });
    best.unwrap_or_default()
}

/// Returns the line for `/readyz` if this process may be the group leader and does not know the
/// topics of some mirror yet. Until it knows those of all mirrors, the leader assigns no work, not
/// even the partitions of the state topic.
fn unknown_work<'n>(
    may_lead: bool,
    mut knows_topics: impl Iterator<Item = (&'n str, bool)>,
) -> Option<String> {
    if !may_lead {
        return None;
    }

    let (name, _) = knows_topics.find(|(_, are_known)| !are_known)?;
    Some(format!(
        "the topics of mirror {name} are not known yet, so no new work can be assigned"
    ))
}

fn gauge_value(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Sets the gauges of the group.
fn show_group(
    metrics: &Metrics,
    membership: &Membership,
    own_fingerprint: u64,
    brokers: &BTreeSet<BrokerId>,
    silence: Duration,
) {
    metrics
        .group_members
        .set(gauge_value(membership.members.len()));
    metrics
        .group_generation
        .set(i64::from(membership.generation));
    metrics.group_contact_seconds.set(silence.as_secs_f64());

    let differs =
        |member: &&Identity| are_known_to_differ(member.config_fingerprint, own_fingerprint);
    let different = membership.members.iter().filter(differs).count();
    metrics.config_differs.set(gauge_value(different));

    let alone = without_sidecar(brokers, &membership.members);
    metrics.brokers_without_sidecar.set(gauge_value(alone));
}

/// Counts the brokers that have no sidecar on their host. Returns 0 if no process has a
/// `broker_id`.
fn without_sidecar(brokers: &BTreeSet<BrokerId>, members: &[Identity]) -> usize {
    let beside: BTreeSet<BrokerId> = members
        .iter()
        .filter_map(|member| member.broker_id)
        .collect();
    if beside.is_empty() {
        return 0;
    }
    brokers.difference(&beside).count()
}

fn group_status(
    id: &str,
    membership: &Membership,
    own_fingerprint: u64,
    may_decide: bool,
) -> GroupStatus {
    let members = membership.members.iter().map(|member| MemberStatus {
        sidecar: member.sidecar_id.to_string(),
        broker_id: member.broker_id,
        address: member.advertised.to_string(),
        version: member.version.to_string(),
        config_differs: are_known_to_differ(member.config_fingerprint, own_fingerprint),
    });
    GroupStatus {
        id: id.to_owned(),
        generation: membership.generation,
        members: members.collect(),
        may_decide,
    }
}

/// Returns what the state topic stores about these mirrors. Leaves out mirrors for which it stores
/// nothing.
fn recorded_mirrors<'n>(
    model: &ReadModel,
    names: impl Iterator<Item = &'n str>,
) -> BTreeMap<String, RecordedMirror> {
    let mirror_records = model.mirrors();
    let mut recorded = BTreeMap::new();

    for name in names.map(Arc::<str>::from) {
        let mirror = mirror_records.get(&name);
        let topics = model.topics(&name);
        if mirror.is_none() && topics.is_empty() {
            continue;
        }

        let held = topics
            .iter()
            .filter(|(_, value)| !value.restored_configs.is_empty() || value.write_denied);
        let held = held.map(|(topic, value)| HeldTopic {
            topic: Arc::clone(topic),
            restored_configs: value.restored_configs.clone(),
            write_denied: value.write_denied,
        });
        let records = RecordedMirror {
            held: held.collect(),
            late_writes: model.pick_topics(&name, TopicValue::late_writes),
            deleting: mirror.is_some_and(|mirror| mirror.deleting),
            topics: topics
                .into_iter()
                .map(|(topic, value)| (topic, value.desired))
                .collect(),
        };
        recorded.insert(name.to_string(), records);
    }
    recorded
}

/// Sets the gauge for records that were written to a source topic after its mirroring was stopped.
/// The label names only the first producer, so that additional producers do not start new time
/// series.
fn show_late_writes(metrics: &Metrics, model: &ReadModel) {
    let mirrors = model.mirrors().into_keys();
    let late_writes: Vec<_> = mirrors
        .map(|mirror| (model.pick_topics(&mirror, TopicValue::late_writes), mirror))
        .collect();

    let gauges = &metrics.source_records_after_stop;
    gauges.reset();
    for (topics, mirror) in late_writes {
        for (topic, writes) in topics {
            let producer = match writes.producers.first() {
                Some(first) => match &first.transactional_id {
                    Some(id) => id.escape_debug().to_string(),
                    None => first.producer_id.to_string(),
                },
                None => "unknown".to_owned(),
            };
            let labels = [&*mirror, &*topic, producer.as_str()];
            gauges.with_label_values(&labels).set(writes.records);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, broker_id: Option<i32>, config_fingerprint: u64) -> Identity {
        Identity {
            sidecar_id: id.into(),
            broker_id: broker_id.map(BrokerId),
            advertised: "h:9".parse().unwrap(),
            version: "1".into(),
            config_fingerprint,
        }
    }

    fn group(members: Vec<Identity>) -> Membership {
        Membership {
            generation: 7,
            members,
            ..Membership::default()
        }
    }

    #[test]
    fn brokers_without_a_local_process_are_counted_only_if_some_process_has_a_broker_id() {
        let brokers = BTreeSet::from([1, 2, 3].map(BrokerId));
        for (members, wanted) in [
            (vec![], 0),
            (vec![None, None], 0),
            (vec![Some(1)], 2),
            (vec![Some(1), None], 2),
            (vec![Some(1), Some(2), Some(2), Some(3)], 0),
            (vec![Some(9)], 3),
        ] {
            let all: Vec<_> = members.iter().map(|at| member("m", *at, 0)).collect();
            assert_eq!(without_sidecar(&brokers, &all), wanted, "{members:?}");
        }
        assert_eq!(
            without_sidecar(&BTreeSet::new(), &[member("m", Some(1), 0)]),
            0
        );
    }

    #[test]
    fn a_group_leader_that_does_not_know_the_topics_of_every_mirror_is_not_ready() {
        let mirrors = [("a", true), ("b", false)];
        for (leads, known, said) in [(true, 2, true), (true, 1, false), (false, 2, false)] {
            let message = unknown_work(leads, mirrors.into_iter().take(known));
            assert_eq!(
                message.is_some_and(|message| message.contains("mirror b")),
                said
            );
        }
    }

    #[test]
    fn group_gauges_and_status_reflect_the_current_membership() {
        let metrics = Metrics::new("0").unwrap();
        let this = member("a", Some(1), 5);
        let other = member("b", None, 6);
        let now = group(vec![this.clone(), other]);
        let brokers = BTreeSet::from([BrokerId(1), BrokerId(2)]);
        show_group(
            &metrics,
            &now,
            this.config_fingerprint,
            &brokers,
            Duration::from_millis(1_500),
        );
        let text = metrics.text().unwrap();
        for line in [
            "truemirror_group_members 2\n",
            "truemirror_group_generation 7\n",
            "truemirror_group_contact_seconds 1.5\n",
            "truemirror_config_differs 1\n",
            "truemirror_brokers_without_sidecar 1\n",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        let shown = group_status("g", &now, this.config_fingerprint, true);
        assert_eq!((shown.generation, shown.may_decide), (7, true));
        let differ: Vec<_> = shown.members.iter().map(|m| m.config_differs).collect();
        assert_eq!(differ, [false, true]);
        assert_eq!(shown.members[0].address, "h:9");
    }
}
