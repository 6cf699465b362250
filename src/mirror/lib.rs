//! The data path of one mirror: it fetches from the source and appends to the destination at the
//! same offsets. The decision logic is in `domain`; this crate does the I/O.
//!
//! ```text
//! source leader --Fetch--> fetcher --batches--> plan --> queue
//!     --> append machine --> lane --Produce--> destination leader
//! ```
//!
//! One task for each mirror owns all of its partitions. It never waits for a single broker: each
//! request is a future, and its response is an event of the task. So a slow broker delays only its
//! own partitions, and no partition needs a lock. The tasks of the connections move the bytes. For
//! each batch, this task reads a header, computes two checksums and moves a few pointers. Workers
//! (`host::workers`) decompress and compress.
//!
//! Each component owns its state, takes the partitions as an argument, and adds its requests,
//! timers and actions to `Effects`. Components never call each other: this file is the event loop
//! that routes between them.

mod admission;
mod append;
mod audience;
mod bulk;
mod changes;
mod compare;
mod config_holds;
mod context;
mod effects;
pub mod example;
mod fetch;
mod gaps;
mod keys;
mod memory;
pub mod observer;
mod offsets;
mod ownership;
mod partition;
mod rate_limit;
mod response;
mod retention;
mod share_groups;
mod state_reader;
mod state_writer;
pub mod status;
mod stop;
mod takeovers;
#[cfg(test)]
mod tests;
mod throttles;
mod timed_cluster;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep_until};
use tracing::warn;
use truemirror_domain::append::{AppendMachine, Effect, EndRead, PRODUCER_EXPIRATION};
use truemirror_domain::partition::{Event, State};
use truemirror_domain::side::{BySide, Side};

use self::append::{Appenders, Markers, OverlappedMarkers, Reads, StuckWatermarks};
use self::audience::Audiences;
use self::bulk::BulkFills;
use self::changes::Changes;
use self::compare::{Aligner, Verifier};
use self::config_holds::ConfigHolds;
use self::context::Context;
pub use self::context::MirrorParts;
use self::effects::{Effects, PartitionAction, TICK, Timer};
use self::fetch::Fetchers;
use self::gaps::Gaps;
use self::keys::{PartitionKey, Tag};
use self::memory::Memory;
use self::partition::Partitions;
use self::response::{PartitionResponse, Response, Written};
use self::retention::Trimmer;
use self::state_reader::StateReader;
use self::state_writer::StateWriter;
use self::status::{Limits, OpenTransactions, Reporter};
use self::stop::Stops;
use self::takeovers::Takeovers;

/// How long a mirror that is shutting down waits for responses in flight. If one is still missing,
/// the next start reads the destination's log.
const END_GRACE: Duration = Duration::from_millis(2_500);

/// Replaces `END_GRACE` during a takeover. If truemirror left without handing its partitions back,
/// their clients would wait until its broker session expires.
pub const TAKEOVER_GRACE: Duration = Duration::from_secs(10);

/// Runs the data path of one mirror until `parts.stop` is cancelled. Then it awaits the responses
/// in flight.
#[truemirror_host::boxed]
pub async fn run(parts: MirrorParts) {
    Mirror::new(parts).run().await;
}

struct Mirror {
    cx: Context,
    effects: Effects,
    partitions: Partitions,
    memory: Memory,
    changes: Changes,

    // The components.
    fetchers: Fetchers,
    appenders: Appenders,
    markers: Markers,
    overlapped_markers: OverlappedMarkers,
    reads: Reads,
    stuck_watermarks: StuckWatermarks,
    state_reader: StateReader,
    state_writer: StateWriter,
    aligner: Aligner,
    verifier: Verifier,
    retention: Trimmer,
    gaps: Gaps,
    audiences: Audiences,
    bulks: BulkFills,
    stops: Stops,
    takeovers: Takeovers,
    config_holds: ConfigHolds,
    open_transactions: OpenTransactions,
    reporter: Reporter,
    /// A status report is due, but waits for the destination's high watermarks to be read.
    is_report_due: bool,
}

