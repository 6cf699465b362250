//! Declares all Prometheus metrics of the process in one struct, `Metrics`. It is not a global:
//! each part that records metrics receives it as an argument.
//!
//! Names have the prefix `truemirror_`, base units, and `_total` for counters. A partition looks up
//! its handles once ([`Metrics::partition`]), and removes its series when this process no longer
//! mirrors it ([`Metrics::remove_partition`]).

mod partition;
mod table;

use std::io::{self, Write};

use prometheus::{
    CounterVec, Encoder, Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
    TextEncoder,
};
use truemirror_domain::state_topic::state::PartitionState;

use self::partition::PartitionMetric;
pub use self::partition::{PartitionMetrics, PartitionNumbers, Value};

const PARTITION_LABELS: [&str; 3] = ["mirror", "topic", "partition"];

/// The outcome of a write to the state topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StateWrite {
    /// The write is in the state topic.
    Written,
    /// The coordinator rejected it.
    Refused,
    /// That process did not respond, or the outcome is unknown.
    Unavailable,
}

impl StateWrite {
    const ALL: [Self; 3] = [Self::Written, Self::Refused, Self::Unavailable];

    const fn label(self) -> &'static str {
        match self {
            Self::Written => "written",
            Self::Refused => "refused",
            Self::Unavailable => "unavailable",
        }
    }
}

/// The metrics that every partition has.
const PARTITION_METRICS: &[PartitionMetric] = &[
    PartitionMetric {
        name: "truemirror_partition_state",
        help: "Partition state, numbered as in KIP-1279: 0 LOG_TRUNCATION, 2 MIRRORING, 7 FAILED.",
        value_of: |numbers| Some(&numbers.state),
    },
    PartitionMetric {
        name: "truemirror_lag_records",
        help: "Lag in offsets, from the destination's high watermark to the source's last stable \
               offset.",
        value_of: |numbers| Some(&numbers.lag_records),
    },
    PartitionMetric {
        name: "truemirror_undecided_records",
        help: "Offsets held back by open transactions on the source.",
        value_of: |numbers| Some(&numbers.undecided_records),
    },
    PartitionMetric {
        name: "truemirror_lag_seconds",
        help: "Lag in seconds; 0 while the destination is caught up.",
        value_of: |numbers| Some(&numbers.lag_seconds),
    },
    PartitionMetric {
        name: "truemirror_records_mirrored_total",
        help: "Records appended to the destination and acknowledged.",
        value_of: |numbers| Some(&numbers.records_mirrored),
    },
    PartitionMetric {
        name: "truemirror_bytes_mirrored_total",
        help: "Compressed bytes of record batches appended to the destination and acknowledged.",
        value_of: |numbers| Some(&numbers.bytes_mirrored),
    },
    PartitionMetric {
        name: "truemirror_batches_mirrored_total",
        help: "Record batches appended to the destination and acknowledged.",
        value_of: |numbers| Some(&numbers.batches_mirrored),
    },
    PartitionMetric {
        name: "truemirror_corrupt_batches_total",
        help: "Corrupt batches from the source. truemirror did not append them.",
        value_of: |numbers| Some(&numbers.corrupt_batches),
    },
    PartitionMetric {
        name: "truemirror_offsets_filled_total",
        help: "Offsets filled because consumers of the source see no record there.",
        value_of: |numbers| Some(&numbers.offsets_filled),
    },
    PartitionMetric {
        name: "truemirror_gap_offsets_total",
        help: "Offsets that the source deleted before they were mirrored.",
        value_of: |numbers| Some(&numbers.gap_offsets),
    },
    PartitionMetric {
        name: "truemirror_verified_offset",
        help: "The newest records below this offset are equal on both clusters; absent before the \
               first comparison.",
        value_of: |numbers| Some(&numbers.if_verified()?.verified_offset),
    },
    PartitionMetric {
        name: "truemirror_verified_timestamp_seconds",
        help: "Time of the last comparison that found no difference, in seconds since the Unix \
               epoch.",
        value_of: |numbers| Some(&numbers.if_verified()?.verified_timestamp_seconds),
    },
];

