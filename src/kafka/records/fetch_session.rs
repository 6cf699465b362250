//! The client side of incremental fetch sessions (KIP-227), in which a Fetch request contains only
//! the partitions that changed since the last one. It builds the requests, and the caller sends
//! them.

use std::collections::HashSet;
use std::sync::Arc;

use indexmap::IndexMap;
use rustc_hash::{FxBuildHasher, FxHashMap};
use truemirror_domain::types::{LeaderEpoch, TopicId, TopicPartition};
use truemirror_wire::api::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use truemirror_wire::error_code::ErrorCode;

/// One partition to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The partition.
    pub partition: TopicPartition,
    /// The topic's id; zero if the broker does not support ids.
    pub topic_id: TopicId,
    /// The next offset to fetch.
    pub fetch_offset: i64,
    /// The last leader epoch that we know, so that a former leader rejects the request.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch of the record before `fetch_offset`. With it the leader finds out whether the two
    /// logs have diverged.
    pub last_fetched_epoch: LeaderEpoch,
    /// The maximum bytes for this partition in one response. The first batch may be larger.
    pub partition_max_bytes: i32,
}

/// Limits of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchLimits {
    /// How long the broker may wait for data, in milliseconds.
    pub max_wait_ms: i32,
    /// The broker stops waiting once it has this many bytes to return.
    pub min_bytes: i32,
    /// The maximum bytes in one response. The first batch may be larger.
    pub max_bytes: i32,
    /// True to read up to the last stable offset, false to read up to the high watermark.
    pub read_committed: bool,
}

/// A fetch session with one broker over one connection.
///
/// Memory: about 150 bytes per partition.
#[derive(Debug, Default)]
pub struct FetchSession {
    id: i32,
    epoch: i32,
    /// What the broker knows of each partition of the session.
    sent: IndexMap<TopicPartition, Wanted, FxBuildHasher>,
    /// The names of the topics, for responses that have only ids.
    names: FxHashMap<TopicId, Arc<str>>,
}

impl FetchSession {
    /// Makes the next request: all partitions if the session is new, otherwise those that changed
    /// since the last request. `wanted` must not contain a partition twice.
    pub fn request(&mut self, wanted: &[Wanted], limits: FetchLimits) -> FetchRequest {
        if self.epoch == 0 {
            // A request with the epoch 0 closes the session of its id.
            *self = Self {
                id: self.id,
                ..Self::default()
            };
        }

        let topics = self.note_changes(wanted);
        let forgotten_topics_data = self.forget_others(wanted);
        FetchRequest {
            max_wait_ms: limits.max_wait_ms,
            min_bytes: limits.min_bytes,
            max_bytes: limits.max_bytes,
            isolation_level: i8::from(limits.read_committed),
            session_id: self.id,
            session_epoch: self.epoch,
            topics,
            forgotten_topics_data,
            ..FetchRequest::default()
        }
    }

    /// Adds the partitions that are new or have changed to the session, and returns them.
    fn note_changes(&mut self, wanted: &[Wanted]) -> Vec<FetchTopic> {
        let mut topics: Vec<FetchTopic> = Vec::new();
        for entry in wanted {
            if self.sent.get(&entry.partition) == Some(entry) {
                continue;
            }

            let partition = FetchPartition {
                partition: entry.partition.partition,
                current_leader_epoch: entry.current_leader_epoch,
                fetch_offset: entry.fetch_offset,
                last_fetched_epoch: entry.last_fetched_epoch,
                partition_max_bytes: entry.partition_max_bytes,
                ..FetchPartition::default()
            };
            // The order decides which partitions fill the response, so a topic may appear in the
            // request several times.
            match topics.last_mut() {
                Some(last) if last.topic == entry.partition.topic => {
                    last.partitions.push(partition)
                }
                _ => topics.push(FetchTopic {
                    topic: Arc::clone(&entry.partition.topic),
                    topic_id: entry.topic_id,
                    partitions: vec![partition],
                }),
            }

            self.names
                .insert(entry.topic_id, Arc::clone(&entry.partition.topic));
            self.sent.insert(entry.partition.clone(), entry.clone());
        }
        topics
    }