impl Mirror {
    fn new(parts: MirrorParts) -> Self {
        let cx = Context::new(parts);

        let mut effects = Effects::default();
        for timer in [
            Timer::Tick,
            Timer::Report,
            Timer::ProducerExpiration,
            Timer::Starts,
            Timer::ShownEnds,
            Timer::ShareGroups(Side::Source),
            Timer::ShareGroups(Side::Destination),
        ] {
            effects.wake_at(cx.started_at, timer);
        }

        let fetchers = Fetchers::new(&cx);
        let appenders = Appenders::new(&cx);
        Self {
            effects,
            partitions: Partitions::default(),
            memory: Memory::new(Arc::clone(&cx.parts.memory_bytes)),
            changes: Changes::of(&cx.parts),
            takeovers: Takeovers::new(fetchers.pace(), appenders.pace(), &cx),
            fetchers,
            appenders,
            markers: Markers::default(),
            overlapped_markers: OverlappedMarkers::default(),
            reads: Reads::default(),
            stuck_watermarks: StuckWatermarks::new(&cx),
            state_reader: StateReader::default(),
            state_writer: StateWriter::default(),
            aligner: Aligner::default(),
            verifier: Verifier::default(),
            retention: Trimmer::default(),
            gaps: Gaps::default(),
            audiences: Audiences::default(),
            bulks: BulkFills::default(),
            stops: Stops::default(),
            config_holds: ConfigHolds::default(),
            open_transactions: OpenTransactions::default(),
            reporter: Reporter::new(),
            is_report_due: false,
            cx,
        }
    }

    async fn run(&mut self) {
        let stop = self.cx.parts.stop.clone();
        let mut ending_since = None;
        let mut next_assignment_at = Instant::now();

        // Both futures are created outside the loop, so that they need not register again after
        // each response.
        let mut stopped = pin!(stop.cancelled());
        let mut timer = pin!(sleep_until(next_assignment_at));

        loop {
            self.work();
            if self.cx.is_ending {
                // End any takeover, so that the real brokers lead its partitions again as soon as
                // possible.
                self.advance_takeovers();
                let waited = ending_since.get_or_insert_with(Instant::now).elapsed();
                if self.may_end(waited) {
                    break;
                }
            }

            let wake_at = self
                .effects
                .next_timer_at()
                .unwrap_or_else(|| Instant::now() + TICK);
            if timer.deadline() != wake_at {
                timer.as_mut().reset(wake_at);
            }

            tokio::select! {
                biased;
                () = &mut stopped, if !self.cx.is_ending => self.cx.is_ending = true,
                Some(response) = self.effects.next_response() => self.handle_arrived(response),
                changed = self.cx.parts.topics.changed(),
                    if !self.cx.is_ending && next_assignment_at <= Instant::now() =>
                {
                    match changed {
                        Ok(()) => next_assignment_at = self.assign_changed_topics(),
                        Err(_) => self.cx.is_ending = true,
                    }
                }
                // Each created topic also changes the destination's leaders, so these changes are
                // delayed until `next_assignment_at` too.
                Ok(()) = self.changes.destination_leaders.changed(),
                    if next_assignment_at <= Instant::now() => self.follow_destination_leaders(),
                Ok(()) = self.changes.source_leaders.changed() => self.follow_source_leaders(),
                Ok(()) = self.changes.membership.changed() => self.assign(),
                Ok(()) = self.changes.states.changed(), if !self.state_reader.has_timer() => {
                    self.state_reader.schedule(&mut self.effects);
                }
                () = &mut timer => self.fire_timers(),
                Some(reply) = self.cx.parts.observer_requests.next() => {
                    let limits = self.limits();
                    // The asking task may have given up.
                    reply.send(status::observations(&mut self.partitions, &limits, &self.cx)).ok();
                }
            }
        }

        self.report_end();
    }

    /// True if a mirror that is shutting down has nothing left to await, or has `waited` long
    /// enough.
    fn may_end(&self, waited: Duration) -> bool {
        let grace = if self.takeovers.leads() {
            TAKEOVER_GRACE
        } else {
            END_GRACE
        };
        let is_drained = self.appenders.in_flight() == 0 && !self.takeovers.is_running();
        is_drained || waited >= grace
    }

    fn report_end(&mut self) {
        self.reporter.report_memory(0, &self.cx);

        if self.takeovers.leads() {
            warn!(
                mirror = %self.cx.name,
                "mirror ended during a takeover; the next start gives the partitions back to \
                 their brokers"
            );
        }

        let unanswered = self.appenders.in_flight();
        if unanswered > 0 {
            warn!(
                mirror = %self.cx.name,
                unanswered,
                "mirror ended with unacknowledged appends; the next start resumes at the \
                 destination's end offset"
            );
        }
    }

