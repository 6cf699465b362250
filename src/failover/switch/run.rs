//! Carries out one planned switch: checks permissions, denies Write on the source if requested (the
//! *write fence*), waits for the destination to catch up, syncs the final consumer offsets, ends
//! mirroring (the *stop*), and waits until the topics are writable. Each step is written to the
//! *switch record* in truemirror's state topic before it takes effect, so that another process can
//! resume. `domain::failover::switch` chooses the next task, and decides when the destination has
//! caught up.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use truemirror_coordinator::Unavailable;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::{Event, Progress, SwitchAction};
use truemirror_domain::shard::{Command, StopOptions, SwitchRefusal};
use truemirror_domain::state_topic::commands::PromotionCause;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::switch::{SwitchStep, SwitchValue};
use truemirror_domain::status::JobName;
use truemirror_readiness::Measured;
use truemirror_wire::mirror_rpc::is_for_all;

use super::context::Switcher;
use super::context::event_from_sync_error;
use super::ends::read_ends;
use super::last_rounds::check_failures;
use super::late_records::late_records_warning;
use super::states::Writability;

/// The pause between two polls of end offsets or partition states.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// The additional pause between two polls of the states, unless the state topic changes.
const UNCHANGED_PAUSE: Duration = Duration::from_millis(500);

/// The minimum time between the last write of the switch record and one that only updates the
/// reason for waiting.
const REASON_PAUSE: Duration = Duration::from_secs(2);

/// How long a comparison of the end offsets remains valid as the basis for the stop.
const COMPARISON_LIFETIME: Duration = Duration::from_secs(5);

/// A switch validates in advance the config changes with which it will restore its topics. If that
/// validation is older than this, it is repeated before the stop.
const VALIDATION_LIFETIME: Duration = Duration::from_secs(10);

/// The timeout for removing the write fence. After that, the write fence job keeps trying.
const LIFT_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for the final check of the source. It is short because the destination is already
/// writable and the operator is waiting.
const LAST_READING_TIMEOUT: Duration = Duration::from_secs(2);

/// The time since the start of a switch: the elapsed time in the switch record when this process
/// took it up, plus the time that has passed since.
#[derive(Clone, Copy, Debug)]
pub(super) struct SwitchClock {
    pub(super) switch_id: i32,
    recorded: Duration,
    since: Instant,
}

impl SwitchClock {
    pub(super) fn start(switch: &SwitchValue) -> Self {
        Self {
            switch_id: switch.id,
            recorded: switch.time(),
            since: Instant::now(),
        }
    }

    fn now(self) -> Duration {
        self.recorded.saturating_add(self.since.elapsed())
    }
}

/// Why a switch must restart from its switch record.
#[derive(Debug, thiserror::Error)]
pub(super) enum Interrupted {
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// A step was not written, because the switch record has changed in the meantime, or the
    /// comparison of end offsets that the step relies on is too old.
    #[error("the state has changed in the meantime")]
    Overtaken,
}

/// One attempt by this process to complete a switch.
pub(super) struct SwitchRun<'s> {
    switcher: &'s Switcher,
    clock: SwitchClock,
    /// The switch record as this process last wrote it, plus the changes for the next write.
    switch: SwitchValue,
    /// Warnings about records and consumer offsets that applications may miss. They are reported
    /// only if the switch reaches its stop. `None` until this process has checked for them.
    losses: Option<Vec<String>>,
    /// The warnings about share groups, the write fence and the sync jobs. Each offset sync
    /// replaces them, because a cause can go away while the switch waits.
    last_warnings: Vec<String>,
    /// When this process last validated the config changes that will restore the topics.
    validated_at: Option<Instant>,
}

impl<'s> SwitchRun<'s> {
    pub(super) fn new(switcher: &'s Switcher, clock: SwitchClock, switch: SwitchValue) -> Self {
        Self {
            switcher,
            clock,
            switch,
            losses: None,
            last_warnings: Vec::new(),
            validated_at: None,
        }
    }

