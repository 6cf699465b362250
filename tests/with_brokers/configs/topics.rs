//! Tests the topic reconciler against real clusters: how it creates destination topics, adds
//! partitions, and rejects topics that cannot be mirrored. The second half tests what
//! `truemirror check` reports.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{CreateAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use truemirror_config::{NamePatterns, OnUnselected, TopicFilter};
use truemirror_coordinator::{CoordinatorParts, Coordinators, Handle, StateTopic, Upstream};
use truemirror_domain::assign::{STATE_TOPIC, Work};
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::side::Side;
use truemirror_domain::topics::desired::{Hold, TopicEntry, TopicGate, TopicSet};
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::cluster::{Cluster, ClusterOptions};
use truemirror_kafka::membership::{GroupMember, GroupOptions, Identity, StateTopicName};
use truemirror_metrics::Metrics;
use truemirror_sync::access::fences::{self, StandbyFences};
use truemirror_sync::configs::ConfigSync;
use truemirror_sync::jobs::Jobs;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::topics::{TopicsError, TopicsOptions, run};

use crate::support::daemon::known;
use crate::support::kafka::{ConfigOf, DESTINATION_RETENTION, KafkaCluster, shared_pair, unique};
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::steps::{grow, produce, trim};
use crate::support::{HANG, operate, poll_until};

fn patterns(texts: &[&str]) -> NamePatterns {
    let mut patterns = NamePatterns::default();
    for text in texts {
        patterns.push(text).unwrap();
    }
    patterns
}

fn wall_clock_ms() -> i64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap();
    i64::try_from(since.as_millis()).unwrap()
}

fn cluster(of: &KafkaCluster, side: Side) -> Cluster {
    let servers = of.bootstrap().split(',').map(str::to_owned).collect();
    Cluster::new(ClusterOptions::new(side, servers)).unwrap()
}

/// Builds the context of a mirror that has not contacted its source yet.
fn context(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topics: watch::Receiver<Arc<TopicSet>>,
    states: Handle,
    refresh_interval: Duration,
) -> MirrorContext {
    let contact = |side| Arc::new(Contact::new("test", side));
    let metrics = Metrics::new("test").unwrap();
    MirrorContext {
        mirror: "test".into(),
        source: cluster(source, Side::Source),
        destination: cluster(destination, Side::Destination),
        source_contact: contact(Side::Source),
        destination_contact: contact(Side::Destination),
        source_cluster_id: None,
        topics,
        states,
        upstream: Upstream::default(),
        known_logs: Default::default(),
        metrics: metrics.clone(),
        jobs: Arc::new(Jobs::new("test".into(), metrics, wall_clock_ms)),
        refresh_interval,
        request_timeout: Duration::from_secs(20),
        wall_clock_ms,
        stop: CancellationToken::new(),
    }
}

/// Creates a group member and coordinators with a unique group and state topic. Nothing is
/// coordinated until the caller runs them.
fn coordinators(destination: &KafkaCluster) -> (GroupMember, Coordinators, Handle) {
    let work: Vec<_> = (0..2)
        .map(|partition| Work {
            partition: TopicPartition::new(STATE_TOPIC, partition),
            leader: None,
        })
        .collect();
    let identity = Identity {
        sidecar_id: "test".into(),
        broker_id: None,
        advertised: "127.0.0.1:1".parse().unwrap(),
        version: "test".into(),
        config_fingerprint: 0,
    };
    let (member, group) = GroupMember::new(
        cluster(destination, Side::Destination),
        GroupOptions::new(&unique("group"), identity),
        watch::channel(Some(work.into())).1,
    );
    let (coordinators, states) = Coordinators::new(CoordinatorParts {
        group_id: "unused".into(),
        name_in_group: StateTopicName::new("unused"),
        mirrors: Vec::new(),
        to_peers: truemirror_kafka::network::dial::Secured::default(),
        cluster: cluster(destination, Side::Destination),
        topic: StateTopic {
            name: unique("state").into(),
            partitions: 2,
            replication_factor: 1,
        },
        group,
        created_after: Vec::new(),
        sidecar: "test".into(),
        incarnation: unique("run").into(),
        address: "".into(),
        request_timeout: Duration::from_secs(20),
        wall_clock_ms,
        metrics: Metrics::new("test").unwrap(),
    });
    (member, coordinators, states)
}

/// The daemon's reconciler for the topics of one mirror, driven by a test.
struct Topics {
    sets: watch::Receiver<Arc<TopicSet>>,
    hold_wanted: mpsc::Sender<Arc<str>>,
    running: JoinSet<Result<(), TopicsError>>,
    _coordinating: JoinSet<()>,
    stop: CancellationToken,
}

