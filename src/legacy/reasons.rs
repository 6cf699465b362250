//! Keeps the released Rust API working: `present_reason` returns the explanation of a failed
//! partition as text, whereas the current code uses a structured type.

use truemirror_domain::failback::recreate::{OnDivergence, PresentRepair, Repair};
use truemirror_domain::state_topic::values::PartitionValue;
use truemirror_wire::reason_text;

/// The up-to-date explanation for a partition that has diverged from its source: the recorded
/// difference, the remedy under the current policy, and what currently blocks the repair.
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
