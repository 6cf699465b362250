//! Looks up the progress of stops in the state topic. Each stopped topic has a state record
//! (`FailoverNote`) that eventually gets the result, and each of its partitions becomes STOPPED.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::failover::stop_stage::StopStage;
use truemirror_domain::state_topic::failover::FailoverNote;
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;

use super::model::ReadModel;

/// The longest time for which other work gives way to a switch or failover.
const LONGEST_DEFERRAL: Duration = Duration::from_secs(5);

const DEFERRAL_POLL: Duration = Duration::from_millis(100);

/// The facts that decide how long a stop waits to copy the last records from the source. Both are
/// false if the topic has no `FailoverNote`.
#[derive(Clone, Copy, Debug, Default)]
pub struct SourceWait {
    /// The source has responded during the stop.
    pub has_answered: bool,
    /// See [`FailoverNote::is_abandoned`].
    pub is_abandoned: bool,
}

impl ReadModel {
    /// Returns, for each topic, why its last stop could not raise the leader epochs of all
    /// partitions ([`Note::EpochsNotRaised`]).
    pub fn epochs_not_raised(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, Arc<str>> {
        self.note_values::<kinds::EpochsNotRaised>(mirror)
    }

    /// Returns the `FailoverNote` of each stopped topic.
    pub fn failover_notes(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, FailoverNote> {
        self.pick_stops(mirror, Note::value::<kinds::Stop>)
    }

    /// The topics whose stop has no result yet.
    pub fn running_failovers(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, FailoverNote> {
        self.pick_stops(mirror, |note| {
            note.value::<kinds::Stop>()
                .filter(|stop| stop.result.is_none())
        })
    }

    /// The topics whose stop is not complete. Only the partitions for which `exists` is true count,
    /// because an earlier topic of the same name may have left the states of more.
    pub fn stop_stages(
        &self,
        mirror: &Arc<str>,
        exists: impl Fn(&TopicPartition) -> bool,
    ) -> BTreeMap<Arc<str>, StopStage> {
        let states = self.pick_partitions(mirror, |value| {
            (value.state != PartitionState::Stopped).then_some(value.state)
        });
        let mut unstopped = BTreeMap::new();
        for (MirrorPartition { partition, .. }, state) in states {
            if exists(&partition) {
                let first = (partition.partition, state);
                unstopped.entry(partition.topic).or_insert(first);
            }
        }

        let mut stages = self.pick_topics(mirror, |record| StopStage::of(record, None));
        for (topic, partition) in unstopped {
            let record = self.topic(mirror, &topic);
            let stage = record.and_then(|record| StopStage::of(&record, Some(partition)));
            stages.extend(stage.map(|stage| (topic, stage)));
        }
        stages
    }

    /// The topics whose clients wait for their stop.
    pub fn becoming_writable(&self, mirror: &Arc<str>) -> Vec<Arc<str>> {
        let topics = self.pick_topics(mirror, |record| record.is_becoming_writable().then_some(()));
        topics.into_keys().collect()
    }

    /// The writable topics that still have config overrides.
    pub fn awaiting_restore(&self, mirror: &Arc<str>) -> Vec<Arc<str>> {
        let topics = self.pick_topics(mirror, |record| record.awaits_restore().then_some(()));
        topics.into_keys().collect()
    }

    /// Waits while a switch or failover keeps clients from writing, so that work that can wait does
    /// not slow it down. The wait is short, because a stop can be stuck.
    pub async fn give_way_to_move(&self, mirror: &Arc<str>) {
        let are_clients_waiting = || {
            let switch = self.switch(mirror);
            switch.is_some_and(|switch| switch.step.keeps_clients_waiting())
                || !self.becoming_writable(mirror).is_empty()
        };

        let deadline = Instant::now() + LONGEST_DEFERRAL;
        while are_clients_waiting() && Instant::now() < deadline {
            sleep(DEFERRAL_POLL).await;
        }
    }

    /// The STOPPED partitions of a mirror.
    pub fn stopped_partitions(&self, mirror: &Arc<str>) -> Vec<MirrorPartition> {
        let stopped = self.pick_partitions(mirror, |value| {
            (value.state == PartitionState::Stopped).then_some(())
        });
        stopped.into_keys().collect()
    }

    fn pick_stops(
        &self,
        mirror: &Arc<str>,
        pick: fn(&Note) -> Option<&FailoverNote>,
    ) -> BTreeMap<Arc<str>, FailoverNote> {
        let mut stops = self.pick_notes(NoteKind::Stop, mirror, pick);

        // An older version restarts mirroring of a topic without removing its `FailoverNote`. So
        // ignore the notes of topics that are mirrored again.
        stops.retain(|topic, _| {
            let record = self.topic(mirror, topic);
            record.is_none_or(|record| record.desired == DesiredState::Stopped)
        });
        stops
    }

    pub fn source_wait(&self, mirror: &Arc<str>, topic: &Arc<str>) -> SourceWait {
        let key = NoteKind::Stop.of(mirror, topic);
        let wait = self.with_mirror_shard(mirror, |shard| {
            let stop = shard.note(&key)?.value::<kinds::Stop>()?;
            Some(SourceWait {
                has_answered: stop.source_has_answered,
                is_abandoned: stop.is_abandoned,
            })
        });
        wait.flatten().unwrap_or_default()
    }
}