    /// Runs all pending effects and actions, and sends all requests that are due.
    fn work(&mut self) {
        self.notice_freeze();
        loop {
            while let Some((tag, effect)) = self.effects.next_machine_effect() {
                if self.partitions.current(tag).is_some() {
                    self.effects
                        .schedule(tag.key, PartitionAction::Machine(effect));
                    self.run_actions();
                }
            }

            let Self {
                cx,
                effects,
                partitions,
                memory,
                ..
            } = self;
            self.state_writer.send(partitions, cx, effects);
            self.reads.send(cx, effects);
            self.stops.send(cx, effects);
            self.markers.send(partitions, cx, effects);
            self.overlapped_markers.send(partitions, cx, effects);
            self.aligner.send(partitions, cx, effects);
            self.bulks.send(partitions, cx, effects);
            self.appenders.send(partitions, memory, cx, effects);
            self.fetchers.send(partitions, memory, cx, effects);

            self.run_actions();
            // An append can find a lost connection, which leads to more work.
            if !self.effects.has_machine_effects() {
                return;
            }
        }
    }

    fn notice_freeze(&mut self) {
        if self.effects.was_frozen() {
            self.cx.ownership.note_freeze();
        }
    }

    /// Applies a change of the topics, and returns the earliest time for applying the next one.
    /// `assign` goes through all partitions, so topics that come in a burst should share one call.
    fn assign_changed_topics(&mut self) -> Instant {
        let begun_at = Instant::now();
        self.assign();

        let next_assignment_at = Instant::now() + begun_at.elapsed() * 10;
        self.effects.wake_at(next_assignment_at, Timer::Topics);
        next_assignment_at
    }

    /// Applies the current topics and the current group membership.
    fn assign(&mut self) {
        self.cx.topics = Arc::clone(&self.cx.parts.topics.borrow_and_update());
        let membership = Arc::clone(&self.changes.membership.borrow_and_update());
        self.cx.members.update(&membership);

        if self.cx.ownership.renew(&membership) {
            self.partitions.reset();
        }

        self.config_holds.update(&self.cx.topics);
        self.partitions
            .assign(&membership, &self.cx, &mut self.effects);
        self.run_actions();

        self.follow_destination_leaders();
        self.read_states();
    }

    fn follow_destination_leaders(&mut self) {
        self.changes.destination_leaders.mark_unchanged();
        self.takeovers.replicas_changed();
        append::follow_leaders(&mut self.partitions, &self.cx, &mut self.effects);
        self.follow_source_leaders();
    }

    fn follow_source_leaders(&mut self) {
        self.changes.source_leaders.mark_unchanged();
        self.fetchers
            .follow_leaders(&mut self.partitions, &mut self.memory, &self.cx);
    }

    fn read_states(&mut self) {
        self.state_reader
            .read(&mut self.partitions, &self.cx, &mut self.effects);
        self.run_actions();
        retention::trim_for_switch(&mut self.partitions, &self.cx, &mut self.effects);
    }

    fn advance_takeovers(&mut self) {
        self.takeovers.advance(
            &mut self.partitions,
            &mut self.memory,
            &self.cx,
            &mut self.effects,
        );
        self.run_actions();
    }

    // ---- actions

    fn run_actions(&mut self) {
        while let Some((key, action)) = self.effects.next_action() {
            self.run_action(key, action);
        }
    }

