//! Released Rust API: the pure decision logic of truemirror and its value types, with no I/O.
//!
//! This file only re-exports items under their released paths. An `as` restores the released name
//! of an item that has been renamed, and items from `legacy` are frozen copies or aliases.

pub mod aborted {
    pub use truemirror_domain::records::aborted::Aborted;
}

pub mod acls {
    pub use truemirror_domain::access::acls::{
        AclChanges, AclRule, Operation, PatternType, Permission, ResourceType,
    };
}

pub mod address {
    pub use truemirror_domain::address::{Address, BadAddress};
}

pub mod align {
    pub use truemirror_domain::records::align::{
        AlignFailure, BothLogEnds as Ends, COMPARED_OFFSETS, CommonRecords as Shared, InitialCheck,
        OnGap, Ownership, judge_ends as first_look,
    };

    pub use crate::legacy::logs::first_difference;
    pub use crate::legacy::renamed::FirstLook;
}

pub mod append {
    pub use truemirror_domain::append::{
        AppendConfig, AppendFailure, AppendMachine, Comparison, DRAIN, Effect, EndRead,
        FillResponse, PRODUCER_EXPIRATION, ProducerEntry, Response, ResumeCause, Send, Span,
        is_of_truemirror, producer_id,
    };

    pub use crate::legacy::renamed::{AppendAnswer as Answer, FillAnswer};
}

pub mod assign {
    pub use truemirror_domain::assign::{
        Assignment, Member, STATE_TOPIC, Shares, Work, assign, fingerprint, keep,
    };
}

pub mod back_off {
    pub use crate::legacy::back_off::BackOff;
}

pub mod desired {
    pub use truemirror_domain::topics::desired::{
        ConfigChange as Wanted, Creation, HeldRule, Hold, Policy, RefusedPartitions, SourceConfigs,
        TopicAction as Step, TopicEntry, TopicGate, TopicIdentity, TopicSet, Values,
        another_source, belongs_to_its_owner, compare_topic_ids as sight, creation, held_configs,
        is_copied, max_message_bytes, may_be_mirrored, missing_holds, never_copied, next_step,
        refused_for, restored_configs, tombstones_kept,
    };

    pub use crate::legacy::renamed::Sight;
}

pub mod distance {
    pub use truemirror_domain::throughput::fetch_sizes::{Distance, Requests};
}

pub mod drill {
    pub use truemirror_domain::topics::drill::{canary_topic, is_of_drill, is_own_canary};
}

pub mod error_chain {
    pub use truemirror_domain::error_chain::chain;
}

pub mod fill {
    pub use truemirror_domain::fill::{FillStage, Method};
}

pub mod forecast {
    pub use truemirror_domain::failover::forecast::{
        Batch, Count, Forecast, Repeat, StopTime, Tail, UncommittedTransaction as Open,
        Uncopied as Loss, repeated,
    };
}

pub mod groups {
    pub use truemirror_domain::groups::{GroupKind, OffsetVerdict, group_kind, offset_verdict};
}

pub mod history {
    pub use truemirror_domain::failback::history::{
        OwnTurn as OwnRound, behind_stop, stopped_ends,
    };
    pub use truemirror_domain::state_topic::turn::{Author, AuthoredTurn as Fact, History};
}

pub mod lag {
    pub use truemirror_domain::throughput::lag::UpToDate;
}

pub mod pace {
    pub use truemirror_domain::throughput::rate_limit::Pace;
}

pub mod partition {
    pub use truemirror_domain::partition::{
        After, Beginning, CatchUp, Cause, Failure, Goal, HeldBack, Hidden, Incomparable, Inputs,
        Logs, Next, Prefix, Reading, Recovery, SourceEnds, State, Stop, StopInputs, Task,
        TimePoint, TimePoint as Moment, Transactions, Trim, Undecided,
    };

    pub use crate::legacy::renamed::{Life, PartitionScene as Scene, StopScene, WayOut};

    pub mod retry {
        pub use truemirror_domain::partition::retry::RetryPolicy;
    }
}

