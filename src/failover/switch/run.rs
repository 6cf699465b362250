//! Carries out one switch from its record: does the tasks, and records each step before its effect.
//! Must not decide when the copy is complete: `domain::failover::switch` does.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use truemirror_coordinator::Unavailable;
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::{Event, Progress, Task};
use truemirror_domain::shard::{Command, StopOptions};
use truemirror_domain::state_topic::commands::Cause;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::switch::{SwitchStep, SwitchValue};
use truemirror_domain::status::JobName;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::records::log::Log;
use truemirror_sync::jobs::RoundError;
use truemirror_verify::bounds::TIMEOUT;
use truemirror_wire::mirror_rpc::is_for_all;

use super::context::Switcher;
use super::logs::offsets;

/// The pause between two readings of ends or states.
const PAUSE: Duration = Duration::from_millis(50);

/// A new reason for a wait is recorded this long after the last record.
const REASON_PAUSE: Duration = Duration::from_secs(2);

/// A comparison of the logs allows the stop for this long.
const FRESH: Duration = Duration::from_secs(5);

/// The time limit of the attempt to lift the write fence. Its own job goes on after that.
const LIFT: Duration = Duration::from_secs(10);

/// The time limit of the last reading of the source. The destination is writable, and the operator
/// waits.
const LAST_READING: Duration = Duration::from_secs(2);

/// The logs that the last reading reads at the same time.
const READ_AT_ONCE: usize = 8;

/// The offsets that partitions of the source have got since the stop.
type Grown = BTreeMap<TopicPartition, Range<i64>>;

/// The time since the start of a switch: the recorded time, and then the time on the clock of this
/// process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    pub(super) id: i32,
    recorded: Duration,
    since: Instant,
}

impl Clock {
    pub(super) fn of(value: &SwitchValue) -> Self {
        Self {
            id: value.id,
            recorded: value.time(),
            since: Instant::now(),
        }
    }

    fn now(self) -> Duration {
        self.recorded.saturating_add(self.since.elapsed())
    }
}

/// Why a switch must begin again from its record.
#[derive(Debug, thiserror::Error)]
pub(super) enum Interrupted {
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    #[error("the state has changed in the meantime")]
    Overtaken,
}

pub(super) struct Run<'s> {
    pub(super) switcher: &'s Switcher,
    pub(super) clock: Clock,
    /// Its step is the recorded one.
    pub(super) value: SwitchValue,
    /// They become warnings if the switch reaches its stop.
    pub(super) losses: Vec<String>,
}

