//! Formats the records that a failover would lose, and checks them against the limits of
//! `--max-loss` and `--max-lag`. It sends no requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::failover::forecast::{Count, FailoverTime};
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::failover::source_liveness::SILENT;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicPartition;
use truemirror_readiness::{FailoverVerdict, SourceContact};
use truemirror_terminal::output::{counted, plain_table};
use truemirror_terminal::selection::Selection;
use truemirror_wire::mirror_rpc::{
    DescribedMirror, DescribedMirrorTopic, ForecastPartition, MirrorForecast,
};

use super::{Forecast, halted};
use crate::operate::arguments::LimitArgs;
use crate::operate::connection::server::OperateError;
use crate::operate::output::show::{known_duration, state_of};

pub(super) const UNKNOWN: &str = "unknown";

/// The forecast loss of one topic in a failover.
#[derive(Debug)]
pub(super) struct Row<'f> {
    pub(super) topic: &'f DescribedMirrorTopic,
    /// The number of its partitions whose mirroring has not been stopped.
    pub(super) partitions: usize,
    pub(super) loss: Loss,
    /// Its open transactions, as lines; `None` if unknown.
    open_transactions: Option<Vec<String>>,
}

/// The forecast for the selected topics.
#[derive(Debug, Default)]
pub(in crate::operate::failover) struct Losses<'f> {
    pub(super) rows: Vec<Row<'f>>,
    /// Topics that clients may be using on the source, but for which there is no estimate.
    pub(super) uncounted: Vec<String>,
    /// The topics in `uncounted` that are no longer mirrored.
    pub(super) unmirrored: &'f [String],
    /// A warning that the source may also have records in topics whose names are unknown.
    pub(super) uncertainty: Option<String>,
    /// The mirror's `metadata_refresh_interval`, if the source's topics could not be listed. New
    /// topics and partitions may have gone unnoticed for that long.
    pub(super) unlisted_time: Option<Duration>,
    pub(super) forecast: Option<&'f MirrorForecast>,
}

pub(super) fn losses_by_partition(
    forecast: Option<&MirrorForecast>,
) -> BTreeMap<(&str, i32), &ForecastPartition> {
    forecast
        .into_iter()
        .flat_map(|forecast| &forecast.partitions)
        .map(|loss| ((&*loss.topic_name, loss.partition_index), loss))
        .collect()
}

impl Forecast {
    /// Returns the losses of the topics in `selection` whose mirroring has not been stopped, and of
    /// all topics in `verdict`.
    pub(in crate::operate::failover) fn losses(
        &self,
        selection: &Selection,
        verdict: &FailoverVerdict,
    ) -> Losses<'_> {
        let forecast = self.forecast.as_ref();
        let mut rows = rows(&self.mirror, forecast, &self.observations, |topic| {
            selection.contains(topic)
        });

        // If the source's topics and partitions could not be listed, a row omits the partitions
        // that no process has started to mirror.
        let is_listed = self.is_listed();
        for row in &mut rows {
            let name = &*row.topic.topic_name;
            // While mirroring of a topic is being restarted, some of its partitions may still show
            // as STOPPED, and the row omits those too.
            let lacks_partitions = !is_listed || row.partitions < row.topic.partitions.len();
            if lacks_partitions && verdict.incomplete.contains(name) {
                row.loss = Loss::unknown(Unknown::NotCopied);
            } else if verdict.starting_late.contains(name) {
                row.loss = Loss::unknown(Unknown::StandbyStartsLate);
            } else if verdict.unchecked.contains(name) && row.loss.records().most.is_some() {
                // The record count compares only the log end offsets of both clusters. The log
                // start offsets are compared by the readiness check, which could not check this
                // topic. So the count may be too low.
                row.loss = Loss::unknown(Unknown::NoLeader);
            } else if verdict.incomplete.contains(name) {
                // The time may be that of a copy which has just been deleted.
                row.loss = row.loss.without_time();
            }
        }

        let mut uncounted = verdict.topics.clone();
        uncounted.extend(self.unmirrored.iter().cloned());
        let incomplete = verdict.incomplete.iter();
        uncounted.extend(incomplete.filter(|name| selection.contains(name)).cloned());
        for row in &rows {
            uncounted.remove(&*row.topic.topic_name);
        }

        let has_time = rows.iter().any(|row| row.loss.time().is_some());
        let unlisted_time = if !is_listed && has_time {
            self.refresh_interval
        } else {
            None
        };
        Losses {
            unlisted_time,
            uncounted: uncounted.into_iter().collect(),
            unmirrored: &self.unmirrored,
            uncertainty: verdict.uncertainty.clone(),
            rows,
            forecast,
        }
    }
}

