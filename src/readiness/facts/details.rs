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
    /// Whether truemirror may describe topics that the source has not listed.
    pub(crate) visibility: Readings<Arc<str>, Visibility>,
    /// The selected group names that truemirror may not describe on the source.
    pub(crate) hidden_groups: Seen<Vec<Scope>>,
    /// The topics that look deleted on the source, but whose state may have changed since the
    /// snapshot.
    pub(crate) outdated_topics: TopicNames,
    pub(crate) groups: BySide<Groups>,
    /// The logs on the destination.
    pub(crate) copies: Readings<TopicPartition, RangeInclusive<i64>>,
    /// The logs on the source.
    pub(crate) originals: Readings<TopicPartition, SourceOffsets>,
    pub(crate) configs: BySide<Readings<TopicConfig, i64>>,
    pub(crate) authorizers: BySide<Seen<Settings>>,
    pub(crate) broker_configs: BySide<Seen<Values>>,
    pub(crate) rescue_topics: BySide<Readings<Arc<str>, RescuedRecords>>,
    /// Whether the destination's first record beyond the source's end offset was written by a
    /// client.
    pub(crate) foreign_writes: Readings<TopicPartition, bool>,
    /// Whether all records that a copy lacks at its start are older than the source's
    /// `retention.ms`.
    pub(crate) expired_starts: Readings<TopicPartition, bool>,
    /// By topic: the number of offsets that may hold a record that exists only on this cluster.
    pub(crate) own_records: BySide<Readings<Arc<str>, u64>>,
    /// The loss of a partition without an entry is unknown.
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
        copies: Readings::NOT_ASKED,
        originals: Readings::NOT_ASKED,
        configs: not_asked(),
        authorizers: BySide {
            source: Seen::NOT_ASKED,
            destination: Seen::NOT_ASKED,
        },
        broker_configs: BySide {
            source: Seen::NOT_ASKED,
            destination: Seen::NOT_ASKED,
        },
        rescue_topics: not_asked(),
        foreign_writes: Readings::NOT_ASKED,
        expired_starts: Readings::NOT_ASKED,
        own_records: not_asked(),
        uncopied: BTreeMap::new(),
    };
}

const fn not_asked<K: Ord, V>() -> BySide<Readings<K, V>> {
    BySide {
        source: Readings::NOT_ASKED,
        destination: Readings::NOT_ASKED,
    }
}

/// The content of a rescue topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RescuedRecords {
    pub(crate) count: i64,
    pub(crate) replay: ReplayState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayState {
    Complete,
    /// No readable replay journal records a completed replay.
    Open,
    /// A replay has recorded its progress in a journal that no longer exists.
    ProgressLost,
    /// The active cluster already has most of a sample of the records.
    ProducedAgain,
}
