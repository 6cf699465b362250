//! Asks about the destination's logs, and compares both logs, a few partitions at a time. Must not decide what the results mean.

use futures::FutureExt;
use tokio::time::Instant;
use tracing::debug;

use super::partition::{Partition, PartitionKey};
use super::source_leader::FetcherKey;
use super::{COMPARED_AT_ONCE, Event, Mirror};
use crate::domain::append::{Comparison, producer_id};
use crate::domain::partition::{Incomparable, State};
use crate::domain::types::LeaderEpoch;
use crate::verify::alignment;

/// The comparison with an empty copy reads no records, so more of them can share a round trip.
const EMPTY_AT_ONCE: usize = 16;

/// The reason of a partition whose topic is [outdated](crate::domain::topics::desired::TopicSet::outdated).
const NOT_LISTED: &str = "both clusters have not listed the topic since its start";

impl Mirror {
    pub(super) fn send_reads(&mut self) {
        for question in self
            .reads
            .ask(&self.parts.destination, self.parts.request_timeout)
        {
            self.asked.push(question);
        }
    }

    pub(super) fn compare_next(&mut self) {
        let mut due = Vec::new();
        for (pair, comparisons) in &mut self.to_compare {
            let at_once = |end| {
                if end == 0 {
                    EMPTY_AT_ONCE
                } else {
                    COMPARED_AT_ONCE
                }
            };
            while let Some((key, generation, end)) = comparisons
                .waiting
                .pop_front_if(|(_, _, end)| comparisons.running < at_once(*end))
            {
                let partition = self.partitions.get(&key);
                if let Some(partition) = partition.filter(|p| p.generation == generation) {
                    comparisons.running = comparisons.running.saturating_add(1);
                    due.push((*pair, key, partition, end));
                }
            }
        }
        for (pair, key, partition, end) in due {
            let (question, generation) = (self.question(partition, end), partition.generation);
            let waits = self.topics.outdated.contains(&partition.name.topic) && !question.stops;
            self.asked.push(
                async move {
                    let alignment = match waits {
                        true => alignment::Alignment::Unavailable(NOT_LISTED.to_owned()),
                        false => Box::pin(alignment::align(question)).await,
                    };
                    Event::Aligned {
                        pair,
                        key,
                        generation,
                        alignment,
                    }
                }
                .boxed(),
            );
        }
    }

    /// The comparison of a partition whose destination ends at `end`.
    fn question(&self, partition: &Partition, end: i64) -> alignment::Question {
        let shared = self.shared(partition);
        alignment::Question {
            source: self.parts.source.clone(),
            destination: self.parts.destination.clone(),
            partition: partition.name.clone(),
            source_topic_id: partition.source_topic_id,
            destination_topic_id: partition.destination_topic_id,
            ours: (0..=partition.recorded.value.producer_generation)
                .map(|generation| producer_id(&self.name, &partition.name, generation))
                .collect(),
            destination_log_end_offset: end,
            mirrored_before: !partition.is_new(),
            shared,
            stopped_ends: self.stopped_ends(partition, shared.stopped_end() == Some(end)),
            stops: partition.life.stop().is_some(),
            timeout: self.parts.request_timeout,
        }
    }

    pub(super) fn aligned(
        &mut self,
        pair: FetcherKey,
        key: PartitionKey,
        generation: u64,
        alignment: alignment::Alignment,
    ) {
        if let Some(comparisons) = self.to_compare.get_mut(&pair) {
            comparisons.running = comparisons.running.saturating_sub(1);
            if comparisons.running == 0 && comparisons.waiting.is_empty() {
                self.to_compare.remove(&pair);
            }
        }
        let partition = self.partitions.get(&key);
        let partition = partition.filter(|p| p.generation == generation);
        let shared = partition.map(|partition| self.shared(partition));
        let Some((shared, partition)) = shared.zip(self.partitions.get_mut(&key)) else {
            return;
        };
        let known = partition.life.incomparable();
        let mut differs_since = known.and_then(|known| known.differs_since);
        let compared = match alignment {
            alignment::Alignment::Equal(agreed) => {
                // The source's leader does not know the epoch, but both logs have the same records. Without an epoch, the next fetch
                // does not fail on it.
                partition.queue.cursor_epoch = match partition.queue.reading.has_unknown_epoch() {
                    true => LeaderEpoch::NONE,
                    false => agreed.source_epoch,
                };
                partition.logs.compared(
                    agreed.source_log_start_offset,
                    agreed.destination_log_start_offset,
                );
                if let State::Aligning { unread, .. } = &mut partition.life {
                    *unread = agreed.unread;
                }
                partition.agreed(&self.name, shared, &agreed);
                partition.queue.left_out = agreed.left_out;
                partition.life.set_incomparable(None);
                Ok(Comparison::Equal)
            }
            alignment::Alignment::Stop(failure) => {
                let lasted = differs_since.get_or_insert_with(Instant::now).elapsed();
                // A difference that may pass by itself does not count yet: both logs are compared again later.
                match failure.may_pass(!partition.is_new(), lasted) {
                    true => Err(format!(
                        "{failure}, or the new leader at the source does not know yet that the source removed these records"
                    )),
                    false => Ok(Comparison::Differs {
                        reason: failure.to_string(),
                        offset: failure.diverged_at(),
                    }),
                }
            }
            alignment::Alignment::Unavailable(words) => Err(words),
        };
        let comparison = compared.unwrap_or_else(|words| {
            partition.life.set_incomparable(Some(Incomparable {
                reason: format!("cannot compare both logs yet: {words}"),
                differs_since,
            }));
            let name = &partition.name;
            debug!(mirror = %self.name, topic = %name.topic, partition = name.partition, %words, "cannot compare yet");
            self.parts.source.request_refresh();
            self.parts.destination.request_refresh();
            Comparison::Unavailable
        });
        self.tell(key, generation, |machine| machine.compared(comparison));
    }
}
