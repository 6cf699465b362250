//! Keeps the released Rust API working: a frozen copy of `Config` and of those configuration
//! sections that have changed since, with conversions to and from the current (`plain`) types.
//! Settings that were added after the release (`LaterKeys`) are carried in private fields, so that
//! a conversion does not lose them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use truemirror_config::{
    self as plain, Append, Changes, ConfigErrors, Connection, Fetch, Group, Limits, Log,
    OnUnselected, Quotas, State, Verify,
};
use truemirror_domain::address::Address;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::fill::Method;
use truemirror_domain::partition::retry::RetryPolicy;
use truemirror_domain::records::align::OnGap;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;

use super::filters::{AclFilter, NameFilter, NamePatterns};
use super::later_keys::{LaterFileKeys, LaterKeys};
use super::security::{Login, SecretSource, Security, ServerTls};

/// The whole configuration of one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The cluster to copy to.
    pub destination: Destination,
    /// The port for other truemirror processes and operators.
    pub listener: Listener,
    /// The port for metrics, health and status.
    pub http: Http,
    /// The state topic.
    pub state: State,
    /// The consumer group that shares the work between processes.
    pub group: Group,
    /// TLS and authentication for connections to other truemirror processes.
    pub peers: Security,
    /// Limits of memory and connections.
    pub limits: Limits,
    /// Background comparison of copies with their source.
    pub verify: Verify,
    /// Log output.
    pub log: Log,
    /// At least one mirror, their names all different.
    pub mirrors: Vec<Mirror>,
}

impl Config {
    /// Reads and validates the file at `path`. The error lists all errors in the file.
    /// `TRUEMIRROR_BROKER_ID` takes precedence over `destination.broker_id`.
    pub fn load(path: &Path) -> Result<Self, ConfigErrors> {
        plain::Config::load(path, None).map(Self::from)
    }

    /// Like `load`, and also returns the file's TOML tables for this site.
    ///
    /// # Errors
    /// All errors in the file.
    pub fn load_tables(path: &Path) -> Result<(Self, toml::Table), ConfigErrors> {
        let (config, tables) = plain::Config::load_tables(path, None)?;
        Ok((config.into(), tables))
    }

    /// Checks `text`; `file` is its name in messages.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigErrors> {
        plain::Config::parse(file, text, None).map(Self::from)
    }

    /// The difference from this configuration to `new`.
    pub fn changes_to(&self, new: &Self) -> Changes {
        self.without_later_keys()
            .changes_to(&new.without_later_keys())
    }

    /// A fingerprint of all mirrors: processes that share work should have the same.
    pub fn fingerprint(&self) -> u64 {
        self.without_later_keys().fingerprint()
    }

    /// Converts to the current type. The newer settings come from the file at `path`, which is more
    /// recent than the values that the mirrors carry. The carried values are used for a mirror that
    /// is not in the file, or if the file cannot be loaded.
    pub(crate) fn into_daemon_config(self, path: &Path) -> plain::Config {
        // A pipe cannot be read a second time.
        let loaded = path.is_file().then(|| plain::Config::load(path, None));
        let Some(Ok(file)) = loaded else {
            return self.into();
        };

        let keys_of =
            |mirror: &Mirror| match file.mirrors.iter().find(|other| other.name == mirror.name) {
                Some(in_file) => LaterKeys::of(in_file, LaterFileKeys::default()),
                None => mirror.later_keys(),
            };
        self.into_plain(LaterFileKeys::of(&file), keys_of)
    }

    /// The released comparisons consider only the fields of the released types, and the topic
    /// prefix.
    fn without_later_keys(&self) -> plain::Config {
        self.clone()
            .into_plain(LaterFileKeys::default(), |_| LaterKeys::default())
    }

    fn into_plain(
        self,
        file: LaterFileKeys,
        keys_of: impl Fn(&Mirror) -> LaterKeys,
    ) -> plain::Config {
        let mirrors = self.mirrors.into_iter().map(|mirror| {
            let keys = keys_of(&mirror);
            mirror.into_plain(keys)
        });

        plain::Config {
            destination: plain::Destination {
                name: file.destination_name,
                ..self.destination.into()
            },
            listener: self.listener.into(),
            http: self.http.into(),
            state: self.state,
            group: self.group,
            peers: self.peers.into(),
            limits: self.limits,
            verify: self.verify,
            log: self.log,
            mirrors: mirrors.collect(),
            site: file.site,
            other_site: file.other_site,
            first_active: file.first_active,
        }
    }
}