    pub(super) async fn finish(&mut self) -> Result<(), Interrupted> {
        loop {
            match self.switch.step {
                SwitchStep::Stop => self.stop(Instant::now()).await?,
                SwitchStep::Writable => Box::pin(self.wait_until_writable()).await?,
                SwitchStep::GivingUp => Box::pin(self.give_up()).await?,
                SwitchStep::Done | SwitchStep::GivenUp => return Ok(()),
                _ => Box::pin(self.run_until_decided()).await?,
            }
        }
    }

    fn time_since_last_record(&self) -> Duration {
        self.clock.now().saturating_sub(self.switch.time())
    }

    /// Writes the switch record with this step and reason. Fails with `Overtaken` if the stored
    /// step is no longer the one that this process knows.
    async fn record(&mut self, step: SwitchStep, reason: Option<&str>) -> Result<(), Interrupted> {
        let recorded_step = self.switch.step;
        self.switch.spend(self.time_since_last_record());
        self.switch.step = step;
        self.switch.reason = reason.map(Arc::from);

        let context = self.switcher.context();
        let is_written = context
            .states
            .advance_switch(&context.mirror, recorded_step, self.switch.clone())
            .await?;
        if !is_written {
            return Err(Interrupted::Overtaken);
        }
        Ok(())
    }

    /// Writes a new step at once. Writes a new reason for waiting at most once per `REASON_PAUSE`.
    async fn record_progress(
        &mut self,
        step: SwitchStep,
        reason: Option<&str>,
    ) -> Result<(), Interrupted> {
        if step != self.switch.step {
            return self.record(step, None).await;
        }

        let is_new_reason = reason != self.switch.reason.as_deref();
        if is_new_reason && self.time_since_last_record() >= REASON_PAUSE {
            self.record(step, reason).await?;
        }
        Ok(())
    }

    /// Runs the steps before the stop, until either the stop or the abort is recorded.
    async fn run_until_decided(&mut self) -> Result<(), Interrupted> {
        let mut progress = Progress::new(
            self.switch.step,
            &self.switch.options,
            self.switcher.source_name(),
            self.clock.now(),
        );
        let mut task = SwitchAction::Read;
        let mut last_task_began = Instant::now();

        loop {
            match &task {
                SwitchAction::Stop => {
                    if let Some(reason) = progress.reason() {
                        let mirror = &self.switcher.context().mirror;
                        warn!(
                            %mirror,
                            reason,
                            "the switch has stopped waiting; if the source fails before it \
                             completes, the reverse mirror may find diverged logs"
                        );
                    }
                    return self.stop(last_task_began).await;
                }
                SwitchAction::GiveUp(reason) => {
                    return self.record(SwitchStep::GivingUp, Some(reason)).await;
                }
                SwitchAction::ReadLater => sleep(POLL_PAUSE).await,
                SwitchAction::Read
                | SwitchAction::CheckPermissions
                | SwitchAction::Fence
                | SwitchAction::SyncOffsets => {}
            }
            self.record_progress(progress.step(), progress.reason())
                .await?;

            last_task_began = Instant::now();
            let time_left = self.switch.options.timeout.saturating_sub(self.clock.now());
            let outcome = timeout(time_left, Box::pin(self.do_task(&task))).await;
            task = match outcome {
                Ok(event) => progress.on(event?, self.clock.now()),
                Err(_) => progress.timed_out(),
            };
        }
    }

    async fn do_task(&mut self, task: &SwitchAction) -> Result<Event, Interrupted> {
        match task {
            SwitchAction::CheckPermissions => Ok(self.prepare_and_check_permissions().await),
            SwitchAction::Fence => Ok(self.set_fence().await),
            SwitchAction::SyncOffsets => Ok(self.copy_last_changes().await),
            SwitchAction::Read
            | SwitchAction::ReadLater
            | SwitchAction::Stop
            | SwitchAction::GiveUp(_) => self.read_logs().await,
        }
    }

