//! Reasons as texts, for callers of the released API.

use truemirror_domain::failback::recreate::{OnDivergence, PresentRepair, Repair};
use truemirror_domain::state_topic::values::PartitionValue;
use truemirror_wire::reason_text;

/// The reason of a partition with a divergence, as it must read now: the recorded difference, the
/// remedy of the present policy, and the present obstacle.
pub fn present_reason(
    value: &PartitionValue,
    policy: OnDivergence,
    repair: Repair<'_>,
    (mirror, topic): (&str, &str),
) -> String {
    let recorded = reason_text::decode(value.error_message.as_deref().unwrap_or_default());
    let present = PresentRepair {
        mirror,
        topic,
        policy,
        repair,
    };
    reason_text::encode(&present.reason(recorded, value.divergence))
}
