//! Defines the settings of the configuration file, table by table, with their defaults and
//! validation. Each `read_*` function takes a `Section`, which is one parsed TOML table that also
//! collects errors. `load` reads the file itself.

use std::net::SocketAddr;
use std::time::Duration;

use tracing_subscriber::EnvFilter;
use truemirror_domain::append::MAX_IN_FLIGHT;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::fill::{Method, THRESHOLD};
use truemirror_domain::partition::retry::RetryPolicy;
use truemirror_domain::records::align::OnGap;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_domain::types::LONGEST_NAME;

use super::address::read_advertised;
use super::document::{Section, Text};
use super::security_keys::{
    read_path, read_secret_source, read_security, read_server_identity, read_server_tls,
};
use super::servers::{ListedServer, read_servers};
use super::takeover::read_takeover;
use super::topics::{OuterKeys, read_patterns, read_topics};
use super::{
    Acks, AclFilter, Acls, Append, Config, Connection, Destination, Fetch, Fill, Group, Groups,
    Http, Limits, Listener, Log, LogFormat, Mirror, NameFilter, Policy, Quotas, ServerTls, Source,
    State, TopicFilter, Verify,
};

const SERVERS: &str = "bootstrap_servers";
const SERVERS_EXAMPLE: &str = "[\"kafka-1.example.org:9092\"]";

/// Reads every table. If an error was recorded, the result is meaningless.
pub(super) fn read(root: &Section<'_>) -> Config {
    let destination = root.read("destination", read_destination);
    let listener = root.read("listener", read_listener);
    let http = root.read("http", |http| read_http(http, &listener));
    let state = root.read("state", read_state);
    let group = root.read("group", read_group);
    let peers = root.read("peers", |peers| peers.read("security", read_security));

    // This table is read without `root.read`, and `finish` is called on it below, because its
    // memory limit can be checked only after the mirrors have been read.
    let limits_table = root.section("limits");
    let limits = read_limits(&limits_table);
    let verify = root.read("verify", read_verify);
    let log = root.read("log", read_log);

    let mirrors = read_mirrors(root, &destination, &state.topic);
    check_memory(&limits_table, limits.memory_bytes, &mirrors);
    limits_table.finish();

    Config {
        destination,
        listener,
        http,
        state,
        group,
        peers,
        limits,
        verify,
        log,
        mirrors,
        site: None,
        other_site: None,
        first_active: None,
    }
}

fn read_limits(section: &Section<'_>) -> Limits {
    Limits {
        memory_bytes: section.memory("memory", 48 << 20),
        connections: section.integer(
            "connections",
            256,
            2..=65_536,
            "a whole number from 2 to 65536",
        ),
        request_max_bytes: read_request_max_bytes(section),
    }
}

fn check_memory(limits: &Section<'_>, memory_bytes: usize, mirrors: &[Mirror]) {
    let fetch_bytes = |mirror: &Mirror| usize::try_from(mirror.fetch.max_bytes).unwrap_or(0);
    let largest_fetch_bytes = mirrors.iter().map(fetch_bytes).max().unwrap_or(0);

    if memory_bytes < largest_fetch_bytes {
        let message = format!(
            "{memory_bytes} bytes is less than a mirror.fetch.max_bytes of {largest_fetch_bytes}, \
             allowed: at least that, because a Fetch response must fit"
        );
        limits.report_at_value("memory", &message);
    }
}

fn read_mirrors(root: &Section<'_>, destination: &Destination, state_topic: &str) -> Vec<Mirror> {
    let sections = root.sections("mirror");
    if !root.has("mirror") || (sections.is_empty() && root.is_empty_list("mirror")) {
        root.report_at_value(
            "mirror",
            "no mirror is configured; add at least one [[mirror]] section",
        );
    }

    let mut mirrors = Vec::new();
    for section in sections {
        let mirror = read_mirror(&section, destination, state_topic, &mirrors);
        section.finish();
        mirrors.push(mirror);
    }
    mirrors
}

fn read_cluster_name(section: &Section<'_>) -> Option<String> {
    let name = section.optional_text("name")?;
    check_name(section, &name, &[]);
    Some(name.text)
}

