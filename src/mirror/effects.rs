//! The components of a mirror run on one task and never call each other. Instead they add *effects*
//! to this collector: requests to await, timers, and actions on a partition for another component.
//! The event loop in `lib.rs` executes them.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::future::pending;
use std::ops::Range;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::task::JoinSet;
use tokio::time::Instant;
use truemirror_domain::append::Effect;
use truemirror_domain::side::Side;

use super::keys::{FetcherKey, LaneKey, PartitionKey, Tag};
use super::response::{PartitionResponse, Response};

/// The interval of [`Timer::Tick`].
pub(crate) const TICK: Duration = Duration::from_millis(500);

/// A timer that is overdue by more than this shows that the process was suspended.
const FROZEN: Duration = Duration::from_secs(5);

/// Work on one partition that one component asks another to do.
#[derive(Debug)]
pub(crate) enum PartitionAction {
    /// Take the next step towards the desired state.
    Reconcile,
    /// Start mirroring. If the source's log starts above the end of the destination's log, first
    /// fill the offsets in between with placeholders.
    Begin,
    /// Start appending fetched records, if the topic is ready.
    Copy,
    /// Take the next step of stopping or pausing the partition, or of handing it to another
    /// process.
    Advance,
    /// Fail if a batch cannot be copied and everything before it has been appended.
    FailIfBlocked,
    /// Hand the partition to the process that it has been reassigned to.
    Release,
    Fetch,
    Append,
    /// An effect of the partition's append state machine that must run among these actions, instead
    /// of waiting in the queue of such effects.
    Machine(Effect),
    WriteState,
    /// Ask the `sync` job to apply the config overrides that the destination topic needs.
    HoldConfigs,
    /// Allow `HoldConfigs` to be requested again. The `sync` job does not retry failed config
    /// overrides on its own for a topic that is being stopped.
    AllowHoldAgain,
    /// Find the consumer groups that read destination topics with a gap.
    ReadGroups,
    /// Find out who could see the fillers of the initial sync.
    ReadAudience,
    ReadWatermark,
    /// Advance the destination's log start offset with DeleteRecords.
    Trim,
    /// Queue the partition for a takeover.
    Takeover,
    ReadSourceEnds,
    /// Read the source's transactions in these offsets after its last stable offset.
    ReadUndecided(Range<i64>),
}

/// The reason why the mirror's task wakes up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The periodic checks: for stalled queues, for offsets that wait to be filled, and for high
    /// watermarks.
    Tick,
    Report,
    /// A pause that a partition's append state machine asked for has ended. The number identifies
    /// the pause.
    Waited(Tag, u64),
    Retry(PartitionKey),
    EndDelay(PartitionKey),
    /// Stop waiting for the responses of a former leader. The number is the partition's
    /// `position_id`: if that has changed, the partition has already moved on.
    OldLeader(PartitionKey, u64),
    Fetch(FetcherKey),
    Append(LaneKey),
    ProducerExpiration,
    Topics,
    ReadStates,
    WriteState(PartitionKey),
    /// Read the start and end offsets of the destination's logs.
    Starts,
    /// Read the end offsets that the status shows for partitions that are not fetching.
    ShownEnds,
    /// Find the topics that share groups consume on this cluster.
    ShareGroups(Side),
    Takeover,
    RateLimit(Side),
}

