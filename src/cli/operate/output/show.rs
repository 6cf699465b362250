//! Formats the output of `truemirror describe`: a table of the mirrored partitions with their
//! offsets, lag and state, followed by notes on topics and mirrors. `members` has already fetched
//! and merged the data.

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::HumanCount;
use truemirror_domain::failover::loss::UNNAMED_CLUSTERS;
use truemirror_domain::reasons::{Reason, recover_command};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::source_watch::LateWrites;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_readiness::Verdict;
use truemirror_readiness::overview::Roles;
use truemirror_terminal::output::{counted, plain_table};
use truemirror_wire::mirror_rpc::{
    DescribedMirror, DescribedMirrorPartition, DescribedMirrorTopic,
};
use truemirror_wire::optional::{known_duration, known_seconds};

use crate::operate::arguments::DescribeFlags;
use crate::operate::connection::members::{MergedDescriptions, Unresponsive};
use crate::operate::connection::messages::{refusal, state_description};

/// The value of `retry_attempt` for a FAILED partition that only `recover` retries.
const NOT_RETRYABLE: i16 = -1;

/// A partition with its topic and mirror.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'g> {
    pub(crate) mirror: &'g DescribedMirror,
    pub(crate) topic: &'g DescribedMirrorTopic,
    pub(crate) partition: &'g DescribedMirrorPartition,
}

/// The partitions of the selected topics, in the order of their names.
pub(crate) fn rows(
    gathered: &MergedDescriptions,
    only_failed: bool,
    is_selected: impl Fn(&str) -> bool,
) -> Vec<Row<'_>> {
    let mut rows = Vec::new();
    for mirror in &gathered.mirrors {
        for topic in &mirror.topics {
            if !is_selected(&topic.topic_name) {
                continue;
            }
            for partition in &topic.partitions {
                if !only_failed || state_of(partition) == PartitionState::Failed {
                    rows.push(Row {
                        mirror,
                        topic,
                        partition,
                    });
                }
            }
        }
    }
    rows
}

/// The state; UNKNOWN for an unknown name.
pub(crate) fn state_of(partition: &DescribedMirrorPartition) -> PartitionState {
    PartitionState::from_name(&partition.state_value).unwrap_or_default()
}

/// A number with separators; `None` for -1, which Kafka's own tool writes for an unknown value.
fn count(number: i64) -> Option<String> {
    let number = u64::try_from(number).ok()?;
    Some(HumanCount(number).to_string())
}

fn offset(number: i64) -> Option<String> {
    (number >= 0).then(|| number.to_string())
}

fn seconds(ms: i64) -> Option<String> {
    known_seconds(ms).map(|seconds| format!("{seconds:.1}"))
}

/// The name of a desired state by its number.
pub(crate) fn desired_state_name(desired_state: i8) -> Option<&'static str> {
    let state = PartitionState::from_number(desired_state).ok()?;
    (state != PartitionState::Unknown).then_some(state.name())
}

/// The input for the output of `describe`.
pub(crate) struct Description<'d> {
    pub(crate) gathered: &'d MergedDescriptions,
    pub(crate) rows: &'d [Row<'d>],
    /// The verdict of each mirror. Empty if the process provided none.
    pub(crate) verdicts: &'d [Verdict],
    pub(crate) flags: &'d DescribeFlags,
    /// The lines about mirrors whose partitions only another site can show.
    pub(crate) elsewhere: &'d str,
}