    /// Removes the partitions that are not in `wanted` from the session, and returns them.
    fn forget_others(&mut self, wanted: &[Wanted]) -> Vec<ForgottenTopic> {
        // At this point the session contains every partition of `wanted`. If it is no larger than
        // `wanted`, it contains no others, which is the usual case.
        if self.sent.len() <= wanted.len() {
            return Vec::new();
        }

        let kept: HashSet<&TopicPartition> = wanted.iter().map(|entry| &entry.partition).collect();
        let mut forgotten: FxHashMap<Arc<str>, ForgottenTopic> = FxHashMap::default();
        self.sent.retain(|partition, entry| {
            if kept.contains(partition) {
                return true;
            }
            let topic = forgotten
                .entry(Arc::clone(&partition.topic))
                .or_insert_with(|| ForgottenTopic {
                    topic: Arc::clone(&partition.topic),
                    topic_id: entry.topic_id,
                    ..ForgottenTopic::default()
                });
            topic.partitions.push(partition.partition);
            false
        });

        let name_by_id = |entry: &Wanted| (entry.topic_id, Arc::clone(&entry.partition.topic));
        self.names = wanted.iter().map(name_by_id).collect();
        forgotten.into_values().collect()
    }

    /// True if a topic in the session has no id. All requests then contain names instead of ids.
    pub fn is_by_name(&self) -> bool {
        self.names.contains_key(&TopicId::default())
    }

    /// Takes the session ID and the error code of a response. Returns false if the broker has
    /// forgotten the session. Such a response has no data, and the next request begins a new
    /// session.
    pub fn answered(&mut self, error_code: ErrorCode, session_id: i32) -> bool {
        if !error_code.is_none() {
            self.reset();
            return false;
        }

        if session_id == 0 {
            // The broker has no room for a session, so the next request contains all partitions.
            // This response still has data.
            self.id = 0;
            self.epoch = 0;
            return true;
        }

        self.id = session_id;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        true
    }

    /// Makes the next request close this session and open a new one. Its response then has all
    /// partitions, even unchanged ones.
    pub fn renew(&mut self) {
        self.epoch = 0;
    }

    /// Forgets the session. The next request contains all partitions.
    pub fn reset(&mut self) {
        *self = Self::default();
    }

