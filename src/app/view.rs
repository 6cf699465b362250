//! The data of the HTTP endpoint: readiness, status, and gauges that are computed at each request.
//! Must not change anything but gauges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tokio::sync::watch;
use tokio::time::Instant;
use truemirror_config::{Config, are_known_to_differ};
use truemirror_coordinator::{Handle, LastRounds, MirrorWork, ReadModel, TopicSelector};
use truemirror_domain::address::Address;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::additions::Listing;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::status::{
    GroupStatus, HeldTopic, MemberStatus, MirrorStatus, PartitionStatus, RecordedMirror,
    RecordedPartition, Status,
};
use truemirror_domain::topics::desired::TopicSet;
use truemirror_domain::types::BrokerId;
use truemirror_failover::epochs;
use truemirror_failover::forecast::Forecaster;
use truemirror_failover::listing::Lister;
use truemirror_failover::removals::Previews;
use truemirror_failover::switch::Switcher;
use truemirror_failover::write_fence::WriteFence;
use truemirror_http as http;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::contact::{Contact, ContactView};
use truemirror_kafka::membership::{GroupHandle, Identity, Membership, boot_time};
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::peer::Peers;
use truemirror_metrics::Metrics;
use truemirror_mirror::status::cluster_status;
use truemirror_readiness::Inspector;
use truemirror_server::{ConfiguredMirror, Sources};
use truemirror_sync::access::left_fences;
use truemirror_sync::configs::ConfigSync;
use truemirror_sync::jobs::Jobs;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, DescribeReadinessRequest, EpochForecast, MirrorRemovals,
    RemovalQuery,
};
use truemirror_wire::switch_record::SwitchResult;

/// Time limit for the connection to another process, and for its response. The status page waits
/// meanwhile.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// A stop waits this long for the last ACLs, quotas and configs of groups.
const LAST_ROUNDS: Duration = Duration::from_secs(2);

/// The data of one mirror.
#[derive(Clone)]
pub(super) struct MirrorView {
    pub(super) topics: watch::Receiver<Arc<TopicSet>>,
    pub(super) status: watch::Receiver<Arc<MirrorStatus>>,
    pub(super) configured: ConfiguredMirror,
    pub(super) source_contact: Arc<Contact>,
    pub(super) destination_contact: Arc<Contact>,
    pub(super) destination: Cluster,
    pub(super) jobs: Arc<Jobs>,
    pub(super) forecaster: Forecaster,
    pub(super) lister: Lister,
    pub(super) configs: ConfigSync,
    pub(super) write_fence: WriteFence,
    pub(super) previews: Previews,
    pub(super) switcher: Switcher,
    pub(super) inspector: Arc<Inspector>,
}

impl MirrorView {
    pub(super) fn work(&self) -> MirrorWork {
        MirrorWork {
            name: Arc::clone(&self.configured.name),
            topics: self.topics.clone(),
            destination: self.destination.clone(),
        }
    }
}

impl View {
    pub(super) fn of(&self, mirror: &str) -> Option<MirrorView> {
        let views = self.mirrors.borrow();
        let view = views.iter().find(|view| *view.configured.name == *mirror);
        view.cloned()
    }
}

impl Sources for View {
    fn readiness(&self, request: DescribeReadinessRequest) -> BoxFuture<'static, Vec<u8>> {
        let view = self.clone();
        async move { serde_json::to_vec(&view.report(request).await).unwrap_or_default() }.boxed()
    }

    fn blocked_stop(&self, mirror: &str) -> Option<String> {
        truemirror_readiness::blocked_stop(
            &self.group.membership().borrow().members,
            &self.group.offers(),
            mirror,
        )
    }

    fn blocked_command(&self, mirror: &str) -> Option<String> {
        truemirror_readiness::blocked_command(
            &self.group.membership().borrow().members,
            &self.group.offers(),
            &self.this.sidecar_id,
            mirror,
        )
    }

    fn selector(&self, mirror: &str) -> Option<TopicSelector> {
        Some(self.of(mirror)?.lister.selector)
    }

    fn list(&self, mirror: &str) -> Option<BoxFuture<'static, Listing>> {
        let lister = self.of(mirror)?.lister;
        Some(async move { lister.list().await }.boxed())
    }

    fn epochs(&self, mirror: &str) -> Option<BoxFuture<'static, EpochForecast>> {
        let context = self.of(mirror)?.lister.context;
        Some(async move { epochs::forecast(&context).await }.boxed())
    }

    fn check_switch(
        &self,
        mirror: &str,
        options: SwitchOptions,
        result: SwitchResult,
    ) -> Option<BoxFuture<'static, SwitchResult>> {
        let switcher = self.of(mirror)?.switcher;
        Some(async move { Box::pin(switcher.dry_run(options, result)).await }.boxed())
    }

    fn removals(&self, query: RemovalQuery) -> Option<BoxFuture<'static, MirrorRemovals>> {
        let previews = self.of(&query.mirror_name)?.previews;
        Some(async move { previews.answer(&query).await }.boxed())
    }

    fn lift_left_fences(
        &self,
        mirror: &str,
        topics: Vec<Arc<str>>,
    ) -> BoxFuture<'static, Result<(), String>> {
        let context = self.of(mirror).map(|view| view.lister.context);
        Box::pin(async move {
            match context {
                Some(context) => left_fences::lift(&context, topics)
                    .await
                    .map_err(|error| error.to_string()),
                None => Ok(()),
            }
        })
    }

    fn copy_configs(&self, mirror: &str, topics: BTreeSet<Arc<str>>) -> BoxFuture<'static, ()> {
        let configs = self.of(mirror).map(|view| view.configs);
        Box::pin(async move {
            if let Some(configs) = configs {
                let jobs = Arc::clone(&configs.context.jobs);
                // Each job logs its own failure, and a stop goes on.
                let _outcomes = tokio::join!(
                    configs.last_round(&topics),
                    tokio::time::timeout(LAST_ROUNDS, jobs.last_rounds())
                );
            }
        })
    }
}

