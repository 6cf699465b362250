//! Converts a `Reason`, the structured explanation of why a partition has failed or is waiting, to
//! the text that is stored and sent between processes, and back.
//!
//! The state records, requests and types of released versions have only a string for it. So the
//! text begins with the reason's code, as in `[gap] the source removed ...`, and processes of older
//! versions pass it on unchanged. During a repair, the code of the repair is followed by the code
//! of its cause: `[truncating] [destination-ahead] ...`. Version 0.2.0 and earlier wrote no code,
//! so it is inferred from their wording.

use truemirror_domain::reasons::{BlockedRepair, Code, Label, Reason, ReasonCodec};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::PartitionValue;

/// [`encode`] and [`decode`] as a value, to pass to the code in `domain` that reads or writes a
/// stored reason.
pub const CODEC: ReasonCodec = ReasonCodec { encode, decode };

/// The stored phrase that introduces what is blocking a repair, while truemirror keeps retrying it.
const WAITS: &str = "; truemirror waits at an obstacle: ";

/// How each remedy (the advice at the end of a message) for a diverged topic begins. Only earlier
/// versions wrote the last one.
const REMEDIES: [&str; 4] = [
    "; do not delete the destination topic by hand",
    "; the destination topic is to be deleted",
    "; the records that only the destination has are to be removed",
    "; delete the destination topic, then run",
];

/// For a text without a code, the first row whose phrase it contains gives the code. These phrases
/// are in stored records, so they must stay even when a message changes.
const PHRASES_BY_CODE: &[(Code, &str)] = &[
    (Code::RecordsMissing, "acknowledges this"),
    (Code::OldFormat, "mirrors format 2"),
    (Code::RepairWaits, "waits at an obstacle"),
    (Code::RepairGivenUp, "which cannot be done"),
    (Code::Recreating, "is to be deleted and mirrored again"),
    (Code::Truncating, "are to be removed"),
    (Code::AwaitsRepair, "being deleted and created anew"),
    (
        Code::AwaitsRepair,
        "removes records that only the destination topic has",
    ),
    (
        Code::RecordsDiffer,
        "source and destination differ at offset",
    ),
    (Code::ForeignWriter, "changed by another writer"),
    (
        Code::CopyRecordsDeleted,
        "records were deleted on the destination",
    ),
    (Code::DestinationAhead, "the destination is ahead"),
    (Code::SourceLogReplaced, "the source's log was replaced"),
    (Code::SourceLogReplaced, "was replaced or lost its tail"),
    (
        Code::VerificationFailed,
        "is not equal to the source at offset",
    ),
    (Code::Incomparable, "cannot be compared"),
    (Code::OpenTransaction, "holds an open transaction"),
    (Code::Gap, "the source removed offsets"),
    (Code::MissedDeletions, "some may have been missed"),
    (Code::PrefixLimit, "mirror.fill.prefix_limit allows"),
    (Code::ControlRecordsDenied, "needs a control batch"),
    (Code::FetchRefused, "the source refuses Fetch"),
    (Code::BatchRefused, "the destination refuses the batch"),
    (Code::BatchTooLarge, "max.message.bytes is"),
    (Code::TopicRequestRefused, "CreateTopics"),
    (Code::TopicRequestRefused, "CreatePartitions"),
    (Code::TopicRequestRefused, "AlterConfigs"),
    (Code::TopicRequestRefused, "DescribeConfigs"),
    (Code::ConfigsNotHeld, "are not in force after"),
    (
        Code::ControlRecordsUnsupported,
        "does not support WriteTxnMarkers",
    ),
    (Code::CorruptBatch, "there is no whole batch"),
    (Code::RecodeFailed, "must encode a batch again"),
    (Code::SourceDamaged, "names the unknown codec"),
    (Code::SourceDamaged, "is the source log damaged"),
    (Code::SourceTopicDeleted, "the source topic was deleted"),
    (
        Code::SourceTopicRecreated,
        "deleted and created again on the source",
    ),
    (
        Code::DestinationTopicReplaced,
        "the destination topic was deleted",
    ),
    (
        Code::DestinationTopicReplaced,
        "deleted and created again on the destination",
    ),
    (Code::TooManyPartitions, "partitions, the source's has"),
    (Code::OtherSourceCluster, "the source is cluster"),
    (Code::MirrorLoop, "mirror loop"),
    (Code::MirroredElsewhere, "mirrors this topic; exclude it"),
    (Code::StoppedElsewhere, "has stopped this topic"),
    (Code::CleanerStuck, "which is stuck"),
    (
        Code::ReplicaHasFillers,
        "is not in sync and can have fillers",
    ),
    (
        Code::GapNotRemoved,
        "cannot remove the empty records of a gap",
    ),
    (
        Code::TakeoverFailed,
        "cannot lead the partition as a broker",
    ),
    (Code::SlowGap, "this gap takes control records"),
    (Code::SlowHoles, "control records fill the holes"),
    (Code::TopicPaused, "is paused; resume it first"),
    (Code::TopicStopped, "was stopped by another command"),
    (
        Code::BrokerIdBusy,
        "another truemirror process works as this broker",
    ),
];