    /// Finds the partition of a response, which gives the topic's name (before version 13) or its
    /// id. `None` if the session does not contain the partition.
    pub fn partition_of(
        &self,
        name: &Arc<str>,
        topic_id: TopicId,
        partition: i32,
    ) -> Option<TopicPartition> {
        let topic = if name.is_empty() {
            self.names.get(&topic_id)?
        } else {
            name
        };
        let partition = TopicPartition::of(topic, partition);
        self.sent.contains_key(&partition).then_some(partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: FetchLimits = FetchLimits {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1000,
        read_committed: true,
    };

    fn wanted(partition: i32, fetch_offset: i64) -> Wanted {
        Wanted {
            partition: TopicPartition::new("t", partition),
            topic_id: TopicId([7; 16]),
            fetch_offset,
            current_leader_epoch: LeaderEpoch(3),
            last_fetched_epoch: LeaderEpoch(2),
            partition_max_bytes: 100,
        }
    }

    /// Checks the session ID and epoch, the requested partitions with their offsets, and the
    /// forgotten partitions.
    fn check(
        request: &FetchRequest,
        session: (i32, i32),
        requested: &[(i32, i64)],
        forgotten: &[i32],
    ) {
        let mut found: Vec<(i32, i64)> = request
            .topics
            .iter()
            .flat_map(|t| &t.partitions)
            .map(|p| (p.partition, p.fetch_offset))
            .collect();
        found.sort_unstable();
        let mut gone: Vec<i32> = request
            .forgotten_topics_data
            .iter()
            .flat_map(|t| t.partitions.iter().copied())
            .collect();
        gone.sort_unstable();
        assert_eq!((request.session_id, request.session_epoch), session);
        assert_eq!((found.as_slice(), gone.as_slice()), (requested, forgotten));
    }

    #[test]
    fn a_session_sends_only_changed_partitions() {
        let mut session = FetchSession::default();
        check(
            &session.request(&[wanted(0, 5), wanted(1, 9)], LIMITS),
            (0, 0),
            &[(0, 5), (1, 9)],
            &[],
        );
        assert!(session.answered(ErrorCode::NONE, 77));
        check(
            &session.request(&[wanted(0, 5), wanted(1, 9)], LIMITS),
            (77, 1),
            &[],
            &[],
        );
        assert!(session.answered(ErrorCode::NONE, 77));
        check(
            &session.request(&[wanted(0, 6), wanted(2, 1)], LIMITS),
            (77, 2),
            &[(0, 6), (2, 1)],
            &[1],
        );
    }

    #[test]
    fn one_topic_without_an_id_makes_the_whole_session_use_topic_names() {
        let mut nameless = wanted(0, 5);
        nameless.topic_id = TopicId::default();
        nameless.partition = TopicPartition::new("u", 0);
        let mut session = FetchSession::default();
        for (requested, by_name) in [
            (vec![wanted(0, 5)], false),
            (vec![wanted(0, 5), nameless.clone()], true),
            (vec![wanted(0, 5), nameless], true),
            (vec![wanted(0, 5)], false),
        ] {
            session.request(&requested, LIMITS);
            assert_eq!(session.is_by_name(), by_name, "{requested:?}");
            session.answered(ErrorCode::NONE, 77);
        }
    }

    #[test]
    fn a_lost_session_is_replaced_with_a_full_request() {
        for code in [
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
            ErrorCode::INVALID_FETCH_SESSION_EPOCH,
        ] {
            let mut session = FetchSession::default();
            session.request(&[wanted(0, 5)], LIMITS);
            session.answered(ErrorCode::NONE, 77);
            assert!(!session.answered(code, 0));
            check(
                &session.request(&[wanted(0, 5)], LIMITS),
                (0, 0),
                &[(0, 5)],
                &[],
            );
        }
    }

    #[test]
    fn a_broker_without_room_for_sessions_gets_full_requests() {
        let mut session = FetchSession::default();
        session.request(&[wanted(0, 5)], LIMITS);
        assert!(session.answered(ErrorCode::NONE, 0));
        check(
            &session.request(&[wanted(0, 5)], LIMITS),
            (0, 0),
            &[(0, 5)],
            &[],
        );
    }

    #[test]
    fn the_session_epoch_wraps_around_and_skips_zero() {
        let mut session = FetchSession {
            id: 7,
            epoch: i32::MAX,
            ..FetchSession::default()
        };
        session.answered(ErrorCode::NONE, 7);
        assert_eq!(session.epoch, 1);
    }

    #[test]
    fn response_partitions_are_matched_by_topic_name_or_id() {
        let mut session = FetchSession::default();
        session.request(&[wanted(0, 5)], LIMITS);
        let found = Some(TopicPartition::new("t", 0));
        assert_eq!(session.partition_of(&"".into(), TopicId([7; 16]), 0), found);
        assert_eq!(
            session.partition_of(&"t".into(), TopicId::default(), 0),
            found
        );
        assert_eq!(session.partition_of(&"".into(), TopicId([8; 16]), 0), None);
        assert_eq!(
            session.partition_of(&"t".into(), TopicId::default(), 1),
            None
        );
    }

    #[test]
    fn renewing_closes_the_old_session_and_resends_unchanged_partitions() {
        let mut session = FetchSession::default();
        let all = [wanted(0, 5)];
        session.request(&all, LIMITS);
        session.answered(ErrorCode::NONE, 77);
        session.renew();
        let request = session.request(&all, LIMITS);
        assert_eq!(
            (
                request.session_id,
                request.session_epoch,
                request.topics.len()
            ),
            (77, 0, 1)
        );
    }
}
