//! Runs the replay of one rescue topic, and shows its progress. Must not choose the rescue topics.

use std::io::{self, Write};
use std::sync::Arc;

use indicatif::HumanCount;
use truemirror_config::{Config, Mirror};
use truemirror_domain::error_chain::chain;
use truemirror_rescue::replay::clusters::{Clusters, ClustersError, RescueTopic, Unwritable};
use truemirror_rescue::replay::{Place, Progress, Replay, ReplayError, ReplaySummary, Route};

use super::report::{Ending, raced_line};
use crate::progress::{ProgressText, with_progress};

/// A selected rescue topic.
pub(super) struct Job<'c> {
    pub(super) config: &'c Config,
    pub(super) mirror: &'c Mirror,
    pub(super) rescue: RescueTopic,
    /// The siblings that wait for their replay when the command begins.
    pub(super) unfinished_siblings: Vec<Place>,
    /// The replay, or why there is none.
    pub(super) replay: Result<Replay, Ending>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Preview,
    Send,
}

/// Why a job ends before its rescue topic is complete.
#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error(transparent)]
    Replay(#[from] ReplayError),
    #[error(transparent)]
    Clusters(#[from] ClustersError),
    #[error(transparent)]
    Unwritable(#[from] Unwritable),
    #[error(
        "the topic is no longer active on {0}; run the command again. Records that were sent there \
         but not mirrored will be saved to a new rescue topic"
    )]
    TargetChanged(Arc<str>),
    #[error("the topic's rescue topics changed during the replay; run the command again")]
    RescueTopicsChanged,
    #[error("cannot list the keys that were written concurrently; run the command again")]
    Output(#[source] io::Error),
}

impl Job<'_> {
    pub(super) async fn run(&self, mode: Mode, outcome: &mut ReplaySummary) -> Ending {
        let replay = match &self.replay {
            Ok(replay) => replay,
            Err(ending) => return ending.clone(),
        };

        let ending = match mode {
            Mode::Preview => self.preview(replay, outcome).await,
            Mode::Send => self.send(replay, outcome).await,
        };
        ending.unwrap_or_else(|error| Ending::Failed(chain(&error).to_string()))
    }

    async fn preview(
        &self,
        replay: &Replay,
        outcome: &mut ReplaySummary,
    ) -> Result<Ending, JobError> {
        let progress = Progress::default();
        self.show(&progress, replay.preview(outcome, &progress))
            .await?;
        Ok(Ending::WouldReplay)
    }

    async fn send(&self, replay: &Replay, outcome: &mut ReplaySummary) -> Result<Ending, JobError> {
        let progress = Progress::default();
        let preparing = replay.prepare(outcome, &progress);
        let mut prepared = self.show(&progress, preparing).await?;

        self.confirm(&replay.route).await?;
        self.show(&progress, prepared.send(outcome, &progress))
            .await?;

        // The result comes after all jobs, and a kill can prevent it. No later call would find the
        // keys of a complete rescue topic.
        for raced in &outcome.raced_keys {
            let line = raced_line(raced);
            writeln!(io::stderr(), "{}: {line}", replay.route.target.topic)
                .map_err(JobError::Output)?;
        }

        self.confirm(&replay.route).await?;
        prepared.complete(outcome).await?;
        Ok(Ending::Replayed)
    }

    /// Reads both clusters again, because a switch without a fence does not stop a replay.
    async fn confirm(&self, route: &Route) -> Result<(), JobError> {
        let clusters = Clusters::read(self.config, self.mirror).await?;
        let clusters = clusters.ok_or(JobError::RescueTopicsChanged)?;
        let current = clusters.route(&self.rescue)?;
        if !current.target.is_same(&route.target) {
            return Err(JobError::TargetChanged(Arc::clone(&route.target.site.name)));
        }

        let was_known = |place: &Place| route.rescue_topics.iter().any(|old| old.is_same(place));
        if !current.rescue_topics.iter().all(was_known) {
            return Err(JobError::RescueTopicsChanged);
        }
        Ok(())
    }

    async fn show<T>(&self, progress: &Progress, work: impl Future<Output = T>) -> T {
        let name = &self.rescue.place.topic;
        with_progress(name, || progress_text(name, progress), work).await
    }
}

fn progress_text(name: &str, progress: &Progress) -> ProgressText {
    let beside_bar = format!(
        "{} records: {} read, {} done",
        HumanCount(progress.records()),
        HumanCount(progress.surveyed()),
        HumanCount(progress.handled())
    );
    ProgressText {
        done: progress.surveyed().saturating_add(progress.handled()),
        total: progress.records().saturating_mul(2),
        line: format!("{name}: {beside_bar}"),
        beside_bar,
    }
}
