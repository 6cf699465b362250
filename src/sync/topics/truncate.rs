//! Removes the records that only the destination has from a topic that differs from its source. Must not decide when: `domain::failback::recreate` does.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tracing::{info, warn};

use super::rescue::{Which, save_records};
use super::stage::Stage;
use super::step_error::{StepError, unavailable};
use crate::domain::state_topic::state::DesiredState;
use crate::domain::types::TopicId;
use crate::removal::{self, Extent, Subject, Unknown};
use crate::sync::rights::grant_all;
use crate::takeover::{Takeover, Trouble};
use crate::verify::Surplus;

/// Rounds until no partition has a surplus. The end of a log can have the end of an earlier transaction, which is then removed, too.
/// The cleaner can also remove records between a comparison and the cut.
const ROUNDS: usize = 8;

/// After a longer rescue, both logs are compared again before the cut.
const COMPARISON_HOLDS: Duration = Duration::from_secs(5);

/// The reason of a partition whose end was removed, until both logs are compared again.
pub(super) const REMOVED: &str = "truemirror has removed the records that only the destination topic had, and compares both logs again";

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

impl From<Unknown> for Obstacle {
    fn from(unknown: Unknown) -> Self {
        Self::Passing(unknown.into())
    }
}

/// Checks that truemirror may do every step after the removal of these records.
pub(super) async fn check_later_steps(
    subject: &Subject<'_>,
    extent: Extent<'_>,
) -> Result<(), Obstacle> {
    let obstacles = Box::pin(subject.obstacles(extent)).await?;
    let words: Vec<String> = obstacles
        .iter()
        .map(|one| one.in_words(grant_all))
        .collect();
    if words.is_empty() {
        Ok(())
    } else if obstacles
        .iter()
        .any(|one| matches!(one, removal::Obstacle::Lasting(_)))
    {
        Err(Obstacle::Lasting(words.join("; ")))
    } else {
        Err(StepError::Refused(words.join("; ")).into())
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

    /// Finds out whether truemirror can remove the end of logs, and whether this partition has an end to remove. Changes nothing.
    pub(super) async fn foresee_truncation(
        &self,
        subject: &Subject<'_>,
        partition: i32,
    ) -> Result<(), Obstacle> {
        self.takeover()?.check().await?;
        let found = subject.surpluses(vec![partition]).await?;
        if found.is_empty() {
            return Err(Obstacle::Lasting(format!(
                "partition {partition} has no end that only the destination has; set on_divergence = \"recreate\", then run truemirror \
                 recover"
            )));
        }
        self.check_cuts(subject, &found).await
    }

    /// Checks that the brokers can remove these ends, and that truemirror may copy on afterwards.
    async fn check_cuts(
        &self,
        subject: &Subject<'_>,
        found: &[(i32, Surplus)],
    ) -> Result<(), Obstacle> {
        check_later_steps(subject, Extent::Ends(found)).await?;
        self.takeover()?.check_uploads(&subject.cuts(found)).await?;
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
        subject: &Subject<'_>,
        found: &[(i32, Surplus)],
    ) -> Result<(), StepError> {
        let (mirror, topic) = (Arc::clone(&self.mirror), subject.name);
        let remembered = self.states.topic_here(mirror, Arc::clone(topic)).await;
        let remembered = remembered.map_err(unavailable)?.unwrap_or_default();
        let own: Vec<_> = found
            .iter()
            .map(|(index, surplus)| (*index, surplus.own_from))
            .collect();
        let (source, there) = (subject.at_source.topic_id, subject.at_destination);
        save_records(self, topic, source, there, &remembered, Which::From(&own)).await
    }

    /// Removes the end that only the destination has from each partition. No process may write to them.
    pub(super) async fn truncate(&self, subject: &Subject<'_>) -> Result<(), Obstacle> {
        let (takeover, topic) = (self.takeover()?, subject.name);
        takeover.heal(std::slice::from_ref(topic)).await?;
        let mut partitions: Vec<i32> = subject.common_partitions().collect();
        let mut saved = Vec::new();
        for round in 0..ROUNDS {
            let found = subject.surpluses(partitions).await?;
            let compared_at = Instant::now();
            partitions = found.iter().map(|(index, _)| *index).collect();
            let cuts = subject.cuts(&found);
            if cuts.is_empty() {
                // An earlier process has made the cuts. It may have died as a registered broker.
                if round == 0
                    && let Err(trouble) = takeover.cut(&[]).await
                {
                    warn!(%trouble, "truemirror may still be registered as a fenced broker");
                }
                info!(mirror = %self.mirror, %topic, "destination topic has no records that the source does not have");
                let (mirror, name) = (Arc::clone(&self.mirror), Arc::clone(topic));
                let closed = self.states.close_rescue(mirror, name).await;
                return Ok(closed.map_err(unavailable)?);
            }
            self.check_cuts(subject, &found).await?;
            if self.rescue && saved != found {
                self.save_ends(subject, &found).await?;
                saved.clone_from(&found);
                if compared_at.elapsed() > COMPARISON_HOLDS {
                    continue;
                }
            }
            let topic_id = subject.at_destination.topic_id;
            self.may_cut(topic, topic_id).await?;
            // Before the cut, so that its groups go back after a crash, too.
            let ends = cuts.iter().map(|cut| (cut.partition.partition, cut.from));
            let inherited =
                (self.states).inherit_commits(&self.mirror, Arc::clone(topic), ends.collect());
            inherited.await.map_err(unavailable)?;
            for (partition, surplus) in &found {
                warn!(
                    mirror = %self.mirror, %topic, partition, from_offset = surplus.from, end_offset = surplus.end,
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
