//! Parses and validates the configuration file. This crate defines every setting and default, and
//! reports all errors at once. It opens no connections or ports.
//!
//! Other modules get their part of [`Config`] parsed and checked, and do not check it again.
//!
//! Both sites of a pair can share one file, a *pair configuration*.

mod acls;
mod address;
mod changes;
mod client_properties;
mod client_settings;
mod cloud;
mod document;
mod files;
mod filter;
mod fingerprint;
mod jaas;
mod kerberos;
mod key_types;
mod keys;
mod lists;
mod load;
mod location;
mod placeholders;
mod properties;
mod scope;
mod security;
mod security_keys;
mod servers;
mod sites;
mod takeover;
mod text;
mod topics;
mod variables;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::address::Address;
use truemirror_domain::comparison::clock::LONGEST_TRANSACTION;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::fill::Method;
use truemirror_domain::partition::retry::RetryPolicy;
use truemirror_domain::records::align::OnGap;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;

pub use self::acls::{APPLICATION_ACLS, AclFilter, AclPatternError};
pub use self::address::HostPortError;
pub use self::changes::Changes;
pub use self::client_properties::properties_file_warning;
pub use self::client_settings::is_security_key;
pub use self::cloud::{AwsLogin, CloudProvider};
pub use self::document::{ConfigError, ConfigErrors, KeyType};
pub use self::files::{read_limited, read_text, read_value, refuse_pipe};
pub use self::filter::{NameFilter, NamePatterns, PatternError, TopicFilter};
pub use self::fingerprint::are_known_to_differ;
pub use self::kerberos::{KerberosLogin, Keytab};
pub use self::key_types::key_types;
pub use self::keys::{HTTP_BIND, LISTENER_BIND, is_topic_name};
pub use self::lists::split_list;
pub use self::load::{parse_takeover, reverse_mirror_tables};
pub use self::location::{Location, Property, PropertyError, SecretSource};
pub use self::properties::{Properties, PropertiesError, PropertiesSyntaxError};
pub use self::scope::Scope;
pub use self::security::{
    ClientTls, Identity, Login, Oauth, OauthClient, Sasl, Security, ServerTls, TokenOrigin,
};
pub use self::servers::{Server, split_servers};
pub use self::sites::reverse_mirror_name;
pub use self::takeover::Takeover;
pub use self::text::{NotUtf8, decode, require_utf8_in_toml, require_utf8_outside_comments};
pub use self::topics::CONFIG_EXCLUDE;
pub use self::variables::{resolved, variable_remedy};

/// The whole configuration of one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The cluster to copy to.
    pub destination: Destination,
    /// The port for other truemirror processes and operators.
    pub listener: Listener,
    /// The port for metrics, health and status.
    pub http: Http,
    /// The settings of the state topic.
    pub state: State,
    /// The consumer group that shares the work between processes.
    pub group: Group,
    /// TLS and authentication for connections to other truemirror processes.
    pub peers: Security,
    /// Memory and connection limits.
    pub limits: Limits,
    /// Background comparison of mirrored topics with their source.
    pub verify: Verify,
    /// Log output.
    pub log: Log,
    /// At least one mirror. The names are unique.
    pub mirrors: Vec<Mirror>,
    /// The site for which the file was read, if the operator chose one. A reload reads the file
    /// for the same site.
    pub site: Option<String>,
    /// In a pair configuration: the name of the source.
    pub other_site: Option<String>,
    /// In a pair configuration: the name of the cluster that clients use initially. The file lists
    /// it as the source.
    pub first_active: Option<String>,
}

impl Config {
    /// The names of the clusters of `mirror`. An unnamed cluster is identified by its first
    /// bootstrap server.
    pub fn cluster_names(&self, mirror: &Mirror) -> BySide<String> {
        let name_of = |name: &Option<String>, servers: &[Address]| {
            let first_server = || servers.first().map(ToString::to_string);
            name.clone().or_else(first_server).unwrap_or_default()
        };

        BySide {
            source: name_of(&mirror.source.name, &mirror.source.bootstrap_servers),
            destination: name_of(&self.destination.name, &self.destination.bootstrap_servers),
        }
    }

    /// False if [`Self::cluster_names`] has to fall back to an address.
    pub fn names_both_clusters(&self, mirror: &Mirror) -> bool {
        mirror.source.name.is_some() && self.destination.name.is_some()
    }

