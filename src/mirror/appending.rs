//! The destination side of a mirror: carries out the effects of the append machines, and tells them the answers. Must not fetch.

use std::sync::Arc;

use futures::FutureExt;
use tokio::time::Instant;
use tracing::{debug, info};

use super::appender::{
    LANE_DEPTH, LaneKey, Outcome, ProduceLane, Produced, REQUEST_BYTES, RequestDraft, outcomes,
    remedy,
};
use super::markers::Fillers;
use super::partition::PartitionKey;
use super::recorded::to;
use super::{Alarm, Event, Mirror, cause_label};
use crate::config::Acks;
use crate::domain::append::{
    AppendFailure, AppendMachine, Comparison, Effect, FillResponse, Response, ResumeCause,
};
use crate::domain::error_chain::chain;
use crate::domain::partition::{Cause, State, Stop};
use crate::domain::shard::PartitionWrite;
use crate::domain::state_topic::state::PartitionState;
use crate::domain::types::ProducerId;
use crate::kafka::cluster::{Lane, Side};
use crate::kafka::connect::ConnectError;
use crate::kafka::connection::{Connection, RequestError};
use crate::verify::alignment;
use crate::wire::error_code::ErrorCode;

/// The number of lanes for each broker with acks=all. A connection then stands still until the followers have its batches, so more
/// connections help. With acks=1, one connection keeps a broker busy.
const LANES_ACKS_ALL: i32 = 3;

/// With acks=1: the lane of partitions with holes. Their batches wait for the followers, which must not delay other partitions.
const HOLES_LANE: u16 = 1;

