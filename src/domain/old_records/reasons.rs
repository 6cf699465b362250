//! Reads the reason of a FAILED partition that was stored without a code. Version 0.2.0 and earlier
//! stored only a sentence, so its wording is all that there is to go by.

use crate::reasons::{Code, DivergenceRemedy, Reason};
use crate::state_topic::values::Divergence;

/// The first row whose phrase the sentence contains gives its code.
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

/// How version 0.1.0 began the remedy for a diverged topic.
const REMEDY_BY_DELETION: &str = "; delete the destination topic";

/// The code of a failure that was stored as this `sentence`.
pub fn failure_code(sentence: &str, divergence: Option<Divergence>) -> Option<Code> {
    let row = PHRASES_BY_CODE
        .iter()
        .find(|(_, phrase)| sentence.contains(phrase));

    // Up to version 0.7.0, a partition had no code in the last stage of its repair.
    let awaits_repair = divergence.is_some_and(|divergence| divergence.offset < 0);
    row.map(|(code, _)| *code)
        .or_else(|| awaits_repair.then_some(Code::AwaitsRepair))
}

/// Replaces the advice to delete a diverged topic, because following it loses the records that only
/// the destination has. The coordinator then stores the remedy of the current policy.
pub fn without_advice_to_delete(mut reason: Reason, divergence: Option<Divergence>) -> Reason {
    if divergence.is_some()
        && reason.remedy.is_none()
        && let Some(start) = reason.facts.rfind(REMEDY_BY_DELETION)
    {
        reason.facts.truncate(start);
        reason.remedy = Some(DivergenceRemedy::Manual {
            recover: "truemirror recover".to_owned(),
        });
    }
    reason
}
