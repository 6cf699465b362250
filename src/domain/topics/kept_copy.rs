//! Decides what happens to the kept copy of a topic that was deleted or recreated on the source.
//! The copy of a deleted topic expires after `mirror.policy.keep_deleted`, and that of a recreated
//! topic is replaced automatically, unless something suggests that it is still needed. The result
//! is the copy's outlook.
//!
//! Removing a copy follows a deletion on the active cluster, so it is safe if that deletion was
//! meant and the copy has nothing else. Each check rules out one alternative: the source was wiped,
//! the applications have moved to the destination, the copy has records of its own, a consumer uses
//! it, or the deletion looks like an accident. A fact that is unknown keeps the copy. Only empty
//! topics and the internal topics of Kafka Streams never look like an accident. The caller must
//! still pass the [gate](crate::gate).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::applications::{Application, application_of};
use super::rescue::checksum;
use super::unmirrored::Survivor;
use crate::state_topic::group_records::OffsetsByPartition;
use crate::state_topic::retention::Retention;
use crate::state_topic::unmirrored::{Consumption, Contents, KeepReason, KeptCopy, Outlook};

/// A copy of more GiB than this is replaced only on an operator's command. Its records are first
/// saved to a rescue topic, which doubles its size on the brokers' disks.
pub const REPLACED_GIB: u64 = 1;

/// The maximum number of consumer offsets that are remembered from the time of the deletion. Any
/// others look like new commits, which are a sign of use, so the copy is kept until Kafka has
/// expired them.
const REMEMBERED_OFFSETS: usize = 10_000;

/// Consumer offsets that are first read later than this after a deletion prove nothing. It is well
/// below Kafka's default `offsets.retention.minutes` of seven days.
const OFFSETS_TRUSTED_MS: i64 = 24 * 60 * 60 * 1000;

/// How much of the destination belongs to applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DestinationUse {
    Standby,
    /// Some topics were moved there by name, and the source is still active for the rest.
    SomeTopics,
    /// The applications have moved there, or may have.
    Active,
}

/// The facts that apply to all copies of a mirror.
#[derive(Clone, Copy, Debug)]
pub struct MirrorWideFacts {
    /// `mirror.policy.keep_deleted`. Without it, no copy is removed automatically.
    pub keep_deleted: Option<Duration>,
    /// `mirror.policy.rescue`: whether records are saved to a rescue topic before they are removed.
    pub rescues: bool,
    /// The evidence that the source still has other topics, and so has not been wiped as a whole.
    pub survivor: Survivor,
    pub destination_use: DestinationUse,
    /// See [`KeepReason::SourceBehind`].
    pub is_source_behind: bool,
}

impl MirrorWideFacts {
    /// Returns the outlook of records that nobody has needed since `since_ms`.
    pub fn expiry(self, since_ms: i64) -> Outlook {
        let keep_time = match self.automatic_removal_delay() {
            Ok(time) => time,
            Err(reason) => return Outlook::Kept(reason),
        };

        // An expiry removes the last copy of its records, so it is stricter than a replacement,
        // which saves them first.
        if self.destination_use != DestinationUse::Standby {
            return Outlook::Kept(KeepReason::NotStandby);
        }
        if self.is_source_behind {
            return Outlook::Kept(KeepReason::SourceBehind);
        }

        let keep_ms = keep_time.as_millis().try_into().unwrap_or(i64::MAX);
        Outlook::Expires(since_ms.saturating_add(keep_ms))
    }

    /// Returns `keep_deleted`, or the reason why no copy may be removed without an operator.
    fn automatic_removal_delay(self) -> Result<Duration, KeepReason> {
        let time = self.keep_deleted.ok_or(KeepReason::NoSetting)?;
        if self.destination_use == DestinationUse::Active {
            return Err(KeepReason::NotStandby);
        }
        // A source that has lost its data also lacks the topic, and the copy is then all that is
        // left. Only another topic that still has its ID rules that out.
        if self.survivor < Survivor::ById {
            return Err(KeepReason::NoProof);
        }
        Ok(time)
    }
}

/// The consumer groups of one topic on the destination.
#[derive(Clone, Debug, Default)]
pub struct Consumers {
    /// A group whose members are assigned the topic.
    pub reader: Option<Arc<str>>,
    /// The committed offsets of each group.
    pub offsets: BTreeMap<Arc<str>, OffsetsByPartition>,
}

