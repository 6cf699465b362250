//! Runs real Kafka clusters (KRaft) on loopback for tests. Nodes can be killed, paused, stopped and
//! restarted, and there are helpers for admin calls and for moving leaders.
//!
//! Every node has a plaintext listener `INTERNAL`, which is never proxied, for inter-broker traffic
//! and for the harness. The code under test uses the listener `CLIENT`, optionally through a proxy.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest,
    ListOffsetsRequest, MetadataRequest, MetadataResponse, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::nodes::{Installation, default_version, random_uuid};
use super::proxy::{Proxy, ProxyHandle};
use super::{HANG, client, poll_until, process, started_once};

/// Node id of the first controller that has a process of its own, or of ZooKeeper.
pub const CONTROLLER_ID: i32 = 100;

/// The error code of a slow controller. The request may still have been applied.
pub const REQUEST_TIMED_OUT: i16 = 7;

/// The default `retention.ms` of the usual source and the usual destination.
pub const SOURCE_RETENTION: &str = "3153600000000";
pub const DESTINATION_RETENTION: &str = "2522880000000";

/// The options of a test cluster.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// Names the directory with logs and data.
    pub name: String,
    /// Brokers, with ids 1, 2, 3.
    pub brokers: i32,
    /// The controller runs in a process of its own (id 100), so that every broker may be killed.
    /// Otherwise node 1 is both.
    pub separate_controller: bool,
    /// Separate controllers, with ids 100, 101, 102.
    pub controllers: i32,
    /// The racks of the brokers, in the order of their ids. Empty for brokers without a rack.
    pub racks: &'static [&'static str],
    /// The finalized features are those of this older release, as after an upgrade that nobody has
    /// finalized.
    pub release_version: Option<&'static str>,
    /// The separate controller is a ZooKeeper, as Kafka before 4.0 may have it.
    pub zookeeper: bool,
    /// Added to every node's server.properties, overriding all other settings.
    pub server_properties: Vec<(String, String)>,
    /// For example `4.4.0`.
    pub kafka_version: String,
    /// Clients reach each broker through a proxy only (see [`KafkaCluster::proxy`]).
    pub proxied: bool,
    /// The security protocol of the client listener. Keys and users are set in `server_properties`.
    pub client_protocol: String,
    /// Brokers have a third listener, see [`KafkaCluster::application_bootstrap`].
    pub application_listener: bool,
    /// Heap of a broker.
    pub heap_mib: u32,
    pub java_options: Vec<String>,
    /// The class that runs a node.
    pub main_class: &'static str,
    /// Additional class path entries.
    pub plugins: Vec<PathBuf>,
    /// [`KafkaCluster::create_topic`] sets these configs, unless the test chooses other values.
    pub topic_overrides: &'static [(&'static str, &'static str)],
}

impl ClusterOptions {
    /// One plain broker.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            brokers: 1,
            separate_controller: false,
            controllers: 1,
            racks: &[],
            release_version: None,
            zookeeper: false,
            server_properties: Vec::new(),
            kafka_version: default_version(),
            proxied: false,
            client_protocol: "PLAINTEXT".into(),
            application_listener: false,
            heap_mib: 320,
            java_options: Vec::new(),
            main_class: "kafka.Kafka",
            plugins: Vec::new(),
            topic_overrides: &[],
        }
    }

    /// Three brokers that may all be killed, and a controller beside them.
    pub fn three_brokers(name: &str) -> Self {
        Self {
            brokers: 3,
            separate_controller: true,
            ..Self::new(name)
        }
        // Replicates `__consumer_offsets` too, or killing a broker would take down truemirror's own
        // group.
        .with("offsets.topic.replication.factor", "3")
    }

    /// One plain broker of another version.
    pub fn version(name: &str, version: &str) -> Self {
        Self {
            kafka_version: version.into(),
            ..Self::new(name)
        }
    }

    /// The same with a ZooKeeper instead of a controller.
    pub fn with_zookeeper(mut self) -> Self {
        self.separate_controller = true;
        self.zookeeper = true;
        self
    }

    /// The broker defaults of the usual source. Its retention is so long because the test records
    /// with fixed timestamps are old.
    pub fn with_source_defaults(self) -> Self {
        self.with("log.retention.hours", "876000")
    }

    /// The broker defaults of the usual destination. Each of them differs from that of the source.
    pub fn with_destination_defaults(mut self) -> Self {
        // A test that builds a log here manually needs its batches to stay as it produced them. The
        // topics that truemirror creates get the defaults.
        self.topic_overrides = &[
            ("compression.type", "producer"),
            ("max.message.bytes", "1048588"),
            ("message.timestamp.type", "CreateTime"),
        ];

        self.with("log.retention.minutes", "42048000")
            .with("message.max.bytes", "800000")
            .with("log.message.timestamp.type", "LogAppendTime")
            .with("compression.type", "lz4")
            .with("num.partitions", "3")
            .with("auto.create.topics.enable", "true")
    }

    fn has(&self, key: &str) -> bool {
        self.server_properties.iter().any(|(name, _)| name == key)
    }

    /// The same behind a proxy.
    pub fn proxied(mut self) -> Self {
        self.proxied = true;
        self
    }

    /// The same with a server property.
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.server_properties.push((key.into(), value.into()));
        self
    }
}

