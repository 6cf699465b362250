//! truemirror's own requests for moving clients to the standby cluster. The requests start a
//! switch, end the wait for an unreachable source, and query the results of stops, the progress of
//! partitions, and affected applications.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::failover::observation::{Observation, Observations, Stall};
use truemirror_domain::failover::outside_positions::{OutsidePosition, Signs};
use truemirror_domain::reasons::Reason;
use truemirror_domain::types::TopicPartition;

use crate::configs_record::MismatchesFields;
use crate::error_code::ErrorCode;
use crate::failover_record::{
    StopFields, StoppedPartitionFields, UnconfirmedFields, age_to_millis,
};
use crate::optional::known_duration;
use crate::schema::{wire_api, wire_struct};
use crate::switch_record::{SwitchOptionsFields, SwitchResult};

wire_api! {
    "BeginSwitch" key 10001, versions 0..=0, flexible from 0:
    BeginSwitchRequest => BeginSwitchResponse
}

wire_struct! {
    /// Starts a switch, which is aborted at once if the readiness check finds a blocker.
    pub struct BeginSwitchRequest {
        mirror_name: Arc<str> [0..],
        options: SwitchOptionsFields [0..],
        dry_run: bool [0..],
        /// Do not block the switch if applications are missing permissions.
        ignore_rights: bool [0..],
        /// The process must not forward the request.
        is_forwarded: bool [0..],
    }
    tagged {
        /// A number that the command chooses, or 0. With `dry_run`, the request prepares the switch
        /// under this number.
        0 => preparation_id: i64 [0..],
        /// The operator has declined, so the preparation can end.
        1 => is_declined: bool [0..],
        /// `--fence=false`. Without it, the process chooses a fence if `options` have none.
        2 => declines_fence: bool [0..],
        /// `--raise-epochs=false`.
        3 => declines_epochs: bool [0..],
    }
}

wire_struct! {
    pub struct BeginSwitchResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        switch: SwitchResult [0..],
    }
    tagged {
        /// The preparation is still running.
        0 => is_unprepared: bool [0..],
        /// The switch fences all its topics, even if the request did not ask for that.
        1 => has_fence: bool [0..],
        /// No switch of the mirror has been aborted lately.
        2 => is_untried: bool [0..],
    }
}

wire_api! {
    "CancelSwitch" key 10011, versions 0..=0, flexible from 0:
    CancelSwitchRequest => CancelSwitchResponse
}

wire_struct! {
    /// Aborts the mirror's switch if it has one of the selected topics. It succeeds once the source
    /// is writable again, and fails with POLICY_VIOLATION after the point of no return.
    pub struct CancelSwitchRequest {
        mirror_name: Arc<str> [0..],
        /// The named topics.
        names: Vec<Arc<str>> [0..],
        /// Regular expressions for the whole names of further topics.
        patterns: Vec<Arc<str>> [0..],
        /// The switch that a dry run has found, or 0 for the running one.
        switch_id: i32 [0..],
        dry_run: bool [0..],
        /// The process must not forward the request.
        is_forwarded: bool [0..],
    }
}

wire_struct! {
    pub struct CancelSwitchResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        /// 0 if there is no such switch.
        switch_id: i32 [0..],
        /// All topics of the switch.
        topics: Vec<Arc<str>> [0..],
        /// The selected topics that an earlier command has made active on the destination.
        moved_topics: Vec<Arc<str>> [0..],
    }
}

wire_api! {
    "AbandonSource" key 10002, versions 0..=0, flexible from 0:
    AbandonSourceRequest => AbandonSourceResponse
}

wire_struct! {
    /// Tells the stops in progress not to wait any longer for the source's last records.
    pub struct AbandonSourceRequest {
        mirror_name: Arc<str> [0..],
        topics: Vec<Arc<str>> [0..],
        /// The process must not forward the request.
        is_forwarded: bool [0..],
    }
}

wire_struct! {
    pub struct AbandonSourceResponse {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
    }
}

wire_api! {
    "DescribeStops" key 10003, versions 0..=0, flexible from 0:
    DescribeStopsRequest => DescribeStopsResponse
}

wire_struct! {
    /// Requests the stored results of a mirror's stops, by topic.
    pub struct DescribeStopsRequest {
        mirror_name: Arc<str> [0..],
    }
    tagged {
        /// Leave out the results.
        0 => only_progress: bool [0..],
    }
}

wire_struct! {
    pub struct DescribeStopsResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        topics: Vec<DescribedStop> [0..],
    }
    tagged {
        /// The stopped topics that are not writable yet.
        0 => becoming_writable: Vec<Arc<str>> [0..],
        /// The writable topics whose configs are not restored yet.
        1 => awaiting_restore: Vec<Arc<str>> [0..],
    }
}