    /// The name of the destination, which identifies this site in the log.
    pub fn site_name(&self) -> Option<String> {
        Some(self.cluster_names(self.mirrors.first()?).destination)
    }
}

/// `[destination]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The name of the cluster in messages, and of its site in a pair configuration.
    pub name: Option<String>,
    /// At least one.
    pub bootstrap_servers: Vec<Address>,
    /// The broker on the same host as this process. The process is assigned the partitions that
    /// this broker leads.
    pub broker_id: Option<i32>,
    /// Settings for all connections, including those to sources.
    pub connection: Connection,
    /// TLS and authentication for the destination.
    pub security: Security,
    /// `[destination.takeover]`: lets truemirror join the cluster as a broker, to truncate logs.
    pub takeover: Option<Takeover>,
}

/// The settings in `[destination]` that apply to all connections of the process, both to the
/// destination and to sources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    /// The client ID, as it appears in broker logs and quotas.
    pub client_id: String,
    /// How long to wait for a response.
    pub request_timeout: Duration,
    /// The timeout for connecting, including the TLS handshake and authentication.
    pub connect_timeout: Duration,
    /// The size of the socket's send and receive buffers. If unset, the operating system tunes both
    /// automatically.
    pub socket_buffer_bytes: Option<u32>,
}

/// `[listener]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The address to listen on. Unless TLS and authentication are configured or `insecure` is set,
    /// it must be a loopback address.
    pub bind: SocketAddr,
    /// The address that other processes call. Default: `bind`, or the host name with the port of
    /// `bind` if `bind` is `0.0.0.0` or `[::]`.
    pub advertised: Option<Address>,
    /// Allows a non-loopback address without authentication.
    pub insecure: bool,
    /// `[listener.tls]`
    pub tls: Option<ServerTls>,
    /// `[listener.sasl]`: the users and their roles.
    pub users_file: Option<PathBuf>,
}

impl Listener {
    /// True if other hosts can send commands without authentication.
    pub fn is_open_to_other_hosts(&self) -> bool {
        let has_authentication = authenticates(self.tls.as_ref(), self.users_file.as_deref());
        !self.bind.ip().is_loopback() && !has_authentication
    }
}

/// True if a listener with these settings requires a password or a certificate.
fn authenticates(tls: Option<&ServerTls>, users_file: Option<&Path>) -> bool {
    users_file.is_some() || tls.is_some_and(|tls| tls.client_ca_file.is_some())
}

/// `[http]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http {
    /// The address to listen on. Unless TLS and a token are configured or `insecure` is set, it
    /// must be a loopback address.
    pub bind: SocketAddr,
    /// Allows a non-loopback address without a token.
    pub insecure: bool,
    /// `[http.tls]`
    pub tls: Option<ServerTls>,
    /// The bearer token that every request needs, except for `/livez` and `/readyz`.
    pub token: Option<SecretSource>,
}

/// `[state]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// The name of the state topic on the destination.
    pub topic: String,
    /// Its number of partitions, fixed after the first start.
    pub partitions: i32,
    /// Its replication factor, which is lowered if the cluster has fewer brokers.
    pub replication_factor: i16,
}

/// `[group]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The ID of the consumer group on the destination.
    pub id: String,
    /// The unique name of this process. Default: `destination.broker_id`, else the host name.
    pub member_id: Option<String>,
    /// After this time without a heartbeat, other processes take over the work of a process.
    pub session_timeout: Duration,
}

/// `[limits]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of records between fetch and acknowledged append, for all mirrors together.
    pub memory_bytes: usize,
    /// Open connections to the listener.
    pub connections: usize,
    /// The largest request to the listener, in bytes.
    pub request_max_bytes: usize,
}

/// `[verify]`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verify {
    /// Enables the comparison.
    pub enabled: bool,
    /// Bytes to read from each cluster, in percent of the mirrored bytes.
    pub percent: u64,
    /// Compare every partition at least this often.
    pub interval: Duration,
}

/// `[log]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// Directives in the syntax of RUST_LOG.
    pub level: String,
    /// Text or JSON.
    pub format: LogFormat,
    /// If false, the log shows the keys and values of records that differ.
    pub hide_records: bool,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object per line.
    Json,
}

