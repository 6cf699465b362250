//! A Kafka cluster in memory: one broker that is also the controller and the coordinator of all groups. It speaks Kafka's protocol on a
//! simulated port. Elections and slow followers are the subject of `mirror/simulation`. Must not know its clients.

mod acls;
mod cleaner;
mod controller;
mod follower;
mod groups;
pub(super) mod log;
mod records;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::messages as admin;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use truemirror_domain::access::acls::AclRule;
use truemirror_host::random::random;
use truemirror_host::simulated::Listener;
use truemirror_wire::api::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey,
};
use truemirror_wire::api::{
    broker_lifecycle, delete_records, fetch, groups as membership, leader_epoch, list_offsets,
    produce, producers, replicas, txn_markers,
};
use truemirror_wire::bounded::Reader;
use truemirror_wire::frame::{RequestHeader, encode_response};
use truemirror_wire::schema::Request;

pub(super) use self::acls::{APPLICATIONS, TRUEMIRROR};
pub(super) use self::cleaner::Cleaner;
use self::controller::Guest;
pub(super) use self::groups::Commit;
use self::groups::Group;
pub(super) use self::topics::{Configs, Topic};

/// The id of the only broker.
const BROKER: i32 = 1;

/// The level of `metadata.version` 4.4-IV2.
const METADATA_VERSION: i16 = 33;

/// How a request has destroyed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Destruction {
    Deleted,
    Truncated,
}

/// How a log has passed offsets that have no record at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fill {
    /// The log has begun anew at the guest's start.
    Jump,
    /// The guest has served batches with a hole.
    ServedHole,
    /// The records of a prefix.
    EmptyRecords,
    RecordsWithoutKey,
    ControlRecord,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) name: &'static str,
    port: u16,
    /// The broker's defaults of topic configs.
    pub(super) defaults: Configs,
    pub(super) topics: BTreeMap<Arc<str>, Topic>,
    pub(super) groups: BTreeMap<Arc<str>, Group>,
    guest: Option<Guest>,
    /// The broker's clock is behind that of the processes by so much.
    pub(super) clock_behind_ms: i64,
    /// The broker takes connections and answers nothing.
    pub(super) is_silent: bool,
    /// The share of requests whose connection closes, before or after their effect.
    pub(super) failing: f64,
    /// Topics that truemirror may not create.
    pub(super) create_denied: BTreeSet<Arc<str>>,
    pub(super) has_authorizer: bool,
    acls: BTreeSet<AclRule>,
    /// The applications use this cluster, so no mirror may append to their topics.
    pub(super) has_applications: bool,
    /// A topic that has got such an append.
    pub(super) copied_into_use: Option<Arc<str>>,
    /// Counts the requests that have changed something.
    pub(super) changes: u64,
    /// Topics that have lost records through a request.
    pub(super) destroyed: BTreeSet<(Arc<str>, Destruction)>,
    pub(super) cleaner: Option<Cleaner>,
    /// Of the applications' topics.
    pub(super) fills: BTreeSet<Fill>,
}

impl State {
    pub(super) fn now_ms(&self) -> i64 {
        truemirror_host::wall_clock_ms() - self.clock_behind_ms
    }
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
    running: Mutex<JoinSet<()>>,
}

#[derive(Clone, Debug)]
pub(super) struct Kafka(Arc<Shared>);

impl Kafka {
    /// Starts an empty cluster.
    pub(super) fn new(name: &'static str, port: u16) -> Self {
        let kafka = Self(Arc::default());
        *kafka.state() = State {
            name,
            port,
            defaults: topics::defaults(),
            ..State::default()
        };
        kafka.start();
        kafka
    }

    /// Must not be held across an await.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    pub(super) fn address(&self) -> String {
        let state = self.state();
        format!("{}:{}", state.name, state.port)
    }

    /// Changes the cluster, and wakes the requests that wait.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let changed = change(&mut self.state());
        self.0.changed.notify_waiters();
        changed
    }

    /// Waits until `found` gives a value, for at most `limit`.
    pub(super) async fn wait_for<T>(
        &self,
        limit: Duration,
        mut found: impl FnMut(&mut State) -> Option<T>,
    ) -> Option<T> {
        let deadline = Instant::now() + limit;
        loop {
            let changed = self.0.changed.notified();
            if let Some(found) = found(&mut self.state()) {
                return Some(found);
            }
            timeout_at(deadline, changed).await.ok()?;
        }
    }

    /// Closes the port and all connections.
    pub(super) async fn kill(&self) {
        let mut running = std::mem::take(&mut *self.0.running.lock().unwrap());
        running.shutdown().await;
    }

    /// Opens the port. The broker leads each partition in a new epoch.
    pub(super) fn start(&self) {
        let port = self.change(|state| {
            state.is_silent = false;
            state.restart_leaders();
            state.port
        });
        let listener = Listener::bind(([127, 0, 0, 1], port).into()).unwrap();
        let mut running = self.0.running.lock().unwrap();
        running.spawn(self.clone().accept(listener));
        running.spawn(self.clone().follow_guest());
    }

    async fn accept(self, mut listener: Listener) {
        let mut connections = JoinSet::new();
        loop {
            let stream = listener.accept().await;
            connections.spawn(self.clone().serve(stream));
            while connections.try_join_next().is_some() {}
        }
    }

    async fn serve(self, mut stream: DuplexStream) {
        while let Some(frame) = read_frame(&mut stream).await {
            let (is_silent, failing) = {
                let state = self.state();
                (state.is_silent, state.failing)
            };
            if is_silent {
                continue;
            }
            if random::<f64>() < failing / 2.0 {
                return;
            }
            let response = self.respond(frame).await;
            sleep(Duration::from_millis(u64::from(random::<u8>() % 4))).await;
            if self.state().is_silent {
                continue;
            }
            if random::<f64>() < failing / 2.0 || stream.write_all(&response).await.is_err() {
                return;
            }
        }
    }
}