impl Topics {
    fn start(source: &KafkaCluster, destination: &KafkaCluster, include: &[&str]) -> Self {
        Self::with_replication_factor(source, destination, include, -1)
    }

    fn with_replication_factor(
        source: &KafkaCluster,
        destination: &KafkaCluster,
        include: &[&str],
        replication_factor: i16,
    ) -> Self {
        let exclude = ["min.insync.replicas"];
        Self::excluding(source, destination, include, replication_factor, &exclude)
    }

    fn excluding(
        source: &KafkaCluster,
        destination: &KafkaCluster,
        include: &[&str],
        replication_factor: i16,
        config_exclude: &[&str],
    ) -> Self {
        let (sender, sets) = watch::channel(Arc::default());
        let (hold_wanted, asked) = mpsc::channel(16);
        let (member, coordinators, states) = coordinators(destination);
        let interval = Duration::from_millis(500);
        let context = context(source, destination, sets.clone(), states, interval);
        let stop = context.stop.clone();
        let mut coordinating = JoinSet::new();
        let stop_member = stop.clone();
        coordinating.spawn(async move { member.run(&stop_member).await.unwrap() });
        let settings = fences::Settings {
            read_only: ReadOnlyPolicy::Detect,
            ..Default::default()
        };
        let fences = StandbyFences::new(context.clone(), settings);
        let options = TopicsOptions {
            public_topics: Default::default(),
            fingerprint: 1,
            filter: TopicFilter {
                include: patterns(include),
                ..TopicFilter::default()
            },
            earlier: Vec::new(),
            on_unselected: OnUnselected::default(),
            settings: truemirror_removal::Settings {
                mirror: Arc::clone(&context.mirror),
                config_exclude: patterns(config_exclude),
                replication_factor,
                on_divergence: OnDivergence::Fail,
                rescue: true,
                keep_deleted: None,
                prefix_limit: 0,
                request_timeout: context.request_timeout,
            },
            state_topic: "__mirror_state".into(),
            last_round: None,
            takeover: None,
            fences: Arc::new(fences),
            compared: CancellationToken::new(),
        };
        coordinating.spawn(coordinators.run(stop.clone()));
        let mut running = JoinSet::new();
        running.spawn(run(context, options, sender, asked));
        Self {
            sets,
            hold_wanted,
            running,
            _coordinating: coordinating,
            stop,
        }
    }

    /// Waits for a topic set that satisfies `fits`.
    async fn until(&mut self, what: &str, fits: impl Fn(&TopicSet) -> bool) -> Arc<TopicSet> {
        let found = timeout(HANG, self.sets.wait_for(|set| fits(set))).await;
        let found = found.ok().map(|set| Arc::clone(&set.unwrap()));
        found.unwrap_or_else(|| panic!("{what}: last was {:?}", self.sets.borrow()))
    }

    /// Waits until the topic's gate satisfies `fits`.
    async fn gate(&mut self, topic: &str, fits: impl Fn(&TopicGate) -> bool) -> TopicEntry {
        let set = self.until(topic, |set| {
            set.topics.get(topic).is_some_and(|entry| fits(&entry.gate))
        });
        set.await.topics[topic].clone()
    }

    async fn unheld(&mut self, topic: &str) -> TopicEntry {
        self.gate(topic, |gate| *gate == TopicGate::Unheld).await
    }

    async fn failed(&mut self, topic: &str) -> (String, bool) {
        let entry = self.gate(topic, |gate| matches!(gate, TopicGate::Failed { .. }));
        match entry.await.gate {
            TopicGate::Failed { reason, permanent } => (reason.to_string(), permanent),
            gate => panic!("{gate:?}"),
        }
    }

    async fn hold(&mut self, topic: &str) -> usize {
        self.hold_wanted.send(topic.into()).await.unwrap();
        let entry = self.gate(topic, |gate| matches!(gate, TopicGate::Held(_)));
        match entry.await.gate {
            TopicGate::Held(hold) => hold.max_message_bytes,
            gate => panic!("{gate:?}"),
        }
    }

    /// Stops the reconciler, which must still be running and must exit cleanly.
    async fn end(mut self) {
        self.stop.cancel();
        let ended = timeout(HANG, self.running.join_next()).await.unwrap();
        assert_eq!(ended.unwrap().unwrap(), Ok(()));
    }
}

fn of(topic: &str) -> ConfigOf {
    ConfigOf::Topic(topic.to_owned())
}

