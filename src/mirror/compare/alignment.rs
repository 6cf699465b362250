//! Schedules the alignment of each partition, which makes sure that mirroring continues a matching
//! log. Only a few partitions are compared at a time. `verify::alignment` does the comparison, and
//! this file passes the result to the partition.

use std::collections::{BTreeMap, VecDeque};
use std::future::ready;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::OptionFuture;
use tokio::time::Instant;
use tracing::debug;
use truemirror_domain::append::unconfirmed::UnconfirmedOffsets;
use truemirror_domain::append::{Comparison, producer_id};
use truemirror_domain::failback::transactions::RecordedFailure;
use truemirror_domain::partition::{Event, Incomparable};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::state_topic::late_start::Start;
use truemirror_verify::alignment::{Alignment, Request, align};
use truemirror_verify::bounds::read_bounds;
use truemirror_verify::{BothTopics, PARTITIONS_AT_ONCE, PartitionHistory};

use super::markers::{self, MarkerLookups, follows_clients};
use super::tails::Tails;
use crate::context::Context;
use crate::effects::Effects;
use crate::keys::{FetcherKey, Tag};
use crate::partition::{Partition, Partitions};
use crate::response::Response;
use crate::timed_cluster::TimedCluster;

/// The maximum number of concurrent comparisons for one combination of a source leader and a
/// destination leader. Each combination has its own limit, so that a slow broker does not delay the
/// comparisons of others.
const AT_ONCE: usize = PARTITIONS_AT_ONCE;

/// The limit if the destination's log is empty. It is much higher, because such a comparison needs
/// only the start and end offsets of both logs, and all partitions share the requests for them.
const EMPTY_AT_ONCE: usize = 1_000;

/// Why a partition waits if its topic is
/// [outdated](truemirror_domain::topics::desired::TopicSet::outdated): mirroring of the topic has
/// been started again, and its metadata has not been reread since.
const NOT_LISTED: &str = "waiting for both clusters to list the topic";

#[derive(Debug, Default)]
pub(crate) struct Aligner {
    pairs: BTreeMap<FetcherKey, Comparisons>,
    coordinators: MarkerLookups,
    tails: Tails,
}

/// The comparisons between one source leader and one destination leader.
#[derive(Debug, Default)]
struct Comparisons {
    waiting: VecDeque<Waiting>,
    running: usize,
}

#[derive(Debug)]
struct Waiting {
    tag: Tag,
    /// The end of the destination's log.
    end: i64,
    /// The comparison begins when fewer than this number run.
    at_once: usize,
}

impl Aligner {
    /// Queues the comparison of a partition whose log on the destination ends at `end`.
    pub(crate) fn queue(
        &mut self,
        partition: &mut Partition,
        end: i64,
        cx: &Context,
        effects: &mut Effects,
    ) {
        if self.tails.delays_appends(partition, end, cx, effects) {
            return;
        }

        if partition.is_in_last_stop_steps() {
            // Mirroring of the partition is in the last steps of being stopped. All records that
            // the destination has by then stay there, so no comparison is needed.
            partition.drive(effects, |machine| machine.compared(Comparison::Equal));
        } else if let Some(pair) = partition.source.fetcher() {
            // The higher limit does not apply if earlier mirroring was stopped while the log was
            // empty. That comparison also reads the end offsets of the topic's other partitions.
            let needs_only_ends = end == 0 && partition.newest_turn(cx).stopped_end() != Some(0);
            let at_once = if needs_only_ends {
                EMPTY_AT_ONCE
            } else {
                AT_ONCE
            };
            let tag = partition.tag();
            let comparisons = self.pairs.entry(pair).or_default();
            comparisons.waiting.push_back(Waiting { tag, end, at_once });
        } else {
            cx.parts.source.request_refresh();
            partition.drive(effects, |machine| machine.compared(Comparison::Unavailable));
        }
    }