impl Mirror {
    /// Carries out one effect of a partition's machine.
    pub(super) fn carry_out(&mut self, key: PartitionKey, effect: Effect) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let (name, generation) = (partition.name.clone(), partition.generation);
        match effect {
            Effect::None => {}
            Effect::ReadProducer | Effect::ReadEnd => {
                partition.leader = self.parts.destination.leader(&name);
                let Some((broker, leader_epoch)) = partition.leader else {
                    self.parts.destination.request_refresh();
                    self.tell(key, generation, AppendMachine::read_failed);
                    return;
                };
                if effect == Effect::ReadEnd {
                    self.reads
                        .want_end(broker, leader_epoch, key, generation, name);
                } else {
                    let producer_id = partition.machine.producer_id();
                    self.reads
                        .want_producer(broker, producer_id, key, generation, name);
                    self.note_lane(key);
                }
            }
            Effect::Wait { pause, id } => {
                self.wake_in(pause, Alarm::Waited(key, generation, id));
            }
            Effect::Compare { .. } if partition.life.stop().is_some_and(Stop::is_last) => {
                self.skip_comparison(key, generation);
            }
            Effect::Compare { log_end_offset } => match partition.source.fetcher {
                Some(pair) => {
                    let waiting = &mut self.to_compare.entry(pair).or_default().waiting;
                    waiting.push_back((key, generation, log_end_offset));
                }
                None => {
                    self.parts.source.request_refresh();
                    self.tell(key, generation, |machine| {
                        machine.compared(Comparison::Unavailable)
                    });
                }
            },
            Effect::Ready { cursor } => {
                partition.position(cursor);
                if partition.life.works() {
                    partition.differs_from = None;
                }
                partition.queue.continues |= partition.machine.resume_cause()
                    == ResumeCause::Started
                    && partition.logs.destination_start < Some(cursor);
                let cause = cause_label(partition.machine.resume_cause());
                self.parts
                    .metrics
                    .resumes
                    .with_label_values(&[self.name.as_str(), cause])
                    .inc();
                debug!(mirror = %self.name, topic = %name.topic, partition = name.partition, cursor, cause, "resumed");
                if self.bridge(key) {
                    self.begin_mirroring(key);
                }
                self.go_on(key);
            }
            Effect::Acknowledged { end_offset } => {
                partition.acknowledged(end_offset);
                let healed = partition.recorded.heals();
                if let Some(write) = healed {
                    self.save(key, write);
                }
                self.go_on(key);
                self.prefix_filled(key);
                self.fail_if_blocked(key);
                self.want_fetch(key);
                self.list(key);
            }
            Effect::SendFillers {
                producer_epoch,
                count,
            } => {
                let Some((broker, _)) = partition.leader else {
                    self.tell(key, generation, |machine| {
                        machine.filled(FillResponse::Lost)
                    });
                    return;
                };
                let fillers = Fillers {
                    key,
                    generation,
                    permit: partition.permits.issue(&self.ownership),
                    partition: name,
                    producer_id: partition.machine.producer_id(),
                    producer_epoch,
                    count,
                };
                self.markers.want(broker, fillers);
            }
            Effect::Fail(failure) => self.append_failed(key, failure),
        }
    }

    /// Sends the waiting control batches. They have no sequence, so the broker cannot refuse an outdated one. That is why those of replaced
    /// machines are dropped, and all of them if another process may own the partitions by now.
    pub(super) fn send_markers(&mut self) {
        if self.markers.is_idle() {
            return;
        }
        let partitions = &self.partitions;
        self.markers.retain(|one| {
            let partition = partitions.get(&one.key);
            partition.is_some_and(|partition| partition.generation == one.generation)
        });
        if !self.parts.group.lease().may_decide() {
            for one in self.markers.take_back() {
                self.tell(one.key, one.generation, |machine| {
                    machine.filled(FillResponse::Lost)
                });
            }
        }
        let requests = self
            .markers
            .ask(&self.parts.destination, self.parts.request_timeout);
        self.asked.extend(requests);
    }

    /// The logs agree up to the cursor. Appending waits until the topic's configs are held.
    pub(super) fn begin_mirroring(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let Some(cursor) = partition.machine.cursor() else {
            return;
        };
        if !partition.life.works() {
            return;
        }
        let name = partition.name.clone();
        if self.topics.is_held(&name.topic) {
            if partition.life.prefix().is_some() {
                self.list(key);
                return;
            }
            if matches!(partition.life, State::Aligning { .. }) {
                if partition.recorded.value.state != PartitionState::Mirroring {
                    self.save(key, to(PartitionState::Mirroring));
                    return;
                }
                partition.life = partition.life.copying();
                partition.metrics.set_state(partition.state());
                info!(mirror = %self.name, topic = %name.topic, partition = name.partition, offset = cursor, "mirroring");
            }
            self.want_fetch(key);
            self.list(key);
            return;
        }
        // This write tells the mirror's coordinator that the topic is a copy of the source's, so that it holds the topic's configs.
        if partition.recorded.adopts() {
            let write = PartitionWrite {
                adopted_below: Some(cursor),
                ..PartitionWrite::default()
            };
            self.save(key, write);
        }
        if self.hold_asked.insert(Arc::clone(&name.topic))
            && self.parts.hold.try_send(Arc::clone(&name.topic)).is_err()
        {
            // The queue is full of other topics: the next partition, or the next look at the topics, asks again.
            self.hold_asked.remove(&name.topic);
        }
    }

    fn append_failed(&mut self, key: PartitionKey, failure: AppendFailure) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        if partition.life.stop().is_some_and(Stop::is_last) {
            self.fence_denied(key, &failure.to_string());
            return;
        }
        match &failure {
            AppendFailure::ForeignWriter { expected, .. } => {
                // The batch at the expected offset tells who wrote it.
                let (name, generation) = (partition.name.clone(), partition.generation);
                let topic_id = partition.destination_topic_id;
                let (cluster, expected, reason) = (
                    self.parts.destination.clone(),
                    *expected,
                    failure.to_string(),
                );
                self.asked.push(
                    async move {
                        let producer_id =
                            alignment::writer_at(&cluster, &name, topic_id, expected).await;
                        let producer_id = producer_id.ok().flatten();
                        Event::Identified {
                            key,
                            generation,
                            expected,
                            reason,
                            producer_id,
                        }
                    }
                    .boxed(),
                );
            }
            AppendFailure::Refused { offset, code } => {
                let code = ErrorCode(*code);
                let words = partition
                    .refusal
                    .take()
                    .map(|words| format!(" ({words})"))
                    .unwrap_or_default();
                let reason = format!(
                    "the destination refuses the batch at offset {offset}: {code}{words}; {}",
                    remedy(code)
                );
                self.fail(key, "refused", reason, Cause::Passing);
            }
            AppendFailure::TooLarge { .. } => {
                // The source may have a higher limit by now, which must be held too. If the queue is full, the next try asks.
                let topic = Arc::clone(&partition.name.topic);
                self.parts.hold.try_send(topic).ok();
                self.fail(key, "refused", failure.to_string(), Cause::Passing);
            }
            AppendFailure::Differs { reason, offset } => {
                let cause = Cause::of_difference(*offset);
                self.fail(key, "diverged", reason.clone(), cause);
            }
            AppendFailure::EpochsUsedUp(_) => self.take_next_producer_id(key),
            AppendFailure::FillDenied { .. } => {
                self.fail(key, "fill", failure.to_string(), Cause::Passing);
            }
        }
    }

    /// Takes the next producer id, because the epochs of the current one are used up. The new one is written to the state topic before it
    /// is used, because later comparisons of the logs must know it.
    fn take_next_producer_id(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let generation = partition
            .recorded
            .value
            .producer_generation
            .saturating_add(1);
        // The partition starts again when the state topic has the new producer id.
        partition.end_work(State::Resting);
        let name = &partition.name;
        info!(
            mirror = %self.name, topic = %name.topic, partition = name.partition, generation,
            "all epochs of the producer id are used, continuing with the next producer id"
        );
        let write = PartitionWrite {
            producer_generation: Some(generation),
            ..PartitionWrite::default()
        };
        self.save(key, write);
    }

    pub(super) fn identified(
        &mut self,
        key: PartitionKey,
        generation: u64,
        expected: i64,
        reason: String,
        producer_id: Option<ProducerId>,
    ) {
        let partition = self.partitions.get(&key);
        if partition.is_none_or(|partition| partition.generation != generation) {
            return;
        }
        let who = match producer_id {
            Some(ProducerId::NONE) => {
                "producer id -1 (a producer that is not idempotent) wrote the record there".into()
            }
            Some(id) => format!("producer id {id} wrote the record there"),
            None => "truemirror could not read the producer id of the record there".to_owned(),
        };
        self.fail(
            key,
            "foreign_writer",
            format!("{reason} ({who})"),
            Cause::Diverged { offset: expected },
        );
    }

    pub(super) fn lane_of(&self, key: PartitionKey) -> Option<LaneKey> {
        let partition = self.partitions.get(&key)?;
        let (broker, _) = partition.leader?;
        let number = match self.parts.config.append.acks {
            Acks::Leader if partition.has_holes => HOLES_LANE,
            Acks::Leader => 0,
            Acks::All => u16::try_from(partition.name.partition % LANES_ACKS_ALL).unwrap_or(0),
        };
        Some(LaneKey { broker, number })
    }

    /// Notes the lost connections of the partition's lane. Call it before the machine asks the leader.
    pub(super) fn note_lane(&mut self, key: PartitionKey) {
        let lane = self.lane_of(key).and_then(|lane| self.lanes.get(&lane));
        let losses = lane.map_or(0, |lane| lane.losses);
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.lane_losses = losses;
        }
    }

    /// Adds a partition to its lane's list of partitions that may have something to send.
    pub(super) fn list(&mut self, key: PartitionKey) {
        let Some(lane) = self.lane_of(key) else {
            return;
        };
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        if partition.listed_at == Some(lane.broker)
            || (partition.queue.is_empty() && partition.life.prefix().is_none())
            || partition.machine.cursor().is_none()
        {
            return;
        }
        self.lanes.entry(lane).or_default().list(key, partition);
        self.eager_lanes.insert(lane);
    }

    pub(super) fn append_all(&mut self) {
        for lane in std::mem::take(&mut self.eager_lanes) {
            self.append(lane);
        }
    }

    fn append(&mut self, lane_key: LaneKey) {
        self.notice_loss(lane_key);
        let Some(lane) = self.lanes.get_mut(&lane_key) else {
            return;
        };
        if lane.is_empty() {
            return;
        }
        let Some(connection) = lane.connection.clone() else {
            if !lane.connecting {
                lane.connecting = true;
                let cluster = self.parts.destination.clone();
                let lane_of_cluster = Lane::Produce(lane_key.number);
                self.asked.push(
                    async move {
                        let connection = cluster.broker(lane_key.broker, lane_of_cluster).await;
                        Event::Connected {
                            lane: lane_key,
                            connection,
                        }
                    }
                    .boxed(),
                );
            }
            return;
        };
        // The broker reads nothing more while a request waits for the followers. The next batches share one request behind it.
        let shares = self.parts.config.append.acks == Acks::Leader && lane_key.number == HOLES_LANE;
        let has_room =
            |lane: &ProduceLane| lane.in_flight < LANE_DEPTH && !(shares && lane.replicating > 0);
        while self.lanes.get(&lane_key).is_some_and(has_room) && !self.must_wait(Side::Destination)
        {
            let (normal, replicated) = self.draft(lane_key);
            if normal.is_empty() && replicated.is_empty() {
                return;
            }
            self.send(lane_key, &connection, normal, Acks::Leader);
            self.send(lane_key, &connection, replicated, Acks::All);
        }
    }

    /// Takes the next batch of every listed partition that may send one. The first request has acks=1. The batches of the second
    /// must be replicated before the answer.
    fn draft(&mut self, lane_key: LaneKey) -> (RequestDraft, RequestDraft) {
        let (mut normal, mut replicated) = (RequestDraft::default(), RequestDraft::default());
        let now_ms = (self.parts.wall_clock_ms)();
        let request_bytes = self.append_pace.request_bytes(REQUEST_BYTES);
        let mut holes = Vec::new();
        let prefixes = self.lanes.get(&lane_key).map(|lane| {
            let listed = lane.listed.iter().copied();
            listed.filter(|key| {
                let partition = self.partitions.get(key);
                partition.is_some_and(|partition| partition.life.prefix().is_some())
            })
        });
        for key in prefixes.into_iter().flatten().collect::<Vec<_>>() {
            self.top_up(key);
        }
        let Some(lane) = self.lanes.get_mut(&lane_key) else {
            return (normal, replicated);
        };
        let backlog_bytes = request_bytes.min(lane.back_off.request_bytes(self.begun.elapsed()));
        let mut again = Vec::new();
        loop {
            let is_backlog = lane.listed.is_empty();
            let request_bytes = if is_backlog {
                backlog_bytes
            } else {
                request_bytes
            };
            // The last quarter of a request is too small for a joined batch.
            let drafted = normal.bytes.saturating_add(replicated.bytes);
            if drafted >= request_bytes - request_bytes / 4 {
                break;
            }
            let Some(key) = lane.pop() else {
                break;
            };
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };
            if !partition.unlist(lane_key.broker)
                || !self.topics.is_held(&partition.name.topic)
                || !(partition.may_append() || partition.life.prefix().is_some())
                || self.stopping
                || partition
                    .leader
                    .is_none_or(|(broker, _)| broker != lane_key.broker)
            {
                continue;
            }
            if partition.lane_losses != lane.losses {
                // The lane has lost its connection since the machine asked the leader, so the machine must ask again.
                let effect = partition.machine.leader_moved();
                self.effects.push_back((key, partition.generation, effect));
                continue;
            }
            if let Some(hole) = partition.queue.next_hole() {
                if partition.machine.in_flight() == 0 {
                    holes.push((key, hole));
                }
                continue;
            }
            let Some(span) = partition.queue.next_span() else {
                continue;
            };
            if !partition.machine.admits(&span, now_ms) {
                continue;
            }
            let span = partition.join_next(
                &mut self.budget,
                lane_key.broker,
                span,
                request_bytes - drafted,
            );
            // The first hole waits for the high watermark in any case.
            let acks_all = self.parts.config.append.acks == Acks::All
                || partition.has_holes && partition.queue.hole_follows();
            let appended = match acks_all {
                true => partition.machine.append_replicated(&span, now_ms),
                false => partition.machine.append(&span, now_ms),
            };
            match appended {
                Ok(send) => {
                    let draft = if send.acks_all {
                        &mut replicated
                    } else {
                        &mut normal
                    };
                    draft.add(key, partition, send);
                    if is_backlog {
                        draft.backlog_bytes = draft.backlog_bytes.saturating_add(span.size_bytes);
                    }
                    partition.queue.send();
                    if partition
                        .queue
                        .next_span()
                        .is_some_and(|next| partition.machine.admits(&next, now_ms))
                    {
                        again.push(key);
                    }
                }
                Err(effect) => self.effects.push_back((key, partition.generation, effect)),
            }
        }
        for key in again {
            if let Some(partition) = self.partitions.get_mut(&key) {
                lane.list(key, partition);
            }
        }
        for (key, hole) in holes {
            self.fill(key, hole);
        }
        (normal, replicated)
    }

    fn send(
        &mut self,
        lane_key: LaneKey,
        connection: &Connection,
        draft: RequestDraft,
        acks: Acks,
    ) {
        if draft.is_empty() {
            return;
        }
        let Some(lane) = self.lanes.get_mut(&lane_key) else {
            return;
        };
        lane.in_flight = lane.in_flight.saturating_add(1);
        let acks_all = acks == Acks::All;
        lane.replicating = lane.replicating.saturating_add(usize::from(acks_all));
        let timeout = self.parts.request_timeout;
        let (backlog_bytes, sent_at) = (draft.backlog_bytes, Instant::now());
        self.append_pace.count(draft.bytes);
        lane.back_off.sent(backlog_bytes);
        let (request, sent) = draft.finish(acks.number(), timeout);
        let pending = connection.enqueue_produce(&request, timeout);
        self.asked.push(
            async move {
                let (outcomes, lost) = match pending.await {
                    Ok(response) => (outcomes(&sent, response), None),
                    Err(error) => {
                        debug!(broker = %lane_key.broker, error = %chain(&error), "append was not answered");
                        let lost = match error {
                            RequestError::TimedOut { .. } => "timeout",
                            _ => "connection",
                        };
                        let unknown = Outcome { answer: Response::Lost, code: ErrorCode::NONE, words: None };
                        (vec![unknown; sent.len()], Some(lost))
                    }
                };
                let outcomes = sent.into_iter().zip(outcomes).collect();
                Event::Produced(Produced { lane: lane_key, acks_all, backlog_bytes, took: sent_at.elapsed(), outcomes, lost })
            }
            .boxed(),
        );
    }

    pub(super) fn produced(&mut self, produced: Produced) {
        let Produced {
            lane: lane_key,
            acks_all,
            backlog_bytes,
            took,
            outcomes,
            lost,
        } = produced;
        if let Some(lane) = self.lanes.get_mut(&lane_key) {
            lane.in_flight = lane.in_flight.saturating_sub(1);
            lane.replicating = lane.replicating.saturating_sub(usize::from(acks_all));
            if let Some(pause) = lane
                .back_off
                .answered(backlog_bytes, took, self.begun.elapsed())
            {
                self.wake_in(pause, Alarm::Append(lane_key));
            }
        }
        if backlog_bytes > 0 {
            self.probe(lane_key);
        }
        if let Some(cause) = lost {
            self.parts
                .metrics
                .append_errors
                .with_label_values(&[self.name.as_str(), cause])
                .inc();
            self.parts.destination.request_refresh();
        } else {
            self.parts.metrics.append_requests.inc();
        }
        self.notice_loss(lane_key);
        for (sent, outcome) in outcomes {
            let Some(partition) = self
                .partitions
                .get_mut(&sent.key)
                .filter(|p| p.round == sent.round)
            else {
                continue;
            };
            match outcome.answer {
                // Its batches go one by one next. The batch at fault is refused again, and counted.
                Response::Refused(_) if sent.is_joined => {}
                Response::Transient(_) | Response::Refused(_) => {
                    let label = outcome.code.name().unwrap_or("unknown");
                    self.parts
                        .metrics
                        .append_errors
                        .with_label_values(&[self.name.as_str(), label])
                        .inc();
                    partition.refusal = outcome.words;
                    self.parts.destination.request_refresh();
                }
                Response::Appended { repeated: true, .. } => {
                    self.parts.metrics.duplicate_answers.inc()
                }
                Response::Appended {
                    repeated: false, ..
                }
                | Response::Lost => {}
            }
            let effect = partition
                .machine
                .answered(sent.first_offset, outcome.answer);
            self.carry_out(sent.key, effect);
            self.go_on(sent.key);
            self.list(sent.key);
        }
        self.eager_lanes.insert(lane_key);
        // The answers have freed memory, so fetchers may go on.
        let waiting = self
            .fetchers
            .keys()
            .filter(|key| key.destination == lane_key.broker);
        self.eager_fetchers.extend(waiting.copied());
    }

    pub(super) fn connected(
        &mut self,
        lane_key: LaneKey,
        connection: Result<Connection, ConnectError>,
    ) {
        let Some(lane) = self.lanes.get_mut(&lane_key) else {
            return;
        };
        lane.connecting = false;
        match connection {
            Ok(connection) => {
                if lane.losses > 0 {
                    self.parts
                        .metrics
                        .reconnects
                        .with_label_values(&[self.name.as_str(), "destination"])
                        .inc();
                }
                lane.back_off.connected(connection.round_trip());
                lane.connection = Some(connection);
            }
            Err(error) => {
                debug!(mirror = %self.name, broker = %lane_key.broker, error = %chain(&error), "no connection to append");
                self.parts.destination.request_refresh();
                // The partitions of this lane look for their leader again.
                while let Some(key) = lane.pop() {
                    if let Some(partition) = self.partitions.get_mut(&key)
                        && partition.unlist(lane_key.broker)
                    {
                        let effect = partition.machine.leader_moved();
                        self.effects.push_back((key, partition.generation, effect));
                    }
                }
            }
        }
        self.eager_lanes.insert(lane_key);
    }

    /// Notes that a lane has lost its connection, even an idle one. Its partitions resume before they send anything again.
    fn notice_loss(&mut self, lane_key: LaneKey) {
        let Some(lane) = self.lanes.get_mut(&lane_key) else {
            return;
        };
        if lane
            .connection
            .as_ref()
            .is_some_and(|connection| !connection.is_usable())
        {
            lane.connection = None;
            lane.losses = lane.losses.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::types::BrokerId;
    use crate::mirror::rig::{Rig, answer};
    use crate::wire::empties::Empties;

    #[tokio::test(start_paused = true)]
    async fn a_partition_does_not_wait_in_the_lane_of_its_deposed_leader() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        let batch = Empties::default().batch(10, 20, usize::MAX, 0).unwrap();
        // The lanes of a rig never connect, so they send nothing, as to a frozen broker.
        rig.fetched(key, answer(20, 20, vec![batch]));
        let old = rig.mirror.lane_of(key).unwrap();
        rig.lead(Side::Destination, 2, 2);
        rig.mirror.follow_destination_leaders();
        rig.mirror.work();
        rig.end_read(key, 10);
        rig.agree(key, 10);
        let new = rig.mirror.lane_of(key).unwrap();
        assert_eq!(new.broker, BrokerId(2));
        assert_eq!(rig.mirror.lanes[&new].listed, [key]);

        rig.mirror.draft(old);
        assert!(rig.mirror.lanes[&old].is_empty());
        rig.mirror.draft(new);
        assert_eq!(rig.partition(key).machine.in_flight(), 1);
    }
}