    fn run_action(&mut self, key: PartitionKey, action: PartitionAction) {
        let Self {
            cx,
            effects,
            partitions,
            ..
        } = self;
        let Some(partition) = partitions.get_mut(key) else {
            return;
        };

        match action {
            PartitionAction::Reconcile => partition.on(Event::Reconcile, cx, effects),
            PartitionAction::Begin => retention::begin(partition, cx, effects),
            PartitionAction::Copy => {
                gaps::finish(partition, cx, effects);
                partition.forget_missed_deletions(effects);
                partition.consider_bulk(cx);
                partition.on(Event::Copy, cx, effects);
            }
            PartitionAction::Advance => match partition.state() {
                State::Stopping { .. } => {
                    stop::end_futile_wait(partition, cx, effects);
                    gaps::advance_stop(partition, cx, effects);
                    let is_in_backlog = self.fetchers.is_in_backlog(partition);
                    let inputs = stop::inputs(partition, is_in_backlog, cx);
                    partition.on(Event::StopStep(inputs), cx, effects);
                }
                State::Draining { .. } if partition.is_drained() => {
                    partition.on(Event::Drained, cx, effects)
                }
                _ => {}
            },
            PartitionAction::FailIfBlocked => partition.fail_if_blocked(cx, effects),
            PartitionAction::Release => {
                let rebalance = self.changes.membership.borrow().round;
                partitions.release(key, rebalance, cx);
            }
            PartitionAction::Fetch => {
                if !self.fetchers.wake_for(partition) {
                    self.follow_source_leaders();
                }
            }
            PartitionAction::Append => {
                self.bulks.advance(partition, cx, effects);
                self.appenders.list(partition, cx);
            }
            PartitionAction::WriteState => self.state_writer.wake(key),
            PartitionAction::HoldConfigs => self.config_holds.request(&partition.name().topic, cx),
            PartitionAction::AllowHoldAgain => self.config_holds.forget(&partition.name().topic),
            PartitionAction::ReadGroups => self.gaps.read_groups(cx, effects),
            PartitionAction::ReadAudience => self.audiences.read(cx, effects),
            PartitionAction::ReadWatermark => {
                self.reads.read_watermarks(partitions, &[key], cx, effects)
            }
            PartitionAction::Trim => retention::trim(partitions, &[key], cx, effects),
            PartitionAction::Takeover => self.takeovers.queue(key, effects),
            PartitionAction::ReadSourceEnds => self.stops.read_source_ends(partition, cx),
            PartitionAction::ReadUndecided(range) => {
                stop::read_undecided(partition, range, cx, effects)
            }
            PartitionAction::Machine(effect) => match effect {
                Effect::None => {}
                Effect::ReadEnd => self.reads.queue(partition, &effect, cx, effects),
                Effect::ReadProducer => {
                    self.reads.queue(partition, &effect, cx, effects);
                    self.appenders.note_losses(partition, cx);
                }
                Effect::Wait { pause, id } => {
                    effects.wake_in(pause, Timer::Waited(partition.tag(), id))
                }
                Effect::Compare { log_end_offset } => {
                    self.aligner.queue(partition, log_end_offset, cx, effects)
                }
                Effect::Ready { cursor } => append::resumed(partition, cursor, cx, effects),
                Effect::Acknowledged { end_offset } => {
                    partition.acknowledged(end_offset, cx, effects)
                }
                Effect::SendFillers {
                    producer_epoch,
                    count,
                } if partition.machine().is_overlapping() => {
                    self.overlapped_markers
                        .queue(partition, producer_epoch, count, cx, effects)
                }
                Effect::SendFillers {
                    producer_epoch,
                    count,
                } => self
                    .markers
                    .queue(partition, producer_epoch, count, cx, effects),
                Effect::Fail(failure) => append::failed(partition, &failure, cx, effects),
            },
        }
    }

    /// Passes an event to a partition's append state machine. Does nothing if the machine has been
    /// replaced since `tag` was taken.
    fn drive(&mut self, tag: Tag, event: impl FnOnce(&mut AppendMachine) -> Effect) {
        if let Some(partition) = self.partitions.current(tag) {
            partition.drive(&mut self.effects, event);
        }
    }

    // ---- responses

    /// Handles all responses that have arrived, so that the next requests serve them together.
    fn handle_arrived(&mut self, first: Response) {
        self.handle(first);
        while let Some(Some(response)) = self.effects.next_response().now_or_never() {
            self.handle(response);
        }
    }