wire_struct! {
    pub struct DescribedStop {
        topic_name: Arc<str> [0..],
        stop: StopFields [0..],
    }
    tagged {
        /// The configs that the stop could not set to the source's values.
        0 => config_mismatches: MismatchesFields [0..],
        /// Why the stop could not raise the leader epochs of all partitions, or null.
        1 => epochs_not_raised: Option<Arc<str>> [0..],
    }
}

wire_api! {
    "DescribeCopies" key 10004, versions 0..=0, flexible from 0:
    DescribeCopiesRequest => DescribeCopiesResponse
}

wire_struct! {
    /// Requests the observations of partitions: how far behind each copy is, and how it was
    /// stopped.
    pub struct DescribeCopiesRequest {
        mirror_name: Arc<str> [0..],
        /// True if another process has forwarded the request. The receiver then answers only for
        /// the partitions that it mirrors itself.
        is_forwarded: bool [0..],
    }
}

wire_struct! {
    pub struct DescribeCopiesResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        /// The mirror's `metadata_refresh_interval`, or -1.
        refresh_interval_ms: i64 [0..],
        partitions: Vec<DescribedCopy> [0..],
    }
    tagged {
        /// The topics that are no longer mirrored, and whose copies a failover can make active.
        0 => unmirrored_topics: Vec<Arc<str>> [0..],
    }
}

wire_struct! {
    pub struct DescribedCopy {
        topic_name: Arc<str> [0..],
        partition_index: i32 [0..],
        /// Milliseconds since the copy last had every offset of its source, or -1.
        age_ms: i64 [0..],
        /// One entry if the owner of the partition has stopped it, else none.
        stop: Vec<StoppedPartitionFields> [0..],
    }
    tagged {
        /// The offsets at the end of the copy at which a record may be missing or shifted.
        0 => unconfirmed: UnconfirmedFields [0..],
        /// Why the partition makes no progress, or null.
        1 => stall: Option<Arc<Reason>> [0..],
        2 => stall_needs_operator: bool [0..],
    }
}

impl DescribeCopiesResponse {
    pub fn of(observations: Observations, refresh_interval: Option<Duration>) -> Self {
        let partitions = observations.into_iter().map(|(name, observation)| {
            let stop = observation.stop.iter();
            DescribedCopy {
                topic_name: name.topic,
                partition_index: name.partition,
                age_ms: age_to_millis(observation.age),
                unconfirmed: UnconfirmedFields::of(observation.unconfirmed),
                stall_needs_operator: observation
                    .stall
                    .as_ref()
                    .is_some_and(|stall| stall.needs_operator),
                stall: observation.stall.map(|stall| stall.reason),
                stop: stop
                    .map(|stop| StoppedPartitionFields::of(name.partition, stop))
                    .collect(),
            }
        });
        Self {
            refresh_interval_ms: age_to_millis(refresh_interval),
            partitions: partitions.collect(),
            ..Self::default()
        }
    }

    pub fn into_observations(self) -> Observations {
        let partitions = self.partitions.into_iter().map(|copy| {
            let observation = Observation {
                age: known_duration(copy.age_ms),
                stop: copy.stop.first().map(StoppedPartitionFields::to_partition),
                unconfirmed: copy.unconfirmed.offsets(),
                stall: copy.stall.map(|reason| Stall {
                    reason,
                    needs_operator: copy.stall_needs_operator,
                }),
            };
            let name = TopicPartition::of(&copy.topic_name, copy.partition_index);
            (name, observation)
        });
        partitions.collect()
    }
}

wire_api! {
    "DescribeSigns" key 10005, versions 0..=0, flexible from 0:
    DescribeSignsRequest => DescribeSignsResponse
}

wire_struct! {
    /// Requests signs, on a mirror's destination, of applications that store their position outside
    /// Kafka.
    pub struct DescribeSignsRequest {
        mirror_name: Arc<str> [0..],
    }
}

wire_struct! {
    pub struct DescribeSignsResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        signs: Vec<DescribedSign> [0..],
    }
}

wire_struct! {
    pub struct DescribedSign {
        /// The name of an [`OutsidePosition`].
        position: Arc<str> [0..],
        /// A description of the group or transactional ID that was found.
        sign: Arc<str> [0..],
    }
}

impl DescribeSignsResponse {
    pub fn of(signs: Signs) -> Self {
        let signs = signs.into_iter().map(|(position, sign)| DescribedSign {
            position: position.name().into(),
            sign: sign.into(),
        });
        Self {
            signs: signs.collect(),
            ..Self::default()
        }
    }

    /// Leaves out the kinds of application that only a newer version knows.
    pub fn into_signs(self) -> Signs {
        let signs = self.signs.into_iter().filter_map(|described| {
            let position = OutsidePosition::from_name(&described.position)?;
            Some((position, described.sign.to_string()))
        });
        signs.collect()
    }
}
