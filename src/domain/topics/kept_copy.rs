//! Decides what happens to the mirrored copy of a topic that was deleted or recreated on the
//! source. The copy of a deleted topic expires after `mirror.policy.keep_deleted`, and that of a
//! recreated topic is replaced automatically, unless something suggests that it is still needed.
//! The result is the copy's *outlook*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::applications::{Application, application_of};
use super::rescue::checksum;
use super::unmirrored::Survivor;
use crate::state_topic::group_records::OffsetsByPartition;
use crate::state_topic::retention::Retention;
use crate::state_topic::unmirrored::{Contents, KeepReason, Outlook};

/// A copy of more GiB than this is replaced only on an operator's command. Its records are first
/// saved to another topic (a *rescue*), which doubles its size on the brokers' disks.
pub const REPLACED_GIB: u64 = 1;

/// The maximum number of consumer offsets that are remembered from the time of the deletion. Any
/// others look like new commits, which are a sign of use, so the copy is kept until Kafka has
/// expired them.
const REMEMBERED_OFFSETS: usize = 10_000;

/// The facts that apply to all copies of a mirror.
#[derive(Clone, Copy, Debug)]
pub struct MirrorWideFacts {
    /// `mirror.policy.keep_deleted`. Without it, no copy is removed automatically.
    pub keep_deleted: Option<Duration>,
    /// `mirror.policy.rescue`: whether records are saved to another topic before they are removed.
    pub rescues: bool,
    /// The evidence that the source still has other topics, and so has not been wiped as a whole.
    pub survivor: Survivor,
    /// No switch or failover has moved applications to the destination.
    pub is_standby: bool,
}

impl MirrorWideFacts {
    /// Returns the outlook of records that nobody uses. `since_ms` is when their source topic was
    /// deleted, or when they were saved to a rescue topic.
    pub fn expiry(self, since_ms: i64) -> Outlook {
        match self.keep_time() {
            Ok(time) => Outlook::Expires(
                since_ms.saturating_add(time.as_millis().try_into().unwrap_or(i64::MAX)),
            ),
            Err(reason) => Outlook::Kept(reason),
        }
    }

    fn keep_time(self) -> Result<Duration, KeepReason> {
        let time = self.keep_deleted.ok_or(KeepReason::NoSetting)?;
        if !self.is_standby {
            return Err(KeepReason::NotStandby);
        }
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
    /// The checksums by which [`CopyFacts::first_offset_checksums`] recognises these offsets.
    pub fn checksums(&self) -> BTreeSet<i64> {
        self.consumer_offsets()
            .map(|(_, sum)| sum)
            .take(REMEMBERED_OFFSETS)
            .collect()
    }

    fn consumer_offsets(&self) -> impl Iterator<Item = (&Arc<str>, i64)> {
        self.offsets.iter().flat_map(|(group, offsets)| {
            offsets.iter().map(move |(partition, offset)| {
                let place = i64::from(checksum(&format!("{group} {partition}")));
                (group, (place << 31) ^ offset)
            })
        })
    }
}

/// The facts about one copy.
#[derive(Clone, Copy, Debug)]
pub struct CopyFacts<'f> {
    pub topic: &'f str,
    /// The facts that this copy shares with the mirror's other copies.
    pub surroundings: MirrorWideFacts,
    pub is_paused: bool,
    /// What reading the copy has found, including records that were not mirrored into it.
    pub contents: &'f Contents,
    pub consumers: &'f Consumers,
    /// Checksums of the consumer offsets that the copy had right after the deletion.
    pub first_offset_checksums: &'f BTreeSet<i64>,
    /// The retention that the deleted topic had; `None` if it was not recorded.
    pub retention: Option<&'f Retention>,
}

