//! Compares the source and destination logs of a topic before a repair. It finds out whether the
//! logs have diverged, and the surplus of each log. It also finds the offset from which records
//! must first be rescued. It uses the same comparison as the owner of a partition, so that the two
//! always agree.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use truemirror_domain::failback::history::behind_stop;
use truemirror_domain::failback::recreate::divergence;
use truemirror_domain::failback::transactions::RecordedFailure;
use truemirror_domain::gate::Destruction;
use truemirror_domain::reasons::recover_command;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};
use truemirror_takeover::Truncation;
use truemirror_verify::alignment::Alignment;
use truemirror_verify::{PARTITIONS_AT_ONCE, Surplus};

use super::subject::Subject;
use super::unknown::Unknown;

/// The result of comparing a topic with its source. The variants are ordered from the best to the
/// worst, and a topic has the worst result of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicComparison {
    Same,
    /// A partition is ahead only by a control record that truemirror wrote when it stopped
    /// mirroring, so mirroring can continue.
    AheadByControlRecord(String),
    /// A partition becomes FAILED, whatever `on_divergence` says.
    Fails(String),
    /// A log could not be read.
    Unknown(String),
    /// The logs of a partition differ. `on_divergence` decides what follows.
    Differs(String),
}

/// Returns, for each partition, the offset from which a rescue reads before its surplus is removed.
pub fn rescue_starts_of(surpluses: &[(i32, Surplus)]) -> Vec<(i32, i64)> {
    let starts = surpluses
        .iter()
        .map(|(index, tail)| (*index, tail.own_from));
    starts.collect()
}