    async fn prepare_and_check_permissions(&mut self) -> Event {
        let switcher = self.switcher;
        let topics = &self.switch.topics;

        // Sync the topic configs for the last time now, before the write fence is set, so that this
        // does not prolong the time in which producers cannot write.
        let topic_set = topics.iter().cloned().collect();
        let config_sync = switcher.configs.clone().last_round(&topic_set);

        let (losses, event) = tokio::join!(
            Box::pin(switcher.losses(topics)),
            Box::pin(switcher.check_permissions(topics, &self.switch.options, config_sync))
        );
        self.losses = Some(losses);
        self.validated_at = Some(Instant::now());
        event
    }

    async fn set_fence(&self) -> Event {
        match self.switcher.fence.set(&self.switch.topics).await {
            Ok(()) => Event::Fenced,
            Err(error) => Event::Blocker(chain(&error).to_string()),
        }
    }

    /// Syncs the final consumer offsets, and runs the other sync jobs one last time.
    async fn copy_last_changes(&mut self) -> Event {
        let switcher = self.switcher;
        let topics = &self.switch.topics;

        // This process has not checked for losses yet if it resumed the switch after the step that
        // checks the permissions.
        if self.losses.is_none() {
            self.losses = Some(Box::pin(switcher.losses(topics)).await);
        }

        if self
            .validated_at
            .is_none_or(|at| at.elapsed() > VALIDATION_LIFETIME)
        {
            if let Err(blocker) = switcher
                .validate_final_configs(topics, &self.switch.options)
                .await
            {
                return blocker;
            }
            self.validated_at = Some(Instant::now());
        }

        let is_fenced = self.switch.options.fence;
        let fence_warning = is_fenced.then(|| Box::pin(switcher.fence.hand_over_warning(topics)));

        // Open transactions are checked here, before the end offsets are compared again. That
        // comparison then includes the markers of all transactions that have ended by now.
        let (transactions, consumer_offsets, share_group_warning, fence_warning, failed_jobs) = tokio::join!(
            switcher.check_transactions(topics),
            switcher.sync_offsets(topics),
            Box::pin(switcher.share_group_warning(topics)),
            OptionFuture::from(fence_warning),
            switcher.context().jobs.last_rounds()
        );
        self.last_warnings = Vec::from_iter(share_group_warning);
        self.last_warnings.extend(fence_warning.flatten());

        let measured = Measured {
            has_failed_acl_sync: failed_jobs.contains_key(&JobName::Acls),
            ..Measured::default()
        };
        let jobs = check_failures(failed_jobs, &mut self.last_warnings);
        if let Err(event) = jobs.and(transactions).and(consumer_offsets) {
            return event;
        }

        if let Err(event) = switcher.check_before_stop(topics, &measured).await {
            return event;
        }

        match switcher.carry_late_offsets(&self.switch.options).await {
            Ok(warnings) => {
                self.last_warnings.extend(warnings);
                Event::OffsetsSynced
            }
            Err(error) => event_from_sync_error(error),
        }
    }

    /// Updates the switch's topics to those that the source has added or deleted, and reads the end
    /// offsets of all partitions on both clusters.
    async fn read_logs(&mut self) -> Result<Event, Interrupted> {
        let switcher = self.switcher;
        let asked_at = self.clock.now();
        let step = self.switch.step;

        let context = switcher.context();
        let hidden = context.states.model().hidden_topics(&context.mirror);
        let (dropped, remaining): (Vec<_>, Vec<_>) = self
            .switch
            .topics
            .iter()
            .cloned()
            .partition(|topic| hidden.contains(topic));
        if let Some(first) = dropped.first() {
            let named = dropped
                .iter()
                .find(|topic| self.switch.options.names.contains(topic));
            if named.is_some() || remaining.is_empty() {
                let refusal = SwitchRefusal::Unmirrored(Arc::clone(named.unwrap_or(first)));
                return Ok(Event::Blocker(refusal.to_string()));
            }

            // Drop the topics that are no longer mirrored. A recreated topic is added to the switch
            // again as soon as its mirroring restarts.
            self.switch.topics = remaining;
            self.record(step, None).await?;
        }

        let listed = switcher
            .list_partitions(&self.switch.topics, &self.switch.options.patterns)
            .await;
        let partitions = match listed {
            Ok(partitions) => partitions,
            Err(event) => return Ok(event),
        };

        if !partitions.added_topics.is_empty() {
            self.switch.topics.extend(partitions.added_topics);
            self.switch.topics.sort();
            self.validated_at = None;
            self.record(step, None).await?;
            return Ok(Event::Added);
        }

        let lacks_partitions = !partitions.not_begun.is_empty();
        if self.switch.lacks_partitions != lacks_partitions {
            self.switch.lacks_partitions = lacks_partitions;
            self.record(step, None).await?;
        }
        if let Some(partition) = partitions.not_begun.first() {
            return Ok(Event::Waiting(format!(
                "mirroring of {partition} has not started"
            )));
        }

        match read_ends(switcher.context(), &partitions.mirroring).await {
            Ok(logs) => Ok(Event::Read { asked_at, logs }),
            Err(event) => Ok(event),
        }
    }