/// Phrases that stored reasons must keep for older versions, each with the words that operators see
/// instead.
pub const REWORDINGS: [(&str, &str); 8] = [
    (", which cannot be done: ", ", but this needs an operator: "),
    (WAITS, "; the repair is waiting: "),
    (
        "the destination topic is to be deleted and mirrored again",
        "the repair recreates the destination topic",
    ),
    (
        "the records that only the destination has are to be removed",
        "the repair truncates the destination topic",
    ),
    (
        "by hand, it can have records that the source lacks",
        "manually, because it may have records that are missing on the source",
    ),
    ("deleted and created anew", "recreated"),
    ("the source refuses Fetch", "the source rejects Fetch"),
    (
        "the destination refuses the batch",
        "the destination rejects the batch",
    ),
];

/// Returns a stored reason, or its message, in the words that operators see. The result must never
/// be stored.
pub fn reword(text: &str) -> String {
    REWORDINGS
        .iter()
        .fold(text.to_owned(), |text, (stored, shown)| {
            text.replace(stored, shown)
        })
}

pub fn encode(reason: &Reason) -> String {
    let mut text = String::new();
    for label in reason.label.iter().chain(&reason.cause) {
        if !matches!(label, Label::Inferred(_)) {
            text.extend(["[", label.name(), "] "]);
        }
    }
    text + &reason.message()
}

/// Parses a stored reason. The text has no separator between the facts and the remedy, so only the
/// parts that change during a repair are split off: the remedy for a diverged topic, and what is
/// blocking the repair. Everything else counts as facts.
pub fn decode(text: &str) -> Reason {
    let (names, message) = split_code_names(text);
    let (label, cause) = match names.as_slice() {
        [] => (infer_code(message).map(Label::Inferred), None),
        [only] => (Some(label_of(only)), None),
        [first, .., last] => (Some(label_of(first)), Some(label_of(last))),
    };

    let (message, blocker) = match message.split_once(WAITS) {
        Some((message, blocker)) => (message, Some(BlockedRepair::Waits(blocker.to_owned()))),
        None => (message, None),
    };
    let (facts, remedy) = split_remedy(message);

    Reason {
        label,
        cause,
        facts: facts.to_owned(),
        remedy: remedy.map(str::to_owned),
        blocker: blocker.map(Box::new),
    }
}

/// Returns the name of the code that [`decode`] will find once this reason is stored. The log uses
/// it, so that it shows the same code as `truemirror describe`.
pub fn code_name(reason: &Reason) -> Option<&str> {
    reason
        .code_name()
        .or_else(|| infer_code(&reason.message()).map(Code::name))
}

/// True if the operator may resolve the failure with this stored reason by deleting the destination
/// topic (`Rules::may_need_new_copy`). For a text without a code, it is true if the text asks to
/// run `truemirror recover`.
pub fn may_need_new_copy(text: &str) -> bool {
    match decode(text).label {
        Some(Label::Known(code)) => code.rules().may_need_new_copy,
        Some(Label::Later(_)) => false,
        Some(Label::Inferred(_)) | None => text.contains("truemirror recover"),
    }
}

/// True for a partition whose repair waits for an operator.
pub fn is_repair_given_up(value: &PartitionValue) -> bool {
    let reason = value.error_message.as_deref();
    value.state == PartitionState::Failed
        && reason.is_some_and(|text| decode(text).is(Code::RepairGivenUp))
}

/// Splits a text into the bracketed code names at its start, and the message after them.
fn split_code_names(mut text: &str) -> (Vec<&str>, &str) {
    let is_name = |name: &str| name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'-'));

    let mut names = Vec::new();
    while let Some(opened) = text.strip_prefix('[')
        && let Some((name, rest)) = opened.split_once("] ")
        && is_name(name)
    {
        names.push(name);
        text = rest;
    }
    (names, text)
}

fn label_of(name: &str) -> Label {
    match Code::from_name(name) {
        Some(code) => Label::Known(code),
        None => Label::Later(name.to_owned()),
    }
}

fn infer_code(message: &str) -> Option<Code> {
    let row = PHRASES_BY_CODE
        .iter()
        .find(|(_, words)| message.contains(words));
    row.map(|(code, _)| *code)
}

