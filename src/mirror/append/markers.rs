//! Fills holes with control batches on the destination, using WriteTxnMarkers requests. Each
//! control batch takes up one offset and is invisible to consumers, so the next record gets the
//! same offset as on the source.
//!
//! All waiting partitions of a broker share one request, and new batches wait for the next one.
//! Wide holes use a separate connection, so that they never delay a small hole.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use rustc_hash::{FxBuildHasher, FxHashMap};
use tokio::time::Instant;
use truemirror_domain::append::FillResponse;
use truemirror_domain::types::{ProducerEpoch, ProducerId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::network::connection::RequestError;
use truemirror_wire::api::markers::{abort_marker, marker_results};
use truemirror_wire::error_code::ErrorCode;

use crate::context::Context;
use crate::effects::Effects;
use crate::keys::{MarkerLane, Tag};
use crate::ownership::WritePermit;
use crate::partition::{Partition, Partitions};
use crate::response::Response;
use crate::timed_cluster::TimedCluster;

/// The maximum number of control batches in one request. A broker needs about 0.2 s for them. A
/// single partition may ask for more.
const MARKERS_PER_REQUEST: i64 = 5_000;

/// More control batches than this, for one partition, go over the connection for wide holes.
const FEW: i64 = 50;

/// The control batches that one partition needs.
#[derive(Clone, Debug)]
pub(super) struct Fillers {
    pub(super) tag: Tag,
    permit: WritePermit,
    pub(super) partition: TopicPartition,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    /// The number of control batches.
    pub(super) count: i64,
}

impl Fillers {
    /// Creates the entry for `count` control batches. From now on the partition counts them as
    /// sent.
    pub(super) fn begin(
        partition: &mut Partition,
        producer_epoch: ProducerEpoch,
        count: i64,
        cx: &Context,
    ) -> Self {
        let end = partition.machine().acknowledged_end().saturating_add(count);
        partition.late_requests.sent(end, Instant::now());
        if count <= FEW {
            partition.hole_sent(cx);
        }

        Self {
            tag: partition.tag(),
            permit: partition.permit(cx),
            partition: partition.name().clone(),
            producer_id: partition.machine().producer_id(),
            producer_epoch,
            count,
        }
    }
}

#[derive(Debug, Default)]
struct BrokerQueue {
    waiting: VecDeque<Fillers>,
    in_flight: bool,
}

/// The control batches that wait to be written.
#[derive(Debug, Default)]
pub(crate) struct Markers {
    lanes: BTreeMap<MarkerLane, BrokerQueue>,
}

impl Markers {
    pub(crate) fn queue(
        &mut self,
        partition: &mut Partition,
        producer_epoch: ProducerEpoch,
        count: i64,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let Some(broker) = partition.destination.broker() else {
            return partition.drive(effects, |machine| machine.filled(FillResponse::Lost));
        };

        let lane = MarkerLane {
            broker,
            is_wide: count > FEW,
        };
        let fillers = Fillers::begin(partition, producer_epoch, count, cx);
        let queue = self.lanes.entry(lane).or_default();
        queue.waiting.push_back(fillers);
    }

    /// Sends the next request on each connection that has none in flight. Control batches have no
    /// sequence number, so the broker cannot reject an outdated one. Outdated batches are therefore
    /// dropped here: those of a partition whose append state machine has been replaced since, and
    /// all batches if the partitions may have been reassigned to another process.
    pub(crate) fn send(
        &mut self,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        for (lane, queue) in &mut self.lanes {
            if queue.waiting.is_empty() {
                continue;
            }

            let may_decide = cx.parts.group.lease().may_decide();
            // While a request is in flight, skip the search for outdated batches. It is needed only
            // before the next request, and this function runs after every response that the mirror
            // receives.
            if queue.in_flight && may_decide {
                continue;
            }

            queue
                .waiting
                .retain(|fillers| match partitions.current(fillers.tag) {
                    Some(partition) if !may_decide => {
                        partition.drive(effects, |machine| machine.filled(FillResponse::Lost));
                        false
                    }
                    partition => partition.is_some(),
                });

            if !queue.in_flight && !queue.waiting.is_empty() {
                queue.in_flight = true;
                let TimedCluster { cluster, timeout } = cx.destination();
                let sent = next_of(&mut queue.waiting);
                effects.send(write(cluster, *lane, sent, timeout));
            }
        }
    }

    pub(crate) fn filled(
        &mut self,
        lane: MarkerLane,
        responses: Vec<(Tag, FillResponse)>,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        self.lanes.entry(lane).or_default().in_flight = false;
        for (tag, response) in responses {
            if response == FillResponse::Lost
                && let Some(partition) = partitions.get_mut(tag.key)
            {
                partition.late_requests.filler_lost(Instant::now());
            }
            if let Some(partition) = partitions.current(tag) {
                if response == FillResponse::Written && !lane.is_wide {
                    partition.hole_written(cx);
                }
                partition.drive(effects, |machine| machine.filled(response));
            }
        }
    }
}

/// Removes and returns the control batches for the next request.
fn next_of(waiting: &mut VecDeque<Fillers>) -> Vec<Fillers> {
    let mut sent = Vec::new();
    let mut markers = 0_i64;
    while let Some(next) = waiting.front() {
        markers = markers.saturating_add(next.count);
        if !sent.is_empty() && markers > MARKERS_PER_REQUEST {
            break;
        }
        sent.extend(waiting.pop_front());
    }
    sent
}

/// Sends one request. No response says how many control batches were applied.
async fn write(
    cluster: Cluster,
    lane: MarkerLane,
    sent: Vec<Fillers>,
    timeout: Duration,
) -> Response {
    let purpose = if lane.is_wide {
        Lane::ManyMarkers
    } else {
        Lane::Markers
    };
    let connection = cluster.broker(lane.broker, purpose).await;

    let request = request(&sent);
    let responses = match connection {
        Ok(connection) if !request.markers.is_empty() => {
            match connection.call(&request, timeout).await {
                Ok(response) => responses(&sent, &response),
                Err(error) => vec![without_response(&error); sent.len()],
            }
        }
        _ => vec![FillResponse::Lost; sent.len()],
    };

    let tags = sent.iter().map(|fillers| fillers.tag);
    Response::Filled(lane, tags.zip(responses).collect())
}

/// The outcome of a request without a response. Retrying is pointless if the broker does not
/// support the API.
fn without_response(error: &RequestError) -> FillResponse {
    match error {
        RequestError::UnsupportedVersion(_) => {
            FillResponse::Denied(ErrorCode::UNSUPPORTED_VERSION.0)
        }
        _ => FillResponse::Lost,
    }
}

/// Builds the request. It leaves out the fillers of partitions that this process may no longer
/// write to, which their `permit` shows.
pub(super) fn request<'f>(sent: impl IntoIterator<Item = &'f Fillers>) -> WriteTxnMarkersRequest {
    let permitted = sent
        .into_iter()
        .filter(|fillers| fillers.permit.covers(&fillers.partition));
    let markers = permitted.flat_map(|fillers| {
        let marker = abort_marker(
            &fillers.partition,
            fillers.producer_id,
            fillers.producer_epoch,
        );
        std::iter::repeat_n(marker, usize::try_from(fillers.count).unwrap_or(0))
    });
    WriteTxnMarkersRequest::default().with_markers(markers.collect())
}