/// The requests in flight, and a future that never ends.
///
/// A `FuturesUnordered` wakes its own task when it has polled all of its futures, and tokio then
/// wakes another thread. This would happen whenever a single request is in flight, as is typical
/// for a small transaction. The extra future is polled only once, so after that the set never polls
/// all of its futures.
struct Requests(FuturesUnordered<BoxFuture<'static, Response>>);

impl Default for Requests {
    fn default() -> Self {
        Self(FuturesUnordered::from_iter([pending::<Response>().boxed()]))
    }
}

impl Requests {
    fn push(&mut self, request: BoxFuture<'static, Response>) {
        self.0.push(request);
    }

    async fn next(&mut self) -> Option<Response> {
        if self.0.len() <= 1 {
            return None;
        }
        self.0.next().await
    }
}

/// The collector to which components add their effects. The buffers are reused, so an action
/// allocates nothing.
#[derive(Default)]
pub(crate) struct Effects {
    requests: Requests,
    timers: BinaryHeap<Reverse<(Instant, Timer)>>,
    /// A stack of actions. Those from index `stacked` on are new, and still in the order of their
    /// arrival. `next_action` reverses them, so that the first is popped first.
    actions: Vec<(PartitionKey, PartitionAction)>,
    stacked: usize,
    machines: VecDeque<(Tag, Effect)>,
}

impl Effects {
    pub(crate) fn send(&mut self, request: impl Future<Output = Response> + Send + 'static) {
        self.requests.push(request.boxed());
    }

    /// Sends a request about one partition.
    pub(crate) fn send_for(
        &mut self,
        tag: Tag,
        request: impl Future<Output = PartitionResponse> + Send + 'static,
    ) {
        self.send(request.map(move |response| Response::Partitions(vec![(tag, response)])));
    }

    pub(crate) fn wake_in(&mut self, pause: Duration, timer: Timer) {
        self.wake_at(Instant::now() + pause, timer);
    }

    pub(crate) fn wake_at(&mut self, at: Instant, timer: Timer) {
        self.timers.push(Reverse((at, timer)));
    }

    pub(crate) fn schedule(&mut self, key: PartitionKey, action: PartitionAction) {
        self.actions.push((key, action));
    }

    pub(crate) fn schedule_all(
        &mut self,
        key: PartitionKey,
        actions: impl IntoIterator<Item = PartitionAction>,
    ) {
        self.actions
            .extend(actions.into_iter().map(|action| (key, action)));
    }

    /// Queues an effect of an append state machine. It runs only after all responses that have
    /// already arrived are handled.
    pub(crate) fn machine(&mut self, tag: Tag, effect: Effect) {
        if effect != Effect::None {
            self.machines.push_back((tag, effect));
        }
    }

    /// True just after the process was suspended, which shows as a long overdue timer.
    pub(crate) fn was_frozen(&self) -> bool {
        self.next_timer_at().is_some_and(|at| at.elapsed() > FROZEN)
    }

    /// Returns actions depth first: those that an action has scheduled run before its successors,
    /// like nested calls.
    pub(super) fn next_action(&mut self) -> Option<(PartitionKey, PartitionAction)> {
        self.actions.get_mut(self.stacked..)?.reverse();
        self.stacked = self.actions.len().saturating_sub(1);
        self.actions.pop()
    }

    pub(super) fn next_machine_effect(&mut self) -> Option<(Tag, Effect)> {
        self.machines.pop_front()
    }

    pub(super) fn has_machine_effects(&self) -> bool {
        !self.machines.is_empty()
    }

    /// `None` if no request is in flight.
    pub(super) async fn next_response(&mut self) -> Option<Response> {
        self.requests.next().await
    }

    pub(super) fn next_timer_at(&self) -> Option<Instant> {
        self.timers.peek().map(|Reverse((at, _))| *at)
    }

    pub(super) fn next_due_timer(&mut self, now: Instant) -> Option<Timer> {
        if self.next_timer_at()? > now {
            return None;
        }
        self.timers.pop().map(|Reverse((_, timer))| timer)
    }

    #[cfg(test)]
    pub(super) fn drop_requests(&mut self) {
        self.requests = Requests::default();
    }
}

/// Starts `work` as a task of its own. The returned future has its result, or `None` if it has
/// panicked. Dropping that future aborts the task.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = Option<T>> {
    let mut task = JoinSet::new();
    task.spawn(work);
    async move { task.join_next().await?.ok() }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Wake, Waker};

    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn actions_scheduled_by_an_action_run_before_those_queued_after_it() {
        let mut effects = Effects::default();
        let mut order = Vec::new();
        effects.schedule(1, PartitionAction::Copy);
        effects.schedule(4, PartitionAction::Copy);
        while let Some((key, _)) = effects.next_action() {
            order.push(key);
            if key == 1 {
                effects.schedule(2, PartitionAction::Copy);
                effects.schedule(3, PartitionAction::Copy);
            }
        }
        assert_eq!(order, [1, 2, 3, 4]);
    }

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_single_request_wakes_the_task_only_when_its_response_arrives() {
        let mut effects = Effects::default();
        let wakes = Arc::<Wakes>::default();
        let waker = Waker::from(Arc::clone(&wakes));
        let mut cx = Context::from_waker(&waker);
        for round in 0..3 {
            let (respond, response) = oneshot::channel();
            effects.send(async move { Response::ProducerExpiration(response.await.ok()) });
            let mut next = pin!(effects.next_response());
            assert!(next.as_mut().poll(&mut cx).is_pending());
            let early = wakes.0.swap(0, Ordering::Relaxed);
            // The first round also polls the future that never ends.
            assert!(round == 0 || early == 0, "round {round}");
            respond.send(TICK).unwrap();
            assert_eq!(wakes.0.swap(0, Ordering::Relaxed), 1);
            assert!(next.as_mut().poll(&mut cx).is_ready());
        }
    }
}
