//! Checks the state topics of a release after each step of the recorded scenario.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use truemirror_coordinator::ReadModel;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::commands::{PromotionCause, Scope};
use truemirror_domain::state_topic::failover::SourceAtEnd;
use truemirror_domain::state_topic::notes::{Note, kinds};
use truemirror_domain::state_topic::permit::Grantor;
use truemirror_domain::state_topic::state::PartitionState::{
    self, Failed, Mirroring, Paused, Stopped,
};
use truemirror_domain::state_topic::switch::SwitchStep;
use truemirror_domain::state_topic::switch::{EpochRaising, Fencing};
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_domain::state_topic::values::{
    MirrorPartition, PartitionValue, StateKey, StateRecord, StateValue, TopicValue,
};
use truemirror_domain::topics::rescue::rescued_topic;
use truemirror_wire::records::Record;
use truemirror_wire::state_record;

use super::Release::{self, Journal, KeptCopies, Notes, Pairs, Permits, StoppedTopics};
use super::recording::{STATE_TOPIC, Until, read_model};
use crate::kafka::Kafka;
use crate::situations::stage::{Stage, log_of, produce};
use crate::situations::table::EAST;

const PARTITIONS: [&str; 9] = [
    "archive-0",
    "audit-0",
    "clicks-0",
    "invoices-0",
    "orders-0",
    "orders-1",
    "payments-0",
    "refunds-0",
    "refunds-1",
];

/// The state topic of a cluster, and the mirror into that cluster.
struct Site {
    model: ReadModel,
    mirror: Arc<str>,
}

impl Site {
    /// Returns the sites east and west.
    async fn restore_both(stage: &Stage, release: Release, until: Until) -> [Self; 2] {
        release.restore(stage, until);
        [
            Self::read(&stage.east, "west-to-east").await,
            Self::read(&stage.west, "east-to-west").await,
        ]
    }

    async fn read(cluster: &Kafka, mirror: &str) -> Self {
        Self {
            model: read_model(cluster).await,
            mirror: mirror.into(),
        }
    }

    fn key(&self, topic: &str, index: i32) -> MirrorPartition {
        MirrorPartition::new(&self.mirror, &topic.into(), index)
    }

    fn topic(&self, name: &str) -> TopicValue {
        self.model.topic(&self.mirror, &name.into()).unwrap()
    }

    fn first_partition(&self, topic: &str) -> PartitionValue {
        self.model.partition(&self.key(topic, 0)).unwrap()
    }

    fn states(&self) -> BTreeMap<String, PartitionState> {
        let partitions = self.model.partitions_of(&self.mirror).into_iter();
        partitions
            .map(|(key, value)| (key.partition.to_string(), value.state))
            .collect()
    }

    /// Where the two partitions of `orders` ended after their stop, with its epoch barrier if any.
    fn stop_offsets(&self) -> [i64; 2] {
        [0, 1].map(|index| {
            let stop = self.model.last_mirror(&self.key("orders", index));
            stop.unwrap().last_mirror_offset
        })
    }

    /// For both partitions of `orders`: where the turn began, up to where the logs were equal, and
    /// where the copy ended.
    fn histories(&self) -> [(i64, i64, Option<i64>); 2] {
        [0, 1].map(|index| {
            let history = self.model.history(&self.key("orders", index)).unwrap();
            (history.written_from, history.copied_end, history.log_end)
        })
    }

    /// The last command that has made this cluster active for `orders`.
    fn last_command(&self) -> Option<PromotionCause> {
        let mut commands = self.model.commands(&self.mirror);
        Some(commands.remove(&Scope::Topic("orders".into()))?.own?.cause)
    }
}

fn all(state: PartitionState) -> BTreeMap<String, PartitionState> {
    PARTITIONS.map(|name| (name.to_owned(), state)).into()
}

fn states_at_west_at_the_end(release: Release) -> BTreeMap<String, PartitionState> {
    let mut states = all(Mirroring);
    states.insert("audit-0".into(), Failed);
    states.insert("invoices-0".into(), Paused);
    states.insert("payments-0".into(), Failed);
    if release >= Permits {
        states.remove("archive-0");
    }
    if release >= KeptCopies {
        states.remove("clicks-0");
    }
    states
}

fn state_records(cluster: &Kafka) -> Vec<Record> {
    let state = cluster.state();
    let partitions = state.topics[STATE_TOPIC].partitions.iter();
    partitions.flat_map(|one| one.log.committed()).collect()
}

/// True for a failure that was stored without a code, or with record data. It is written again with
/// its other facts and a code.
fn is_rewritten(decoded: &StateRecord, stored: &Record) -> bool {
    let Some(StateValue::Partition(PartitionValue {
        reason: Some(reason),
        ..
    })) = &decoded.value
    else {
        return false;
    };

    let stored = String::from_utf8_lossy(stored.value.as_ref().unwrap());
    let mut around_data = reason.facts.split("hidden");
    assert!(
        around_data.all(|facts| stored.contains(facts)),
        "{reason} in {stored}"
    );
    let code = reason
        .code_name()
        .unwrap_or_else(|| panic!("{reason} has no code"));
    !stored.contains(&format!("[{code}] ")) || !stored.contains(&reason.facts)
}

