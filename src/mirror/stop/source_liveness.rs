//! Determines whether a stop keeps waiting for the last records of its source. It waits for a source
//! that is merely slow, but not for one that `domain::failover::source_liveness` finds down.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, OptionFuture, select};
use truemirror_domain::failover::source_liveness::RECORDS;
use truemirror_domain::types::{BrokerId, TopicPartition};

use crate::context::Context;
use crate::keys::Tag;
use crate::offsets::{EndOffsetsError, read_source_ends};
use crate::partition::Partition;
use crate::response::Response;

/// The time limit of a request for the ends of the source's logs. The request is repeated.
const TIMEOUT: Duration = Duration::from_secs(2);

/// True if the source is down, and has not responded since the command began. A stop cannot be
/// undone, so a source that has responded gets the full wait.
pub(super) fn has_stayed_down(partition: &Partition, cx: &Context) -> bool {
    let contact = &cx.parts.source_contact;
    let model = cx.parts.states.model();

    contact.is_down()
        && !partition.has_source_responded_during_stop(contact.view().since_last_answer)
        && !model
            .source_wait(&cx.name, &partition.name().topic)
            .has_answered
}

/// Called after a request about `partition` has failed. Returns true if the stop should no longer
/// wait for the source.
pub(super) fn is_gone(partition: &Partition, cx: &Context) -> bool {
    let full_wait = RECORDS.saturating_add(cx.parts.config.fetch.max_wait);
    has_stayed_down(partition, cx) || partition.source.responded_at().elapsed() > full_wait
}

/// Reads the end offsets of the source's logs. If their leader returns none and no broker has
/// responded recently, also probes the cluster, because one broker is not the cluster.
pub(super) fn read_ends(
    leader: Option<BrokerId>,
    targets: Vec<(Tag, TopicPartition)>,
    cx: &Context,
) -> impl Future<Output = Response> + use<> {
    let cluster = cx.parts.source.clone();
    let contact = Arc::clone(&cx.parts.source_contact);
    let is_silent = contact.silence().lasted > cx.parts.config.fetch.max_wait;

    async move {
        let probe = OptionFuture::from(is_silent.then(|| contact.probe(&cluster)));
        let Some(leader) = leader else {
            probe.await;
            let errors = targets
                .into_iter()
                .map(|(tag, _)| (tag, Err(EndOffsetsError)));
            return Response::StopEnds(errors.collect());
        };

        let ends = read_source_ends(&cluster, leader, targets, TIMEOUT);
        Response::StopEnds(match select(pin!(ends), pin!(probe)).await {
            Either::Left((ends, probe)) => {
                if ends.iter().all(|(_, ends)| ends.is_err()) {
                    probe.await;
                }
                ends
            }
            Either::Right((_, ends)) => ends.await,
        })
    }
}
