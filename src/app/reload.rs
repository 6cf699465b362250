//! Reads the configuration file again on SIGHUP and after a change. Must not apply it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use tokio::signal::unix::Signal;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use truemirror_config::{Config, ConfigErrors};
use truemirror_host::wall_clock_ms;
use truemirror_metrics::Metrics;

/// Interval of checks for a changed file. Polling, because mounted files send no notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Identifies a version of the file. The inode detects a replaced link target, as in Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    length: u64,
    modified: Option<SystemTime>,
}

/// Watches the configuration file.
pub(super) struct Reload {
    pub(super) path: PathBuf,
    /// The site for which the process has read the file at its start.
    pub(super) site: Option<String>,
    pub(super) hangup: Signal,
    pub(super) metrics: Metrics,
    pub(super) configs: mpsc::Sender<Config>,
}

impl Reload {
    /// Sends every new configuration until the stop. Logs the errors of a bad file, sets the
    /// metric, and changes nothing.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        self.record_success();
        stop.run_until_cancelled(Box::pin(self.watch())).await;
    }

    async fn watch(&mut self) {
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut loaded = self.stamp().await;
        let mut last_polled = loaded;
        loop {
            tokio::select! {
                Some(()) = self.hangup.recv() => {
                    info!(signal = "SIGHUP", "reloading the configuration");
                    loaded = self.stamp().await;
                    last_polled = loaded;
                }
                _ = polls.tick() => {
                    let polled = self.stamp().await;
                    // Wait until the file stays unchanged: a program may still write it.
                    let is_settled = polled == last_polled;
                    last_polled = polled;
                    if polled == loaded || !is_settled {
                        continue;
                    }
                    loaded = polled;
                }
            }

            match self.load().await {
                Ok(config) => {
                    self.record_success();
                    if self.configs.send(config).await.is_err() {
                        return;
                    }
                }
                Err(faults) => {
                    self.metrics.config_last_reload_successful.set(0);
                    for fault in faults.faults {
                        error!(
                            %fault,
                            "configuration not reloaded, the previous configuration stays active"
                        );
                    }
                }
            }
        }
    }

    #[expect(
        clippy::cast_precision_loss,
        clippy::as_conversions,
        reason = "milliseconds since 1970 have 41 bits"
    )]
    fn record_success(&self) {
        self.metrics.config_last_reload_successful.set(1);
        self.metrics
            .config_last_reload_success_timestamp_seconds
            .set(wall_clock_ms() as f64 / 1_000.0);
    }

    /// `None` if the file does not exist.
    async fn stamp(&self) -> Option<Stamp> {
        let path = self.path.clone();
        let metadata = spawn_blocking(move || fs::metadata(path))
            .await
            .ok()?
            .ok()?;
        Some(Stamp {
            inode: metadata.ino(),
            length: metadata.len(),
            modified: metadata.modified().ok(),
        })
    }

    async fn load(&self) -> Result<Config, ConfigErrors> {
        let path = self.path.clone();
        let site = self.site.clone();
        spawn_blocking(move || Config::load(&path, site.as_deref()))
            .await
            .unwrap_or_else(|error| {
                Err(ConfigErrors::whole_file(
                    &self.path.display().to_string(),
                    format!("cannot be read: {error}"),
                ))
            })
    }
}