fn read_destination(section: &Section<'_>) -> Destination {
    let broker_id = section.integer(
        "broker_id",
        -1,
        0..=i32::MAX,
        "the node.id of a broker, a whole number from 0",
    );
    let security = section.read("security", read_security);
    let servers = read_servers(section, SERVERS, SERVERS_EXAMPLE, &security);

    Destination {
        broker_id: Some(broker_id).filter(|id| *id >= 0),
        bootstrap_servers: servers.into_iter().map(|server| server.address).collect(),
        connection: Connection {
            client_id: section.text("client_id", "truemirror").text,
            request_timeout: section.duration("request_timeout", Duration::from_secs(30)),
            connect_timeout: section.duration("connect_timeout", Duration::from_secs(10)),
            socket_buffer_bytes: u32::try_from(section.size("socket_buffer", -1)).ok(),
        },
        security,
        takeover: section.read("takeover", read_takeover),
        name: read_cluster_name(section),
    }
}

fn read_verify(section: &Section<'_>) -> Verify {
    Verify {
        percent: section.integer("percent", 1, 0..=100, "a whole number from 0 to 100"),
        enabled: section.flag("enabled", true),
        interval: section.duration("interval", Duration::from_secs(3600)),
    }
}

/// Reads `request_max_bytes`. Its upper limit is the default of Kafka's `socket.request.max.bytes`.
fn read_request_max_bytes(limits: &Section<'_>) -> usize {
    const KEY: &str = "request_max_bytes";
    let bytes = limits.memory(KEY, 1 << 20);
    if !(16 << 10..=100 << 20).contains(&bytes) {
        let message = format!("found {bytes} bytes, allowed: from \"16KiB\" to \"100MiB\"");
        limits.report_at_value(KEY, &message);
    }
    bytes
}

fn read_listener(section: &Section<'_>) -> Listener {
    let insecure = section.flag("insecure", false);
    let tls = section.read("tls", read_server_tls);
    let users_file = section.read("sasl", |sasl| {
        if sasl.is_there() {
            sasl.require("users_file", "\"/etc/truemirror/users.toml\"");
        }
        read_path(sasl, "users_file")
    });

    let has_login = super::authenticates(tls.as_ref(), users_file.as_deref());
    let may_expose = insecure || (tls.is_some() && has_login);
    let remedy = "[listener.tls] with a client_ca_file or with [listener.sasl]";

    let (bind, _) = read_bind(section, LISTENER_BIND, may_expose, remedy);
    let advertised = read_advertised(section);
    Listener {
        bind,
        advertised,
        insecure,
        tls,
        users_file,
    }
}

fn read_http(section: &Section<'_>, listener: &Listener) -> Http {
    let insecure = section.flag("insecure", false);
    let identity = section.read("tls", read_server_identity);
    let tls = identity.map(|identity| ServerTls {
        identity,
        client_ca_file: None,
    });
    let token = read_secret_source(section, "token_file", "token_env");

    let may_expose = insecure || (tls.is_some() && token.is_some());
    let remedy = "[http.tls] and a token_file";
    let (bind, at) = read_bind(section, HTTP_BIND, may_expose, remedy);
    if bind.port() != 0 && bind == listener.bind {
        let message =
            format!("{bind} is also the address of listener.bind, allowed: another address");
        section.report("bind", at, &message);
    }

    Http {
        bind,
        insecure,
        tls,
        token,
    }
}

/// The address to listen on, and its byte position in the file. It must be a loopback address
/// unless `may_expose` is true.
fn read_bind(
    section: &Section<'_>,
    default: &str,
    may_expose: bool,
    remedy: &str,
) -> (SocketAddr, usize) {
    let text = section.text("bind", default);
    let bind = text.text.parse::<SocketAddr>().unwrap_or_else(|_| {
        let message = format!(
            "found {:?}, allowed: an IP address with a port, such as {default:?}",
            text.text
        );
        section.report("bind", text.at, &message);
        SocketAddr::from(([127, 0, 0, 1], 0))
    });

    if !bind.ip().is_loopback() && !may_expose {
        let message = format!(
            "other machines can reach {bind} without TLS and authentication, allowed: a loopback \
             address, or this address together with {remedy}, or with insecure = true"
        );
        section.report("bind", text.at, &message);
    }
    (bind, text.at)
}

fn read_state(section: &Section<'_>) -> State {
    let topic = section.text("topic", truemirror_domain::state_topic::name::DEFAULT);
    if !is_topic_name(&topic.text) {
        let message = format!(
            "found {:?}, allowed: a topic name, 1 to 249 of the characters a-z A-Z 0-9 . _ -",
            topic.text
        );
        section.report("topic", topic.at, &message);
    }

    State {
        topic: topic.text,
        partitions: section.integer("partitions", 50, 1..=1_000, "1 to 1000"),
        replication_factor: section.integer("replication_factor", 3, 1..=100, "1 to 100"),
    }
}

