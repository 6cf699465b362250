//! Tests how the topic reconciler reacts to topic listings and to records in the state topic. They
//! need no cluster, because steps such as creating a topic are only queued and never run.

use truemirror_config::NamePatterns;
use truemirror_coordinator::{Handle, Upstream};
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{
    MirrorPartition, MirrorValue, PartitionValue, StateKey, StateRecord, StateValue, TopicValue,
};
use truemirror_domain::topics::desired::TopicAction;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId};
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, PartitionMetadata, TopicMetadata};
use truemirror_kafka::network::connect::{Address, BoxStream, Closing, Connect, ConnectError};
use truemirror_metrics::Metrics;
use truemirror_wire::error_code::ErrorCode;

use super::events::TopicWork;
use super::*;
use crate::jobs::Jobs;
use crate::topics::events::ListingError;

const SECOND: Duration = Duration::from_secs(1);

/// Builds the reconciler of mirror "m", which mirrors every topic. `states` has the contents of the
/// state topic.
fn reconciler_of_all(states: Handle) -> (TopicReconciler, watch::Receiver<Arc<TopicSet>>) {
    let cluster = |side| Cluster::new(ClusterOptions::new(side, vec!["127.0.0.1:1".into()]));
    let contact = |side| Arc::new(Contact::new("m", side));
    let (sets, shown) = watch::channel(Arc::default());
    let metrics = Metrics::new("0").unwrap();
    let context = MirrorContext {
        known_logs: Default::default(),
        mirror: "m".into(),
        source: cluster(Side::Source).unwrap(),
        destination: cluster(Side::Destination).unwrap(),
        source_contact: contact(Side::Source),
        destination_contact: contact(Side::Destination),
        source_cluster_id: None,
        topics: shown.clone(),
        states,
        upstream: Upstream::default(),
        metrics: metrics.clone(),
        jobs: Arc::new(Jobs::new("m".into(), metrics, || 0)),
        refresh_interval: SECOND,
        request_timeout: SECOND,
        wall_clock_ms: || 0,
        stop: CancellationToken::new(),
    };
    let mut filter = TopicFilter::default();
    filter.include.push(".*").unwrap();
    let options = TopicsOptions {
        filter,
        earlier: Vec::new(),
        on_unselected: OnUnselected::default(),
        settings: Settings {
            mirror: "m".into(),
            config_exclude: NamePatterns::default(),
            replication_factor: -1,
            on_divergence: OnDivergence::Fail,
            rescue: true,
            keep_deleted: None,
            prefix_limit: 0,
            request_timeout: SECOND,
        },
        state_topic: "__mirror_state".into(),
        fingerprint: 1,
        compared: CancellationToken::new(),
        last_round: None,
        takeover: None,
        public_topics: NamePatterns::default(),
        fences: Arc::new(StandbyFences::new(
            context.clone(),
            crate::access::fences::Settings {
                read_only: ReadOnlyPolicy::Detect,
                ..Default::default()
            },
        )),
    };
    (TopicReconciler::new(context, options, sets), shown)
}

/// Gives the reconciler the metadata of both clusters, with these topics of one partition each.
fn listed(reconciler: &mut TopicReconciler, at_source: &[&str], at_destination: &[&str]) {
    let listings = BySide {
        source: cluster("source", at_source),
        destination: cluster("destination", at_destination),
    };
    reconciler
        .handle(Event::Listed {
            listings,
            absent: BTreeSet::new(),
        })
        .unwrap();
}

fn cluster(id: &str, topics: &[&str]) -> Listing {
    let topic = |name: &&str| {
        let partition = PartitionMetadata {
            leader: Some(BrokerId(1)),
            leader_epoch: LeaderEpoch(0),
            replicas: vec![BrokerId(1)],
            isr: Vec::new(),
            error: ErrorCode::NONE,
        };
        let topic = TopicMetadata {
            topic_id: TopicId([1; 16]),
            is_internal: false,
            error: ErrorCode::NONE,
            partitions: [(0, partition)].into(),
        };
        (Arc::from(*name), topic)
    };
    Ok(Arc::new(Metadata {
        cluster_id: Some(id.into()),
        topics: topics.iter().map(topic).collect(),
        ..Metadata::default()
    }))
}

fn mirror(value: Option<MirrorValue>) -> StateRecord {
    StateRecord {
        key: StateKey::Mirror { mirror: "m".into() },
        value: value.map(StateValue::Mirror),
    }
}

