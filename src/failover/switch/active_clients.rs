//! Lists the producers and consumer groups that are still using the topics of a switch, so that the
//! dry run can show the operator which clients have to move. This is for information only, and
//! never blocks the switch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::describe_producers_response::ProducerState;
use tokio::time::sleep;
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::switch::Fencing;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::readers::{active_groups, members_in_words};
use truemirror_kafka::offsets::OffsetKind::LogEnd;
use truemirror_kafka::offsets::transactions;

use super::context::Switcher;
use super::ends::read_offsets;

/// Producers without a producer ID show up only as growing end offsets, which are watched for this
/// long.
const WATCH_TIME: Duration = Duration::from_secs(1);

/// A producer counts as active for this long after the timestamp of its last record.
const RECENT_MS: i64 = 60_000;

fn in_words(topics: &BTreeSet<Arc<str>>) -> String {
    let names: Vec<&str> = topics.iter().map(|name| &**name).collect();
    abridged(&names, 5)
}

impl Switcher {
    /// Returns one line for each fact that an operator should know before the switch. `topics` is
    /// sorted.
    pub(super) async fn active_clients(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Result<Vec<String>, String> {
        let partitions = self.list_partitions(topics, &options.patterns).await;
        let partitions = partitions.map_err(|_| "not all partitions are MIRRORING".to_owned())?;

        let context = self.context();
        let fence = async {
            if options.fence == Fencing::All {
                self.fence.hand_over_forecast(topics).await
            } else {
                self.unfenced_warning(topics, options).await
            }
        };
        let (losses, repeats, fence, writes, producers, source_groups, destination_groups) = tokio::join!(
            self.losses(topics),
            self.share_group_warning(topics),
            Box::pin(fence),
            self.growing_topics(&partitions.mirroring),
            self.active_producers(&partitions.mirroring),
            self.groups_with_members(&context.source, topics),
            self.groups_with_members(&context.destination, topics),
        );

        let has_writes = [&writes, &producers]
            .into_iter()
            .flatten()
            .any(|lines| !lines.is_empty());
        let sections = [
            ("writes".to_owned(), writes),
            ("producers".to_owned(), producers),
            (format!("groups on {}", self.source_name()), source_groups),
            (
                format!("groups on {}", self.destination_name()),
                destination_groups,
            ),
        ];
        let mut lines = Vec::new();
        for (subject, section) in sections {
            match section {
                Ok(section) => lines.extend(section),
                Err(reason) => lines.push(format!("{subject} unknown: {reason}")),
            }
        }

        if has_writes {
            lines.extend(self.allowed_writers(topics).await);
        }

        let not_begun = partitions
            .not_begun
            .into_iter()
            .map(|partition| partition.topic);
        let new_topics: BTreeSet<_> = not_begun.chain(partitions.added_topics).collect();
        if !new_topics.is_empty() {
            lines.push(format!(
                "new partitions in {}; the switch mirrors them first",
                in_words(&new_topics)
            ));
        }

        let warnings: Vec<_> = losses.into_iter().chain(repeats).chain(fence).collect();
        if lines.is_empty() && !warnings.is_empty() {
            lines.push("none".to_owned());
        }
        lines.extend(warnings.iter().map(|warning| format!("WARNING: {warning}")));
        Ok(lines)
    }

    /// Returns a line that names the principals that may write to `topics`. Kafka does not reveal
    /// an active producer's principal, so the ACLs are the best hint at who is writing.
    async fn allowed_writers(&self, topics: &[Arc<str>]) -> Option<String> {
        let context = self.context();
        let acls = context.source_denials().all_acls().await.ok()?;

        acls.writers_in_words(topics, context.source.tools().own_principal().as_deref())
    }

    async fn growing_topics(&self, partitions: &[TopicPartition]) -> Result<Vec<String>, String> {
        let context = self.context();
        let read_log_ends =
            || read_offsets(&context.source, partitions, LogEnd, context.request_timeout);
        let before = read_log_ends().await?;
        sleep(WATCH_TIME).await;
        let after = read_log_ends().await?;
        Ok(Vec::from_iter(growth_line(&before, &after)))
    }

    async fn active_producers(&self, partitions: &[TopicPartition]) -> Result<Vec<String>, String> {
        let context = self.context();
        let states_by_partition =
            transactions::producers(&context.source, partitions, context.request_timeout)
                .await
                .map_err(|error| error.to_string())?;
        let now_ms = (context.wall_clock_ms)();
        Ok(producer_lines(states_by_partition, now_ms))
    }

    /// Returns one line for each group whose members read any of these sorted topics.
    async fn groups_with_members(
        &self,
        cluster: &Cluster,
        topics: &[Arc<str>],
    ) -> Result<Vec<String>, String> {
        let name = cluster.name();
        let request_timeout = self.context().request_timeout;
        let groups = active_groups(cluster, &|_| true, request_timeout).await;

        let mut lines = Vec::new();
        for (group, active) in groups.map_err(|error| error.to_string())? {
            let mut consumed = active.topics().clone();
            consumed.retain(|topic| topics.binary_search(topic).is_ok());
            if !consumed.is_empty() {
                lines.push(format!(
                    "group {} has active members on {name}: {} ({})",
                    in_prose(&group),
                    in_words(&consumed),
                    members_in_words(&active.members)
                ));
            }
        }
        Ok(lines)
    }
}

/// Names the topics in which a log end has changed between two readings.
fn growth_line(
    before: &BTreeMap<TopicPartition, i64>,
    after: &BTreeMap<TopicPartition, i64>,
) -> Option<String> {
    let topics: BTreeSet<_> = after
        .iter()
        .filter(|(partition, end)| before.get(*partition) != Some(*end))
        .map(|(partition, _)| Arc::clone(&partition.topic))
        .collect();
    (!topics.is_empty()).then(|| format!("producers are still writing to {}", in_words(&topics)))
}

/// One line for each producer that has an open transaction or a recent record.
fn producer_lines(
    states_by_partition: BTreeMap<TopicPartition, Vec<ProducerState>>,
    now_ms: i64,
) -> Vec<String> {
    let since_ms = now_ms.saturating_sub(RECENT_MS);

    let producers = transactions::recent_producers(states_by_partition, since_ms);

    let lines = producers.into_iter().map(|(id, activity)| {
        let does = if activity.has_open_transaction {
            "has an open transaction"
        } else {
            "has written within the last minute"
        };
        format!("producer {id} {does}: {}", in_words(&activity.topics))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_000_000;
    const NO_TRANSACTION: i64 = -1;

    #[test]
    fn a_topic_is_being_written_to_if_any_end_offset_changes() {
        let partitions = [("orders", 0), ("orders", 1), ("payments", 0)];
        let partitions = partitions.map(|(topic, index)| TopicPartition::new(topic, index));
        let ends = |offsets: [i64; 3]| partitions.iter().cloned().zip(offsets).collect();

        let cases = [
            ([5, 5, 5], None),
            ([5, 6, 5], Some("producers are still writing to orders")),
            (
                [6, 6, 6],
                Some("producers are still writing to orders, payments"),
            ),
            ([5, 5, 4], Some("producers are still writing to payments")),
        ];
        for (after, expected) in cases {
            let line = growth_line(&ends([5, 5, 5]), &ends(after));
            assert_eq!(line.as_deref(), expected, "{after:?}");
        }
    }

    fn producer(age_ms: i64, transaction_start: i64) -> ProducerState {
        ProducerState::default()
            .with_producer_id(7.into())
            .with_last_timestamp(NOW_MS - age_ms)
            .with_current_txn_start_offset(transaction_start)
    }

    #[test]
    fn a_producer_is_active_with_a_recent_record_or_an_open_transaction() {
        let recent = || producer(RECENT_MS, NO_TRANSACTION);
        let old = || producer(RECENT_MS + 1, NO_TRANSACTION);
        let open = || producer(RECENT_MS + 1, 0);
        let ours = recent().with_producer_id(i64::MAX.into());

        let cases = [
            (old(), old(), ""),
            (ours, old(), ""),
            (
                recent(),
                old(),
                "producer 7 has written within the last minute: orders",
            ),
            (
                old(),
                open(),
                "producer 7 has an open transaction: payments",
            ),
            (
                open(),
                recent(),
                "producer 7 has an open transaction: orders, payments",
            ),
        ];
        for (in_orders, in_payments, expected) in cases {
            let states = BTreeMap::from([
                (TopicPartition::new("orders", 0), vec![in_orders]),
                (TopicPartition::new("payments", 0), vec![in_payments]),
            ]);
            assert_eq!(producer_lines(states, NOW_MS).join("\n"), expected);
        }
    }
}