/// Matches the response to the partitions that were sent. The broker returns one result per
/// producer ID and partition, however many markers there were. The outcome is unknown for a
/// partition that is missing from the response.
pub(super) fn responses<'f>(
    sent: impl IntoIterator<Item = &'f Fillers>,
    response: &WriteTxnMarkersResponse,
) -> Vec<FillResponse> {
    let mut codes: FxHashMap<(ProducerId, &str, i32), ErrorCode> =
        FxHashMap::with_capacity_and_hasher(response.markers.len(), FxBuildHasher);
    for (place, result) in marker_results(response) {
        // An error takes precedence over a success for the same partition.
        let code = codes.entry(place).or_insert(ErrorCode::NONE);
        if code.is_none() {
            *code = result;
        }
    }

    let outcome = |fillers: &Fillers| {
        let name = &fillers.partition;
        match codes.get(&(fillers.producer_id, &*name.topic, name.partition)) {
            None => FillResponse::Lost,
            Some(&ErrorCode::NONE) => FillResponse::Written,
            Some(
                code @ (&ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                | &ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | &ErrorCode::UNSUPPORTED_VERSION),
            ) => FillResponse::Denied(code.0),
            Some(code) => FillResponse::Error(code.0),
        }
    };
    sent.into_iter().map(outcome).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, LazyLock};

    use kafka_protocol::messages::write_txn_markers_response::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    };
    use truemirror_domain::append::AppendFailure;
    use truemirror_kafka::membership::GroupHandle;
    use truemirror_kafka::network::connection::UnsupportedVersion;

    use super::*;
    use crate::ownership::{Ownership, WritePermits};

    fn owner_of(index: i32) -> Ownership {
        let (membership, group) = GroupHandle::alone(Duration::from_secs(3600));
        let name = TopicPartition::new("t", index);
        membership.send_modify(|now| Arc::make_mut(now).mirror.extend([name]));
        Ownership::new(group)
    }

    fn fillers(index: i32, count: i64) -> Fillers {
        static PERMITS: LazyLock<WritePermits> = LazyLock::new(WritePermits::default);
        Fillers {
            permit: PERMITS.issue(&owner_of(index)),
            tag: Tag {
                key: 7,
                generation: 1,
            },
            partition: TopicPartition::new("t", index),
            producer_id: ProducerId(100 + i64::from(index)),
            producer_epoch: ProducerEpoch(3),
            count,
        }
    }

    #[test]
    fn control_batches_of_waiting_partitions_share_a_request_up_to_a_limit() {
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
    fn each_partition_gets_its_own_result_from_a_write_txn_markers_response() {
        let sent: Vec<_> = [(0, 1), (1, 2), (2, 1), (3, 1)]
            .map(|(index, count)| fillers(index, count))
            .into();
        let markers = request(&sent).markers;
        let ids: Vec<i64> = markers.iter().map(|marker| marker.producer_id.0).collect();
        assert_eq!(ids, [100, 101, 101, 102, 103]);
        let result = |index: i32, code: ErrorCode| {
            let partition = WritableTxnMarkerPartitionResult::default()
                .with_partition_index(index)
                .with_error_code(code.0);
            let topic = WritableTxnMarkerTopicResult::default()
                .with_name(truemirror_wire::api::admin::text("t"))
                .with_partitions(vec![partition]);
            WritableTxnMarkerResult::default()
                .with_producer_id((100 + i64::from(index)).into())
                .with_topics(vec![topic])
        };
        let fenced = ErrorCode::INVALID_PRODUCER_EPOCH;
        let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        // In any order, and an error is not hidden by a success of the same partition.
        let response = WriteTxnMarkersResponse::default().with_markers(vec![
            result(2, denied),
            result(1, fenced),
            result(1, ErrorCode::NONE),
            result(0, ErrorCode::NONE),
        ]);
        assert_eq!(
            responses(&sent, &response),
            [
                FillResponse::Written,
                FillResponse::Error(fenced.0),
                FillResponse::Denied(denied.0),
                FillResponse::Lost
            ]
        );
    }

    #[test]
    fn a_broker_without_write_txn_markers_is_a_permanent_failure() {
        let api = "WriteTxnMarkers";
        let lacking = RequestError::UnsupportedVersion(UnsupportedVersion {
            api,
            min: 1,
            max: 1,
            broker: None,
        });
        let FillResponse::Denied(code) = without_response(&lacking) else {
            panic!("the request is sent again");
        };
        let failure = AppendFailure::FillDenied { offset: 7, code };
        assert!(failure.is_permanent());
        let reason = failure.to_string();
        assert!(
            reason.contains("does not support WriteTxnMarkers"),
            "{reason}"
        );

        let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        assert!(!AppendFailure::FillDenied { offset: 7, code }.is_permanent());
        let after = Duration::from_secs(1);
        let late = RequestError::TimedOut { api, after };
        assert_eq!(without_response(&late), FillResponse::Lost);
    }

    #[test]
    fn a_request_omits_control_batches_whose_permission_to_write_was_revoked() {
        let outdated = Fillers {
            permit: WritePermits::default().issue(&owner_of(0)),
            ..fillers(0, 3)
        };
        assert_eq!(request(&[outdated, fillers(1, 2)]).markers.len(), 2);
    }
}
