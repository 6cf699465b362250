//! The per-partition metrics, such as state and lag, with their own compact storage and text
//! encoder.
//!
//! The prometheus crate stores name, help and labels with each series, and copies the labels at
//! each scrape. With thousands of partitions, that would be most of the process's memory. Here each
//! partition stores its labels once.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::core::{Atomic, AtomicF64, AtomicI64, AtomicU64, Number};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicPartition;

use super::{Metrics, PARTITION_METRICS};

/// A metric that every partition has.
pub(super) struct PartitionMetric {
    /// A name that ends with `_total` makes it a counter.
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    /// `None` if the partition has no such series yet.
    pub(super) value_of: fn(&PartitionNumbers) -> Option<&dyn Display>,
}

impl PartitionMetric {
    fn kind(&self) -> &'static str {
        if self.name.ends_with("_total") {
            "counter"
        } else {
            "gauge"
        }
    }
}

/// The value of a series.
#[derive(Debug)]
pub struct Value<P>(P);

impl<P: Atomic> Value<P> {
    /// Reads the value.
    pub fn get(&self) -> P::T {
        self.0.get()
    }

    /// Sets a gauge.
    pub fn set(&self, value: P::T) {
        self.0.set(value);
    }

    /// Raises a counter.
    pub fn inc_by(&self, more: P::T) {
        self.0.inc_by(more);
    }
}

impl<P: Atomic> Default for Value<P> {
    fn default() -> Self {
        Self(P::new(P::T::from_i64(0)))
    }
}

impl<P: Atomic<T: Display>> Display for Value<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

/// The handle of a partition's series.
pub type PartitionMetrics = Arc<PartitionNumbers>;

/// The values of a partition's series.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the table of the metrics has the help")]
pub struct PartitionNumbers {
    /// The labels of all series of the partition, in the text format.
    labels: String,
    pub(super) state: Value<AtomicI64>,
    pub lag_records: Value<AtomicI64>,
    pub undecided_records: Value<AtomicI64>,
    pub lag_seconds: Value<AtomicF64>,
    pub records_mirrored: Value<AtomicU64>,
    pub bytes_mirrored: Value<AtomicU64>,
    pub batches_mirrored: Value<AtomicU64>,
    pub corrupt_batches: Value<AtomicU64>,
    pub offsets_filled: Value<AtomicU64>,
    pub gap_offsets: Value<AtomicU64>,
    pub(super) verified_offset: Value<AtomicI64>,
    pub(super) verified_timestamp_seconds: Value<AtomicI64>,
}

impl PartitionNumbers {
    /// Sets the state, as its number in KIP-1279.
    pub fn set_state(&self, state: PartitionState) {
        self.state.set(i64::from(state.number()));
    }

    /// Reports that at this time, in seconds since 1970, a comparison found the records below
    /// `offset` equal on both clusters.
    pub fn verified(&self, offset: i64, seconds: i64) {
        self.verified_offset.set(offset);
        self.verified_timestamp_seconds.set(seconds);
    }

    /// Returns `self` once the partition has been compared with its source, and `None` before that.
    pub(super) fn if_verified(&self) -> Option<&Self> {
        (self.verified_timestamp_seconds.get() > 0).then_some(self)
    }
}

/// Keyed by mirror name and partition.
type ByMirror = BTreeMap<(String, TopicPartition), PartitionMetrics>;

/// The series of all partitions.
#[derive(Clone, Debug, Default)]
pub(super) struct Table(Arc<Mutex<ByMirror>>);

impl Table {
    pub(super) fn remove_mirror(&self, mirror: &str) {
        self.0.lock().retain(|(name, _), _| name != mirror);
    }

    /// Writes all series in the text format of Prometheus.
    pub(super) fn write(&self, text: &mut impl Write) -> io::Result<()> {
        let partitions: Vec<_> = self.0.lock().values().cloned().collect();

        for metric in PARTITION_METRICS {
            let PartitionMetric {
                name,
                help,
                value_of,
            } = metric;
            let mut series = partitions
                .iter()
                .filter_map(|numbers| Some((&numbers.labels, value_of(numbers)?)))
                .peekable();

            if series.peek().is_some() {
                let kind = metric.kind();
                writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}")?;
            }
            for (labels, value) in series {
                writeln!(text, "{name}{labels} {value}")?;
            }
        }
        Ok(())
    }
}

fn escaped(label: &str) -> String {
    label
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}

impl Metrics {
    /// The series of a partition. The first call creates them.
    pub fn partition(&self, mirror: &str, partition: &TopicPartition) -> PartitionMetrics {
        let key = (mirror.to_owned(), partition.clone());

        let mirror = escaped(mirror);
        let index = partition.partition;
        let topic = escaped(&partition.topic);
        let numbers = Arc::new(PartitionNumbers {
            labels: format!(r#"{{mirror="{mirror}",partition="{index}",topic="{topic}"}}"#),
            ..PartitionNumbers::default()
        });

        Arc::clone(self.partition_series.0.lock().entry(key).or_insert(numbers))
    }

    /// Removes the series of a partition. Remaining handles have no effect.
    pub fn remove_partition(&self, mirror: &str, partition: &TopicPartition) {
        self.partition_series
            .0
            .lock()
            .remove(&(mirror.to_owned(), partition.clone()));
        self.no_open_transaction(mirror, partition);

        let labels = [mirror, &partition.topic, &partition.partition.to_string()];
        // A missing series is harmless.
        self.uncertain.remove_label_values(&labels).ok();
    }

    /// Removes the series that shows for how long an open transaction has blocked the partition.
    pub fn no_open_transaction(&self, mirror: &str, partition: &TopicPartition) {
        let labels = [mirror, &partition.topic, &partition.partition.to_string()];
        self.open_transaction_seconds
            .remove_label_values(&labels)
            .ok();
    }
}