/// The data of the process. Cheap to clone.
#[derive(Clone)]
pub(super) struct View {
    pub(super) mirrors: watch::Receiver<Arc<[MirrorView]>>,
    /// The identity of this process at its start. The configuration may have changed since.
    pub(super) this: Identity,
    pub(super) group: GroupHandle,
    pub(super) states: Handle,
    /// Configured number of partitions of the state topic.
    pub(super) state_partitions: i32,
    /// The connections for the verdicts of other processes.
    pub(super) inspections: Arc<Peers>,
}

impl View {
    /// The other members of the group.
    pub(super) fn others(&self) -> Vec<Identity> {
        let mut members = self.group.membership().borrow().members.clone();
        members.retain(|one| one.sidecar_id != self.this.sidecar_id);
        members
    }

    pub(super) fn mirrors(&self) -> Arc<[MirrorView]> {
        Arc::clone(&self.mirrors.borrow())
    }

    /// This process, as the other processes know it.
    fn this(&self) -> Identity {
        Identity {
            config_fingerprint: self.group.config_fingerprint(),
            ..self.this.clone()
        }
    }

    /// The conditions for `/readyz`.
    pub(super) fn readiness(&self) -> http::ReadinessSource {
        let view = self.clone();
        Arc::new(move || {
            let mirrors = view.mirrors();
            let destination = destination_view(&mirrors);
            let missing = (!destination.reachable).then(|| match destination.error {
                Some(error) => format!("the destination cluster cannot be reached: {error}"),
                None => "the destination cluster has not answered yet".to_owned(),
            });
            let mut missing: Vec<String> = missing.into_iter().collect();
            if !view.states.is_ready() {
                missing.push("the state topic is not loaded yet".to_owned());
            }
            let known = |mirror: &MirrorView| mirror.topics.borrow().known;
            let mirrors = mirrors.iter();
            let mirrors = mirrors.map(|one| (&*one.configured.name, known(one)));
            let now = Arc::clone(&view.group.membership().borrow());
            // Before it has joined the group, this process may still become its leader.
            missing.extend(unknown_work(now.leads || now.members.is_empty(), mirrors));
            http::Readiness { missing }
        })
    }

    /// Sets the gauges that change with time.
    pub(super) fn refresh(&self, metrics: &Metrics) -> http::MetricsRefresh {
        let metrics = metrics.clone();
        let view = self.clone();
        let started = Instant::now();
        Arc::new(move || {
            let age = started.elapsed();
            let seconds = |view: ContactView| view.since_last_answer.unwrap_or(age).as_secs_f64();
            metrics
                .destination_last_contact_seconds
                .set(seconds(destination_view(&view.mirrors())));
            for mirror in view.mirrors().iter() {
                let labels = [&*mirror.configured.name];
                metrics
                    .source_last_contact_seconds
                    .with_label_values(&labels)
                    .set(seconds(mirror.source_contact.view()));
                metrics
                    .stop_estimate_seconds
                    .with_label_values(&labels)
                    .set(mirror.forecaster.stop_time().silent.as_secs_f64());
            }
            let now = Arc::clone(&view.group.membership().borrow());
            let contact = view.group.lease().last_contact();
            let contact = contact.map_or(age, |at| boot_time().saturating_sub(at));
            show_group(&metrics, &now, &view.this(), &view.brokers(), contact);
            metrics
                .unowned_partitions
                .set(whole(view.group.unowned_partitions()));
            metrics.show_state_partitions(
                usize::try_from(view.state_partitions).unwrap_or(0),
                view.states.ready_partitions(),
            );
            metrics.state_keys.set(whole(view.states.model().keys()));
            show_late_writes(&metrics, view.states.model());
        })
    }

