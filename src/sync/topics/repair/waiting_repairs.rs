//! Schedules the passes of early rescues, and cancels one when the operator decides. `early_rescue`
//! reads and saves the records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::debug;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::types::TopicId;

use super::early_rescue::rescue_early;
use crate::topics::context::Context;
use crate::topics::events::{Effect, Effects, Event};
use crate::topics::table::TopicTable;

/// How often a pass checks whether an operator has decided, so that it can end. An approved repair
/// waits longer than this before it saves records itself, so the two do not overlap.
const DECISION_POLL: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, PartialEq, Eq)]
struct WaitingTopic {
    source_topic_id: TopicId,
    partitions: Vec<i32>,
}

/// Schedules the passes of one mirror. Only one pass runs at a time, so that its topics together
/// cannot exceed the mirror's size limit for early rescues.
#[derive(Debug)]
pub(crate) struct WaitingRepairs {
    refresh_interval: Duration,
    is_running: bool,
    /// The topics of the last pass.
    topics: BTreeMap<Arc<str>, WaitingTopic>,
    next_pass: Instant,
}

impl WaitingRepairs {
    pub(crate) fn new(refresh_interval: Duration) -> Self {
        Self {
            refresh_interval,
            is_running: false,
            topics: BTreeMap::new(),
            next_pass: Instant::now(),
        }
    }

    /// Starts a pass when a partition begins to wait for approval, and after each metadata refresh.
    /// Only the process that coordinates the mirror may call this.
    pub(crate) fn check(
        &mut self,
        context: &Arc<Context>,
        table: &TopicTable,
        effects: &mut Effects,
    ) {
        let settings = &context.settings;
        if self.is_running || !settings.rescue || settings.on_divergence == OnDivergence::Fail {
            return;
        }

        let waiting = context
            .states
            .model()
            .waiting_repairs(&context.mirror)
            .into_iter();
        let topics: BTreeMap<_, _> = waiting
            .filter_map(|(name, partitions)| {
                let source_topic_id = table.get(&name)?.entry().source_topic_id;
                Some((
                    name,
                    WaitingTopic {
                        source_topic_id,
                        partitions,
                    },
                ))
            })
            .collect();
        let is_due = topics != self.topics || Instant::now() >= self.next_pass;
        self.topics.clone_from(&topics);
        if topics.is_empty() || !is_due {
            return;
        }

        self.is_running = true;
        let context = Arc::clone(context);
        effects.push(Effect::run(async move {
            for (name, topic) in topics {
                Box::pin(rescue_until_decided(&context, &name, &topic)).await;
            }
            Event::RescuePassEnded
        }));
    }

    pub(crate) fn on_pass_ended(&mut self) {
        self.is_running = false;
        self.next_pass = Instant::now() + self.refresh_interval / 2;
    }
}

/// Runs the early rescue of one topic, and cancels it as soon as the repair no longer waits. That
/// is safe at any moment, because the topic that receives the records shows how far the rescue got.
async fn rescue_until_decided(context: &Context, name: &Arc<str>, topic: &WaitingTopic) {
    let is_waiting = || {
        let mut states = topic
            .partitions
            .iter()
            .filter_map(|index| context.partition(name, *index));
        context.coordinates()
            && context.record(name).is_none_or(|record| record.is_copied())
            && states.all(|value| value.is_repair_given_up())
    };
    let decided = async {
        while is_waiting() {
            sleep(DECISION_POLL).await;
        }
    };

    let outcome = tokio::select! {
        biased;
        () = decided => return,
        outcome = rescue_early(context, name, topic.source_topic_id, &topic.partitions) => outcome,
    };
    if let Err(error) = outcome {
        debug!(mirror = %context.mirror, topic = %name, error = error.text(), "early rescue postponed");
    }
}
