//! Compares both logs of a topic's partitions now. Must not compare in another way than the owner
//! of a partition does.

use futures::{StreamExt, stream};
use truemirror_domain::failback::history::behind_stop;
use truemirror_domain::failback::transactions::RecordedFailure;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_takeover::Cut;
use truemirror_verify::Surplus;
use truemirror_verify::alignment::Alignment;

use super::subject::Subject;
use super::unknown::Unknown;

/// Partitions that are compared at the same time.
const COMPARED_AT_ONCE: usize = 4;

/// The result of comparing a topic with its source. The variants are ordered from the best to the
/// worst, and a topic has the worst verdict of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Same,
    /// A partition is ahead only by the control record of a stop, so the copy can go on.
    BehindStop(String),
    /// A partition becomes FAILED under every policy.
    Fails(String),
    /// A log could not be read.
    Unknown(String),
    /// The logs of a partition differ. `on_divergence` decides what follows.
    Differs(String),
}

impl Subject<'_> {
    /// Compares these partitions in order, up to the first one that differs.
    pub async fn compare(&self, partitions: Vec<i32>) -> Verdict {
        let verdicts = stream::iter(partitions).map(|index| self.compare_partition(index));
        let mut verdicts = verdicts.buffered(COMPARED_AT_ONCE);

        let mut worst = Verdict::Same;
        while let Some(verdict) = verdicts.next().await {
            worst = worst.max(verdict);
            if matches!(worst, Verdict::Differs(_)) {
                break;
            }
        }
        worst
    }

    async fn compare_partition(&self, index: i32) -> Verdict {
        let settings = self.settings;
        let key = MirrorPartition::new(&settings.mirror, self.name, index);
        let state = self.state(index).cloned().unwrap_or_default();

        let policy = settings.on_divergence;
        let timeout = settings.request_timeout;
        let alignment = self
            .both_topics()
            .foresee(
                &key,
                &state,
                self.common_records,
                self.compaction,
                policy,
                timeout,
            )
            .await;

        let in_partition =
            |message: &dyn std::fmt::Display| format!("partition {index}: {message}");
        match alignment {
            Alignment::Equal(equal) => match equal.source_ends_at {
                Some(end) => Verdict::BehindStop(in_partition(&behind_stop(end))),
                None => Verdict::Same,
            },
            Alignment::Unavailable(message) => Verdict::Unknown(in_partition(&message)),
            Alignment::InUse { reason, .. } => Verdict::Differs(in_partition(&reason)),
            Alignment::Differs(failure) => {
                let recorded = RecordedFailure::of(&failure, policy);
                let message = in_partition(&recorded.reason.message());
                match recorded.diverged_at {
                    Some(_) => Verdict::Differs(message),
                    None => Verdict::Fails(message),
                }
            }
        }
    }

    /// By partition: the tail of its log that only the destination has. Leaves out partitions
    /// without such a tail.
    pub async fn surpluses(&self, partitions: Vec<i32>) -> Result<Vec<(i32, Surplus)>, Unknown> {
        let mut surpluses = Vec::new();
        for index in partitions {
            let logs = self.both_logs(index);
            let surplus = Box::pin(logs.surplus(self.earlier_copy(index))).await;
            if let Some(surplus) = surplus.map_err(Unknown::of)? {
                surpluses.push((index, surplus));
            }
        }
        Ok(surpluses)
    }

    /// By partition: the first offset at which the destination can have a record that the source
    /// never had. A rescue reads from there.
    pub async fn rescue_starts(&self) -> Result<Vec<(i32, i64)>, Unknown> {
        let mut offsets = Vec::new();
        for index in self.common_partitions() {
            let logs = self.both_logs(index);
            let offset = Box::pin(logs.own_from(self.earlier_copy(index))).await;
            offsets.push((index, offset.map_err(Unknown::of)?));
        }
        Ok(offsets)
    }

    /// The cuts that remove these tails.
    pub fn cuts(&self, surpluses: &[(i32, Surplus)]) -> Vec<Cut> {
        let cut = |(index, surplus): &(i32, Surplus)| Cut {
            partition: self.partition(*index),
            topic_id: self.topics.destination.topic_id,
            from: surplus.from,
            end: surplus.end,
        };
        surpluses.iter().map(cut).collect()
    }
}
