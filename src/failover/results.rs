//! Records the result of each failover: at which offsets its partitions stopped, and how many
//! records were left on the source. The job runs in the mirror's coordinator. It collects reports
//! from the owners of the partitions, and `left_records` counts the rest. A failover never waits
//! for this job, and `domain::failover::result` interprets the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;
use truemirror_domain::failover::loss::Loss;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::state_topic::failover::{
    Ending, FailoverNote, FailoverResult, SourceAtEnd, StoppedPartition,
};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_readiness::LossReport;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};

use crate::left_records::{LeftRecords, RESPONSE_TIMEOUT, Stopped};

/// The least time between two rounds.
const SPACING: Duration = Duration::from_millis(50);

/// The pause before retrying a result that could not be recorded.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How many metadata requests to try if the source was responding during the stop.
const LISTING_ATTEMPTS: usize = 3;

/// A callback that collects the owners' reports from all processes.
pub type Observe = Arc<dyn Fn() -> BoxFuture<'static, Observations> + Send + Sync>;

/// Runs the job until the mirror shuts down.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, observe: Observe) {
    let job = ResultJob {
        context: context.clone(),
        observe,
    };
    repeat(&context, job).await;
}

struct ResultJob {
    context: MirrorContext,
    observe: Observe,
}

impl Periodic for ResultJob {
    async fn round(&mut self) -> Pause {
        let stops = self.ended_failovers();
        if stops.is_empty() {
            return Pause::UntilChange(SPACING, None);
        }

        let results = Box::pin(self.results(&stops)).await;
        let MirrorContext { mirror, states, .. } = &self.context;
        let loss: Loss = results.values().map(FailoverResult::loss).sum();
        let recording = states.decide(mirror, move |draft, mirror| {
            for (topic, result) in results {
                draft.record_failover_result(mirror, &topic, result);
            }
        });
        if recording.await.is_err() {
            return Pause::For(RETRY_PAUSE);
        }

        info!(
            site = self.context.destination.name(),
            %mirror,
            topics = stops.len(),
            left_behind = LossReport::from(loss).text,
            "mirroring has stopped for a switch or failover"
        );
        Pause::UntilChange(SPACING, None)
    }
}

impl ResultJob {
    /// Returns the stops that have no result yet, and whose partitions are all STOPPED. Returns
    /// none unless this process coordinates the mirror.
    fn ended_failovers(&self) -> BTreeMap<Arc<str>, FailoverNote> {
        let MirrorContext {
            mirror,
            states,
            destination,
            ..
        } = &self.context;
        let model = states.model();
        if !states.coordinates(mirror) || !model.is_loaded() {
            return BTreeMap::new();
        }

        let mut stops = model.running_failovers(mirror);
        if stops.is_empty() {
            return stops;
        }

        let leaders = destination.leaders();
        let unstopped = model.pick_partitions(mirror, |value| {
            (value.state != PartitionState::Stopped).then_some(())
        });
        for MirrorPartition { partition, .. } in unstopped.keys() {
            // Ignore partitions that the destination does not have. Their states may be left over
            // from an earlier topic with the same name and more partitions.
            let is_left_over = leaders.partition(partition).is_none()
                && model
                    .topic(mirror, &partition.topic)
                    .is_none_or(|record| !record.is_unfinished());
            if !is_left_over {
                stops.remove(&partition.topic);
            }
        }
        for topic in model.pick_topics(mirror, |record| record.stop_adds).keys() {
            stops.remove(topic);
        }
        stops
    }

