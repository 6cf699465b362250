//! Infers the facts that the records of older releases lack. The stored data of every release must
//! open, so these functions stay although no supported version writes such records.

mod reasons;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::reasons::{failure_code, without_advice_to_delete};
use crate::state_topic::beginning::{Beginning, OldEnds};
use crate::state_topic::late_start::LateStart;
use crate::state_topic::switch::SwitchValue;
use crate::state_topic::values::TopicValue;

/// Versions up to 0.5.0 assumed seven days if the brokers did not report their default retention.
const ASSUMED_RETENTION_MS: i64 = 604_800_000;

/// The source's `retention.ms`, for a state record of 0.5.0 or earlier that resets this config to a
/// default which the brokers do not report as a synonym. The source's value was equal either to that
/// default or to the assumed seven days. The longer one is taken, because it loses no record.
pub fn source_retention_ms(destination_default_ms: Option<i64>) -> i64 {
    destination_default_ms
        .filter(|ms| !(0..ASSUMED_RETENTION_MS).contains(ms))
        .unwrap_or(ASSUMED_RETENTION_MS)
}

/// The source's end offsets at the first run of a mirror that 0.3.0 started, which did not record
/// them. The first offsets of its copies serve instead. So a topic that is created during the
/// upgrade counts as created after the mirror began.
pub fn beginning_by_copies(
    late_starts: impl IntoIterator<Item = (Arc<str>, LateStart)>,
    record_of: impl Fn(&Arc<str>) -> Option<TopicValue>,
) -> Option<Beginning> {
    let mut topics = BTreeMap::new();
    for (name, start) in late_starts {
        // A deleted mirror of the same name may have left this late start, for an earlier
        // destination topic. So compare the topic IDs.
        let record = record_of(&name);
        if record.is_some_and(|record| start.copy == record.destination_topic_id.into()) {
            let old_ends = OldEnds {
                original: start.original,
                ends: start.first_offsets,
            };
            topics.insert(name, old_ends);
        }
    }
    (!topics.is_empty()).then_some(Beginning { topics })
}

/// True if `last_switch` proves that a switch, and not a failover, has stopped the topic. Versions
/// up to 0.4.0 record only the mirror's last switch, and nothing per topic. That state record stays
/// when the direction changes again later, so it counts only in the topic's first turn.
pub fn was_switched(
    topic: &Arc<str>,
    record: Option<&TopicValue>,
    last_switch: &SwitchValue,
    has_failover_note: bool,
) -> bool {
    let is_first_turn = record.is_none_or(|record| record.turn <= 1);
    last_switch.has(topic) && is_first_turn && !has_failover_note
}