table::table! {
    build_info: IntGaugeVec {
        name: "truemirror_build_info",
        help: "Always 1; the label is the program's version.",
        labels: &["version"],
    }

    partitions: IntGaugeVec {
        name: "truemirror_partitions",
        help: "Number of partitions in each state.",
        labels: &["mirror", "state"],
    }

    pub source_last_contact_seconds: GaugeVec {
        name: "truemirror_source_last_contact_seconds",
        help: "Seconds since the source cluster last responded.",
        labels: &["mirror"],
    }

    pub stop_estimate_seconds: GaugeVec {
        name: "truemirror_stop_estimate_seconds",
        help: "Estimated seconds for a failover to make all topics writable if the source is \
               unreachable.",
        labels: &["mirror"],
    }

    pub source_records_after_stop: IntGaugeVec {
        name: "truemirror_source_records_after_stop",
        help: "Records that producers wrote to the source of a stopped topic; absent without such \
               records.",
        labels: &["mirror", "topic", "producer"],
    }

    pub destination_last_contact_seconds: Gauge {
        name: "truemirror_destination_last_contact_seconds",
        help: "Seconds since the destination cluster last responded.",
        labels: &[],
    }

    pub fetch_requests: IntCounterVec {
        name: "truemirror_fetch_requests_total",
        help: "Fetch responses received from the source.",
        labels: &["mirror"],
    }

    pub fetch_errors: IntCounterVec {
        name: "truemirror_fetch_errors_total",
        help: "Failed Fetch requests and partitions, by Kafka error name, timeout or connection.",
        labels: &["mirror", "cause"],
    }

    pub open_transaction_seconds: GaugeVec {
        name: "truemirror_open_transaction_seconds",
        help: "Seconds for which an open transaction of the source has blocked the partition; \
               absent without such a transaction.",
        labels: &PARTITION_LABELS,
    }

    pub uncertain: IntGaugeVec {
        name: "truemirror_uncertain",
        help: "1 if a mirrored compacted topic may have missed tombstones, because it lagged for \
               longer than delete.retention.ms.",
        labels: &PARTITION_LABELS,
    }

    pub append_requests: IntCounter {
        name: "truemirror_append_requests_total",
        help: "Produce responses received from the destination.",
        labels: &[],
    }

    pub append_errors: IntCounterVec {
        name: "truemirror_append_errors_total",
        help: "Rejected or lost appends, by Kafka error name, timeout or connection.",
        labels: &["mirror", "code"],
    }

    pub resumes: IntCounterVec {
        name: "truemirror_resumes_total",
        help: "Times that a partition read its position from the destination again, by cause.",
        labels: &["mirror", "cause"],
    }

    pub duplicate_answers: IntCounter {
        name: "truemirror_duplicate_answers_total",
        help: "Appends that the destination recognized as duplicates.",
        labels: &[],
    }

    pub failures: IntCounterVec {
        name: "truemirror_failures_total",
        help: "Times that a partition became FAILED, by reason.",
        labels: &["mirror", "reason"],
    }

    pub turns: IntCounterVec {
        name: "truemirror_takeover_turns_total",
        help: "Takeovers in which truemirror led partitions as a broker to skip offsets, by \
               outcome: done or failed.",
        labels: &["mirror", "outcome"],
    }

    pub offsets_skipped: IntCounterVec {
        name: "truemirror_offsets_skipped_total",
        help: "Offsets without records that a takeover skipped, so that they need no filler.",
        labels: &["mirror"],
    }

    pub cleaner_stuck: IntGaugeVec {
        name: "truemirror_cleaner_stuck_partitions",
        help: "Partitions whose fillers the log cleaner of a destination broker has not removed \
               for 10 minutes.",
        labels: &["mirror"],
    }

    pub state_records_skipped: IntCounterVec {
        name: "truemirror_state_records_skipped_total",
        help: "Ignored records of the state topic that this version cannot read, by cause.",
        labels: &["cause"],
    }

    pub groups: IntGaugeVec {
        name: "truemirror_groups",
        help: "Consumer groups of the source with committed offsets in mirrored partitions.",
        labels: &["mirror"],
    }

    pub group_repeats: IntGaugeVec {
        name: "truemirror_group_repeated_records",
        help: "Records that consumer groups would have reprocessed after a failover just before \
               the last offset sync.",
        labels: &["mirror"],
    }

    pub group_commit_age_seconds: GaugeVec {
        name: "truemirror_group_commit_age_seconds",
        help: "Age of the stalest consumer offset on the destination: the amount of work that a \
               failover would repeat.",
        labels: &["mirror"],
    }

    pub group_offsets_committed: IntCounterVec {
        name: "truemirror_group_offsets_committed_total",
        help: "Consumer offsets committed on the destination.",
        labels: &["mirror"],
    }

    pub group_offsets_skipped: IntCounterVec {
        name: "truemirror_group_offsets_skipped_total",
        help: "Groups and offsets skipped by offset sync: groups with members on the destination \
               (active), groups with a pending transactional offset commit on the source \
               (unstable), offsets that are higher on the destination (ahead).",
        labels: &["mirror", "reason"],
    }

    pub acls_copied: IntCounterVec {
        name: "truemirror_acls_copied_total",
        help: "ACLs synced to the destination.",
        labels: &["mirror"],
    }

    pub acls_removed: IntCounterVec {
        name: "truemirror_acls_removed_total",
        help: "Synced ACLs removed from the destination.",
        labels: &["mirror"],
    }

    pub config_keys_refused: IntGaugeVec {
        name: "truemirror_config_keys_refused",
        help: "Topic configs that the destination rejects; see the log or truemirror describe. \
               Only the process that coordinates the mirror reports it.",
        labels: &["mirror"],
    }

    pub quotas_copied: IntCounterVec {
        name: "truemirror_quotas_copied_total",
        help: "Client quotas set on the destination.",
        labels: &["mirror"],
    }

    pub sync_failures: IntCounterVec {
        name: "truemirror_sync_failures_total",
        help: "Incomplete rounds of a sync job (configs, groups, acls, quotas, read_only). The \
               next round retries.",
        labels: &["mirror", "task"],
    }

    pub sync_round_seconds: GaugeVec {
        name: "truemirror_sync_round_seconds",
        help: "Duration of the last round of a sync job, in seconds.",
        labels: &["mirror", "task"],
    }

    pub sync_last_success_timestamp_seconds: GaugeVec {
        name: "truemirror_sync_last_success_timestamp_seconds",
        help: "Time of the last complete round of a sync job, in seconds since 1970. Only the \
               process that coordinates the mirror reports it.",
        labels: &["mirror", "task"],
    }

    pub group_members: IntGauge {
        name: "truemirror_group_members",
        help: "truemirror processes in the consumer group, including this one; 0 before it has \
               joined.",
        labels: &[],
    }

    pub group_generation: IntGauge {
        name: "truemirror_group_generation",
        help: "Generation of the consumer group; it grows with each rebalance.",
        labels: &[],
    }

    pub group_contact_seconds: Gauge {
        name: "truemirror_group_contact_seconds",
        help: "Seconds since the last successful contact with the consumer group, or since the \
               start of the process.",
        labels: &[],
    }

    pub config_differs: IntGauge {
        name: "truemirror_config_differs",
        help: "Group members whose [[mirror]] sections differ from those of this process.",
        labels: &[],
    }

    pub config_last_reload_successful: IntGauge {
        name: "truemirror_config_last_reload_successful",
        help: "1 if the last configuration reload succeeded, otherwise 0.",
        labels: &[],
    }

    pub config_last_reload_success_timestamp_seconds: Gauge {
        name: "truemirror_config_last_reload_success_timestamp_seconds",
        help: "Time of the last successful reload of the configuration, or of the start, in \
               seconds since 1970.",
        labels: &[],
    }

    pub config_restart_required: IntGauge {
        name: "truemirror_config_restart_required",
        help: "1 if a changed setting takes effect only after a restart of the process, otherwise \
               0.",
        labels: &[],
    }

    pub certificate_expiry_timestamp_seconds: IntGaugeVec {
        name: "truemirror_certificate_expiry_timestamp_seconds",
        help: "Expiry of a certificate of this process, in seconds since 1970.",
        labels: &["use"],
    }

    pub unowned_partitions: IntGauge {
        name: "truemirror_unowned_partitions",
        help: "Unassigned partitions, including those moving between processes. Only the group \
               leader reports it; the others report 0.",
        labels: &[],
    }

    pub brokers_without_sidecar: IntGauge {
        name: "truemirror_brokers_without_sidecar",
        help: "Destination brokers without a truemirror process on their host \
               (destination.broker_id); 0 if no process has a broker_id.",
        labels: &[],
    }

    state_partitions: IntGaugeVec {
        name: "truemirror_state_partitions",
        help: "Partitions of the state topic by state: loaded or still loading.",
        labels: &["state"],
    }

    pub state_topic_unwritable: IntGauge {
        name: "truemirror_state_topic_unwritable",
        help: "1 if the state topic is not writable, so that a stop or a switch would fail.",
        labels: &[],
    }

    pub findings: IntGaugeVec {
        name: "truemirror_readiness_findings",
        help: "Switch blockers and required actions, as shown by truemirror status.",
        labels: &["mirror", "source", "destination", "severity", "code"],
    }

    pub loss_min_records: GaugeVec {
        name: "truemirror_loss_min_records",
        help: "Lower bound of the records that a failover would lose, as status shows it.",
        labels: &["mirror", "source", "destination"],
    }

    pub loss_max_records: GaugeVec {
        name: "truemirror_loss_max_records",
        help: "Upper bound of the records that a failover would lose; +Inf if it is unknown.",
        labels: &["mirror", "source", "destination"],
    }

    pub loss_max_seconds: GaugeVec {
        name: "truemirror_loss_max_seconds",
        help: "Upper bound of the time window whose records a failover would lose; +Inf if it is \
               unknown.",
        labels: &["mirror", "source", "destination"],
    }

    pub state_keys: IntGauge {
        name: "truemirror_state_keys",
        help: "Keys with a value in the state topic: partitions, topics, mirrors, coordinators.",
        labels: &[],
    }

    state_writes: IntCounterVec {
        name: "truemirror_state_writes_total",
        help: "Writes of partition states by outcome: written, refused, or unavailable \
               (truemirror retries).",
        labels: &["outcome"],
    }

    pub throttle_seconds: CounterVec {
        name: "truemirror_throttle_seconds_total",
        help: "Throttle time that brokers imposed on this process, in seconds.",
        labels: &["mirror", "side"],
    }

    pub reconnects: IntCounterVec {
        name: "truemirror_reconnects_total",
        help: "Connections made after the first.",
        labels: &["mirror", "side"],
    }

    pub memory_held_bytes: IntGauge {
        name: "truemirror_memory_held_bytes",
        help: "Bytes of records in memory between fetch and acknowledged append.",
        labels: &[],
    }

    pub memory_limit_bytes: IntGauge {
        name: "truemirror_memory_limit_bytes",
        help: "Limit of truemirror_memory_held_bytes (limits.memory).",
        labels: &[],
    }

    pub listener_connections: IntGauge {
        name: "truemirror_listener_connections",
        help: "Open connections to the listener.",
        labels: &[],
    }

    pub listener_requests: IntCounterVec {
        name: "truemirror_listener_requests_total",
        help: "Requests handled by the listener, by Kafka error name; NONE is success.",
        labels: &["api", "error"],
    }

    pub listener_rejected: IntCounterVec {
        name: "truemirror_listener_rejected_total",
        help: "Connections to the listener that truemirror closed, by reason, such as malformed \
               requests or too many connections.",
        labels: &["reason"],
    }
}