#[tokio::test]
async fn a_topic_is_created_with_the_sources_configs_and_then_gets_the_overrides_for_mirroring() {
    let (source, destination) = shared_pair().await;
    let topic = unique("created");
    let other = unique("created-not");
    let own = [
        ("cleanup.policy", "compact"),
        ("max.message.bytes", "2000000"),
        ("segment.ms", "7654321"),
        ("message.timestamp.type", "LogAppendTime"),
        ("retention.ms", "86400000"),
        ("min.insync.replicas", "2"),
        ("compression.type", "gzip"),
    ];
    source.create_topic(&topic, 3, 1, &own).await;
    destination
        .create_topic(&other, 1, 1, &[("retention.ms", "86400000")])
        .await;
    let mut topics = Topics::start(source, destination, &[&topic]);

    let entry = topics.unheld(&topic).await;
    assert_eq!(entry.partitions, 3);
    assert!(!entry.source_topic_id.is_zero() && !entry.destination_topic_id.is_zero());
    assert_eq!(destination.partitions(&topic).await.unwrap().len(), 3);
    let created = destination.describe_config(&of(&topic)).await;
    let mut wanted = vec![
        ("cleanup.policy", "compact,delete"),
        ("max.message.bytes", "2000000"),
        ("segment.ms", "7654321"),
        ("message.timestamp.type", "CreateTime"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("min.insync.replicas", "1"),
        ("compression.type", "producer"),
    ];
    for (key, value) in &wanted {
        assert_eq!(created[*key], *value, "{key}");
    }

    assert_eq!(topics.hold(&topic).await, 2_000_000);
    let held = destination.describe_config(&of(&topic)).await;
    wanted.extend([
        ("message.timestamp.before.max.ms", "9223372036854775807"),
        ("message.timestamp.after.max.ms", "9223372036854775807"),
    ]);
    for (key, value) in wanted {
        assert_eq!(held[key], value, "{key}");
    }
    let untouched = destination.describe_config(&of(&other)).await;
    assert_eq!(untouched["retention.ms"], "86400000");
    assert_eq!(
        source.describe_config(&of(&topic)).await["retention.ms"],
        "86400000"
    );
    topics.end().await;
}

#[tokio::test]
async fn an_excluded_config_is_not_copied_when_the_topic_is_created() {
    let (source, destination) = shared_pair().await;
    let topic = unique("created-excluding");
    let own = [
        ("max.message.bytes", "2000000"),
        ("retention.ms", "300000"),
        ("segment.ms", "7654321"),
    ];
    source.create_topic(&topic, 1, 1, &own).await;
    let exclude = ["retention.*", "max.message.bytes"];
    let mut topics = Topics::excluding(source, destination, &[&topic], -1, &exclude);
    topics.unheld(&topic).await;
    let created = destination.describe_config(&of(&topic)).await;
    for (key, value) in [
        ("max.message.bytes", "800000"),
        ("retention.ms", DESTINATION_RETENTION),
        ("segment.ms", "7654321"),
    ] {
        assert_eq!(created[key], value, "{key}");
    }
    topics.end().await;
}

#[tokio::test]
async fn an_existing_topic_keeps_its_configs_until_the_overrides_for_mirroring_are_requested() {
    let (source, destination) = shared_pair().await;
    let topic = unique("existing");
    source.create_topic(&topic, 1, 1, &[]).await;
    let own = [
        ("retention.ms", "86400000"),
        ("max.message.bytes", "3000000"),
        ("message.timestamp.after.max.ms", "3600000"),
    ];
    destination.create_topic(&topic, 1, 1, &own).await;
    let mut topics = Topics::start(source, destination, &[&topic]);
    topics.unheld(&topic).await;
    let before = destination.describe_config(&of(&topic)).await;
    for (key, value) in own {
        assert_eq!(before[key], value, "{key}");
    }
    assert_eq!(topics.hold(&topic).await, 3_000_000, "the larger one stays");
    let after = destination.describe_config(&of(&topic)).await;
    assert_eq!(after["retention.ms"], "-1");
    assert_eq!(
        after["message.timestamp.after.max.ms"],
        "9223372036854775807"
    );
    // A second request reads the source again, which now accepts larger batches.
    source
        .alter_config(&of(&topic), &[("max.message.bytes", Some("5000000"))])
        .await;
    topics.hold_wanted.send((&*topic).into()).await.unwrap();
    let larger = TopicGate::Held(Hold {
        may_serve: false,
        max_message_bytes: 5_000_000,
        tombstones_kept: None,
    });
    topics.gate(&topic, |gate| *gate == larger).await;
    topics.end().await;
}

#[tokio::test]
async fn a_process_that_coordinates_no_mirror_notices_a_new_delete_retention_ms_on_the_source() {
    let (source, destination) = shared_pair().await;
    let [changed, same] = ["kept-changed", "kept-same"].map(unique);
    let own = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "7000"),
    ];
    for topic in [&changed, &same] {
        source.create_topic(topic, 1, 1, &own).await;
    }
    // This process coordinates nothing. It learned these values when the topics were held.
    let held = |seconds| TopicEntry {
        partitions: 1,
        source_topic_id: TopicId::default(),
        destination_topic_id: TopicId::default(),
        gate: TopicGate::Held(Hold {
            may_serve: false,
            max_message_bytes: 1_000_000,
            tombstones_kept: Some(Duration::from_secs(seconds)),
        }),
        shared: Vec::new(),
        refused: None,
        failed_at: Vec::new(),
    };
    let topics = [(&*changed, held(60)), (&*same, held(7))];
    let topics = topics.map(|(topic, entry)| (Arc::from(topic), entry));
    let (_sets, set) = watch::channel(Arc::new(TopicSet {
        topics: topics.into(),
        known: true,
        ..TopicSet::default()
    }));
    let (hold, mut asked) = mpsc::channel(16);
    let (_member, _coordinators, states) = coordinators(destination);
    let interval = Duration::from_millis(100);
    let context = context(source, destination, set, states, interval);
    context.source_contact.answered();
    let mut running = JoinSet::new();
    let configs = ConfigSync {
        context,
        exclude: NamePatterns::default(),
        hold,
        synced: Arc::default(),
    };
    running.spawn(configs.run());
    // Both topics are checked repeatedly, but only the changed one is reported.
    for _ in 0..2 {
        let topic = timeout(HANG, asked.recv()).await.unwrap().unwrap();
        assert_eq!(*topic, *changed);
    }
}

