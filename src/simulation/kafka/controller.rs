//! The controller of the in-memory Kafka cluster: leader elections, reassignments and the
//! registration of the guest.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ElectLeadersRequest,
    ElectLeadersResponse, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use kafka_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse,
};
use tokio::time::{Instant, sleep};
use truemirror_wire::api::fetch::FetchRequest;
use truemirror_wire::error_code::ErrorCode;
use uuid::Uuid;

use super::partition::{Electorate, Partition};
use super::{Kafka, State};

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

impl State {
    pub(crate) fn partition(
        &mut self,
        topic: &str,
        index: i32,
    ) -> Result<&mut Partition, ErrorCode> {
        let topic = self.topics.get_mut(topic);
        let partition =
            topic.and_then(|topic| topic.partitions.get_mut(usize::try_from(index).ok()?));
        partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }

    pub(super) fn partitions(&mut self) -> impl Iterator<Item = &mut Partition> {
        self.topics
            .values_mut()
            .flat_map(|topic| &mut topic.partitions)
    }

    /// True if a partition has a replica on the guest.
    pub(crate) fn has_guest_replica(&mut self) -> bool {
        self.partitions()
            .any(|partition| partition.replicas.len() > partition.real.len())
    }

    pub(super) fn restart_leaders(&mut self) {
        self.fence_guest();
        self.elect_others();
    }

    pub(super) fn electorate(&self) -> Electorate {
        let mut live = self.live_brokers();
        live.extend(
            self.guest
                .iter()
                .filter(|guest| !guest.is_fenced)
                .map(|guest| guest.id),
        );
        Electorate {
            live,
            loses_unreplicated: self.loses_unreplicated,
        }
    }

    /// Elects another leader for each partition.
    pub(crate) fn elect_others(&mut self) {
        let electorate = self.electorate();
        self.partitions()
            .for_each(|partition| partition.elect_other(&electorate));
    }

    pub(super) fn settle_partitions(&mut self) {
        let electorate = self.electorate();
        let live = self.live_brokers();
        self.partitions()
            .for_each(|partition| partition.settle(&electorate));
        if !live.contains(&self.coordinator) {
            self.coordinator = live.first().copied().unwrap_or(1);
        }
    }

    fn fence_guest(&mut self) {
        if let Some(guest) = &mut self.guest {
            guest.is_fenced = true;
        }
        self.settle_partitions();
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
            response.error_code = ErrorCode::DUPLICATE_BROKER_REGISTRATION.0;
            return response;
        }

        self.fence_guest();
        response.broker_epoch = self.changes.try_into().unwrap();
        self.guest = Some(Guest {
            id: request.broker_id.0,
            host: request.listeners[0].host.as_str().into(),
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
                self.settle_partitions();
            }
            Some(_) | None => response.error_code = ErrorCode::STALE_BROKER_EPOCH.0,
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
            let partitions = topic.partitions.into_iter().map(|requested| {
                let partition = self.partition(&topic.name, requested.partition_index);
                let assigned = partition.and_then(|partition| {
                    match (requested.replicas, partition.reassignment.take()) {
                        (Some(target), _) => {
                            partition.reassign(target.iter().map(|id| id.0).collect())
                        }
                        (None, Some((before, _))) => {
                            partition.replicas.retain(|id| before.contains(id))
                        }
                        (None, None) => return Err(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS),
                    }
                    Ok(())
                });

                self.settle_partitions();
                ReassignablePartitionResponse::default()
                    .with_partition_index(requested.partition_index)
                    .with_error_code(assigned.err().unwrap_or_default().0)
                    .with_error_message(None)
            });
            ReassignableTopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });

        AlterPartitionReassignmentsResponse::default().with_responses(responses.collect())
    }

    pub(super) fn list_reassignments(
        &mut self,
        request: ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        let topics = request.topics.unwrap().into_iter().map(|topic| {
            let indexes = topic.partition_indexes.into_iter();
            let pending = indexes.filter(|index| {
                self.partition(&topic.name, *index)
                    .is_ok_and(|partition| partition.reassignment.is_some())
            });
            let pending = pending.map(|partition_index| {
                OngoingPartitionReassignment::default().with_partition_index(partition_index)
            });
            OngoingTopicReassignment::default()
                .with_partitions(pending.collect())
                .with_name(topic.name)
        });
        ListPartitionReassignmentsResponse::default().with_topics(topics.collect())
    }

    pub(super) fn elect_leaders(&mut self, request: ElectLeadersRequest) -> ElectLeadersResponse {
        let electorate = self.electorate();
        for topic in request.topic_partitions.unwrap() {
            for index in topic.partitions {
                if let Ok(partition) = self.partition(&topic.topic, index) {
                    let preferred = partition.replicas[0];
                    if request.election_type == 1 {
                        partition.elect_unclean(&electorate);
                    } else if partition.leader != preferred
                        && electorate.live.contains(&preferred)
                        && partition.isr.contains(&preferred)
                    {
                        partition.elect(preferred, &electorate);
                    }
                }
            }
        }
        ElectLeadersResponse::default()
    }

    /// Adds the guest to the ISR of each partition that it fetches at the log end offset.
    pub(super) fn guest_follows(&mut self, broker: i32, request: &FetchRequest) {
        let guest = self.guest.as_ref().filter(|guest| !guest.is_fenced);
        let Some(id) = guest.map(|guest| guest.id) else {
            return;
        };

        for topic in &request.topics {
            for fetched in &topic.partitions {
                if let Ok(name) = self.name_of(&topic.topic, topic.topic_id)
                    && let Ok(partition) = self.partition(&name, fetched.partition)
                    && partition.replicas.contains(&id)
                    && partition.leader == broker
                    && !partition.isr.contains(&id)
                    && partition.log.end() == fetched.fetch_offset
                {
                    partition.isr.push(id);
                    self.settle_partitions();
                }
            }
        }
    }
}

impl Kafka {
    /// Runs forever for one broker: fetches from the guest while the guest leads partitions, and
    /// fences the guest when its session expires.
    pub(super) async fn follow_guest(&self, broker: i32) {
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
            self.fetch_from_guest(broker, port).await;
            sleep(Duration::from_millis(30)).await;
        }
    }
}