impl Metrics {
    /// All metrics in a new registry, with the process metrics (memory, CPU, files).
    ///
    /// # Errors
    /// A name or label is invalid or exists twice.
    pub fn new(version: &str) -> Result<Self, prometheus::Error> {
        let metrics = Self::registered()?;
        metrics.build_info.with_label_values(&[version]).set(1);

        // Create the series of every outcome now, so that one that has never occurred reads 0
        // instead of being absent.
        for outcome in StateWrite::ALL {
            metrics.state_writes.with_label_values(&[outcome.label()]);
        }

        #[cfg(target_os = "linux")]
        metrics.registry.register(Box::new(
            prometheus::process_collector::ProcessCollector::for_self(),
        ))?;
        Ok(metrics)
    }

    /// Writes all metrics in the Prometheus text format, as the response to a scrape.
    ///
    /// # Errors
    /// A metric cannot be encoded or written.
    pub fn write(&self, text: &mut impl Write) -> io::Result<()> {
        let encoded = TextEncoder::new().encode(&self.registry.gather(), text);
        encoded.map_err(io::Error::other)?;
        self.partition_series.write(text)
    }

    /// The output of [`Self::write`] as a string.
    ///
    /// # Errors
    /// A metric cannot be encoded.
    pub fn text(&self) -> io::Result<String> {
        let mut text = Vec::new();
        self.write(&mut text)?;
        String::from_utf8(text).map_err(io::Error::other)
    }