    async fn results(
        &self,
        stops: &BTreeMap<Arc<str>, FailoverNote>,
    ) -> BTreeMap<Arc<str>, FailoverResult> {
        let mut stopped = self.collect_reports(stops).await;

        let asked_at = Instant::now();
        let mut listing = None;
        if self.may_source_respond(stops, &stopped) {
            listing = self.list_source(stops).await;
        }
        if let Some(listing) = &listing {
            // An owner that stops without mirroring the last records asks the source for its end
            // offset, but does not wait for the response. Its first report can therefore lack that
            // offset, so collect the reports again for a short while.
            let deadline = Instant::now() + RESPONSE_TIMEOUT;
            while stopped.values().any(awaits_source_end) && Instant::now() < deadline {
                sleep(2 * SPACING).await;
                stopped = self.collect_reports(stops).await;
            }
            let left = LeftRecords {
                context: &self.context,
            };
            Box::pin(left.count_at_source(stops, listing, &mut stopped)).await;
        } else {
            self.add_last_listed(stops, &mut stopped);
        }

        let since_last_sign = self.context.source_contact.view().since_last_answer;
        let source = match (listing, since_last_sign) {
            (Some(_), _) => SourceAtEnd::Listed,
            (None, Some(since)) if since < asked_at.elapsed() => SourceAtEnd::Blocked,
            (None, _) => SourceAtEnd::Unreachable,
        };
        let empty = FailoverResult {
            source,
            refresh_interval: self.context.refresh_interval,
            ..FailoverResult::default()
        };
        let topics = stops.keys().map(|topic| (Arc::clone(topic), empty.clone()));
        let mut results: BTreeMap<_, _> = topics.collect();
        for (name, partition) in stopped {
            if let Some(result) = results.get_mut(&name.topic) {
                result.partitions.insert(name.partition, partition);
            }
        }
        results
    }

    /// The STOPPED partitions of these topics, as their owners report them.
    async fn collect_reports(&self, stops: &BTreeMap<Arc<str>, FailoverNote>) -> Stopped {
        let observations = (self.observe)().await;

        let mirror = &self.context.mirror;
        let model = self.context.states.model();

        let mut stopped = Stopped::new();
        for key in model.stopped_partitions(mirror) {
            let Some(stop) = stops.get(&key.partition.topic) else {
                continue;
            };

            let copied_end = || model.history(&key).map_or(0, |turn| turn.copied_end);
            let partition = match observations.get(&key.partition).and_then(|seen| seen.stop) {
                // The mirror had not begun to copy this topic, so any report belongs to an earlier
                // stop.
                _ if stop.is_uncopied => StoppedPartition::at(copied_end(), Ending::Uncopied),
                Some(reported) => reported,
                None => StoppedPartition::at(copied_end(), Ending::Unreported),
            };
            stopped.insert(key.partition, partition);
        }
        stopped
    }

    /// Returns false if the source is down, and has not responded during the stop. It is then not
    /// queried, so that the result of a failover is not delayed by another timeout.
    fn may_source_respond(
        &self,
        stops: &BTreeMap<Arc<str>, FailoverNote>,
        stopped: &Stopped,
    ) -> bool {
        let mut partitions = stopped.values();

        !self.context.source_contact.is_down()
            || stops.values().any(|stop| stop.source_has_answered)
            || partitions.any(|partition| partition.source_end_offset.is_some())
    }

    async fn list_source(&self, stops: &BTreeMap<Arc<str>, FailoverNote>) -> Option<Arc<Metadata>> {
        let topics = Topics::Named(stops.keys().cloned().collect());

        // If the source responded during the stop, one lost request must not make it look dead.
        let has_answered = |stop: &FailoverNote| stop.source_has_answered && !stop.is_abandoned;
        let attempts = if stops.values().any(has_answered) {
            LISTING_ATTEMPTS
        } else {
            1
        };
        for _ in 0..attempts {
            let listing = self.context.source.refresh(topics.clone());
            if let Ok(Ok(listing)) = timeout(RESPONSE_TIMEOUT, listing).await {
                return Some(listing);
            }
            sleep(SPACING).await;
        }
        None
    }

    /// Adds the partitions that were in the source's last known metadata, but were never mirrored.
    fn add_last_listed(&self, stops: &BTreeMap<Arc<str>, FailoverNote>, stopped: &mut Stopped) {
        let last_listed = self.context.source.leaders();
        let topics = last_listed.topics.iter();
        for (topic, listed) in topics.filter(|(topic, _)| stops.contains_key(*topic)) {
            for index in listed.partitions.keys() {
                let without_copy = StoppedPartition::at(0, Ending::SourceUnresponsive);
                let name = TopicPartition::of(topic, *index);
                stopped.entry(name).or_insert(without_copy);
            }
        }
    }
}

fn awaits_source_end(partition: &StoppedPartition) -> bool {
    matches!(partition.ending, Ending::Halted | Ending::GivenUp)
        && partition.source_end_offset.is_none()
}
