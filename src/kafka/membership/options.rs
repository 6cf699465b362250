//! The options for joining the Kafka group in which the truemirror processes of a destination share
//! their partitions, and the fatal errors of a member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use truemirror_domain::assign::{STATE_TOPIC, Work};
use truemirror_domain::state_topic::name::SUCCESSOR;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::consumer_protocol::{TopicPartitions, by_topic, one_by_one};
use truemirror_wire::error_code::ErrorCode;

use super::Identity;
use crate::network::connect::Address;
use crate::network::connection::UnsupportedVersion;
use crate::network::dial::Secured;
use truemirror_domain::backoff::Backoff;

/// All partitions that must be assigned to a member, with their leaders. `None` while they are
/// unknown: then all members keep their partitions.
pub type Wanted = Option<Arc<[Work]>>;

/// The options of a group member.
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// The group's id (`group.id`), the same for all sidecars of a destination.
    pub group_id: Arc<str>,
    /// The identity of this process.
    pub identity: Identity,
    /// The name of the state topic in messages to the group.
    pub state_topic: StateTopicName,
    /// The coordinator removes a member after this time without a heartbeat. Must lie within the
    /// broker's `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
    pub session_timeout: Duration,
    /// How long this process has to end its work on revoked partitions. After that they are handed
    /// to their new owners anyway.
    pub give_up_timeout: Duration,
    /// The backoff after failed attempts.
    pub backoff: Backoff,
    /// How connections to other members are secured.
    pub peers: Secured,
}

impl GroupOptions {
    /// The defaults: a session timeout of 10 s, and 5 s to release partitions.
    pub fn new(group_id: &str, identity: Identity) -> Self {
        Self {
            group_id: group_id.into(),
            identity,
            state_topic: StateTopicName::new(STATE_TOPIC),
            session_timeout: Duration::from_secs(10),
            give_up_timeout: Duration::from_secs(5),
            backoff: Backoff::default(),
            peers: Secured::default(),
        }
    }
}

/// The configured name (`state.topic`) of the state topic. Its partitions are assigned to members
/// too. Messages to the group use the real name, because Kafka's tools query the brokers about
/// every topic that a group has. Inside a process, the topic is always called [`STATE_TOPIC`].
#[derive(Clone, Debug)]
pub struct StateTopicName {
    configured: Arc<str>,
    /// Set once the successor has replaced the default name. Clones share it.
    has_moved: Arc<AtomicBool>,
}

impl StateTopicName {
    pub fn new(configured: &str) -> Self {
        Self {
            configured: configured.into(),
            has_moved: Arc::default(),
        }
    }

    pub fn set_moved(&self) {
        self.has_moved.store(true, Ordering::Relaxed);
    }

    /// Converts a name in either direction, by exchanging the configured name and the default name.
    /// A one-way replacement would not do: another member's state topic may really have the default
    /// name, and must not be confused with ours.
    pub(super) fn swapped(&self, topic: &Arc<str>) -> Arc<str> {
        match &**topic {
            STATE_TOPIC => Arc::clone(&self.configured),
            _ if *topic == self.configured => STATE_TOPIC.into(),
            _ => Arc::clone(topic),
        }
    }

    /// Converts partitions to the names that the group uses.
    pub(super) fn to_group_names<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Vec<TopicPartitions> {
        let mut topics = by_topic(partitions);
        for entry in &mut topics {
            entry.topic = match &*entry.topic {
                STATE_TOPIC if self.has_moved.load(Ordering::Relaxed) => SUCCESSOR.into(),
                _ => self.swapped(&entry.topic),
            };
        }
        topics
    }

    /// Converts partitions of the group to the names that this process uses.
    pub(super) fn to_process_names(&self, topics: &[TopicPartitions]) -> BTreeSet<TopicPartition> {
        let with_inner_name = |tp: TopicPartition| TopicPartition {
            // Members notice the move at different times, so both names mean the same topic.
            topic: match (&*self.configured, &*tp.topic) {
                (STATE_TOPIC, SUCCESSOR) => STATE_TOPIC.into(),
                _ => self.swapped(&tp.topic),
            },
            partition: tp.partition,
        };
        one_by_one(topics).map(with_inner_name).collect()
    }
}

/// Why a member terminates. After any other error it retries indefinitely.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// Another process with our id is running.
    #[error(
        "another process with group.member_id {sidecar_id:?} is running in group {group_id:?} at \
         {address}; stop it, or set a different group.member_id for this one"
    )]
    Twin {
        /// The group.
        group_id: Arc<str>,
        /// The id that both use.
        sidecar_id: Arc<str>,
        /// The address at which the other process responds.
        address: Address,
    },
    /// Another process has joined with our ID and replaced us.
    #[error(
        "another process with group.member_id {sidecar_id:?} joined group {group_id:?} and took \
         over the partitions of this process; stop one of the two processes, or give one of them a \
         different group.member_id"
    )]
    Fenced {
        /// The group.
        group_id: Arc<str>,
        /// The id that both use.
        sidecar_id: Arc<str>,
    },
    /// The coordinator rejected the request with a non-retriable error.
    #[error("the coordinator of group {group_id:?} rejected {api}: {code}{}", hint(*.code))]
    Refused {
        /// The group.
        group_id: Arc<str>,
        /// The name of the request.
        api: &'static str,
        /// The error code.
        code: ErrorCode,
    },
    /// The brokers do not support static membership.
    #[error("the destination's brokers are too old for static group membership (Kafka 2.3)")]
    BrokerTooOld {
        /// The API version that is missing.
        #[source]
        source: UnsupportedVersion,
    },
}

fn hint(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::INVALID_SESSION_TIMEOUT => {
            "; the session timeout must lie between the broker's group.min.session.timeout.ms and \
             group.max.session.timeout.ms"
        }
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL => {
            "; another application uses this group id: choose one that only truemirror uses"
        }
        _ => "",
    }
}
