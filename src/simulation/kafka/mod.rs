//! An in-memory Kafka cluster for the simulations: a controller and one or more brokers, which
//! speak Kafka's protocol on simulated ports. Tests change its `State` directly to inject faults.
//!
//! The *guest* is truemirror itself, while it is registered as a broker in a takeover.

mod acls;
mod authorizer;
mod brokers;
mod cleaner;
mod controller;
pub(crate) mod defaults;
mod follower;
mod group_configs;
mod groups;
pub(crate) mod log;
mod partition;
mod quotas;
mod records;
mod topics;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::messages as admin;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::quotas::Quotas;
use truemirror_wire::api::api_versions::versions_of;
use truemirror_wire::api::{fetch, list_offsets, produce};
use truemirror_wire::bounded::Reader;
use truemirror_wire::frame::{RequestHeader, encode_response};
use truemirror_wire::schema::Request;

pub(crate) use self::acls::{APPLICATIONS, TRUEMIRROR};
pub(crate) use self::authorizer::{Authorizer, Resource, allow, allow_prefix};
pub(crate) use self::brokers::Faults;
pub(crate) use self::cleaner::Cleaner;
use self::controller::Guest;
pub(crate) use self::groups::Commit;
use self::groups::Group;
pub(crate) use self::topics::{Configs, Topic};

/// The node id of the controller. The brokers have the ids from 1 on.
const CONTROLLER: i32 = 0;

/// The level of `metadata.version` 4.4-IV2.
const METADATA_VERSION: i16 = 33;

/// How a request has destroyed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecordRemoval {
    Deleted,
    Truncated,
}

