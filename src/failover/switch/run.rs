//! Carries out one planned switch: prepares it, sets the write fence, waits for the
//! destination to catch up, syncs the final consumer offsets, stops the topics, and waits until the
//! topics are writable and restored. Each step is written to the switch record before it takes
//! effect, so that another process can resume. `domain::failover::switch` chooses the next task,
//! and decides when the destination has caught up.
//!
//! Until `SwitchRun::stop`, the topics are still mirrored, so an abort only has to remove the write
//! fence.

use std::convert::identity;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use truemirror_coordinator::Unavailable;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::stop_stage::StopStage;
use truemirror_domain::failover::switch::{Event, Progress, SwitchAction};
use truemirror_domain::reasons::Reason;
use truemirror_domain::shard::{Command, StopOptions, SwitchRefusal};
use truemirror_domain::state_topic::commands::PromotionCause;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::switch::{EpochRaising, Fencing};
use truemirror_domain::state_topic::switch::{SwitchStep, SwitchValue};
use truemirror_domain::status::JobName;
use truemirror_domain::types::TopicPartition;
use truemirror_readiness::Measured;
use truemirror_wire::mirror_rpc::is_for_all;

use super::context::Switcher;
use super::context::event_from_sync_error;
use super::ends::read_ends;
use super::last_rounds::check_failures;
use super::late_records::late_records_warning;
use super::preparations::{Facts, Prepared, Quiet};

/// The pause between two polls of the partition states.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// The additional pause between two polls of the states, unless the state topic changes.
const UNCHANGED_PAUSE: Duration = Duration::from_millis(500);

/// The minimum time between the last write of the switch record and one that only updates the
/// reason for waiting.
const REASON_PAUSE: Duration = Duration::from_secs(2);

/// How long a comparison of the end offsets remains valid as the basis for the stop.
const COMPARISON_LIFETIME: Duration = Duration::from_secs(5);

/// Until its last comparison, a switch lists the source's partitions again only after this time.
const LISTING_LIFETIME: Duration = Duration::from_secs(2);

/// How often a switch that waits for its topics records the time that has passed.
const ELAPSED_TIME_INTERVAL: Duration = Duration::from_secs(30);

/// The timeout for removing the write fence. After that, the write fence job keeps trying.
const LIFT_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for the final check of the source. It is short because the operator is waiting.
const LATE_WRITES_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a switch must restart from its switch record.
#[derive(Debug, thiserror::Error)]
pub(super) enum Interrupted {
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// A step was not written, because the switch record has changed in the meantime, or the
    /// comparison of end offsets that the step relies on is too old.
    #[error("the state has changed in the meantime")]
    Outdated,
}

/// One attempt by this process to complete a switch.
pub(super) struct SwitchRun<'s> {
    switcher: &'s Switcher,
    /// When this attempt began, and how old the switch was then.
    began: (Instant, Duration),
    /// The switch record as this process last wrote it, plus the changes for the next write.
    switch: SwitchValue,
    /// True once the blockers were checked after the confirmation.
    is_admitted: bool,
    /// `None` until this process has prepared the switch.
    prepared: Option<Prepared>,
    /// The warnings about groups, the write fence and the ACL sync. Each offset sync replaces
    /// them, because a cause can go away while the switch waits.
    last_warnings: Vec<String>,
    /// The stop must raise leader epochs, unless a comparison shows that none can rise any further.
    needs_elections: bool,
    listing: Option<Listing>,
}

/// The partitions of the switch, when all of them were MIRRORING.
struct Listing {
    at: Instant,
    partitions: Vec<TopicPartition>,
}

impl<'s> SwitchRun<'s> {
    pub(super) fn new(switcher: &'s Switcher, switch: SwitchValue) -> Self {
        let now_ms = (switcher.context().wall_clock_ms)();
        Self {
            switcher,
            began: (Instant::now(), switch.age(now_ms)),
            is_admitted: switch.step > SwitchStep::Check,
            needs_elections: switch.options.epochs != EpochRaising::Off,
            switch,
            prepared: None,
            last_warnings: Vec::new(),
            listing: None,
        }
    }

    /// Continues from the recorded step until the switch is done or aborted.
    pub(super) async fn finish(&mut self) -> Result<(), Interrupted> {
        loop {
            match self.switch.step {
                // The stop has been decided, but may not be recorded for every topic. Repeating it
                // needs no new comparison.
                SwitchStep::Stop => self.stop(Instant::now()).await?,
                SwitchStep::Writable | SwitchStep::Restore => {
                    Box::pin(self.wait_until_restored()).await?
                }
                SwitchStep::GivingUp => Box::pin(self.abort()).await?,
                SwitchStep::Done | SwitchStep::GivenUp => return Ok(()),
                _ => Box::pin(self.run_until_decided()).await?,
            }
        }
    }