    fn handle(&mut self, response: Response) {
        let Self {
            cx,
            effects,
            partitions,
            ..
        } = self;

        match response {
            Response::Fetched(end) => {
                if let Some(records) = self.fetchers.ended(*end, partitions, cx, effects) {
                    self.run_actions();
                    let partitions = &mut self.partitions;
                    let memory = &mut self.memory;
                    self.fetchers
                        .queue(records, partitions, memory, &self.cx, &mut self.effects);
                }
            }
            Response::Recoded(job) => {
                self.fetchers
                    .recoded(job, partitions, &mut self.memory, effects)
            }
            Response::Joined(job) => {
                self.appenders
                    .joined(*job, partitions, &mut self.memory, effects)
            }
            Response::Encoded(key, filled) => self.appenders.encoder().ended(key, *filled, effects),
            Response::Produced(produced) => {
                self.fetchers.wake_for_broker(produced.lane.broker);
                self.appenders.produced(produced, partitions, cx, effects);
            }
            Response::Connected(lane, connection) => self
                .appenders
                .connected(lane, connection, partitions, cx, effects),
            Response::Pinged(lane, took) => self.appenders.pinged(lane, took),
            Response::Others(response) => self.appenders.others_read(response, cx),
            Response::LogEnds(ends) => {
                for (tag, end) in ends {
                    self.log_end_read(tag, end);
                }
            }
            Response::Watermarks {
                broker,
                watermarks,
                took,
            } => {
                self.reads
                    .watermarks_read(broker, &watermarks, took, partitions, effects);
                self.run_actions();
                let keys: Vec<_> = watermarks.iter().map(|(tag, _)| tag.key).collect();
                retention::trim(&mut self.partitions, &keys, &self.cx, &mut self.effects);
                if self.is_report_due && !self.reads.is_reading_watermarks() {
                    self.report(Instant::now());
                }
            }
            Response::WatermarksChecked(watch) => self.stuck_watermarks.checked(watch, partitions),
            Response::Filled(lane, responses) => self
                .markers
                .filled(lane, responses, partitions, cx, effects),
            Response::FillersDecided(decided) => self
                .overlapped_markers
                .decided(decided, partitions, cx, effects),
            Response::FillersResponded(answered) => {
                self.overlapped_markers.answered(answered, partitions)
            }
            Response::Aligned {
                pair,
                tag,
                alignment,
            } => self
                .aligner
                .aligned(pair, partitions.current(tag), alignment, cx, effects),
            Response::Verified {
                tag,
                offsets,
                report,
            } => self
                .verifier
                .verified(partitions, tag, offsets, report, cx, effects),
            Response::Written(responses) => {
                for Written {
                    key,
                    write,
                    response,
                } in responses
                {
                    if let Some(partition) = partitions.get_mut(key) {
                        self.state_writer
                            .written(partition, write, response, cx, effects);
                    }
                }
            }
            Response::StateRead(key, state) => {
                if let Some(partition) = partitions.get_mut(key) {
                    self.state_writer.state_read(partition, state, cx, effects);
                }
            }
            Response::StopEnds(responses) => {
                stop::source_ends_read(partitions, responses, cx, effects)
            }
            Response::EpochEnds(ends) => stop::epoch_ends_read(partitions, ends),
            Response::RestingEnds {
                source_ends,
                destination_high_watermarks,
            } => status::resting_ends_read(
                partitions,
                &source_ends,
                &destination_high_watermarks,
                effects,
            ),
            Response::Audience { acls, subscribers } => {
                self.audiences
                    .responded(&acls, &subscribers, partitions, cx, effects)
            }
            Response::Readers(readers) => self.gaps.groups_read(&readers, partitions, effects),
            Response::ShareGroups(search) => {
                effects.wake_in(search.pause(), Timer::ShareGroups(search.side));
                cx.shared_topics.add(search, &cx.name);
            }
            Response::OwnEnd {
                key,
                log_end,
                own_end,
            } => gaps::own_end_read(partitions, key, log_end, own_end, cx, effects),
            Response::Bulk(response) => self.bulks.responded(response, partitions, cx, effects),
            Response::ProducerExpiration(expiration) => {
                cx.producer_expiration = Some(expiration.unwrap_or(PRODUCER_EXPIRATION));
                self.read_states();
            }
            Response::TakeoverEnded(outcomes) => {
                self.takeovers.ended(outcomes, partitions, cx, effects)
            }
            Response::Tidied(outcome) => self.takeovers.tidied(outcome, cx, effects),
            Response::Partitions(responses) => {
                for (tag, response) in responses {
                    self.handle_for_partition(tag, response);
                }
            }
        }
        self.run_actions();
    }

    fn log_end_read(&mut self, tag: Tag, response: Option<EndRead>) {
        let partition = self.partitions.get_mut(tag.key);
        let end = partition.and_then(|partition| {
            let end = append::log_end_read(partition, response, &mut self.effects)?;
            append::foreign_writes::check_growth(partition, &end, &self.cx, &mut self.effects);
            Some(end)
        });
        self.run_actions();

        self.drive(tag, |machine| match end {
            Some(end) => machine.end_read(end),
            None => machine.read_failed(),
        });
    }