/// How a log was advanced past offsets that have no record on the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fill {
    /// The log was restarted at the guest's log start offset.
    Jump,
    /// The guest has served batches that leave out offsets, as in a compacted log.
    ServedHole,
    /// Empty fillers were appended, such as for a lead-in.
    EmptyRecords,
    /// Fillers without a key were appended, for the log cleaner to remove.
    RecordsWithoutKey,
    /// A transaction marker was appended, which takes up one offset.
    ControlRecord,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) name: &'static str,
    pub(crate) cluster_id: String,
    port: u16,
    /// The broker's defaults of topic configs.
    pub(crate) defaults: Configs,
    /// The default retention is set in milliseconds, rather than in hours or minutes.
    has_log_retention_ms: bool,
    /// `num.partitions`, if `auto.create.topics.enable` is on.
    auto_created_partitions: Option<usize>,
    /// A policy rejects any change to these configs of an existing topic.
    pub(crate) fixed_configs: BTreeSet<&'static str>,
    /// Topic configs that only the brokers still have. The controller does not know them, so it
    /// ignores a request to remove them.
    pub(crate) stale_configs: BTreeSet<&'static str>,
    /// The controller validates changes of topic configs, but fails to make them.
    pub(crate) fails_config_changes: bool,
    /// The number of changes of a topic's configs that the controller has made.
    pub(crate) config_changes: u64,
    pub(crate) topics: BTreeMap<Arc<str>, Topic>,
    pub(crate) groups: BTreeMap<Arc<str>, Group>,
    pub(crate) group_configs: BTreeMap<Arc<str>, Configs>,
    pub(crate) quotas: Quotas,
    guest: Option<Guest>,
    /// How far the brokers' clock is behind that of the truemirror processes.
    pub(crate) clock_behind_ms: i64,
    /// All nodes accept connections, but never respond.
    pub(crate) is_silent: bool,
    pub(crate) faults: Faults,
    /// Whether each broker is up.
    brokers: BTreeMap<i32, watch::Sender<bool>>,
    /// The broker that coordinates all groups.
    coordinator: i32,
    /// A broker that accepts connections but reads no requests. It handles them all when it
    /// resumes.
    pub(crate) frozen: Option<i32>,
    /// The percentage of fetches that get a single batch, which leaves a backlog.
    pub(crate) short_fetches: usize,
    /// A new leader lacks the records above the high watermark.
    pub(crate) loses_unreplicated: bool,
    /// The brokers have lost their leader epoch history. A fetch beyond the end of a log is then
    /// out of range, instead of getting a diverging epoch.
    pub(crate) has_lost_epochs: bool,
    /// The metadata has no topic IDs, as with an `inter.broker.protocol.version` below 2.8.
    pub(crate) has_no_topic_ids: bool,
    /// The brokers that count `__mirror_state` among their internal topics, as Kafka 4.5 does.
    pub(crate) upgraded: BTreeSet<i32>,
    /// The `metadata.version` is one level above that of Kafka 4.4.
    pub(crate) has_next_metadata_version: bool,
    /// The brokers whose log directories are cordoned.
    pub(crate) cordoned: BTreeSet<i32>,
    /// The task of each open connection has a clone.
    pub(crate) connections: Arc<()>,
    /// Topics that truemirror may not create.
    pub(crate) create_denied: BTreeSet<Arc<str>>,
    pub(crate) has_authorizer: bool,
    /// The brokers have `allow.everyone.if.no.acl.found=true`.
    pub(crate) is_open: bool,
    pub(crate) acls: BTreeSet<AclRule>,
    /// ACLs that the controller has, but that the brokers do not list yet.
    pub(crate) unshown_acls: BTreeSet<AclRule>,
    /// The cluster says that truemirror lacks Alter on it.
    pub(crate) alter_denied: bool,
    pub(crate) next_producer_id: i64,
    /// How far the next producer ID advances with each request. Above 1, producers that are not
    /// simulated take the IDs in between.
    pub(crate) producer_id_step: i64,
    /// The number of filters in all DeleteAcls requests. Each costs a scan of all ACLs.
    pub(crate) deletion_filters: usize,
    /// The applications use this cluster, so no mirror may append to their topics.
    pub(crate) has_applications: bool,
    /// A topic to which a mirror has appended although `has_applications` was set.
    pub(crate) copied_into_use: Option<Arc<str>>,
    /// Control records were appended after offsets that the followers did not have yet.
    pub(crate) has_overlapped: bool,
    /// Counts the requests that have changed something.
    pub(crate) changes: u64,
    /// Topics that have lost records through a request.
    pub(crate) destroyed: BTreeSet<(Arc<str>, RecordRemoval)>,
    pub(crate) cleaner: Option<Cleaner>,
    /// The fill techniques used in the applications' topics.
    pub(crate) fills: BTreeSet<Fill>,
}

impl State {
    pub(crate) fn now_ms(&self) -> i64 {
        truemirror_host::wall_clock_ms() - self.clock_behind_ms
    }

    fn is_internal(&self, broker: i32, topic: &str) -> bool {
        topic == "__mirror_state" && self.upgraded.contains(&broker)
    }

    fn supported(&self, mut api: ApiVersion) -> ApiVersion {
        // truemirror never sends this version, but recognises brokers with group configs by it.
        if api.api_key == admin::DescribeGroupsRequest::API_KEY {
            api.max_version = 6;
        }

        // Produce v13 names topics only by ID. No Kafka version that can run without IDs supports
        // it.
        if self.has_no_topic_ids && api.api_key == produce::ProduceRequest::API_KEY {
            api.max_version = 11;
        }
        api
    }
}

#[derive(Debug, Default)]
struct Inner {
    state: Mutex<State>,
    changed: Notify,
    running: Mutex<JoinSet<()>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Kafka(Arc<Inner>);

impl Kafka {
    /// Starts an empty cluster.
    pub(crate) fn new(name: &'static str, port: u16, brokers: i32) -> Self {
        let kafka = Self(Arc::default());
        *kafka.state() = State {
            name,
            port,
            defaults: defaults::of_kafka(),
            cluster_id: name.to_owned(),
            coordinator: 1,
            next_producer_id: 1_000_000,
            producer_id_step: 100,
            brokers: (1..=brokers)
                .map(|id| (id, watch::Sender::new(true)))
                .collect(),
            ..State::default()
        };

        kafka.start();
        kafka
    }