/// Whose configs [`KafkaCluster::alter_config`] changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigOf {
    /// A topic.
    Topic(String),
    /// A group.
    Group(String),
    /// The dynamic configs of one broker.
    Broker(i32),
    /// The dynamic defaults of all brokers.
    AllBrokers,
}

/// A partition as one broker's metadata shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionView {
    /// Broker id of the leader, `None` while there is none.
    pub leader: Option<i32>,
    /// Leader epoch.
    pub leader_epoch: i32,
    /// Broker ids, preferred leader first.
    pub replicas: Vec<i32>,
    /// Broker ids in sync.
    pub isr: Vec<i32>,
}

/// A running cluster. Dropping it kills its processes; its directory stays when the test panics.
#[derive(Debug)]
pub struct KafkaCluster {
    options: ClusterOptions,
    installation: Installation,
    cluster_id: String,
    directory: PathBuf,
    controller_ports: Vec<u16>,
    nodes: Mutex<BTreeMap<i32, Node>>,
    proxy: Option<Proxy>,
}

#[derive(Debug)]
struct Node {
    data: PathBuf,
    log: PathBuf,
    client_port: u16,
    internal_port: u16,
    application_port: u16,
    child: Option<Child>,
    paused: bool,
}

impl KafkaCluster {
    /// Starts a cluster and waits until all brokers know each other.
    pub async fn start(options: ClusterOptions) -> Self {
        // Starting a dozen JVMs at once takes minutes on two slow cores, and slows down everything
        // else.
        static AT_ONCE: Semaphore = Semaphore::const_new(2);
        let _turn = AT_ONCE.acquire().await.unwrap();
        let begin = Instant::now();
        let version = options.kafka_version.clone();
        let mut installation = tokio::task::spawn_blocking(move || Installation::prepare(&version))
            .await
            .unwrap();
        for plugin in &options.plugins {
            installation.add_to_class_path(plugin);
        }
        let directory = make_directory(&options.name);
        let mut cluster = Self {
            installation,
            cluster_id: random_uuid(),
            controller_ports: (0..options.controllers)
                .map(|_| process::free_port())
                .collect(),
            nodes: Mutex::new(BTreeMap::new()),
            proxy: None,
            directory,
            options,
        };
        let ids = cluster.node_ids();
        {
            let mut nodes = cluster.nodes();
            for id in &ids {
                let data = cluster.directory.join(format!("data-{id}"));
                if cluster.options.zookeeper {
                    std::fs::create_dir(&data).unwrap();
                } else if cluster.options.release_version.is_none() {
                    cluster.installation.format(&data, &cluster.cluster_id, *id);
                }
                let node = Node {
                    data,
                    log: cluster.directory.join(format!("node-{id}.log")),
                    client_port: process::free_port(),
                    internal_port: process::free_port(),
                    application_port: process::free_port(),
                    child: None,
                    paused: false,
                };
                nodes.insert(*id, node);
            }
        }
        if cluster.options.proxied {
            let upstreams = cluster
                .broker_ids()
                .into_iter()
                .map(|id| (id, cluster.nodes()[&id].client_port))
                .collect();
            cluster.proxy = Some(Proxy::start(upstreams));
        }
        for id in ids {
            if let Some(release) = cluster.options.release_version {
                cluster.format_as(id, release).await;
            }
            cluster.launch(id);
        }
        cluster.wait_ready().await;
        eprintln!(
            "cluster {} (Kafka {}) ready in {:?}, logs in {}",
            cluster.options.name,
            cluster.options.kafka_version,
            begin.elapsed(),
            cluster.directory.display()
        );
        cluster
    }

    /// Where clients connect: every broker, behind the proxy if there is one.
    pub fn bootstrap(&self) -> String {
        let nodes = self.nodes();
        let servers = self
            .broker_ids()
            .into_iter()
            .map(|id| format!("127.0.0.1:{}", self.advertised_port(id, &nodes[&id])));
        servers.collect::<Vec<_>>().join(",")
    }

    /// The same brokers on their internal listeners: plain, never behind a proxy.
    pub fn direct_bootstrap(&self) -> String {
        let nodes = self.nodes();
        let servers = self
            .broker_ids()
            .into_iter()
            .map(|id| format!("127.0.0.1:{}", nodes[&id].internal_port));
        servers.collect::<Vec<_>>().join(",")
    }

    /// The same brokers on their `APPLICATION` listeners: `SASL_PLAINTEXT`, never proxied. ACLs
    /// apply to their clients, while every client of the internal listener is a superuser.
    /// librdkafka is built without TLS, so it cannot use a secured `CLIENT`.
    pub fn application_bootstrap(&self) -> String {
        assert!(self.options.application_listener);
        let nodes = self.nodes();
        let servers = self
            .broker_ids()
            .into_iter()
            .map(|id| format!("127.0.0.1:{}", nodes[&id].application_port));
        servers.collect::<Vec<_>>().join(",")
    }

    /// Ids of the brokers, running or not.
    pub fn broker_ids(&self) -> Vec<i32> {
        (1..=self.options.brokers).collect()
    }

    /// The cluster id that clients see.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Where the first controller listens.
    pub fn controller(&self) -> String {
        format!("127.0.0.1:{}", self.controller_ports[0])
    }

