//! Supervises the mirrors of this process, and applies reloaded configurations to them. Each mirror
//! has its own tasks, connections and stop token, so it can be started, stopped or restarted while
//! the others keep running. Reading the configuration file is left to `reload`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use truemirror_config::{Changes, Config, Mirror, TopicFilter};
use truemirror_coordinator::MirrorWork;
use truemirror_domain::assign::STATE_TOPIC;
use truemirror_domain::error_chain::chain;
use truemirror_takeover::Takeover;

use crate::error::AppError;
use crate::mirror_tasks::{MirrorBuilder, ProcessParts};
use crate::view::MirrorView;

/// The running mirrors. Other parts see them through [`Mirrors::views`] and [`Mirrors::work`].
pub(super) struct Mirrors {
    process: ProcessParts,
    /// The active configuration: the mirrors from the last reload, and all other sections as they
    /// were at startup.
    config: Config,
    running: BTreeMap<String, Running>,
    /// Topic filters of earlier configurations of this process. Removing a mirror removes its
    /// filters.
    earlier: BTreeMap<String, Vec<TopicFilter>>,
    tasks: JoinSet<(String, Result<(), AppError>)>,
    views: watch::Sender<Arc<[MirrorView]>>,
    work: watch::Sender<Arc<[MirrorWork]>>,
    /// Memory limit of each mirror.
    memory_share: Arc<AtomicUsize>,
    /// The client with which the first mirror temporarily joins the destination cluster as a
    /// broker. All mirrors share its lock, because the process has one broker id and one port.
    takeover: Option<Takeover>,
}

struct Running {
    view: MirrorView,
    origin: StartTrigger,
}

/// Why a mirror was started. This decides whether a configuration error in the mirror is fatal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StartTrigger {
    /// The error ends the process.
    ProcessStart,
    /// The error ends only this mirror.
    Reload,
}

impl Mirrors {
    /// Starts every mirror of `config`. `clusters_differ` has a token for each mirror, which is
    /// cancelled when source and destination are known to be different clusters.
    pub(super) fn start(
        config: Config,
        process: ProcessParts,
        clusters_differ: Vec<CancellationToken>,
    ) -> Result<Self, AppError> {
        let mut mirrors = Self {
            memory_share: Arc::new(memory_of_each_mirror(&config).into()),
            takeover: None,
            running: BTreeMap::new(),
            earlier: BTreeMap::new(),
            tasks: JoinSet::new(),
            views: watch::Sender::new(Arc::default()),
            work: watch::Sender::new(Arc::default()),
            process,
            config,
        };

        let configured = mirrors.config.mirrors.clone();
        for (mirror, clusters_differ) in configured.iter().zip(clusters_differ) {
            mirrors.start_mirror(mirror, clusters_differ, StartTrigger::ProcessStart)?;
        }
        mirrors.publish();
        Ok(mirrors)
    }

    /// The views of all mirrors, in the order of the configuration.
    pub(super) fn views(&self) -> watch::Receiver<Arc<[MirrorView]>> {
        self.views.subscribe()
    }

    /// Returns the work of all mirrors, which is to be distributed among the truemirror processes.
    pub(super) fn work(&self) -> watch::Receiver<Arc<[MirrorWork]>> {
        self.work.subscribe()
    }

    /// Runs until shutdown, and then until every mirror has ended. Applies new configurations from
    /// `configs`.
    pub(super) async fn run(mut self, mut configs: mpsc::Receiver<Config>) -> Result<(), AppError> {
        let mut membership = self.process.group.membership();
        loop {
            self.give_up_orphans();
            tokio::select! {
                // Shutdown is polled first, so that a mirror that ends because of it does not count
                // as failed.
                biased;
                () = self.process.stop.cancelled() => break,
                Some(ended) = self.tasks.join_next() => {
                    let (name, outcome) = ended?;
                    self.handle_early_end(&name, outcome)?;
                }
                Some(config) = configs.recv() => self.apply(config).await?,
                Ok(()) = membership.changed() => {}
            }
        }

        let mut outcome = Ok(());
        while let Some(ended) = self.tasks.join_next().await {
            let ended = ended.map_err(AppError::Part).and_then(|(_, ended)| ended);
            outcome = outcome.and(ended);
        }
        outcome
    }

    /// Handles a mirror that ended without being told to.
    fn handle_early_end(
        &mut self,
        name: &str,
        outcome: Result<(), AppError>,
    ) -> Result<(), AppError> {
        let running = self.running.remove(name);
        match outcome {
            Err(reason @ AppError::Topics { .. })
                if running.is_some_and(|running| running.origin == StartTrigger::Reload) =>
            {
                error!(
                    mirror = name,
                    error = %chain(&reason),
                    "mirror ended with an error; correct the configuration and reload it"
                );
                self.process.metrics.remove_mirror(name);
                self.publish();
                Ok(())
            }
            Err(reason) => Err(reason),
            Ok(()) => Err(AppError::EndedEarly),
        }
    }