/// The reader of the state topic skips a record that it does not know, and the decoder skips a
/// tagged field that it does not know. Encoding the record again shows that nothing was skipped.
pub(super) async fn every_state_record_is_known(stage: &Stage, release: Release) {
    release.restore(stage, Until::End);

    for cluster in [&stage.east, &stage.west] {
        let records = state_records(cluster);
        assert!(records.len() > 50, "{} records", records.len());

        for record in records {
            let decoded = state_record::decode(record.key.as_ref(), record.value.as_ref());
            let decoded = decoded.unwrap_or_else(|error| panic!("{record:?}: {error}"));
            let (key, value) = state_record::encode(&decoded).unwrap();
            assert_eq!(Some(&key), record.key.as_ref(), "{decoded:?}");

            if is_rewritten(&decoded, &record) {
                let again = state_record::decode(Some(&key), value.as_ref());
                assert_eq!(again.unwrap(), decoded);
            } else {
                assert_eq!(value, record.value, "{decoded:?}");
            }
        }
    }
}

pub(super) async fn states_after_the_switch(stage: &Stage, release: Release) {
    let [east, west] = Site::restore_both(stage, release, Until::Step("switch")).await;

    assert_eq!(west.states(), all(Stopped));
    assert_eq!(east.states(), all(Mirroring));
    let stop_offsets = if release >= Pairs { [10, 20] } else { [11, 21] };
    assert_eq!(west.stop_offsets(), stop_offsets);
    assert!(west.topic("orders").is_writable());
    assert!(east.topic("orders").is_held());

    let mirror = west.model.mirror(&west.mirror).unwrap();
    assert_eq!(*mirror.source_cluster_id, stage.east.state().cluster_id);

    let acls = west.model.copied_acls(&west.mirror);
    let acls = Vec::from_iter(
        acls.iter()
            .map(|acl| (&*acl.resource_name, &*acl.principal)),
    );
    assert!(acls.contains(&("orders", "User:shop")), "{acls:?}");

    if release >= Pairs {
        assert_eq!(mirror.pair.as_deref(), Some("west-to-east"));
        assert_eq!(west.histories(), [(0, 10, Some(10)), (0, 20, Some(20))]);
        assert_eq!(
            (west.topic("orders").turn, east.topic("orders").turn),
            (1, 2)
        );

        let switch = mirror.switch.unwrap();
        assert_eq!(switch.step, SwitchStep::Done);
        assert_eq!(switch.options.fence, Fencing::All);
        assert_eq!(switch.options.epochs, EpochRaising::Off);
        // The reverse mirror has taken over the write fence.
        assert_eq!(west.topic("orders").write_fences.at_source, None);
        assert!(east.topic("orders").write_fences.taken.is_some());
    }
    if release >= Journal {
        assert_eq!(west.last_command(), Some(PromotionCause::Switch));
        assert_eq!(east.last_command(), None);
    }
}

pub(super) async fn states_after_the_failover(stage: &Stage, release: Release) {
    let [east, west] = Site::restore_both(stage, release, Until::Step("failover")).await;

    assert_eq!(west.states(), all(Stopped));
    assert_eq!(east.states(), all(Stopped));

    if release >= Pairs {
        assert_eq!(east.stop_offsets(), [16, 26]);
        assert_eq!(east.histories(), [(10, 15, Some(16)), (20, 25, Some(26))]);
    } else {
        assert_eq!(east.stop_offsets(), [17, 27]);
    }
    if release >= Journal {
        assert_eq!(east.last_command(), Some(PromotionCause::Failover));

        let mut notes = east.model.failover_notes(&east.mirror);
        let result = notes.remove("orders").unwrap().result.unwrap();
        assert_eq!(result.source, SourceAtEnd::Unreachable);
        let ends = Vec::from_iter(result.partitions.values().map(|one| one.end_offset));
        assert_eq!(ends, [15, 25]);
    }
}

pub(super) async fn states_after_the_repair(stage: &Stage, release: Release) {
    let [east, west] = Site::restore_both(stage, release, Until::Step("repair")).await;

    assert_eq!(west.states(), all(Mirroring));
    assert_eq!(east.states(), all(Stopped));
    assert!(east.topic("orders").is_writable());

    let orders = west.topic("orders");
    let ids = orders.current_ids().unwrap();
    assert_eq!(ids.source, stage.east.state().topics["orders"].id);
    assert_eq!(ids.destination, stage.west.state().topics["orders"].id);
    let retention = ("retention.ms".into(), Some("2592000000".into()));
    assert!(orders.restored_configs.contains(&retention), "{orders:?}");
    assert_eq!((orders.recreating, orders.rescue_is_open), (None, false));

    if release >= StoppedTopics {
        let rescue_topic = orders.rescue_topic.unwrap();
        assert!(stage.west.state().topics.contains_key(&rescue_topic));
        assert_eq!(rescued_topic(&rescue_topic, []), Some("orders"));

        if release >= Permits {
            let offsets = west.model.failover_offsets(&rescue_topic);
            assert_eq!(offsets, Some([(0, 15), (1, 25)].into()));
        }
    }
    if release >= Pairs {
        assert_eq!((east.topic("orders").turn, orders.turn), (2, 3));
    }
    if release >= Notes {
        let repairs = west.model.note_values::<kinds::Repaired>(&west.mirror);
        assert_eq!(
            Vec::from_iter(repairs.keys().map(|topic| &**topic)),
            ["orders", "refunds"]
        );
    }
}