    /// Where each controller listens, by its node id.
    pub fn controllers(&self) -> BTreeMap<i32, SocketAddr> {
        let first = if self.options.separate_controller {
            CONTROLLER_ID
        } else {
            1
        };
        let ports = self.controller_ports.iter();
        let addresses = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], *port)));
        (first..).zip(addresses).collect()
    }

    /// The directory with the logs of its processes and their data.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The log directory (`log.dirs`) of a node.
    pub fn broker_log_dir(&self, id: i32) -> PathBuf {
        self.nodes()[&id].data.clone()
    }

    /// A node's log output so far.
    pub fn broker_log(&self, id: i32) -> String {
        let path = self.nodes()[&id].log.clone();
        std::fs::read_to_string(&path).unwrap_or_default()
    }

    /// The address of a broker's internal listener, for [`client::call`].
    pub fn internal_address(&self, id: i32) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.nodes()[&id].internal_port))
    }

    /// The port of a broker's clients' listener itself, never that of its proxy.
    pub fn client_port(&self, id: i32) -> u16 {
        self.nodes()[&id].client_port
    }

    /// Process id of a node that runs.
    pub fn pid(&self, id: i32) -> Option<u32> {
        self.nodes()[&id].child.as_ref().map(Child::id)
    }

    /// True if clients reach it through a proxy only.
    pub fn is_proxied(&self) -> bool {
        self.proxy.is_some()
    }

    /// The control of the proxy; panics for a cluster without one.
    pub fn proxy(&self) -> ProxyHandle {
        self.proxy
            .as_ref()
            .expect("ClusterOptions::proxied")
            .handle()
    }

    /// Kills a node without a chance to clean up (SIGKILL).
    pub fn kill(&self, id: i32) {
        let mut nodes = self.nodes();
        let node = nodes.get_mut(&id).expect("a node of this cluster");
        let mut child = node.child.take().expect("the node runs");
        node.paused = false;
        process::kill_and_reap(&mut child);
    }

    /// Freezes a node (SIGSTOP). Its connections stay open, but it does not respond.
    pub fn pause(&self, id: i32) {
        self.nodes().get_mut(&id).unwrap().paused = true;
        process::signal(self.pid(id).expect("the node runs"), "STOP");
    }

    /// The same with all nodes that run.
    pub fn pause_all(&self) {
        for id in self.node_ids() {
            if self.pid(id).is_some() {
                self.pause(id);
            }
        }
    }

    /// Resumes a paused node (SIGCONT).
    pub fn resume(&self, id: i32) {
        process::signal(self.pid(id).expect("the node runs"), "CONT");
        self.nodes().get_mut(&id).unwrap().paused = false;
    }

    /// Resumes all paused nodes.
    pub fn resume_all(&self) {
        let paused: Vec<i32> = {
            let nodes = self.nodes();
            let paused = nodes.iter().filter(|(_, node)| node.paused);
            paused.map(|(id, _)| *id).collect()
        };
        for id in paused {
            self.resume(id);
        }
    }

    /// Stops a node with a controlled shutdown (SIGTERM), and waits until it exits.
    pub async fn stop(&self, id: i32) {
        let mut child = self
            .nodes()
            .get_mut(&id)
            .and_then(|node| node.child.take())
            .expect("the node runs");
        process::signal(child.id(), "TERM");
        let ended = process::wait_for_exit(&mut child).await;
        process::kill_and_reap(&mut child);
        assert!(ended.is_some(), "node {id} did not stop within {HANG:?}");
    }

    /// Starts a node that was killed or stopped, with the same data and ports. Does not wait: see
    /// [`Self::wait_ready`].
    pub fn start_again(&self, id: i32) {
        assert!(self.pid(id).is_none(), "node {id} runs already");
        self.launch(id);
    }

    /// Restarts a node with one more setting.
    pub async fn restart_with(&mut self, id: i32, key: &str, value: &str) {
        self.stop(id).await;
        self.options
            .server_properties
            .push((key.into(), value.into()));
        self.start_again(id);
        self.wait_ready().await;
    }

    /// Restarts a node with another main class, which must be among the `plugins`.
    pub async fn restart_as(&mut self, id: i32, main_class: &'static str) {
        self.stop(id).await;
        self.options.main_class = main_class;
        self.start_again(id);
        self.wait_ready().await;
    }

    /// Starts all nodes that do not run.
    pub fn start_all(&self) {
        for id in self.node_ids() {
            if self.pid(id).is_none() {
                self.start_again(id);
            }
        }
    }

    /// Like [`Self::start_again`], but the clients' listener has a new port (which a proxy hides).
    pub fn start_again_on_new_port(&self, id: i32) {
        assert!(self.pid(id).is_none(), "node {id} runs already");
        let port = process::free_port();
        self.nodes().get_mut(&id).unwrap().client_port = port;
        if let Some(proxy) = &self.proxy {
            proxy.handle().set_upstream(id, port);
        }
        self.launch(id);
    }

    /// Waits until every running broker knows every running broker.
    pub async fn wait_ready(&self) {
        poll_until("cluster ready", async || {
            self.assert_alive();
            let running = self.running_brokers();
            for id in &running {
                let metadata = self.metadata_of(*id, &[]).await?;
                let mut known: Vec<i32> = metadata.brokers.iter().map(|b| b.node_id.0).collect();
                known.sort_unstable();
                if !running.iter().all(|wanted| known.contains(wanted)) {
                    return Err(format!("broker {id} knows {known:?} of {running:?}"));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Waits until the controller has unfenced every broker. It may have missed the heartbeats of
    /// frozen brokers, and fences them a moment after they resume. Only a new replica on each of
    /// them proves that this is over.
    pub async fn wait_unfenced(&self) {
        self.wait_ready().await;
        let all = i16::try_from(self.options.brokers).unwrap();
        self.create_topic(&unique("unfenced"), 1, all, &[]).await;
    }

    /// Creates a topic and waits until all its partitions are led, see [`Self::wait_led`].
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) {
        let overrides = self.options.topic_overrides.iter();
        let configs: BTreeMap<_, _> = overrides.chain(configs).copied().collect();
        let configs = configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(replication_factor)
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(10_000);
        poll_until("topic is created", async || {
            let answer = self.admin(7, &request).await;
            let result = &answer.topics[0];
            let words = format!("error {} {:?}", result.error_code, result.error_message);
            match result.error_code {
                // 36 (TOPIC_ALREADY_EXISTS) may result from our own earlier request, whose response
                // was lost.
                0 | 36 => Ok(()),
                // 38 (INVALID_REPLICATION_FACTOR): a slow broker is briefly unavailable for
                // replicas.
                REQUEST_TIMED_OUT | 38 => Err(words),
                _ => panic!("create {name}: {words}"),
            }
        })
        .await;
        self.wait_led(name, partitions).await;
    }

    /// Waits until every running broker shows this many partitions with leaders, and those leaders
    /// accept requests. A broker reports itself as the leader a moment before it is one, and
    /// rejects requests until then.
    pub async fn wait_led(&self, topic: &str, partitions: i32) {
        poll_until("topic has leaders everywhere", async || {
            let mut seen = BTreeMap::new();
            for id in self.running_brokers() {
                seen = self.partitions_seen_by(id, topic).await?;
                if seen.len() != partitions as usize || seen.values().any(|p| p.leader.is_none()) {
                    return Err(format!("broker {id} sees {seen:?}"));
                }
            }
            self.leaders_respond(topic, &seen).await
        })
        .await;
    }

    /// Asks every running leader for the end offsets of its partitions, which only a leader
    /// returns.
    async fn leaders_respond(
        &self,
        topic: &str,
        seen: &BTreeMap<i32, PartitionView>,
    ) -> Result<(), String> {
        for broker in self.running_brokers() {
            let led = seen.iter().filter(|(_, view)| view.leader == Some(broker));
            let asked: Vec<ListOffsetsPartition> = led
                .map(|(index, _)| {
                    ListOffsetsPartition::default()
                        .with_partition_index(*index)
                        // The latest.
                        .with_timestamp(-1)
                })
                .collect();
            if asked.is_empty() {
                continue;
            }
            let asked = ListOffsetsTopic::default()
                .with_name(topic_name(topic))
                .with_partitions(asked);
            let request = ListOffsetsRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_topics(vec![asked]);
            let address = self.internal_address(broker);
            let answer = client::call(address, 5, &request, Duration::from_secs(5)).await?;
            let mut all = answer.topics.iter().flat_map(|topic| &topic.partitions);
            if let Some(refused) = all.find(|partition| partition.error_code != 0) {
                return Err(format!("broker {broker}: {refused:?}"));
            }
        }
        Ok(())
    }

    /// Deletes a topic and waits until no running broker shows it. A new topic with its name may
    /// exist by then.
    pub async fn delete_topic(&self, name: &str) {
        let deleted = poll_until("topic id", async || {
            self.topic_id_seen_by(self.any_broker()?, name).await
        })
        .await;
        let state = DeleteTopicState::default().with_name(Some(topic_name(name)));
        let request = DeleteTopicsRequest::default()
            .with_topics(vec![state])
            .with_timeout_ms(10_000);
        poll_until("topic is deleted", async || {
            let answer = self.admin(6, &request).await;
            match answer.responses[0].error_code {
                // 3 (UNKNOWN_TOPIC_OR_PARTITION) may result from our own earlier request, whose
                // response was lost.
                0 | 3 => Ok(()),
                REQUEST_TIMED_OUT => Err("it timed out".to_owned()),
                code => panic!("delete {name}: error {code}"),
            }
        })
        .await;
        poll_until("topic gone everywhere", async || {
            for id in self.running_brokers() {
                let shown = self.topic_id_seen_by(id, name).await?;
                if shown.is_some() && shown == deleted {
                    return Err(format!("broker {id} still shows it"));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Sets (`Some`) or removes (`None`) configs and waits until every running broker shows what
    /// was set.
    pub async fn alter_config(&self, of: &ConfigOf, entries: &[(&str, Option<&str>)]) {
        self.ask_config(of, entries).await;
        poll_until("config shown everywhere", async || {
            let askable = match of {
                ConfigOf::Broker(id) => vec![*id],
                ConfigOf::Topic(_) | ConfigOf::Group(_) | ConfigOf::AllBrokers => {
                    self.running_brokers()
                }
            };
            for id in askable {
                let shown = self.describe_config_of(id, of).await?;
                for (key, value) in entries {
                    if let Some(value) = value
                        && shown.get(*key).map(String::as_str) != Some(*value)
                    {
                        return Err(format!("broker {id}: {key} is {:?}", shown.get(*key)));
                    }
                }
            }
            Ok(())
        })
        .await;
    }

    /// The same without waiting, for configs that truemirror may revert before a broker shows them.
    pub async fn ask_config(&self, of: &ConfigOf, entries: &[(&str, Option<&str>)]) {
        let configs = entries.iter().map(|(key, value)| {
            AlterableConfig::default()
                .with_name(text(key))
                .with_config_operation(i8::from(value.is_none()))
                .with_value(value.map(text))
        });
        let (resource_type, resource_name) = of.resource();
        let resource = AlterConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(&resource_name))
            .with_configs(configs.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        poll_until("configs are altered", async || {
            let answer = self.admin(1, &request).await;
            let result = &answer.responses[0];
            match result.error_code {
                0 => Ok(()),
                REQUEST_TIMED_OUT => Err("it timed out".to_owned()),
                code => panic!("alter {of:?}: error {code} {:?}", result.error_message),
            }
        })
        .await;
    }

    /// All effective configs, including defaults.
    pub async fn describe_config(&self, of: &ConfigOf) -> BTreeMap<String, String> {
        poll_until("describe configs", async || {
            let broker = match of {
                ConfigOf::Broker(id) => *id,
                ConfigOf::Topic(_) | ConfigOf::Group(_) | ConfigOf::AllBrokers => {
                    self.any_broker()?
                }
            };
            self.describe_config_of(broker, of).await
        })
        .await
    }

    /// The partitions of a topic by index; fails when the topic does not exist.
    pub async fn partitions(&self, topic: &str) -> Result<BTreeMap<i32, PartitionView>, String> {
        self.partitions_seen_by(self.any_broker()?, topic).await
    }

    /// The leader of a partition; waits until there is one that runs.
    pub async fn leader_of(&self, topic: &str, partition: i32) -> i32 {
        poll_until("leader", async || {
            let partitions = self.partitions(topic).await?;
            let view = partitions.get(&partition).ok_or("no such partition")?;
            let leader = view.leader.ok_or("no leader")?;
            if self.running_brokers().contains(&leader) {
                Ok(leader)
            } else {
                Err(format!("leader {leader} does not run"))
            }
        })
        .await
    }

    /// Waits until every running broker shows the same leaders and all replicas of a topic in sync.
    pub async fn wait_in_sync(&self, topic: &str) {
        poll_until("all replicas in sync", async || {
            let mut agreed = None;
            for id in self.running_brokers() {
                let seen = self.partitions_seen_by(id, topic).await?;
                let behind = seen
                    .values()
                    .find(|p| p.isr.len() < p.replicas.len() || p.leader.is_none());
                if let Some(behind) = behind {
                    return Err(format!("broker {id} sees {behind:?}"));
                }
                let leaders: Vec<_> = seen.values().map(|p| (p.leader, p.leader_epoch)).collect();
                if *agreed.get_or_insert_with(|| leaders.clone()) != leaders {
                    return Err(format!("broker {id} sees {leaders:?}, another {agreed:?}"));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Moves a partition to other brokers (preferred leader first) and waits until they are in
    /// sync.
    pub async fn reassign(&self, topic: &str, partition: i32, replicas: &[i32]) {
        let wanted = ReassignablePartition::default()
            .with_partition_index(partition)
            .with_replicas(Some(replicas.iter().copied().map(BrokerId).collect()));
        let topic_wanted = ReassignableTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![wanted]);
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(10_000)
            .with_topics(vec![topic_wanted]);
        let answer = self.admin(0, &request).await;
        let refused = answer
            .responses
            .iter()
            .flat_map(|t| &t.partitions)
            .find(|p| p.error_code != 0);
        assert!(
            answer.error_code == 0 && refused.is_none(),
            "reassign {topic}-{partition} to {replicas:?}: {answer:?}"
        );
        poll_until("reassignment done", async || {
            let partitions = self.partitions(topic).await?;
            let view = partitions.get(&partition).ok_or("no such partition")?;
            if view.replicas == replicas && replicas.iter().all(|id| view.isr.contains(id)) {
                Ok(())
            } else {
                Err(format!("{view:?}"))
            }
        })
        .await;
    }

    /// Makes `to` the leader of a partition, in place of the last replica if it holds none.
    pub async fn move_leader(&self, topic: &str, partition: i32, to: i32) {
        self.wait_in_sync(topic).await;
        let partitions = self.partitions(topic).await.unwrap();
        let mut replicas = partitions[&partition].replicas.clone();
        replicas.retain(|id| *id != to);
        replicas.truncate(partitions[&partition].replicas.len() - 1);
        replicas.insert(0, to);
        self.reassign(topic, partition, &replicas).await;
        let election = TopicPartitions::default()
            .with_topic(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = ElectLeadersRequest::default()
            .with_election_type(0)
            .with_topic_partitions(Some(vec![election]))
            .with_timeout_ms(10_000);
        poll_until("the leader is elected", async || {
            let answer = self.admin(2, &request).await;
            let results = answer.replica_election_results.iter();
            let refused = results
                .flat_map(|topic| &topic.partition_result)
                // 84 (ELECTION_NOT_NEEDED): it leads already. Others: it is fenced for a moment, or
                // the controller is slow.
                .find(|partition| !matches!(partition.error_code, 0 | 84));
            refused.map_or(Ok(()), |refused| Err(format!("{refused:?}")))
        })
        .await;
        poll_until("leader moved", async || {
            for id in self.running_brokers() {
                let seen = self.partitions_seen_by(id, topic).await?;
                let leader = seen.get(&partition).and_then(|p| p.leader);
                if leader != Some(to) {
                    return Err(format!("broker {id} sees leader {leader:?}"));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Runs a Java tool of this Kafka version and returns what it printed. Panics if it fails or
    /// hangs.
    pub async fn tool(&self, class: &str, args: &[&str]) -> String {
        let (mut child, out) = self.start_tool(class, args);
        let ended = process::wait_for_exit(&mut child).await;
        process::kill_and_reap(&mut child);
        let printed = std::fs::read_to_string(&out).unwrap();
        assert!(
            ended.is_some_and(|status| status.success()),
            "{class} {args:?}: {ended:?}\n{printed}"
        );
        printed
    }

    /// Starts a tool in the background. Returns its process and the file with its output.
    pub fn start_tool(&self, class: &str, args: &[&str]) -> (Child, PathBuf) {
        let out = self.directory.join(format!("tool-{}.log", random_uuid()));
        let child = process::spawn_logged("java", &self.installation.tool_args(class, args), &out);
        (child, out)
    }

    /// Writes wrapper scripts for this version's Kafka tools into a directory, given by name and
    /// class.
    pub fn write_scripts(&self, directory: &Path, scripts: &[(&str, &str)]) {
        for (name, class) in scripts {
            let words = self.installation.tool_args(class, &[]);
            let words: Vec<String> = words.iter().map(|word| format!("'{word}'")).collect();
            let words = words.join(" ");
            // Kafka's own scripts have this level too.
            let text = format!("#!/bin/sh\nexec java -Droot.level=WARN {words} \"$@\"\n");
            let path = directory.join(name);
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
        }
    }

    /// Sends an admin request to any running broker until one responds (KRaft brokers forward to
    /// the controller).
    pub async fn admin<R: Request>(&self, version: i16, request: &R) -> R::Response {
        poll_until("admin call", async || {
            let broker = self.internal_address(self.any_broker()?);
            client::call(broker, version, request, Duration::from_secs(15)).await
        })
        .await
    }

    /// Deletes all topics with one of these in their names. Does not wait for the deletion.
    async fn delete_all_of(&self, parts: &[String]) {
        let everything = MetadataRequest::default().with_topics(None);
        let metadata = self.admin(10, &everything).await;
        let names = metadata.topics.into_iter().filter_map(|topic| topic.name);
        let ended = |name: &TopicName| parts.iter().any(|part| name.contains(&**part));
        let topics = names
            .filter(ended)
            .map(|name| DeleteTopicState::default().with_name(Some(name)));
        let request = DeleteTopicsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(10_000);
        if !request.topics.is_empty() {
            self.admin(6, &request).await;
        }
    }

    fn node_ids(&self) -> Vec<i32> {
        let mut ids = self.broker_ids();
        if self.options.separate_controller {
            ids.extend(self.controllers().into_keys());
        }
        ids
    }

    /// Brokers that have a process and are not paused.
    fn running_brokers(&self) -> Vec<i32> {
        let nodes = self.nodes();
        let running = |id: &i32| nodes[id].child.is_some() && !nodes[id].paused;
        self.broker_ids().into_iter().filter(running).collect()
    }

    fn any_broker(&self) -> Result<i32, String> {
        let running = self.running_brokers();
        if running.is_empty() {
            return Err("no broker runs".into());
        }
        Ok(running[rand::random_range(0..running.len())])
    }

    async fn metadata_of(&self, id: i32, topics: &[&str]) -> Result<MetadataResponse, String> {
        let topics = topics
            .iter()
            .map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.collect()))
            .with_allow_auto_topic_creation(false);
        client::call(
            self.internal_address(id),
            10,
            &request,
            Duration::from_secs(5),
        )
        .await
    }

    async fn partitions_seen_by(
        &self,
        id: i32,
        topic: &str,
    ) -> Result<BTreeMap<i32, PartitionView>, String> {
        let metadata = self.metadata_of(id, &[topic]).await?;
        let found = metadata.topics.first().ok_or("no topic in the answer")?;
        if found.error_code != 0 {
            return Err(format!("{topic}: error {}", found.error_code));
        }
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|b| b.0).collect::<Vec<_>>();
        let views = found.partitions.iter().map(|p| {
            let view = PartitionView {
                leader: (p.leader_id.0 >= 0).then_some(p.leader_id.0),
                leader_epoch: p.leader_epoch,
                replicas: ids(&p.replica_nodes),
                isr: ids(&p.isr_nodes),
            };
            (p.partition_index, view)
        });
        Ok(views.collect())
    }

    /// The id of a topic as text; `None` if the broker has no topic of that name.
    async fn topic_id_seen_by(&self, id: i32, topic: &str) -> Result<Option<String>, String> {
        let metadata = self.metadata_of(id, &[topic]).await?;
        let found = metadata.topics.first().ok_or("no topic in the answer")?;
        match found.error_code {
            0 => Ok(Some(format!("{:?}", found.topic_id))),
            // UNKNOWN_TOPIC_OR_PARTITION
            3 => Ok(None),
            code => Err(format!("{topic}: error {code}")),
        }
    }

    async fn describe_config_of(
        &self,
        broker: i32,
        of: &ConfigOf,
    ) -> Result<BTreeMap<String, String>, String> {
        let (resource_type, resource_name) = of.resource();
        let resource = DescribeConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(&resource_name))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let address = self.internal_address(broker);
        let answer = client::call(address, 4, &request, Duration::from_secs(5)).await?;
        let result = answer.results.first().ok_or("no result")?;
        if result.error_code != 0 {
            return Err(format!("describe {of:?}: error {}", result.error_code));
        }
        let entries = result.configs.iter().filter_map(|config| {
            let value = config.value.as_ref()?;
            Some((config.name.to_string(), value.to_string()))
        });
        Ok(entries.collect())
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<i32, Node>> {
        self.nodes
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    fn advertised_port(&self, id: i32, node: &Node) -> u16 {
        match &self.proxy {
            Some(proxy) => proxy.port(id),
            None => node.client_port,
        }
    }

    /// Panics when a process that should run has ended, with the end of its log.
    fn assert_alive(&self) {
        for (id, node) in self.nodes().iter_mut() {
            let Some(child) = &mut node.child else {
                continue;
            };
            if let Some(status) = child.try_wait().unwrap() {
                let log = std::fs::read_to_string(&node.log).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let tail = lines[lines.len().saturating_sub(30)..].join("\n");
                panic!(
                    "node {id} ended with {} ({}):\n{tail}",
                    process::describe_exit(status),
                    node.log.display()
                );
            }
        }
    }

    /// Formats the log directory of a node with Kafka's tool, because the template has the newest
    /// features.
    async fn format_as(&self, id: i32, release: &str) {
        let properties = self.directory.join(format!("node-{id}.properties"));
        let text = self.server_properties(id, &self.nodes()[&id]);
        std::fs::write(&properties, text).unwrap();
        let id = self.cluster_id();
        let file = properties.to_str().unwrap();
        let args = ["format", "-t", id, "-c", file, "--release-version", release];
        self.tool("kafka.tools.StorageTool", &args).await;
    }

    fn launch(&self, id: i32) {
        let mut nodes = self.nodes();
        let node = nodes.get_mut(&id).expect("a node of this cluster");
        let properties = self.directory.join(format!("node-{id}.properties"));
        let is_zookeeper = self.options.zookeeper && id == CONTROLLER_ID;
        let (class, text) = if is_zookeeper {
            let text = format!(
                "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n",
                node.data.display(),
                self.controller_ports[0]
            );
            ("org.apache.zookeeper.server.quorum.QuorumPeerMain", text)
        } else {
            (self.options.main_class, self.server_properties(id, node))
        };
        std::fs::write(&properties, text).unwrap();
        let heap_mib = self.options.heap_mib;
        let args = [
            self.options.java_options.clone(),
            self.installation.node_args(class, &properties, heap_mib),
        ]
        .concat();
        node.child = Some(process::spawn_logged("java", &args, &node.log));
        node.paused = false;
    }

    fn server_properties(&self, id: i32, node: &Node) -> String {
        let combined = !self.options.separate_controller && id == 1;
        let controller = combined || id >= CONTROLLER_ID;
        let roles = match (combined, controller) {
            (true, _) => "broker,controller",
            (false, true) => "controller",
            (false, false) => "broker",
        };
        let (application, its_protocol) = match self.options.application_listener {
            true => (
                format!(",APPLICATION://127.0.0.1:{}", node.application_port),
                ",APPLICATION:SASL_PLAINTEXT",
            ),
            false => (String::new(), ""),
        };
        let mut listeners = Vec::new();
        if id < CONTROLLER_ID {
            listeners.push(format!("CLIENT://127.0.0.1:{}", node.client_port));
            listeners.push(format!(
                "INTERNAL://127.0.0.1:{}{application}",
                node.internal_port
            ));
        }
        if controller {
            listeners.push(format!("CONTROLLER://{}", self.controllers()[&id]));
        }
        let voters = self.controllers().into_iter();
        let voters: Vec<_> = voters
            .map(|(id, address)| format!("{id}@{address}"))
            .collect();
        let mut properties: Vec<(&str, String)> = if self.options.zookeeper {
            vec![
                ("broker.id", id.to_string()),
                ("zookeeper.connect", self.controller()),
            ]
        } else {
            vec![
                ("node.id", id.to_string()),
                ("process.roles", roles.into()),
                ("controller.listener.names", "CONTROLLER".into()),
                ("controller.quorum.voters", voters.join(",")),
            ]
        };
        properties.extend([
            ("log.dirs", node.data.display().to_string()),
            ("listeners", listeners.join(",")),
            (
                "listener.security.protocol.map",
                format!(
                    "CLIENT:{},INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT{its_protocol}",
                    self.options.client_protocol
                ),
            ),
        ]);
        if let Some(rack) = self.options.racks.get(id as usize - 1) {
            properties.push(("broker.rack", (*rack).into()));
        }
        if id < CONTROLLER_ID {
            properties.push(("inter.broker.listener.name", "INTERNAL".into()));
            properties.push((
                "advertised.listeners",
                format!(
                    "CLIENT://127.0.0.1:{},INTERNAL://127.0.0.1:{}{application}",
                    self.advertised_port(id, node),
                    node.internal_port
                ),
            ));
        }
        let mut lines: Vec<String> = properties
            .into_iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        lines.push(FAST.trim().into());
        // Test records with fixed timestamps are old. This key would win over the other two.
        if !self.options.has("log.retention.hours") && !self.options.has("log.retention.minutes") {
            lines.push("log.retention.ms=-1".into());
        }
        lines.extend(
            self.options
                .server_properties
                .iter()
                .map(|(key, value)| format!("{key}={value}")),
        );
        lines.join("\n") + "\n"
    }
}

impl Drop for KafkaCluster {
    fn drop(&mut self) {
        for node in self.nodes().values_mut() {
            if let Some(mut child) = node.child.take() {
                process::kill_and_reap(&mut child);
            }
        }
        if std::thread::panicking() {
            let _only_a_mark = std::fs::write(self.directory.join("failed"), "");
            eprintln!(
                "cluster {}: logs and data kept in {}",
                self.options.name,
                self.directory.display()
            );
        } else {
            let _leftover_is_swept_later = std::fs::remove_dir_all(&self.directory);
        }
    }
}

impl ConfigOf {
    /// Resource type and name of the protocol (`ConfigResource.Type`).
    fn resource(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (2, name.clone()),
            Self::Group(name) => (32, name.clone()),
            Self::Broker(id) => (4, id.to_string()),
            Self::AllBrokers => (4, String::new()),
        }
    }
}

static SHARED_PAIR: OnceLock<(KafkaCluster, KafkaCluster)> = OnceLock::new();

/// True for the address of a cluster that other tests use at the same time.
pub fn is_shared(bootstrap: &str) -> bool {
    SHARED_PAIR.get().is_some_and(|(source, destination)| {
        source.bootstrap() == bootstrap || destination.bootstrap() == bootstrap
    })
}

/// One source and one destination with one broker each, started once per test process and shared by
/// all its tests, whatever runtime they run on. Tests must use their own topic names (see
/// [`unique`]), and must not disrupt the clusters.
pub async fn shared_pair() -> (&'static KafkaCluster, &'static KafkaCluster) {
    let (source, destination) = started_once(&SHARED_PAIR, async || {
        // No test stops these brokers. So one that stalls for seconds, as happens on a busy
        // machine, need not lose its leaderships.
        let patient = |name| ClusterOptions::new(name).with("broker.session.timeout.ms", "60000");
        tokio::join!(
            KafkaCluster::start(patient("shared-source").with_source_defaults()),
            KafkaCluster::start(patient("shared-destination").with_destination_defaults()),
        )
    })
    .await;
    super::slots::take().await;
    let ended = super::slots::take_ended();
    if !ended.is_empty() {
        tokio::join!(
            source.delete_all_of(&ended),
            destination.delete_all_of(&ended)
        );
    }
    eprintln!(
        "shared clusters: logs in {} and {}",
        source.directory().display(),
        destination.directory().display()
    );
    (source, destination)
}

/// A pattern for this test's [`unique`] names, and for the names that are derived from them.
pub fn own_names() -> String {
    format!(".*-{:04x}[0-9a-f]{{4}}.*", super::slots::test_number())
}

/// A name that no other test uses.
pub fn unique(prefix: &str) -> String {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let name = format!(
        "{prefix}-{:04x}{:04x}",
        super::slots::test_number(),
        NEXT.fetch_add(1, Ordering::Relaxed)
    );
    super::slots::note(&name);
    name
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.into())
}

fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// A directory under `TRUEMIRROR_TEST_DIR`, or else under cargo's scratch directory, named after
/// this process. The first call in a process removes what dead processes left, except the
/// directories of failed tests, which stay for a day.
fn make_directory(name: &str) -> PathBuf {
    static SWEPT: OnceLock<()> = OnceLock::new();
    let root = std::env::var_os("TRUEMIRROR_TEST_DIR").map(PathBuf::from);
    let root = root.unwrap_or_else(|| Path::new(env!("CARGO_TARGET_TMPDIR")).join("clusters"));
    std::fs::create_dir_all(&root).unwrap();
    SWEPT.get_or_init(|| sweep(&root));
    let directory = root.join(format!("{}-{}", std::process::id(), unique(name)));
    std::fs::create_dir(&directory).unwrap();
    directory
}

fn sweep(root: &Path) {
    for entry in std::fs::read_dir(root).into_iter().flatten().flatten() {
        let file_name = entry.file_name();
        let pid = file_name.to_string_lossy();
        let pid = pid.split('-').next().unwrap_or_default();
        let alive = Path::new("/proc").join(pid).exists();
        let age = entry.metadata().and_then(|m| m.modified()).ok();
        let young = age
            .and_then(|modified| modified.elapsed().ok())
            .is_some_and(|age| age < Duration::from_secs(24 * 3600));
        let failed = entry.path().join("failed").exists();
        let still_wanted = alive || (failed && young);
        if !still_wanted {
            let _swept_next_time = std::fs::remove_dir_all(entry.path());
        }
    }
}

/// Settings that make a small cluster start, detect failures and clean logs quickly. Other Kafka
/// versions ignore the ones they do not know. About thirty brokers run at once, mostly idle, and
/// their default background work twice a second (the controller's no-op records, heartbeats) would
/// take a quarter of two cores.
const FAST: &str = "
auto.create.topics.enable=false
auto.leader.rebalance.enable=false
unclean.leader.election.enable=false
super.users=User:ANONYMOUS
num.network.threads=2
num.io.threads=4
background.threads=2
offsets.topic.replication.factor=1
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=3
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=3
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=500
log.cleaner.backoff.ms=1000
log.cleaner.dedupe.buffer.size=4194304
log.initial.task.delay.ms=500
log.retention.check.interval.ms=1000
log.segment.delete.delay.ms=1000
broker.heartbeat.interval.ms=1000
metadata.max.idle.interval.ms=5000
broker.session.timeout.ms=6000
replica.fetch.backoff.ms=200
controller.quorum.append.linger.ms=5
controlled.shutdown.retry.backoff.ms=300
connections.max.idle.ms=600000
";
