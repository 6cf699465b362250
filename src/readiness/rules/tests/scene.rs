//! The fixture for the tests of the readiness rules. A `Scene` holds the facts of a healthy one-way
//! mirror from `east` to `west`, which a test modifies before it applies the rules.
#![cfg(test)]

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use truemirror_config::Config;
use truemirror_coordinator::{ReadModel, TopicSelector, Upstream};
use truemirror_domain::access::authorizer::example_rules;
use truemirror_domain::failback::history::History;
use truemirror_domain::seen::{Readings, Seen, Unread};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::differences::{DifferenceKind, NotedDifference, Subject};
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{
    MirrorPartition, MirrorValue, PartitionValue, StateKey, StateRecord, StateValue, TopicValue,
};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_inventory::logs::SourceOffsets;
use truemirror_inventory::{Access, ClusterFacts, GroupState, Groups};
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::cluster::{Metadata, PartitionMetadata, TopicMetadata};
use truemirror_kafka::consumer_groups::readers::ActiveGroup;
use truemirror_kafka::membership::Identity;
use truemirror_kafka::membership::described::DescribedMember;
use truemirror_wire::error_code::ErrorCode;

use crate::depth::Depth;
use crate::facts::details::Details;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::{Measured, Setup, Situation, TopicNames};
use crate::rules::mirror::inspect;
use crate::rules::topics::{TopicSurvey, survey_topics};
use crate::verdict::Finding;

pub(super) const IDS: BySide<TopicId> = BySide {
    source: TopicId([1; 16]),
    destination: TopicId([2; 16]),
};

const CONFIGURATION: &str = r#"
destination.bootstrap_servers = ["west:9092"]

[[mirror]]
name = "m"
source.bootstrap_servers = ["east:9092"]
topics.include = ["orders"]
topics.exclude = ["audit"]
"#;

