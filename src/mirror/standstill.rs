//! Names the partitions that stand still, and what each waits for. Must not change a partition's work.

use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use super::Mirror;
use super::partition::{Partition, PartitionKey};
use crate::domain::append::ResumeCause;
use crate::domain::partition::{Motion, State};
use crate::wire::error_code::ErrorCode;

/// The maximum number of partitions that the log names at the same time. A dead broker halts thousands.
const NAMED_AT_ONCE: usize = 20;

impl Partition {
    /// True if the source has not answered for the partition for longer than a fetch waits.
    pub(super) fn is_unheard(&self, now: Instant, long_poll: Duration) -> bool {
        now.saturating_duration_since(self.source_heard_at) > long_poll
    }

    /// True unless the copy is known to be complete, or the partition rests. A FAILED partition has its own line in the log.
    fn waits(&self, now: Instant, long_poll: Duration) -> bool {
        match self.life {
            State::Resting | State::Failed(_) => false,
            State::Copying { .. } => {
                self.logs.lag() != Some(0)
                    || self.life.held_back_by().is_some()
                    || self.is_unheard(now, long_poll)
            }
            State::Unknown
            | State::Aligning { .. }
            | State::Draining { .. }
            | State::Stopping { .. } => true,
        }
    }
}

impl Mirror {
    pub(super) fn look_for_standstills(&mut self, now: Instant, long_poll: Duration) {
        let (mut still, mut going) = (Vec::new(), Vec::new());
        for (key, partition) in &mut self.partitions {
            let waits = partition.waits(now, long_poll);
            let high_watermark = partition.logs.destination_high_watermark;
            match partition.motion.look(now, high_watermark, waits) {
                Some(Motion::StandsStill { since }) => still.push((*key, since)),
                Some(Motion::GoesOn) => going.push(*key),
                None => {}
            }
        }
        for (key, since) in still.iter().take(NAMED_AT_ONCE) {
            self.warn_of_standstill(*key, now, *since);
        }
        if still.len() > NAMED_AT_ONCE {
            let partitions = still.len() - NAMED_AT_ONCE;
            warn!(mirror = %self.name, partitions, "more partitions stand still; truemirror describe shows the reason of each");
        }
        for (_, partition) in self.among(&going).take(NAMED_AT_ONCE) {
            let (name, state) = (&partition.name, partition.state());
            info!(mirror = %self.name, topic = %name.topic, partition = name.partition, %state, "partition no longer stands still");
        }
    }

    fn warn_of_standstill(&self, key: PartitionKey, now: Instant, since: Instant) {
        let Some(partition) = self.partitions.get(&key) else {
            return;
        };
        let status = self.explained(partition, now, &self.source_servers().join(","));
        warn!(
            mirror = %self.name, topic = %status.topic, partition = status.partition, state = %status.state,
            offset = status.destination_high_watermark, lag_records = status.known_lag(),
            seconds = now.saturating_duration_since(since).as_secs(), reason = status.reason,
            "partition stands still; truemirror keeps trying"
        );
    }

    /// The first obstacle on the way of a record, for a partition that stands still.
    pub(super) fn obstacle(&self, partition: &Partition) -> String {
        let (name, machine) = (&partition.name, &partition.machine);
        let Some((broker, _)) = self.parts.destination.leader(name) else {
            return "waits for a leader at the destination".to_owned();
        };
        let replicated = partition.logs.destination_high_watermark;
        if !self.ownership.holds(name) {
            return "waits for contact to the group coordinator at the destination".to_owned();
        }
        if !partition.recorded.is_settled() {
            return "waits for the coordinator of the state topic to write its state".to_owned();
        }
        if partition.life.works() && !self.topics.is_held(&name.topic) {
            return "waits for the held configs of the destination topic".to_owned();
        }
        if let (false, ResumeCause::Transient(code)) =
            (machine.is_positioned(), machine.resume_cause())
        {
            let code = ErrorCode(code);
            return format!(
                "waits for destination broker {broker}, which answered an append with {code}"
            );
        }
        if !machine.is_positioned()
            || !partition.is_silent()
            || !partition.queue.is_empty()
            || replicated < Some(machine.acknowledged_end())
        {
            return format!("waits for destination broker {broker} or its followers");
        }
        match self.parts.source.leader(name) {
            Some((broker, _)) => format!("waits for an answer of source broker {broker}"),
            None => "waits for a leader at the source".to_owned(),
        }
    }
}