impl From<plain::Config> for Config {
    fn from(config: plain::Config) -> Self {
        let file = LaterFileKeys::of(&config);
        let mirrors = config.mirrors.into_iter();
        let mirrors = mirrors.map(|mirror| Mirror::of_plain(mirror, file.clone()));

        Self {
            destination: config.destination.into(),
            listener: config.listener.into(),
            http: config.http.into(),
            state: config.state,
            group: config.group,
            peers: config.peers.into(),
            limits: config.limits,
            verify: config.verify,
            log: config.log,
            mirrors: mirrors.collect(),
        }
    }
}

impl From<Config> for plain::Config {
    fn from(config: Config) -> Self {
        let carried = config.mirrors.iter().find_map(Mirror::carried_keys);
        let file = carried.map(|keys| keys.file.clone()).unwrap_or_default();
        config.into_plain(file, Mirror::later_keys)
    }
}

/// `[destination]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// At least one.
    pub bootstrap_servers: Vec<Address>,
    /// The broker on the host of this process: the process gets the partitions that this broker
    /// leads.
    pub broker_id: Option<i32>,
    /// Settings of all connections, also to sources.
    pub connection: Connection,
    /// TLS and authentication for the destination.
    pub security: Security,
    /// `[destination.takeover]`: lets truemirror act as a broker, to truncate logs.
    pub takeover: Option<Takeover>,
}

impl From<plain::Destination> for Destination {
    fn from(destination: plain::Destination) -> Self {
        Self {
            bootstrap_servers: destination.bootstrap_servers,
            broker_id: destination.broker_id,
            connection: destination.connection,
            security: destination.security.into(),
            takeover: destination.takeover.map(Into::into),
        }
    }
}

impl From<Destination> for plain::Destination {
    fn from(destination: Destination) -> Self {
        Self {
            name: None,
            bootstrap_servers: destination.bootstrap_servers,
            broker_id: destination.broker_id,
            connection: destination.connection,
            security: destination.security.into(),
            takeover: destination.takeover.map(Into::into),
        }
    }
}

/// `[destination.takeover]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takeover {
    /// The controllers of the destination. At least one.
    pub controllers: Vec<Address>,
    /// The `node.id` of truemirror while it is a broker.
    pub broker_id: i32,
    /// Where the other brokers reach this process.
    pub bind: SocketAddr,
    /// The address that the other brokers get. By default the address of `bind`.
    pub advertised: Address,
    /// TLS and authentication for the controllers.
    pub security: Security,
    /// Our certificate, for brokers that use TLS among themselves.
    pub tls: Option<ServerTls>,
    /// The credentials that the brokers use among themselves.
    pub sasl: Option<Login>,
}

impl From<plain::Takeover> for Takeover {
    fn from(takeover: plain::Takeover) -> Self {
        Self {
            controllers: takeover.controllers,
            broker_id: takeover.broker_id,
            bind: takeover.bind,
            advertised: takeover.advertised,
            security: takeover.security.into(),
            tls: takeover.tls.map(Into::into),
            sasl: takeover.sasl.map(Into::into),
        }
    }
}

impl From<Takeover> for plain::Takeover {
    fn from(takeover: Takeover) -> Self {
        Self {
            controllers: takeover.controllers,
            broker_id: takeover.broker_id,
            bind: takeover.bind,
            advertised: takeover.advertised,
            security: takeover.security.into(),
            tls: takeover.tls.map(Into::into),
            sasl: takeover.sasl.map(Into::into),
        }
    }
}

/// `[listener]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The address to listen on. Without TLS and authentication, it must be a loopback address
    /// unless `insecure` is set.
    pub bind: SocketAddr,
    /// The address that other processes connect to. Default: `bind`, or the host name with the port
    /// of `bind` if `bind` is `0.0.0.0` or `[::]`.
    pub advertised: Option<Address>,
    /// Allows a non-loopback address without authentication.
    pub insecure: bool,
    /// `[listener.tls]`
    pub tls: Option<ServerTls>,
    /// `[listener.sasl]`: the users and their roles.
    pub users_file: Option<PathBuf>,
}