#[tokio::test]
async fn partitions_are_added_to_match_the_source_and_config_overrides_are_kept() {
    let (source, destination) = shared_pair().await;
    let topic = unique("grows");
    source.create_topic(&topic, 3, 1, &[]).await;
    let mut topics = Topics::start(source, destination, &[&topic]);
    topics.unheld(&topic).await;
    topics.hold(&topic).await;
    grow(source, &topic, 6).await;
    let set = topics.until("six partitions", |set| set.topics[&*topic].partitions == 6);
    assert!(matches!(set.await.topics[&*topic].gate, TopicGate::Held(_)));
    assert_eq!(destination.partitions(&topic).await.unwrap().len(), 6);
    topics.end().await;
}

#[tokio::test]
async fn a_destination_topic_with_more_partitions_is_rejected_until_the_counts_match() {
    let (source, destination) = shared_pair().await;
    let topic = unique("wider");
    source.create_topic(&topic, 3, 1, &[]).await;
    let own = [("retention.ms", "86400000")];
    destination.create_topic(&topic, 5, 1, &own).await;
    let mut topics = Topics::start(source, destination, &[&topic]);
    let (reason, permanent) = topics.failed(&topic).await;
    assert!(
        reason.contains("has 5 partitions") && reason.contains("has 3") && !permanent,
        "{reason}"
    );
    topics.hold_wanted.send((&*topic).into()).await.unwrap();
    // The topic is rejected again. The earlier request must not cause it to be held later.
    grow(source, &topic, 4).await;
    let refused_again = |gate: &TopicGate| matches!(gate, TopicGate::Failed { reason, .. } if reason.facts.contains("has 4"));
    topics.gate(&topic, refused_again).await;
    grow(source, &topic, 5).await;
    let entry = topics.unheld(&topic).await;
    assert_eq!(entry.partitions, 5);
    let configs = destination.describe_config(&of(&topic)).await;
    assert_eq!(configs["retention.ms"], "86400000", "nothing was changed");
    topics.end().await;
}

