//! Replicas and leaders of partitions, and a second broker that registers for a takeover: the guest. The real broker follows the guest
//! while the guest leads.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::types::{LeaderEpoch, Uuid};
use truemirror_wire::api::broker_lifecycle::*;
use truemirror_wire::api::fetch::FetchRequest;
use truemirror_wire::api::replicas::*;
use truemirror_wire::error_code::ErrorCode;

use super::log::Log;
use super::{BROKER, Kafka, State};

/// `broker.session.timeout.ms`.
const SESSION: Duration = Duration::from_secs(9);

#[derive(Debug)]
pub(super) struct Guest {
    pub(super) id: i32,
    pub(super) host: Arc<str>,
    pub(super) port: u16,
    pub(super) is_fenced: bool,
    incarnation: Uuid,
    epoch: i64,
    last_heartbeat: Instant,
}

#[derive(Debug)]
pub(crate) struct Partition {
    pub(crate) log: Log,
    pub(super) leader: i32,
    pub(super) epoch: LeaderEpoch,
    pub(super) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
    /// The guest is being added, and has not been in sync yet.
    is_reassigning: bool,
}

impl Partition {
    pub(super) fn new() -> Self {
        let mut partition = Self {
            log: Log::default(),
            leader: BROKER,
            epoch: LeaderEpoch::NONE,
            replicas: vec![BROKER],
            isr: vec![BROKER],
            is_reassigning: false,
        };
        partition.elect(BROKER);
        partition
    }

    fn elect(&mut self, leader: i32) {
        self.leader = leader;
        self.epoch.0 += 1;
        if leader == BROKER {
            self.log.begin_epoch(self.epoch);
        }
    }

    pub(crate) fn is_led_by_guest(&self) -> bool {
        self.leader != BROKER
    }

    /// An unclean election: the new leader lacks the offsets from `end` on.
    pub(crate) fn lose_tail(&mut self, end: i64) {
        self.log.truncate(self.log.batch_end(end));
        self.elect(self.leader);
    }

    fn remove_guest_from_isr(&mut self) {
        self.isr = vec![BROKER];
        if self.leader != BROKER {
            self.elect(BROKER);
        }
    }
}

impl State {
    pub(crate) fn partition(
        &mut self,
        topic: &str,
        index: i32,
    ) -> Result<&mut Partition, ErrorCode> {
        let topic = self.topics.get_mut(topic);
        let found = topic.and_then(|topic| topic.partitions.get_mut(usize::try_from(index).ok()?));
        found.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }

    fn partitions(&mut self) -> impl Iterator<Item = &mut Partition> {
        self.topics
            .values_mut()
            .flat_map(|topic| &mut topic.partitions)
    }

    /// True if a partition has a replica on the guest.
    pub(crate) fn has_guest_replica(&mut self) -> bool {
        self.partitions()
            .any(|partition| partition.replicas != [BROKER])
    }

    pub(super) fn restart_leaders(&mut self) {
        self.fence_guest();
        self.partitions()
            .for_each(|partition| partition.elect(BROKER));
    }

    fn fence_guest(&mut self) {
        if let Some(guest) = &mut self.guest {
            guest.is_fenced = true;
        }
        self.partitions().for_each(Partition::remove_guest_from_isr);
    }

    pub(super) fn register_broker(
        &mut self,
        request: BrokerRegistrationRequest,
    ) -> BrokerRegistrationResponse {
        let is_taken = self.guest.as_ref().is_some_and(|guest| {
            guest.incarnation != request.incarnation_id && guest.last_heartbeat.elapsed() < SESSION
        });
        let mut response = BrokerRegistrationResponse::default();
        if is_taken {
            response.error_code = ErrorCode::DUPLICATE_BROKER_REGISTRATION;
            return response;
        }
        self.fence_guest();
        response.broker_epoch = self.changes.try_into().unwrap();
        self.guest = Some(Guest {
            id: request.broker_id.0,
            host: Arc::clone(&request.listeners[0].host),
            port: request.listeners[0].port,
            is_fenced: true,
            incarnation: request.incarnation_id,
            epoch: response.broker_epoch,
            last_heartbeat: Instant::now(),
        });
        response
    }

