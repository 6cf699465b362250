//! Predicts what the `on_divergence` policy would do with a topic that exists on both clusters:
//! continue mirroring, fail, or remove records from the destination by recreating or truncating the
//! topic. For a removal it also counts the records and lists the blockers. It changes nothing.

use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::reasons::{DivergenceRemedy, recover_command};

use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_takeover::{Takeover, TakeoverError};
use truemirror_verify::{Ends, Surplus};

use super::amount::Amount;
use super::blocker::RepairBlocker;
use super::comparison::{TopicComparison, rescue_starts_of};
use super::needs::Extent;
use super::subject::Subject;
use super::unknown::Unknown;

/// What would happen next to a topic that is supposed to be mirrored.
#[derive(Clone, Debug)]
pub enum Preview {
    /// Mirroring continues. The message may contain a warning.
    Continues(String),
    /// The copy differs, and the policy is `fail`: a partition becomes FAILED with this reason, and
    /// no record is removed.
    Differs(String),
    /// A partition becomes FAILED with this reason, and no record is removed: either no policy can
    /// repair it, or `truncate` finds nothing to truncate.
    Fails(String),
    /// The logs differ, and the policy deletes or truncates the destination topic.
    Removes(Removal),
}

/// A deletion or a truncation.
#[derive(Clone, Debug)]
pub struct Removal {
    /// A description of the first difference between the logs.
    pub reason: String,
    /// For each partition, the tail of the log that is removed. Empty if the topic is deleted.
    pub cuts: Vec<(i32, Surplus)>,
    /// The partitions whose records would first be rescued, each with the first offset to read.
    pub rescue_starts: Vec<(i32, i64)>,
    pub amount: Amount,
    /// The steps that would fail. Nothing is removed while there are any.
    pub obstacles: Vec<RepairBlocker>,
}

/// What the policy does with the result of a comparison.
enum Decision {
    KeepRecords(Preview),
    Recreate { reason: String },
    Truncate { reason: String },
}

impl Decision {
    /// Records are removed only for a proven difference, and only if the policy says so.
    fn of(
        verdict: TopicComparison,
        policy: OnDivergence,
        recover: String,
    ) -> Result<Self, Unknown> {
        let preview = match verdict {
            TopicComparison::Same => {
                Preview::Continues("all of its records also exist on the active cluster".to_owned())
            }
            TopicComparison::AheadByControlRecord(message) => Preview::Continues(message),
            TopicComparison::Fails(message) => Preview::Fails(message),
            TopicComparison::Unknown(message) => return Err(Unknown::Comparison(message)),
            TopicComparison::Differs(reason) => match policy {
                OnDivergence::Fail => {
                    let remedy = DivergenceRemedy::Manual { recover };
                    Preview::Differs(format!("{reason}; {remedy}"))
                }
                OnDivergence::Recreate => return Ok(Self::Recreate { reason }),
                OnDivergence::Truncate => return Ok(Self::Truncate { reason }),
            },
        };
        Ok(Self::KeepRecords(preview))
    }
}

