//! Formats the forecast of a failover: the loss of each topic, and what else the failover changes.
//! It sends no requests.

use std::collections::{BTreeMap, BTreeSet};

use truemirror_domain::failover::forecast::{Count, FailoverTime};
use truemirror_domain::failover::loss::Loss;
use truemirror_domain::failover::source_liveness::SILENT;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_readiness::SourceContact;
use truemirror_terminal::output::{counted, plain_table};
use truemirror_wire::mirror_rpc::{DescribedMirrorTopic, ForecastPartition};
use truemirror_wire::optional::known_duration;

use super::{CountedPartitions, Forecast};
use crate::operate::output::causes::{by_cause, in_state};
use crate::operate::output::show::state_of;

const UNKNOWN: &str = "unknown";

fn or_unknown(figure: Option<String>) -> String {
    figure.unwrap_or_else(|| UNKNOWN.to_owned())
}

pub(super) fn seconds(loss: Loss) -> String {
    or_unknown(loss.time().map(|time| format!("{:.1}", time.as_secs_f64())))
}

fn transaction_lines(partition: &ForecastPartition) -> impl Iterator<Item = String> {
    partition.transactions.iter().flatten().map(|transaction| {
        let records = match transaction.records {
            ..0 => String::new(),
            records => format!(", {}", counted(records, "record")),
        };
        format!(
            "{}, partition {}: producer id {} has an open transaction starting at offset \
             {}{records}; a failover drops it",
            partition.topic_name,
            partition.partition_index,
            transaction.producer_id,
            transaction.start_offset
        )
    })
}

/// A line for each cause of FAILED partitions, and one for the paused topics. A failover does not
/// mirror their remaining records.
pub(in crate::operate::failover) fn halted(
    topics: &[&DescribedMirrorTopic],
    partitions: &CountedPartitions,
    source: &str,
) -> Vec<String> {
    let missing_in = |topic: &str, index| {
        let mut of_topic = partitions.get(topic).into_iter().flatten();
        let counted = of_topic.find(|partition| partition.partition_index == index);
        counted.map_or(Count::UNKNOWN, |partition| Count {
            least: partition.least_records,
            most: Some(partition.most_records),
        })
    };
    let loses = |missing: Count| {
        format!(
            "a failover would lose any unmirrored records (currently {missing}) even if {source} \
             is reachable"
        )
    };

    let mut lines = Vec::new();
    for cause in by_cause(topics, |one| state_of(one) == PartitionState::Failed) {
        let partitions = cause.partitions.iter();
        let missing = partitions.map(|name| missing_in(&name.topic, name.partition));
        let reason = cause.reason.as_deref().unwrap_or(UNKNOWN);
        lines.push(format!(
            "{}: {}; reason: {reason}",
            cause.subject(),
            loses(missing.sum())
        ));
    }

    let mut paused = Vec::new();
    let mut missing = Vec::new();
    for topic in topics {
        if topic.desired_state == PartitionState::Paused.number() {
            let name = &topic.topic_name;
            paused.push(name);
            missing.extend(
                topic
                    .partitions
                    .iter()
                    .map(|one| missing_in(name, one.partition_index)),
            );
        }
    }
    if !paused.is_empty() {
        lines.push(format!(
            "{}: {}; run truemirror resume to mirror them",
            in_state(&paused, "PAUSED"),
            loses(missing.into_iter().sum())
        ));
    }
    lines
}

impl Forecast {
    /// Lines about the records that a failover loses even if the source is reachable.
    pub(in crate::operate::failover) fn left_out(&self, source: &str) -> Vec<String> {
        let topics: Vec<_> = self.unstopped_topics().collect();
        let mut lines = halted(&topics, &self.partitions, source);
        lines.extend(
            self.partitions
                .values()
                .flatten()
                .flat_map(transaction_lines),
        );
        lines.extend(self.losses.unmirrored.iter().map(|topic| {
            format!(
                "{topic} is no longer mirrored, so a failover makes its copy active as it is, \
                 without any later records from {source}"
            )
        }));
        lines
    }

    /// Returns the forecast, with a final line feed. It is empty if the failover would affect no
    /// topic.
    pub(in crate::operate::failover) fn text(
        &self,
        names: BySide<&str>,
        contact: SourceContact,
    ) -> String {
        if self.losses.is_empty() {
            return String::new();
        }

        let source = names.source;
        let heading = if contact == SourceContact::Reachable {
            format!("If {source} went down now, a failover would lose:")
        } else {
            format!("With {source} unreachable, a failover would lose:")
        };
        let mut lines = vec![String::new(), heading, self.table(), String::new()];
        let has_time = self
            .losses
            .by_topic()
            .any(|(_, loss)| loss.time().is_some());
        lines.extend(self.losses.unlisted_time.filter(|_| has_time).map(|time| {
            format!(
                "SECONDS includes {} (metadata_refresh_interval), because new topics and \
                 partitions may not have been discovered yet",
                humantime::format_duration(time)
            )
        }));

        lines.extend(self.gaps());
        lines.extend(self.groups(contact));
        lines.extend(self.changes(names.destination));
        lines.push(format!(
            "time until {} is writable: {}",
            names.destination,
            or_unknown(self.failover_time(source))
        ));
        lines.push(String::new());
        lines.join("\n")
    }

    fn table(&self) -> String {
        let header = ["TOPIC", "MISSING-RECORDS", "SECONDS", "OPEN-TRANSACTIONS"];
        let mut table = plain_table(&header, &[1, 2, 3]);

        let mut rows: Vec<_> = self
            .losses
            .by_topic()
            .map(|(topic, loss)| (topic, loss, self.open_transactions(topic, loss)))
            .collect();
        let all_open = rows.iter().map(|(_, _, open)| *open).sum();
        rows.push(("total", self.losses.total(), all_open));

        for (name, loss, open) in rows {
            table.add_row([
                name.to_owned(),
                loss.records().to_string(),
                seconds(loss),
                or_unknown(open.map(|count| count.to_string())),
            ]);
        }
        table.trim_fmt()
    }

