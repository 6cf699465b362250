//! Explains why truemirror does not import a MirrorMaker 2 setting, and whether that matters. Any
//! setting that is not listed here as harmless produces a warning.

use truemirror_config::is_security_key;

use crate::init::notes::Importance::{self, Harmless, Warning};

pub(super) const NO_CONNECT: &str = "truemirror does not use Kafka Connect";
pub(super) const NO_HEARTBEATS: &str = "truemirror describe and the metrics show the lag";
pub(super) const OVERRIDDEN: &str = "another key for the same setting takes precedence";
const SAME_BYTES: &str = "truemirror copies the bytes of each record";

const CLIENTS: [&str; 3] = ["producer.", "consumer.", "admin."];

#[derive(Clone, Copy)]
pub(super) struct Reason {
    pub(super) weight: Importance,
    pub(super) text: &'static str,
}

const fn warning(text: &'static str) -> Reason {
    Reason {
        weight: Warning,
        text,
    }
}

const fn harmless(text: &'static str) -> Reason {
    Reason {
        weight: Harmless,
        text,
    }
}

/// Words that occur in keys, and the reason for a key that contains one. The first match wins.
const REASONS: [(&[&str], Reason); 11] = [
    (&["converter"], harmless(SAME_BYTES)),
    (
        &["security.protocol", "sasl", "ssl"],
        warning(
            "truemirror reads a cluster's security settings only from keys prefixed with its \
             alias, such as ALIAS.security.protocol, or source.cluster.security.protocol in a \
             connector",
        ),
    ),
    (
        &["bootstrap.servers"],
        warning("truemirror has one list of addresses for each cluster; check bootstrap_servers"),
    ),
    (
        &[
            "filter.class",
            "transforms",
            "predicates",
            "interceptor.classes",
        ],
        harmless("it changes no record and excludes nothing"),
    ),
    (&["class"], warning("truemirror cannot run Java classes")),
    (
        &["auto.offset.reset"],
        warning(
            "MirrorMaker 2 does not use this key for its source consumer; to skip old records, set \
             mirror.topics.start",
        ),
    ),
    (
        &["checkpoints", "offset-syncs", "offset.lag.max"],
        harmless("offsets are identical, so they need no translation"),
    ),
    (&["heartbeats"], harmless(NO_HEARTBEATS)),
    (
        &["exactly.once", "isolation.level", "idempotence"],
        harmless("truemirror always mirrors committed records, exactly once"),
    ),
    (
        &[
            "tasks.max",
            "task",
            "worker",
            "storage",
            "offset.flush",
            "dedicated.mode",
            "rest",
            "listeners",
            "plugin",
            "group.id",
            "errors.log",
            "config.providers",
        ],
        harmless(NO_CONNECT),
    ),
    (
        &[
            "producer",
            "consumer",
            "admin",
            "client.id",
            "timeout.ms",
            "backoff",
            "refresh.groups.interval.seconds",
            "sync.topic.acls.interval.seconds",
            "sync.topic.configs.interval.seconds",
        ],
        harmless(
            "truemirror has its own client and intervals, which you tune in its configuration",
        ),
    ),
];

/// Returns why a setting is not imported. `name` is the key without its flow or alias. `value` is
/// `None` if it is not known.
pub(super) fn reason(name: &str, value: Option<&str>) -> Reason {
    let dotted = format!(".{name}.");
    let has = |word: &&str| dotted.contains(&format!(".{word}."));
    let keeps_bytes = value.is_some_and(|class| class.ends_with("ByteArrayConverter"));

    if name == "name" {
        harmless(NO_CONNECT)
    } else if name.ends_with(".converter") && !keeps_bytes {
        warning(
            "this converter no longer runs: consumers will receive the original bytes from the \
             source",
        )
    } else if let Some((_, reason)) = REASONS.iter().find(|(words, _)| words.iter().any(has)) {
        *reason
    } else {
        warning("no equivalent; check the spelling, and whether you depend on it")
    }
}

/// True if the setting can drop or change records, or exclude topics, groups or configs, with a Java
/// class. Without it, truemirror would copy more than MirrorMaker 2 does.
pub(super) fn narrows_flow(name: &str, value: &str) -> bool {
    const DEFAULT_FILTERS: &str = "org.apache.kafka.connect.mirror.Default";

    let is_list =
        ["transforms", "predicates"].contains(&name) || name.ends_with("interceptor.classes");
    let is_type = (name.starts_with("transforms.") || name.starts_with("predicates."))
        && name.ends_with(".type");
    let is_filter = name.ends_with("filter.class") && !value.starts_with(DEFAULT_FILTERS);
    (is_list || is_type || is_filter) && !value.is_empty()
}

/// True if this setting, after a cluster's alias, is one that truemirror's security section reads.
pub(super) fn is_security_of_cluster(name: &str) -> bool {
    let of_client = CLIENTS.iter().find_map(|client| name.strip_prefix(client));
    is_security_key(of_client.unwrap_or(name))
}