    pub(super) fn broker_heartbeat(
        &mut self,
        request: BrokerHeartbeatRequest,
    ) -> BrokerHeartbeatResponse {
        let mut response = BrokerHeartbeatResponse::default();
        match &mut self.guest {
            Some(guest) if guest.epoch == request.broker_epoch => {
                guest.last_heartbeat = Instant::now();
                guest.is_fenced = request.want_fence;
                response.is_fenced = request.want_fence;
                if request.want_fence {
                    self.fence_guest();
                }
            }
            Some(_) | None => response.error_code = ErrorCode::STALE_BROKER_EPOCH,
        }
        response
    }

    pub(super) fn unregister_broker(
        &mut self,
        _: UnregisterBrokerRequest,
    ) -> UnregisterBrokerResponse {
        self.fence_guest();
        self.guest = None;
        UnregisterBrokerResponse::default()
    }

    pub(super) fn reassign(
        &mut self,
        request: AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        let responses = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|wanted| {
                let partition = self.partition(&topic.name, wanted.partition_index);
                let assigned = partition.and_then(|partition| {
                    partition.replicas = match wanted.replicas {
                        Some(replicas) => replicas.iter().map(|id| id.0).collect(),
                        None if partition.is_reassigning => vec![BROKER],
                        None => return Err(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS),
                    };
                    if partition.replicas == [BROKER] {
                        partition.remove_guest_from_isr();
                    }
                    partition.is_reassigning = partition.replicas.len() > partition.isr.len();
                    Ok(())
                });
                ReassignablePartitionResponse {
                    partition_index: wanted.partition_index,
                    error_code: assigned.err().unwrap_or_default(),
                    error_message: None,
                }
            });
            ReassignableTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
            }
        });
        AlterPartitionReassignmentsResponse {
            responses: responses.collect(),
            ..AlterPartitionReassignmentsResponse::default()
        }
    }

    pub(super) fn list_reassignments(
        &mut self,
        request: ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        let topics = request.topics.unwrap().into_iter().map(|topic| {
            let indexes = topic.partition_indexes.into_iter();
            let pending = indexes.filter(|index| {
                self.partition(&topic.name, *index)
                    .is_ok_and(|found| found.is_reassigning)
            });
            let pending = pending.map(|partition_index| OngoingPartitionReassignment {
                partition_index,
                ..OngoingPartitionReassignment::default()
            });
            OngoingTopicReassignment {
                partitions: pending.collect(),
                name: topic.name,
            }
        });
        ListPartitionReassignmentsResponse {
            topics: topics.collect(),
            ..ListPartitionReassignmentsResponse::default()
        }
    }

    pub(super) fn elect_leaders(&mut self, request: ElectLeadersRequest) -> ElectLeadersResponse {
        for topic in request.topic_partitions.unwrap() {
            for index in topic.partitions {
                if let Ok(partition) = self.partition(&topic.topic, index) {
                    let preferred = partition.replicas[0];
                    if partition.leader != preferred && partition.isr.contains(&preferred) {
                        partition.elect(preferred);
                    }
                }
            }
        }
        ElectLeadersResponse::default()
    }

    /// The guest is in sync when it fetches at the end of a log.
    pub(super) fn guest_follows(&mut self, request: &FetchRequest) {
        let Some(id) = self
            .guest
            .as_ref()
            .filter(|guest| !guest.is_fenced)
            .map(|guest| guest.id)
        else {
            return;
        };
        for topic in &request.topics {
            for wanted in &topic.partitions {
                if let Ok(name) = self.name_of(&topic.topic, topic.topic_id)
                    && let Ok(partition) = self.partition(&name, wanted.partition)
                    && partition.replicas.contains(&id)
                    && partition.log.end() == wanted.fetch_offset
                {
                    partition.isr = vec![BROKER, id];
                    partition.is_reassigning = false;
                }
            }
        }
    }
}

impl Kafka {
    /// Fetches from the guest while it leads, and fences it when its session ends.
    pub(super) async fn follow_guest(self) {
        loop {
            let unfenced = |state: &mut State| {
                let guest = state.guest.as_ref().filter(|guest| !guest.is_fenced)?;
                Some((guest.port, guest.last_heartbeat))
            };
            let Some((port, last_heartbeat)) = self.wait_for(SESSION * 100, unfenced).await else {
                continue;
            };
            if last_heartbeat.elapsed() >= SESSION {
                self.change(State::fence_guest);
            }
            self.fetch_from_guest(port).await;
            sleep(Duration::from_millis(30)).await;
        }
    }
}
