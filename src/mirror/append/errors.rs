//! Handles a failed append to the destination: turns the failure that the partition's append state
//! machine reports into a reason and a remedy for the operator, and fails the partition. The
//! partition's lifecycle decides whether to retry.

use std::sync::Arc;

use tokio::time::Instant;
use tracing::warn;
use truemirror_domain::append::AppendFailure;
use truemirror_domain::partition::{Cause, Event};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::side::Side;
use truemirror_domain::types::ProducerId;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_wire::error_code::ErrorCode;

use crate::context::Context;
use crate::effects::Effects;
use crate::partition::Partition;
use crate::response::PartitionResponse;

pub(crate) fn failed(
    partition: &mut Partition,
    failure: &AppendFailure,
    cx: &Context,
    effects: &mut Effects,
) {
    let (tag, name) = partition.target();
    let reason = failure.to_string();

    let (kind, reason, cause) = match failure {
        // The partition is being stopped, and the destination has not accepted the epoch barrier.
        // Late appends can therefore still arrive, so truemirror waits until none can.
        _ if partition.is_in_last_stop_steps() => {
            let wait = cx.parts.wait_without_barrier;
            warn!(
                mirror = %cx.name,
                topic = %name.topic,
                partition = name.partition,
                fenced = false,
                ?wait,
                reason,
                "stopping without a fence; a frozen truemirror process that wakes up could still \
                 append until it reads the state topic"
            );
            let until = Instant::now() + wait;
            return partition.on(Event::BarrierRejected { until }, cx, effects);
        }
        AppendFailure::ForeignWriter { expected, .. } => {
            let offset = *expected;
            let log = partition.log(Side::Destination, cx);
            return effects.send_for(tag, async move {
                let producer_id = log.writer_at(offset).await.ok().flatten();
                PartitionResponse::ForeignWriter {
                    offset,
                    reason,
                    producer_id,
                }
            });
        }
        AppendFailure::FillDenied { code, .. }
            if ErrorCode(*code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED =>
        {
            let tools = cx.parts.destination.tools();
            let command = tools.grant_denied(&["Alter"], &["--cluster"]);
            (
                "fill",
                Reason::new(Code::ControlRecordsDenied, format!("{reason}: {command}")),
                Cause::Retriable,
            )
        }
        AppendFailure::EpochsUsedUp(_) => {
            return partition.on(Event::ProducerIdExhausted, cx, effects);
        }
        AppendFailure::Refused { offset, code } => {
            let code = ErrorCode(*code);
            let message = partition.destination.take_refusal();
            let message = message
                .map(|message| format!(" ({message})"))
                .unwrap_or_default();
            let reason = Reason::new(
                Code::BatchRefused,
                format!("the destination rejects the batch at offset {offset}: {code}{message}"),
            )
            .with_remedy(remedy(code, &cx.parts.destination.tools(), &name.topic));
            ("refused", reason, Cause::Retriable)
        }
        AppendFailure::TooLarge { .. } => {
            // The source's `max.message.bytes` may have been raised, so ask the `sync` job to apply
            // the destination topic's config overrides again. If its queue is full, the next
            // attempt repeats the request.
            cx.parts.hold.try_send(Arc::clone(&name.topic)).ok();
            (
                "refused",
                Reason::new(Code::BatchTooLarge, reason),
                Cause::Retriable,
            )
        }
        AppendFailure::Differs { reason, offset } => (
            "diverged",
            Reason::clone(reason),
            Cause::of_difference(*offset),
        ),
        AppendFailure::FillDenied { .. } if failure.is_permanent() => (
            "fill",
            Reason::new(Code::ControlRecordsUnsupported, reason),
            Cause::Permanent,
        ),
        AppendFailure::FillDenied { .. } => (
            "fill",
            Reason::new(Code::ControlRecordsDenied, reason),
            Cause::Retriable,
        ),
    };

    partition.fail(kind, reason, cause, cx, effects);
}

/// Fails the partition because another program has written the record at `offset` on the
/// destination. `producer_id` is that record's producer, if it could be read.
pub(crate) fn foreign_writer_read(
    partition: &mut Partition,
    offset: i64,
    reason: &str,
    producer_id: Option<ProducerId>,
    cx: &Context,
    effects: &mut Effects,
) {
    let writer = match producer_id {
        Some(ProducerId::NONE) => {
            "producer id -1 (a producer that is not idempotent) wrote the record there".into()
        }
        Some(id) => format!("producer id {id} wrote the record there"),
        None => "truemirror could not read the producer id of the record there".to_owned(),
    };

    partition.fail(
        "foreign_writer",
        Reason::new(Code::ForeignWriter, format!("{reason} ({writer})")),
        Cause::Diverged { offset },
        cx,
        effects,
    );
}

/// The remedy for operators if the destination rejects a batch with `code`.
fn remedy(code: ErrorCode, tools: &Tools, topic: &str) -> String {
    let text = match code {
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => {
            "raise max.message.bytes of the topic on the destination"
        }
        ErrorCode::INVALID_RECORD => {
            "in a compacted destination topic records need keys: set cleanup.policy=delete on the \
             destination topic, or exclude the topic; if the destination topic is not compacted, \
             the record is damaged at the source"
        }
        ErrorCode::INVALID_TIMESTAMP => {
            "set message.timestamp.before.max.ms and message.timestamp.after.max.ms of the topic \
             on the destination to 9223372036854775807"
        }
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
            return format!(
                "{}; with mirror.read_only = \"acl\", also add the principal to super.users of \
                 all destination brokers",
                tools.remedy(&["Write"], &["--topic", topic])
            );
        }
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            return tools.remedy(&["IdempotentWrite"], &["--cluster"]);
        }
        ErrorCode::POLICY_VIOLATION => {
            "a policy of the destination brokers forbids the batch; ask the administrators of \
             these brokers"
        }
        _ => "look at the destination broker's log",
    };
    text.to_owned()
}
