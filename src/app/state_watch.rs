//! Monitors whether the state topic is writable, because a switch or failover would fail otherwise.
//! Problems are reported in the log, in a metric and in the verdict. The `coordinator` crate
//! diagnoses the cause.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info};
use truemirror_coordinator::{Handle, Unwritable};
use truemirror_kafka::cluster::Cluster;
use truemirror_metrics::Metrics;

/// The pause between two checks while the state topic is not ready, or the last check found a
/// fault.
const CHECK_PAUSE: Duration = Duration::from_secs(5);
/// The pause between two checks while all is well.
const IDLE_PAUSE: Duration = Duration::from_secs(60);

/// A partition of the state topic is ready after its first write. If that takes longer than this,
/// the topic is reported as unwritable even without a known cause.
const READY_LIMIT: Duration = Duration::from_secs(60);

pub(super) struct StateWatch {
    pub(super) cluster: Cluster,
    pub(super) request_timeout: Duration,
    pub(super) states: Handle,
    pub(super) metrics: Metrics,
    /// Receives the error and its remedy, for display.
    pub(super) shown: watch::Sender<Option<String>>,
}

impl StateWatch {
    /// Runs until it is dropped.
    pub(super) async fn run(self) {
        let mut had_cause = false;
        let mut ready_at = Instant::now();
        let mut checked_at = Instant::now();
        loop {
            sleep(CHECK_PAUSE).await;
            if self.states.is_ready() {
                ready_at = Instant::now();
                let is_fault_in_sight = had_cause || self.shown.borrow().is_some();
                if !is_fault_in_sight && checked_at.elapsed() < IDLE_PAUSE {
                    continue;
                }
            }

            let topic = &self.states.model().topic_name();
            let checked = Unwritable::find(&self.cluster, topic, self.request_timeout).await;
            checked_at = Instant::now();

            // A cause is reported only if two consecutive checks find one, which filters out leader
            // elections.
            let is_repeated = had_cause;
            had_cause = matches!(checked, Ok(Some(_)));
            match checked {
                // An unreachable destination has its own alert.
                Err(error) => {
                    ready_at = checked_at;
                    let error = error.to_string();
                    debug!(%topic, error, "cannot check the state topic, retrying");
                }
                Ok(Some(_)) if !is_repeated => {}
                Ok(Some(cause)) => self.show(Some(format!(
                    "{}; {}",
                    cause.words(topic),
                    cause.remedy(&self.cluster, topic)
                ))),
                Ok(None) if ready_at.elapsed() <= READY_LIMIT => self.show(None),
                Ok(None) => self.show(Some(format!(
                    "truemirror cannot load or write the state topic {topic}, so a stop or a \
                     switch would fail; see its log for the cause"
                ))),
            }
        }
    }

    fn show(&self, error: Option<String>) {
        self.metrics
            .state_topic_unwritable
            .set(error.is_some().into());
        if self.shown.send_replace(error.clone()) != error {
            match error {
                Some(error) => error!("{error}"),
                None => {
                    info!(topic = %self.states.model().topic_name(), "the state topic is writable again")
                }
            }
        }
    }
}