    fn add_warning(&mut self, warning: String) {
        let mirror = &self.switcher.context().mirror;
        warn!(%mirror, warning, "the switch continues with a warning");
        self.switch.warnings.push(warning.into());
    }

    /// Records the stop of all topics. From then on the switch cannot be aborted. `compared_at` is
    /// when the last comparison of the end offsets began.
    async fn stop(&mut self, compared_at: Instant) -> Result<(), Interrupted> {
        let losses = self.losses.take().unwrap_or_default();
        for warning in losses.into_iter().chain(take(&mut self.last_warnings)) {
            self.add_warning(warning);
        }
        self.switch.spend(self.time_since_last_record());
        self.switch.reason = None;

        let context = self.switcher.context();
        let states = &context.states;
        let mirror = &context.mirror;
        let options = StopOptions {
            seen_offset: None,
            dry_run: false,
            is_for_all: is_for_all(&self.switch.options.patterns),
            raise_epochs: self.switch.options.raise_epochs,
        };
        let command = states.pairing(mirror).map(|pairing| Command {
            is_for_all: options.is_for_all,
            ..pairing.command(PromotionCause::Switch, None)
        });

        // The source can receive records after the comparison, so a stale one does not allow the
        // stop.
        let deadline = compared_at + COMPARISON_LIFETIME;
        let switch = self.switch.clone();
        let is_stopped = states
            .stop_switch(mirror, switch, options, command, deadline)
            .await?;
        if !is_stopped {
            return Err(Interrupted::Overtaken);
        }

        let topics = self.switch.topics.len();
        info!(%mirror, topics, "the standby has caught up: the switch is stopping its topics");
        self.switch.step = SwitchStep::Stop;
        self.record(SwitchStep::Writable, None).await
    }

    /// Waits until the topics are writable on the destination, and completes the switch. This has
    /// no timeout, because a stop cannot be aborted. The switch record says what it is waiting for.
    async fn wait_until_writable(&mut self) -> Result<(), Interrupted> {
        let mut changes = self.switcher.context().states.model().watch();
        loop {
            match self.writability() {
                Writability::Writable => break,
                Writability::NotYet(reason) => {
                    self.record_progress(SwitchStep::Writable, Some(&reason))
                        .await?;
                }
                Writability::Never(reason) => {
                    return self.record(SwitchStep::GivingUp, Some(&reason)).await;
                }
            }

            // Poll sparingly. Each poll reads the states of all partitions, which takes CPU time
            // away from stopping them.
            sleep(POLL_PAUSE).await;
            timeout(UNCHANGED_PAUSE, changes.changed()).await.ok();
        }

        let topics = &self.switch.topics;
        let warnings = [
            self.switcher.config_warnings(topics),
            self.switcher.epoch_warnings(topics),
        ];
        for warning in warnings.concat() {
            self.add_warning(warning);
        }
        self.warn_of_late_records().await;

        self.record(SwitchStep::Done, None).await?;
        let mirror = &self.switcher.context().mirror;
        let took = self.switch.time();
        let site = self.switcher.context().destination.name();
        info!(
            ended_command = "switch", site, result = "done", %mirror, switch = self.switch.id,
            ?took, "switch done: {site} is writable"
        );
        Ok(())
    }

