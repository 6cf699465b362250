//! The stable codes of reasons. Code decides by them, and `docs/reference/reasons.md` has a heading
//! with the remedy of each. Must not word a reason.
//!
//! Released records, calls and types have room for a text only. So a reason begins with its code,
//! as in `[gap] the source removed ...`, and processes of older versions pass it on unchanged.

pub mod value;

use std::fmt::Display;

macro_rules! codes {
    ($($variant:ident = $name:literal: $($words:literal)|*,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $($variant,)*
        }

        impl Code {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The code of a text that version 0.2.0 or earlier has written. The first row that
            /// fits applies.
            fn of_released(text: &str) -> Option<Self> {
                $(if [$($words),*].iter().any(|words: &&str| text.contains(words)) {
                    return Some(Self::$variant);
                })*
                None
            }
        }
    };
}

// The words are in stored records, so they stay when a message changes.
codes! {
    RecordsMissing = "records-missing": "acknowledges this",
    OldFormat = "old-format": "mirrors format 2",
    RepairWaits = "repair-waits": "waits at an obstacle",
    RepairGivenUp = "repair-given-up": "which cannot be done",
    Recreating = "recreating": "is to be deleted and mirrored again",
    Truncating = "truncating": "are to be removed",
    AwaitsRepair = "awaits-repair": "being deleted and created anew" | "removes records that only the destination topic has",
    RecordsDiffer = "records-differ": "source and destination differ at offset",
    ForeignWriter = "foreign-writer": "changed by another writer",
    CopyRecordsDeleted = "copy-records-deleted": "records were deleted on the destination",
    DestinationAhead = "destination-ahead": "the destination is ahead",
    SourceLogReplaced = "source-log-replaced": "the source's log was replaced" | "was replaced or lost its tail",
    VerificationFailed = "verification-failed": "is not equal to the source at offset",
    Incomparable = "incomparable": "cannot be compared",
    OpenTransaction = "open-transaction": "holds an open transaction",
    Gap = "gap": "the source removed offsets",
    MissedDeletions = "missed-deletions": "some may have been missed",
    PrefixLimit = "prefix-limit": "mirror.fill.prefix_limit allows",
    ControlRecordsDenied = "control-records-denied": "needs a control batch",
    FetchRefused = "fetch-refused": "the source refuses Fetch",
    BatchRefused = "batch-refused": "the destination refuses the batch",
    BatchTooLarge = "batch-too-large": "max.message.bytes is",
    TopicRequestRefused = "topic-request-refused": "CreateTopics" | "CreatePartitions" | "AlterConfigs" | "DescribeConfigs",
    ConfigsNotHeld = "configs-not-held": "are not in force after",
    ControlRecordsUnsupported = "control-records-unsupported": "does not support WriteTxnMarkers",
    CorruptBatch = "corrupt-batch": "there is no whole batch",
    RecodeFailed = "recode-failed": "must encode a batch again",
    SourceDamaged = "source-damaged": "names the unknown codec" | "is the source log damaged",
    SourceTopicDeleted = "source-topic-deleted": "the source topic was deleted",
    SourceTopicRecreated = "source-topic-recreated": "deleted and created again on the source",
    DestinationTopicReplaced = "destination-topic-replaced": "the destination topic was deleted" | "deleted and created again on the destination",
    TooManyPartitions = "too-many-partitions": "partitions, the source's has",
    OtherSourceCluster = "other-source-cluster": "the source is cluster",
    MirrorLoop = "mirror-loop": "mirror loop",
    MirroredElsewhere = "mirrored-elsewhere": "mirrors this topic; exclude it",
    StoppedElsewhere = "stopped-elsewhere": "has stopped this topic",
    CleanerStuck = "cleaner-stuck": "which is stuck",
    ReplicaHasFillers = "replica-has-fillers": "is not in sync and can have fillers",
    GapNotRemoved = "gap-not-removed": "cannot remove the empty records of a gap",
    TakeoverFailed = "takeover-failed": "cannot lead the partition as a broker",
    SlowGap = "slow-gap": "this gap takes control records",
    SlowHoles = "slow-holes": "control records fill the holes",
    TopicPaused = "topic-paused": "is paused; resume it first",
    TopicStopped = "topic-stopped": "was stopped by another command",
    BrokerIdBusy = "broker-id-busy": "another truemirror process works as this broker",
    ClusterSilent = "cluster-silent":,
    NoProcess = "no-process":,
    PathBroken = "path-broken":,
    PairBroken = "pair-broken":,
    Undecided = "undecided":,
    Conflict = "conflict":,
    NotCopied = "not-copied":,
    FirstCopy = "first-copy":,
    IncompleteCopy = "incomplete-copy":,
    PartitionFailed = "partition-failed":,
    TopicEnded = "topic-ended":,
    RightsMissing = "rights-missing":,
    NotChecked = "not-checked":,
    RescueTopic = "rescue-topic":,
    FenceRemoved = "fence-removed":,
    WritesAfterStop = "writes-after-stop":,
    SyncFailed = "sync-failed":,
    SwitchRuns = "switch-runs":,
    SlowTransactions = "slow-transactions":,
    PrefixChanged = "prefix-changed":,
    LateStart = "late-start":,
}