/// `[[mirror]]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    /// A unique name of 1 to 249 characters that are valid in topic names.
    pub name: String,
    /// The name of the mirror in the opposite direction. When a switch or failover ends the
    /// mirroring of a topic in one direction, the other mirror starts mirroring it.
    pub pair: Option<String>,
    /// Interval for reading topics, leaders and configs of both clusters.
    pub metadata_refresh_interval: Duration,
    /// Whether other producers' writes to mirrored topics are only detected, or denied by an ACL.
    pub read_only: ReadOnlyPolicy,
    /// `[mirror.source]`
    pub source: Source,
    /// `[mirror.topics]`
    pub topics: Topics,
    /// `[mirror.groups]`
    pub groups: Groups,
    /// `[mirror.acls]`
    pub acls: Acls,
    /// `[mirror.quotas]`
    pub quotas: Quotas,
    /// `[mirror.fetch]`
    pub fetch: Fetch,
    /// `[mirror.append]`
    pub append: Append,
    /// `[mirror.fill]`
    pub fill: Fill,
    /// `[mirror.policy]`
    pub policy: Policy,
    /// `[mirror.retry]`
    pub retry: RetryPolicy,
}

/// `[mirror.source]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The name of the cluster in messages, and of its site in a pair configuration.
    pub name: Option<String>,
    /// At least one, and none of the destination's.
    pub bootstrap_servers: Vec<Address>,
    /// The expected cluster ID of the source. Default: the ID seen on first contact.
    pub cluster_id: Option<String>,
    /// TLS and authentication for the source.
    pub security: Security,
}

/// `[mirror.topics]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topics {
    /// The topics to mirror, and the prefix of their names on the destination.
    pub filter: TopicFilter,
    /// Where mirroring of a new topic starts.
    pub start: Start,
    /// The topics whose record batches are never merged into larger batches, by their names on the
    /// source.
    pub join_exclude: NamePatterns,
    /// Topic configs that truemirror does not copy.
    pub config_exclude: NamePatterns,
    /// Replication factor of new destination topics; -1: the destination's default.
    pub replication_factor: i16,
    /// What happens to a mirrored topic that `filter` no longer selects.
    pub on_unselected: OnUnselected,
}

impl Topics {
    /// The settings that leave out the topics with these destination names. The list keeps its
    /// other entries, and no topic becomes writable because it is no longer selected.
    pub fn exclusion<'t>(&self, copies: impl IntoIterator<Item = &'t Arc<str>>) -> String {
        let prefix = &self.filter.prefix;
        let originals = copies.into_iter().map(|copy| prefix.at_source(copy));
        let patterns = originals.map(|name| name.replace('.', "[.]"));
        let list = self.filter.exclude.list_with(patterns);

        let keep = match self.on_unselected {
            OnUnselected::Stop => "mirror.topics.on_unselected = \"keep\" and ",
            OnUnselected::Keep => "",
        };
        format!("set {keep}mirror.topics.exclude = {list}")
    }

    /// True if `join_exclude` matches the source name of the destination topic `copy`.
    pub fn is_excluded_from_joins(&self, copy: &str) -> bool {
        let original = self.filter.prefix.original(copy);
        original.is_some_and(|original| self.join_exclude.matches(original))
    }
}

/// `mirror.topics.on_unselected`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnUnselected {
    /// Reloading the configuration ends the mirroring of the topic and makes it writable, as
    /// `truemirror stop` does.
    Stop,
    /// The mirrored topic stays read-only, and mirroring resumes when it is selected again.
    #[default]
    Keep,
}

/// `[mirror.groups]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Groups {
    /// Copy committed offsets of consumer groups.
    pub sync: bool,
    /// The groups to sync.
    pub filter: NameFilter,
    /// The interval between two sync rounds that cover all groups.
    pub interval: Duration,
    /// True if `interval` is set explicitly, in which case active groups are not synced more often.
    pub is_interval_fixed: bool,
    /// How long a lagging topic may delay the sync of consumer offsets, without `status` objecting.
    /// With zero, offsets are synced without waiting.
    pub max_wait: Option<Duration>,
}

impl Groups {
    pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);
    /// How long offset sync waits for a topic. Without `max_wait`, that is until a transaction counts
    /// as hanging, and a topic that is then passed makes `status` unready.
    pub fn wait_limit(&self) -> Duration {
        self.max_wait.unwrap_or(LONGEST_TRANSACTION)
    }
}

/// `[mirror.acls]`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    /// The ACLs to copy.
    pub filter: AclFilter,
    /// The principals whose permissions are not compared between the clusters.
    pub ignore_principals: NamePatterns,
    /// The source topics whose copies may be easier to read than they are.
    pub public_topics: NamePatterns,
}