#[tokio::test]
async fn patterns_match_whole_names_and_internal_topics_are_never_mirrored() {
    let (source, destination) = shared_pair().await;
    let orders = unique("orders");
    let longer = format!("{orders}2");
    let in_front = format!("x{orders}");
    for topic in [&orders, &longer, &in_front] {
        source.create_topic(topic, 1, 1, &[]).await;
    }
    // Use the partition count that the broker itself gives `__consumer_offsets`.
    for (internal, partitions) in [("__consumer_offsets", 3), ("__mirror_state", 1)] {
        source.create_topic(internal, partitions, 1, &[]).await;
    }
    // Other tests have state topics of other names here.
    let internal = "__(consumer_offsets|mirror_state)";
    let include = [&orders, "__consumer_offsets", "__mirror_state", internal];
    let mut topics = Topics::start(source, destination, &include);
    let set = topics.until("the topic", |set| !set.topics.is_empty());
    let names: Vec<_> = set.await.topics.keys().map(ToString::to_string).collect();
    assert_eq!(names, std::slice::from_ref(&orders));

    // The pattern selects exactly the matching topics, including an empty one that is created
    // later.
    let mut all = Topics::start(source, destination, &[&format!(".*{orders}.*"), internal]);
    let set = all.until("three", |set| set.topics.len() >= 3).await;
    let late = format!("{orders}-late");
    let empty = format!("{orders}-empty");
    source.create_topic(&late, 1, 1, &[]).await;
    let producer = Producer::new(&source.bootstrap(), &ProducerOptions::default()).await;
    producer.produce(&late, 0, &records(1, 10)).await;
    source.create_topic(&empty, 4, 1, &[]).await;
    assert_eq!(set.topics.len(), 3);
    let set = all.until("five", |set| set.topics.len() >= 5).await;
    assert_eq!(set.topics.len(), 5);
    assert_eq!(set.topics[&*empty].partitions, 4);
    assert_eq!(destination.partitions(&empty).await.unwrap().len(), 4);
    assert!(destination.partitions("__mirror_state").await.is_err());
    assert_eq!(topics.sets.borrow().topics.len(), 1);
    topics.end().await;
    all.end().await;
}

#[tokio::test]
async fn deleted_or_recreated_source_topics_are_unmirrored_but_the_last_one_is_marked_failed() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("lost");
    let names = ["deleted", "recreated", "last"].map(|name| format!("{prefix}-{name}"));
    let [deleted, recreated, last] = &names;
    for topic in &names {
        source.create_topic(topic, 1, 1, &[]).await;
    }
    let mut topics = Topics::start(source, destination, &[&format!("{prefix}-.*")]);
    for topic in &names {
        topics.unheld(topic).await;
        topics.hold(topic).await;
    }

    source.delete_topic(deleted).await;
    source.delete_topic(recreated).await;
    source.create_topic(recreated, 1, 1, &[]).await;
    let has_only_last = |set: &TopicSet| set.topics.keys().map(AsRef::as_ref).eq([last.as_str()]);
    topics.until("one topic is left", has_only_last).await;

    source.delete_topic(last).await;
    let (reason, permanent) = topics.failed(last).await;
    assert!(permanent && reason.contains("its copy is kept"), "{reason}");
    for topic in &names {
        assert_eq!(destination.partitions(topic).await.unwrap().len(), 1);
    }
    topics.end().await;
}

#[tokio::test]
async fn a_rejected_topic_creation_is_reported_and_retried() {
    let (source, destination) = shared_pair().await;
    let topic = unique("replicated");
    source.create_topic(&topic, 1, 1, &[]).await;
    let mut topics = Topics::with_replication_factor(source, destination, &[&topic], 3);
    let (reason, permanent) = topics.failed(&topic).await;
    assert!(
        !permanent && reason.contains("INVALID_REPLICATION_FACTOR") && reason.contains("= 3 needs"),
        "{reason}"
    );
    // A retry succeeds after any fix. Here the test creates the topic.
    destination.create_topic(&topic, 1, 1, &[]).await;
    topics.unheld(&topic).await;
    topics.end().await;
}

#[tokio::test]
async fn mirroring_a_cluster_to_itself_is_rejected() {
    let (source, _) = shared_pair().await;
    let mut topics = Topics::start(source, source, &["never-there"]);
    let ended = timeout(HANG, topics.running.join_next()).await.unwrap();
    let error = ended.unwrap().unwrap().unwrap_err();
    let TopicsError::SameCluster { cluster_id } = error;
    assert_eq!(&*cluster_id, source.cluster_id());
}

/// Runs `check` with one mirror, whose `[mirror.topics]` table has the lines in `topics`. Returns
/// the exit code, and stdout and stderr together.
async fn check(
    source: &str,
    destination: &str,
    topics: &str,
    arguments: &[&str],
) -> (Option<i32>, String) {
    let quoted = |servers: &str| {
        let servers: Vec<String> = servers.split(',').map(|s| format!("{s:?}")).collect();
        servers.join(", ")
    };
    let mut config = tempfile::NamedTempFile::new().unwrap();
    write!(
        config,
        "[destination]\nbootstrap_servers = [{}]\nconnect_timeout = \"10s\"\n[[mirror]]\nname = \"m\"\n[mirror.source]\n\
         bootstrap_servers = [{}]\n[mirror.topics]\n{topics}\n",
        quoted(destination),
        quoted(source),
    )
    .unwrap();
    operate::check(config.path(), arguments).await
}

