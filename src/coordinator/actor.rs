//! The task that coordinates one partition of the state topic (`__mirror_state`).
//!
//! It loads the partition, appends a *coordinator record* that names this process as the
//! partition's writer, and then serves requests in a fixed order: make the changes on a draft of
//! the state, append the resulting records, apply them, respond. It may do so only while this
//! process holds its lease.  `Coordinators` chooses which partitions get an actor.
//!
//! The lease alone does not exclude a second writer, since a process can freeze after checking it.
//! An append therefore counts only if it lands at the offset that this actor expects (`log`). After
//! any failed append, the actor discards its `Shard`, the partition's state in memory, and loads it
//! again.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use truemirror_domain::backoff::Backoff;
use truemirror_domain::error_chain::chain;
use truemirror_domain::shard::{Draft, Shard};
use truemirror_domain::state_topic::failover_point::{FailoverPoint, OldCluster};
use truemirror_domain::state_topic::notes::{Note, NoteKey};
use truemirror_domain::state_topic::values::{CoordinatorValue, StateKey, StateRecord, StateValue};
use truemirror_host::random::random;

use super::log::{LogError, StateLog};
use super::model::ReadModel;

/// How often the coordinator record is written again. That keeps the producer known to the broker,
/// which forgets a producer one day after its last record by default.
const COORDINATOR_RECORD_INTERVAL: Duration = Duration::from_secs(4 * 60 * 60);

/// Maximum number of decisions that share one draft.
const DECISIONS_PER_DRAFT: usize = 256;

/// Pauses between failed loads.
const RELOAD_BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(100),
    cap: Duration::from_secs(5),
};

/// Failed loads in a row before a WARN line. A normal leader election causes fewer failures.
const FAILURES_BEFORE_WARNING: u32 = 8;

/// How long to wait if another process has taken over a partition that, as far as we know, is still
/// assigned to us. The new group assignment reaches this process in that time.
const DEPOSED_PAUSE: Duration = Duration::from_secs(5);

/// How often the actor rechecks an expired lease.
const LEASE_PAUSE: Duration = Duration::from_millis(100);

/// Called when the records of a request are in the log. Dropped if their outcome is unknown.
pub(super) type Reply = Box<dyn FnOnce() + Send>;