/// `[mirror.quotas]`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quotas {
    /// Copy client quotas.
    pub sync: bool,
}

/// `[mirror.fetch]`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// The number of concurrent Fetch loops for each source broker.
    pub fetchers_per_broker: usize,
    /// Maximum bytes of a response.
    pub max_bytes: i32,
    /// Maximum bytes of one partition in a response, at most `max_bytes`.
    pub partition_max_bytes: i32,
    /// True if `max_bytes` or `partition_max_bytes` is set explicitly. Both then also apply to the
    /// otherwise larger Fetch requests with which lagging partitions catch up.
    pub has_fixed_sizes: bool,
    /// A broker delays its response until it has this many bytes, at most for `max_wait`.
    pub min_bytes: i32,
    /// Maximum delay of a response, below the request timeout.
    pub max_wait: Duration,
    /// Maximum bytes that this process fetches in a second. Default: no limit.
    pub max_bytes_per_second: Option<usize>,
}

impl Fetch {
    /// The size limits for a response and for one partition in it, capped at `bytes`.
    pub fn sizes(&self, bytes: usize) -> (usize, usize) {
        let at_most = |limit| usize::try_from(limit).unwrap_or(bytes).min(bytes).max(1);
        (at_most(self.max_bytes), at_most(self.partition_max_bytes))
    }

    /// Like `sizes`, for a request with which `partitions` lagging partitions catch up.
    pub fn backlog_sizes(&self, bytes: usize, partitions: usize) -> (usize, usize) {
        let (max_bytes, partition_bytes) = self.sizes(bytes);
        if self.has_fixed_sizes {
            return (max_bytes, partition_bytes);
        }
        (bytes, partition_bytes.max(bytes / partitions.max(1)))
    }
}

/// `[mirror.append]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// Replicas that must have a batch before the leader acknowledges it.
    pub acks: Acks,
    /// Produce requests in flight per partition, 1 to 5: a broker remembers five batches per
    /// producer.
    pub max_in_flight: usize,
    /// A partition that falls behind on small transactions stops waiting for the followers.
    pub overlap: bool,
    /// Slows down catch-up while the destination responds slowly and may have other producers.
    pub back_off: bool,
    /// Maximum bytes that this process appends in a second. Default: no limit.
    pub max_bytes_per_second: Option<usize>,
}

/// `[mirror.fill]`: how the destination skips offsets that have no record on the source, for
/// example after retention or compaction. They must be filled, so that the next record gets its
/// source offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fill {
    /// The maximum number of offsets to fill below the source's log start offset. A partition that
    /// needs more becomes FAILED, unless `method` is `Takeover`, which appends nothing.
    pub prefix_limit: i64,
    /// How to skip offsets without records where plain appends would be slow.
    pub method: Method,
    /// Plain appends count as slow if they would take longer than this for a topic.
    pub threshold: Duration,
}

impl Fill {
    /// The highest source log start offset at which mirroring can begin. With `Method::Takeover`
    /// there is no limit: truemirror then joins the destination as a broker, and moves the log
    /// start offset without appends.
    pub const fn longest_lead_in(&self) -> i64 {
        match self.method {
            Method::Takeover => i64::MAX,
            Method::Append | Method::ControlRecords => self.prefix_limit,
        }
    }
}

/// `[mirror.policy]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// What to do about records that the source deleted before they were mirrored.
    pub on_gap: OnGap,
    /// What to do about a destination topic that has diverged from its source.
    pub on_divergence: OnDivergence,
    /// Before truemirror deletes a diverged topic, it saves the records that only the destination
    /// has to a separate topic.
    pub rescue: bool,
    /// Uses ACLs to deny writes to the mirrored topics on the standby cluster.
    pub fence_standby: bool,
    /// Clients reach both clusters of a pair through one bootstrap address.
    pub shared_address: bool,
    /// The principals that may still read the standby if clients share an address.
    pub standby_readers: NamePatterns,
    /// How long the standby keeps the records of a deleted topic; `None` for indefinitely.
    pub keep_deleted: Option<Duration>,
}

/// The `acks` setting of Produce requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// 1: the leader.
    Leader,
    /// -1, written "all": all in-sync replicas.
    All,
}

impl Acks {
    /// The number in a Produce request.
    pub const fn number(self) -> i16 {
        match self {
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}