/// The state record of topic "t" after the mirror has started on it.
fn begun() -> StateRecord {
    let mirror = "m".into();
    let topic = "t".into();
    let value = TopicValue {
        state_epoch: 1,
        source_topic_id: TopicId([1; 16]),
        destination_topic_id: TopicId([1; 16]),
        ..TopicValue::default()
    };
    StateRecord {
        key: StateKey::Topic { mirror, topic },
        value: Some(StateValue::Topic(value)),
    }
}

#[tokio::test]
async fn a_mirror_that_is_being_deleted_at_startup_publishes_an_empty_topic_set() {
    let marked = MirrorValue {
        deleting: true,
        ..MirrorValue::default()
    };
    let (mut reconciler, shown) =
        reconciler_of_all(Handle::from_state_records(vec![mirror(Some(marked))]));
    listed(&mut reconciler, &[], &[]);
    let set = Arc::clone(&shown.borrow());
    assert!(set.known && set.topics.is_empty(), "{set:?}");
}

#[tokio::test]
async fn a_new_source_topic_is_not_mirrored_after_mirroring_of_all_topics_was_stopped() {
    for (desired, with_all, begins) in [
        (DesiredState::Mirroring, false, true),
        (DesiredState::Stopped, false, true),
        (DesiredState::Stopped, true, false),
    ] {
        let mut record = begun();
        if let Some(StateValue::Topic(topic)) = &mut record.value {
            topic.desired = desired;
            topic.stopped_with_all = with_all;
        }
        let (mut reconciler, _shown) = reconciler_of_all(Handle::from_state_records(vec![record]));
        listed(&mut reconciler, &["t", "new"], &["t"]);
        assert_eq!(reconciler.topics.get("new").is_some(), begins);
    }
}

#[tokio::test]
async fn a_topic_missing_from_the_source_fails_unless_its_mirroring_was_stopped() {
    for (desired, fails) in [
        (DesiredState::Mirroring, true),
        (DesiredState::Stopped, false),
    ] {
        let mut record = begun();
        if let Some(StateValue::Topic(topic)) = &mut record.value {
            topic.desired = desired;
        }
        let (mut reconciler, _shown) = reconciler_of_all(Handle::from_state_records(vec![record]));
        listed(&mut reconciler, &[], &[]);
        listed(&mut reconciler, &[], &[]);
        let gate = &reconciler.topics.get("t").unwrap().entry().gate;
        assert_eq!(matches!(gate, TopicGate::Failed { .. }), fails, "{gate:?}");
    }
}

#[tokio::test]
async fn a_deleted_topic_stays_failed_only_if_mirroring_had_started() {
    let (mut reconciler, shown) = reconciler_of_all(Handle::from_state_records(vec![begun()]));
    listed(&mut reconciler, &["t", "new"], &["t", "new"]);
    assert!(shown.borrow().topics.contains_key("new"));

    listed(&mut reconciler, &[], &["t", "new"]);
    listed(&mut reconciler, &[], &["t", "new"]);
    reconciler.check_states();

    let set = Arc::clone(&shown.borrow());
    assert!(matches!(set.topics["t"].gate, TopicGate::Failed { .. }));
    assert!(!set.topics.contains_key("new"), "{set:?}");
}

#[tokio::test]
async fn with_an_unreachable_source_only_previously_mirrored_topics_become_ready() {
    let (mut reconciler, _shown) = reconciler_of_all(Handle::from_state_records(vec![begun()]));
    listed(&mut reconciler, &["t", "new"], &[]);
    let silent = Err(ListingError::Unresponsive);
    let listings = BySide {
        source: silent,
        destination: cluster("destination", &["t", "new"]),
    };
    reconciler
        .handle(Event::Listed {
            listings,
            absent: BTreeSet::new(),
        })
        .unwrap();
    let is_ready = |name| reconciler.topics.get(name).unwrap().is_ready();
    assert!(is_ready("t") && !is_ready("new"));
}

#[tokio::test(start_paused = true)]
async fn the_topic_set_is_incomplete_until_the_source_state_topic_loads_or_times_out() {
    let (mut reconciler, shown) = reconciler_of_all(Handle::from_state_records(vec![begun()]));
    let at_source = ["t", "__mirror_state"];
    listed(&mut reconciler, &at_source, &["t"]);
    let set = Arc::clone(&shown.borrow());
    assert!(!set.known, "{set:?}");
    // The source's state topic cannot be read, so the reconciler's wait for it times out.
    tokio::time::advance(60 * SECOND).await;
    listed(&mut reconciler, &at_source, &["t"]);
    let set = Arc::clone(&shown.borrow());
    assert!(set.known && set.topics.contains_key("t"), "{set:?}");
}