pub(super) fn rows<'f>(
    mirror: &'f DescribedMirror,
    forecast: Option<&'f MirrorForecast>,
    observations: &Observations,
    is_selected: impl Fn(&str) -> bool,
) -> Vec<Row<'f>> {
    let losses = losses_by_partition(forecast);

    let mut rows = Vec::new();
    for topic in &mirror.topics {
        if is_selected(&topic.topic_name) {
            let loss_of = |index| losses.get(&(&*topic.topic_name, index)).copied();
            rows.extend(row(topic, observations, loss_of));
        }
    }
    rows
}

/// `None` if all partitions of the topic are stopped.
fn row<'f>(
    topic: &'f DescribedMirrorTopic,
    observations: &Observations,
    loss_of: impl Fn(i32) -> Option<&'f ForecastPartition>,
) -> Option<Row<'f>> {
    // A partition stays STOPPED for a moment after `truemirror start`, but it must be counted.
    let is_started = topic.desired_state == PartitionState::Mirroring.number();
    let mirrored: Vec<_> = topic
        .partitions
        .iter()
        .filter(|partition| is_started || state_of(partition) != PartitionState::Stopped)
        .map(|partition| (partition, loss_of(partition.partition_index)))
        .collect();
    if mirrored.is_empty() {
        return None;
    }

    let losses = mirrored.iter().map(|(partition, forecast)| {
        let name = TopicPartition::of(&topic.topic_name, partition.partition_index);
        let age = observations.get(&name).and_then(|seen| seen.age);
        Loss::new(missing_records(*forecast), age, Unknown::NoLeader)
    });
    let transactions: Option<Vec<_>> = mirrored
        .iter()
        .map(|(_, loss)| transaction_lines(topic, (*loss)?))
        .collect();

    Some(Row {
        topic,
        partitions: mirrored.len(),
        loss: losses.sum(),
        open_transactions: transactions.map(|lines| lines.concat()),
    })
}

pub(super) fn missing_records(loss: Option<&ForecastPartition>) -> Count {
    loss.map_or(Count::UNKNOWN, |loss| Count {
        least: loss.least_records,
        most: Some(loss.most_records),
    })
}

/// A line for each open transaction; `None` if they are unknown.
fn transaction_lines(
    topic: &DescribedMirrorTopic,
    loss: &ForecastPartition,
) -> Option<Vec<String>> {
    let lines = loss.transactions.as_ref()?.iter().map(|transaction| {
        let records = match transaction.records {
            ..0 => String::new(),
            records => format!(", {}", counted(records, "record")),
        };
        format!(
            "{}, partition {}: producer id {} has an open transaction starting at offset \
             {}{records}; a failover drops it",
            topic.topic_name,
            loss.partition_index,
            transaction.producer_id,
            transaction.start_offset
        )
    });
    Some(lines.collect())
}

fn or_unknown(figure: Option<String>) -> String {
    figure.unwrap_or_else(|| UNKNOWN.to_owned())
}

fn seconds(lag: Option<Duration>) -> String {
    or_unknown(lag.map(|lag| format!("{:.1}", lag.as_secs_f64())))
}