impl Description<'_> {
    /// The whole output, with a final line feed.
    pub(crate) fn text(&self) -> String {
        let mut rows = self.rows.to_vec();
        let copied = self
            .rows
            .iter()
            .filter(|row| state_of(row.partition) != PartitionState::Stopped);
        let copied: BTreeSet<_> = copied.map(|row| &row.topic.topic_name).collect();
        rows.retain(|row| !self.is_idle(row, copied.contains(&row.topic.topic_name)));

        let mut out = if rows.is_empty() && !self.elsewhere.is_empty() {
            String::new()
        } else if self.flags.failed {
            failed(&rows)
        } else if rows.is_empty() {
            "No mirror partitions found\n".to_owned()
        } else {
            partition_table(&rows)
        };
        out.push_str(self.elsewhere);

        if !self.flags.failed {
            out.push_str(&self.topic_notes());
        }
        self.append_mirror_notes(&mut out);
        out
    }

    fn verdict(&self, mirror: &DescribedMirror) -> Option<&Verdict> {
        let mut verdicts = self.verdicts.iter();
        verdicts.find(|verdict| *verdict.mirror == *mirror.mirror_name)
    }

    fn cluster_names(&self, mirror: &DescribedMirror) -> BySide<&str> {
        self.verdict(mirror)
            .map_or(UNNAMED_CLUSTERS, Verdict::cluster_words)
    }

    /// Whether to hide a STOPPED partition because the mirror in the opposite direction now mirrors
    /// the topic. Nothing is hidden if the command names a mirror. `is_copied` says that another
    /// row shows the topic being mirrored.
    fn is_idle(&self, row: &Row<'_>, is_copied: bool) -> bool {
        let is_stopped = row
            .topic
            .partitions
            .iter()
            .all(|one| state_of(one) == PartitionState::Stopped);
        let stands_by = |verdict: &Verdict| {
            verdict.pair.is_some() && (verdict.stands_by() || (is_copied && is_stopped))
        };
        self.flags.mirror.is_none()
            && state_of(row.partition) == PartitionState::Stopped
            && self.verdict(row.mirror).is_some_and(stands_by)
    }

    /// Returns the rescue topic, to which records that existed only on the destination were saved
    /// before they were removed. `None` if there is none, or if it is known to be deleted.
    fn rescue_topic<'r>(&self, row: &Row<'r>) -> Option<&'r str> {
        let name = row.topic.rescue_topic.as_deref()?;
        let verdict = self.verdict(row.mirror).into_iter();
        let mut deleted = verdict.flat_map(|verdict| &verdict.destination.deleted_rescue_topics);
        deleted.all(|other| other != name).then_some(name)
    }

    /// Notes for each topic that has overridden configs, an ACL that denies Write, writes to the
    /// source after mirroring was stopped, or a rescue topic.
    fn topic_notes(&self) -> String {
        let mut out = String::new();
        let mut previous_topic = None;
        for row in self.rows {
            let topic = row.topic;
            let name = &row.topic.topic_name;
            let key = (&row.mirror.mirror_name, name);
            if previous_topic.replace(key) == Some(key) {
                continue;
            }

            let clusters = self.cluster_names(row.mirror);
            let mut line = |text: &str| out.push_str(&format!("{name}: {text}\n"));
            let configs = restored_configs(topic);
            if self.flags.verbose && !configs.is_empty() {
                line(&format!(
                    "configs restored on switch or failover: {configs}"
                ));
            }
            if topic.write_denied {
                line(
                    "read-only while mirrored: an ACL denies Write to all users except superusers",
                );
            }
            if topic.records_after_stop > 0 {
                let writes = LateWrites {
                    records: topic.records_after_stop,
                    producers: topic.producers_after_stop.iter().map(Into::into).collect(),
                };
                line(&format!(
                    "WARNING: {}; truemirror does not mirror them",
                    writes.in_words(clusters.source, "switch or failover")
                ));
                let recover = recover_command(&row.mirror.mirror_name, name);
                line(&format!(
                    "move the producers to {}, then dismiss this warning: {recover}",
                    clusters.destination
                ));
            }
            if let Some(rescue_topic) = self.rescue_topic(row) {
                line(&format!(
                    "records that existed only on {} were saved to the topic {rescue_topic}",
                    clusters.destination
                ));
            }
        }
        out
    }

    /// Appends each mirror's errors, its running switch, its write fence on the source and the
    /// roles of a pair's clusters. Then appends the processes that did not respond.
    fn append_mirror_notes(&self, out: &mut String) {
        for mirror in &self.gathered.mirrors {
            let name = &mirror.mirror_name;
            let message = mirror.error_message.as_deref();
            if !mirror.error_code.is_none() {
                out.push_str(&format!(
                    "mirror {name}: {}\n",
                    refusal(mirror.error_code, message)
                ));
            } else if let Some(line) =
                unreachable_source_line(mirror, self.cluster_names(mirror).source)
            {
                out.push_str(&line);
            } else if let Some(message) = message {
                out.push_str(&format!("mirror {name}: {message}\n"));
            }

            let switch = mirror.switch.clone().into_value();
            if let Some(words) = switch.and_then(|switch| switch.words()) {
                out.push_str(&format!("mirror {name}: {words}\n"));
            }
            if let Some(fence) = &mirror.write_fence {
                out.push_str(&format!("mirror {name}: {fence}\n"));
            }
            if let Some(own) = self.verdict(mirror)
                && own.is_local
                && own.pair.is_some()
                && let Roles::Active(side) = Roles::from(own)
            {
                let names = BySide {
                    source: &own.source.name,
                    destination: &own.destination.name,
                };
                let (active, standby) = (names[side], names[side.other()]);
                out.push_str(&format!(
                    "The active cluster is {active}, and {standby} is its standby.\n"
                ));
            }
            for job in &mirror.jobs {
                if let Some(message) = &job.error_message {
                    out.push_str(&format!("mirror {name}, {}: {message}\n", job.name));
                }
            }
        }

        for unresponsive in &self.gathered.unresponsive {
            out.push_str(&unresponsive_line(unresponsive));
        }
    }
}