#[tokio::test]
async fn config_overrides_count_as_removed_when_another_process_restores_the_configs() {
    let (reconciler, _) = reconciler_of_all(Handle::from_state_records(vec![begun()]));
    let hold = truemirror_domain::topics::desired::Hold {
        may_serve: true,
        max_message_bytes: 1,
        tombstones_kept: None,
    };
    let restored = TopicValue::default();
    let held = TopicValue {
        restored_configs: vec![("retention.ms".into(), None)],
        ..TopicValue::default()
    };
    let mut topic = Topic::new(&"t".into());
    topic.on(
        TopicEvent::RivalPauseEnded(hold),
        &reconciler.context,
        &mut Effects::new(),
    );
    // The first state record has no overrides, but it was written before they were applied, so it
    // must not count as a restore.
    for (record, is_held) in [(&restored, true), (&held, true), (&restored, false)] {
        let follow_up = topic.on(
            TopicEvent::RecordRead(record),
            &reconciler.context,
            &mut Effects::new(),
        );
        assert_eq!(follow_up == FollowUp::Publish, !is_held);
        assert_eq!(topic.is_held(), is_held);
    }
}

#[test]
fn config_overrides_do_not_wait_for_the_creation_of_other_topics() {
    let create = || TopicWork::Prepare {
        partitions: 1,
        step: TopicAction::Create,
    };
    let mut steps = StepQueue::default();
    for number in 0..250 {
        steps.push(format!("new-{number}").into(), create());
    }
    assert_eq!(steps.pop_steps().len(), 200);
    for number in 0..101 {
        steps.push(format!("created-{number}").into(), TopicWork::Hold);
    }
    assert_eq!(steps.pop_steps().len(), 100);

    for _ in 0..50 {
        assert!(steps.pop_steps().is_empty());
        steps.ended(&StepResult::Held(Err(StepError::Waiting("later".into()))));
    }
    assert!(matches!(steps.pop_steps()[..], [(_, TopicWork::Hold)]));
}

#[test]
fn throttled_topic_creations_do_not_block_work_on_other_topics() {
    let prepare = |step| TopicWork::Prepare {
        partitions: 1,
        step,
    };
    let mut steps = StepQueue::default();
    for number in 0..250 {
        steps.push(format!("new-{number}").into(), prepare(TopicAction::Create));
    }
    assert_eq!(steps.pop_steps().len(), 200);

    steps.push("differs".into(), TopicWork::Recreate);
    steps.push("exists".into(), prepare(TopicAction::Nothing));
    let started = steps
        .pop_steps()
        .into_iter()
        .map(|(topic, _)| topic.to_string());
    assert_eq!(started.collect::<Vec<_>>(), ["differs", "exists"]);

    for _ in 0..100 {
        steps.ended(&StepResult::Prepared {
            partitions: 1,
            is_mutation: true,
            result: Err(StepError::Waiting("later".into())),
        });
    }
    assert_eq!(steps.pop_steps().len(), 50);
}

#[tokio::test(start_paused = true)]
async fn reading_configs_from_an_unresponsive_source_ends_when_mirroring_is_stopped() {
    for (desired, state, waits) in [
        (DesiredState::Stopped, PartitionState::Stopped, false),
        (DesiredState::Stopped, PartitionState::Stopping, true),
        (DesiredState::Mirroring, PartitionState::Stopped, true),
    ] {
        let name = Arc::from("t");
        let mut topic = begun();
        if let Some(StateValue::Topic(topic)) = &mut topic.value {
            topic.desired = desired;
        }
        let partition = StateRecord {
            key: StateKey::Partition(MirrorPartition::new(&"m".into(), &name, 0)),
            value: Some(StateValue::Partition(PartitionValue {
                state,
                ..PartitionValue::default()
            })),
        };

        let (reconciler, _) = reconciler_of_all(Handle::from_state_records(vec![topic, partition]));
        let TopicReconciler { context, .. } = reconciler;
        let mut context = Arc::into_inner(context).unwrap();
        let options = context.source.options().clone();
        context.shared.source = Cluster::with_connector(options, Arc::new(Unresponsive)).unwrap();

        let reading = prepare::hold::read_original(&context, &name, TopicId([1; 16]), 1);
        let outcome = tokio::time::timeout(SECOND, reading).await;
        assert_eq!(outcome.is_err(), waits, "{desired:?}, {state:?}");
    }
}

/// A network in which connection attempts hang forever.
struct Unresponsive;

impl Connect for Unresponsive {
    fn connect<'a>(
        &'a self,
        _: &'a Address,
        _: Closing,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        Box::pin(std::future::pending())
    }
}
