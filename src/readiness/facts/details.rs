//! The more expensive facts of a readiness check, such as log offsets, consumer groups and configs.
//! They are read only if a rule asks for them, so each is either known, unknown with a cause, or
//! not asked.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use truemirror_config::Scope;
use truemirror_domain::access::authorizer::Settings;
use truemirror_domain::failover::forecast::Uncopied;
use truemirror_domain::seen::{Readings, Seen};
use truemirror_domain::side::BySide;
use truemirror_domain::topics::desired::Values;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::SourceOffsets;
use truemirror_inventory::{Groups, TopicConfig};
use truemirror_kafka::admin::permissions::Visibility;

use super::situation::TopicNames;

/// "Source" and "destination" are those of the inspected mirror.
pub(crate) struct Details {
    /// For topic names that are missing from the source's metadata: whether truemirror may describe
    /// them.
    pub(crate) visibility: Readings<Arc<str>, Visibility>,
    /// The selected group names that truemirror may not describe on the source.
    pub(crate) hidden_groups: Seen<Vec<Scope>>,
    /// The topics that look deleted on the source, but whose mirroring may have stopped or started
    /// since the check took its snapshot of the state topic.
    pub(crate) outdated_topics: TopicNames,
    pub(crate) groups: BySide<Groups>,
    /// For each recent producer, the active topics of the cluster that it has written to.
    pub(crate) producers: BySide<Seen<Vec<TopicNames>>>,
    /// The log start offset and high watermark of each partition on the destination.
    pub(crate) copies: Readings<TopicPartition, RangeInclusive<i64>>,
    /// The offsets of each partition on the source.
    pub(crate) originals: Readings<TopicPartition, SourceOffsets>,
    pub(crate) configs: BySide<Readings<TopicConfig, i64>>,
    pub(crate) authorizers: BySide<Seen<Settings>>,
    pub(crate) broker_configs: BySide<Seen<Values>>,
    /// Whether truemirror has its grant on the rescue topics.
    pub(crate) may_rescue: BySide<Seen<bool>>,
    pub(crate) rescue_topics: BySide<Readings<Arc<str>, RescuedRecords>>,
    /// Whether the destination's first record beyond the source's end offset was written by a
    /// client.
    pub(crate) foreign_writes: Readings<TopicPartition, bool>,
    /// For a copy that starts at a higher offset than its source: whether all records that it is
    /// missing are older than the source's `retention.ms`.
    pub(crate) expired_starts: Readings<TopicPartition, bool>,
    /// On a source without topic IDs: whether the records of a partition show that its topic was
    /// recreated.
    pub(crate) recreated_logs: Readings<TopicPartition, bool>,
    /// By topic: the number of offsets that may hold a record that exists only on this cluster.
    pub(crate) own_records: BySide<Readings<Arc<str>, u64>>,
    /// The records of each partition that a failover would lose. For a partition without an entry,
    /// that is unknown.
    pub(crate) uncopied: BTreeMap<TopicPartition, Uncopied>,
}

impl Details {
    pub(crate) const NOT_ASKED: Self = Self {
        visibility: Readings::NOT_ASKED,
        hidden_groups: Seen::NOT_ASKED,
        outdated_topics: TopicNames::new(),
        groups: BySide {
            source: Groups::NOT_ASKED,
            destination: Groups::NOT_ASKED,
        },
        producers: unseen(),
        copies: Readings::NOT_ASKED,
        originals: Readings::NOT_ASKED,
        configs: not_asked(),
        authorizers: unseen(),
        broker_configs: unseen(),
        may_rescue: unseen(),
        rescue_topics: not_asked(),
        foreign_writes: Readings::NOT_ASKED,
        expired_starts: Readings::NOT_ASKED,
        recreated_logs: Readings::NOT_ASKED,
        own_records: not_asked(),
        uncopied: BTreeMap::new(),
    };
}

const fn unseen<T>() -> BySide<Seen<T>> {
    BySide {
        source: Seen::NOT_ASKED,
        destination: Seen::NOT_ASKED,
    }
}

const fn not_asked<K: Ord, V>() -> BySide<Readings<K, V>> {
    BySide {
        source: Readings::NOT_ASKED,
        destination: Readings::NOT_ASKED,
    }
}

/// The content of a rescue topic, and how far it has been replayed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RescuedRecords {
    pub(crate) count: i64,
    /// A journal that could be read shows a completed replay.
    pub(crate) is_replayed: bool,
}