/// One test case: a description, a change to the scene, and the severity and code of each expected
/// finding.
pub(super) type Case = (&'static str, fn(&mut Scene), &'static [&'static str]);

/// Initially the topic `orders` has one partition with 100 records, of which the group `billing`
/// has read 40.
pub(super) struct Scene {
    pub(super) setup: Setup,
    pub(super) clusters: BySide<ClusterFacts>,
    pub(super) details: Details,
    pub(super) measured: Measured,
    pub(super) billing: BySide<Result<GroupState, Unread>>,
    pub(super) mirror: MirrorValue,
    pub(super) topic: TopicValue,
    pub(super) partition: PartitionValue,
    pub(super) records: Vec<StateRecord>,
    pub(super) active: BySide<TopicNames>,
}

pub(super) fn orders() -> TopicPartition {
    TopicPartition::new("orders", 0)
}

pub(super) fn timed_out<T>() -> Result<T, Unread> {
    Err(Unread::Incomplete("no response".to_owned()))
}

pub(super) fn reading<K: Ord, V>(key: K, result: Result<V, Unread>) -> Readings<K, V> {
    Readings::from_iter([(key, result)])
}

pub(super) fn source_log(log_start: i64, end: i64) -> SourceOffsets {
    SourceOffsets {
        log_start,
        last_stable: end,
        high_watermark: end,
        log_end: end,
    }
}

pub(super) fn process(id: &str, version: &str) -> DescribedMember {
    let identity = Identity {
        sidecar_id: id.into(),
        broker_id: None,
        advertised: "host:9494".parse().unwrap(),
        version: version.into(),
        config_fingerprint: 0,
    };
    DescribedMember {
        identity,
        host: "host".to_owned(),
        offer: None,
        page: None,
    }
}

fn cluster(side: Side, name: &str) -> ClusterFacts {
    let listing = Seen::Is(Arc::new(Metadata {
        cluster_id: Some(name.into()),
        ..Metadata::default()
    }));
    ClusterFacts {
        name: name.to_owned(),
        bootstrap_servers: Vec::new(),
        tools: Tools::example(side),
        cluster_id: Some(name.into()),
        is_replaced: false,
        is_up: false,
        contact: listing.clone(),
        listing,
        last_listing: Arc::default(),
        members: Seen::Is(vec![process("a", "0.7.0")]),
        access: Seen::Is(Access {
            acls: None,
            users: Some(BTreeMap::new()),
            lacks_alter: false,
        }),
    }
}

pub(super) fn record(key: StateKey, value: StateValue) -> StateRecord {
    StateRecord {
        key,
        value: Some(value),
    }
}

impl Scene {
    pub(super) fn healthy() -> Self {
        let config = Config::parse("test.toml", CONFIGURATION, None).unwrap();
        let mut scene = Self {
            setup: Setup::new(&config, &config.mirrors[0]),
            clusters: BySide {
                source: cluster(Side::Source, "east"),
                destination: cluster(Side::Destination, "west"),
            },
            details: Details::NOT_ASKED,
            measured: Measured::default(),
            billing: BySide::from_fn(|_| Ok(GroupState::default())),
            mirror: MirrorValue::default(),
            topic: TopicValue {
                source_topic_id: IDS.source,
                destination_topic_id: IDS.destination,
                restored_configs: vec![("retention.ms".into(), None)],
                ..TopicValue::default()
            },
            partition: PartitionValue {
                state: PartitionState::Mirroring,
                ..PartitionValue::default()
            },
            records: Vec::new(),
            active: BySide {
                source: ["orders".into()].into(),
                destination: TopicNames::new(),
            },
        };

        scene.details.broker_configs = BySide::from_fn(|_| Seen::Is(Default::default()));
        scene.details.groups = BySide::from_fn(|_| Groups::unlisted(Ok(())));
        for side in Side::BOTH {
            scene.add_topic(side, "orders", 1).topic_id = IDS[side];
            scene.set_log(side, Ok(0..=100));
            scene.commit(side, "orders", 40);
        }
        scene
    }

    /// The healthy mirror after a switch has moved `orders` to `west`.
    pub(super) fn switched() -> Self {
        let mut scene = Self::healthy();
        scene.active = scene.active.reversed();
        scene.partition.state = PartitionState::Stopped;
        scene.topic.desired = DesiredState::Stopped;
        scene.topic.restored_configs.clear();
        scene.note(Note::Switched);

        let history = History {
            source_topic_id: IDS.source,
            destination_topic_id: IDS.destination,
            number: 1,
            written_from: 0,
            copied_end: 100,
            source_epoch: LeaderEpoch(0),
            log_end: Some(100),
        };
        let key = MirrorPartition::new(&"m".into(), &"orders".into(), 0);
        scene
            .records
            .push(record(StateKey::History(key), StateValue::History(history)));
        scene
    }

    pub(super) fn topics(&mut self, side: Side) -> &mut BTreeMap<Arc<str>, TopicMetadata> {
        let Seen::Is(listing) = &mut self.clusters[side].listing else {
            panic!("the {side} is unreachable");
        };
        &mut Arc::make_mut(listing).topics
    }

    /// Adds a topic to a cluster's metadata, or changes the number of partitions if it exists.
    pub(super) fn add_topic(
        &mut self,
        side: Side,
        name: &str,
        partitions: i32,
    ) -> &mut TopicMetadata {
        let broker = BrokerId(1);
        let partition = PartitionMetadata {
            leader: Some(broker),
            leader_epoch: LeaderEpoch(0),
            replicas: vec![broker],
            isr: vec![broker],
            error: ErrorCode::NONE,
        };
        let new = TopicMetadata {
            topic_id: TopicId([3; 16]),
            is_internal: false,
            error: ErrorCode::NONE,
            partitions: BTreeMap::new(),
        };

        let topic = self.topics(side).entry(name.into()).or_insert(new);
        topic.partitions = (0..partitions)
            .map(|index| (index, partition.clone()))
            .collect();
        topic
    }

    pub(super) fn listed_partition(&mut self, side: Side) -> &mut PartitionMetadata {
        self.topics(side)
            .get_mut("orders")
            .unwrap()
            .partitions
            .get_mut(&0)
            .unwrap()
    }

    pub(super) fn set_log(&mut self, side: Side, log: Result<RangeInclusive<i64>, Unread>) {
        match side {
            Side::Source => {
                self.details.originals = reading(
                    orders(),
                    log.map(|log| source_log(*log.start(), *log.end())),
                )
            }
            Side::Destination => self.details.copies = reading(orders(), log),
        }
    }

    /// `rules` are in the format of [`example_rules`].
    pub(super) fn set_acls(&mut self, side: Side, rules: &str) {
        let Seen::Is(access) = &mut self.clusters[side].access else {
            panic!("the ACLs of the {side} are unknown");
        };
        access.acls = Some(example_rules(rules).into_iter().collect());
    }

    pub(super) fn lose_source(&mut self) {
        let source = &mut self.clusters.source;
        source.listing = Seen::Unknown(Unread::Unreachable("no response".to_owned()));
        source.contact = source.listing.clone();
        self.details.originals = Readings::NOT_ASKED;
    }

    pub(super) fn commit(&mut self, side: Side, topic: &str, offset: i64) {
        self.billing[side]
            .as_mut()
            .unwrap()
            .offsets
            .insert(topic.into(), [(0, offset)].into());
    }

    /// Gives `billing` a member that reads `orders`.
    pub(super) fn consume(&mut self, side: Side) {
        self.billing[side].as_mut().unwrap().active = Some(ActiveGroup {
            assigned: ["orders".into()].into(),
            ..ActiveGroup::default()
        });
    }

    pub(super) fn note(&mut self, note: Note) {
        self.note_about("orders", note);
    }

    pub(super) fn note_about(&mut self, topic: &str, note: Note) {
        let key = note.kind().of(&"m".into(), &topic.into());
        self.records.push(StateRecord::note(key, Some(note)));
    }

    /// Records in the state topic that a difference between the clusters has persisted.
    pub(super) fn note_lasting(
        &mut self,
        kind: DifferenceKind,
        topic: Option<&str>,
        name: Option<&str>,
    ) {
        let subject = Subject {
            kind,
            topic: topic.map(Arc::from),
            name: name.map(Arc::from),
        };
        let noted = NotedDifference {
            is_lasting: true,
            noted_ms: 0,
            detail: "detail".to_owned().into(),
        };

        let key = NoteKind::Differences.of_mirror(&"m".into());
        self.records.push(StateRecord::note(
            key,
            Some(Note::Differences([(subject, noted)].into())),
        ));
    }

    /// Applies a rule to the facts.
    pub(super) fn judge<T>(mut self, rule: impl FnOnce(&MirrorFacts<'_>, &TopicSurvey) -> T) -> T {
        let mirror: Arc<str> = "m".into();
        let topic = orders().topic;
        self.records.extend([
            record(
                StateKey::Partition(MirrorPartition::new(&mirror, &topic, 0)),
                StateValue::Partition(self.partition),
            ),
            record(
                StateKey::Topic {
                    mirror: Arc::clone(&mirror),
                    topic,
                },
                StateValue::Topic(self.topic),
            ),
            record(
                StateKey::Mirror {
                    mirror: Arc::clone(&mirror),
                },
                StateValue::Mirror(self.mirror),
            ),
        ]);

        for side in Side::BOTH {
            let groups = &mut self.details.groups[side].listed;
            let unknown = groups
                .unknown()
                .clone()
                .into_iter()
                .map(|(group, cause)| (group, Err(cause)));
            *groups = unknown
                .chain([("billing".into(), self.billing[side].clone())])
                .collect();

            let topics = self.clusters[side]
                .metadata()
                .map(|listing| listing.topics.clone());
            Arc::make_mut(&mut self.clusters[side].last_listing).topics =
                topics.unwrap_or_default();
        }

        let situation = Situation {
            selector: TopicSelector::new(&mirror, &self.setup.mirror.topics.filter),
            setup: Arc::new(self.setup),
            depth: Depth::Switch,
            is_in_process: true,
            mirror,
            clusters: self.clusters,
            states: ReadModel::from_records(self.records),
            upstream: Upstream::default(),
            unread: Vec::new(),
            pair: None,
            active: self.active,
            conflicts: TopicNames::new(),
        };
        let facts = MirrorFacts {
            measured: &self.measured,
            details: &self.details,
            ..MirrorFacts::local(&situation)
        };
        rule(&facts, &survey_topics(&facts))
    }
}

pub(super) fn status(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> Vec<Finding> {
    inspect(facts, survey).verdict.findings
}

pub(super) fn labels(findings: &[Finding]) -> Vec<String> {
    findings
        .iter()
        .map(|finding| format!("{} {}", finding.severity.name(), finding.code))
        .collect()
}

pub(super) fn assert_cases(
    start: fn() -> Scene,
    rules: fn(&MirrorFacts<'_>, &TopicSurvey) -> Vec<Finding>,
    cases: &[Case],
) {
    let mut faults = Vec::new();
    for (case, change, expected) in cases {
        let mut scene = start();
        change(&mut scene);

        let found = labels(&scene.judge(rules));
        if found != *expected {
            faults.push(format!("{case}: {found:?} instead of {expected:?}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
