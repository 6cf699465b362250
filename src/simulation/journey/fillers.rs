//! Checks after each change to a simulated cluster that no consumer of a MIRRORING or STOPPED
//! partition can see a filler. It reads the logs and the state topic directly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use truemirror_domain::fill::FillStage;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{
    MirrorPartition, PartitionValue, StateKey, StateRecord, StateValue,
};
use truemirror_domain::types::BatchHeader;
use truemirror_wire::batch::Batches;
use truemirror_wire::state_record;

use super::applications::number;
use crate::kafka::log::records;
use crate::kafka::{Kafka, State};

const STATE_TOPIC: &str = "__mirror_state";

#[derive(Default)]
struct Watch {
    /// The next offset to read in each partition of the state topic.
    positions: BTreeMap<usize, i64>,
    /// The latest stored state of each mirrored partition.
    recorded: BTreeMap<MirrorPartition, PartitionValue>,
    /// The stored state, the fill stage and the log end offset of each partition at its last check.
    checked: BTreeMap<MirrorPartition, (PartitionState, FillStage, i64)>,
    was_mirroring: BTreeSet<MirrorPartition>,
}

/// Checks a cluster forever.
pub(super) async fn watch(cluster: &Kafka) {
    let mut watch = Watch::default();
    loop {
        let check = |state: &mut State| {
            watch.read_states(state);
            watch.check_logs(state);
            None::<()>
        };
        cluster.wait_for(Duration::from_secs(3_600), check).await;
    }
}

impl Watch {
    fn read_states(&mut self, state: &State) {
        let Some(topic) = state.topics.get(STATE_TOPIC) else {
            return;
        };

        for (index, partition) in topic.partitions.iter().enumerate() {
            let end = partition.log.end();
            let from = self.positions.insert(index, end).unwrap_or(0);
            let (bytes, _) = partition.log.read(from..end, usize::MAX);
            let batches = Batches::new(bytes, usize::MAX).map(Result::unwrap);
            for batch in batches.filter(|batch| !batch.header.has(BatchHeader::CONTROL)) {
                for record in records(&batch) {
                    let (key, value) = (record.key.as_ref(), record.value.as_ref());
                    self.take(state_record::decode(key, value).unwrap());
                }
            }
        }
    }

    fn take(&mut self, record: StateRecord) {
        let StateKey::Partition(key) = record.key else {
            return;
        };
        let Some(StateValue::Partition(value)) = record.value else {
            self.recorded.remove(&key);
            return;
        };
        let known = self.recorded.get(&key);
        if known.is_none_or(|known| known.state_epoch <= value.state_epoch) {
            self.recorded.insert(key, value);
        }
    }

    fn check_logs(&mut self, state: &mut State) {
        for (key, value) in &self.recorded {
            let name = &key.partition;
            let stage = value.fill_stage;
            let Ok(partition) = state.partition(&name.topic, name.partition) else {
                continue;
            };

            let seen = (value.state, stage, partition.log.end());
            if self.checked.insert(key.clone(), seen) == Some(seen) {
                continue;
            }

            match value.state {
                // The lead-in is still being filled. Users see this partition as LOG_TRUNCATION,
                // not as MIRRORING.
                PartitionState::Mirroring if stage == FillStage::Gap => continue,
                PartitionState::Mirroring => {
                    self.was_mirroring.insert(key.clone());
                }
                PartitionState::Stopped => assert!(
                    !partition.is_led_by_guest(),
                    "{name} is STOPPED, and truemirror leads it"
                ),
                _ => continue,
            }

            assert_eq!(stage, FillStage::None, "{name} is {}", value.state);
            // The lead-in is filled with empty records. These can remain if mirroring is stopped
            // before the partition has ever been MIRRORING, and a fault disturbs that stop.
            let may_keep_lead_in = !self.was_mirroring.contains(key);

            let mut shown = partition.log.committed().into_iter();
            let filler = shown.find(|record| {
                record.key.is_none() || (number(record).is_none() && !may_keep_lead_in)
            });
            assert_eq!(filler, None, "{name} is {} and has a filler", value.state);
        }
    }
}