    /// Returns a line for each partition that is still mirroring but has lost records earlier, for
    /// example because they expired before they were mirrored. The source does not have these
    /// records either.
    fn gaps(&self) -> impl Iterator<Item = String> {
        self.unstopped_topics().flat_map(|topic| {
            let mirroring = topic.partitions.iter();
            let mirroring =
                mirroring.filter(|partition| state_of(partition) == PartitionState::Mirroring);
            mirroring.filter_map(|partition| {
                let reason = partition.reason.as_ref()?;
                let message = reason.is(Code::RecordsMissing).then(|| reason.message())?;
                let name = &topic.topic_name;
                let index = partition.partition_index;
                Some(format!("{name}, partition {index}: {message}"))
            })
        })
    }

    fn failover_time(&self, source: &str) -> Option<String> {
        let partitions = self.unstopped_topics().map(|topic| topic.partitions.len());
        let long_poll = known_duration(self.details.as_ref()?.long_poll_ms)?;
        let estimate = FailoverTime::of(partitions.sum(), long_poll);
        Some(format!(
            "about {:.0} s if {source} fails now, and {} s less if it has been silent for that long \
             (estimate)",
            estimate.silent.as_secs_f64(),
            SILENT.as_secs()
        ))
    }

    /// The configs and ACLs that a failover changes. Topics with the same changes share a line.
    fn changes(&self, destination: &str) -> Vec<String> {
        let mut topics_by_change: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        let mut defaults = BTreeSet::new();
        for topic in self.unstopped_topics() {
            let mut values = Vec::new();
            for config in &topic.held_configs {
                match &config.restored_value {
                    Some(value) => values.push(format!("{}={value}", config.name)),
                    None => defaults.extend([&*config.name]),
                }
            }

            let configs = (!values.is_empty())
                .then(|| format!("configs that will change: {}", values.join(", ")));
            let acl = "ACL that will be removed: deny Write to User:*".to_owned();
            for change in configs.into_iter().chain(topic.write_denied.then_some(acl)) {
                topics_by_change
                    .entry(change)
                    .or_default()
                    .push(&topic.topic_name);
            }
        }

        let mut lines: Vec<_> = topics_by_change
            .into_iter()
            .map(|(change, topics)| format!("{}: {change}", topics.join(", ")))
            .collect();
        if !defaults.is_empty() {
            lines.push(format!(
                "config overrides that will be removed, so that the topic's own values or the \
                 broker defaults on {destination} apply:\n  \
                 {}",
                Vec::from_iter(defaults).join(", ")
            ));
        }
        lines
    }

    fn groups(&self, contact: SourceContact) -> Vec<String> {
        let Some(forecast) = &self.details else {
            let message = "the process at --server cannot estimate the loss: it does not have \
                           this mirror in its configuration";
            return vec![message.to_owned()];
        };
        if let Some(reason) = &forecast.groups_unknown {
            if contact == SourceContact::Unreachable {
                return vec!["records that consumer groups would reprocess: unknown".to_owned()];
            }
            return vec![format!(
                "records that consumer groups would reprocess: unknown: {reason}"
            )];
        }
        if forecast.groups.is_empty() {
            return vec!["no consumer group would reprocess records".to_owned()];
        }

        let lines = forecast.groups.iter().map(|group| {
            let mut line = format!(
                "group {} would reprocess {}",
                group.group_id,
                counted(group.records, "record")
            );
            if group.without_offset > 0 {
                line.push_str(&format!(
                    "; auto.offset.reset applies to {} of its partitions, for which no offset has \
                     been synced yet",
                    group.without_offset
                ));
            }
            line
        });
        lines.collect()
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::reasons::Reason;

    use super::super::example::{forecast, topic};
    use super::*;

    const NAMES: BySide<&str> = BySide {
        source: "eu",
        destination: "us",
    };

    #[test]
    fn the_forecast_shows_every_figure_and_omits_stopped_topics() {
        let forecast = forecast();
        let text =
            forecast.text(NAMES, SourceContact::Reachable) + &forecast.left_out("eu").join("\n");
        let squeezed: Vec<String> = text
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        for line in [
            "orders 12 60.0 1",
            "quiet 0 0.0 0",
            "time until us is writable: about 14 s if eu fails now, and 10 s less if it has been \
             silent for that long (estimate)",
            "total 12 60.0 1",
            "orders, partition 0: producer id 9 has an open transaction starting at offset 40, 3 \
             records; a failover drops it",
            "group billing would reprocess 12 records; auto.offset.reset applies to 2 of its \
             partitions, for which no offset has been synced yet",
            "orders: configs that will change: retention.ms=5",
            "orders: ACL that will be removed: deny Write to User:*",
        ] {
            assert!(
                squeezed.iter().any(|found| found == line),
                "{line} in {text}"
            );
        }
        assert!(!text.contains("done"), "{text}");
    }

    #[test]
    fn failed_partitions_with_the_same_cause_share_one_line_with_their_loss() {
        let mut orders = topic("orders", &[PartitionState::Failed; 2]);
        for partition in &mut orders.partitions {
            partition.reason = Some(Reason::without_code("the logs differ").into());
        }
        let forecast = Forecast {
            topics: vec![orders],
            ..forecast()
        };

        let line = "orders-0, orders-1 are FAILED: a failover would lose any unmirrored records \
                    (currently 12) even if eu is reachable; reason: the logs differ";
        assert_eq!(forecast.left_out("eu")[0], line);
    }
}
