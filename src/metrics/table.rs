//! The `table!` macro, which turns the list of metrics in `lib.rs` into the struct `Metrics`,
//! registers each metric with Prometheus, and generates the removal of a mirror's series.

use std::collections::HashMap;

use prometheus::core::{
    Atomic, Collector, GenericCounter, GenericCounterVec, GenericGauge, GenericGaugeVec, MetricVec,
    MetricVecBuilder,
};
use prometheus::{Opts, Registry, Result};

/// Each row has a field, its type, and the name, help and labels of the metric.
macro_rules! table {
    ($(
        $(#[$attribute:meta])?
        $visibility:vis $field:ident: $kind:ty {
            name: $name:literal,
            help: $help:literal,
            labels: $labels:expr,
        }
    )*) => {
        /// All metrics. Clones share the numbers.
        #[derive(Clone, Debug)]
        pub struct Metrics {
            registry: prometheus::Registry,
            partition_series: partition::Table,
            $(#[doc = concat!("`", $name, "`")] $(#[$attribute])? $visibility $field: $kind,)*
        }

        impl Metrics {
            fn registered() -> prometheus::Result<Self> {
                let registry = prometheus::Registry::new();
                Ok(Self {
                    $($field: table::register(&registry, $name, $help, $labels)?,)*
                    partition_series: partition::Table::default(),
                    registry,
                })
            }

            /// Removes all series of a mirror. If the mirror starts again, its counters begin at 0.
            pub fn remove_mirror(&self, mirror: &str) {
                self.partition_series.remove_mirror(mirror);
                $(table::MetricType::remove_mirror(&self.$field, mirror);)*
            }
        }
    };
}
pub(super) use table;

/// The operations that the table needs of each type of metric.
pub(super) trait MetricType: Collector + Clone + 'static {
    fn make(opts: Opts, labels: &[&str]) -> Result<Self>;

    /// Removes the series with this value of the label `mirror`.
    fn remove_mirror(&self, _mirror: &str) {}
}

pub(super) fn register<K: MetricType>(
    registry: &Registry,
    name: &str,
    help: &str,
    labels: &[&str],
) -> Result<K> {
    let metric = K::make(Opts::new(name, help), labels)?;
    registry.register(Box::new(metric.clone()))?;
    Ok(metric)
}

impl<P: Atomic + 'static> MetricType for GenericGauge<P> {
    fn make(opts: Opts, _labels: &[&str]) -> Result<Self> {
        Self::with_opts(opts)
    }
}

impl<P: Atomic + 'static> MetricType for GenericCounter<P> {
    fn make(opts: Opts, _labels: &[&str]) -> Result<Self> {
        Self::with_opts(opts)
    }
}

impl<P: Atomic + 'static> MetricType for GenericGaugeVec<P> {
    fn make(opts: Opts, labels: &[&str]) -> Result<Self> {
        Self::new(opts, labels)
    }

    fn remove_mirror(&self, mirror: &str) {
        remove_series(self, mirror);
    }
}

impl<P: Atomic + 'static> MetricType for GenericCounterVec<P> {
    fn make(opts: Opts, labels: &[&str]) -> Result<Self> {
        Self::new(opts, labels)
    }

    fn remove_mirror(&self, mirror: &str) {
        remove_series(self, mirror);
    }
}

fn remove_series<B: MetricVecBuilder>(metric: &MetricVec<B>, mirror: &str) {
    for family in metric.collect() {
        for series in family.get_metric() {
            let labels = series.get_label().iter();
            let labels: HashMap<&str, &str> =
                labels.map(|label| (label.name(), label.value())).collect();
            if labels.get("mirror") == Some(&mirror) {
                // An error means that the series is already gone.
                metric.remove(&labels).ok();
            }
        }
    }
}
