//! The single table of how each reason code affects the commands (`check`, `switch`, `failover` and
//! `finish`) and the log. The findings of a verdict have these codes too.

use super::Code;

/// The meaning of a reason or a finding with a certain code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    pub in_check: InCheck,
    pub in_failover: InFailover,
    pub in_finish: InFinish,
    pub loss: LossEffect,
    /// The finding blocks a switch in either direction of a pair.
    pub concerns_both_mirrors: bool,
    /// Only a running truemirror process can resolve the finding.
    pub needs_process: bool,
    /// The consumer offsets of the finding's topics are not synced.
    pub halts_copy: bool,
    /// Some groups' consumer offsets are out of sync. The status then says so, instead of showing
    /// how long ago the offsets were synced.
    pub offsets_differ: bool,
    /// A switch waits until the finding is resolved, so it prints no warning.
    pub is_awaited_by_switch: bool,
    /// A switch cannot complete while the finding lasts, and cannot resolve it either. So its dry
    /// run fails, even if the finding may be temporary.
    pub stalls_switch: bool,
    /// The periodic readiness check logs the finding, because no other part of the process does.
    pub is_logged: bool,
    /// The code describes how far the repair of a diverged topic has come. It changes while the
    /// underlying divergence stays.
    pub is_of_repair: bool,
    /// The diverged topic is being repaired, so the partition resumes without `truemirror recover`.
    pub ends_by_repair: bool,
    /// The operator may resolve the failure by deleting the destination topic. `truemirror recover`
    /// must then compare both logs from scratch. If it simply resumed, the offsets missing at the
    /// start of the new topic would count as records that expired before they were mirrored.
    pub may_need_new_copy: bool,
}

/// The row that `check` prints for a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InCheck {
    /// Another row already reports it, or it is not a problem with the setup.
    NoRow,
    /// Gets a warning row only if the finding has the low severity `Note`, because the row named
    /// `pair` already reports the more serious ones.
    WarnsOfNote,
    /// Gets a warning row only for a pair that has run before. An operator runs `check` before the
    /// first start, when it is normal that no process is running.
    WarnsOfStartedPair,
    Warns,
    /// Fails the check if the finding is a blocker and the mirror is part of a pair; else warns.
    FailsOnBlockerOfPair,
    /// Fails the check if the finding is a blocker; else warns.
    FailsOnBlocker,
    Fails,
}

/// Whether `failover` warns of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InFailover {
    /// The command has its own message.
    Omitted,
    WarnsIfSwitchIsBlocked,
    Warns,
}

/// The effect of a finding on the `finish` command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InFinish {
    /// The command has its own check, or the finding disappears once mirroring ends.
    Omitted,
    WarnsIfActionNeeded,
    Warns,
    /// Blocks `finish` only for a pair. Its standby was active before, and may have records that
    /// exist only there and are not saved to a rescue topic yet.
    BlocksPair,
    Blocks,
}

/// The effect of a finding on the data loss that is reported for a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossEffect {
    None,
    /// If the finding is severe enough to block a switch, the source has topics that a failover
    /// would neither move nor include in the reported loss.
    LeavesTopicsOut,
    /// The actual loss can exceed what was counted in the mirrored topics.
    Unknown,
}

impl Rules {
    /// The default rules, under which only the severity of the finding counts. They also apply to a
    /// code that only a newer version knows.
    pub const BY_SEVERITY: Self = Self {
        in_check: InCheck::Warns,
        in_failover: InFailover::WarnsIfSwitchIsBlocked,
        in_finish: InFinish::WarnsIfActionNeeded,
        loss: LossEffect::None,
        concerns_both_mirrors: false,
        needs_process: false,
        halts_copy: false,
        offsets_differ: false,
        is_awaited_by_switch: false,
        stalls_switch: false,
        is_logged: false,
        is_of_repair: false,
        ends_by_repair: false,
        may_need_new_copy: false,
    };
}