#[tokio::test]
async fn check_passes_for_two_healthy_clusters_and_changes_nothing() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("checked");
    let there = format!("{prefix}-there");
    let missing = format!("{prefix}-missing");
    // Neither compaction nor LogAppendTime blocks mirroring.
    let compacted = [("cleanup.policy", "compact")];
    let stamped = [("message.timestamp.type", "LogAppendTime")];
    source.create_topic(&there, 2, 1, &compacted).await;
    source.create_topic(&missing, 2, 1, &stamped).await;
    let own = [("retention.ms", "86400000")];
    destination.create_topic(&there, 2, 1, &own).await;
    let include = format!(
        "include = [\"{prefix}-.*\", \"not-there\"]\n[mirror.groups]\ninclude = [\"{prefix}-.*\"]"
    );

    // Other tests create SCRAM users and internal topics on the shared source. `check` rightly
    // warns of these users, and of an internal topic that is still loading.
    let text = poll_until("no further warning", async || {
        let (code, text) =
            check(&source.bootstrap(), &destination.bootstrap(), &include, &[]).await;
        assert_eq!(code, Some(0), "{text}");
        let is_expected =
            |row: &&str| row.contains("\"not-there\"") || row.contains("principals are unknown");
        let mut warnings = text.lines().filter(|row| row.contains("┆ WARN"));
        match warnings.find(|row| !is_expected(row)) {
            Some(row) => Err(row.to_owned()),
            None => Ok(text),
        }
    })
    .await;

    for part in [
        "2 topics match",
        &missing,
        source.cluster_id(),
        "1 of 1 reachable",
        "would create 1 of 1",
        "\"not-there\" matches no topic",
        "producer.id.expiration.ms",
        "all 18 APIs are supported",
        "all 7 APIs are supported",
        "10s; broker 1 allows 500ms to 30m",
        "__mirror_state would be created: 50 partitions, replication factor 1",
        "Write, Read, Describe, DescribeConfigs; topics: 1",
        "right to write markers",
        "truemirror can write control records",
        "truemirror",
        "Write, Read, Delete, Describe, AlterConfigs, DescribeConfigs; topics: 2",
        if text.contains("principals are unknown") {
            "2 WARN, 0 FAIL"
        } else {
            "1 WARN, 0 FAIL"
        },
    ] {
        assert!(text.contains(part), "{part} in\n{text}");
    }
    assert!(
        !text.contains(known("truemirror fills")),
        "all logs begin at 0: {text}"
    );
    assert!(destination.partitions(&missing).await.is_err());
    assert!(destination.partitions("__mirror_state").await.is_err());
    let configs = destination.describe_config(&of(&there)).await;
    assert_eq!(configs["retention.ms"], "86400000");
}

#[tokio::test]
async fn check_reports_an_unsuitable_state_topic_and_an_excessive_session_timeout() {
    let (source, destination) = shared_pair().await;
    let fit = unique("states");
    let unfit = unique("no-states");
    let own = [("cleanup.policy", "compact")];
    destination.create_topic(&fit, 3, 1, &own).await;
    destination.create_topic(&unfit, 2, 1, &[]).await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let checked = async |state: &str, session: &str| {
        let topics = format!(
            "include = [\"not-there\"]\n[state]\ntopic = \"{state}\"\npartitions = 3\n[group]\nid = \"{state}\"\n\
             session_timeout = \"{session}\""
        );
        check(&from, &to, &topics, &[]).await
    };
    let (code, text) = checked(&fit, "10s").await;
    assert_eq!(code, Some(0), "{text}");
    let found = format!("{fit}, 3 partitions, cleanup.policy=compact");
    assert!(text.contains(&found), "{found} in\n{text}");

    let (code, text) = checked(&unfit, "31m").await;
    assert_eq!(code, Some(1), "{text}");
    for part in [
        &format!("{unfit} has 2 partitions, state.partitions is 3"),
        "set state.partitions = 2",
        &format!(
            "{unfit} has cleanup.policy=delete, but the state topic needs cleanup.policy=compact"
        ),
        &format!("--entity-name {unfit} --add-config cleanup.policy=compact"),
        "31m; broker 1 allows 500ms to 30m",
        "change group.session_timeout, or group.max.session.timeout.ms on all brokers",
        "3 FAIL",
    ] {
        assert!(text.contains(part), "{part} in\n{text}");
    }
}

