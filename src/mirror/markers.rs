//! Writes control batches, with one request for all waiting partitions of a destination broker. New ones wait for the next request. Wide
//! holes have a connection of their own, so that a small hole never waits for them. Must not decide what is written, nor what an answer
//! means.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

use super::Event;
use super::partition::PartitionKey;
use super::permit::Permit;
use crate::domain::append::FillResponse;
use crate::domain::types::{BrokerId, ProducerEpoch, ProducerId, TopicPartition};
use crate::kafka::cluster::{Cluster, Lane};
use crate::wire::api::txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use crate::wire::error_code::ErrorCode;

/// The maximum number of control batches in one request. A broker needs about 0.2 s for them. A single partition may ask for more.
const MARKERS_PER_REQUEST: i64 = 5_000;

/// More control batches than this, for one partition, go over the connection for wide holes.
const FEW: i64 = 50;

/// The connection for control batches: the broker, and whether it is the one for wide holes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MarkerLane {
    pub(super) broker: BrokerId,
    pub(super) many: bool,
}

impl MarkerLane {
    fn lane(self) -> Lane {
        if self.many {
            Lane::ManyMarkers
        } else {
            Lane::Markers
        }
    }
}

/// The control batches that one partition needs.
#[derive(Clone, Debug)]
pub(super) struct Fillers {
    pub(super) key: PartitionKey,
    pub(super) generation: u64,
    pub(super) permit: Permit,
    pub(super) partition: TopicPartition,
    pub(super) producer_id: ProducerId,
    pub(super) producer_epoch: ProducerEpoch,
    /// The number of control batches.
    pub(super) count: i64,
}

#[derive(Debug, Default)]
struct Seat {
    waiting: VecDeque<Fillers>,
    in_flight: bool,
}

/// The control batches that wait to be written.
#[derive(Debug, Default)]
pub(super) struct Markers {
    lanes: BTreeMap<MarkerLane, Seat>,
}

impl Markers {
    pub(super) fn want(&mut self, broker: BrokerId, fillers: Fillers) {
        let many = fillers.count > FEW;
        let seat = self.lanes.entry(MarkerLane { broker, many }).or_default();
        seat.waiting.push_back(fillers);
    }

    /// True if nothing waits to be sent.
    pub(super) fn is_idle(&self) -> bool {
        self.lanes.values().all(|seat| seat.waiting.is_empty())
    }

    /// Removes the waiting control batches that are not `wanted`.
    pub(super) fn retain(&mut self, wanted: impl Fn(&Fillers) -> bool) {
        for seat in self.lanes.values_mut() {
            seat.waiting.retain(&wanted);
        }
    }

    /// Removes and returns all waiting control batches.
    pub(super) fn take_back(&mut self) -> Vec<Fillers> {
        let seats = self.lanes.values_mut();
        seats.flat_map(|seat| seat.waiting.drain(..)).collect()
    }

    /// The next request of each lane that has none in flight.
    pub(super) fn ask(
        &mut self,
        cluster: &Cluster,
        timeout: Duration,
    ) -> Vec<BoxFuture<'static, Event>> {
        let idle = self.lanes.iter_mut().filter(|(_, seat)| !seat.in_flight);
        let requests = idle.filter_map(|(lane, seat)| {
            let sent = next_of(&mut seat.waiting);
            seat.in_flight = !sent.is_empty();
            let (lane, cluster) = (*lane, cluster.clone());
            seat.in_flight.then(|| {
                async move {
                    let answers = write(&cluster, lane, &sent, timeout).await;
                    let answers = sent.into_iter().zip(answers);
                    Event::Filled {
                        lane,
                        answers: answers
                            .map(|(one, answer)| (one.key, one.generation, answer))
                            .collect(),
                    }
                }
                .boxed()
            })
        });
        requests.collect()
    }

    /// Notes that the lane has no request in flight any more.
    pub(super) fn answered(&mut self, lane: MarkerLane) {
        if let Some(seat) = self.lanes.get_mut(&lane) {
            seat.in_flight = false;
        }
    }
}

/// Removes and returns the control batches for the next request.
fn next_of(waiting: &mut VecDeque<Fillers>) -> Vec<Fillers> {
    let (mut sent, mut markers) = (Vec::new(), 0_i64);
    while let Some(next) = waiting.front() {
        markers = markers.saturating_add(next.count);
        if !sent.is_empty() && markers > MARKERS_PER_REQUEST {
            break;
        }
        sent.extend(waiting.pop_front());
    }
    sent
}

/// Writes control batches, and returns the answer for each partition. No answer says how many were applied.
async fn write(
    cluster: &Cluster,
    lane: MarkerLane,
    sent: &[Fillers],
    timeout: Duration,
) -> Vec<FillResponse> {
    let connection = cluster.broker(lane.broker, lane.lane()).await;
    let request = request(sent);
    let response = match connection {
        Ok(connection) if !request.markers.is_empty() => {
            connection.call(&request, timeout).await.ok()
        }
        _ => None,
    };
    answers(sent, response.unwrap_or_default())
}