fn read_group(section: &Section<'_>) -> Group {
    Group {
        id: section.text("id", "truemirror").text,
        member_id: section.optional_text("member_id").map(|text| text.text),
        session_timeout: section.duration("session_timeout", Duration::from_secs(10)),
    }
}

fn read_log(section: &Section<'_>) -> Log {
    let level = section.text("level", "info");
    if let Err(reason) = check_level(&level.text) {
        let message = format!(
            "found {:?} ({reason}), allowed: off, error, warn, info, debug or trace, or \
             directives such as \"info,truemirror::kafka=debug\"",
            level.text
        );
        section.report("level", level.at, &message);
    }

    let choices = [("\"text\"", LogFormat::Text), ("\"json\"", LogFormat::Json)];
    let format = section.choice("format", LogFormat::Text, &choices);
    let hide_records = section.flag("hide_records", true);

    Log {
        level: level.text,
        format,
        hide_records,
    }
}

/// Rejects unknown words. In RUST_LOG syntax a single word is a module name, so a mistyped level
/// would silence the log.
fn check_level(level: &str) -> Result<(), String> {
    const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

    // A directive with brackets can contain commas, so only the real parser can validate it.
    if !level.contains('[') {
        let directives = level.split(',').map(str::trim);
        for word in directives.filter(|directive| !directive.contains('=')) {
            if !LEVELS.contains(&word.to_ascii_lowercase().as_str()) {
                return Err(format!("{word:?} is not a level"));
            }
        }
    }

    EnvFilter::try_new(level)
        .map(drop)
        .map_err(|error| error.to_string())
}

/// The default of `listener.bind`.
pub const LISTENER_BIND: &str = "127.0.0.1:9494";

/// The default of `http.bind`.
pub const HTTP_BIND: &str = "127.0.0.1:9495";

fn read_mirror(
    section: &Section<'_>,
    destination: &Destination,
    state_topic: &str,
    earlier: &[Mirror],
) -> Mirror {
    let name = section.required_text("name", "\"east-to-west\"");
    if let Some(name) = &name {
        check_name(section, name, earlier);
    }
    let pair = read_pair(section, name.as_ref());

    let outer_keys = OuterKeys {
        state_topic,
        destination_name: destination.name.as_deref(),
        is_paired: pair.is_some(),
    };
    let topics = section.read("topics", |topics| read_topics(topics, outer_keys));
    let groups = section.read("groups", read_groups);
    let acls = section.read("acls", |acls| read_acls(acls, &topics.filter, &groups));

    Mirror {
        pair,
        name: name.map_or_else(String::new, |name| name.text),
        metadata_refresh_interval: section
            .duration("metadata_refresh_interval", Duration::from_secs(30)),
        read_only: section.choice(
            "read_only",
            ReadOnlyPolicy::Detect,
            &[
                ("\"detect\"", ReadOnlyPolicy::Detect),
                ("\"acl\"", ReadOnlyPolicy::Acl),
            ],
        ),
        source: section.read("source", |source| read_source(source, destination)),
        topics,
        groups,
        acls,
        quotas: section.read("quotas", read_quotas),
        fetch: section.read("fetch", |fetch| {
            read_fetch(fetch, destination.connection.request_timeout)
        }),
        append: section.read("append", read_append),
        fill: section.read("fill", |fill| read_fill(fill, destination)),
        policy: section.read("policy", |policy| {
            read_policy(policy, destination, outer_keys.is_paired)
        }),
        retry: section.read("retry", read_retry),
    }
}

/// True if `text` is a valid topic name (Kafka's `Topic.validate`).
pub fn is_topic_name(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    (1..=LONGEST_NAME).contains(&text.len())
        && !matches!(text, "." | "..")
        && text.chars().all(plain)
}

/// Checks that a name follows the rules for topic names, because it appears in metrics, logs and
/// state records. It must also differ from the names of the `earlier` mirrors.
fn check_name(section: &Section<'_>, name: &Text, earlier: &[Mirror]) {
    let text = name.text.as_str();

    if !is_topic_name(text) {
        let message = format!(
            "found {text:?}, allowed: 1 to {LONGEST_NAME} of the characters a-z A-Z 0-9 . _ - but \
             not \".\" or \"..\""
        );
        section.report("name", name.at, &message);
    }

    if earlier.iter().any(|mirror| mirror.name == text) {
        section.report(
            "name",
            name.at,
            &format!("{text:?} is the name of an earlier mirror, allowed: a unique name"),
        );
    }
}