impl Run<'_> {
    pub(super) async fn finish(&mut self) -> Result<(), Interrupted> {
        loop {
            match self.value.step {
                SwitchStep::Stop => self.stop(Instant::now()).await?,
                SwitchStep::Writable => Box::pin(self.until_writable()).await?,
                SwitchStep::GivingUp => Box::pin(self.give_up()).await?,
                SwitchStep::Done | SwitchStep::GivenUp => return Ok(()),
                _ => Box::pin(self.until_decided()).await?,
            }
        }
    }

    /// The time since the last record.
    fn unrecorded(&self) -> Duration {
        self.clock.now().saturating_sub(self.value.time())
    }

    async fn record(&mut self, step: SwitchStep, reason: Option<&str>) -> Result<(), Interrupted> {
        let context = self.switcher.context();
        let from = self.value.step;
        let time = self.unrecorded();
        self.value.spend(time);
        self.value.step = step;
        self.value.reason = reason.map(Arc::from);
        let value = self.value.clone();
        let written = context.states.advance_switch(&context.mirror, from, value);
        written.await?.then_some(()).ok_or(Interrupted::Overtaken)
    }

    /// Records a new step at once, and a new reason now and then.
    async fn show(&mut self, step: SwitchStep, reason: Option<&str>) -> Result<(), Interrupted> {
        if step != self.value.step {
            self.record(step, None).await?;
        } else if reason != self.value.reason.as_deref() && self.unrecorded() >= REASON_PAUSE {
            self.record(step, reason).await?;
        }
        Ok(())
    }

    /// Runs the steps before the stop, until the stop or the giving up is recorded.
    async fn until_decided(&mut self) -> Result<(), Interrupted> {
        let mut progress = Progress::new(self.value.step, &self.value.options, self.clock.now());
        let mut task = Task::Read;
        let mut asked = Instant::now();
        loop {
            match &task {
                Task::Stop => {
                    if let Some(reason) = progress.reason() {
                        let mirror = &self.switcher.context().mirror;
                        warn!(%mirror, reason, "the switch waits no longer; if the source fails during the stop, the way back can find a difference");
                    }
                    return self.stop(asked).await;
                }
                Task::GiveUp(reason) => {
                    return self.record(SwitchStep::GivingUp, Some(reason)).await;
                }
                Task::ReadLater => sleep(PAUSE).await,
                Task::Read | Task::CheckRights | Task::Fence | Task::CopyCommits => {}
            }
            self.show(progress.step(), progress.reason()).await?;
            asked = Instant::now();
            let left = self.value.options.timeout.saturating_sub(self.clock.now());
            task = match timeout(left, Box::pin(self.work(&task))).await {
                Ok(event) => progress.on(event?, self.clock.now()),
                Err(_) => progress.timed_out(),
            };
        }
    }

    async fn work(&mut self, task: &Task) -> Result<Event, Interrupted> {
        let switcher = self.switcher;
        let topics = &self.value.topics;
        Ok(match task {
            Task::CheckRights => {
                // The last copy of configs comes before the fence, so that producers do not wait
                // for it.
                let all = topics.iter().cloned().collect();
                switcher.configs.clone().last_round(&all).await;
                self.losses = Box::pin(switcher.losses(topics)).await;
                switcher.check_rights(topics, &self.value.options).await
            }
            Task::Fence => match switcher.fence.set(topics).await {
                Ok(()) => Event::Fenced,
                Err(error) => Event::Obstacle(chain(&error).to_string()),
            },
            Task::CopyCommits => {
                // The comparison follows, and sees the markers of all transactions that have ended
                // by now.
                let (ended, copied, failed) = tokio::join!(
                    switcher.check_transactions(topics),
                    switcher.copy_commits(topics),
                    switcher.context().jobs.last_rounds()
                );
                for (job, error) in failed {
                    let (RoundError::Failed(reason)
                    | RoundError::Said(reason)
                    | RoundError::Passing(reason)
                    | RoundError::Unreached(reason)) = &error;
                    let words = format!(
                        "the last changes of {} are not copied: {reason}",
                        job.words().0
                    );
                    match error {
                        RoundError::Passing(_) | RoundError::Unreached(_) => {
                            return Ok(Event::Waiting(words));
                        }
                        _ if job == JobName::Acls => {
                            return Ok(Event::Obstacle(format!(
                                "{words}; or leave these ACLs out of [mirror.acls]"
                            )));
                        }
                        _ if self.losses.contains(&words) => {}
                        _ => self.losses.push(words),
                    }
                }
                ended.and(copied).err().unwrap_or(Event::Committed)
            }
            Task::Read | Task::ReadLater | Task::Stop | Task::GiveUp(_) => self.read().await?,
        })
    }

    async fn read(&mut self) -> Result<Event, Interrupted> {
        let switcher = self.switcher;
        let asked_at = self.clock.now();
        let step = self.value.step;
        let listed = switcher.list(&self.value.topics, &self.value.options.patterns);
        let listed = match listed.await {
            Ok(listed) => listed,
            Err(event) => return Ok(event),
        };
        if !listed.added.is_empty() {
            self.value.topics.extend(listed.added);
            self.value.topics.sort();
            self.record(step, None).await?;
            return Ok(Event::Added);
        }
        if self.value.lacks_partitions == listed.lacking.is_empty() {
            self.value.lacks_partitions = !listed.lacking.is_empty();
            self.record(step, None).await?;
        }
        if let Some(name) = listed.lacking.first() {
            return Ok(Event::Waiting(format!("the copy of {name} has not begun")));
        }
        let logs = switcher.logs(&listed.partitions).await;
        Ok(logs.map_or_else(|event| event, |logs| Event::Read { asked_at, logs }))
    }

    fn warn(&mut self, warning: String) {
        warn!(mirror = %self.switcher.context().mirror, warning, "the switch goes on with a warning");
        self.value.warnings.push(warning.into());
    }

    /// The point of no return. `compared_at` is the start of the last comparison.
    async fn stop(&mut self, compared_at: Instant) -> Result<(), Interrupted> {
        for loss in std::mem::take(&mut self.losses) {
            self.warn(loss);
        }
        let context = self.switcher.context();
        let time = self.unrecorded();
        self.value.spend(time);
        self.value.reason = None;
        let options = StopOptions {
            seen_offset: None,
            dry_run: false,
            is_for_all: is_for_all(&self.value.options.patterns),
            raise_epochs: self.value.options.raise_epochs,
        };
        let command = context
            .states
            .pairing(&context.mirror)
            .map(|pairing| Command {
                is_for_all: options.is_for_all,
                ..pairing.command(Cause::Switch, None)
            });
        let switch = (self.value.step, self.value.clone());
        let until = compared_at + FRESH;
        let stopped =
            (context.states).stop_switch(&context.mirror, switch, options, command, until);
        stopped.await?.then_some(()).ok_or(Interrupted::Overtaken)?;
        info!(mirror = %context.mirror, topics = self.value.topics.len(), "the copy is complete: the switch stops its topics");
        self.value.step = SwitchStep::Stop;
        self.record(SwitchStep::Writable, None).await
    }

    /// Has no time limit: a stop cannot be given up. The record says what it waits for.
    async fn until_writable(&mut self) -> Result<(), Interrupted> {
        let context = self.switcher.context();
        loop {
            match self.unwritable() {
                Ok(None) => break,
                Ok(Some(reason)) => self.show(SwitchStep::Writable, Some(&reason)).await?,
                Err(reason) => return self.record(SwitchStep::GivingUp, Some(&reason)).await,
            }
            sleep(PAUSE).await;
        }
        let late = timeout(LAST_READING, self.late_records()).await;
        match late.unwrap_or_else(|_| Err("the source does not respond".to_owned())) {
            Ok(None) => {}
            Ok(Some(warning)) => self.warn(warning),
            Err(reason) => self.warn(format!(
                "the copy was complete at the stop, but later writes to the source are unknown: \
                 {reason}"
            )),
        }
        self.record(SwitchStep::Done, None).await?;
        info!(mirror = %context.mirror, took = ?self.value.time(), "switch done: the destination is writable");
        Ok(())
    }

    /// Why a topic is not writable yet. An error if it will not become writable.
    fn unwritable(&self) -> Result<Option<String>, String> {
        let context = self.switcher.context();
        let model = context.states.model();
        let mirror = &context.mirror;
        let shown = model.switch(mirror).map(|shown| (shown.id, shown.step));
        if shown != Some((self.value.id, SwitchStep::Writable)) {
            return Ok(Some("this process has not read the stop yet".to_owned()));
        }
        let mut unfinished = None;
        for topic in &self.value.topics {
            // A deleted topic has nothing to wait for.
            let Some(record) = model.topic(mirror, topic) else {
                continue;
            };
            if record.desired != DesiredState::Stopped {
                return Err(format!(
                    "topic {topic} was started again after the stop; the other topics stay stopped"
                ));
            }
            unfinished = unfinished.or_else(|| record.is_unfinished().then_some(topic));
        }
        let states = model.pick_partitions(mirror, |value| {
            (value.state != PartitionState::Stopped).then_some(value.state)
        });
        let open = states.into_iter().find(|(key, _)| {
            // An earlier topic of this name can have had more partitions.
            self.value.has(&key.partition.topic)
                && context
                    .destination
                    .leaders()
                    .partition(&key.partition)
                    .is_some()
        });
        let open = open.map(|(key, state)| format!("{} is {state}", key.partition));
        Ok(open.or_else(|| Some(format!("topic {} is being restored", unfinished?))))
    }

    /// A producer that is not fenced can write at any time. Names the records that the source has
    /// got behind the stop.
    async fn late_records(&self) -> Result<Option<String>, String> {
        let context = self.switcher.context();
        let model = context.states.model();
        let mut keys: Vec<_> = model.partitions_of(&context.mirror).into_keys().collect();
        keys.retain(|key| self.value.has(&key.partition.topic));
        let names: Vec<_> = keys.iter().map(|key| key.partition.clone()).collect();
        let limit = context.request_timeout;
        let ends = offsets(&context.source, &names, OffsetKind::LogEnd, limit).await?;
        let grown = keys.iter().filter_map(|key| {
            let stopped_at = model.last_mirror(key)?.last_mirror_offset;
            let end = *ends.get(&key.partition)?;
            let has_grown = (0..end).contains(&stopped_at);
            has_grown.then(|| (key.partition.clone(), stopped_at..end))
        });
        let grown: Grown = grown.collect();
        let late = Box::pin(self.without_copies(grown)).await?;
        Ok(late.first().map(|(name, offset)| {
            format!(
                "the source has got records after the stop, in {name} from offset {offset} and in \
                 {} more partitions. The destination does not have them; stop their producer",
                late.len().saturating_sub(1)
            )
        }))
    }

    /// Clients can already write at the destination, and the pair copies their records to the
    /// source. Returns the other partitions, each with its first new offset.
    async fn without_copies(&self, grown: Grown) -> Result<Vec<(TopicPartition, i64)>, String> {
        let context = self.switcher.context();
        let names: Vec<_> = grown.keys().cloned().collect();
        let kind = OffsetKind::LogEnd;
        let limit = context.request_timeout;
        let ends = offsets(&context.destination, &names, kind, limit).await;
        let ends = ends.unwrap_or_default();
        let mut reads = Vec::new();
        for (name, new) in grown {
            // A copy is never ahead of its original, so such a log needs no read.
            let is_ahead = ends.get(&name).is_some_and(|end| *end < new.end);
            let record = context.states.model().topic(&context.mirror, &name.topic);
            let topic_id = record.unwrap_or_default().source_topic_id;
            reads.push(async move {
                let log = Log::new(&context.source, &name, topic_id).with_patience(TIMEOUT);
                let writer = match is_ahead {
                    true => Ok(None),
                    false => log.writer_at(new.start).await,
                };
                (name, new.start, writer)
            });
        }
        let mut reads = stream::iter(reads).buffered(READ_AT_ONCE);
        let mut late = Vec::new();
        while let Some((name, offset, writer)) = reads.next().await {
            let writer = writer.map_err(|error| chain(&error).to_string())?;
            if !writer.is_some_and(is_of_truemirror) {
                late.push((name, offset));
            }
        }
        Ok(late)
    }

    /// Lifts the write fence. It stays on stopped topics, whose copies are writable.
    async fn give_up(&mut self) -> Result<(), Interrupted> {
        let switcher = self.switcher;
        let reason = self.value.reason.clone();
        let context = switcher.context();
        if self.value.options.fence {
            let mut mirrored = Vec::new();
            for topic in &self.value.topics {
                let record = context.states.model().topic(&context.mirror, topic);
                if record.is_none_or(|record| record.desired != DesiredState::Stopped) {
                    mirrored.push(Arc::clone(topic));
                }
            }
            if mirrored.len() < self.value.topics.len() {
                self.warn("a write fence of the stopped topics stays at the source".to_owned());
            }
            let failure = match timeout(LIFT, switcher.fence.lift(&mirrored)).await {
                Ok(lifted) => lifted.err().map(|error| chain(&error).to_string()),
                Err(_) => Some(format!(
                    "the source does not respond. truemirror describe --mirror {} prints the \
                     command that removes the fence",
                    context.mirror
                )),
            };
            if let Some(failure) = failure {
                self.warn(format!(
                    "the source may still deny writes; truemirror retries to lift the write \
                     fence: {failure}"
                ));
            }
        }
        self.record(SwitchStep::GivenUp, reason.as_deref()).await?;
        warn!(mirror = %context.mirror, reason = reason.as_deref(), "the switch was given up; mirroring goes on");
        Ok(())
    }
}
