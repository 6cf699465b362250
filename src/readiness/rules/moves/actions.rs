//! Collects the readiness findings that persist until an operator acts on them or dismisses them
//! with `truemirror recover`. They report lost records, writes to the old cluster after a failover,
//! records that a repair has saved and that still have to be sent to the active cluster, and the
//! removal of the ACLs that deny writes to the standby.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::PairRecords;
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::{NoteKind, kinds};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::MIRROR_AGAIN;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::write_fence::KEEP_FENCE;

use super::commits_ahead::commits_ahead;
use super::early_rescues::early_rescue_findings;
use super::late_records::{late_records_finding, rescued_late_records};
use super::missing_records::{missing_records_finding, running_stop};
use super::rescue_topics::rescue_findings;
use super::unconfirmed::unconfirmed_offsets;
use crate::facts::mirror::MirrorFacts;
use crate::rules::unchecked::Unchecked;
use crate::rules::words::{dismissal, in_words};
use crate::verdict::Finding;
use crate::verdict::Severity::{ActionNeeded, Blocker};

/// The maximum number of offset ranges named in one message.
const RANGES_IN_SENTENCE: usize = 10;

type TopicRecords = BTreeMap<Arc<str>, TopicValue>;

pub(crate) fn action_findings(facts: &MirrorFacts<'_>, unchecked: &mut Unchecked) -> Vec<Finding> {
    let records = facts.states.topics(facts.mirror);
    let acknowledged = facts
        .states
        .noted_topics(NoteKind::Acknowledged, facts.mirror);

    let mut findings = Vec::new();
    findings.extend(running_stop(facts));
    findings.extend(missing_records_finding(facts));
    findings.extend(incomplete_copies(facts, &records, &acknowledged));
    findings.extend(unconfirmed_offsets(facts));
    findings.extend(commits_ahead(facts));
    findings.extend(late_records_finding(facts, &records));
    findings.extend(missing_records(facts));
    findings.extend(expired_records(facts));
    findings.extend(removed_fences(facts));
    findings.extend(early_rescue_findings(facts));
    findings.extend(rescue_findings(
        facts,
        &facts.details.rescue_topics.destination,
        unchecked,
    ));
    findings.extend(rescued_late_records(facts, unchecked));
    findings
}

/// Builds one finding for all topics in `texts`, with the text of the first as the example. Its
/// remedy ends with the `truemirror recover` command that dismisses it.
fn task(
    facts: &MirrorFacts<'_>,
    code: Code,
    texts: BTreeMap<Arc<str>, String>,
    remedy: &str,
) -> Option<Finding> {
    let first_text = texts.values().next()?;
    let topics: Vec<_> = texts.keys().cloned().collect();

    let text = format!("{}: {first_text}", in_words(&topics));
    let remedy = format!("{remedy}\n{}", dismissal(facts, &topics));
    Some(Finding::new(ActionNeeded, code, text, remedy).about(topics))
}

fn incomplete_copies(
    facts: &MirrorFacts<'_>,
    records: &TopicRecords,
    acknowledged: &BTreeSet<Arc<str>>,
) -> Option<Finding> {
    let pair_records = facts
        .pairing
        .map(PairRecords::their_topics)
        .unwrap_or_default();

    let mut texts = BTreeMap::new();
    for (name, record) in records {
        if record.is_unfinished() || acknowledged.contains(name) {
            continue;
        }
        let missing = facts.states.never_copied(facts.mirror, name);
        texts.extend(
            incomplete_copy_text(name, missing, pair_records.get(name))
                .map(|text| (Arc::clone(name), text)),
        );
    }

    let source = facts.source.name();
    let remedy = format!(
        "keep the original topic on {source}, and decide which cluster its clients should use"
    );
    task(facts, Code::IncompleteCopy, texts, &remedy)
}

/// A switch must not bring deleted keys back, so missed tombstones block it. The other losses only
/// need an acknowledgement.
fn missing_records(facts: &MirrorFacts<'_>) -> impl Iterator<Item = Finding> {
    let mut stale = BTreeMap::new();
    let mut others = BTreeMap::new();
    for (key, value) in facts.states.partitions_of(facts.mirror) {
        let is_stale =
            value.data_loss.uncertain_from.is_some() && value.state != PartitionState::Stopped;
        let texts = if is_stale { &mut stale } else { &mut others };
        let text = value.data_loss.facts(facts.source.name());
        texts.extend(text.map(|text| (key.partition.topic, text)));
    }

    let blocker = task(facts, Code::MissedDeletions, stale, "").map(|finding| Finding {
        severity: Blocker,
        remedy: MIRROR_AGAIN.to_owned(),
        ..finding
    });
    let action = task(
        facts,
        Code::RecordsMissing,
        others,
        "notify the topic owners",
    );
    blocker.into_iter().chain(action)
}

fn expired_records(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let notes = facts.states.note_values::<kinds::Expired>(facts.mirror);
    let texts = notes.into_iter().map(|(name, lost)| {
        let ranges = lost.iter().map(|(index, offsets)| {
            format!(
                "{} to {} of {name}-{index}",
                offsets.start,
                offsets.end.saturating_sub(1)
            )
        });
        let text = format!(
            "{} deleted offsets {} before they were mirrored or rescued, so these records are \
             lost",
            facts.destination.name(),
            abridged(&Vec::from_iter(ranges), RANGES_IN_SENTENCE)
        );
        (name, text)
    });
    task(
        facts,
        Code::RecordsExpired,
        texts.collect(),
        "notify the topic owners",
    )
}

fn removed_fences(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let topics = facts
        .states
        .noted_topics(NoteKind::FenceRemoved, facts.mirror);
    let text = "the write fence on the standby was removed outside truemirror";
    let texts = topics.into_iter().map(|name| (name, text.to_owned()));
    task(facts, Code::FenceRemoved, texts.collect(), KEEP_FENCE)
}

/// Returns the message for a topic that was failed over while its initial sync still had `missing`
/// offsets to go. `None` once the mirror in the opposite direction replicates the topic back to the
/// old source. `pair_record` is that mirror's state record of the topic.
fn incomplete_copy_text(
    topic: &str,
    missing: i64,
    pair_record: Option<&TopicValue>,
) -> Option<String> {
    let pair_copies_it = pair_record.is_some_and(|record| !record.belongs_to_clients());
    (missing > 0 && !pair_copies_it).then(|| {
        format!(
            "the failover happened during the initial sync, so at least {missing} offsets of \
             {topic} are missing"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_initial_sync_needs_action_until_the_topic_is_mirrored_back() {
        let not_held = TopicValue::default();
        let held = TopicValue {
            restored_configs: vec![("retention.bytes".into(), None)],
            ..TopicValue::default()
        };
        let text = "the failover happened during the initial sync, so at least 4 offsets of orders \
                    are missing";

        let cases = [
            (0, None, None),
            (4, None, Some(text)),
            (4, Some(&not_held), Some(text)),
            (4, Some(&held), None),
        ];
        for (missing, pair_record, expected) in cases {
            let task = incomplete_copy_text("orders", missing, pair_record);
            assert_eq!(task.as_deref(), expected, "{missing} {pair_record:?}");
        }
    }
}