    /// Locks the cluster's state. The guard must not be held across an await.
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    pub(crate) fn bootstrap_servers(&self) -> Vec<String> {
        let state = self.state();
        state
            .brokers
            .keys()
            .map(|id| format!("{}:{}", state.name, state.port_of(*id)))
            .collect()
    }

    /// The address of the controller.
    pub(crate) fn address(&self) -> String {
        let state = self.state();
        format!("{}:{}", state.name, state.port)
    }

    /// Changes the cluster, and wakes the requests that wait.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let changed = change(&mut self.state());
        self.0.changed.notify_waiters();
        changed
    }

    /// Waits until `look` gives a value, for at most `limit`.
    pub(crate) async fn wait_for<T>(
        &self,
        limit: Duration,
        mut look: impl FnMut(&mut State) -> Option<T>,
    ) -> Option<T> {
        let deadline = Instant::now() + limit;
        loop {
            let changed = self.0.changed.notified();
            if let Some(value) = look(&mut self.state()) {
                return Some(value);
            }
            timeout_at(deadline, changed).await.ok()?;
        }
    }

    /// Closes all ports and connections.
    pub(crate) async fn kill(&self) {
        let mut running = std::mem::take(&mut *self.0.running.lock().unwrap());
        running.shutdown().await;
    }

    /// The ports of the brokers.
    pub(crate) fn ports(&self) -> Vec<u16> {
        let port = |address: &String| address.split_once(':').unwrap().1.parse().unwrap();
        self.bootstrap_servers().iter().map(port).collect()
    }

    /// False while the cluster is killed or unresponsive.
    pub(crate) fn answers(&self) -> bool {
        !self.state().is_silent && !self.0.running.lock().unwrap().is_empty()
    }

    /// Starts all nodes. Each partition gets a new leader epoch.
    pub(crate) fn start(&self) {
        self.change(|state| {
            state.start_brokers();
            state.restart_leaders();
        });
        self.listen();
    }

    /// Opens the ports again. The partitions keep their leaders.
    pub(crate) fn listen(&self) {
        let brokers: Vec<i32> = self.change(|state| {
            state.is_silent = false;
            state.brokers.keys().copied().collect()
        });

        let mut running = self.0.running.lock().unwrap();
        running.spawn(self.clone().accept(CONTROLLER));
        for id in brokers {
            running.spawn(self.clone().run_broker(id));
        }
    }
}

async fn read_frame(stream: &mut DuplexStream) -> Option<Bytes> {
    let length = stream.read_i32().await.ok()?;
    let mut frame = vec![0; usize::try_from(length).unwrap()];
    stream.read_exact(&mut frame).await.ok()?;
    Some(frame.into())
}

fn encoded<R: Request>(header: &RequestHeader, response: &R::Response) -> Bytes {
    let frame = encode_response::<R>(response, header.version, header.correlation_id);
    let mut frame = frame.unwrap();
    frame.copy_to_bytes(frame.len())
}