impl Subject<'_> {
    /// Compares these partitions in order, up to the first one that differs.
    pub async fn compare(&self, partitions: Vec<i32>) -> TopicComparison {
        let verdicts = stream::iter(partitions).map(|index| self.compare_partition(index));
        let mut verdicts = verdicts.buffered(PARTITIONS_AT_ONCE);

        let mut worst = TopicComparison::Same;
        while let Some(verdict) = verdicts.next().await {
            worst = worst.max(verdict);
            if matches!(worst, TopicComparison::Differs(_)) {
                break;
            }
        }
        worst
    }

    /// The partitions that differ between source and destination.
    pub async fn unequal_partitions(&self, partitions: Vec<i32>) -> Result<Vec<i32>, Unknown> {
        let comparisons = stream::iter(partitions).map(|index| async move {
            let is_equal = self.is_equal(index).await?;
            Ok::<_, Unknown>((!is_equal).then_some(index))
        });
        let unequal = comparisons.buffered(PARTITIONS_AT_ONCE);
        let unequal: Vec<_> = unequal.try_collect().await?;
        Ok(unequal.into_iter().flatten().collect())
    }

    /// A failed read is not a difference: the repair must try again, and not ask an operator to
    /// approve the removal of records that the source had too.
    async fn is_equal(&self, index: i32) -> Result<bool, Unknown> {
        match Box::pin(self.compare_partition(index)).await {
            TopicComparison::Unknown(message) => Err(Unknown::Comparison(message)),
            comparison => Ok(comparison == TopicComparison::Same),
        }
    }

    async fn compare_partition(&self, index: i32) -> TopicComparison {
        let settings = self.settings;
        let key = MirrorPartition::new(&settings.mirror, self.name, index);
        let state = self.state(index).cloned().unwrap_or_default();

        let policy = settings.on_divergence;
        let timeout = settings.request_timeout;
        let alignment = self
            .both_topics()
            .preview_alignment(
                &key,
                &state,
                &self.recorded.common_records,
                &self.recorded.compaction,
                policy,
                timeout,
            )
            .await;

        let in_partition =
            |message: &dyn std::fmt::Display| format!("partition {index}: {message}");
        match alignment {
            Alignment::Equal(equal) => match equal.source_ends_at {
                Some(end) => TopicComparison::AheadByControlRecord(in_partition(&behind_stop(end))),
                None => TopicComparison::Same,
            },
            Alignment::Unavailable(message) => TopicComparison::Unknown(in_partition(&message)),
            Alignment::InUse { reason, .. } => TopicComparison::Differs(in_partition(&reason)),
            Alignment::Misplaced(offsets) => TopicComparison::Differs(in_partition(&format!(
                "records were appended at the wrong position at {offsets}"
            ))),
            Alignment::Differs(failure) => {
                let recover = recover_command(&self.settings.mirror, self.name);
                let recorded = RecordedFailure::of(&failure, policy, &recover);
                let message = in_partition(&recorded.reason.message());
                match recorded.diverged_at {
                    Some(_) => TopicComparison::Differs(message),
                    None => TopicComparison::Fails(message),
                }
            }
        }
    }

    /// Returns, for each partition, the tail of its log that only the destination has. Partitions
    /// without such a tail are left out.
    pub async fn surpluses(&self, partitions: Vec<i32>) -> Result<Vec<(i32, Surplus)>, Unknown> {
        let own_beginnings = &self.own_beginnings().await?;

        let searches = stream::iter(partitions).map(|index| async move {
            let logs = self.both_logs(index);
            let surplus = Box::pin(logs.surplus(self.earlier_copy(index))).await;
            let Some(mut surplus) = surplus.map_err(Unknown::of)? else {
                return Ok::<_, Unknown>(None);
            };

            // The surplus starts below the source's log start offset. After the truncation,
            // truemirror fills the offsets up to there with placeholder records, and then removes
            // them with DeleteRecords. That also deletes all earlier records, so the rescue must
            // include them.
            if let Some(own) = own_beginnings.get(&index)
                && surplus.from < own.end
            {
                surplus.own_from = surplus.own_from.min(own.start);
            }
            Ok(Some((index, surplus)))
        });
        let surpluses: Vec<_> = searches.buffered(PARTITIONS_AT_ONCE).try_collect().await?;
        Ok(surpluses.into_iter().flatten().collect())
    }

    /// Returns, for each partition, the first offset at which the destination can have a record
    /// that the source never had. A rescue reads from there.
    pub async fn rescue_starts(&self) -> Result<Vec<(i32, i64)>, Unknown> {
        self.rescue_starts_in(self.common_partitions().collect())
            .await
    }

    /// Like [`Self::rescue_starts`], for some partitions.
    pub async fn rescue_starts_in(&self, partitions: Vec<i32>) -> Result<Vec<(i32, i64)>, Unknown> {
        let own_beginnings = &self.own_beginnings().await?;

        // These end offsets are read first, so that each later comparison covers all records before
        // them.
        let mut mirrored = partitions.clone();
        mirrored.retain(|index| self.was_mirroring(*index));
        let mirrored_ends = &self.ends_of(Side::Destination, mirrored).await?;

        let starts = stream::iter(partitions).map(|index| async move {
            if let Some(own) = own_beginnings.get(&index) {
                return Ok((index, own.start));
            }
            let logs = self.both_logs(index);
            let offset = Box::pin(logs.own_from(self.earlier_copy(index))).await;
            let offset = offset.map_err(Unknown::of)?;

            // A repair halts mirroring for all partitions of its topic, including healthy ones. If
            // the source then compacts the last mirrored records of a healthy partition, only the
            // destination has them. They need neither a rescue nor an operator's approval: a halted
            // partition compares as equal only if the source has a newer value for each of their
            // keys.
            if let Some(ends) = mirrored_ends.get(&index)
                && offset < ends.high_watermark
                && self.is_equal(index).await?
            {
                return Ok((index, ends.high_watermark));
            }
            Ok((index, offset))
        });
        starts.buffered(PARTITIONS_AT_ONCE).try_collect().await
    }

    /// True if the partition has been mirrored since the mirroring direction last changed, and no
    /// difference was found in it.
    fn was_mirroring(&self, index: i32) -> bool {
        let topic_id = self.topics.destination.topic_id;
        let has_no_difference = |state: &PartitionValue| {
            divergence(state).is_none_or(|divergence| !divergence.differs_in(topic_id))
        };
        self.earlier_copy(index).running().is_some()
            && self.state(index).is_some_and(has_no_difference)
    }

    /// Returns, for each partition, the offsets at the start of the destination's log that lie
    /// below the source's log start offset. If the source deleted these records while it was the
    /// active cluster, the destination may drop them too, and the partition is left out.
    async fn own_beginnings(&self) -> Result<BTreeMap<i32, Range<i64>>, Unknown> {
        let mut beginnings = BTreeMap::new();
        if self
            .recorded
            .source_began_at
            .values()
            .all(|offset| *offset == 0)
        {
            return Ok(beginnings);
        }

        let copies = self.ends(Side::Destination).await?;
        let originals = self.ends(Side::Source).await?;
        for (index, began_at) in &self.recorded.source_began_at {
            let Some((copy, original)) = copies.get(index).zip(originals.get(index)) else {
                continue;
            };
            let trim = Destruction::LogStart {
                source_start: original.log_start,
                kept_below: *began_at,
            };
            if copy.log_start < original.log_start && trim.clearance().is_none() {
                beginnings.insert(*index, copy.log_start..original.log_start);
            }
        }
        Ok(beginnings)
    }

    /// Converts the surpluses into the truncations that remove them.
    pub fn cuts(&self, surpluses: &[(i32, Surplus)]) -> Vec<Truncation> {
        let cut = |(index, surplus): &(i32, Surplus)| Truncation {
            partition: self.partition(*index),
            topic_id: self.topics.destination.topic_id,
            from: surplus.from,
            end: surplus.end,
        };
        surpluses.iter().map(cut).collect()
    }
}