/// Splits a message into the facts and the remedy. The facts can quote a Kafka record that contains
/// the same words, so the last match counts.
fn split_remedy(message: &str) -> (&str, Option<&str>) {
    let starts = REMEDIES.iter().filter_map(|words| message.rfind(words));
    match starts
        .max()
        .and_then(|start| message.split_at_checked(start))
    {
        Some((facts, remedy)) => (facts, remedy.strip_prefix("; ")),
        None => (message, None),
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::failback::recreate::OnDivergence::{self, Fail, Recreate, Truncate};
    use truemirror_domain::failback::recreate::{PresentRepair, Repair};
    use truemirror_domain::state_topic::values::Divergence;
    use truemirror_domain::types::TopicId;

    use super::*;

    /// Returns the reason that replaces the stored `text`, given the current policy and the state
    /// of the repair.
    fn present(text: &str, offset: i64, policy: OnDivergence, repair: Repair<'_>) -> Reason {
        let present = PresentRepair {
            mirror: "m",
            topic: "t",
            policy,
            repair,
        };
        let divergence = Divergence {
            destination_topic_id: TopicId([1; 16]),
            offset,
        };
        present.reason(decode(text), Some(divergence))
    }

    #[test]
    fn updating_a_failure_reason_replaces_its_advice_and_what_blocks_the_repair() {
        let reason =
            |text: &str, offset, policy, repair| present(text, offset, policy, repair).message();
        let plain = format!("differs; {}", Recreate.remedy());
        let released = "differs; delete the destination topic, then run truemirror recover \
                        --mirror m --topics t";
        assert_eq!(reason(released, 5, Recreate, Repair::Unhindered), plain);

        let waits = reason(&plain, 5, Recreate, Repair::Waits("a"));
        assert_eq!(
            waits,
            format!("{plain}; truemirror waits at an obstacle: a")
        );
        assert_eq!(
            reason(
                &waits,
                5,
                Recreate,
                Repair::GivenUp("run truemirror recover")
            ),
            format!("{plain}, which cannot be done: run truemirror recover --mirror m --topics t")
        );

        for policy in [Fail, Recreate, Truncate] {
            let other = reason(&waits, 5, policy, Repair::Unhindered);
            assert_eq!(reason(&other, 5, Recreate, Repair::Unhindered), plain);
        }

        let aside = reason("aside", -1, Recreate, Repair::Waits("a"));
        assert_eq!(aside, "aside; truemirror waits at an obstacle: a");
        assert_eq!(reason(&aside, -1, Recreate, Repair::Unhindered), "aside");
    }

    #[test]
    fn a_failure_reason_starts_with_a_repair_code_only_while_a_repair_is_planned() {
        let mut text = "[destination-ahead] x".to_owned();
        for (policy, repair, start) in [
            (
                Recreate,
                Repair::Unhindered,
                "[recreating] [destination-ahead] x;",
            ),
            (
                Truncate,
                Repair::Waits("a"),
                "[repair-waits] [destination-ahead] x;",
            ),
            (Fail, Repair::Unhindered, "[destination-ahead] x;"),
        ] {
            text = encode(&present(&text, 5, policy, repair));
            assert!(text.starts_with(start), "{text}");
        }
    }

    /// Otherwise the stored reason would always look out of date, and be written again and again.
    #[test]
    fn a_failure_reason_stays_the_same_when_it_is_stored_and_updated_a_second_time() {
        for first in [
            "[destination-ahead] x",
            "[of-a-later-version] x",
            "the destination is ahead",
            "x",
        ] {
            for policy in [Fail, Recreate, Truncate] {
                for repair in [Repair::Unhindered, Repair::Waits("run truemirror recover")] {
                    for offset in [-1, 5] {
                        let text = encode(&present(first, offset, policy, repair));
                        let again = present(&text, offset, policy, repair);
                        assert_eq!(again, decode(&text));
                        assert_eq!(encode(&again), text);
                    }
                }
            }
        }
    }

    #[test]
    fn the_leading_code_of_a_failure_reason_wins_over_phrases_in_its_message() {
        let facts = "value [gap] the source removed offsets, run truemirror recover";
        for code in Code::ALL {
            let reason = Reason::new(*code, facts);
            let text = encode(&reason);

            assert_eq!(text, format!("[{}] {facts}", code.name()));
            assert_eq!(decode(&text), reason);
        }
        assert!(!may_need_new_copy("[batch-refused] truemirror recover"));
        assert!(may_need_new_copy("[gap] other words"));
    }

    #[test]
    fn a_failure_reason_stored_by_another_version_keeps_its_code_and_its_text() {
        for (text, name, needs_new_copy) in [
            (
                "the source removed offsets 5 to 9, then run truemirror recover",
                Some("gap"),
                true,
            ),
            (
                "the destination is ahead; truemirror waits at an obstacle: x",
                Some("repair-waits"),
                false,
            ),
            ("the source refuses Fetch", Some("fetch-refused"), false),
            ("[::1] does not answer", None, false),
            (
                "[of-a-later-version] mirror loop",
                Some("of-a-later-version"),
                false,
            ),
            (
                "[truncating] [of-a-later-version] x; the destination topic is to be deleted",
                Some("truncating"),
                false,
            ),
        ] {
            let reason = decode(text);

            assert_eq!(reason.code_name(), name);
            assert_eq!(may_need_new_copy(text), needs_new_copy);
            assert_eq!(encode(&reason), text);
        }
    }
}