#[tokio::test]
async fn check_reports_each_address_that_it_tried_and_why_it_failed() {
    let (source, _) = shared_pair().await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = (silent.local_addr().unwrap(), silent);
    let closed = format!("127.0.0.1:{}", crate::support::process::free_port());
    let destination = format!("{closed},{},no-such-host.invalid:9092", silent.0);
    let include = "include = [\"x\"]";
    let (code, text) = check(&source.bootstrap(), &destination, include, &[]).await;
    assert_eq!(code, Some(1), "{text}");
    for part in [
        &format!("cannot reach the destination: cannot connect to 127.0.0.1 ({closed})"),
        "Connection refused",
        &format!("{} accepts connections but", silent.0),
        "does not respond to Kafka requests",
        "cannot resolve no-such-host.invalid",
        "3 FAIL",
        "source brokers",
    ] {
        assert!(text.contains(part), "{part} in\n{text}");
    }
}

#[tokio::test]
async fn check_reports_topics_that_cannot_be_mirrored_and_identical_clusters() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("hindered");
    let wide = format!("{prefix}-wide");
    source.create_topic(&wide, 3, 1, &[]).await;
    destination.create_topic(&wide, 5, 1, &[]).await;
    let missing = format!("{prefix}-missing");
    source.create_topic(&missing, 1, 1, &[]).await;
    let topics = format!("include = [\"{prefix}-.*\"]\nreplication_factor = 3");
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let (code, text) = check(&from, &to, &topics, &["--json"]).await;
    assert_eq!(code, Some(1), "{text}");
    let report: serde_json::Value = serde_json::from_str(&text).unwrap();
    let rows = report["rows"].as_array().unwrap();
    let has = |check: &str, result: &str, part: &str| {
        let fits = |row: &&serde_json::Value| {
            row["check"] == check
                && row["result"] == result
                && row["found"].as_str().unwrap().contains(part)
        };
        assert!(rows.iter().any(|row| fits(&row)), "{check} {part}: {text}");
    };
    has("partitions", "FAIL", &format!("{wide}: "));
    has("partitions", "FAIL", "has 5 partitions");
    has("replication factor", "FAIL", "configured as 3");
    assert!(
        rows.iter().all(|row| row["check"] != "topic creation"),
        "one cause has one row: {text}"
    );

    let same = from.replace("127.0.0.1", "localhost");
    let (code, text) = check(&from, &same, "include = [\"x\"]", &[]).await;
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("are the same cluster"), "{text}");
}

#[tokio::test]
async fn check_reports_how_many_offsets_need_filler_records_when_a_source_log_starts_above_0() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("begins");
    let trimmed = format!("{prefix}-trimmed");
    let copied = format!("{prefix}-copied");
    let whole = format!("{prefix}-whole");
    for topic in [&trimmed, &copied, &whole] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 100)).await;
    }
    // A copy that ends below the source's log start offset may have been mirrored earlier. A copy
    // that reaches it needs no fillers.
    for (topic, count) in [(&copied, 10), (&whole, 60)] {
        destination.create_topic(topic, 1, 1, &[]).await;
        produce(destination, topic, 0, &records(1, count)).await;
        // Records of another producer could not be compared, and `check` would fail.
        trim(destination, topic, count.try_into().unwrap()).await;
    }
    for (topic, start) in [(&trimmed, 40), (&copied, 90), (&whole, 60)] {
        trim(source, topic, start).await;
    }
    let from = source.bootstrap();
    let to = destination.bootstrap();
    for (limit, exit, result, words, remedy) in [
        (40, 0, "OK", "40 offsets", ""),
        (
            39,
            1,
            "FAIL",
            "partition 0 has 40 of these offsets, mirror.fill.prefix_limit is 39",
            "raise mirror.fill.prefix_limit to 40, or exclude the topic",
        ),
    ] {
        let topics = format!("include = [\"{prefix}-.*\"]\n[mirror.fill]\nprefix_limit = {limit}");
        let (code, text) = check(&from, &to, &topics, &["--json"]).await;
        assert_eq!(code, Some(exit), "{text}");
        let report: serde_json::Value = serde_json::from_str(&text).unwrap();
        let rows = report["rows"].as_array().unwrap();
        let rows: Vec<_> = rows.iter().filter(|row| row["check"] == "prefix").collect();
        assert_eq!(rows.len(), 2, "{text}");
        let found = |row: usize| rows[row]["found"].as_str().unwrap();
        assert_eq!(rows[0]["result"], "OK", "{text}");
        assert!(found(0).contains(&copied), "{text}");
        assert!(found(0).contains("80 offsets"), "{text}");
        assert!(found(0).contains("mirror.policy.on_gap"), "{text}");
        assert_eq!(rows[1]["result"], result, "{text}");
        assert!(found(1).contains(&trimmed), "{text}");
        assert!(found(1).contains(words), "{text}");
        assert_eq!(rows[1]["what_to_do"], remedy, "{text}");
    }
    assert!(destination.partitions(&trimmed).await.is_err());
}