impl Code {
    /// True for the state of a repair. It changes while the difference stays.
    pub const fn is_of_repair(self) -> bool {
        matches!(
            self,
            Self::RepairWaits | Self::RepairGivenUp | Self::Recreating | Self::Truncating
        )
    }

    /// True if the remedy can be a new destination topic. `recover` must then compare both logs, or
    /// their beginning would count as a gap.
    pub const fn may_need_new_copy(self) -> bool {
        matches!(
            self,
            Self::RepairGivenUp
                | Self::VerificationFailed
                | Self::Incomparable
                | Self::OpenTransaction
                | Self::Gap
                | Self::MissedDeletions
                | Self::PrefixLimit
                | Self::SourceTopicRecreated
                | Self::DestinationTopicReplaced
        )
    }

    /// A reason with this code. If `text` has a code, that code stays behind it as the cause.
    pub fn with(self, text: impl Display) -> String {
        format!("[{}] {text}", self.name())
    }

    /// Gives this code to a reason that has none.
    pub fn unless_in(self, reason: String) -> String {
        match Reason::read(&reason).names {
            Some(_) => reason,
            None => self.with(reason),
        }
    }
}

/// The codes for the state of a repair. They change while the difference stays.
const REPAIRS: [Code; 4] = [
    Code::RepairWaits,
    Code::RepairGivenUp,
    Code::Recreating,
    Code::Truncating,
];

/// A reason, taken apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reason<'r> {
    /// The first and the last code in front of the text. A later version can have codes that this
    /// version does not know.
    names: Option<(&'r str, &'r str)>,
    pub text: &'r str,
}

impl<'r> Reason<'r> {
    pub fn read(mut text: &'r str) -> Self {
        let mut names = None;
        while let Some((name, rest)) = text.strip_prefix('[').and_then(|all| all.split_once("] "))
            && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'-'))
        {
            names = Some((names.map_or(name, |(first, _)| first), name));
            text = rest;
        }
        Self { names, text }
    }

    /// The name of the code.
    pub fn name(self) -> Option<&'r str> {
        let released = || Code::of_released(self.text).map(Code::name);
        self.names.map(|(first, _)| first).or_else(released)
    }

    pub fn is(self, code: Code) -> bool {
        self.name() == Some(code.name())
    }

    /// Another text for the cause of this reason. Leaves out the code of a repair.
    pub fn cause_with(self, text: &str) -> String {
        let is_cause = |(_, name): &(_, &str)| REPAIRS.iter().all(|code| code.name() != *name);
        let names = self.names.filter(is_cause);
        names.map_or_else(|| text.to_owned(), |(_, cause)| format!("[{cause}] {text}"))
    }

    /// True if the remedy can be a new destination topic. `recover` must then compare both logs, or
    /// their beginning would count as a gap.
    pub fn may_need_new_copy(self) -> bool {
        use Code::*;
        let codes = [
            RepairGivenUp,
            VerificationFailed,
            Incomparable,
            OpenTransaction,
            Gap,
            MissedDeletions,
            PrefixLimit,
            SourceTopicRecreated,
            DestinationTopicReplaced,
        ];
        match self.names {
            Some(_) => codes.into_iter().any(|code| self.is(code)),
            None => self.text.contains("truemirror recover"),
        }
    }
}

/// One reason of several, with the code of the first part that has one.
pub fn join<const N: usize>(parts: [Option<String>; N]) -> Option<String> {
    let parts: Vec<_> = parts
        .iter()
        .flatten()
        .map(|one| Reason::read(one))
        .collect();
    let texts: Vec<_> = parts.iter().map(|part| part.text).collect();
    let first = parts.iter().min_by_key(|part| part.names.is_none())?;
    Some(first.cause_with(&texts.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_decides_whatever_a_record_in_the_text_says() {
        let text = "[gap] the source removed offsets, run truemirror recover";
        for code in Code::ALL {
            let stored = code.with(format!("value {text}"));
            assert!(Reason::read(&stored).is(*code));
            assert_eq!(Reason::read(&stored).text, format!("value {text}"));
        }
        assert!(!Reason::read(&Code::BatchRefused.with("truemirror recover")).may_need_new_copy());
        assert!(Reason::read(&Code::Gap.with("other words")).may_need_new_copy());
    }

    #[test]
    fn a_reason_of_another_version_keeps_its_meaning() {
        for (stored, name, may_need_new_copy) in [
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
        ] {
            let reason = Reason::read(stored);
            assert_eq!(
                (reason.name(), reason.may_need_new_copy()),
                (name, may_need_new_copy)
            );
        }
    }

    #[test]
    fn joined_reasons_have_one_code() {
        let parts = [
            Some("a".to_owned()),
            None,
            Some(Code::SlowHoles.with("b")),
            Some(Code::Gap.with("c")),
        ];
        assert_eq!(join(parts).unwrap(), "[slow-holes] a; b; c");
        assert_eq!(join([None]), None);
    }
}