pub mod plan {
    pub use truemirror_domain::records::plan::{Action, PlanFailure, Seen, plan};
}

pub mod quotas {
    pub use truemirror_domain::access::quotas::{
        QuotaChange, QuotaEntity, QuotaValue, Quotas, quota_changes,
    };
}

pub mod read_only {
    pub use truemirror_domain::topics::read_only::{
        AclAction, LIFTING, ReadOnlyPolicy, acl_action, acl_action as wish, denied_of_cluster,
        is_probe, probe, probe_group, rule, topic_of,
    };

    pub use crate::legacy::read_only::ReadOnlyChanges;
    pub use crate::legacy::renamed::Wish;
}

pub mod recreate {
    pub use truemirror_domain::failback::recreate::{
        Inputs, Next, OnDivergence, Repair, begins_anew, divergence, next,
    };

    pub use crate::legacy::reasons::present_reason;
    pub use crate::legacy::renamed::RecreateScene as Scene;
}

pub mod rescue {
    pub use truemirror_domain::topics::rescue::{
        OFFSET_HEADER, PARTITION_HEADER, TIMESTAMP_HEADER, is_rescue_topic, rescue_prefix,
        rescue_topic,
    };
}

pub mod retry {
    pub use truemirror_domain::partition::retry::RetryPolicy;
}

pub mod route {
    pub use truemirror_domain::state_topic::route::{of_mirror, of_partition};
}

pub mod shard {
    pub use truemirror_domain::shard::{
        Draft, PartitionWrite, Refusal, Shard, TopicChange, last_mirror,
    };
}

pub mod silence {
    pub use truemirror_domain::failover::source_liveness::{RECORDS, SILENT};

    pub use crate::legacy::silence::{REFUSED, Silence, is_known_dead};
}

pub mod state {
    pub use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
}

pub mod state_log {
    pub use truemirror_domain::state_topic::group_records::{GroupKey, GroupValue, OwnCommits};
    pub use truemirror_domain::state_topic::leader_epochs::{LeaderEpochs, Origin, Raise};
    pub use truemirror_domain::state_topic::source_watch::{
        LateProducer, LateWrites, SourceWatch, WatchedPartition,
    };
    pub use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep, SwitchValue};
    pub use truemirror_domain::state_topic::values::{
        Addition, Claim, CoordinatorValue, CopiedAclValue, DataLoss, Divergence,
        LastMirrorEpochsValue, MirrorPartition, MirrorValue, PartitionValue, StateKey, StateRecord,
        StateValue, StoppedTopicValue, TopicValue, WriteFences, new_configs, new_replicas,
        unfit_configs,
    };

    pub use crate::legacy::renamed::Doubts;
}

pub mod status {
    pub use truemirror_domain::reasons::with_command;
    pub use truemirror_domain::status::{
        ClusterStatus, GroupStatus, HeldTopic, JobName, JobStatus, MemberStatus, MirrorStatus,
        OpenTransaction, PairStatus, PartitionStatus, RecordedMirror, RecordedPartition, Status,
        TopicError, VerifiedStatus,
    };
}

pub mod takeover {
    pub use truemirror_domain::takeover::{
        AbortReason, Aim, CutLog, FollowerRequest, FollowerResponse, ShownReplicas as Shown,
        TakeoverStep as Step, next,
    };

    pub use crate::legacy::renamed::{Asked, FollowerAnswer as Answer, Surprise};
}

pub mod topic_configs {
    pub use truemirror_domain::topics::configs::{
        Ledger, OneByOne, OwnValues as Own, acts_otherwise, differences, in_words,
        is_to_be_held_anew, renewed, to_be_held,
    };

    pub use crate::legacy::restore::still_to_be_restored;
}

pub mod types {
    pub use truemirror_domain::types::{
        BatchHeader, BrokerId, Codec, LeaderEpoch, ProducerEpoch, ProducerId, Sequence, TopicId,
        TopicPartition, Uuid,
    };
}

pub mod verification {
    pub use truemirror_domain::records::verification::{
        Allowance, SAMPLE_BYTES, Verified, fraction,
    };
}