/// The request leaves out fillers whose permit has ended.
fn request(sent: &[Fillers]) -> WriteTxnMarkersRequest {
    let permitted = sent.iter().filter(|one| one.permit.holds(&one.partition));
    let markers = permitted.flat_map(|one| {
        let marker = WritableTxnMarker {
            producer_id: one.producer_id,
            producer_epoch: one.producer_epoch,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: Arc::clone(&one.partition.topic),
                partition_indexes: vec![one.partition.partition],
            }],
            coordinator_epoch: 0,
        };
        std::iter::repeat_n(marker, usize::try_from(one.count).unwrap_or(0))
    });
    WriteTxnMarkersRequest {
        markers: markers.collect(),
    }
}

/// Sorts a response by what was sent. The broker gives one result for each producer id and partition, however many markers there were. For
/// a partition that the response leaves out, the outcome is unknown.
fn answers(sent: &[Fillers], response: WriteTxnMarkersResponse) -> Vec<FillResponse> {
    let mut codes: HashMap<(ProducerId, Arc<str>, i32), ErrorCode> = HashMap::new();
    for marker in response.markers {
        for topic in marker.topics {
            for partition in topic.partitions {
                let place = (
                    marker.producer_id,
                    Arc::clone(&topic.name),
                    partition.partition_index,
                );
                // An error counts more than a success for the same partition.
                let code = codes.entry(place).or_insert(ErrorCode::NONE);
                if code.is_none() {
                    *code = partition.error_code;
                }
            }
        }
    }
    let answer = |one: &Fillers| {
        let name = &one.partition;
        match codes.get(&(one.producer_id, Arc::clone(&name.topic), name.partition)) {
            None => FillResponse::Lost,
            Some(&ErrorCode::NONE) => FillResponse::Written,
            Some(
                code @ (&ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                | &ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            ) => FillResponse::Denied(code.0),
            Some(code) => FillResponse::Error(code.0),
        }
    };
    sent.iter().map(answer).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;
    use crate::kafka::group::GroupHandle;
    use crate::mirror::permit::{Ownership, Permits};
    use crate::wire::api::txn_markers::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    };

    fn owner_of(index: i32) -> Ownership {
        let (membership, group) = GroupHandle::alone(Duration::from_secs(3600));
        let name = TopicPartition::new("t", index);
        membership.send_modify(|now| Arc::make_mut(now).mirror.extend([name]));
        Ownership::new(group)
    }

    fn fillers(index: i32, count: i64) -> Fillers {
        static PERMITS: LazyLock<Permits> = LazyLock::new(Permits::default);
        Fillers {
            permit: PERMITS.issue(&owner_of(index)),
            key: 7,
            generation: 1,
            partition: TopicPartition::new("t", index),
            producer_id: ProducerId(100 + i64::from(index)),
            producer_epoch: ProducerEpoch(3),
            count,
        }
    }

    #[test]
    fn what_waits_goes_together_up_to_a_limit_and_a_wide_one_goes_alone() {
        for (counts, requests) in [
            (vec![], vec![]),
            (vec![1; 200], vec![200]),
            (vec![1, 5_000, 1, 4_999, 1], vec![1, 1, 2, 1]),
            (vec![9_000, 1], vec![1, 1]),
        ] {
            let mut waiting: VecDeque<_> = (0..).zip(counts).map(|(i, n)| fillers(i, n)).collect();
            let next = || Some(next_of(&mut waiting).len()).filter(|sent| *sent > 0);
            assert_eq!(std::iter::from_fn(next).collect::<Vec<_>>(), requests);
        }
    }

    #[test]
    fn each_partition_gets_its_own_answer() {
        let sent: Vec<_> = [(0, 1), (1, 2), (2, 1), (3, 1)]
            .map(|(index, count)| fillers(index, count))
            .into();
        let markers = request(&sent).markers;
        let ids: Vec<i64> = markers.iter().map(|marker| marker.producer_id.0).collect();
        assert_eq!(ids, [100, 101, 101, 102, 103]);
        let result = |index: i32, error_code| WritableTxnMarkerResult {
            producer_id: ProducerId(100 + i64::from(index)),
            topics: vec![WritableTxnMarkerTopicResult {
                name: "t".into(),
                partitions: vec![WritableTxnMarkerPartitionResult {
                    partition_index: index,
                    error_code,
                }],
            }],
        };
        let fenced = ErrorCode::INVALID_PRODUCER_EPOCH;
        let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        // In any order, and an error is not hidden by a success of the same partition.
        let response = WriteTxnMarkersResponse {
            markers: vec![
                result(2, denied),
                result(1, fenced),
                result(1, ErrorCode::NONE),
                result(0, ErrorCode::NONE),
            ],
        };
        assert_eq!(
            answers(&sent, response),
            [
                FillResponse::Written,
                FillResponse::Error(fenced.0),
                FillResponse::Denied(denied.0),
                FillResponse::Lost
            ]
        );
    }

    #[test]
    fn a_request_has_no_fillers_whose_permit_has_ended() {
        let outdated = Fillers {
            permit: Permits::default().issue(&owner_of(0)),
            ..fillers(0, 3)
        };
        assert_eq!(request(&[outdated, fillers(1, 2)]).markers.len(), 2);
    }
}
