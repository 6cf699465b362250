//! The data from which `truemirror init` writes the configuration file: what was detected about
//! each cluster (`Detected`), and what was chosen for each mirror (`Draft`).

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_config::TopicFilter;
use truemirror_domain::address::Address;
use truemirror_domain::topics::desired::may_be_mirrored;
use truemirror_kafka::admin::acls::AclSupport;
use truemirror_kafka::cluster::{Metadata, TopicMetadata};
use truemirror_takeover::probes::Support;
use truemirror_terminal::output::counted;

use super::names::ClusterName;
use super::security::Keys;
use super::takeover_keys::TakeoverKeys;

/// One cluster: its connection settings and its metadata.
#[derive(Debug)]
pub(super) struct Detected {
    pub(super) name: ClusterName,
    pub(super) servers: Vec<Address>,
    pub(super) keys: Keys,
    pub(super) metadata: Arc<Metadata>,
    /// Kafka's name of the security protocol.
    pub(super) protocol: &'static str,
    /// The principal of our credentials, assuming that the broker has no rules that map it to
    /// another name.
    pub(super) principal: String,
    pub(super) acl_support: AclSupport,
    /// The permissions of these credentials come from an IAM policy.
    pub(super) has_iam: bool,
    /// The brokers have tiered storage enabled. False if their configs cannot be read.
    pub(super) has_tiered_storage: bool,
    /// Whether truemirror could join this cluster as a broker.
    pub(super) takeover_support: Support,
    /// The settings for takeovers on this cluster. `None` if truemirror works without access to its
    /// controllers.
    pub(super) takeover: Option<TakeoverKeys>,
}

impl Detected {
    /// True if the cluster may hide topics from truemirror.
    pub(super) fn may_have_authorizer(&self) -> bool {
        self.acl_support != AclSupport::NoAuthorizer
    }

    pub(super) fn has_acls(&self) -> bool {
        self.acl_support == AclSupport::Acls
    }

    /// The cluster in one line.
    pub(super) fn summary(&self) -> String {
        let id = self.metadata.cluster_id.as_deref().unwrap_or("without id");
        format!(
            "cluster {id}, {}, {}",
            counted(self.metadata.brokers.len(), "broker"),
            self.protocol
        )
    }

    pub(super) fn is_on_this_host(&self) -> bool {
        self.servers.iter().all(is_loopback)
    }

    /// A note for a cluster on which no topic that could be mirrored is visible.
    pub(super) fn no_topics_note(&self) -> Option<String> {
        if !user_topics(&self.metadata).is_empty() {
            return None;
        }

        let name = &self.name;
        Some(if self.may_have_authorizer() {
            format!(
                "no topics are visible on {name}: its authorizer hides all topics that {} is not \
                 allowed to describe.\n  \
                 When it finishes, init prints the commands that grant access to the topics you \
                 select",
                self.principal
            )
        } else {
            format!("{name} has only internal topics, and no authorizer that could hide others")
        })
    }
}

/// One mirror of the configuration.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) name: String,
    pub(super) source: Detected,
    /// The regular expressions for `mirror.topics.include`.
    pub(super) topics: Vec<String>,
    pub(super) settings: Settings,
    /// The prefix that MirrorMaker 2 gives its replicated topics.
    pub(super) prefix: Option<String>,
}

/// The optional settings of a mirror. An empty list or `None` keeps the default.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    pub(super) refresh_seconds: Option<u32>,
    pub(super) exclude: Vec<String>,
    pub(super) config_exclude: Vec<String>,
    pub(super) replication_factor: Option<u32>,
    pub(super) skips_groups: bool,
    pub(super) groups: Vec<String>,
    pub(super) groups_exclude: Vec<String>,
    pub(super) groups_seconds: Option<u32>,
    /// The configuration has mirrors in both directions, for failback.
    pub(super) is_pair: bool,
    pub(super) is_migration: bool,
    /// The mirror is imported from the configuration of MirrorMaker 2.
    pub(super) is_imported: bool,
    /// Mirroring skips the existing records (`mirror.topics.start = "latest"`).
    pub(super) starts_at_end: bool,
    pub(super) copies_acls: bool,
    pub(super) prefix: Option<String>,
    /// The topics that MirrorMaker 2 copies.
    pub(super) copied_today: TopicFilter,
}

/// The value of `mirror.policy.keep_deleted` that `init` writes.
pub(super) const KEEP_DELETED: &str = "7d";

impl Settings {
    /// True if the copies of deleted topics expire. A migration ends before they pile up. Users of
    /// MirrorMaker 2 rely on it never deleting a topic.
    pub(super) const fn sets_keep_deleted(&self) -> bool {
        !self.is_migration && !self.is_imported
    }
}

/// The source's topics that can be mirrored. Names that start with two underscores belong to tools
/// such as truemirror.
pub(super) fn user_topics(source: &Metadata) -> BTreeMap<&str, &TopicMetadata> {
    let topics = source.topics.iter().map(|(name, topic)| (&**name, topic));
    topics
        .filter(|(name, topic)| may_be_mirrored(name, topic.is_internal) && !name.starts_with("__"))
        .collect()
}

pub(super) fn is_loopback(address: &Address) -> bool {
    ["localhost", "127.0.0.1", "::1"].contains(&&*address.host)
}
