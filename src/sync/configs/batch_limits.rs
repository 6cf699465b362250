//! Handles destination topics whose `max.message.bytes` is lower than on the source. A
//! `validate_only` request shows whether the brokers allow a higher value, or cap it. Capped topics
//! are reported. For the others, `sync::topics` raises the limit when it reapplies the config
//! overrides that a topic has while it is mirrored.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::topics::desired::MAX_MESSAGE_BYTES;
use truemirror_kafka::admin::AlterMode;
use truemirror_kafka::network::connection::{Connection, RequestError};

use super::alter::alter;
use crate::jobs::context::MirrorContext;

#[derive(Default)]
pub(super) struct BatchLimitReview {
    /// The topics whose limit the brokers would allow to be raised.
    pub(super) raisable: Vec<Arc<str>>,
    /// The topics whose limit cannot be raised, as differences to report.
    pub(super) capped: Vec<ClusterDifference>,
}

/// Tests whether each topic's limit could be one byte higher. The result is never stored, so if an
/// operator raises the brokers' cap, the next config sync notices it.
pub(super) async fn review(
    context: &MirrorContext,
    connection: &Connection,
    lower_limits: Vec<(Arc<str>, BySide<i64>)>,
) -> Result<BatchLimitReview, RequestError> {
    let raises = lower_limits.iter().map(|(topic, limits)| {
        let raised = limits.destination.saturating_add(1).to_string();
        let change = (MAX_MESSAGE_BYTES.into(), Some(raised.into()));
        (Arc::clone(topic), vec![change])
    });
    let raises = Vec::from_iter(raises);
    let validated = alter(
        connection,
        &raises,
        AlterMode::ValidateOnly,
        context.request_timeout,
    )
    .await?;
    let rejected = BTreeSet::from_iter(validated.refused.into_iter().map(|refused| refused.topic));

    let mut review = BatchLimitReview::default();
    for (topic, limits) in lower_limits {
        if !rejected.contains(&topic) {
            review.raisable.push(topic);
            continue;
        }

        let detail = format!(
            "{topic} has {MAX_MESSAGE_BYTES}={} instead of {}",
            limits.destination, limits.source
        );
        let difference = ClusterDifference::named(
            DifferenceKind::BatchLimit,
            Some(&topic),
            MAX_MESSAGE_BYTES,
            detail,
        );
        review.capped.push(difference.with_known_cause());
    }
    Ok(review)
}