impl From<plain::Listener> for Listener {
    fn from(listener: plain::Listener) -> Self {
        Self {
            bind: listener.bind,
            advertised: listener.advertised,
            insecure: listener.insecure,
            tls: listener.tls.map(Into::into),
            users_file: listener.users_file,
        }
    }
}

impl From<Listener> for plain::Listener {
    fn from(listener: Listener) -> Self {
        Self {
            bind: listener.bind,
            advertised: listener.advertised,
            insecure: listener.insecure,
            tls: listener.tls.map(Into::into),
            users_file: listener.users_file,
        }
    }
}

/// `[http]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http {
    /// The address to listen on. Without TLS and a token, it must be a loopback address unless
    /// `insecure` is set.
    pub bind: SocketAddr,
    /// Allows a non-loopback address without a token.
    pub insecure: bool,
    /// `[http.tls]`
    pub tls: Option<ServerTls>,
    /// The bearer token of every request, except for `/livez` and `/readyz`.
    pub token: Option<SecretSource>,
}

impl From<plain::Http> for Http {
    fn from(http: plain::Http) -> Self {
        Self {
            bind: http.bind,
            insecure: http.insecure,
            tls: http.tls.map(Into::into),
            token: http.token.map(Into::into),
        }
    }
}

impl From<Http> for plain::Http {
    fn from(http: Http) -> Self {
        Self {
            bind: http.bind,
            insecure: http.insecure,
            tls: http.tls.map(Into::into),
            token: http.token.map(Into::into),
        }
    }
}

/// `[[mirror]]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    /// A unique name: 1 to 249 characters of topic names.
    pub name: String,
    /// The mirror in the opposite direction. When either of the two stops a topic, the other one
    /// starts mirroring it.
    pub pair: Option<String>,
    /// Interval for reading topics, leaders and configs of both clusters.
    pub metadata_refresh_interval: Duration,
    /// Detect or deny other writers.
    pub read_only: ReadOnlyPolicy,
    /// `[mirror.source]`
    pub source: Source,
    /// `[mirror.topics]`
    pub topics: Topics,
    /// `[mirror.groups]`
    pub groups: Groups,
    /// `[mirror.acls]`: the ACLs to copy.
    pub acls: AclFilter,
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

impl Mirror {
    /// The fingerprint of one mirror. Never 0, which means unknown.
    pub fn fingerprint(&self) -> i64 {
        self.clone().without_later_keys().fingerprint()
    }

    pub(crate) fn without_later_keys(self) -> plain::Mirror {
        self.into_plain(LaterKeys::default())
    }

    /// The newer settings, from either of the two fields that carry them. `None` if a caller has
    /// replaced both.
    fn carried_keys(&self) -> Option<&LaterKeys> {
        let in_topics = self.topics.config_exclude.later_keys.as_deref();
        in_topics.or(self.acls.later_keys.as_deref())
    }

    fn later_keys(&self) -> LaterKeys {
        self.carried_keys().cloned().unwrap_or_default()
    }

    fn of_plain(mirror: plain::Mirror, file: LaterFileKeys) -> Self {
        let later_keys = Some(Arc::new(LaterKeys::of(&mirror, file)));
        let mut config_exclude = NamePatterns::from(mirror.topics.config_exclude);
        config_exclude.later_keys.clone_from(&later_keys);

        Self {
            name: mirror.name,
            pair: mirror.pair,
            metadata_refresh_interval: mirror.metadata_refresh_interval,
            read_only: mirror.read_only,
            source: mirror.source.into(),
            topics: Topics {
                filter: mirror.topics.filter.into(),
                config_exclude,
                replication_factor: mirror.topics.replication_factor,
                on_unselected: mirror.topics.on_unselected,
            },
            groups: mirror.groups.into(),
            acls: AclFilter {
                filter: mirror.acls.filter,
                later_keys,
            },
            quotas: mirror.quotas,
            fetch: mirror.fetch,
            append: mirror.append,
            fill: mirror.fill.into(),
            policy: Policy {
                on_gap: mirror.policy.on_gap,
                on_divergence: mirror.policy.on_divergence,
                rescue: mirror.policy.rescue,
            },
            retry: mirror.retry,
        }
    }