    /// Sets how many partitions of the state topic are loaded, and how many are still loading.
    pub fn show_state_partitions(&self, total: usize, loaded: usize) {
        let loading = total.saturating_sub(loaded);
        for (state, count) in [("loading", loading), ("loaded", loaded)] {
            self.state_partitions
                .with_label_values(&[state])
                .set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }

    /// Counts a write to the state topic.
    pub fn count_state_write(&self, outcome: StateWrite) {
        self.state_writes
            .with_label_values(&[outcome.label()])
            .inc();
    }

    /// Sets the number of partitions of `mirror` in each state, including states with none.
    pub fn count_partitions(&self, mirror: &str, states: impl IntoIterator<Item = PartitionState>) {
        let mut counts = PartitionState::ALL.map(|state| (state, 0_i64));
        for partition_state in states {
            for (state, count) in &mut counts {
                if *state == partition_state {
                    *count = count.saturating_add(1);
                }
            }
        }

        for (state, count) in counts {
            self.partitions
                .with_label_values(&[mirror, state.name()])
                .set(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::TopicPartition;

    use super::*;

    #[test]
    fn topic_labels_are_escaped_and_removing_a_mirror_removes_its_series() {
        let metrics = Metrics::new("0").unwrap();
        let handles = metrics.partition("m", &TopicPartition::new("a\"\\\n", 0));
        metrics.fetch_requests.with_label_values(&["m"]).inc();
        assert!(!metrics.text().unwrap().contains("verified"));
        handles.verified(7, 1);
        let line = r#"verified_offset{mirror="m",partition="0",topic="a\"\\\n"} 7"#;
        assert!(metrics.text().unwrap().contains(line));
        metrics.remove_mirror("m");
        assert!(!metrics.text().unwrap().contains("mirror="));
    }

    #[test]
    fn each_partition_has_its_own_series() {
        let metrics = Metrics::new("1.2.3").unwrap();
        for (partition, records) in [(0, 10), (1, 20), (2, 0)] {
            metrics
                .partition("m", &TopicPartition::new("t", partition))
                .records_mirrored
                .inc_by(records);
        }
        let text = metrics.text().unwrap();
        for (partition, records) in [(0, 10), (1, 20), (2, 0)] {
            let line = format!(
                "records_mirrored_total{{mirror=\"m\",partition=\"{partition}\",topic=\"t\"}} \
                 {records}\n"
            );
            assert!(text.contains(&line), "{line} in {text}");
        }
        assert!(text.contains("truemirror_build_info{version=\"1.2.3\"} 1\n"));
    }

    #[test]
    fn a_removed_partition_has_no_series() {
        let metrics = Metrics::new("0").unwrap();
        let partition = TopicPartition::new("gone", 3);
        let handles = metrics.partition("m", &partition);
        handles.set_state(PartitionState::Failed);
        handles.corrupt_batches.inc_by(1);
        assert!(metrics.text().unwrap().contains(
            "truemirror_partition_state{mirror=\"m\",partition=\"3\",topic=\"gone\"} 7\n"
        ));
        metrics.remove_partition("m", &partition);
        metrics.remove_partition("m", &partition);
        handles.lag_records.set(5);
        assert!(!metrics.text().unwrap().contains("gone"));
    }

    #[test]
    fn state_topic_partitions_and_write_outcomes_have_a_series_per_label() {
        let metrics = Metrics::new("0").unwrap();
        metrics.show_state_partitions(50, 48);
        metrics.count_state_write(StateWrite::Written);
        metrics.count_state_write(StateWrite::Written);
        metrics.count_state_write(StateWrite::Unavailable);
        let text = metrics.text().unwrap();
        for line in [
            "truemirror_state_partitions{state=\"loading\"} 2\n",
            "truemirror_state_partitions{state=\"loaded\"} 48\n",
            "truemirror_state_writes_total{outcome=\"written\"} 2\n",
            "truemirror_state_writes_total{outcome=\"unavailable\"} 1\n",
            "truemirror_state_writes_total{outcome=\"refused\"} 0\n",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }

    #[test]
    fn states_without_partitions_report_zero() {
        let metrics = Metrics::new("0").unwrap();
        metrics.count_partitions("m", [PartitionState::Failed, PartitionState::Failed]);
        metrics.count_partitions("m", [PartitionState::Mirroring]);
        let text = metrics.text().unwrap();
        for (state, count) in [("LOG_TRUNCATION", 0), ("MIRRORING", 1), ("FAILED", 0)] {
            let line = format!("truemirror_partitions{{mirror=\"m\",state=\"{state}\"}} {count}\n");
            assert!(text.contains(&line), "{line} in {text}");
        }
    }
}