/// Reads `pair`, the name of the mirror in the opposite direction. It must differ from this
/// mirror's `name`, because the stored state of a mirror is keyed by its name.
fn read_pair(section: &Section<'_>, name: Option<&Text>) -> Option<String> {
    let pair = section.optional_text("pair")?;
    if !is_topic_name(&pair.text) || name.is_some_and(|name| name.text == pair.text) {
        let message = format!(
            "found {:?}, allowed: the name of the mirror in the other direction, which differs \
             from the name of this mirror",
            pair.text
        );
        section.report("pair", pair.at, &message);
    }
    Some(pair.text)
}

fn read_source(section: &Section<'_>, destination: &Destination) -> Source {
    let name = read_cluster_name(section);
    let security = section.read("security", read_security);
    let servers = read_servers(section, SERVERS, SERVERS_EXAMPLE, &security);

    for ListedServer { address, at } in &servers {
        if destination.bootstrap_servers.contains(address) {
            let message = format!(
                "{address} is also a bootstrap server of [destination], allowed: a different \
                 cluster, because mirrored topics keep their names"
            );
            section.report(SERVERS, *at, &message);
        }
    }

    Source {
        name,
        bootstrap_servers: servers.into_iter().map(|server| server.address).collect(),
        cluster_id: section.optional_text("cluster_id").map(|id| id.text),
        security,
    }
}

fn read_groups(section: &Section<'_>) -> Groups {
    Groups {
        sync: section.flag("sync", true),
        filter: NameFilter {
            include: read_patterns(section, "include", &[".*"]),
            exclude: read_patterns(section, "exclude", &[]),
        },
        interval: section.duration("interval", Groups::DEFAULT_INTERVAL),
        is_interval_fixed: section.has("interval"),
        max_wait: Some(section.duration_from_zero("max_wait", Duration::ZERO))
            .filter(|_| section.has("max_wait")),
    }
}

fn read_acls(section: &Section<'_>, mirrored: &TopicFilter, groups: &Groups) -> Acls {
    let ignore_principals = read_patterns(section, "ignore_principals", &[]);
    let mut filter = read_acl_filter(section);
    filter.set_mirrored(mirrored.clone(), groups.filter.exclude.clone());

    Acls {
        filter,
        ignore_principals,
        public_topics: read_patterns(section, "public_topics", &[]),
    }
}

fn read_acl_filter(section: &Section<'_>) -> AclFilter {
    const KEY: &str = "include";
    let mut filter = AclFilter::default();
    for text in section.texts(KEY, &[]) {
        if let Err(error) = filter.push(&text.text) {
            let mut reason = error.to_string();
            if text.text.contains('=') && !text.text.contains(';') {
                reason.push_str("; a principal with commas needs a list in brackets");
            }
            let message = format!(
                "found {:?} ({reason}), allowed: \
                 resourceType;resourceName;operation;permissionType;principal, where * matches \
                 everything, fields at the end can be omitted, and name and principal are regular \
                 expressions for the whole text, such as \"TOPIC;orders-.*;READ;ALLOW;User:.*\"",
                text.text
            );
            section.report(KEY, text.at, &message);
        }
    }
    filter
}

fn read_quotas(section: &Section<'_>) -> Quotas {
    Quotas {
        sync: section.flag("sync", false),
    }
}

fn read_fetch(section: &Section<'_>, request_timeout: Duration) -> Fetch {
    let fetchers = section.integer(
        "fetchers_per_broker",
        1,
        1..=64,
        "a whole number from 1 to 64",
    );

    let fetch = Fetch {
        fetchers_per_broker: fetchers,
        max_bytes: section.size("max_bytes", 4 << 20),
        partition_max_bytes: section.size("partition_max_bytes", 1 << 20),
        has_fixed_sizes: section.has("max_bytes") || section.has("partition_max_bytes"),
        min_bytes: section.size("min_bytes", 1),
        max_wait: section.duration("max_wait", Duration::from_millis(500)),
        max_bytes_per_second: read_rate(section),
    };

    for (key, bytes) in [
        ("partition_max_bytes", fetch.partition_max_bytes),
        ("min_bytes", fetch.min_bytes),
    ] {
        if bytes > fetch.max_bytes {
            let message = format!(
                "{bytes} bytes are more than max_bytes ({}), allowed: at most that",
                fetch.max_bytes
            );
            section.report_at_value(key, &message);
        }
    }

    if fetch.max_wait >= request_timeout {
        let message = format!(
            "{} is not below destination.request_timeout ({}), allowed: less, because an idle \
             source would seem dead",
            humantime::format_duration(fetch.max_wait),
            humantime::format_duration(request_timeout)
        );
        section.report_at_value("max_wait", &message);
    }
    fetch
}