impl Code {
    /// Returns the rules for this code. The `match` has no wildcard arm, so a new code does not
    /// compile without its rules.
    pub const fn rules(self) -> Rules {
        let usual = Rules::BY_SEVERITY;

        match self {
            // Reasons why a partition fails or waits.
            Self::RepairWaits | Self::Recreating | Self::Truncating => Rules {
                is_of_repair: true,
                ends_by_repair: true,
                ..usual
            },
            Self::AwaitsRepair => Rules {
                ends_by_repair: true,
                ..usual
            },
            Self::RepairGivenUp => Rules {
                is_of_repair: true,
                may_need_new_copy: true,
                ..usual
            },
            Self::VerificationFailed
            | Self::Incomparable
            | Self::OpenTransaction
            | Self::Gap
            | Self::MissedDeletions
            | Self::PrefixLimit
            | Self::DestinationTopicReplaced => Rules {
                may_need_new_copy: true,
                ..usual
            },
            Self::CleanerStuck
            | Self::GapNotRemoved
            | Self::ReplicaHasFillers
            | Self::TakeoverFailed
            | Self::SlowGap
            | Self::SlowHoles
            | Self::SlowTransactions
            | Self::Throttled => usual,

            // Findings about clusters and processes.
            Self::ClusterSilent => Rules {
                in_finish: InFinish::Blocks,
                in_failover: InFailover::Omitted,
                ..usual
            },
            Self::OtherSourceCluster | Self::PrefixChanged => Rules {
                in_finish: InFinish::Blocks,
                in_check: InCheck::Fails,
                loss: LossEffect::Unknown,
                ..usual
            },
            Self::StatesUnread => Rules {
                in_finish: InFinish::Blocks,
                loss: LossEffect::Unknown,
                ..usual
            },
            Self::NoProcess => Rules {
                in_finish: InFinish::Blocks,
                in_check: InCheck::WarnsOfStartedPair,
                is_logged: true,
                ..usual
            },
            Self::PathBroken => Rules {
                in_check: InCheck::FailsOnBlockerOfPair,
                ..usual
            },
            Self::PairBroken => Rules {
                in_finish: InFinish::Omitted,
                in_check: InCheck::WarnsOfNote,
                ..usual
            },
            Self::RightsMissing => Rules {
                in_finish: InFinish::Omitted,
                in_check: InCheck::FailsOnBlockerOfPair,
                is_logged: true,
                ..usual
            },
            Self::WritesAfterStop | Self::SwitchRuns => Rules {
                in_finish: InFinish::Blocks,
                ..usual
            },

            // Findings about topics that are not being mirrored right now.
            Self::Undecided | Self::Conflict => Rules {
                in_finish: InFinish::Blocks,
                in_check: InCheck::FailsOnBlockerOfPair,
                loss: LossEffect::LeavesTopicsOut,
                concerns_both_mirrors: true,
                ..usual
            },
            Self::TopicEnded => Rules {
                loss: LossEffect::LeavesTopicsOut,
                concerns_both_mirrors: true,
                needs_process: true,
                ..usual
            },
            Self::TopicHidden => Rules {
                in_check: InCheck::FailsOnBlocker,
                loss: LossEffect::LeavesTopicsOut,
                is_logged: true,
                ..usual
            },
            Self::MirrorLoop | Self::MirroredElsewhere | Self::StoppedElsewhere => Rules {
                in_check: InCheck::NoRow,
                in_failover: InFailover::Warns,
                loss: LossEffect::LeavesTopicsOut,
                ..usual
            },
            Self::TopicAbsent | Self::NewTopics | Self::NotConfigured => Rules {
                in_check: InCheck::NoRow,
                ..usual
            },
            Self::NotCopied => Rules {
                in_finish: InFinish::BlocksPair,
                in_check: InCheck::NoRow,
                needs_process: true,
                halts_copy: true,
                is_awaited_by_switch: true,
                ..usual
            },
            Self::PartitionFailed => Rules {
                in_finish: InFinish::BlocksPair,
                halts_copy: true,
                ..usual
            },
            Self::SourceTopicDeleted => Rules {
                in_finish: InFinish::Blocks,
                is_awaited_by_switch: true,
                halts_copy: true,
                ..usual
            },
            Self::SourceTopicRecreated => Rules {
                in_finish: InFinish::Blocks,
                loss: LossEffect::LeavesTopicsOut,
                needs_process: true,
                is_awaited_by_switch: true,
                stalls_switch: true,
                may_need_new_copy: true,
                ..usual
            },
            Self::NoLongerMirrored => Rules {
                in_check: InCheck::NoRow,
                ..usual
            },
            Self::MayBeRecreated => Rules {
                in_check: InCheck::NoRow,
                in_failover: InFailover::Warns,
                ..usual
            },
            Self::DeletedTopicInUse => Rules {
                loss: LossEffect::LeavesTopicsOut,
                is_logged: true,
                in_failover: InFailover::Warns,
                ..usual
            },
            Self::TooManyPartitions => Rules {
                in_finish: InFinish::BlocksPair,
                halts_copy: true,
                ..usual
            },
            Self::TopicPaused => Rules {
                halts_copy: true,
                ..usual
            },

            // Findings about records and offsets that the destination is missing.
            Self::FirstCopy => Rules {
                needs_process: true,
                is_awaited_by_switch: true,
                ..usual
            },
            Self::IncompleteCopy => Rules {
                in_failover: InFailover::Warns,
                is_logged: true,
                ..usual
            },
            Self::StandbyStartsLate => Rules {
                in_failover: InFailover::Warns,
                loss: LossEffect::Unknown,
                ..usual
            },
            Self::LateStart
            | Self::CommitsAhead
            | Self::UnconfirmedOffsets
            | Self::NoFollower
            | Self::ControlRecords
            | Self::ProducerIdsUnproved => Rules {
                in_failover: InFailover::Warns,
                ..usual
            },

            // Findings of the comparison of both clusters.
            Self::NoLeader => Rules {
                stalls_switch: true,
                is_awaited_by_switch: true,
                ..usual
            },
            Self::Unreplicated => Rules {
                loss: LossEffect::Unknown,
                ..usual
            },
            Self::GroupOnStandby | Self::OffsetsPending => Rules {
                stalls_switch: true,
                is_awaited_by_switch: true,
                offsets_differ: true,
                ..usual
            },
            Self::OffsetsDiffer => Rules {
                is_awaited_by_switch: true,
                in_failover: InFailover::Warns,
                offsets_differ: true,
                ..usual
            },
            Self::GroupsHidden => Rules {
                in_check: InCheck::Fails,
                offsets_differ: true,
                is_logged: true,
                ..usual
            },
            Self::NotChecked => Rules {
                stalls_switch: true,
                ..usual
            },
            Self::SyncFailed => Rules {
                in_failover: InFailover::Warns,
                stalls_switch: true,
                ..usual
            },
            Self::InputNotMirrored => Rules {
                in_check: InCheck::FailsOnBlocker,
                is_awaited_by_switch: true,
                in_failover: InFailover::Warns,
                ..usual
            },
            Self::LogDiffers | Self::SettingsDiffer => Rules {
                is_awaited_by_switch: true,
                in_failover: InFailover::Warns,
                ..usual
            },
            Self::RescuedEarly | Self::ConfigsRejected | Self::BatchLimitLowered => Rules {
                in_check: InCheck::NoRow,
                ..usual
            },

            Self::OlderVersion => Rules {
                in_check: InCheck::Fails,
                in_finish: InFinish::Blocks,
                ..usual
            },

            // Findings of a migration.
            Self::NotWritable | Self::StopRuns | Self::RetentionShortened => Rules {
                in_finish: InFinish::Blocks,
                ..usual
            },
            Self::ForeignWriter => Rules {
                in_finish: InFinish::BlocksPair,
                ..usual
            },
            Self::FinishRuns | Self::RescueTopic => Rules {
                in_finish: InFinish::Omitted,
                ..usual
            },
            Self::NotMirrored => Rules {
                in_failover: InFailover::Warns,
                loss: LossEffect::Unknown,
                ..usual
            },
            Self::GroupLeftBehind => Rules {
                in_finish: InFinish::Warns,
                in_check: InCheck::NoRow,
                ..usual
            },
            Self::OffsetsLeftBehind => Rules {
                in_finish: InFinish::Warns,
                in_check: InCheck::NoRow,
                offsets_differ: true,
                ..usual
            },
            Self::AccessRevoked => Rules {
                in_finish: InFinish::Omitted,
                in_failover: InFailover::Warns,
                ..usual
            },
            Self::CopyExposed | Self::NotFenced | Self::NoCoordinator => Rules {
                in_check: InCheck::FailsOnBlocker,
                is_logged: true,
                ..usual
            },
            Self::AclsKept | Self::AclsNarrowed | Self::ConfigDiffers => Rules {
                in_check: InCheck::NoRow,
                is_logged: true,
                ..usual
            },

            Self::RecordsMissing
            | Self::OldFormat
            | Self::RecordsDiffer
            | Self::MisplacedAppend
            | Self::CopyRecordsDeleted
            | Self::DestinationAhead
            | Self::SourceLogReplaced
            | Self::ControlRecordsDenied
            | Self::FetchRefused
            | Self::BatchRefused
            | Self::BatchTooLarge
            | Self::TopicRequestRefused
            | Self::ConfigsNotHeld
            | Self::ControlRecordsUnsupported
            | Self::CorruptBatch
            | Self::RecodeFailed
            | Self::SourceDamaged
            | Self::TopicStopped
            | Self::BrokerIdBusy
            | Self::Shortfall
            | Self::GroupOnBothClusters
            | Self::TopicsLeftBehind
            | Self::FenceRemoved
            | Self::RecordsExpired
            | Self::RetentionRaised
            | Self::RescueIncomplete
            | Self::ConfigNotRestored
            | Self::StricterBrokers
            | Self::LessDurable => usual,
        }
    }
}