#[tokio::test]
async fn missing_permissions_are_named_with_the_command_that_grants_them() {
    let (source, _) = shared_pair().await;
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let options = crate::support::kafka::ClusterOptions::new("guarded")
        .with("authorizer.class.name", authorizer)
        .with("super.users", "User:nobody")
        .with("allow.everyone.if.no.acl.found", "true");
    let destination = KafkaCluster::start(options).await;
    let topic = unique("guarded");
    source.create_topic(&topic, 1, 1, &[]).await;
    let own = [("retention.ms", "86400000")];
    destination.create_topic(&topic, 1, 1, &own).await;
    // Kafka's codes: topic 2, group 3, cluster 4; literal 3, allow 3; Read 3, ClusterAction 9,
    // DescribeConfigs 10. Once a resource has an ACL, all other access to it is denied. The broker
    // itself needs ClusterAction. That ACL comes last, because no more ACLs can be created after
    // it.
    let us = "User:ANONYMOUS";
    let other = "User:other";
    for (kind, name, principal, operation) in [
        (2, &*topic, us, 3),
        (2, &*topic, us, 10),
        (2, "__mirror_state", other, 3),
        (3, "truemirror", other, 3),
        (4, "kafka-cluster", us, 9),
    ] {
        let acl = AclCreation::default()
            .with_resource_type(kind)
            .with_resource_name(StrBytes::from_string(name.to_owned()))
            .with_resource_pattern_type(3)
            .with_principal(StrBytes::from_static_str(principal))
            .with_host(StrBytes::from_static_str("*"))
            .with_operation(operation)
            .with_permission_type(3);
        let request = CreateAclsRequest::default().with_creations(vec![acl]);
        let answer = destination.admin(3, &request).await;
        assert_eq!(answer.results[0].error_code, 0, "{answer:?}");
    }
    // The broker applies the ACLs in order, after a short delay. The last one denies us
    // DescribeAcls.
    let rules = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_pattern_type_filter(1)
        .with_operation(1)
        .with_permission_type(1)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None);
    poll_until("the last rule is in force", async || {
        let answer = destination.admin(3, &rules).await;
        // CLUSTER_AUTHORIZATION_FAILED.
        (answer.error_code == 31)
            .then_some(())
            .ok_or_else(|| format!("{answer:?}"))
    })
    .await;

    let include = format!("include = [\"{topic}\"]\n[mirror.acls]\ninclude = [\"*\"]");
    let to = destination.bootstrap();
    let (code, text) = check(&source.bootstrap(), &to, &include, &[]).await;
    assert_eq!(code, Some(1), "{text}");
    let grant =
        format!("kafka-acls.sh --bootstrap-server {to} --add --allow-principal User:ANONYMOUS");
    for part in [
        &format!(
            "{grant} --operation Write --operation Delete --operation AlterConfigs --topic {topic}"
        ),
        "CreateTopics of __mirror_state was refused: TOPIC_AUTHORIZATION_FAILED",
        &format!(
            "{grant} --operation Create --operation Write --operation Read --operation Describe --operation DescribeConfigs \
             --topic __mirror_state"
        ),
        "truemirror: Read is missing, so no process can join the group",
        &format!("{grant} --operation Read --group truemirror"),
        // ClusterAction is enough, although the broker shows no operations without Describe.
        "truemirror can write control records",
        "source: the cluster has no authorizer, so ACLs are not synced",
        "destination: DescribeAcls of ACLs was refused: CLUSTER_AUTHORIZATION_FAILED",
    ] {
        assert!(text.contains(part), "{part} in\n{text}");
    }
    for untouched in ["__mirror_state", "__consumer_offsets"] {
        assert!(destination.partitions(untouched).await.is_err());
    }

    let mut topics = Topics::start(source, &destination, &[&topic]);
    topics.unheld(&topic).await;
    topics.hold_wanted.send((&*topic).into()).await.unwrap();
    let (reason, permanent) = topics.failed(&topic).await;
    for part in [
        "TOPIC_AUTHORIZATION_FAILED",
        "--operation AlterConfigs",
        &format!("kafka-configs.sh --bootstrap-server {to} --alter"),
        "retention.ms=[-1]",
    ] {
        assert!(reason.contains(part), "{part} in {reason}");
    }
    assert!(!permanent, "granted later, it goes on");
    topics.end().await;
}