async fn read_frame(stream: &mut DuplexStream) -> Option<Reader> {
    let length = stream.read_i32().await.ok()?;
    let mut frame = vec![0; usize::try_from(length).unwrap()];
    stream.read_exact(&mut frame).await.ok()?;
    Some(Reader::new(frame.into()))
}

fn encoded<R: Request>(header: &RequestHeader, response: &R::Response) -> Bytes {
    let frame = encode_response::<R>(response, header.version, header.correlation_id);
    let mut frame = frame.unwrap();
    frame.copy_to_bytes(frame.len())
}

/// The requests that the cluster knows, each with its method: of [`State`] if it reads or changes, of [`Kafka`] if it waits.
macro_rules! requests {
    (
        reads { $($read:ty => $reader:ident,)* }
        changes { $($change:ty => $changer:ident,)* }
        waits { $($wait:ty => $waiter:ident,)* }
    ) => {
        impl State {
            fn api_versions(&self, _: ApiVersionsRequest) -> ApiVersionsResponse {
                ApiVersionsResponse {
                    api_keys: vec![
                        $(ApiVersion::of::<$read>(),)*
                        $(ApiVersion::of::<$change>(),)*
                        $(ApiVersion::of::<$wait>(),)*
                    ],
                    finalized_features: vec![FinalizedFeatureKey {
                        name: "metadata.version".into(),
                        max_version_level: METADATA_VERSION,
                        min_version_level: METADATA_VERSION,
                    }],
                    ..ApiVersionsResponse::default()
                }
            }
        }

        impl Kafka {
            async fn respond(&self, mut frame: Reader) -> Bytes {
                let header = RequestHeader::decode(&mut frame).unwrap();
                match header.api_key {
                    $(<$read>::API_KEY => {
                        let response = self.state().$reader(header.decode_body(&mut frame).unwrap());
                        encoded::<$read>(&header, &response)
                    })*
                    $(<$change>::API_KEY => {
                        let response = self.change(|state| {
                            state.changes += 1;
                            state.$changer(header.decode_body(&mut frame).unwrap())
                        });
                        encoded::<$change>(&header, &response)
                    })*
                    $(<$wait>::API_KEY => {
                        let response = self.$waiter(header.decode_body(&mut frame).unwrap()).await;
                        encoded::<$wait>(&header, &response)
                    })*
                    other => panic!("the cluster has not offered API {other}"),
                }
            }
        }
    };
}

requests! {
    reads {
        ApiVersionsRequest => api_versions,
        admin::MetadataRequest => metadata,
        admin::DescribeClusterRequest => describe_cluster,
        admin::DescribeConfigsRequest => describe_configs,
        admin::DescribeAclsRequest => describe_acls,
        admin::ListGroupsRequest => list_groups,
        admin::DescribeGroupsRequest => describe_groups,
        admin::OffsetFetchRequest => offset_fetch,
        admin::ListTransactionsRequest => list_transactions,
        list_offsets::ListOffsetsRequest => list_offsets,
        leader_epoch::OffsetForLeaderEpochRequest => offset_for_leader_epoch,
        producers::DescribeProducersRequest => describe_producers,
        producers::InitProducerIdRequest => init_producer_id,
        membership::FindCoordinatorRequest => find_coordinator,
        membership::HeartbeatRequest => heartbeat,
        replicas::ListPartitionReassignmentsRequest => list_reassignments,
    }
    changes {
        admin::CreateTopicsRequest => create_topics,
        admin::CreatePartitionsRequest => create_partitions,
        admin::DeleteTopicsRequest => delete_topics,
        admin::IncrementalAlterConfigsRequest => alter_configs,
        admin::CreateAclsRequest => create_acls,
        admin::DeleteAclsRequest => delete_acls,
        admin::OffsetCommitRequest => offset_commit,
        produce::ProduceRequest => produce,
        txn_markers::WriteTxnMarkersRequest => write_markers,
        delete_records::DeleteRecordsRequest => delete_records,
        membership::LeaveGroupRequest => leave_group,
        broker_lifecycle::BrokerRegistrationRequest => register_broker,
        broker_lifecycle::BrokerHeartbeatRequest => broker_heartbeat,
        broker_lifecycle::UnregisterBrokerRequest => unregister_broker,
        replicas::AlterPartitionReassignmentsRequest => reassign,
        replicas::ElectLeadersRequest => elect_leaders,
    }
    waits {
        fetch::FetchRequest => fetch,
        membership::JoinGroupRequest => join_group,
        membership::SyncGroupRequest => sync_group,
    }
}