fn partition_table(rows: &[Row<'_>]) -> String {
    let header = [
        "MIRROR",
        "TOPIC",
        "PARTITION",
        "SOURCE-OFFSET",
        "DESTINATION-OFFSET",
        "LAG",
        "SECONDS",
        "STATE",
        "VERIFIED",
        "REASON",
    ];
    let mut table = plain_table(&header, &[2, 3, 4, 5, 6]);

    for row in rows {
        let partition = row.partition;
        // Once mirroring is stopped, a topic is independent of the source, so a missing figure is
        // not "unknown".
        let placeholder = match state_of(partition) {
            PartitionState::Stopped => "-",
            _ => "unknown",
        };
        let or_placeholder =
            |figure: Option<String>| figure.unwrap_or_else(|| placeholder.to_owned());
        table.add_row([
            row.mirror.mirror_name.to_string(),
            row.topic.topic_name.to_string(),
            partition.partition_index.to_string(),
            or_placeholder(offset(partition.source_offset)),
            or_placeholder(offset(partition.destination_offset)),
            or_placeholder(count(partition.lag)),
            or_placeholder(seconds(partition.lag_ms)),
            partition.state_value.to_string(),
            verified(partition),
            reason(row),
        ]);
    }

    format!("{}\n\n{}\n", table.trim_fmt(), summary(rows))
}

/// The share of offsets that were verified as identical, and the age of the latest sample.
fn verified(partition: &DescribedMirrorPartition) -> String {
    let offset = offset(partition.verified_offset);
    let age = known_duration(partition.last_verified_ms);
    let Some((offset, age)) = offset.zip(age) else {
        return "-".to_owned();
    };

    let age = humantime::format_duration(Duration::from_secs(age.as_secs())).to_string();
    // "1h 12m 7s" becomes "1h 12m".
    let coarse_age: Vec<&str> = age.split(' ').take(2).collect();

    let share = match partition.verified_share {
        ..0 => format!("offset {offset}"),
        0 => "<0.01%".to_owned(),
        share => format!("{}%", f64::from(share) / 100.0),
    };
    format!("{share} checked, identical ({} ago)", coarse_age.join(" "))
}

/// The configs that are overridden while the topic is mirrored, with the values that a switch or
/// failover restores.
pub(crate) fn restored_configs(topic: &DescribedMirrorTopic) -> String {
    let configs = topic.held_configs.iter().map(|config| {
        let name = &config.name;
        match &config.restored_value {
            Some(value) => format!("{name}={value}"),
            None => format!("{name}=(broker default)"),
        }
    });
    configs.collect::<Vec<_>>().join(", ")
}

/// Returns the failure reason of a partition if a repair will resolve it, that is, if the diverged
/// topic will be truncated or recreated. Such a partition needs no `recover`.
fn repair_of<'d>(row: &Row<'d>) -> Option<&'d Reason> {
    let reason = row.partition.reason.as_deref()?;
    reason.code()?.rules().ends_by_repair.then_some(reason)
}

/// The REASON column. For an automatic repair, only `--failed` shows the difference that caused it.
fn reason(row: &Row<'_>) -> String {
    match repair_of(row) {
        Some(repair) if repair.is_repaired_automatically() => {
            return "the repair runs automatically".to_owned();
        }
        Some(repair) => return repair.to_string(),
        None => {}
    }

    let partition = row.partition;
    let state = state_of(partition);
    let reason = partition.reason.as_deref();
    let mut parts =
        vec![reason.map_or_else(|| state_description(state).to_owned(), Reason::to_string)];

    if state == PartitionState::Failed {
        parts.push(retry_text(row));
    } else if partition.undecided_records > 0 {
        parts.push(format!(
            "{} records are waiting for open transactions on the source",
            count(partition.undecided_records).unwrap_or_default()
        ));
    }

    parts.retain(|part| !part.is_empty());
    parts.join("; ")
}