    fn age(&self) -> Duration {
        let (began_at, age_then) = self.began;
        age_then.saturating_add(began_at.elapsed())
    }

    fn time_since_last_record(&self) -> Duration {
        self.age().saturating_sub(self.switch.time())
    }

    /// Writes the switch record with this step and reason. Fails with `Outdated` if the stored
    /// step is no longer the one that this process knows.
    async fn record(
        &mut self,
        step: SwitchStep,
        reason: Option<Arc<Reason>>,
    ) -> Result<(), Interrupted> {
        let recorded_step = self.switch.step;
        self.switch.spend(self.time_since_last_record());
        self.switch.step = step;
        self.switch.reason = reason;

        let context = self.switcher.context();
        let switch = self.switch.clone();
        let advancing = context
            .states
            .decide(&context.mirror, move |draft, mirror| {
                draft.advance_switch(mirror, recorded_step, switch)
            });
        if !advancing.await? {
            return Err(Interrupted::Outdated);
        }
        Ok(())
    }

    async fn give_up(&mut self, reason: Reason) -> Result<(), Interrupted> {
        self.record(SwitchStep::GivingUp, Some(Arc::new(reason)))
            .await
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

        let reason = reason.map(|facts| Arc::new(Reason::without_code(facts)));
        let is_new_reason = reason != self.switch.reason;
        let pause = if is_new_reason {
            REASON_PAUSE
        } else {
            ELAPSED_TIME_INTERVAL
        };
        if self.time_since_last_record() >= pause {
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
            self.age(),
        );

        // The command may have requested a preparation. If that has already watched the source, the
        // time without writes counts towards the wait for the producers to stop.
        if let Some(Facts {
            mut prepared,
            quiet,
        }) = self.switcher.preparations.take(&self.switch.options)
        {
            prepared.settings.outdate();
            self.prepared = Some(prepared);
            if let Some(Quiet { since, logs }) = quiet {
                progress.count_earlier_quiet(logs, since.elapsed(), self.age());
            }
        }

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
                    return self.give_up(reason.clone()).await;
                }
                SwitchAction::ReadLater => sleep(progress.pause(self.age())).await,
                SwitchAction::Read
                | SwitchAction::Prepare
                | SwitchAction::Fence
                | SwitchAction::SyncOffsets => {}
            }

            // The step is recorded before its task runs. So a process that resumes the switch knows
            // that a write fence may exist.
            self.record_progress(progress.step(), progress.reason())
                .await?;

            last_task_began = Instant::now();
            let time_left = self.switch.options.timeout.saturating_sub(self.age());
            let cancelled = self.switcher.until_cancelled(self.switch.id);
            let outcome = tokio::select! {
                biased;
                // A request that creates the fence could otherwise arrive after its removal.
                () = cancelled, if task != SwitchAction::Fence => return Err(Interrupted::Outdated),
                outcome = timeout(time_left, Box::pin(self.do_task(&task))) => outcome,
            };
            task = match outcome {
                Ok(event) => progress.on(event?, self.age()),
                Err(_) => progress.timed_out(),
            };
        }
    }

    /// Performs one task, and returns its outcome as an event for `Progress`.
    async fn do_task(&mut self, task: &SwitchAction) -> Result<Event, Interrupted> {
        match task {
            SwitchAction::Prepare => Ok(self.admit_and_prepare().await.unwrap_or_else(identity)),
            SwitchAction::Fence => Ok(self.set_fence().await),
            SwitchAction::SyncOffsets => Ok(self
                .sync_last_changes()
                .await
                .err()
                .unwrap_or(Event::OffsetsSynced)),
            SwitchAction::Read if !self.is_admitted => self.read_and_admit().await,
            SwitchAction::Read
            | SwitchAction::ReadLater
            | SwitchAction::Stop
            | SwitchAction::GiveUp(_) => self.read_and_check().await,
        }
    }

    /// Clients may be waiting, so the blockers are checked beside the first read. A failure does not
    /// count yet, because the read may have a more precise reason.
    async fn read_and_admit(&mut self) -> Result<Event, Interrupted> {
        let switcher = self.switcher;
        let SwitchValue {
            topics, options, ..
        } = self.switch.clone();
        let (event, admission) =
            tokio::join!(self.read_and_check(), switcher.admit(&topics, &options));
        self.is_admitted = admission.is_ok();
        event
    }

    async fn admit_and_prepare(&mut self) -> Result<Event, Event> {
        if !self.is_admitted {
            let SwitchValue {
                topics, options, ..
            } = &self.switch;
            self.switcher.admit(topics, options).await?;
            self.is_admitted = true;
        }
        self.ensure_prepared().await
    }

    /// Prepares the switch, unless a preparation is still valid. A process that has resumed the
    /// switch gets here with the fence in place.
    async fn ensure_prepared(&mut self) -> Result<Event, Event> {
        if self.prepared.as_ref().is_some_and(Prepared::is_valid) {
            return Ok(Event::Allowed);
        }

        let SwitchValue {
            topics, options, ..
        } = &self.switch;
        self.prepared = Some(self.switcher.prepare(topics, options).await?);
        Ok(Event::Prepared)
    }

    /// Denies writes to the topics on the source, so that its end offsets stop moving. The fence is
    /// recorded before its ACLs are created, so it can be removed even after a crash.
    async fn set_fence(&mut self) -> Event {
        let SwitchValue {
            topics, options, ..
        } = &self.switch;
        let switcher = self.switcher;

        // Syncing the settings now saves the clients time. After an error it is still due later.
        let settings = self.prepared.as_mut();
        let settings = settings
            .map(|prepared| switcher.sync_settings(topics, options, &mut prepared.settings));
        match tokio::join!(
            switcher.fence.set(topics, options.fence),
            OptionFuture::from(settings)
        ) {
            (Ok(()), _) => Event::Fenced,
            (Err(error), _) => Event::Blocker(chain(&error).to_string().into()),
        }
    }

    /// Syncs the final consumer offsets, ACLs and settings. Clients are waiting, so this reads the
    /// groups a second time only if the first read leaves a doubt.
    async fn sync_last_changes(&mut self) -> Result<(), Event> {
        self.ensure_prepared().await?;

        let switcher = self.switcher;
        let topics = &self.switch.topics;
        let is_fenced = self.switch.options.fence == Fencing::All;
        let fence_warning = is_fenced.then(|| Box::pin(switcher.fence.hand_over_warning(topics)));
        let options = &self.switch.options;
        let settings = self.prepared.as_mut();
        let settings = settings
            .map(|prepared| switcher.sync_settings(topics, options, &mut prepared.settings));

        // Open transactions are checked here, before the end offsets are compared again. That
        // comparison then includes the markers of all transactions that have ended by now.
        let (
            transactions,
            round,
            failed_jobs,
            settings,
            share_group_warning,
            fence_warning,
            epochs,
        ) = tokio::join!(
            switcher.check_transactions(topics),
            switcher.sync_offsets(topics),
            switcher.context().jobs.last_rounds(&[JobName::Acls]),
            OptionFuture::from(settings),
            Box::pin(switcher.share_group_warning(topics)),
            OptionFuture::from(fence_warning),
            switcher.epochs.compare(topics, options),
        );
        self.last_warnings = Vec::from_iter(share_group_warning);
        self.last_warnings.extend(fence_warning.flatten());
        self.needs_elections = epochs.is_none();
        self.last_warnings.extend(epochs.into_iter().flatten());

        settings.transpose()?;

        let measured = Measured {
            has_failed_acl_sync: failed_jobs.contains_key(&JobName::Acls),
            ..Measured::default()
        };
        check_failures(failed_jobs, &mut self.last_warnings)?;
        transactions?;
        let round = round?;
        if let Some(reason) = round.deferred {
            return Err(Event::Waiting(reason));
        }
        self.last_warnings.extend(round.warning);

        // The full check takes time, so it runs only if the offset sync alone cannot show that the
        // stop is safe.
        if round.may_skip || measured.has_failed_acl_sync || switcher.needs_more_than_offsets() {
            switcher.check_before_stop(topics, &measured).await?;
        }

        let warnings = switcher.carry_late_offsets(&self.switch.options).await;
        self.last_warnings
            .extend(warnings.map_err(|error| event_from_sync_error("consumer offsets", error))?);
        Ok(())
    }

    /// Reads the logs, and checks that the switch may go on.
    async fn read_and_check(&mut self) -> Result<Event, Interrupted> {
        let switcher = self.switcher;
        if let Err(event) = switcher.check_commands(&self.switch) {
            return Ok(event);
        }

        if self.switch.step != SwitchStep::Compare {
            return self.read_logs().await;
        }

        let switch = self.switch.clone();
        match tokio::join!(self.read_logs(), switcher.check_ground(&switch)) {
            (Ok(Event::Read { .. }), Err(event)) => Ok(event),
            (event, _) => event,
        }
    }

    /// Updates the switch's topics to those that the source has added or deleted, and reads the end
    /// offsets of all partitions on both clusters.
    async fn read_logs(&mut self) -> Result<Event, Interrupted> {
        let switcher = self.switcher;
        let asked_at = self.age();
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
            // A topic that the operator has named must not be left out silently.
            let named = dropped
                .iter()
                .find(|topic| self.switch.options.names.contains(topic));
            if named.is_some() || remaining.is_empty() {
                let refusal = SwitchRefusal::Unmirrored(Arc::clone(named.unwrap_or(first)));
                return Ok(Event::Blocker(refusal.to_string().into()));
            }

            // Drop the topics that are no longer mirrored. A recreated topic is added to the switch
            // again as soon as its mirroring restarts.
            self.switch.topics = remaining;
            self.listing = None;
            self.record(step, None).await?;
        }

        // The last comparison always has a new listing, so no partition escapes it.
        let listing = self.listing.take().filter(|listing| {
            step != SwitchStep::Compare && listing.at.elapsed() < LISTING_LIFETIME
        });
        let listing = match listing {
            Some(listing) => listing,
            None => match Box::pin(self.list_partitions()).await? {
                Ok(partitions) => Listing {
                    at: Instant::now(),
                    partitions,
                },
                Err(event) => return Ok(event),
            },
        };

        match read_ends(context, &listing.partitions).await {
            Ok(logs) => {
                self.listing = Some(listing);
                Ok(Event::Read { asked_at, logs })
            }
            Err(event) => Ok(event),
        }
    }

    /// Returns the partitions of the switch if all of them are MIRRORING, and adds the source's new
    /// topics to it. The inner error is the event to report instead.
    async fn list_partitions(&mut self) -> Result<Result<Vec<TopicPartition>, Event>, Interrupted> {
        let switcher = self.switcher;
        let step = self.switch.step;
        let listed = switcher
            .list_partitions(&self.switch.topics, &self.switch.options.patterns)
            .await;
        let partitions = match listed {
            Ok(partitions) => partitions,
            Err(event) => return Ok(Err(event)),
        };

        if !partitions.added_topics.is_empty() {
            let admission = switcher.admit(&partitions.added_topics, &self.switch.options);
            if let Err(event) = admission.await {
                return Ok(Err(event));
            }
            if let Some(prepared) = &mut self.prepared {
                prepared.settings.outdate();
            }

            let mut topics = [partitions.added_topics, self.switch.topics.clone()].concat();
            topics.sort();
            self.switch.topics = topics;
            self.record(step, None).await?;
            return Ok(Err(Event::Added));
        }

        let lacks_partitions = !partitions.not_begun.is_empty();
        if self.switch.lacks_partitions != lacks_partitions {
            self.switch.lacks_partitions = lacks_partitions;
            self.record(step, None).await?;
        }
        Ok(match partitions.not_begun.first() {
            Some(partition) => Err(Event::Waiting(format!(
                "mirroring of {partition} has not started"
            ))),
            None => Ok(partitions.mirroring),
        })
    }

    fn add_warning(&mut self, warning: String) {
        let mirror = &self.switcher.context().mirror;
        warn!(%mirror, warning, "the switch continues with a warning");
        self.switch.warnings.push(warning.into());
    }

    /// Records the stop of all topics. From then on the switch cannot be aborted. `compared_at` is
    /// when the last comparison of the end offsets began.
    async fn stop(&mut self, compared_at: Instant) -> Result<(), Interrupted> {
        let prepared = self.prepared.take().into_iter();
        for warning in prepared
            .flat_map(|prepared| [prepared.warnings, prepared.settings.warnings].concat())
            .chain(take(&mut self.last_warnings))
        {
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
            raise_epochs: self.needs_elections,
        };
        let command = states.pairing(mirror).map(|pairing| Command {
            is_for_all: options.is_for_all,
            ..pairing.command(PromotionCause::Switch, None)
        });

        if self.needs_elections && self.switch.options.epochs == EpochRaising::Requested {
            let time_left = self.switch.options.timeout.saturating_sub(self.age());
            self.switcher.epochs.allow(time_left);
        }

        // The source can receive records after the comparison, so a stale one does not allow the
        // stop.
        let deadline = compared_at + COMPARISON_LIFETIME;
        let switch = self.switch.clone();
        let stopping = states.decide(mirror, move |draft, mirror| {
            // After the deadline, for example because the process was frozen, nothing changes, and
            // the comparison must be repeated.
            Instant::now() <= deadline
                && draft.stop_switch(mirror, switch.step, switch, options, command.as_ref())
        });
        if !stopping.await? {
            return Err(Interrupted::Outdated);
        }

        let topics = self.switch.topics.len();
        info!(%mirror, topics, "the standby has caught up: the switch is stopping its topics");
        self.switch.step = SwitchStep::Stop;
        self.record(SwitchStep::Writable, None).await
    }

    /// Waits until the topics are writable and their configs are restored, and completes the
    /// switch. This has no timeout, because a stop cannot be aborted. The switch record says what it
    /// is waiting for.
    async fn wait_until_restored(&mut self) -> Result<(), Interrupted> {
        let context = self.switcher.context();
        let model = context.states.model();
        let mut changes = model.watch();
        loop {
            let has_read_stop = model.switch(&context.mirror).is_some_and(|switch| {
                switch.id == self.switch.id && switch.step >= SwitchStep::Writable
            });
            if !has_read_stop {
                let reason = "this process has not read the new states yet";
                self.record_progress(self.switch.step, Some(reason)).await?;
            } else if let Some(topic) = self.restarted_topic() {
                let reason = format!(
                    "topic {topic} was started again during the switch; the other topics stay \
                     switched"
                );
                return self.give_up(reason.into()).await;
            } else if let Some((stage, topic)) = self.earliest_stage() {
                let step = match stage {
                    StopStage::Stopping(..) | StopStage::Releasing => self.switch.step,
                    StopStage::Restoring => SwitchStep::Restore,
                };
                self.record_progress(step, Some(&stage.in_words(&topic)))
                    .await?;
            } else {
                break;
            }

            // Poll sparingly. Each poll reads the states of all partitions, which takes CPU time
            // away from stopping them.
            sleep(POLL_PAUSE).await;
            timeout(UNCHANGED_PAUSE, changes.changed()).await.ok();
        }

        // The command tells the operator to start the clients when it sees this step.
        self.record_progress(SwitchStep::Restore, None).await?;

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

    fn restarted_topic(&self) -> Option<Arc<str>> {
        let context = self.switcher.context();
        let unstopped = context.states.model().unstopped_topics(&context.mirror);
        unstopped.into_iter().find(|topic| self.switch.has(topic))
    }

    /// The topic whose stop has come least far. `None` if all stops are complete.
    fn earliest_stage(&self) -> Option<(StopStage, Arc<str>)> {
        let mut stages = self.switcher.context().stop_stages();
        stages.retain(|topic, _| self.switch.has(topic));
        stages
            .into_iter()
            .map(|(topic, stage)| (stage, topic))
            .min()
    }

    /// Checks the source once for late writes. They only cause a warning, because clients may
    /// already be writing to the destination.
    async fn warn_of_late_records(&mut self) {
        let source = self.switcher.source_name();
        let check = late_records_warning(self.switcher.context(), &self.switch);
        let outcome = timeout(LATE_WRITES_TIMEOUT, check).await;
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

    /// Completes an abort. `GivingUp` is already recorded, so no process can still stop a topic for
    /// this switch. A switch also ends here if one of its topics is started again after the stop.
    async fn abort(&mut self) -> Result<(), Interrupted> {
        let reason = self.switch.reason.clone();
        if self.switch.options.fence.is_on() {
            self.lift_fence().await?;
        }

        self.record(SwitchStep::GivenUp, reason.clone()).await?;
        let mirror = &self.switcher.context().mirror;
        let site = self.switcher.context().destination.name();
        warn!(
            ended_command = "switch", site, result = "given up", %mirror, switch = self.switch.id,
            reason = reason.as_deref().map(Reason::to_string), "the switch was aborted"
        );
        Ok(())
    }

    /// Removes the write fence of an aborted switch from the topics that are still mirrored. A
    /// topic that has failed over in the meantime is writable on the destination, so its fence
    /// stays. Otherwise both clusters would accept writes.
    async fn lift_fence(&mut self) -> Result<(), Interrupted> {
        let switcher = self.switcher;
        let context = switcher.context();
        let source = switcher.source_name();

        // The read model may not show a failover yet that has just aborted this switch.
        let (_, records) = context.states.records_here(&context.mirror).await?;
        let mut mirrored = self.switch.topics.clone();
        mirrored.retain(|topic| {
            let record = records.get(topic);
            record.is_none_or(|record| record.desired != DesiredState::Stopped)
        });
        if mirrored.len() < self.switch.topics.len() {
            self.add_warning(format!(
                "the write fence stays on {source} for the topics that have failed over"
            ));
        }

        let lifted = timeout(LIFT_TIMEOUT, switcher.fence.lift(&mirrored)).await;
        let failure = match lifted {
            Ok(Ok(())) => return Ok(()),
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
        Ok(())
    }
}