/// Declares the requests that the cluster supports, each with the method that handles it. The
/// methods of `reads`, `reads_at` and `changes` belong to [`State`]. Those of `waits` are async and
/// belong to [`Kafka`]. The methods of `reads_at` and `waits` also get the id of the broker that
/// received the request.
macro_rules! requests {
    (
        reads { $($read:ty => $reader:ident,)* }
        reads_at { $($local:ty => $local_reader:ident,)* }
        changes { $($change:ty => $changer:ident,)* }
        waits { $($wait:ty => $waiter:ident,)* }
    ) => {
        impl State {
            fn api_versions(&self, _: ApiVersionsRequest) -> ApiVersionsResponse {
                let offered = [
                    $(versions_of::<$read>(),)*
                    $(versions_of::<$local>(),)*
                    $(versions_of::<$change>(),)*
                    $(versions_of::<$wait>(),)*
                ];
                let level = METADATA_VERSION + i16::from(self.has_next_metadata_version);
                ApiVersionsResponse::default().with_api_keys(offered.map(|api| self.supported(api)).into()).with_finalized_features(vec![FinalizedFeatureKey::default().with_name("metadata.version".into()).with_max_version_level(level).with_min_version_level(level)])
            }
        }

        impl Kafka {
            async fn respond(
                &self,
                broker: i32,
                header: RequestHeader,
                mut frame: Reader,
            ) -> Bytes {
                match header.api_key {
                    $(<$read>::API_KEY => {
                        let request = header.decode_body(&mut frame).unwrap();
                        let response = self.state().$reader(request);
                        encoded::<$read>(&header, &response)
                    })*
                    $(<$local>::API_KEY => {
                        let request = header.decode_body(&mut frame).unwrap();
                        let response = self.state().$local_reader(broker, request);
                        encoded::<$local>(&header, &response)
                    })*
                    $(<$change>::API_KEY => {
                        let response = self.change(|state| {
                            state.changes += 1;
                            state.$changer(header.decode_body(&mut frame).unwrap())
                        });
                        encoded::<$change>(&header, &response)
                    })*
                    $(<$wait>::API_KEY => {
                        let request = header.decode_body(&mut frame).unwrap();
                        let response = self.$waiter(broker, request).await;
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
        admin::DescribeClusterRequest => describe_cluster,
        admin::DescribeConfigsRequest => describe_configs,
        admin::ListConfigResourcesRequest => list_config_resources,
        admin::DescribeAclsRequest => describe_acls,
        admin::DescribeClientQuotasRequest => describe_quotas,
        admin::DescribeUserScramCredentialsRequest => describe_scram_users,
        admin::DescribeGroupsRequest => describe_groups,
        admin::OffsetFetchRequest => offset_fetch,
        admin::ListTransactionsRequest => list_transactions,
        admin::DescribeTransactionsRequest => describe_transactions,
        admin::InitProducerIdRequest => init_producer_id,
        admin::FindCoordinatorRequest => find_coordinator,
        admin::HeartbeatRequest => heartbeat,
        admin::ListPartitionReassignmentsRequest => list_reassignments,
    }
    reads_at {
        admin::MetadataRequest => metadata,
        admin::DescribeLogDirsRequest => describe_log_dirs,
        admin::ListGroupsRequest => list_groups,
        list_offsets::ListOffsetsRequest => list_offsets,
        admin::OffsetForLeaderEpochRequest => offset_for_leader_epoch,
        admin::DescribeProducersRequest => describe_producers,
    }
    changes {
        admin::CreateTopicsRequest => create_topics,
        admin::CreatePartitionsRequest => create_partitions,
        admin::DeleteTopicsRequest => delete_topics,
        admin::IncrementalAlterConfigsRequest => alter_configs,
        admin::CreateAclsRequest => create_acls,
        admin::DeleteAclsRequest => delete_acls,
        admin::AlterClientQuotasRequest => alter_quotas,
        admin::OffsetCommitRequest => offset_commit,
        admin::OffsetDeleteRequest => offset_delete,
        admin::LeaveGroupRequest => leave_group,
        admin::BrokerRegistrationRequest => register_broker,
        admin::BrokerHeartbeatRequest => broker_heartbeat,
        admin::UnregisterBrokerRequest => unregister_broker,
        admin::AlterPartitionReassignmentsRequest => reassign,
        admin::ElectLeadersRequest => elect_leaders,
    }
    waits {
        produce::ProduceRequest => produce,
        admin::WriteTxnMarkersRequest => write_markers,
        admin::DeleteRecordsRequest => delete_records,
        fetch::FetchRequest => fetch,
        admin::JoinGroupRequest => join_group,
        admin::SyncGroupRequest => sync_group,
    }
}