    fn writability(&self) -> Writability {
        let context = self.switcher.context();
        let model = context.states.model();
        let mirror = &context.mirror;

        let has_read_stop = model.switch(mirror).is_some_and(|switch| {
            switch.id == self.switch.id && switch.step == SwitchStep::Writable
        });
        if !has_read_stop {
            return Writability::NotYet("this process has not read the new states yet".to_owned());
        }

        // A deleted topic has no entry in the state topic, and nothing to wait for.
        let topics = self.switch.topics.iter();
        let records: Vec<_> = topics
            .filter_map(|topic| Some((topic, model.topic(mirror, topic)?)))
            .collect();

        let unstopped = model.pick_partitions(mirror, |value| {
            (value.state != PartitionState::Stopped).then_some(value.state)
        });
        let mut unstopped = unstopped
            .into_iter()
            .map(|(key, state)| (key.partition, state));
        // Ignore partitions that the destination does not have. Their states may be left over from
        // an earlier topic with the same name and more partitions.
        let first_unstopped = unstopped.find(|(partition, _)| {
            self.switch.has(&partition.topic)
                && context.destination.leaders().partition(partition).is_some()
        });

        Writability::of(&records, first_unstopped)
    }

    async fn warn_of_late_records(&mut self) {
        let source = self.switcher.source_name();
        let reading = late_records_warning(self.switcher.context(), &self.switch);
        let outcome = timeout(LAST_READING_TIMEOUT, reading).await;
        let outcome = outcome.unwrap_or_else(|_| Err(format!("{source} is unreachable")));

        match outcome {
            Ok(None) => {}
            Ok(Some(warning)) => self.add_warning(warning),
            Err(reason) => self.add_warning(format!(
                "the standby had caught up at the switch, but truemirror could not check {source} \
                 for later writes: {reason}"
            )),
        }
    }

    async fn give_up(&mut self) -> Result<(), Interrupted> {
        let reason = self.switch.reason.clone();
        if self.switch.options.fence {
            self.lift_fence().await;
        }

        self.record(SwitchStep::GivenUp, reason.as_deref()).await?;
        let mirror = &self.switcher.context().mirror;
        let site = self.switcher.context().destination.name();
        warn!(
            ended_command = "switch", site, result = "given up", %mirror, switch = self.switch.id,
            reason = reason.as_deref(), "the switch was aborted; mirroring continues"
        );
        Ok(())
    }

    /// Removes the write fence of an aborted switch from the topics that are still mirrored. A
    /// topic that has failed over in the meantime is writable on the destination, so its fence
    /// stays. Otherwise both clusters would accept writes.
    async fn lift_fence(&mut self) {
        let switcher = self.switcher;
        let context = switcher.context();
        let source = switcher.source_name();

        let mut mirrored = self.switch.topics.clone();
        mirrored.retain(|topic| {
            let record = context.states.model().topic(&context.mirror, topic);
            record.is_none_or(|record| record.desired != DesiredState::Stopped)
        });
        if mirrored.len() < self.switch.topics.len() {
            self.add_warning(format!(
                "the write fence stays on {source} for the topics that have failed over"
            ));
        }

        let lifted = timeout(LIFT_TIMEOUT, switcher.fence.lift(&mirrored)).await;
        let failure = match lifted {
            Ok(Ok(())) => return,
            Ok(Err(error)) => chain(&error).to_string(),
            Err(_) => format!(
                "{source} is unreachable. To get the command that removes the fence, run: \
                 truemirror describe --mirror {}",
                context.mirror
            ),
        };
        self.add_warning(format!(
            "{source} may still deny writes; truemirror keeps trying to remove the write fence: \
             {failure}"
        ));
    }
}