impl Consumers {
    /// Adds what these offsets say about the time of the deletion, `age_ms` ago, to the facts about
    /// a copy. Each fact is taken only once, because offsets expire, and clients can change them.
    pub fn remember_in(&self, copy: &mut KeptCopy, age_ms: i64) {
        copy.first_offset_checksums.get_or_insert_with(|| {
            let checksums = self.consumer_offsets().map(|(_, sum)| sum);
            checksums.take(REMEMBERED_OFFSETS).collect()
        });

        if copy.consumption.is_none() && copy.contents.is_complete {
            copy.consumption = Some(match self.group_with_unread_records(&copy.contents) {
                Some(group) => Consumption::UnreadBy(Arc::clone(group)),
                None if age_ms > OFFSETS_TRUSTED_MS => Consumption::Unknown,
                None => Consumption::Complete,
            });
        }
    }

    fn group_with_unread_records(&self, contents: &Contents) -> Option<&Arc<str>> {
        let has_unread_records = |offsets: &OffsetsByPartition| {
            contents.partitions.iter().any(|(index, partition)| {
                offsets.get(index).copied().unwrap_or(0) < partition.records_end
            })
        };

        let mut groups = self.offsets.iter();
        let (group, _) = groups.find(|(_, offsets)| has_unread_records(offsets))?;
        Some(group)
    }

    /// Each committed offset, as its group and a checksum.
    fn consumer_offsets(&self) -> impl Iterator<Item = (&Arc<str>, i64)> {
        self.offsets.iter().flat_map(|(group, offsets)| {
            offsets.iter().map(move |(partition, offset)| {
                let partition_checksum = i64::from(checksum(&format!("{group} {partition}")));
                (group, (partition_checksum << 31) ^ offset)
            })
        })
    }
}

/// When the time of `keep_deleted` began for the copy of a topic that was deleted at `deleted_ms`.
///
/// It begins again when the last subscriber leaves. Stopping the consumers is the first step of an
/// undo, and must not make the copy expire.
pub fn unneeded_since(copy: &KeptCopy, deleted_ms: i64) -> i64 {
    copy.unsubscribed_ms.unwrap_or(deleted_ms).max(deleted_ms)
}

/// The facts about one copy.
#[derive(Clone, Copy, Debug)]
pub struct CopyFacts<'f> {
    pub topic: &'f str,
    /// The facts that this copy shares with the mirror's other copies.
    pub surroundings: MirrorWideFacts,
    pub is_paused: bool,
    /// What earlier checks have found.
    pub kept: &'f KeptCopy,
    pub consumers: &'f Consumers,
    /// The retention that the deleted topic had; `None` if it was not recorded.
    pub retention: Option<&'f Retention>,
}