    /// Applies the mirrors of `new`. Unchanged mirrors keep running.
    async fn apply(&mut self, new: Config) -> Result<(), AppError> {
        let changes = self.config.changes_to(&new);
        let Changes {
            added,
            changed,
            removed,
            at_restart,
        } = &changes;

        let needs_restart = !at_restart.is_empty();
        let metrics = &self.process.metrics;
        metrics.config_restart_required.set(needs_restart.into());
        if needs_restart {
            warn!(
                tables = ?at_restart,
                "restart the process to apply the changes in these sections"
            );
        }

        if !changes.touch_mirrors() {
            info!("configuration reloaded, no mirror changed");
            return Ok(());
        }

        self.end_mirrors(removed.iter().chain(changed)).await?;
        if self.process.stop.is_cancelled() {
            return Ok(());
        }

        self.remember_filters(&changes);
        self.config.take_mirrors(new);
        self.memory_share
            .store(memory_of_each_mirror(&self.config), Ordering::Relaxed);
        for mirror in self.config.mirrors.clone() {
            if !self.running.contains_key(&mirror.name) {
                self.start_mirror(&mirror, CancellationToken::new(), StartTrigger::Reload)?;
            }
        }

        self.publish();
        self.process
            .group
            .set_config_fingerprint(self.config.fingerprint());
        info!(
            command = "reload",
            site = self.config.site_name(),
            result = "done",
            ?added,
            ?changed,
            ?removed,
            mirrors = self.config.mirrors.len(),
            "configuration reloaded"
        );
        Ok(())
    }

    /// Remembers the old topic filters of changed mirrors. For a topic that the new filter no
    /// longer selects, mirroring may have to be stopped, which makes the topic writable. Removing a
    /// whole mirror does not do that to any topic, even if the mirror is added again later.
    fn remember_filters(&mut self, changes: &Changes) {
        for name in &changes.removed {
            self.earlier.remove(name);
        }
        for mirror in &self.config.mirrors {
            if changes.changed.contains(&mirror.name) {
                let earlier = self.earlier.entry(mirror.name.clone()).or_default();
                if !earlier.contains(&mirror.topics.filter) {
                    earlier.push(mirror.topics.filter.clone());
                }
            }
        }
    }

    /// Stops mirrors and waits for their in-flight requests.
    async fn end_mirrors(&mut self, names: impl Iterator<Item = &String>) -> Result<(), AppError> {
        let mut ending = Vec::new();
        for name in names {
            if let Some(running) = self.running.remove(name) {
                running.view.context.stop.cancel();
                ending.push(name);
            }
        }

        while !ending.is_empty()
            && let Some(ended) = self.tasks.join_next().await
        {
            let (name, outcome) = ended?;
            if let Some(at) = ending.iter().position(|ending| **ending == name) {
                ending.swap_remove(at);
                self.process.metrics.remove_mirror(&name);
            } else if !self.process.stop.is_cancelled() {
                self.handle_early_end(&name, outcome)?;
            }
        }
        Ok(())
    }

    /// Publishes the running mirrors to the other components of the process.
    fn publish(&self) {
        let views = self.config.mirrors.iter();
        let views = views.filter_map(|mirror| self.running.get(&mirror.name));
        let views: Arc<[MirrorView]> = views.map(|running| running.view.clone()).collect();
        self.work
            .send_replace(views.iter().map(MirrorView::work).collect());
        self.views.send_replace(views);
    }

    /// Releases the partitions that the group has revoked and that belong to no running mirror. No
    /// mirror would release them, so they could never go to another process.
    fn give_up_orphans(&self) {
        let membership = Arc::clone(&self.process.group.membership().borrow());
        let views = self.views.borrow();

        let is_mirrored = |topic: &str| {
            views.iter().any(|view| {
                view.configured.filter.matches(topic)
                    || view.context.topics.borrow().topics.contains_key(topic)
            })
        };

        let orphans = membership
            .revoking
            .iter()
            .filter(|partition| &*partition.topic != STATE_TOPIC && !is_mirrored(&partition.topic));
        self.process.group.given_up(membership.round, orphans);
    }

    /// Starts the tasks of a mirror: topics, data path and sync jobs.
    fn start_mirror(
        &mut self,
        mirror: &Mirror,
        clusters_differ: CancellationToken,
        origin: StartTrigger,
    ) -> Result<(), AppError> {
        let builder = MirrorBuilder {
            config: &self.config,
            mirror,
            process: &self.process,
            earlier_filters: self.earlier.get(&mirror.name).cloned().unwrap_or_default(),
            memory_share: Arc::clone(&self.memory_share),
            clusters_differ,
            first_takeover: &mut self.takeover,
        };
        let (view, tasks) = builder.build()?;

        let running = Running { view, origin };
        let name = mirror.name.clone();
        self.tasks.spawn(async move { (name, tasks.run().await) });
        self.running.insert(mirror.name.clone(), running);
        Ok(())
    }
}

/// `limits.memory` is split evenly between the mirrors.
fn memory_of_each_mirror(config: &Config) -> usize {
    config.limits.memory_bytes / config.mirrors.len().max(1)
}
