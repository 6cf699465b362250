//! Finds out whether a destination topic differs from its source, which records `on_divergence`
//! removes then, and whether every later step is allowed. `plan`, `check`, dry runs and the
//! mirror's coordinator all use this module, so they agree. Must not change a cluster.

mod amount;
mod comparison;
mod control_records;
mod later_steps;
mod obstacle;
mod subject;

use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::with_command;
use truemirror_takeover::{Takeover, TakeoverError};
use truemirror_verify::Surplus;

pub use self::amount::Amount;
pub use self::comparison::Verdict;
pub use self::later_steps::{Extent, may_create};
pub use self::obstacle::{Obstacle, Resource};
pub use self::subject::{Settings, Subject, Unknown};

/// The next thing that happens to a topic whose desired state is MIRRORING.
#[derive(Clone, Debug)]
pub enum Preview {
    /// The copy goes on. The message can have a warning.
    Continues(String),
    /// A partition becomes FAILED with this reason, and no record is removed.
    Fails(String),
    Removes(Removal),
}

/// A deletion or a truncation.
#[derive(Clone, Debug)]
pub struct Removal {
    /// The first difference.
    pub reason: String,
    /// By partition, the end that is removed; empty if the topic is deleted.
    pub cuts: Vec<(i32, Surplus)>,
    pub amount: Amount,
    /// Nothing is removed while there are any.
    pub obstacles: Vec<Obstacle>,
}

impl Subject<'_> {
    /// Compares the partitions that are not being copied, and counts the records that the policy
    /// would remove.
    #[truemirror_host::boxed]
    pub async fn preview(&self, takeover: Option<&Takeover>) -> Result<Preview, Unknown> {
        let is_copied = |index: &i32| {
            let state = self.state(*index).map(|value| value.state);
            matches!(
                state,
                Some(PartitionState::Mirroring | PartitionState::EpochFencing)
            )
        };
        let resting = self.common_partitions().filter(|index| !is_copied(index));
        let reason = match self.compare(resting.collect()).await {
            Verdict::Same => {
                let message = "the source has all records of the destination";
                return Ok(Preview::Continues(message.to_owned()));
            }
            Verdict::BehindStop(message) => return Ok(Preview::Continues(message)),
            Verdict::Unknown(message) => return Err(Unknown(message)),
            Verdict::Fails(message) => return Ok(Preview::Fails(message)),
            Verdict::Differs(message) => message,
        };
        let (cuts, own, mut obstacles) = match self.settings.on_divergence {
            OnDivergence::Fail => {
                return Ok(Preview::Fails(format!(
                    "{reason}; {}",
                    OnDivergence::Fail.remedy()
                )));
            }
            OnDivergence::Recreate => {
                let obstacles = self.obstacles(Extent::Topic).await?;
                (Vec::new(), self.own_offsets().await?, obstacles)
            }
            OnDivergence::Truncate => {
                let cuts = self.surpluses(self.common_partitions().collect()).await?;
                if cuts.is_empty() {
                    let message =
                        format!("{reason}; no partition has an end that truemirror could remove");
                    return Ok(Preview::Fails(message));
                }
                let mut obstacles = self.obstacles(Extent::Ends(&cuts)).await?;
                obstacles.extend(self.takeover_obstacle(takeover, &cuts).await);
                let own = cuts
                    .iter()
                    .map(|(index, surplus)| (*index, surplus.own_from));
                let own: Vec<_> = own.collect();
                (cuts, own, obstacles)
            }
        };
        let amount = self.amount(&cuts, &own).await?;
        if self.settings.rescue && amount.only_at_destination > 0 {
            obstacles.extend(self.rescue_obstacle().await?);
        }
        Ok(Preview::Removes(Removal {
            reason,
            cuts,
            amount,
            obstacles,
        }))
    }

    /// Why truemirror could not make these cuts. Leaves out retriable errors: the cut follows then.
    async fn takeover_obstacle(
        &self,
        takeover: Option<&Takeover>,
        cuts: &[(i32, Surplus)],
    ) -> Option<Obstacle> {
        let takeover = takeover?;
        let checked = match takeover.check_uploads(&self.cuts(cuts)).await {
            refused @ Err(TakeoverError::Refused(_)) => refused.map(drop),
            Ok(_) | Err(TakeoverError::Passing(_)) => takeover.check().await,
        };
        let Err(TakeoverError::Refused(message)) = checked else {
            return None;
        };
        Some(Obstacle::Fatal(with_command(
            &message,
            &self.settings.mirror,
            self.name,
        )))
    }
}