    fn handle_for_partition(&mut self, tag: Tag, response: PartitionResponse) {
        let Self {
            cx,
            effects,
            partitions,
            ..
        } = self;
        let Some(partition) = partitions.current(tag) else {
            return;
        };

        match response {
            PartitionResponse::Producer(Some(entry)) => {
                partition.drive(effects, |machine| machine.producer_read(entry))
            }
            PartitionResponse::Producer(None) => {
                partition.drive(effects, AppendMachine::read_failed)
            }
            PartitionResponse::ForeignWriter {
                offset,
                reason,
                producer_id,
            } => {
                append::foreign_writer_read(partition, offset, &reason, producer_id, cx, effects);
            }
            PartitionResponse::ClientWrote => partition.drive(effects, AppendMachine::client_wrote),
            PartitionResponse::Tail { end, unconfirmed } => {
                compare::tail_read(partition, end, unconfirmed, effects)
            }
            PartitionResponse::SourceLog { offset, log } => {
                fetch::source_log_read(partition, offset, log, cx, effects)
            }
            PartitionResponse::UnfetchedEnds(ends) => status::unfetched_ends_read(partition, ends),
            PartitionResponse::Hole(hole) => fetch::hole_read(partition, hole, effects),
            PartitionResponse::Bounds {
                start,
                high_watermark,
            } => retention::bounds_read(partition, start, high_watermark, cx, effects),
            PartitionResponse::Starts {
                destination,
                source,
            } => retention::compare_starts(partition, destination, source, cx, effects),
            PartitionResponse::Trimmed(outcome) => {
                self.retention.trimmed(partition, outcome, cx, effects)
            }
            PartitionResponse::OpenTransaction(transaction) => {
                status::open_transaction_read(partition, transaction, cx, effects)
            }
            PartitionResponse::Undecided(undecided) => {
                stop::undecided_read(partition, undecided, cx, effects)
            }
        }
    }

    // ---- timers

    fn fire_timers(&mut self) {
        self.notice_freeze();
        let now = Instant::now();
        while let Some(timer) = self.effects.next_due_timer(now) {
            self.fire(timer, now);
            self.run_actions();
        }
    }

    fn fire(&mut self, timer: Timer, now: Instant) {
        let Self {
            cx,
            effects,
            partitions,
            ..
        } = self;

        match timer {
            Timer::Tick => {
                effects.wake_in(TICK, timer);
                self.advance_takeovers();
                self.tick(now);
            }
            Timer::Report => {
                effects.wake_in(status::report_pause(partitions), timer);
                self.verifier.earn(partitions, cx);
                self.reporter.report_memory(self.memory.held_bytes(), cx);
                self.request_report(now);
            }
            Timer::Waited(tag, id) => self.drive(tag, |machine| machine.waited(id)),
            Timer::Retry(key) => partitions.each(&[key], |partition| {
                partition.on(Event::RetryDue, cx, effects)
            }),
            Timer::EndDelay(key) => {
                partitions.each(&[key], |partition| partition.source.is_delayed = false);
                effects.schedule(key, PartitionAction::Fetch);
            }
            Timer::OldLeader(key, position_id) => {
                if let Some(partition) = partitions.get_mut(key)
                    && partition.position_id() == position_id
                {
                    append::give_up_responses(partition, effects);
                }
            }
            Timer::Fetch(key) => self.fetchers.wake(key),
            Timer::Append(key) => self.appenders.wake(key),
            Timer::ProducerExpiration => {
                let request = append::read_producer_expiration(cx.destination());
                effects.send(request.map(Response::ProducerExpiration));
            }
            // This timer only wakes the event loop, whose next pass applies the changed topics.
            Timer::Topics => {}
            Timer::ReadStates => {
                self.state_reader.timer_fired();
                self.read_states();
            }
            Timer::WriteState(key) => self.state_writer.wake(key),
            Timer::Starts => {
                effects.wake_in(cx.parts.config.metadata_refresh_interval, timer);
                retention::read_bounds(partitions, cx, effects);
            }
            Timer::ShownEnds => {
                status::read_resting_ends(partitions, cx, effects);
                status::read_unfetched_ends(partitions, cx, effects);
            }
            Timer::ShareGroups(side) => {
                effects.send(share_groups::search(cx.cluster(side)).map(Response::ShareGroups));
            }
            Timer::Takeover => self.advance_takeovers(),
            Timer::RateLimit(Side::Source) => self.fetchers.end_rate_limit(),
            Timer::RateLimit(Side::Destination) => self.appenders.end_rate_limit(),
        }
    }