impl Subject<'_> {
    /// Compares the partitions that are not currently being mirrored, and counts the records that
    /// the policy would remove. A truncation needs `takeover`.
    #[truemirror_host::boxed]
    pub async fn preview(&self, takeover: Option<&Takeover>) -> Result<Preview, Unknown> {
        let is_copied = |index: &i32| {
            let state = self.state(*index).map(|value| value.state);
            matches!(
                state,
                Some(PartitionState::Mirroring | PartitionState::EpochFencing)
            )
        };
        let not_copied = self.common_partitions().filter(|index| !is_copied(index));
        let verdict = self.compare(not_copied.collect()).await;

        let recover = recover_command(&self.settings.mirror, self.name);
        let mut preview = match Decision::of(verdict, self.settings.on_divergence, recover)? {
            Decision::KeepRecords(preview) => preview,
            Decision::Recreate { reason } => self.preview_recreation(reason).await?,
            Decision::Truncate { reason } => self.preview_truncation(reason, takeover).await?,
        };

        if let Preview::Removes(removal) = &mut preview
            && self.settings.rescue
            && removal.amount.only_at_destination > 0
        {
            removal.obstacles.extend(self.rescue_blocker().await?);
        }
        Ok(preview)
    }

    /// Returns an upper bound for what a repair could remove, based only on the destination's
    /// offsets. It is the fallback for a topic that is so large that [`Self::preview`] times out,
    /// whose repair an operator could otherwise never approve.
    pub async fn upper_bound(&self) -> Result<Removal, Unknown> {
        let logs = self.ends(Side::Destination).await?;
        // Fail if the source does not respond. Otherwise the operator could not tell whether the
        // preview timed out because the topic is large or because the source is down.
        self.ends(Side::Source).await?;

        let whole_log = |log: &Ends| Surplus {
            from: log.log_start,
            end: log.high_watermark,
            records: log
                .high_watermark
                .saturating_sub(log.log_start)
                .try_into()
                .unwrap_or(0),
            own_from: log.log_start,
            is_cleaned: false,
        };
        let mut cuts: Vec<_> = logs
            .iter()
            .map(|(index, log)| (*index, whole_log(log)))
            .collect();
        let rescue_starts = rescue_starts_of(&cuts);
        let records = cuts
            .iter()
            .map(|(_, cut)| cut.records)
            .fold(0, u64::saturating_add);
        if self.settings.on_divergence != OnDivergence::Truncate {
            cuts.clear();
        }

        Ok(Removal {
            reason: "the comparison timed out, so these numbers are upper bounds; truemirror plan \
                     compares without a timeout"
                .to_owned(),
            cuts,
            rescue_starts,
            amount: Amount {
                records,
                is_exact: false,
                only_at_destination: records,
            },
            obstacles: Vec::new(),
        })
    }

    async fn preview_recreation(&self, reason: String) -> Result<Preview, Unknown> {
        let obstacles = self.obstacles(Extent::Topic).await?;
        let rescue_starts = self.rescue_starts().await?;
        let amount = self.amount(Extent::Topic, &rescue_starts).await?;

        Ok(Preview::Removes(Removal {
            reason,
            cuts: Vec::new(),
            rescue_starts,
            amount,
            obstacles,
        }))
    }

    async fn preview_truncation(
        &self,
        reason: String,
        takeover: Option<&Takeover>,
    ) -> Result<Preview, Unknown> {
        let cuts = self.surpluses(self.common_partitions().collect()).await?;
        if cuts.is_empty() {
            let message = format!("{reason}; no partition can be repaired by truncating it");
            return Ok(Preview::Fails(message));
        }

        let mut obstacles = self.obstacles(Extent::Ends(&cuts)).await?;
        obstacles.extend(self.takeover_blocker(takeover, &cuts).await);

        let rescue_starts = rescue_starts_of(&cuts);
        let amount = self.amount(Extent::Ends(&cuts), &rescue_starts).await?;

        Ok(Preview::Removes(Removal {
            reason,
            cuts,
            rescue_starts,
            amount,
            obstacles,
        }))
    }

    /// Returns the reason why truemirror could not join the destination as a broker to perform
    /// these truncations. A retriable error is not a blocker, because the truncation proceeds once
    /// the error clears.
    async fn takeover_blocker(
        &self,
        takeover: Option<&Takeover>,
        cuts: &[(i32, Surplus)],
    ) -> Option<RepairBlocker> {
        let takeover = takeover?;
        let uploads = takeover.check_uploads(&self.cuts(cuts)).await;
        let checked = match uploads {
            refused @ Err(TakeoverError::Refused(_)) => refused.map(drop),
            Ok(_) | Err(TakeoverError::Retriable(_) | TakeoverError::Busy(_)) => {
                takeover.check().await
            }
        };

        let Err(TakeoverError::Refused(message)) = checked else {
            return None;
        };
        Some(RepairBlocker::Fatal(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_removed_only_if_logs_differ_and_the_policy_allows_it() {
        let why = || "why".to_owned();
        let policies = [
            OnDivergence::Fail,
            OnDivergence::Recreate,
            OnDivergence::Truncate,
        ];
        let cases = [
            (TopicComparison::Same, ["continues"; 3]),
            (
                TopicComparison::AheadByControlRecord(why()),
                ["continues"; 3],
            ),
            (TopicComparison::Fails(why()), ["fails"; 3]),
            (TopicComparison::Unknown(why()), ["unknown"; 3]),
            (
                TopicComparison::Differs(why()),
                ["differs", "recreates", "truncates"],
            ),
        ];
        for (verdict, expected) in cases {
            let outcomes =
                policies.map(
                    |policy| match Decision::of(verdict.clone(), policy, why()) {
                        Ok(Decision::KeepRecords(Preview::Continues(_))) => "continues",
                        Ok(Decision::KeepRecords(Preview::Fails(_))) => "fails",
                        Ok(Decision::KeepRecords(Preview::Differs(_))) => "differs",
                        Ok(Decision::KeepRecords(preview)) => panic!("{preview:?}"),
                        Ok(Decision::Recreate { .. }) => "recreates",
                        Ok(Decision::Truncate { .. }) => "truncates",
                        Err(_) => "unknown",
                    },
                );
            assert_eq!(outcomes, expected, "{verdict:?}");
        }
    }
}
