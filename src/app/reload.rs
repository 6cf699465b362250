//! Reloads the configuration file on SIGHUP and whenever it changes. A valid configuration is sent
//! on to `mirrors`, which applies it.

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
use truemirror_config::{Changes, Config, ConfigErrors, Mirror};
use truemirror_host::wall_clock_ms;
use truemirror_kafka::network::login::local_faults::local_faults;
use truemirror_metrics::Metrics;

/// How often the file is checked for changes. It is polled because mounted files send no
/// notifications.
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
    /// The configuration of the running mirrors.
    pub(super) applied: Config,
    /// A newer configuration that refers to an unusable file. A secret may be mounted later than
    /// the configuration, so every poll retries it.
    pub(super) waiting: Option<Config>,
    pub(super) hangup: Signal,
    pub(super) metrics: Metrics,
    pub(super) configs: mpsc::Sender<Config>,
}

impl Reload {
    /// Sends every new configuration until shutdown. An invalid file is reported in the log and a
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
                    // Wait until the file stops changing, since it may be only partly written.
                    let is_settled = polled == last_polled;
                    last_polled = polled;
                    if polled == loaded {
                        // The errors were already logged on the first attempt.
                        self.apply_waiting().await.ok();
                        continue;
                    }
                    if !is_settled {
                        continue;
                    }
                    loaded = polled;
                }
            }

            if let Err(faults) = self.reload().await {
                self.metrics.config_last_reload_successful.set(0);
                for fault in faults {
                    error!(
                        %fault,
                        "configuration not reloaded, the previous configuration stays active"
                    );
                }
            }
        }
    }

    async fn reload(&mut self) -> Result<(), Vec<String>> {
        self.waiting = None;
        match self.load().await {
            Ok(config) => self.waiting = Some(config),
            Err(errors) => return Err(errors.faults.iter().map(ToString::to_string).collect()),
        }
        self.apply_waiting().await
    }

    /// Sends the waiting configuration, if each mirror that it starts can read its files.
    async fn apply_waiting(&mut self) -> Result<(), Vec<String>> {
        let Some(config) = self.waiting.clone() else {
            return Ok(());
        };

        let Changes { added, changed, .. } = self.applied.changes_to(&config);
        let mut starting = config.mirrors.clone();
        starting.retain(|mirror| added.contains(&mirror.name) || changed.contains(&mirror.name));
        let faults = spawn_blocking(move || starting.iter().flat_map(file_faults).collect())
            .await
            .unwrap_or_else(|error| vec![error.to_string()]);
        if !faults.is_empty() {
            return Err(faults);
        }

        self.waiting = None;
        self.applied = config.clone();
        self.record_success();
        // The receiver ends only with the process.
        self.configs.send(config).await.ok();
        Ok(())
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
        let site = self.applied.site.clone();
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

fn file_faults(mirror: &Mirror) -> impl Iterator<Item = String> {
    let name = &mirror.name;
    let faults = local_faults(&mirror.source.security).into_iter();
    faults.map(move |fault| format!("mirror.source.security of {name}: {fault}"))
}