/// When a FAILED partition is retried.
fn retry_text(row: &Row<'_>) -> String {
    let attempt = row.partition.retry_attempt;
    if attempt == NOT_RETRYABLE {
        return waits_for_recover(&row.mirror.mirror_name, &row.topic.topic_name);
    }

    match known_duration(row.partition.next_retry_ms) {
        Some(delay) => {
            let next_attempt = i32::from(attempt).saturating_add(1);
            format!("attempt {next_attempt} in {:.0} s", delay.as_secs_f64())
        }
        None => format!("{attempt} retries"),
    }
}

fn waits_for_recover(mirror: &str, topic: &str) -> String {
    format!("waiting for {}", recover_command(mirror, topic))
}

fn summary(rows: &[Row<'_>]) -> String {
    let states = [PartitionState::Unknown]
        .into_iter()
        .chain(PartitionState::ALL);
    let counts: Vec<String> = states
        .filter_map(|state| {
            let number = rows
                .iter()
                .filter(|row| state_of(row.partition) == state)
                .count();
            (number > 0).then(|| format!("{number} {state}"))
        })
        .collect();

    let partitions = counted(rows.len(), "partition");
    format!("{partitions}: {}{}", counts.join(", "), total_lag(rows))
}

/// The total lag of all partitions that are not STOPPED. Operators move clients once the lag is 0,
/// so an unknown lag must never be shown as 0.
fn total_lag(rows: &[Row<'_>]) -> String {
    let is_mirrored = |row: &&Row<'_>| state_of(row.partition) != PartitionState::Stopped;
    let mirrored: Vec<_> = rows.iter().filter(is_mirrored).collect();
    if mirrored.is_empty() {
        return String::new();
    }

    let lags = mirrored.iter().map(|row| row.partition.lag.max(0));
    let behind = lags.fold(0, i64::saturating_add);
    let noun = if behind == 1 { "record" } else { "records" };
    let records = count(behind).unwrap_or_default();

    let is_known = |row: &&Row<'_>| row.partition.lag >= 0 && row.mirror.source_reachable;
    if mirrored.iter().all(is_known) {
        format!("; lag {records} {noun}")
    } else if behind == 0 {
        "; lag unknown".to_owned()
    } else {
        format!("; lag at least {records} {noun}")
    }
}

/// `describe --failed`, with a final line feed.
fn failed(rows: &[Row<'_>]) -> String {
    let mut out = if rows.is_empty() {
        "No failed partitions found\n".to_owned()
    } else {
        failure_table(rows)
    };

    let waiting = rows
        .iter()
        .filter(|row| row.partition.retry_attempt == NOT_RETRYABLE && repair_of(row).is_none());
    let waiting = waiting.map(|row| (&row.mirror.mirror_name, &row.topic.topic_name));
    for (mirror, topic) in waiting.collect::<BTreeSet<_>>() {
        let message = waits_for_recover(mirror, topic);
        out.push_str(&format!("{topic}: {message}\n"));
    }
    out
}

fn failure_table(rows: &[Row<'_>]) -> String {
    let header = ["MIRROR", "TOPIC", "PARTITION", "RETRY", "NEXT", "ERROR"];
    let mut table = plain_table(&header, &[2]);

    for row in rows {
        let partition = row.partition;
        let retry = match partition.retry_attempt {
            NOT_RETRYABLE => "NonRetryable".to_owned(),
            attempt => attempt.to_string(),
        };
        let next = match known_duration(partition.next_retry_ms) {
            Some(delay) => format!("{:.0} s", delay.as_secs_f64()),
            None => "-".to_owned(),
        };
        table.add_row([
            row.mirror.mirror_name.to_string(),
            row.topic.topic_name.to_string(),
            partition.partition_index.to_string(),
            retry,
            next,
            partition
                .reason
                .as_deref()
                .map_or_else(|| "-".to_owned(), Reason::to_string),
        ]);
    }

    table.trim_fmt() + "\n"
}

/// One line, with its line feed, for a process that did not respond.
pub(crate) fn unresponsive_line(unresponsive: &Unresponsive) -> String {
    format!(
        "process {} did not respond, so the offsets of its partitions are missing: {}\n",
        unresponsive.member.sidecar, unresponsive.why
    )
}

/// The line for a mirror whose source no process can reach.
pub(crate) fn unreachable_source_line(mirror: &DescribedMirror, source: &str) -> Option<String> {
    if mirror.source_reachable || !mirror.error_code.is_none() {
        return None;
    }

    let name = &mirror.mirror_name;
    Some(match &mirror.error_message {
        Some(message) => format!("mirror {name}: {source} is unreachable: {message}\n"),
        None => format!("mirror {name}: still connecting to {source}\n"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use truemirror_domain::reasons::Code;

    fn named(mirror: &str, topic: &str) -> (DescribedMirror, DescribedMirrorTopic) {
        let mirror = DescribedMirror {
            mirror_name: mirror.into(),
            ..DescribedMirror::default()
        };
        let topic = DescribedMirrorTopic {
            topic_name: topic.into(),
            ..DescribedMirrorTopic::default()
        };
        (mirror, topic)
    }

    #[test]
    fn each_state_shows_its_reason() {
        let base = DescribedMirrorPartition::default;
        let failed = |code| DescribedMirrorPartition {
            state_value: "FAILED".into(),
            reason: Some(Reason::new(code, "x").into()),
            retry_attempt: -1,
            ..base()
        };
        for (partition, wanted) in [
            (failed(Code::Recreating), "the repair runs automatically"),
            (failed(Code::RepairWaits), "[repair-waits] x"),
            (
                DescribedMirrorPartition {
                    state_value: "FAILED".into(),
                    reason: Some(Reason::without_code("foreign writer").into()),
                    retry_attempt: -1,
                    ..base()
                },
                "foreign writer; waiting for truemirror recover --mirror m --topics t",
            ),
            (
                DescribedMirrorPartition {
                    state_value: "FAILED".into(),
                    reason: Some(Reason::without_code("no leader").into()),
                    retry_attempt: 2,
                    next_retry_ms: 4_100,
                    ..base()
                },
                "no leader; attempt 3 in 4 s",
            ),
            (
                DescribedMirrorPartition {
                    state_value: "MIRRORING".into(),
                    undecided_records: 1_234,
                    ..base()
                },
                "1,234 records are waiting for open transactions on the source",
            ),
            (
                DescribedMirrorPartition {
                    state_value: "MIRRORING".into(),
                    ..base()
                },
                "",
            ),
            (
                DescribedMirrorPartition {
                    state_value: "PAUSED".into(),
                    ..base()
                },
                "paused until you run truemirror resume",
            ),
        ] {
            let (mirror, topic) = named("m", "t");
            let row = Row {
                mirror: &mirror,
                topic: &topic,
                partition: &partition,
            };
            assert_eq!(reason(&row), wanted);
        }
    }

    #[test]
    fn an_unknown_figure_is_not_shown_as_zero() {
        let known = |text: &str| Some(text.to_owned());
        assert_eq!((offset(-1), offset(1_000)), (None, known("1000")));
        assert_eq!((count(-1), count(1_000)), (None, known("1,000")));
        assert_eq!((seconds(-1), seconds(1_250)), (None, known("1.2")));
        let (mut mirror, topic) = named("m", "t");
        for (source_reachable, lags, message) in [
            (
                true,
                &[("MIRRORING", 0), ("MIRRORING", 0)][..],
                "; lag 0 records",
            ),
            (true, &[("MIRRORING", 0), ("FAILED", -1)], "; lag unknown"),
            (
                true,
                &[("MIRRORING", 7), ("FAILED", -1)],
                "; lag at least 7 records",
            ),
            (false, &[("MIRRORING", 0)], "; lag unknown"),
            (
                true,
                &[("MIRRORING", 0), ("STOPPED", -1)],
                "; lag 0 records",
            ),
            (true, &[("STOPPED", -1)], ""),
        ] {
            mirror.source_reachable = source_reachable;
            let partition = |(state, lag): &(&str, i64)| DescribedMirrorPartition {
                state_value: (*state).into(),
                lag: *lag,
                ..DescribedMirrorPartition::default()
            };
            let partitions: Vec<_> = lags.iter().map(partition).collect();
            let rows = partitions.iter().map(|partition| Row {
                mirror: &mirror,
                topic: &topic,
                partition,
            });
            assert_eq!(total_lag(&rows.collect::<Vec<_>>()), message);
        }
        assert_eq!(desired_state_name(-1), None);
        assert_eq!(desired_state_name(2), Some("MIRRORING"));
    }
}
