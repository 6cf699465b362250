//! All metrics of the process in one struct. Must not decide anything, nor be a global: parts that count get it as an argument.
//!
//! Names have the prefix `truemirror_`, base units, and `_total` for counters. A partition looks up its handles once
//! ([`Metrics::partition`]), and removes its series when it leaves ([`Metrics::remove_partition`]).

mod partition;

use std::collections::HashMap;

use prometheus::core::{Collector, MetricVec, MetricVecBuilder};
use prometheus::{
    CounterVec, Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
};

pub use self::partition::PartitionMetrics;
use crate::domain::state::PartitionState;

const PARTITION: [&str; 3] = ["mirror", "topic", "partition"];

/// The outcome of a write to the state topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StateWrite {
    /// The state topic has it.
    Written,
    /// The coordinator refused it.
    Refused,
    /// The coordinator did not answer, or the outcome is unknown.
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

/// All metrics. Clones share the numbers.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Registry,
    partition_state: IntGaugeVec,
    lag_records: IntGaugeVec,
    undecided_records: IntGaugeVec,
    lag_seconds: GaugeVec,
    records_mirrored: IntCounterVec,
    bytes_mirrored: IntCounterVec,
    batches_mirrored: IntCounterVec,
    corrupt_batches: IntCounterVec,
    offsets_filled: IntCounterVec,
    gap_offsets: IntCounterVec,
    verified_offset: IntGaugeVec,
    verified_timestamp_seconds: IntGaugeVec,
    /// `{mirror, topic, partition}`: seconds for which an open transaction has blocked the partition.
    pub open_transaction_seconds: GaugeVec,
    /// `{mirror, topic, partition}`: 1 if the copy may have missed deletions.
    pub uncertain: IntGaugeVec,
    partitions: IntGaugeVec,
    /// `{mirror}`: seconds since the source last answered.
    pub source_last_contact_seconds: GaugeVec,
    /// `{mirror}`: estimated seconds of a stop while the source is silent.
    pub stop_estimate_seconds: GaugeVec,
    /// Seconds since the destination last answered.
    pub destination_last_contact_seconds: Gauge,
    /// `{mirror}`: answered Fetch requests.
    pub fetch_requests: IntCounterVec,
    /// `{mirror, cause}`: failed Fetch requests and partitions; the cause is a Kafka error name, `timeout` or `connection`.
    pub fetch_errors: IntCounterVec,
    /// Answered Produce requests.
    pub append_requests: IntCounter,
    /// `{mirror, code}`: refused or lost appends; the code is a Kafka error name, `timeout` or `connection`.
    pub append_errors: IntCounterVec,
    /// `{mirror, cause}`: partitions that read their position from the destination again.
    pub resumes: IntCounterVec,
    /// Appends that the broker recognized as duplicates.
    pub duplicate_answers: IntCounter,
    /// `{mirror, reason}`: partitions that became FAILED.
    pub failures: IntCounterVec,
    /// `{cause}`: ignored records of the state topic that this version cannot read.
    pub state_records_skipped: IntCounterVec,
    /// `{mirror}`: groups of the source with offsets in mirrored partitions.
    pub groups: IntGaugeVec,
    /// `{mirror}`: records that groups would have read again after a failover just before the last round.
    pub group_repeats: IntGaugeVec,
    /// `{mirror}`: group offsets committed at the destination.
    pub group_offsets_committed: IntCounterVec,
    /// `{mirror, reason}`: groups and offsets that the sync left alone.
    pub group_offsets_skipped: IntCounterVec,
    /// `{mirror}`: ACLs created at the destination.
    pub acls_copied: IntCounterVec,
    /// `{mirror}`: ACLs that the mirror created and removed again.
    pub acls_removed: IntCounterVec,
    /// `{mirror}`: topic configs that the destination refuses.
    pub config_keys_refused: IntGaugeVec,
    /// `{mirror}`: client quotas set at the destination.
    pub quotas_copied: IntCounterVec,
    /// `{mirror, task}`: incomplete rounds of sync jobs.
    pub sync_failures: IntCounterVec,
    /// `{mirror, task}`: duration of the last round, in seconds.
    pub sync_round_seconds: GaugeVec,
    /// `{mirror, task}`: time of the last complete round, in seconds since 1970.
    pub sync_last_success_timestamp_seconds: GaugeVec,
    /// Members of the group, with this process.
    pub group_members: IntGauge,
    /// Generation of the group; -1 before the first.
    pub group_generation: IntGauge,
    /// Seconds since this process sent the last request that the group's coordinator accepted.
    pub group_contact_seconds: Gauge,
    /// Members with another configuration.
    pub config_differs: IntGauge,
    /// 1 if the last reload of the configuration succeeded, else 0.
    pub config_last_reload_successful: IntGauge,
    /// Time of the last successful reload, in seconds since 1970.
    pub config_last_reload_success_timestamp_seconds: Gauge,
    /// `{use}`: expiry of our certificates, in seconds since 1970; the use is `listener`, `http`, `destination`, `peers` or `source of` a
    /// mirror.
    pub certificate_expiry_timestamp_seconds: IntGaugeVec,
    /// Partitions without an owner, as the leader of the group knows.
    pub unowned_partitions: IntGauge,
    /// Destination brokers without a member on their host.
    pub brokers_without_sidecar: IntGauge,
    state_partitions: IntGaugeVec,
    /// Keys of the state topic that have a value.
    pub state_keys: IntGauge,
    state_writes: IntCounterVec,
    /// `{mirror, side}`: throttle time of brokers, in seconds.
    pub throttle_seconds: CounterVec,
    /// `{mirror, side}`: connections after the first.
    pub reconnects: IntCounterVec,
    /// Bytes of records between fetch and acknowledged append.
    pub memory_held_bytes: IntGauge,
    /// Limit of `memory_held_bytes`.
    pub memory_limit_bytes: IntGauge,
    /// Open connections to the listener.
    pub listener_connections: IntGauge,
    /// `{api, error}`: answered requests to the listener; the error is a Kafka error name, `NONE` for success.
    pub listener_requests: IntCounterVec,
    /// `{reason}`: connections to the listener that truemirror closed because of the client.
    pub listener_rejected: IntCounterVec,
}

