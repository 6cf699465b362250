//! The brokers of the in-memory Kafka cluster: their ports and connections, and the injected
//! faults, such as broker failures, slow followers and lost requests. Other files handle the
//! content of requests.

use std::time::Duration;

use kafka_protocol::messages::WriteTxnMarkersRequest;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use truemirror_domain::types::TopicPartition;
use truemirror_host::random::random;
use truemirror_host::simulated::Listener;
use truemirror_wire::api::fetch::FetchRequest;
use truemirror_wire::bounded::Reader;
use truemirror_wire::frame::RequestHeader;
use truemirror_wire::schema::Request;

use super::partition::Partition;
use super::{Kafka, State, read_frame};
use crate::chance::{chance, millis_below};
use crate::digest;

/// Longer than any simulation.
const FOR_EVER: Duration = Duration::from_secs(1_000_000);

/// The injected faults. Rates are in percent of all requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Faults {
    /// The connection is closed before the request is carried out.
    pub(crate) lost_requests: f64,
    /// The request is carried out, and the connection is closed before the response.
    pub(crate) lost_responses: f64,
    /// The connection is closed at each request with this API key.
    pub(crate) failing_api: Option<i16>,
    /// This many requests with that key still succeed first.
    pub(crate) spared_requests: usize,
    /// The response takes seconds.
    pub(crate) late_responses: usize,
    /// Each fetch takes this much longer, as over a slow link.
    pub(crate) fetch_time: Duration,
    /// A fetch gets no records although there are some.
    pub(crate) empty_fetches: usize,
    /// Followers take seconds to catch up.
    pub(crate) slow_followers: usize,
    /// A batch is denied for lack of a permission.
    pub(crate) denied_batches: usize,
    /// A WriteTxnMarkers request is carried out, and the connection is closed seconds later without
    /// a response.
    pub(crate) unconfirmed_markers: usize,
    /// A request is delayed while the leader is deposed, loses its records above the high
    /// watermark, and is elected again.
    pub(crate) deposed_leaders: usize,
}

impl State {
    pub(super) fn port_of(&self, node: i32) -> u16 {
        self.port + 100 * u16::try_from(node).unwrap()
    }

    pub(crate) fn live_brokers(&self) -> Vec<i32> {
        let live = self.brokers.iter().filter(|(_, is_up)| *is_up.borrow());
        live.map(|(id, _)| *id).collect()
    }

    fn is_down(&self, node: i32) -> bool {
        self.brokers
            .get(&node)
            .is_some_and(|is_up| !*is_up.borrow())
    }

    /// Stops a broker. Its connections break, and the controller fences it at once.
    pub(crate) fn stop_broker(&mut self, id: i32) {
        self.brokers[&id].send_replace(false);
        self.settle_partitions();
    }

    /// Resumes all stopped or frozen brokers. They catch up immediately.
    pub(crate) fn start_brokers(&mut self) {
        self.frozen = None;
        for is_up in self.brokers.values() {
            is_up.send_if_modified(|is_up| !std::mem::replace(is_up, true));
        }
        self.settle_partitions();
    }

    /// Takes the replicas of a broker offline, while the broker keeps running. They hold the high
    /// watermarks back for `replica_lag_time`, which stands for `replica.lag.time.max.ms`.
    pub(crate) fn fail_disk(&mut self, broker: i32, replica_lag_time: Duration) {
        let electorate = self.electorate();
        let held_until = Instant::now() + replica_lag_time;
        self.partitions()
            .for_each(|partition| partition.fail_disk(broker, held_until, &electorate));
    }

    pub(crate) fn replace_disks(&mut self) {
        self.partitions().for_each(Partition::replace_disk);
        self.settle_partitions();
    }

    fn has_unreplicated(&mut self) -> bool {
        self.partitions()
            .any(|partition| partition.log.has_lagging_followers())
    }
}

impl Kafka {
    pub(super) async fn run_broker(self, id: i32) {
        let mut is_up = self.state().brokers[&id].subscribe();
        loop {
            let is_running = *is_up.borrow_and_update();
            tokio::select! {
                biased;
                _ = is_up.changed() => {}
                () = self.clone().accept(id), if is_running => {}
                () = self.follow_guest(id), if is_running => {}
            }
        }
    }