/// One request: changes a draft, and returns the `Reply` that will send the response. If the
/// decision is dropped, its caller gets an error and retries.
pub(super) struct Decision(pub(super) Box<dyn FnOnce(&mut Draft<'_>) -> Reply + Send>);

pub(super) enum Request {
    Decide(Decision),
    /// Asks for the time of the partition's leader. The sender is dropped if that is unknown.
    ReadClock(oneshot::Sender<i64>),
}

/// Identifies this process in the coordinator record.
#[derive(Clone, Debug)]
pub(super) struct ProcessIdentity {
    /// The member ID of this process.
    pub(super) sidecar: Arc<str>,
    /// A random ID of this run of the process.
    pub(super) incarnation: Arc<str>,
    pub(super) address: Arc<str>,
}

pub(super) struct Actor {
    pub(super) index: i32,
    pub(super) identity: ProcessIdentity,
    pub(super) log: StateLog,
    /// Remembers the states of a deleted state topic, so that they can be restored to a new one.
    pub(super) model: ReadModel,
    pub(super) requests: mpsc::Receiver<Request>,
    pub(super) wall_clock_ms: fn() -> i64,
    /// Returns whether this actor still has its lease. The lease expires without contact with the
    /// group, because another process may have taken over. A later heartbeat renews it, unless this
    /// process has missed a generation of the group: the actor's states may be stale by then.
    pub(super) may_decide: Box<dyn Fn() -> bool + Send>,
    /// Called with true after a load, and with false before a reload.
    pub(super) report_loaded: Box<dyn Fn(bool) + Send>,
}

impl Actor {
    /// Runs until `stop`. Drops requests while it loads, so that their callers retry.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut failures = 0_u32;
        let mut has_served = false;

        loop {
            let loaded = tokio::select! {
                () = stop.cancelled() => return,
                loaded = load(&mut self.log, &mut self.requests) => loaded,
            };
            let outcome = match loaded {
                // Another process has written its coordinator record since this actor last served.
                // Taking the partition back at once would make the two depose each other in turn.
                // If the group has really moved the partition, this actor is stopped in the pause.
                Ok(shard) if has_served && self.other_coordinator(&shard).is_some() => {
                    has_served = false;
                    debug!(
                        partition = self.index,
                        "another process coordinates this state partition now"
                    );
                    tokio::select! {
                        () = stop.cancelled() => return,
                        () = drop_requests_for(&mut self.requests, DEPOSED_PAUSE) => continue,
                    }
                }
                Ok(mut shard) => {
                    has_served = true;
                    self.serve(&mut shard, &mut failures, &stop).await
                }
                Err(error) => Err(error),
            };
            (self.report_loaded)(false);

            match outcome {
                Ok(()) => return,
                Err(error) => {
                    failures = failures.saturating_add(1);
                    if failures == FAILURES_BEFORE_WARNING {
                        warn!(
                            partition = self.index, error = %chain(&error),
                            "cannot load a state partition, retrying; commands for its mirrors \
                             fail until then"
                        );
                    }
                    debug!(
                        partition = self.index, failures, error = %chain(&error),
                        "reloading a state partition"
                    );
                }
            }

            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep(RELOAD_BACKOFF.pause(failures, random())) => {}
            }
        }
    }

    /// Takes over the partition, then serves until `stop` or until the outcome of an append is
    /// unknown.
    async fn serve(
        &mut self,
        shard: &mut Shard,
        failures: &mut u32,
        stop: &CancellationToken,
    ) -> Result<(), LogError> {
        if let Some(other) = self.other_coordinator(shard) {
            debug!(
                partition = self.index, sidecar = %other.sidecar, address = %other.address,
                "taking over a state partition from another process"
            );
        }

        // Without a lease, the group may have given the partition to another process. Writing our
        // coordinator record would take it away from that process, so wait here.
        while !(self.may_decide)() {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = drop_requests_for(&mut self.requests, LEASE_PAUSE) => {}
            }
        }

        self.take_over(shard).await?;

        // Reset the count only now that an append has succeeded. A partition that loads but rejects
        // writes still counts as failing.
        *failures = 0;
        debug!(
            partition = self.index,
            keys = shard.states().count(),
            "state partition loaded"
        );
        (self.report_loaded)(true);

        let mut repeat_at = Instant::now() + COORDINATOR_RECORD_INTERVAL;
        let mut requests = Vec::new();
        loop {
            let received = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                count = self.requests.recv_many(&mut requests, DECISIONS_PER_DRAFT) => {
                    if count == 0 {
                        return Ok(());
                    }
                    Some(std::mem::take(&mut requests))
                }
                () = sleep_until(repeat_at) => None,
            };

            match received {
                // Dropping the requests is safe: nothing was decided or written, and the callers
                // retry.
                Some(_) if !(self.may_decide)() => {
                    debug!(
                        partition = self.index,
                        "lost contact with the group coordinator, rejecting state changes"
                    );
                }
                Some(requests) => self.serve_requests(shard, requests).await?,
                // The coordinator record is due again, and needs the lease like any other write.
                None if !(self.may_decide)() => repeat_at = Instant::now() + LEASE_PAUSE,
                None => {
                    let record = self.coordinator_record();
                    self.log.append(shard, record).await?;
                    repeat_at = Instant::now() + COORDINATOR_RECORD_INTERVAL;
                }
            }
        }
    }

    /// Appends the records that make this process the coordinator. If the partition has never had a
    /// coordinator, the state topic may have been deleted and recreated, so the states that this
    /// process remembers are written first.
    async fn take_over(&mut self, shard: &mut Shard) -> Result<(), LogError> {
        // If the last record of a key has a stale state epoch, compaction would keep only that one.
        // So the valid value is written again.
        let mut records = shard.overtaken();
        if !shard.is_taken_over() {
            self.log.confirm_topic().await?;
            let restored = self.model.restored(self.index, shard);
            debug!(
                partition = self.index,
                keys = restored
                    .iter()
                    .filter(|record| record.key.is_state())
                    .count(),
                "new state partition, restoring its states from memory"
            );
            records.extend(restored);
        }

        // The coordinator record comes last, because it marks the log as complete.
        records.extend(self.coordinator_record());
        self.log.append(shard, records).await
    }

    async fn serve_requests(
        &mut self,
        shard: &mut Shard,
        requests: Vec<Request>,
    ) -> Result<(), LogError> {
        let mut decisions = Vec::new();
        let mut clock_readers = Vec::new();
        for request in requests {
            match request {
                Request::Decide(decision) => decisions.push(decision),
                Request::ReadClock(reader) => clock_readers.push(reader),
            }
        }
        self.decide_and_append(shard, decisions).await?;

        if !clock_readers.is_empty()
            && let Some(time_ms) = self.log.broker_time_ms().await?
        {
            for reader in clock_readers {
                let _caller_gone = reader.send(time_ms);
            }
        }
        Ok(())
    }

    /// Decides all `decisions` on one draft, appends its records, and only then responds.
    async fn decide_and_append(
        &mut self,
        shard: &mut Shard,
        decisions: Vec<Decision>,
    ) -> Result<(), LogError> {
        let mut draft = Draft::new(shard);
        let replies: Vec<Reply> = decisions
            .into_iter()
            .map(|Decision(decide)| decide(&mut draft))
            .collect();
        let failover_times = draft.due_failover_times();
        let records = draft.finish();

        if !records.is_empty() {
            // Never cancel this append. On shutdown the actor waits for it, at most for the
            // append's own timeout.
            self.log.append(shard, records).await.inspect_err(|error| {
                warn!(
                    partition = self.index, error = %chain(error),
                    "the outcome of a state change is unknown; its callers retry"
                );
            })?;
        }

        for reply in replies {
            reply();
        }
        self.append_failover_times(shard, failover_times).await
    }

    /// Records when these `failovers` ended, by the broker's clock. This is appended
    /// after the state records of the failover itself, so that an error here cannot prevent the
    /// failover.
    async fn append_failover_times(
        &mut self,
        shard: &mut Shard,
        failovers: Vec<(NoteKey, OldCluster)>,
    ) -> Result<(), LogError> {
        if failovers.is_empty() {
            return Ok(());
        }
        let Some(time_ms) = self.log.broker_time_ms().await? else {
            debug!(
                partition = self.index,
                "the broker's time of a failover is unknown"
            );
            return Ok(());
        };

        let notes = failovers.into_iter().map(|(key, old_cluster)| {
            let point = FailoverPoint {
                time_ms: Some(time_ms),
                old_cluster,
            };
            StateRecord::note(key, Some(Note::FailoverTime(point)))
        });
        self.log.append(shard, notes.collect()).await
    }

    /// The partition's coordinator record, if another process or an earlier run has written it.
    fn other_coordinator<'s>(&self, shard: &'s Shard) -> Option<&'s CoordinatorValue> {
        match shard.get(&StateKey::Coordinator)? {
            StateValue::Coordinator(value) if value.incarnation != self.identity.incarnation => {
                Some(value)
            }
            _ => None,
        }
    }

    fn coordinator_record(&self) -> Vec<StateRecord> {
        let coordinator = CoordinatorValue {
            sidecar: Arc::clone(&self.identity.sidecar),
            incarnation: Arc::clone(&self.identity.incarnation),
            address: Arc::clone(&self.identity.address),
            time_ms: (self.wall_clock_ms)(),
        };
        let record = StateRecord {
            key: StateKey::Coordinator,
            value: Some(StateValue::Coordinator(coordinator)),
        };
        vec![record]
    }
}

/// Loads the log, and drops requests in the meantime.
async fn load(
    log: &mut StateLog,
    requests: &mut mpsc::Receiver<Request>,
) -> Result<Shard, LogError> {
    let loading = log.load();
    tokio::pin!(loading);
    loop {
        tokio::select! {
            biased;
            loaded = &mut loading => return loaded,
            Some(_dropped) = requests.recv() => {}
        }
    }
}

/// Drops all incoming requests until `pause` has elapsed.
async fn drop_requests_for(requests: &mut mpsc::Receiver<Request>, pause: Duration) {
    let until = Instant::now() + pause;
    loop {
        tokio::select! {
            () = sleep_until(until) => return,
            Some(_dropped) = requests.recv() => {}
        }
    }
}