impl CopyFacts<'_> {
    /// Returns the outlook of the copy of a source topic that was deleted at `deleted_ms`.
    pub fn expiry(self, deleted_ms: i64) -> Outlook {
        // Records that only the copy has need an operator even without `keep_deleted`, so they are
        // reported before any other reason.
        if let Some(outlook) = self.own_records_outlook() {
            return outlook;
        }

        let since_ms = unneeded_since(self.kept, deleted_ms);
        match self.surroundings.expiry(since_ms) {
            expires @ Outlook::Expires(_) => self.outlook_if_needed().unwrap_or(expires),
            kept => kept,
        }
    }

    /// The outlook of the copy of a recreated topic that no operator has approved for removal.
    pub fn replacement(self) -> Outlook {
        if let Err(reason) = self.surroundings.automatic_removal_delay() {
            return Outlook::Kept(reason);
        }
        // A replacement does not wait for `keep_deleted`, so nobody has time to undo it. It is safe
        // only because the records are saved first.
        if !self.surroundings.rescues {
            return Outlook::Kept(KeepReason::NoRescue);
        }
        if self.kept.contents.bytes > REPLACED_GIB << 30 {
            return Outlook::Kept(KeepReason::TooLarge);
        }

        let kept = self
            .own_records_outlook()
            .or_else(|| self.outlook_if_needed());
        kept.unwrap_or(Outlook::Replacing)
    }

    /// The outlook of a copy that may have records which the source never had; `None` if it is
    /// known to have none.
    fn own_records_outlook(self) -> Option<Outlook> {
        match self.kept.contents.own_records() {
            Some(0) => None,
            Some(_) => Some(Outlook::Kept(KeepReason::OwnRecords)),
            None => Some(Outlook::Unknown),
        }
    }

    /// The outlook of a copy that somebody may need; `None` if nothing suggests that.
    fn outlook_if_needed(self) -> Option<Outlook> {
        if self.is_paused {
            return Some(Outlook::Kept(KeepReason::Paused));
        }
        let Some(consumption) = &self.kept.consumption else {
            return Some(Outlook::Unknown);
        };

        let sign = self
            .sign_of_use()
            .or_else(|| self.sign_of_accident(consumption));
        sign.map(Outlook::Kept)
    }

    /// Returns a reason to suspect that a consumer on the destination uses the copy.
    fn sign_of_use(self) -> Option<KeepReason> {
        if let Some(group) = &self.consumers.reader {
            return Some(KeepReason::Reader(Arc::clone(group)));
        }

        // Only a committed offset that is new since the deletion is a sign of use. A missing one is
        // not, because Kafka expires old offsets.
        let first_offsets = self.kept.first_offset_checksums.as_ref();
        let is_new = |sum: &i64| first_offsets.is_none_or(|first| !first.contains(sum));
        let mut consumer_offsets = self.consumers.consumer_offsets();
        let (group, _) = consumer_offsets.find(|(_, sum)| is_new(sum))?;
        Some(KeepReason::NewCommittedOffset(Arc::clone(group)))
    }

    /// Returns a reason to suspect that the source topic was deleted by mistake.
    fn sign_of_accident(self, consumption: &Consumption) -> Option<KeepReason> {
        // Deleting an empty topic loses nothing. Internal topics of Kafka Streams are deleted on
        // purpose by `kafka-streams-application-reset.sh`, whatever records they have.
        let mut partitions = self.kept.contents.partitions.values();
        let is_empty = partitions.all(|partition| partition.records_end == 0);
        if is_empty || application_of(self.topic) == Some(Application::Streams) {
            return None;
        }

        // A recreated topic has no stored subscribers, because its groups read the new topic.
        if let Some(group) = self.kept.subscribers.first() {
            return Some(KeepReason::Subscriber(Arc::clone(group)));
        }
        if let Consumption::UnreadBy(group) = consumption {
            return Some(KeepReason::UnreadRecords(Arc::clone(group)));
        }
        // With limited retention, the records would have expired anyway. Without it, they were
        // meant to stay.
        if !self.retention.is_some_and(Retention::is_limited) {
            return Some(KeepReason::UnlimitedRetention);
        }
        (*consumption == Consumption::Unknown).then_some(KeepReason::ConsumptionUnknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topic::unmirrored::PartitionContents;

    const DELETED_MS: i64 = 5_000;
    const EXPIRES: Outlook = Outlook::Expires(65_000);

    /// A copy with ten records, which group `shop` has consumed.
    struct Case {
        topic: &'static str,
        surroundings: MirrorWideFacts,
        is_paused: bool,
        kept: KeptCopy,
        consumers: Consumers,
        retention: Option<Retention>,
    }

    fn retention(policy: &str, milliseconds: &str) -> Option<Retention> {
        let configs = [
            ("cleanup.policy".into(), policy.into()),
            ("retention.ms".into(), milliseconds.into()),
            ("retention.bytes".into(), "-1".into()),
        ];
        Some(Retention(configs.into()))
    }

    impl Case {
        fn after(change: Change) -> Self {
            let partition = PartitionContents {
                read_end: 11,
                records_end: 10,
                own_from: None,
            };
            let contents = Contents {
                partitions: [(0, partition)].into(),
                bytes: 1 << 30,
                is_complete: true,
            };
            let mut case = Self {
                topic: "orders",
                surroundings: MirrorWideFacts {
                    keep_deleted: Some(Duration::from_secs(60)),
                    rescues: true,
                    survivor: Survivor::ById,
                    destination_use: DestinationUse::Standby,
                    is_source_behind: false,
                },
                is_paused: false,
                kept: KeptCopy {
                    contents,
                    ..KeptCopy::default()
                },
                consumers: Consumers::default(),
                retention: retention("delete", "1000"),
            };

            case.commit_before_deletion(10);
            change(&mut case);
            case
        }

        fn commit(&mut self, offset: i64) {
            self.consumers
                .offsets
                .insert("shop".into(), [(0, offset)].into());
        }

        fn commit_before_deletion(&mut self, offset: i64) {
            self.commit(offset);
            self.read_first_offsets(0);
        }

        fn read_first_offsets(&mut self, age_ms: i64) {
            self.kept.first_offset_checksums = None;
            self.kept.consumption = None;
            self.consumers.remember_in(&mut self.kept, age_ms);
        }

        fn expire_offsets(&mut self) {
            self.consumers.offsets.clear();
            self.consumers.remember_in(&mut self.kept, 0);
        }

        fn add_own_record(&mut self) {
            self.kept.contents.partitions.get_mut(&0).unwrap().own_from = Some(9);
        }

        /// The outlook if the topic stays deleted, and if it is recreated.
        fn outlooks(&self) -> (Outlook, Outlook) {
            let facts = CopyFacts {
                topic: self.topic,
                surroundings: self.surroundings,
                is_paused: self.is_paused,
                kept: &self.kept,
                consumers: &self.consumers,
                retention: self.retention.as_ref(),
            };
            (facts.expiry(DELETED_MS), facts.replacement())
        }
    }

    type Change = fn(&mut Case);

    fn assert_kept(cases: &[(Change, KeepReason)]) {
        for (change, reason) in cases {
            let kept = Outlook::Kept(reason.clone());
            assert_eq!(Case::after(*change).outlooks(), (kept.clone(), kept));
        }
    }

    #[test]
    fn a_copy_is_neither_expired_nor_replaced_if_it_may_be_in_use() {
        assert_kept(&[
            (
                |case| case.surroundings.keep_deleted = None,
                KeepReason::NoSetting,
            ),
            (
                |case| case.surroundings.destination_use = DestinationUse::Active,
                KeepReason::NotStandby,
            ),
            (
                |case| case.surroundings.survivor = Survivor::ByName,
                KeepReason::NoProof,
            ),
            (|case| case.is_paused = true, KeepReason::Paused),
            (Case::add_own_record, KeepReason::OwnRecords),
            (
                |case| case.consumers.reader = Some("audit".into()),
                KeepReason::Reader("audit".into()),
            ),
            (
                |case| case.commit(11),
                KeepReason::NewCommittedOffset("shop".into()),
            ),
        ]);
    }

    #[test]
    fn a_copy_is_neither_expired_nor_replaced_after_any_sign_of_an_accident() {
        assert_kept(&[
            (
                |case| case.commit_before_deletion(9),
                KeepReason::UnreadRecords("shop".into()),
            ),
            (
                |case| {
                    case.commit_before_deletion(9);
                    case.expire_offsets();
                },
                KeepReason::UnreadRecords("shop".into()),
            ),
            (
                |case| case.read_first_offsets(OFFSETS_TRUSTED_MS + 1),
                KeepReason::ConsumptionUnknown,
            ),
            (
                |case| case.retention = retention("delete", "-1"),
                KeepReason::UnlimitedRetention,
            ),
            (
                |case| case.retention = retention("compact", "1000"),
                KeepReason::UnlimitedRetention,
            ),
            (|case| case.retention = None, KeepReason::UnlimitedRetention),
            (
                |case| case.kept.subscribers = vec!["bank".into()],
                KeepReason::Subscriber("bank".into()),
            ),
        ]);
    }

    #[test]
    fn a_copy_is_removed_automatically_only_when_it_is_read_and_nothing_is_in_doubt() {
        let removed = (EXPIRES, Outlook::Replacing);
        let unknown = (Outlook::Unknown, Outlook::Unknown);
        let cases: [(Change, _); 5] = [
            (|_| {}, &removed),
            (Case::expire_offsets, &removed),
            (
                |case| case.retention = retention("compact,delete", "1000"),
                &removed,
            ),
            (|case| case.kept.contents.is_complete = false, &unknown),
            (|case| case.kept.consumption = None, &unknown),
        ];
        for (change, outlooks) in cases {
            assert_eq!(&Case::after(change).outlooks(), outlooks);
        }
    }

    #[test]
    fn a_copy_that_cannot_be_saved_or_is_too_large_is_not_replaced_but_can_expire() {
        let cases: [(Change, _); 2] = [
            (|case| case.kept.contents.bytes += 1, KeepReason::TooLarge),
            (
                |case| case.surroundings.rescues = false,
                KeepReason::NoRescue,
            ),
        ];
        for (change, reason) in cases {
            let outlooks = Case::after(change).outlooks();
            assert_eq!(outlooks, (EXPIRES, Outlook::Kept(reason)));
        }
    }

    #[test]
    fn a_moved_topic_or_a_source_that_is_behind_suspends_expiries_but_not_replacements() {
        let cases: [(Change, _); 2] = [
            (
                |case| case.surroundings.destination_use = DestinationUse::SomeTopics,
                KeepReason::NotStandby,
            ),
            (
                |case| case.surroundings.is_source_behind = true,
                KeepReason::SourceBehind,
            ),
        ];
        for (change, reason) in cases {
            let outlooks = Case::after(change).outlooks();
            assert_eq!(outlooks, (Outlook::Kept(reason), Outlook::Replacing));
        }
    }

    #[test]
    fn the_time_to_keep_a_copy_begins_again_when_its_last_subscriber_leaves() {
        let case = Case::after(|case| case.kept.unsubscribed_ms = Some(100_000));
        assert_eq!(case.outlooks().0, Outlook::Expires(160_000));
    }

    #[test]
    fn deleting_a_kafka_streams_internal_topic_is_never_treated_as_an_accident() {
        let case = Case::after(|case| {
            case.topic = "stats-counts-repartition";
            case.commit_before_deletion(3);
            case.retention = retention("compact", "-1");
        });
        assert_eq!(case.outlooks(), (EXPIRES, Outlook::Replacing));
    }
}