    pub(crate) fn send(
        &mut self,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        for (&pair, Comparisons { waiting, running }) in &mut self.pairs {
            let mut together = Vec::new();
            while let Some(next) = waiting.pop_front_if(|next| *running < next.at_once) {
                let Waiting { tag, end, .. } = next;
                let Some(partition) = partitions.current(tag) else {
                    continue;
                };
                *running = running.saturating_add(1);

                let request = request(partition, end, cx);
                if let Some(cause) = cause_to_wait(partition, cx)
                    && !request.is_stopping
                {
                    let alignment = Alignment::Unavailable(cause);
                    effects.send(ready(Response::Aligned {
                        pair,
                        tag,
                        alignment,
                    }));
                } else {
                    together.push((tag, request));
                }
            }
            if !together.is_empty() {
                send_together(pair, together, &mut self.coordinators, cx, effects);
            }
        }
    }

    /// Handles the result of a comparison. `partition` is `None` if its append state machine has
    /// been replaced since, which makes the result outdated.
    pub(crate) fn aligned(
        &mut self,
        pair: FetcherKey,
        partition: Option<&mut Partition>,
        alignment: Alignment,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let comparisons = self.pairs.entry(pair).or_default();
        comparisons.running = comparisons.running.saturating_sub(1);
        if comparisons.running == 0 && comparisons.waiting.is_empty() {
            self.pairs.remove(&pair);
        }

        if let Some(partition) = partition {
            let comparison = evaluate(partition, alignment, cx, effects);
            partition.drive(effects, |machine| machine.compared(comparison));
        }
    }
}

/// Why the comparison cannot begin yet.
fn cause_to_wait(partition: &Partition, cx: &Context) -> Option<String> {
    if cx.topics.outdated.contains(&partition.name().topic) {
        return Some(NOT_LISTED.to_owned());
    }

    let ids = partition.topic_ids();
    let model = cx.parts.states.model();
    if cx.parts.config.topics.start != Start::Earliest
        && !model.has_late_start(&cx.name, &partition.name().topic, ids)
    {
        return Some("the offsets of mirror.topics.start are not recorded yet".to_owned());
    }

    // The source topic may itself be the destination of another mirror, which may still have
    // placeholder records in it to keep offsets identical. A comparison would take them for real
    // records, and an initial copy would not see which offsets are really empty.
    let mirror = cx
        .parts
        .upstream
        .filling(partition.name(), partition.source_topic_id())?;
    Some(format!(
        "mirror {mirror} is still syncing the source topic, and the partition is not MIRRORING \
         there yet; wait, or stop that mirror"
    ))
}

/// Reads the start and end offsets of all these logs together. Each comparison then continues
/// independently.
fn send_together(
    pair: FetcherKey,
    requests: Vec<(Tag, Request)>,
    coordinators: &mut MarkerLookups,
    cx: &Context,
    effects: &mut Effects,
) {
    let names = requests
        .iter()
        .map(|(_, request)| request.sides.partition().clone());
    let names = names.collect::<Vec<_>>();
    let source = cx.parts.source.clone();
    let TimedCluster {
        cluster: destination,
        timeout,
    } = cx.destination();
    let needs_markers = requests.iter().any(|(_, request)| follows_clients(request));
    let lookup = needs_markers.then(|| coordinators.ask(&destination));

    let read = async move {
        let markers = OptionFuture::from(lookup).await;
        let bounds = read_bounds(&source, &destination, &names, timeout).await;
        (markers, Arc::new(bounds))
    };
    let read = read.boxed().shared();
    for (tag, request) in requests {
        let read = read.clone();
        let destination = cx.parts.destination.clone();
        effects.send(async move {
            let (markers, bounds_of) = read.await;
            let bounds = bounds_of(request.sides.partition());
            let cause_to_wait = match (&markers, &bounds) {
                (Some(markers), Ok(bounds)) if follows_clients(&request) => {
                    markers::cause_to_wait(&destination, &request, markers, bounds)
                }
                _ => None,
            };

            // Open transactions on the destination delay only the result "equal". A difference is
            // reported immediately, because the repair that removes it waits for open transactions
            // itself.
            let alignment = match (align(request, bounds).await, cause_to_wait) {
                (Alignment::Equal(_), Some(cause)) => Alignment::Unavailable(cause),
                (alignment, _) => alignment,
            };
            Response::Aligned {
                pair,
                tag,
                alignment,
            }
        });
    }
}

