//! The stable codes that identify why something has failed or is waiting, such as
//! `records-missing`. Program logic branches on these codes, never on message text.
//! `docs/reference/reasons.md` describes each one and its remedy.

macro_rules! codes {
    ($($variant:ident = $name:literal,)*) => {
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
        }
    };
}

codes! {
    RecordsMissing = "records-missing",
    OldFormat = "old-format",
    RepairWaits = "repair-waits",
    RepairGivenUp = "repair-given-up",
    Recreating = "recreating",
    Truncating = "truncating",
    AwaitsRepair = "awaits-repair",
    RecordsDiffer = "records-differ",
    ForeignWriter = "foreign-writer",
    CopyRecordsDeleted = "copy-records-deleted",
    DestinationAhead = "destination-ahead",
    SourceLogReplaced = "source-log-replaced",
    VerificationFailed = "verification-failed",
    Incomparable = "incomparable",
    OpenTransaction = "open-transaction",
    Gap = "gap",
    MissedDeletions = "missed-deletions",
    PrefixLimit = "prefix-limit",
    ControlRecordsDenied = "control-records-denied",
    FetchRefused = "fetch-refused",
    BatchRefused = "batch-refused",
    BatchTooLarge = "batch-too-large",
    TopicRequestRefused = "topic-request-refused",
    ConfigsNotHeld = "configs-not-held",
    ControlRecordsUnsupported = "control-records-unsupported",
    CorruptBatch = "corrupt-batch",
    RecodeFailed = "recode-failed",
    SourceDamaged = "source-damaged",
    SourceTopicDeleted = "source-topic-deleted",
    SourceTopicRecreated = "source-topic-recreated",
    DestinationTopicReplaced = "destination-topic-replaced",
    TooManyPartitions = "too-many-partitions",
    OtherSourceCluster = "other-source-cluster",
    MirrorLoop = "mirror-loop",
    MirroredElsewhere = "mirrored-elsewhere",
    StoppedElsewhere = "stopped-elsewhere",
    CleanerStuck = "cleaner-stuck",
    ReplicaHasFillers = "replica-has-fillers",
    GapNotRemoved = "gap-not-removed",
    TakeoverFailed = "takeover-failed",
    SlowGap = "slow-gap",
    SlowHoles = "slow-holes",
    TopicPaused = "topic-paused",
    TopicStopped = "topic-stopped",
    BrokerIdBusy = "broker-id-busy",
    ClusterSilent = "cluster-silent",
    NoProcess = "no-process",
    PathBroken = "path-broken",
    PairBroken = "pair-broken",
    Undecided = "undecided",
    Conflict = "conflict",
    NotCopied = "not-copied",
    FirstCopy = "first-copy",
    IncompleteCopy = "incomplete-copy",
    StopRuns = "stop-runs",
    Shortfall = "shortfall",
    CommitsAhead = "commits-ahead",
    PartitionFailed = "partition-failed",
    TopicEnded = "topic-ended",
    TopicHidden = "topic-hidden",
    TopicAbsent = "topic-absent",
    RightsMissing = "rights-missing",
    NotChecked = "not-checked",
    StatesUnread = "states-unread",
    RescueTopic = "rescue-topic",
    RescuedEarly = "rescued-early",
    RescueIncomplete = "rescue-incomplete",
    FenceRemoved = "fence-removed",
    WritesAfterStop = "writes-after-stop",
    SyncFailed = "sync-failed",
    SwitchRuns = "switch-runs",
    SlowTransactions = "slow-transactions",
    Throttled = "throttled",
    MisplacedAppend = "misplaced-append",
    UnconfirmedOffsets = "unconfirmed-offsets",
    PrefixChanged = "prefix-changed",
    LateStart = "late-start",
    StandbyStartsLate = "standby-starts-late",
    RecordsExpired = "records-expired",
    RetentionRaised = "retention-raised",
    RetentionShortened = "retention-shortened",
    ConfigNotRestored = "config-not-restored",
    LessDurable = "less-durable",
    NewTopics = "new-topics",
    NoLeader = "no-leader",
    Unreplicated = "unreplicated",
    LogDiffers = "log-differs",
    GroupOnStandby = "group-on-standby",
    OffsetsDiffer = "offsets-differ",
    SettingsDiffer = "settings-differ",
    NotConfigured = "not-configured",
    AclsKept = "acls-kept",
    AclsNarrowed = "acls-narrowed",
    AccessRevoked = "access-revoked",
    CopyExposed = "copy-exposed",
    FinishRuns = "finish-runs",
    NotWritable = "not-writable",
    OlderVersion = "older-version",
    NotMirrored = "not-mirrored",
    GroupLeftBehind = "group-left-behind",
    OffsetsLeftBehind = "offsets-left-behind",
    GroupsHidden = "groups-hidden",
    GroupOnBothClusters = "group-on-both-clusters",
    OffsetsPending = "offsets-pending",
    ConfigsRejected = "configs-rejected",
    InputNotMirrored = "input-not-mirrored",
    TopicsLeftBehind = "topics-left-behind",
    NoLongerMirrored = "no-longer-mirrored",
    DeletedTopicInUse = "deleted-topic-in-use",
    MayBeRecreated = "may-be-recreated",
    NotFenced = "not-fenced",
    BatchLimitLowered = "batch-limit-lowered",
    StricterBrokers = "stricter-brokers",
    ProducerIdsUnproved = "producer-ids-unproved",
    NoFollower = "no-follower",
    NoCoordinator = "no-coordinator",
    ConfigDiffers = "config-differs",
    ControlRecords = "control-records",
}

impl Code {
    /// Looks up a code by its name. `None` if the name is unknown, such as one that a newer version
    /// has written.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.name() == name)
    }
}