impl CopyFacts<'_> {
    /// Returns the outlook of the copy of a source topic that was deleted at `deleted_ms`.
    pub fn expiry(self, deleted_ms: i64) -> Outlook {
        match self.contents.own_records() {
            None => Outlook::Unknown,
            Some(0) => match self.check_unattended_removal() {
                Ok(()) => self.surroundings.expiry(deleted_ms),
                Err(reason) => Outlook::Kept(reason),
            },
            Some(_) => Outlook::Kept(KeepReason::OwnRecords),
        }
    }

    /// The outlook of the copy of a recreated topic that no operator has approved for removal.
    pub fn replacement(self) -> Outlook {
        if let Err(reason) = self.check_unattended_removal() {
            return Outlook::Kept(reason);
        }
        if !self.surroundings.rescues {
            return Outlook::Kept(KeepReason::NoRescue);
        }
        if self.contents.bytes > REPLACED_GIB << 30 {
            return Outlook::Kept(KeepReason::TooLarge);
        }
        if !self.contents.is_complete {
            return Outlook::Unknown;
        }
        self.sign_of_accident()
            .map_or(Outlook::Replacing, Outlook::Kept)
    }

    /// Fails with the reason if the copy must not be removed without an operator.
    fn check_unattended_removal(self) -> Result<(), KeepReason> {
        self.surroundings.keep_time()?;
        if self.is_paused {
            return Err(KeepReason::Paused);
        }
        if let Some(group) = &self.consumers.reader {
            return Err(KeepReason::Reader(Arc::clone(group)));
        }

        // Only a committed offset that is new since the deletion is a sign of use. A missing one is
        // not, because Kafka expires old offsets.
        let mut consumer_offsets = self.consumers.consumer_offsets();
        match consumer_offsets.find(|(_, sum)| !self.first_offset_checksums.contains(sum)) {
            Some((group, _)) => Err(KeepReason::NewCommittedOffset(Arc::clone(group))),
            None => Ok(()),
        }
    }

    /// Returns a reason to suspect that the source topic was deleted by mistake: a group has not
    /// read all of its records, or it was not known to have a retention limit.
    fn sign_of_accident(self) -> Option<KeepReason> {
        // Deleting an empty topic loses nothing. Internal topics of Kafka Streams are deleted on
        // purpose by `kafka-streams-application-reset.sh`, whatever records they have.
        let is_empty = self
            .contents
            .partitions
            .values()
            .all(|partition| partition.records_end == 0);
        if is_empty || application_of(self.topic) == Some(Application::Streams) {
            return None;
        }

        let has_unread_records = |offsets: &OffsetsByPartition| {
            self.contents.partitions.iter().any(|(index, partition)| {
                offsets.get(index).copied().unwrap_or(0) < partition.records_end
            })
        };
        let mut groups = self.consumers.offsets.iter();
        if let Some((group, _)) = groups.find(|(_, offsets)| has_unread_records(offsets)) {
            return Some(KeepReason::UnreadRecords(Arc::clone(group)));
        }

        let is_limited = self.retention.is_some_and(Retention::is_limited);
        (!is_limited).then_some(KeepReason::UnlimitedRetention)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topic::unmirrored::PartitionContents;

    const DELETED_MS: i64 = 5_000;

    /// A copy with ten records, which group `shop` has consumed.
    struct Case {
        topic: &'static str,
        surroundings: MirrorWideFacts,
        is_paused: bool,
        contents: Contents,
        consumers: Consumers,
        first_offset_checksums: BTreeSet<i64>,
        retention: Option<Retention>,
    }

    fn retention(milliseconds: &str) -> Retention {
        Retention(
            [
                ("retention.ms".into(), milliseconds.into()),
                ("retention.bytes".into(), "-1".into()),
            ]
            .into(),
        )
    }

    impl Case {
        fn after(change: fn(&mut Self)) -> Self {
            let partition = PartitionContents {
                read_end: 11,
                records_end: 10,
                own_from: None,
            };
            let mut case = Self {
                topic: "orders",
                surroundings: MirrorWideFacts {
                    keep_deleted: Some(Duration::from_secs(60)),
                    rescues: true,
                    survivor: Survivor::ById,
                    is_standby: true,
                },
                is_paused: false,
                contents: Contents {
                    partitions: [(0, partition)].into(),
                    bytes: 1 << 30,
                    is_complete: true,
                },
                consumers: Consumers::default(),
                first_offset_checksums: BTreeSet::new(),
                retention: Some(retention("1000")),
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
            self.first_offset_checksums = self.consumers.checksums();
        }

        fn add_own_record(&mut self) {
            self.contents.partitions.get_mut(&0).unwrap().own_from = Some(9);
        }

        fn facts(&self) -> CopyFacts<'_> {
            CopyFacts {
                topic: self.topic,
                surroundings: self.surroundings,
                is_paused: self.is_paused,
                contents: &self.contents,
                consumers: &self.consumers,
                first_offset_checksums: &self.first_offset_checksums,
                retention: self.retention.as_ref(),
            }
        }
    }

    type Change = fn(&mut Case);

    #[test]
    fn the_copy_of_a_deleted_topic_is_neither_expired_nor_replaced_if_it_may_be_needed() {
        let cases: [(Change, KeepReason); 6] = [
            (
                |case| case.surroundings.keep_deleted = None,
                KeepReason::NoSetting,
            ),
            (
                |case| case.surroundings.is_standby = false,
                KeepReason::NotStandby,
            ),
            (
                |case| case.surroundings.survivor = Survivor::ByName,
                KeepReason::NoProof,
            ),
            (|case| case.is_paused = true, KeepReason::Paused),
            (
                |case| case.consumers.reader = Some("audit".into()),
                KeepReason::Reader("audit".into()),
            ),
            (
                |case| case.commit(11),
                KeepReason::NewCommittedOffset("shop".into()),
            ),
        ];
        for (change, reason) in cases {
            let case = Case::after(change);
            assert_eq!(
                case.facts().expiry(DELETED_MS),
                Outlook::Kept(reason.clone())
            );
            assert_eq!(case.facts().replacement(), Outlook::Kept(reason));
        }
    }

    #[test]
    fn the_copy_of_a_deleted_topic_expires_only_if_a_full_read_finds_only_mirrored_records() {
        let cases: [(Change, Outlook); 4] = [
            (|_| {}, Outlook::Expires(65_000)),
            (
                |case| case.consumers.offsets.clear(),
                Outlook::Expires(65_000),
            ),
            (|case| case.contents.is_complete = false, Outlook::Unknown),
            (Case::add_own_record, Outlook::Kept(KeepReason::OwnRecords)),
        ];
        for (change, outlook) in cases {
            assert_eq!(Case::after(change).facts().expiry(DELETED_MS), outlook);
        }
    }

    #[test]
    fn replacing_the_copy_of_a_large_or_accidentally_deleted_topic_needs_an_operator() {
        let cases: [(Change, Outlook); 8] = [
            (|_| {}, Outlook::Replacing),
            (Case::add_own_record, Outlook::Replacing),
            (|case| case.contents.is_complete = false, Outlook::Unknown),
            (
                |case| case.contents.bytes += 1,
                Outlook::Kept(KeepReason::TooLarge),
            ),
            (
                |case| case.surroundings.rescues = false,
                Outlook::Kept(KeepReason::NoRescue),
            ),
            (
                |case| case.commit_before_deletion(9),
                Outlook::Kept(KeepReason::UnreadRecords("shop".into())),
            ),
            (
                |case| case.retention = Some(retention("-1")),
                Outlook::Kept(KeepReason::UnlimitedRetention),
            ),
            (
                |case| case.retention = None,
                Outlook::Kept(KeepReason::UnlimitedRetention),
            ),
        ];
        for (change, outlook) in cases {
            assert_eq!(Case::after(change).facts().replacement(), outlook);
        }
    }

    #[test]
    fn recreating_a_kafka_streams_internal_topic_is_never_treated_as_an_accident() {
        let case = Case::after(|case| {
            case.topic = "stats-counts-repartition";
            case.commit_before_deletion(3);
            case.retention = Some(retention("-1"));
        });
        assert_eq!(case.facts().replacement(), Outlook::Replacing);
    }
}