    /// Makes the followers of the existing partitions catch up a moment after each append. By
    /// default they do so at once.
    pub(crate) fn delay_followers(&self) {
        let replicate = |state: &mut State| {
            state
                .partitions()
                .for_each(|partition| partition.log.replicate())
        };
        self.change(replicate);

        let kafka = self.clone();
        self.0.running.lock().unwrap().spawn(async move {
            let next_append = |state: &mut State| {
                state
                    .has_unreplicated()
                    .then_some(state.faults.slow_followers)
            };
            while let Some(slow_percent) = kafka.wait_for(FOR_EVER, next_append).await {
                let delay = if chance(slow_percent) {
                    Duration::from_millis(800) + millis_below(3_200)
                } else {
                    Duration::from_millis(1) + millis_below(59)
                };
                sleep(delay).await;
                kafka.change(replicate);
            }
        });
    }

    /// Waits until the logs are replicated up to their present ends. Returns false after a timeout
    /// or an election. A high watermark that a failed disk holds back delays only the requests that
    /// have `written` to its partition.
    pub(super) async fn wait_until_replicated(
        &self,
        written: &[TopicPartition],
        timeout_ms: i32,
    ) -> bool {
        let mut ends = Vec::new();
        for (name, topic) in &self.state().topics {
            for (index, partition) in (0..).zip(&topic.partitions) {
                let log = &partition.log;
                let is_awaited =
                    !log.is_watermark_held() || written.contains(&TopicPartition::of(name, index));
                ends.push((partition.epoch, if is_awaited { log.end() } else { 0 }));
            }
        }

        let outcome = |state: &mut State| {
            for (partition, (epoch, end)) in state.partitions().zip(&ends) {
                if partition.epoch != *epoch {
                    return Some(false);
                }
                if partition.log.high_watermark() < *end {
                    return None;
                }
            }
            Some(true)
        };

        let limit = Duration::from_millis(timeout_ms.try_into().unwrap());
        self.wait_for(limit, outcome).await == Some(true)
    }

    pub(super) async fn accept(self, node: i32) {
        let port = self.state().port_of(node);
        let mut listener = Listener::bind(([127, 0, 0, 1], port).into()).unwrap();
        let mut connections = JoinSet::new();
        loop {
            connections.spawn(self.clone().serve(node, listener.accept().await));
            while connections.try_join_next().is_some() {}
        }
    }

    async fn serve(self, node: i32, mut stream: DuplexStream) {
        let _open = std::sync::Arc::clone(&self.state().connections);
        let happens = |percent: f64| percent > 0.0 && random::<f64>() * 100.0 < percent;
        while let Some(frame) = read_frame(&mut stream).await {
            digest::add_request(self.state().port_of(node), &frame);

            // A frozen broker keeps the request until it thaws.
            let faults_once_thawed =
                |state: &mut State| (state.frozen != Some(node)).then_some(state.faults);
            let faults = self.wait_for(FOR_EVER, faults_once_thawed).await.unwrap();
            if self.state().is_silent {
                continue;
            }
            if self.state().is_down(node) || happens(faults.lost_requests) {
                return;
            }

            if chance(faults.deposed_leaders) && self.state().has_unreplicated() {
                // The first election deposes each leader, and the second one its successor.
                self.change(State::elect_others);
                self.change(State::elect_others);
            }

            let mut frame = Reader::new(frame);
            let header = RequestHeader::decode(&mut frame).unwrap();
            if faults.failing_api == Some(header.api_key) {
                let Some(spared) = faults.spared_requests.checked_sub(1) else {
                    return;
                };
                self.state().faults.spared_requests = spared;
            }

            let is_unconfirmed = header.api_key == WriteTxnMarkersRequest::API_KEY
                && chance(faults.unconfirmed_markers);
            let link_time = if header.api_key == FetchRequest::API_KEY {
                faults.fetch_time
            } else {
                Duration::ZERO
            };
            let response = self.respond(node, header, frame).await;

            let delay = if is_unconfirmed || chance(faults.late_responses) {
                Duration::from_millis(500) + millis_below(8_500)
            } else {
                millis_below(4)
            };
            sleep(delay + link_time).await;

            if self.state().is_silent {
                continue;
            }
            if is_unconfirmed
                || happens(faults.lost_responses)
                || stream.write_all(&response).await.is_err()
            {
                return;
            }
        }
    }
}