impl Losses<'_> {
    pub(in crate::operate::failover) fn total(&self) -> Loss {
        let counted = self.rows.iter().map(|row| row.loss);
        let uncounted = self.uncounted.iter();
        let unnamed = self.uncertainty.iter();
        let total: Loss = counted
            .chain(uncounted.map(|_| Loss::unknown(Unknown::NotCopied)))
            .chain(unnamed.map(|_| Loss::unknown(Unknown::Unreported)))
            .sum();
        self.with_unlisted(total)
    }

    fn with_unlisted(&self, loss: Loss) -> Loss {
        self.unlisted_time
            .map_or(loss, |time| loss.with_unlisted(time))
    }

    /// The topics whose mirroring has not been stopped.
    pub(in crate::operate::failover) fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.rows.iter().map(|row| &row.topic.topic_name)
    }

    /// Lines about the records that a failover loses even if the source is reachable.
    pub(in crate::operate::failover) fn left_out(&self, source: &str) -> Vec<String> {
        let topics: Vec<_> = self.rows.iter().map(|row| row.topic).collect();
        let mut lines = halted(&topics, self.forecast, source);
        for row in &self.rows {
            lines.extend(row.open_transactions.iter().flatten().cloned());
        }
        lines.extend(self.unmirrored.iter().map(|topic| {
            format!(
                "{topic} is no longer mirrored, so a failover makes its copy active as it is, \
                     without any later records from {source}"
            )
        }));
        lines
    }

    /// Whether some of the topics are no longer mirrored, so that a switch could not move them all.
    pub(in crate::operate::failover) const fn has_unmirrored_topics(&self) -> bool {
        !self.unmirrored.is_empty()
    }

    /// Returns the forecast, with a final line feed. It is empty if the failover would affect no
    /// topic.
    pub(in crate::operate::failover) fn text(
        &self,
        names: BySide<&str>,
        contact: SourceContact,
    ) -> String {
        if self.rows.is_empty() && self.uncounted.is_empty() {
            return String::new();
        }

        let header = ["TOPIC", "MISSING-RECORDS", "SECONDS", "OPEN-TRANSACTIONS"];
        let mut table = plain_table(&header, &[1, 2, 3]);
        let transactions = |open: Option<usize>| or_unknown(open.map(|open| open.to_string()));
        for row in &self.rows {
            table.add_row([
                row.topic.topic_name.to_string(),
                row.loss.records().to_string(),
                seconds(self.with_unlisted(row.loss).time()),
                transactions(row.open_transactions.as_ref().map(Vec::len)),
            ]);
        }

        for topic in &self.uncounted {
            table.add_row([topic, UNKNOWN, UNKNOWN, UNKNOWN]);
        }

        let open = self
            .rows
            .iter()
            .map(|row| row.open_transactions.as_ref().map(Vec::len))
            .chain(self.uncounted.iter().map(|_| None));
        table.add_row([
            "total".to_owned(),
            self.total().records().to_string(),
            seconds(self.total().time()),
            transactions(open.sum()),
        ]);

        let source = names.source;
        let heading = if contact == SourceContact::Reachable {
            format!("If {source} went down now, a failover would lose:")
        } else {
            format!("With {source} unreachable, a failover would lose:")
        };
        let mut lines = vec![String::new(), heading, table.trim_fmt(), String::new()];
        lines.extend(self.unlisted_time.map(|time| {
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

    /// Returns a line for each partition that is still mirroring but has lost records earlier, for
    /// example because they expired before they were mirrored. The source does not have these
    /// records either.
    fn gaps(&self) -> impl Iterator<Item = String> {
        self.rows.iter().flat_map(|row| {
            let mirroring = row.topic.partitions.iter();
            let mirroring =
                mirroring.filter(|partition| state_of(partition) == PartitionState::Mirroring);
            mirroring.filter_map(|partition| {
                let reason = partition.reason.as_ref()?;
                let message = reason.is(Code::RecordsMissing).then(|| reason.message())?;
                let topic = &row.topic.topic_name;
                let index = partition.partition_index;
                Some(format!("{topic}, partition {index}: {message}"))
            })
        })
    }

    fn failover_time(&self, source: &str) -> Option<String> {
        let partitions = self.rows.iter().map(|row| row.partitions).sum();
        let estimate = FailoverTime::of(partitions, known_duration(self.forecast?.long_poll_ms)?);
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
        for topic in self.rows.iter().map(|row| row.topic) {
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

    pub(super) fn groups(&self, contact: SourceContact) -> Vec<String> {
        let Some(forecast) = self.forecast else {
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

    /// Compares the forecast with the limits.
    pub(in crate::operate::failover) fn check_limits(
        &self,
        limits: &LimitArgs,
    ) -> Result<(), OperateError> {
        let mut errors = Vec::new();
        let records = self.total().records();
        if let Some(limit) = limits.max_loss.filter(|limit| !records.is_within(*limit)) {
            errors.push(format!("missing records: {records}, --max-loss is {limit}"));
        }

        // A transaction's commit is acknowledged to the producer before its markers reach the
        // partitions. A transaction that looks open may therefore be committed already, and losing
        // it would violate `--max-loss 0`.
        let is_open = |row: &&Row<'_>| {
            row.open_transactions
                .as_ref()
                .is_some_and(|open| !open.is_empty())
        };
        if let (Some(0), Some(row)) = (limits.max_loss, self.rows.iter().find(is_open)) {
            let topic = &row.topic.topic_name;
            errors.push(format!(
                "{topic} has an open transaction that may still commit, --max-loss is 0"
            ));
        }

        let loss = self.total();
        if let Some(limit) = limits.max_lag.filter(|limit| !loss.is_within_time(*limit)) {
            let limit = humantime::format_duration(limit);
            errors.push(format!(
                "seconds: {}, --max-lag is {limit}",
                seconds(loss.time())
            ));
        }

        if errors.is_empty() {
            Ok(())
        } else {
            errors.extend(self.uncertainty.clone());
            Err(OperateError::AboveLimit(errors.join("; ")))
        }
    }
}