    fn into_plain(self, keys: LaterKeys) -> plain::Mirror {
        let mut groups = plain::Groups::from(self.groups);
        groups.is_interval_fixed |= keys.is_groups_interval_fixed;
        groups.max_wait = keys.groups_max_wait.unwrap_or(groups.max_wait);

        plain::Mirror {
            name: self.name,
            pair: self.pair,
            metadata_refresh_interval: self.metadata_refresh_interval,
            read_only: self.read_only,
            source: plain::Source {
                name: keys.source_name,
                ..self.source.into()
            },
            topics: plain::Topics {
                filter: self.topics.filter.into(),
                start: keys.start,
                join_exclude: keys.join_exclude,
                config_exclude: self.topics.config_exclude.into(),
                replication_factor: self.topics.replication_factor,
                on_unselected: self.topics.on_unselected,
            },
            groups,
            acls: plain::Acls {
                filter: self.acls.into(),
                ignore_principals: keys.ignore_principals,
            },
            quotas: self.quotas,
            fetch: self.fetch,
            append: self.append,
            fill: self.fill.into(),
            policy: plain::Policy {
                on_gap: self.policy.on_gap,
                on_divergence: self.policy.on_divergence,
                rescue: self.policy.rescue,
                fence_standby: keys.fence_standby,
                shared_address: keys.shared_address,
                standby_readers: keys.standby_readers,
                keep_deleted: keys.keep_deleted,
            },
            retry: self.retry,
        }
    }
}

/// `[mirror.source]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// At least one, and none of the destination's.
    pub bootstrap_servers: Vec<Address>,
    /// The expected cluster id of the source. Default: the id of the first contact.
    pub cluster_id: Option<String>,
    /// TLS and authentication for the source.
    pub security: Security,
}

impl From<plain::Source> for Source {
    fn from(source: plain::Source) -> Self {
        Self {
            bootstrap_servers: source.bootstrap_servers,
            cluster_id: source.cluster_id,
            security: source.security.into(),
        }
    }
}

impl From<Source> for plain::Source {
    fn from(source: Source) -> Self {
        Self {
            name: None,
            bootstrap_servers: source.bootstrap_servers,
            cluster_id: source.cluster_id,
            security: source.security.into(),
        }
    }
}

/// `[mirror.topics]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topics {
    /// The topics to mirror.
    pub filter: NameFilter,
    /// Topic configs that truemirror does not copy.
    pub config_exclude: NamePatterns,
    /// Replication factor of new destination topics; -1: the destination's default.
    pub replication_factor: i16,
    /// The treatment of a mirrored topic that `filter` no longer selects.
    pub on_unselected: OnUnselected,
}

/// `[mirror.groups]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Groups {
    /// Copy committed offsets of consumer groups.
    pub sync: bool,
    /// The groups to sync.
    pub filter: NameFilter,
    /// Interval of the sync.
    pub interval: Duration,
}

impl From<plain::Groups> for Groups {
    fn from(groups: plain::Groups) -> Self {
        Self {
            sync: groups.sync,
            filter: groups.filter.into(),
            interval: groups.interval,
        }
    }
}

impl From<Groups> for plain::Groups {
    fn from(groups: Groups) -> Self {
        Self {
            sync: groups.sync,
            filter: groups.filter.into(),
            interval: groups.interval,
            is_interval_fixed: groups.interval != Self::DEFAULT_INTERVAL,
            max_wait: Self::DEFAULT_MAX_WAIT,
        }
    }
}

/// `[mirror.fill]`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fill {
    /// The maximum number of offsets to fill before a log that starts above 0. A partition that
    /// needs more becomes FAILED, unless truemirror can skip them by acting as its leader.
    pub prefix_limit: i64,
    /// How to get past offsets without records when ordinary appends are too slow.
    pub method: Method,
    /// Ordinary appends count as too slow if they would take longer than this for a topic.
    pub threshold: Duration,
}

impl From<plain::Fill> for Fill {
    fn from(fill: plain::Fill) -> Self {
        Self {
            prefix_limit: fill.prefix_limit,
            method: fill.method,
            threshold: fill.threshold,
        }
    }
}

impl From<Fill> for plain::Fill {
    fn from(fill: Fill) -> Self {
        Self {
            prefix_limit: fill.prefix_limit,
            method: fill.method,
            threshold: fill.threshold,
        }
    }
}

/// `[mirror.policy]`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// What to do about records that the source deleted before they were mirrored.
    pub on_gap: OnGap,
    /// What to do about a destination topic that differs from its source.
    pub on_divergence: OnDivergence,
    /// Saves the records that only the destination has, before truemirror deletes a topic.
    pub rescue: bool,
}