    /// The destination's brokers, from the first mirror that knows them.
    fn brokers(&self) -> BTreeSet<BrokerId> {
        let mirrors = self.mirrors();
        let mut known = mirrors.iter().map(|mirror| {
            let leaders = mirror.destination.leaders();
            leaders.brokers.keys().copied().collect::<BTreeSet<_>>()
        });
        known
            .find(|brokers| !brokers.is_empty())
            .unwrap_or_default()
    }

    /// Describes the mirrors at all other processes, at each request.
    pub(super) fn peers(&self, secured: Secured) -> http::PeersSource {
        // Not the connections of the coordinator: a missed deadline closes a connection, with the
        // state changes on it.
        let view = self.clone();
        let peers = Arc::new(Peers::new(secured));
        Arc::new(move || {
            let requests = view
                .others()
                .into_iter()
                .map(|one| describe(Arc::clone(&peers), one));
            Box::pin(join_all(requests))
        })
    }

    /// Builds the status at each request.
    pub(super) fn status(
        &self,
        started_at_seconds: Option<u64>,
        config: &Config,
    ) -> http::StatusSource {
        let servers: Vec<String> = config
            .destination
            .bootstrap_servers
            .iter()
            .map(Address::to_string)
            .collect();
        let view = self.clone();
        let group_id = config.group.id.clone();
        Arc::new(move || {
            let mirrors = &view.mirrors();
            let now = Arc::clone(&view.group.membership().borrow());
            let may_decide = view.group.lease().may_decide();
            let names = mirrors.iter().map(|mirror| &*mirror.configured.name);
            Status {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                started_at_seconds,
                sidecar: view.this.sidecar_id.to_string(),
                group: group_status(&group_id, &now, &view.this(), may_decide),
                destination: cluster_status(
                    servers.clone(),
                    mirrors
                        .iter()
                        .find_map(|mirror| mirror.destination.cluster_id()),
                    destination_view(mirrors),
                ),
                recorded: recorded(view.states.model(), names),
                mirrors: mirrors
                    .iter()
                    .map(|mirror| {
                        let mut shown = MirrorStatus::clone(&mirror.status.borrow());
                        let model = view.states.model();
                        let name = &mirror.configured.name;
                        shown.elsewhere = elsewhere(model, name, &shown.partitions);
                        delay_stops(&mut shown, &model.last_rounds(name));
                        shown.pair = view.states.pairing(name).map(|pairing| pairing.status());
                        shown.jobs = mirror.jobs.view();
                        shown.switch = model.switch(name).and_then(|switch| switch.words());
                        shown.write_fence = mirror.write_fence.notice();
                        shown.group_repeats = mirror.jobs.repeats();
                        shown.stop_estimate_seconds =
                            Some(mirror.forecaster.stop_time().silent.as_secs_f64());
                        shown
                    })
                    .collect(),
            }
        })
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
    let views = mirrors.iter().map(|one| one.destination_contact.view());
    let best = views.min_by_key(|view| {
        let since = view.since_last_answer;
        (!view.reachable, since.is_none(), since)
    });
    best.unwrap_or_default()
}

/// The leader of the group assigns no work, not even the state topic, before it knows the topics of
/// all mirrors.
fn unknown_work<'n>(
    leads: bool,
    mut mirrors: impl Iterator<Item = (&'n str, bool)>,
) -> Option<String> {
    let (name, _) = mirrors.find(|(_, known)| leads && !known)?;
    Some(format!(
        "the topics of mirror {name} are not known yet, and no process gets new work before"
    ))
}

fn whole(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Sets the gauges of the group.
fn show_group(
    metrics: &Metrics,
    now: &Membership,
    this: &Identity,
    brokers: &BTreeSet<BrokerId>,
    contact: Duration,
) {
    metrics.group_members.set(whole(now.members.len()));
    metrics.group_generation.set(i64::from(now.generation));
    metrics.group_contact_seconds.set(contact.as_secs_f64());
    let differs = |member: &&Identity| {
        are_known_to_differ(member.config_fingerprint, this.config_fingerprint)
    };
    let different = now.members.iter().filter(differs).count();
    metrics.config_differs.set(whole(different));
    let alone = without_sidecar(brokers, &now.members);
    metrics.brokers_without_sidecar.set(whole(alone));
}

/// Number of brokers without a member on their host; 0 if no member has a `broker_id`.
fn without_sidecar(brokers: &BTreeSet<BrokerId>, members: &[Identity]) -> usize {
    let beside: BTreeSet<BrokerId> = members.iter().filter_map(|one| one.broker_id).collect();
    if beside.is_empty() {
        return 0;
    }
    brokers.difference(&beside).count()
}

fn group_status(id: &str, now: &Membership, this: &Identity, may_decide: bool) -> GroupStatus {
    let members = now.members.iter().map(|one| MemberStatus {
        sidecar: one.sidecar_id.to_string(),
        broker_id: one.broker_id,
        address: one.advertised.to_string(),
        version: one.version.to_string(),
        config_differs: are_known_to_differ(one.config_fingerprint, this.config_fingerprint),
    });
    GroupStatus {
        id: id.to_owned(),
        generation: now.generation,
        members: members.collect(),
        may_decide,
    }
}

/// The records of these mirrors in the state topic. Leaves out mirrors without records.
fn recorded<'n>(
    model: &ReadModel,
    names: impl Iterator<Item = &'n str>,
) -> BTreeMap<String, RecordedMirror> {
    let known = model.mirrors();
    let of = |name: &str| {
        let mirror = known.get(name);
        let topics = model.topics(&Arc::from(name));
        let held = topics.iter();
        let held =
            held.filter(|(_, value)| !value.restored_configs.is_empty() || value.write_denied);
        let held = held.map(|(topic, value)| HeldTopic {
            topic: Arc::clone(topic),
            restored_configs: value.restored_configs.clone(),
            write_denied: value.write_denied,
        });
        let held = held.collect();
        let late_writes = model.pick_topics(&Arc::from(name), TopicValue::late_writes);
        (mirror.is_some() || !topics.is_empty()).then(|| RecordedMirror {
            held,
            late_writes,
            deleting: mirror.is_some_and(|mirror| mirror.deleting),
            topics: topics
                .into_iter()
                .map(|(topic, value)| (topic, value.desired))
                .collect(),
        })
    };
    names
        .filter_map(|name| Some((name.to_owned(), of(name)?)))
        .collect()
}

/// Sets the gauge of these topics. Its label has only the first producer, so that a further one
/// does not begin another series.
fn show_late_writes(metrics: &Metrics, model: &ReadModel) {
    let all = model.mirrors().into_keys();
    let all: Vec<_> = all
        .map(|mirror| (model.pick_topics(&mirror, TopicValue::late_writes), mirror))
        .collect();
    let gauges = &metrics.source_records_after_stop;
    gauges.reset();
    for (topics, mirror) in all {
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

/// Shows partitions as STOPPING while their groups wait for their last offsets.
fn delay_stops(mirror: &mut MirrorStatus, rounds: &LastRounds) {
    let own = (mirror.partitions.iter_mut())
        .map(|one| (&one.topic, one.partition, &mut one.state, &mut one.reason));
    let others = (mirror.elsewhere.iter_mut())
        .map(|one| (&one.topic, one.partition, &mut one.state, &mut one.reason));
    for (topic, partition, state, reason) in own.chain(others) {
        if rounds.delays(topic, partition, *state) {
            *state = PartitionState::Stopping;
            *reason = Some(rounds.reason(topic).to_owned());
        }
    }
}

/// The partitions of a mirror that are in the state topic and not among `own`.
fn elsewhere(
    model: &ReadModel,
    mirror: &Arc<str>,
    own: &[PartitionStatus],
) -> Vec<RecordedPartition> {
    let own: BTreeSet<(&str, i32)> = own.iter().map(|one| (&*one.topic, one.partition)).collect();
    let topics = model.topics(mirror);
    let recorded = model.partitions_of(mirror).into_iter();
    recorded
        .map(|(key, value)| (key.partition, value))
        .filter(|(key, _)| !own.contains(&(&*key.topic, key.partition)))
        .map(|(key, value)| {
            let topic = topics.get(&key.topic);
            let state = value.shown_state();
            RecordedPartition {
                state: topic.map_or(state, |topic| topic.shown(state)),
                reason: value.error_message.as_deref().map(str::to_owned),
                topic: key.topic,
                partition: key.partition,
            }
        })
        .collect()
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
    fn brokers_without_a_sidecar_count_only_if_a_member_has_a_broker_id() {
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
    fn a_leader_that_does_not_know_the_topics_is_not_ready() {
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
    fn the_group_is_shown_as_this_process_knows_it() {
        let metrics = Metrics::new("0").unwrap();
        let this = member("a", Some(1), 5);
        let other = member("b", None, 6);
        let now = group(vec![this.clone(), other]);
        let brokers = BTreeSet::from([BrokerId(1), BrokerId(2)]);
        show_group(
            &metrics,
            &now,
            &this,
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
        let shown = group_status("g", &now, &this, true);
        assert_eq!((shown.generation, shown.may_decide), (7, true));
        let differ: Vec<_> = shown.members.iter().map(|m| m.config_differs).collect();
        assert_eq!(differ, [false, true]);
        assert_eq!(shown.members[0].address, "h:9");
    }
}