fn request(partition: &Partition, end: i64, cx: &Context) -> Request {
    let PartitionHistory {
        common,
        compacted_below,
        ..
    } = partition.history(cx);
    let generations = 0..=partition.recorded.value().producer_generation;
    let both = BothTopics {
        source: &cx.parts.source,
        destination: &cx.parts.destination,
        source_id: partition.source_topic_id(),
        destination_id: partition.destination_topic_id(),
    };
    let sides = both.to_align(partition.name(), cx.parts.request_timeout);

    Request {
        sides: sides.once_compacted_below(compacted_below),
        own_producer_ids: generations
            .map(|generation| producer_id(&cx.name, partition.name(), generation))
            .collect(),
        destination_log_end_offset: end,
        mirrored_before: !partition.recorded.value().is_new(),
        common,
        stopped_ends: partition.stopped_ends(common.stopped_end() == Some(end), cx),
        is_stopping: partition.state().stop().is_some(),
        unconfirmed: partition.tail.unconfirmed(),
        has_bulk_fillers: partition.fill_stage().needs_cleaner(),
    }
}

/// Builds the result for an append that has landed at the wrong offset. Consumers of the
/// destination may have read the wrong records, so the result has no offset at first, which
/// prevents an automatic repair. Once an operator has run `truemirror recover`, it is a difference
/// like any other.
fn misplaced(partition: &Partition, offsets: UnconfirmedOffsets, cx: &Context) -> Comparison {
    let mut reason = Reason::new(
        Code::MisplacedAppend,
        format!(
            "the copy differs from the source at {offsets}: an append was in flight during two \
             leader elections at the destination, and landed too early"
        ),
    );

    let is_recovered = partition.tail.is_reported();
    if !is_recovered {
        reason = reason.with_remedy(format!(
            "tell the teams whose consumers read the copy; to repair it according to \
             mirror.policy.on_divergence, run {}",
            partition.recover_command(cx)
        ));
    }
    Comparison::Differs {
        reason,
        offset: is_recovered.then_some(offsets.first_offset),
    }
}

fn evaluate(
    partition: &mut Partition,
    alignment: Alignment,
    cx: &Context,
    effects: &mut Effects,
) -> Comparison {
    let mut differs_since = partition
        .state()
        .incomparable()
        .and_then(|incomparable| incomparable.differs_since);
    let cause = match alignment {
        Alignment::Equal(aligned) => {
            let unread = aligned.has_no_visible_record;
            partition.on(Event::Compared { unread }, cx, effects);
            partition.apply_alignment(aligned, cx);
            return Comparison::Equal;
        }
        Alignment::Differs(failure) => {
            let lasted = differs_since.get_or_insert_with(Instant::now).elapsed();
            // A difference that may be transient does not count yet: both logs are compared again
            // later.
            if !failure.may_pass(!partition.recorded.value().is_new(), lasted) {
                let policy = cx.parts.config.policy.on_divergence;
                let recorded =
                    RecordedFailure::of(&failure, policy, &partition.recover_command(cx));
                return Comparison::Differs {
                    reason: recorded.reason,
                    offset: recorded.diverged_at,
                };
            }
            format!(
                "{failure}, or the new leader at the source does not know yet that the source \
                 removed these records"
            )
        }
        Alignment::InUse { offset, reason } => {
            let reason = Reason::new(Code::DestinationAhead, reason);
            let offset = Some(offset);
            return Comparison::Differs { reason, offset };
        }
        Alignment::Misplaced(offsets) => return misplaced(partition, offsets, cx),
        Alignment::Unavailable(cause) => cause,
    };

    let name = partition.name();
    debug!(
        mirror = %cx.name,
        topic = %name.topic,
        partition = name.partition,
        %cause,
        "cannot compare yet"
    );
    let reason = format!("cannot compare both logs yet: {cause}");
    let incomparable = Incomparable {
        reason,
        differs_since,
    };
    partition.on(Event::Incomparable(incomparable), cx, effects);

    cx.parts.source.request_refresh();
    cx.parts.destination.request_refresh();
    Comparison::Unavailable
}