    /// Reads the destination's high watermarks, and reports the status once they have arrived. The
    /// lag counts from them, so an older value would add all records that have been mirrored since.
    fn request_report(&mut self, now: Instant) {
        let keys = self.busy_partitions();
        self.reads
            .read_watermarks(&self.partitions, &keys, &self.cx, &mut self.effects);

        // If the previous report is still waiting, a broker has not responded for a whole interval.
        // Report without it. The lag of its partitions grows meanwhile.
        if self.is_report_due || !self.reads.is_reading_watermarks() {
            self.report(now);
        }
        self.is_report_due = self.reads.is_reading_watermarks();
    }

    fn report(&mut self, now: Instant) {
        self.is_report_due = false;
        status::measure(&mut self.partitions, now, &self.cx);
        retention::find_missed_deletions(&mut self.partitions, now, &self.cx, &mut self.effects);
        let limits = self.limits();
        self.reporter
            .report(&mut self.partitions, &limits, now, &self.cx);
    }

    fn busy_partitions(&self) -> Vec<PartitionKey> {
        let busy = self
            .partitions
            .iter()
            .filter(|partition| !partition.is_idle());
        busy.map(|partition| partition.key()).collect()
    }

    /// Repeats the actions that no response triggers.
    fn tick(&mut self, now: Instant) {
        let keys: &[_] = &self.busy_partitions();
        let Self {
            cx,
            effects,
            partitions,
            ..
        } = self;

        partitions.each(keys, |partition| {
            partition.free_stalled_queue(now);
            gaps::tick(partition, now, effects);
            let unconfirmed_since = partition.source.unconfirmed_since();
            partition.on(Event::SourceLeader { unconfirmed_since }, cx, effects);
            // Retry filling offsets that have no record on the source. The process may not have
            // been allowed to fill them earlier.
            if partition.queue.next_hole().is_some() || partition.state().lead_in().is_some() {
                effects.schedule(partition.key(), PartitionAction::Append);
            }
        });

        self.bulks.tick(partitions, keys, cx, effects);
        self.appenders.encoder().drop_unused(partitions);

        // Memory may have been freed without a response that would wake the fetchers, or a
        // partition may have been given up.
        self.fetchers.wake_all();
        // The process may have regained contact with its group, which allows it to append again.
        self.appenders.wake_waiting();

        self.reads.read_watermarks(partitions, keys, cx, effects);
        self.stuck_watermarks
            .check(partitions, keys, now, cx, effects);
        retention::trim(partitions, keys, cx, effects);

        self.open_transactions
            .check(partitions, keys, now, cx, effects);

        for partition in partitions.among(keys) {
            match partition.state() {
                // Try again to start mirroring. The request for the topic's config overrides may
                // have found the queue to `sync` full, or the topic may not have been ready.
                State::Aligning { .. } => effects.schedule(partition.key(), PartitionAction::Copy),
                // Advance a partition that is stopping or draining even without a response. Its
                // append state machine gives up on a response that never comes, and may then keep
                // trying to compare both logs for as long as the source is unreachable.
                state if state.goes_on() => {
                    effects.schedule(partition.key(), PartitionAction::Advance)
                }
                _ => {}
            }
        }
        self.run_actions();

        self.verifier
            .send(&mut self.partitions, now, &self.cx, &mut self.effects);

        // Publish changed partition states without waiting for the next report, because operators
        // may be waiting for them.
        if status::has_new_states(&self.partitions, keys.is_empty(), &self.cx) {
            status::publish(&self.partitions, &self.limits(), now, &self.cx);
        }
    }

    fn limits(&self) -> Limits {
        Limits {
            rate: self
                .fetchers
                .rate_limit_reason()
                .or_else(|| self.appenders.rate_limit_reason()),
            throttling: BySide {
                source: self.fetchers.throttles().brokers(),
                destination: self.appenders.throttles().brokers(),
            },
            backing_off: self.appenders.backing_off(),
            round_trips: self.fetchers.round_trips(),
        }
    }
}