/// The permit is removed after the repair, so only the log of the state topic still has it.
pub(super) async fn the_failover_has_approved_the_repair(stage: &Stage, release: Release) {
    release.restore(stage, Until::End);

    let permit = state_records(&stage.west).iter().find_map(|record| {
        let decoded = state_record::decode(record.key.as_ref(), record.value.as_ref()).unwrap();
        match (decoded.key, decoded.value?) {
            (StateKey::Note(key), StateValue::Note(Note::RepairAllowed(permit))) => {
                (&*key.topic == "orders").then_some(permit)
            }
            _ => None,
        }
    });
    let permit = permit.unwrap();
    assert_eq!(permit.grantor, Grantor::Failover);
    assert_eq!(permit.log_ends.offsets, [(0, 18), (1, 26)].into());
}

pub(super) async fn states_at_the_end(stage: &Stage, release: Release) {
    let [east, west] = Site::restore_both(stage, release, Until::End).await;

    assert_eq!(west.states(), states_at_west_at_the_end(release));
    let audit = west.first_partition("audit");
    assert!(audit.has_failed_for_good());
    assert!(west.first_partition("payments").has_failed_for_good());

    let divergence = audit.divergence.unwrap();
    assert!(divergence.differs_in(stage.west.state().topics["audit"].id));
    assert_eq!(divergence.offset, if release >= Pairs { 19 } else { 20 });

    if release == StoppedTopics {
        assert!(east.model.mirrors().is_empty());
        let topics = east.model.topics_of_deleted_mirror(&east.mirror);
        let topics = Vec::from_iter(topics.into_keys());
        assert_eq!(
            topics.join(" "),
            "archive audit clicks invoices orders payments refunds"
        );
    } else {
        assert!(east.model.are_all_stopped(&east.mirror));
    }
    if release >= Permits {
        let finished = west.model.finished(&west.mirror);
        assert_eq!(finished.topics, [("archive".into(), Side::Source)].into());
        assert!(!finished.is_whole_mirror);
    }
    if release >= KeptCopies {
        let clicks = west.model.unmirrored(&west.mirror)["clicks"];
        assert_eq!(clicks.cause, UnmirroredCause::Deleted);
        assert_eq!(
            clicks.ids.destination,
            stage.west.state().topics["clicks"].id
        );
    }
}

/// Starts today's processes on the stored clusters, as an upgrade does.
pub(super) async fn this_version_continues_from_the_stored_states(
    stage: &mut Stage,
    release: Release,
) {
    release.restore(stage, Until::End);
    stage.configure(release.west(), &release.configuration(stage));
    stage.start(release.west()).await;
    if release >= Pairs {
        stage.start(EAST).await;
        let status = release.json(stage, "status").await;
        assert_eq!(status["active"], json!(["east"]), "{status:#}");
    }

    let described = release.json(stage, "describe --mirror east-to-west").await;
    let rows: BTreeMap<String, &Value> = described
        .as_array()
        .unwrap()
        .iter()
        .map(|row| {
            let topic = row["topic"].as_str().unwrap();
            (format!("{topic}-{}", row["partition"]), row)
        })
        .collect();
    for (partition, state) in states_at_west_at_the_end(release) {
        assert_eq!(rows[&partition]["state"], state.to_string(), "{partition}");
    }

    let (stray_record, gap) = if release >= Pairs {
        ("offset 19", "offsets 18 to 21")
    } else {
        ("offset 20", "offsets 19 to 22")
    };
    for (partition, code, offsets) in [
        ("audit-0", "foreign-writer", stray_record),
        ("payments-0", "gap", gap),
    ] {
        let row = rows[partition];
        assert_eq!(row["reasonCode"], code, "{row:#}");
        assert!(
            row["errorMessage"].as_str().unwrap().contains(offsets),
            "{row:#}"
        );
    }

    for topic in ["orders", "invoices"] {
        produce(&stage.east, topic, 3);
    }
    stage.settle().await;
    let lag = |topic| log_of(&stage.east, topic).end() - log_of(&stage.west, topic).end();
    assert_eq!((lag("orders"), lag("invoices")), (0, 3));
    for cluster in [&stage.east, &stage.west] {
        assert_eq!(cluster.state().destroyed, [].into());
    }
}