fn read_append(section: &Section<'_>) -> Append {
    let allowed = format!("a whole number from 1 to {MAX_IN_FLIGHT}");
    let max_in_flight =
        section.integer("max_in_flight", MAX_IN_FLIGHT, 1..=MAX_IN_FLIGHT, &allowed);

    let append = Append {
        acks: section.choice(
            "acks",
            Acks::Leader,
            &[("1", Acks::Leader), ("\"all\"", Acks::All)],
        ),
        max_in_flight,
        overlap: section.flag("overlap", false),
        back_off: section.flag("back_off", true),
        max_bytes_per_second: read_rate(section),
    };

    if append.overlap && append.acks == Acks::All {
        section.report_at_value(
            "overlap",
            "an overlap does not wait for the followers, allowed: either this setting or acks = \
             \"all\"",
        );
    }
    append
}

/// Reads `max_bytes_per_second`; `None` if no limit is set.
fn read_rate(section: &Section<'_>) -> Option<usize> {
    const NO_LIMIT: usize = usize::MAX;

    let rate = section.memory("max_bytes_per_second", NO_LIMIT);
    (rate != NO_LIMIT).then_some(rate)
}

fn read_fill(section: &Section<'_>, destination: &Destination) -> Fill {
    let default_method = match destination.takeover {
        Some(_) => Method::Takeover,
        None => Method::Append,
    };
    let fill = Fill {
        prefix_limit: section.integer(
            "prefix_limit",
            10_000_000_000,
            0..=i64::MAX,
            "a whole number of offsets, 0 or more",
        ),
        method: section.choice(
            "method",
            default_method,
            &[
                ("\"append\"", Method::Append),
                ("\"takeover\"", Method::Takeover),
                ("\"control-records\"", Method::ControlRecords),
            ],
        ),
        threshold: section.duration_from_zero("threshold", THRESHOLD),
    };

    if fill.method == Method::Takeover && destination.takeover.is_none() {
        section.report_at_value(
            "method",
            "\"takeover\" requires [destination.takeover], because truemirror must join the \
             destination as a broker",
        );
    }
    fill
}

fn read_policy(section: &Section<'_>, destination: &Destination, is_paired: bool) -> Policy {
    let shared_address = section.flag("shared_address", false);
    if shared_address && !is_paired {
        section.report_at_value(
            "shared_address",
            "requires a pair; write one with truemirror init --pair, or remove this key",
        );
    }

    let policy = Policy {
        shared_address,
        standby_readers: read_patterns(section, "standby_readers", &[]),
        fence_standby: section.flag("fence_standby", true),
        on_gap: section.choice(
            "on_gap",
            OnGap::Fill,
            &[("\"fill\"", OnGap::Fill), ("\"fail\"", OnGap::Fail)],
        ),
        on_divergence: section.choice(
            "on_divergence",
            OnDivergence::Fail,
            &[
                ("\"fail\"", OnDivergence::Fail),
                ("\"recreate\"", OnDivergence::Recreate),
                ("\"truncate\"", OnDivergence::Truncate),
            ],
        ),
        rescue: section.flag("rescue", true),
        keep_deleted: section.retention("keep_deleted"),
    };

    if policy.on_divergence == OnDivergence::Truncate && destination.takeover.is_none() {
        section.report_at_value(
            "on_divergence",
            "\"truncate\" requires [destination.takeover], because truemirror must join the \
             destination as a broker",
        );
    }
    policy
}

fn read_retry(section: &Section<'_>) -> RetryPolicy {
    let attempts = section.integer(
        "max_attempts",
        100,
        1..=1_000_000,
        "a whole number from 1 to 1000000",
    );
    let retry = RetryPolicy {
        initial: section.duration("initial", Duration::from_secs(1)),
        max: section.duration("max", Duration::from_secs(300)),
        max_attempts: attempts,
    };

    if retry.max < retry.initial {
        let message = format!(
            "{} is below initial ({}), allowed: at least that",
            humantime::format_duration(retry.max),
            humantime::format_duration(retry.initial)
        );
        section.report_at_value("max", &message);
    }
    retry
}