impl Metrics {
    /// All metrics in a new registry, with the process metrics (memory, CPU, files).
    ///
    /// # Errors
    /// A name or label is invalid or exists twice.
    pub fn new(version: &str) -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        let add = Adder {
            registry: &registry,
        };
        add.int_gauges(
            "truemirror_build_info",
            "Always 1; the label is the program's version.",
            &["version"],
        )?
        .with_label_values(&[version])
        .set(1);
        #[cfg(target_os = "linux")]
        registry.register(Box::new(
            prometheus::process_collector::ProcessCollector::for_self(),
        ))?;
        Ok(Self {
            partition_state: add.int_gauges(
                "truemirror_partition_state",
                "State of the partition as a number of KIP-1279: 0 LOG_TRUNCATION, 2 MIRRORING, 7 FAILED.",
                &PARTITION,
            )?,
            partitions: add.int_gauges(
                "truemirror_partitions",
                "Number of partitions in each state.",
                &["mirror", "state"],
            )?,
            lag_records: add.int_gauges(
                "truemirror_lag_records",
                "Offsets that the copy is behind: from the destination's high watermark to the source's last stable offset.",
                &PARTITION,
            )?,
            undecided_records: add.int_gauges(
                "truemirror_undecided_records",
                "Offsets that open transactions of the source hold back.",
                &PARTITION,
            )?,
            lag_seconds: add.gauges(
                "truemirror_lag_seconds",
                "Seconds the copy is behind; 0 while source and copy are equal.",
                &PARTITION,
            )?,
            source_last_contact_seconds: add.gauges(
                "truemirror_source_last_contact_seconds",
                "Seconds since the source cluster last answered.",
                &["mirror"],
            )?,
            stop_estimate_seconds: add.gauges(
                "truemirror_stop_estimate_seconds",
                "Estimated seconds from a stop of all topics until the copies are writable, if the source is silent.",
                &["mirror"],
            )?,
            destination_last_contact_seconds: add.gauge(
                "truemirror_destination_last_contact_seconds",
                "Seconds since the destination cluster last answered.",
            )?,
            records_mirrored: add.int_counters(
                "truemirror_records_mirrored_total",
                "Records appended to the destination and acknowledged.",
                &PARTITION,
            )?,
            bytes_mirrored: add.int_counters(
                "truemirror_bytes_mirrored_total",
                "Compressed bytes of record batches appended to the destination and acknowledged.",
                &PARTITION,
            )?,
            batches_mirrored: add.int_counters(
                "truemirror_batches_mirrored_total",
                "Record batches appended to the destination and acknowledged.",
                &PARTITION,
            )?,
            fetch_requests: add.int_counters(
                "truemirror_fetch_requests_total",
                "Fetch requests that the source answered.",
                &["mirror"],
            )?,
            fetch_errors: add.int_counters(
                "truemirror_fetch_errors_total",
                "Failed Fetch requests and partitions, by Kafka error name, timeout or connection.",
                &["mirror", "cause"],
            )?,
            corrupt_batches: add.int_counters(
                "truemirror_corrupt_batches_total",
                "Damaged batches from the source. truemirror did not append them.",
                &PARTITION,
            )?,
            offsets_filled: add.int_counters(
                "truemirror_offsets_filled_total",
                "Offsets filled because consumers of the source see no record there.",
                &PARTITION,
            )?,
            gap_offsets: add.int_counters(
                "truemirror_gap_offsets_total",
                "Offsets that the source removed before the copy.",
                &PARTITION,
            )?,
            verified_offset: add.int_gauges(
                "truemirror_verified_offset",
                "The newest records below this offset are equal on both clusters; absent before the first comparison.",
                &PARTITION,
            )?,
            verified_timestamp_seconds: add.int_gauges(
                "truemirror_verified_timestamp_seconds",
                "Time of the last comparison with an equal result, in seconds since 1970.",
                &PARTITION,
            )?,
            open_transaction_seconds: add.gauges(
                "truemirror_open_transaction_seconds",
                "Seconds for which an open transaction of the source has blocked the partition; absent without such a transaction.",
                &PARTITION,
            )?,
            uncertain: add.int_gauges(
                "truemirror_uncertain",
                "1 if the copy of a compacted topic may have missed deletions, because it lagged for longer than delete.retention.ms.",
                &PARTITION,
            )?,
            append_requests: add.int_counter(
                "truemirror_append_requests_total",
                "Produce requests that the destination answered.",
            )?,
            append_errors: add.int_counters(
                "truemirror_append_errors_total",
                "Refused or lost appends, by Kafka error name, timeout or connection.",
                &["mirror", "code"],
            )?,
            resumes: add.int_counters(
                "truemirror_resumes_total",
                "Times that a partition read its position from the destination again, by cause.",
                &["mirror", "cause"],
            )?,
            duplicate_answers: add.int_counter(
                "truemirror_duplicate_answers_total",
                "Appends that the destination recognized as duplicates.",
            )?,
            failures: add.int_counters(
                "truemirror_failures_total",
                "Times that a partition became FAILED, by reason.",
                &["mirror", "reason"],
            )?,
            state_records_skipped: add.int_counters(
                "truemirror_state_records_skipped_total",
                "Ignored records of the state topic that this version cannot read, by cause.",
                &["cause"],
            )?,
            groups: add.int_gauges(
                "truemirror_groups",
                "Consumer groups of the source with committed offsets in mirrored partitions.",
                &["mirror"],
            )?,
            group_repeats: add.int_gauges(
                "truemirror_group_repeated_records",
                "Records that consumer groups would have read again after a failover just before the last sync of their offsets.",
                &["mirror"],
            )?,
            group_offsets_committed: add.int_counters(
                "truemirror_group_offsets_committed_total",
                "Offsets of consumer groups committed at the destination.",
                &["mirror"],
            )?,
            group_offsets_skipped: add.int_counters(
                "truemirror_group_offsets_skipped_total",
                "Groups and offsets that a round left alone: groups with members at the destination (active), groups with an open \
                 transactional commit at the source (unstable), offsets that are higher at the destination (ahead).",
                &["mirror", "reason"],
            )?,
            acls_copied: add.int_counters(
                "truemirror_acls_copied_total",
                "ACLs copied to the destination.",
                &["mirror"],
            )?,
            acls_removed: add.int_counters(
                "truemirror_acls_removed_total",
                "Copied ACLs removed from the destination.",
                &["mirror"],
            )?,
            config_keys_refused: add.int_gauges(
                "truemirror_config_keys_refused",
                "Topic configs that the destination refuses; the log and truemirror describe name them. Only the process that coordinates \
                 the mirror reports it.",
                &["mirror"],
            )?,
            quotas_copied: add.int_counters(
                "truemirror_quotas_copied_total",
                "Client quotas set at the destination.",
                &["mirror"],
            )?,
            sync_failures: add.int_counters(
                "truemirror_sync_failures_total",
                "Incomplete rounds of a sync job (configs, groups, acls, quotas, read_only). The next round retries.",
                &["mirror", "task"],
            )?,
            sync_round_seconds: add.gauges(
                "truemirror_sync_round_seconds",
                "Duration of the last round of a sync job, in seconds.",
                &["mirror", "task"],
            )?,
            sync_last_success_timestamp_seconds: add.gauges(
                "truemirror_sync_last_success_timestamp_seconds",
                "Time of the last complete round of a sync job, in seconds since 1970. Only the process that coordinates the mirror \
                 reports it.",
                &["mirror", "task"],
            )?,
            group_members: add.int_gauge(
                "truemirror_group_members",
                "truemirror processes in the consumer group, with this process; 0 before it has joined.",
            )?,
            group_generation: add.int_gauge(
                "truemirror_group_generation",
                "Generation of the consumer group; it grows with each rebalance.",
            )?,
            group_contact_seconds: add.gauge(
                "truemirror_group_contact_seconds",
                "Seconds since the last successful contact with the consumer group, or since the start of the process.",
            )?,
            config_differs: add.int_gauge(
                "truemirror_config_differs",
                "Members of the group with other [[mirror]] tables than this process.",
            )?,
            config_last_reload_successful: add.int_gauge(
                "truemirror_config_last_reload_successful",
                "1 if the last reload of the configuration succeeded, else 0.",
            )?,
            config_last_reload_success_timestamp_seconds: add.gauge(
                "truemirror_config_last_reload_success_timestamp_seconds",
                "Time of the last successful reload of the configuration, or of the start, in seconds since 1970.",
            )?,
            certificate_expiry_timestamp_seconds: add.int_gauges(
                "truemirror_certificate_expiry_timestamp_seconds",
                "Expiry of a certificate of this process, in seconds since 1970.",
                &["use"],
            )?,
            unowned_partitions: add.int_gauge(
                "truemirror_unowned_partitions",
                "Partitions without an owner, also while they move between processes. Only the leader of the group reports it, the others \
                 report 0.",
            )?,
            brokers_without_sidecar: add.int_gauge(
                "truemirror_brokers_without_sidecar",
                "Destination brokers without a truemirror process on their host (destination.broker_id); 0 if no process has a broker_id.",
            )?,
            state_partitions: add.int_gauges(
                "truemirror_state_partitions",
                "Partitions of the state topic by state: loaded or still loading.",
                &["state"],
            )?,
            state_keys: add.int_gauge(
                "truemirror_state_keys",
                "Keys with a value in the state topic: partitions, topics, mirrors, coordinators.",
            )?,
            state_writes: with_every_outcome(add.int_counters(
                "truemirror_state_writes_total",
                "Writes of partition states by outcome: written, refused, or unavailable (truemirror retries).",
                &["outcome"],
            )?),
            throttle_seconds: add.counters(
                "truemirror_throttle_seconds_total",
                "Throttle time that brokers imposed on this process, in seconds.",
                &["mirror", "side"],
            )?,
            reconnects: add.int_counters(
                "truemirror_reconnects_total",
                "Connections made after the first.",
                &["mirror", "side"],
            )?,
            memory_held_bytes: add.int_gauge(
                "truemirror_memory_held_bytes",
                "Bytes of records in memory between fetch and acknowledged append.",
            )?,
            memory_limit_bytes: add.int_gauge(
                "truemirror_memory_limit_bytes",
                "Limit of truemirror_memory_held_bytes (limits.memory).",
            )?,
            listener_connections: add.int_gauge(
                "truemirror_listener_connections",
                "Open connections to the listener.",
            )?,
            listener_requests: add.int_counters(
                "truemirror_listener_requests_total",
                "Answered requests to the listener, by Kafka error name; NONE is success.",
                &["api", "error"],
            )?,
            listener_rejected: add.int_counters(
                "truemirror_listener_rejected_total",
                "Connections to the listener that truemirror closed, by reason, such as malformed requests or too many connections.",
                &["reason"],
            )?,
            registry,
        })
    }

    /// The registry of a scrape.
    pub const fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Removes all series of a mirror. If the mirror starts again, its counters begin at 0.
    pub fn remove_mirror(&self, mirror: &str) {
        for gauges in [
            &self.partition_state,
            &self.partitions,
            &self.lag_records,
            &self.undecided_records,
            &self.verified_offset,
            &self.verified_timestamp_seconds,
        ] {
            remove_mirror(gauges, mirror);
        }
        remove_mirror(&self.uncertain, mirror);
        remove_mirror(&self.groups, mirror);
        remove_mirror(&self.group_repeats, mirror);
        remove_mirror(&self.config_keys_refused, mirror);
        for gauges in [
            &self.lag_seconds,
            &self.source_last_contact_seconds,
            &self.stop_estimate_seconds,
            &self.sync_round_seconds,
            &self.sync_last_success_timestamp_seconds,
            &self.open_transaction_seconds,
        ] {
            remove_mirror(gauges, mirror);
        }
        remove_mirror(&self.throttle_seconds, mirror);
        for counters in [
            &self.records_mirrored,
            &self.bytes_mirrored,
            &self.batches_mirrored,
            &self.corrupt_batches,
            &self.offsets_filled,
            &self.gap_offsets,
            &self.fetch_requests,
            &self.fetch_errors,
            &self.append_errors,
            &self.resumes,
            &self.failures,
            &self.group_offsets_committed,
            &self.group_offsets_skipped,
            &self.acls_copied,
            &self.acls_removed,
            &self.quotas_copied,
            &self.sync_failures,
            &self.reconnects,
        ] {
            remove_mirror(counters, mirror);
        }
    }

    /// Sets the numbers of loaded and loading state partitions.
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

    /// Sets the number of partitions of `mirror` in each state, also 0.
    pub fn count_partitions(&self, mirror: &str, states: impl IntoIterator<Item = PartitionState>) {
        let mut counts = PartitionState::ALL.map(|state| (state, 0_i64));
        for found in states {
            for (state, count) in &mut counts {
                if *state == found {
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

/// Creates all series, so that a missing outcome reads 0.
fn with_every_outcome(writes: IntCounterVec) -> IntCounterVec {
    for outcome in StateWrite::ALL {
        writes.with_label_values(&[outcome.label()]);
    }
    writes
}

/// Removes the series of `mirror` from one metric.
fn remove_mirror<B: MetricVecBuilder>(all: &MetricVec<B>, mirror: &str) {
    for family in all.collect() {
        for series in family.get_metric() {
            let labels = series.get_label().iter();
            let labels: HashMap<&str, &str> =
                labels.map(|label| (label.name(), label.value())).collect();
            if labels.get("mirror") == Some(&mirror) {
                // An error means that the series is already gone.
                all.remove(&labels).ok();
            }
        }
    }
}

struct Adder<'r> {
    registry: &'r Registry,
}

impl Adder<'_> {
    fn add<C: Collector + Clone + 'static>(&self, collector: C) -> Result<C, prometheus::Error> {
        self.registry.register(Box::new(collector.clone()))?;
        Ok(collector)
    }

    fn gauge(&self, name: &str, help: &str) -> Result<Gauge, prometheus::Error> {
        self.add(Gauge::with_opts(Opts::new(name, help))?)
    }

    fn int_gauge(&self, name: &str, help: &str) -> Result<IntGauge, prometheus::Error> {
        self.add(IntGauge::with_opts(Opts::new(name, help))?)
    }

    fn int_counter(&self, name: &str, help: &str) -> Result<IntCounter, prometheus::Error> {
        self.add(IntCounter::with_opts(Opts::new(name, help))?)
    }

    fn gauges(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<GaugeVec, prometheus::Error> {
        self.add(GaugeVec::new(Opts::new(name, help), labels)?)
    }

    fn int_gauges(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<IntGaugeVec, prometheus::Error> {
        self.add(IntGaugeVec::new(Opts::new(name, help), labels)?)
    }

    fn counters(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<CounterVec, prometheus::Error> {
        self.add(CounterVec::new(Opts::new(name, help), labels)?)
    }

    fn int_counters(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<IntCounterVec, prometheus::Error> {
        self.add(IntCounterVec::new(Opts::new(name, help), labels)?)
    }
}

#[cfg(test)]
mod tests {
    use prometheus::TextEncoder;

    use super::*;
    use crate::domain::types::TopicPartition;

    fn scrape(metrics: &Metrics) -> String {
        TextEncoder::new()
            .encode_to_string(&metrics.registry().gather())
            .unwrap()
    }

    #[test]
    fn partitions_are_counted_apart() {
        let metrics = Metrics::new("1.2.3").unwrap();
        for (partition, records) in [(0, 10), (1, 20), (2, 0)] {
            metrics
                .partition("m", &TopicPartition::new("t", partition))
                .records_mirrored
                .inc_by(records);
        }
        let text = scrape(&metrics);
        for (partition, records) in [(0, 10), (1, 20), (2, 0)] {
            let line = format!(
                "records_mirrored_total{{mirror=\"m\",partition=\"{partition}\",topic=\"t\"}} {records}\n"
            );
            assert!(text.contains(&line), "{line} in {text}");
        }
        assert!(text.contains("truemirror_build_info{version=\"1.2.3\"} 1\n"));
    }

    #[test]
    fn a_partition_that_left_has_no_series() {
        let metrics = Metrics::new("0").unwrap();
        let partition = TopicPartition::new("gone", 3);
        let handles = metrics.partition("m", &partition);
        handles.set_state(PartitionState::Failed);
        handles.corrupt_batches.inc();
        assert!(scrape(&metrics).contains(
            "truemirror_partition_state{mirror=\"m\",partition=\"3\",topic=\"gone\"} 7\n"
        ));
        metrics.remove_partition("m", &partition);
        metrics.remove_partition("m", &partition);
        handles.lag_records.set(5);
        assert!(!scrape(&metrics).contains("gone"));
    }

    #[test]
    fn state_partitions_and_writes_are_told_apart() {
        let metrics = Metrics::new("0").unwrap();
        metrics.show_state_partitions(50, 48);
        metrics.count_state_write(StateWrite::Written);
        metrics.count_state_write(StateWrite::Written);
        metrics.count_state_write(StateWrite::Unavailable);
        let text = scrape(&metrics);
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
    fn states_without_partitions_read_zero() {
        let metrics = Metrics::new("0").unwrap();
        metrics.count_partitions("m", [PartitionState::Failed, PartitionState::Failed]);
        metrics.count_partitions("m", [PartitionState::Mirroring]);
        let text = scrape(&metrics);
        for (state, count) in [("LOG_TRUNCATION", 0), ("MIRRORING", 1), ("FAILED", 0)] {
            let line = format!("truemirror_partitions{{mirror=\"m\",state=\"{state}\"}} {count}\n");
            assert!(text.contains(&line), "{line} in {text}");
        }
    }
}
