//! A switch restores the configs that were overridden to hold a topic, and is aborted if the
//! destination would not accept that. This job repeats the validation in the background, so that
//! `status` can report the problem before anyone tries to switch. It changes no configs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::error_chain::chain;
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::status::JobName;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};

use super::context::Switcher;

const INTERVAL: Duration = Duration::from_secs(30);

/// The pause while the validation of a topic fails, so that `status` recovers soon after the cause
/// is fixed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// How many topics each round revalidates, oldest result first, because permissions and policies
/// can change.
const REPEATED_TOPICS: usize = 20;

/// The maximum number of topics in one round.
const TOPICS_AT_ONCE: usize = 500;

impl Switcher {
    /// Runs the background validation until the mirror shuts down.
    #[truemirror_host::boxed]
    pub async fn watch_final_configs(self) {
        let job = ConfigWatch {
            switcher: &self,
            results: BTreeMap::new(),
            next_repeat: Instant::now(),
        };
        repeat(self.context(), job).await;
    }
}

struct ConfigWatch<'s> {
    switcher: &'s Switcher,
    /// The latest result for each topic.
    results: BTreeMap<Arc<str>, Validation>,
    next_repeat: Instant,
}

struct Validation {
    at: Instant,
    /// The version of the topic's entry in the state topic at the time of the validation. That
    /// entry has the configs to restore, so a new version invalidates the result.
    state_epoch: i32,
    blocker: Option<ClusterDifference>,
}

impl Periodic for ConfigWatch<'_> {
    async fn round(&mut self) -> Pause {
        let MirrorContext { mirror, states, .. } = self.switcher.context();
        states.model().give_way_to_move(mirror).await;

        let epochs = self.held_topics();
        self.results
            .retain(|topic, result| epochs.get(topic) == Some(&result.state_epoch));

        let due = self.due_topics(&epochs);
        if !due.is_empty() {
            self.validate(due, &epochs).await;
        }

        let blockers: Vec<_> = self
            .results
            .values()
            .filter_map(|result| result.blocker.clone())
            .collect();
        let is_settled = blockers.is_empty() && self.results.len() == epochs.len();
        self.switcher
            .context()
            .jobs
            .validated_final_configs(blockers);

        if is_settled {
            Pause::UntilChange(RETRY_PAUSE, Some(self.next_repeat))
        } else {
            Pause::For(RETRY_PAUSE)
        }
    }
}

impl ConfigWatch<'_> {
    /// Returns the mirrored topics that have config overrides, each with the version of its entry
    /// in the state topic. Returns none unless this process coordinates the mirror.
    fn held_topics(&self) -> BTreeMap<Arc<str>, i32> {
        let context = self.switcher.context();
        if !context.states.coordinates(&context.mirror) {
            return BTreeMap::new();
        }

        context
            .pick(|record| (record.is_copied() && record.is_held()).then_some(record.state_epoch))
    }

    /// Returns the topics to validate in this round: the new and changed ones, those that failed
    /// the last time, and, once per `INTERVAL`, those with the oldest results.
    fn due_topics(&mut self, epochs: &BTreeMap<Arc<str>, i32>) -> Vec<Arc<str>> {
        let mut repeated = 0;
        if Instant::now() >= self.next_repeat {
            self.next_repeat = Instant::now() + INTERVAL;
            repeated = REPEATED_TOPICS;
        }

        let mut by_age: Vec<_> = self.results.iter().collect();
        by_age.sort_by_key(|(_, result)| result.at);
        let (blocked, accepted): (Vec<_>, Vec<_>) = by_age
            .into_iter()
            .partition(|(_, result)| result.blocker.is_some());
        let known = blocked
            .into_iter()
            .chain(accepted.into_iter().take(repeated));

        let new = epochs
            .keys()
            .filter(|topic| !self.results.contains_key(*topic));
        new.chain(known.map(|(topic, _)| topic))
            .take(TOPICS_AT_ONCE)
            .cloned()
            .collect()
    }

    async fn validate(&mut self, topics: Vec<Arc<str>>, epochs: &BTreeMap<Arc<str>, i32>) {
        let outcome = Box::pin(self.switcher.find_config_blockers(&topics)).await;

        for topic in topics {
            let difference = |detail| {
                ClusterDifference::named(
                    DifferenceKind::FinalConfigs,
                    Some(&topic),
                    JobName::Configs.name(),
                    detail,
                )
            };
            let blocker = match &outcome {
                Ok(blockers) => blockers
                    .get(&topic)
                    .map(|reason| difference(reason.clone()).with_known_cause()),
                // A controller election causes this error briefly, so it is reported only if it
                // persists.
                Err(error) => Some(difference(format!(
                    "{} does not validate config changes ({}); check that its controller is \
                     available",
                    self.switcher.destination_name(),
                    chain(&**error)
                ))),
            };

            if let Some(&state_epoch) = epochs.get(&topic) {
                self.results.insert(
                    topic,
                    Validation {
                        at: Instant::now(),
                        state_epoch,
                        blocker,
                    },
                );
            }
        }
    }
}
