//! Removes the records that only the destination has from a topic that differs from its source. Must not decide when: `domain::recreate` does.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tracing::{info, warn};

use super::rescue::{Which, save_records};
use super::stage::{Stage, at_destination};
use super::step_error::{StepError, unavailable};
use crate::domain::align::Shared;
use crate::domain::state::DesiredState;
use crate::domain::types::{TopicId, TopicPartition};
use crate::takeover::{Cut, Takeover, Trouble};
use crate::verify::{BothTopics, Surplus, VerifyOptions};

/// Rounds until no partition has a surplus. The end of a log can have the end of an earlier transaction, which is then removed, too.
/// The cleaner can also remove records between a comparison and the cut.
const ROUNDS: usize = 8;

/// After a longer rescue, both logs are compared again before the cut.
const COMPARISON_HOLDS: Duration = Duration::from_secs(5);

/// The reason of a partition whose end was removed, until both logs are compared again.
pub(super) const REMOVED: &str = "truemirror has removed the records that only the destination topic had, and compares both logs again";

/// A topic that differs, and what is known of it.
#[derive(Clone, Debug)]
pub(super) struct Differing {
    pub(super) source_topic_id: TopicId,
    pub(super) destination_topic_id: TopicId,
    pub(super) partitions: i32,
    /// By partition: the records that both logs have from an earlier copy.
    pub(super) shared: Vec<Shared>,
}

impl Differing {
    fn cut(&self, partition: TopicPartition, surplus: &Surplus) -> Cut {
        Cut {
            partition,
            topic_id: self.destination_topic_id,
            from: surplus.from,
            end: surplus.end,
        }
    }
}

/// Why the topic stays as it is.
#[derive(Debug)]
pub(super) enum Obstacle {
    /// An operator must act.
    Lasting(String),
    /// The step is tried again.
    Passing(StepError),
}

impl From<StepError> for Obstacle {
    fn from(error: StepError) -> Self {
        Self::Passing(error)
    }
}

impl From<Trouble> for Obstacle {
    fn from(trouble: Trouble) -> Self {
        match trouble {
            Trouble::Passing(words) => Self::Passing(StepError::Waiting(words)),
            Trouble::Refused(words) => Self::Lasting(words),
        }
    }
}

impl Stage {
    fn takeover(&self) -> Result<&Takeover, Obstacle> {
        let missing =
            || Obstacle::Lasting("the table [destination.takeover] is missing".to_owned());
        self.takeover.as_ref().ok_or_else(missing)
    }

    /// The end of a partition that only the destination has.
    async fn surplus(
        &self,
        partition: &TopicPartition,
        differing: &Differing,
    ) -> Result<Option<Surplus>, Obstacle> {
        let (both, shared, options) = self.search(partition, differing);
        let surplus = Box::pin(both.surplus(partition, shared, options)).await;
        surplus.map_err(|reason| StepError::Waiting(reason.to_string()).into())
    }

    /// By partition: the first offset at which the destination can have a record that the source never had.
    pub(super) async fn own_offsets(
        &self,
        topic: &Arc<str>,
        differing: &Differing,
    ) -> Result<Vec<(i32, i64)>, StepError> {
        let mut offsets = Vec::new();
        for index in 0..differing.partitions {
            let partition = TopicPartition {
                topic: Arc::clone(topic),
                partition: index,
            };
            let (both, shared, options) = self.search(&partition, differing);
            let from = Box::pin(both.own_from(&partition, shared, options)).await;
            let from = from.map_err(|reason| StepError::Waiting(reason.to_string()))?;
            offsets.push((index, from));
        }
        Ok(offsets)
    }

    /// The arguments of a search for the first difference.
    fn search(
        &self,
        partition: &TopicPartition,
        differing: &Differing,
    ) -> (BothTopics<'_>, Shared, VerifyOptions) {
        let place = usize::try_from(partition.partition).ok();
        let shared = place.and_then(|place| differing.shared.get(place).copied());
        let both = BothTopics {
            source: &self.source,
            destination: &self.destination,
            source_id: differing.source_topic_id,
            destination_id: differing.destination_topic_id,
        };
        let options = VerifyOptions {
            request_timeout: self.request_timeout,
            ..VerifyOptions::default()
        };
        (both, shared.unwrap_or_default(), options)
    }

    /// Finds out whether truemirror can remove the end of logs, and whether this partition has an end to remove. Changes nothing.
    pub(super) async fn foresee_truncation(
        &self,
        topic: &Arc<str>,
        differing: &Differing,
        partition: i32,
    ) -> Result<(), Obstacle> {
        self.takeover()?.check().await?;
        let tp = TopicPartition {
            topic: Arc::clone(topic),
            partition,
        };
        let Some(surplus) = self.surplus(&tp, differing).await? else {
            return Err(Obstacle::Lasting(format!(
                "partition {partition} has no end that only the destination has"
            )));
        };
        let cut = differing.cut(tp, &surplus);
        self.takeover()?.check_uploads(&[cut]).await?;
        Ok(())
    }

