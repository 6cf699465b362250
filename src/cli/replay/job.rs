//! One job of `truemirror replay`: sends the records of one rescue topic to the active cluster, and
//! shows the progress. The parent module selects the rescue topics.

use std::io::{self, Write};
use std::sync::Arc;

use indicatif::HumanCount;
use truemirror_config::{Config, Mirror};
use truemirror_domain::error_chain::chain;
use truemirror_domain::gate::Destruction;
use truemirror_rescue::replay::clusters::{Clusters, ClustersError, ListedRescueTopic, Unwritable};
use truemirror_rescue::replay::{
    ClusterTopic, Progress, Replay, ReplayError, ReplaySummary, Route,
};

use super::report::{Ending, Row, concurrent_write_line};
use crate::progress::{ProgressText, with_progress};

/// A selected rescue topic.
pub(super) struct Job<'c> {
    pub(super) config: &'c Config,
    pub(super) mirror: &'c Mirror,
    pub(super) rescue: ListedRescueTopic,
    /// The number of records that it had received when the command listed it.
    pub(super) records: i64,
    /// The other rescue topics of the same topic that had not been replayed when the command
    /// started.
    pub(super) unfinished_siblings: Vec<ClusterTopic>,
    /// The replay to run, or the outcome if it is skipped or impossible.
    pub(super) replay: Result<Replay, Ending>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Preview,
    Send,
}

/// Why a job ended before its rescue topic was fully replayed.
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

    pub(super) fn row(&self, ending: Ending, outcome: ReplaySummary) -> Row {
        let target = self.replay.as_ref().ok().map(|replay| &replay.route.target);
        Row {
            topic: Arc::clone(target.map_or(&self.rescue.topic, |target| &target.topic)),
            rescue: self.rescue.place.clone(),
            records: self.records,
            active: target.map(|target| Arc::clone(&target.site.name)),
            ending,
            outcome,
            unfinished_siblings: self.unfinished_siblings.clone(),
            deletion: None,
        }
    }

    /// Deletes the rescue topic, unless it has changed or a repair still needs it.
    pub(super) async fn delete(&self) -> Result<(), String> {
        let place = &self.rescue.place;
        let deleting = async {
            self.current_route().await?;
            let discard = Destruction::Discard {
                records: place.sum_of_ends().await?,
                confirmed_records: self.records,
            };
            let clearance = discard.clearance().ok_or(JobError::RescueTopicsChanged)?;
            Ok::<_, JobError>(place.delete(clearance).await?)
        };
        let deleted = Box::pin(deleting).await;
        deleted.map_err(|error| chain(&error).to_string())
    }

    async fn current_route(&self) -> Result<Route, JobError> {
        let clusters = Clusters::read(self.config, self.mirror).await?;
        let clusters = clusters.ok_or(JobError::RescueTopicsChanged)?;
        Ok(clusters.route(&self.rescue)?)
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

        // Print the keys that applications wrote while the replay was sending older values for
        // them. This cannot wait for the final report, which comes only after all jobs: the command
        // could be killed before then, and no later run finds these keys once the rescue topic is
        // marked as complete.
        for raced in &outcome.raced_keys {
            let line = concurrent_write_line(raced);
            writeln!(io::stderr(), "{}: {line}", replay.route.target.topic)
                .map_err(JobError::Output)?;
        }

        self.confirm(&replay.route).await?;
        prepared.complete(outcome).await?;
        Ok(Ending::Replayed)
    }

    /// Checks that the target cluster and the rescue topics are unchanged. A switch may have made
    /// the other cluster active. Unless ACLs deny writes on the old one, the replay would not
    /// notice.
    async fn confirm(&self, route: &Route) -> Result<(), JobError> {
        let current = self.current_route().await?;
        if !current.target.is_same(&route.target) {
            return Err(JobError::TargetChanged(Arc::clone(&route.target.site.name)));
        }

        let was_known =
            |place: &ClusterTopic| route.rescue_topics.iter().any(|old| old.is_same(place));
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
    let bar_text = format!(
        "{} records: {} read, {} done",
        HumanCount(progress.records()),
        HumanCount(progress.surveyed()),
        HumanCount(progress.handled())
    );
    ProgressText {
        done: progress.surveyed().saturating_add(progress.handled()),
        total: progress.records().saturating_mul(2),
        line: format!("{name}: {bar_text}"),
        bar_text,
    }
}