    /// Asks the state topic whether the cut is still wanted. Only the mirror's coordinator gets an answer, and only under its lease.
    fn may_cut(
        &self,
        topic: &Arc<str>,
        topic_id: TopicId,
    ) -> BoxFuture<'static, Result<(), Trouble>> {
        let (states, mirror, name) = (
            self.states.clone(),
            Arc::clone(&self.mirror),
            Arc::clone(topic),
        );
        Box::pin(async move {
            let words = match states.topic_here(mirror, name).await {
                Ok(Some(found))
                    if found.desired == DesiredState::Mirroring
                        && found.recreating == Some(topic_id) =>
                {
                    return Ok(());
                }
                Ok(_) => {
                    "the topic was paused or stopped before its records were removed".to_owned()
                }
                Err(reason) => format!("this process may not remove records now: {reason}"),
            };
            Err(Trouble::Passing(words))
        })
    }

    /// Saves the records that are to be removed.
    async fn save_ends(
        &self,
        topic: &Arc<str>,
        differing: &Differing,
        offsets: &[(i32, i64)],
    ) -> Result<(), StepError> {
        let (mirror, name) = (Arc::clone(&self.mirror), Arc::clone(topic));
        let remembered = self.states.topic_here(mirror, name).await;
        let remembered = remembered.map_err(unavailable)?.unwrap_or_default();
        let there = at_destination(self, topic).await?;
        let there = there.filter(|there| there.topic_id == differing.destination_topic_id);
        let Some(there) = there else {
            return Err(StepError::Waiting(
                "the destination topic is another one".to_owned(),
            ));
        };
        let (source, which) = (differing.source_topic_id, Which::From(offsets));
        save_records(self, topic, source, &there, &remembered, which).await
    }

    /// Removes the end that only the destination has from each partition. No process may write to them.
    pub(super) async fn truncate(
        &self,
        topic: &Arc<str>,
        differing: &Differing,
    ) -> Result<(), Obstacle> {
        let takeover = self.takeover()?;
        takeover.heal(std::slice::from_ref(topic)).await?;
        let mut partitions: Vec<i32> = (0..differing.partitions).collect();
        let mut saved = Vec::new();
        for round in 0..ROUNDS {
            let mut found = Vec::new();
            for partition in std::mem::take(&mut partitions) {
                let tp = TopicPartition {
                    topic: Arc::clone(topic),
                    partition,
                };
                if let Some(surplus) = self.surplus(&tp, differing).await? {
                    partitions.push(partition);
                    found.push((tp, surplus));
                }
            }
            let compared_at = Instant::now();
            let cuts = found
                .iter()
                .map(|(tp, surplus)| differing.cut(tp.clone(), surplus));
            let cuts: Vec<Cut> = cuts.collect();
            if cuts.is_empty() {
                // An earlier process has made the cuts. It may have died as a registered broker.
                if round == 0
                    && let Err(trouble) = takeover.cut(&[]).await
                {
                    warn!(%trouble, "truemirror may still be registered as a fenced broker");
                }
                info!(mirror = %self.mirror, %topic, "destination topic has no records that the source does not have");
                return Ok(());
            }
            takeover.check_uploads(&cuts).await?;
            if self.rescue && saved != found {
                let own = found
                    .iter()
                    .map(|(tp, surplus)| (tp.partition, surplus.own_from));
                self.save_ends(topic, differing, &own.collect::<Vec<_>>())
                    .await?;
                saved.clone_from(&found);
                if compared_at.elapsed() > COMPARISON_HOLDS {
                    continue;
                }
            }
            let topic_id = differing.destination_topic_id;
            self.may_cut(topic, topic_id).await?;
            // Before the cut, so that its groups go back after a crash, too.
            let ends = cuts.iter().map(|cut| (cut.partition.partition, cut.from));
            let inherited =
                (self.states).inherit_commits(&self.mirror, Arc::clone(topic), ends.collect());
            inherited.await.map_err(unavailable)?;
            for (tp, surplus) in &found {
                warn!(
                    mirror = %self.mirror, %topic, partition = tp.partition, from_offset = surplus.from, end_offset = surplus.end,
                    records = surplus.records, cleaned = surplus.is_cleaned,
                    "truemirror removes the records that only the destination has"
                );
            }
            let permission = || self.may_cut(topic, topic_id);
            takeover.cut_if(&cuts, &permission).await?;
        }
        Err(Obstacle::Passing(StepError::Waiting(
            "the destination topic gets new records that the source does not have: stop the program that writes to it"
                .to_owned(),
        )))
    }
}
