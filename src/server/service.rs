//! The `Service` trait, which the listener calls for every decoded request. It has one method for
//! each mirror request, and does not deal with sockets, frames or versions. The requests of
//! KIP-1279 are required; truemirror's own are optional.

use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    AbandonSourceRequest, AbandonSourceResponse, BeginSwitchRequest, BeginSwitchResponse,
    CancelSwitchRequest, CancelSwitchResponse, DeleteClusterMirrorRequest,
    DeleteClusterMirrorResponse, DescribeApplicationsRequest, DescribeApplicationsResponse,
    DescribeClusterMirrorsRequest, DescribeClusterMirrorsResponse, DescribeCopiesRequest,
    DescribeCopiesResponse, DescribeFollowersRequest, DescribeFollowersResponse,
    DescribeReadinessRequest, DescribeReadinessResponse, DescribeSignsRequest,
    DescribeSignsResponse, DescribeStopsRequest, DescribeStopsResponse, FinishMirrorRequest,
    FinishMirrorResponse, ListClusterMirrorsRequest, ListClusterMirrorsResponse, MirrorResponse,
    PauseMirrorTopicsRequest, PauseMirrorTopicsResponse, PermitRepairsRequest,
    PermitRepairsResponse, ReadMirrorStatesRequest, ReadMirrorStatesResponse,
    RecoverMirrorTopicsRequest, RecoverMirrorTopicsResponse, ResumeMirrorTopicsRequest,
    ResumeMirrorTopicsResponse, StartMirrorTopicsRequest, StartMirrorTopicsResponse,
    StopMirrorTopicsRequest, StopMirrorTopicsResponse, WriteMirrorStatesRequest,
    WriteMirrorStatesResponse,
};

/// Declares the trait and the list of all requests in one place.
macro_rules! services {
    (
        required { $( $(#[$meta:meta])* $method:ident: $request:ident => $response:ident; )+ }
        optional { $( $optional:ident: $optional_request:ident => $optional_response:ident; )+ }
    ) => {
        /// Handles mirror requests. A request is well formed, but its values are not validated:
        /// names may be empty, numbers negative, and lists long or with duplicates. A service
        /// rejects invalid values with INVALID_REQUEST.
        ///
        /// # Cancel safety
        /// A call is dropped midway if its peer disconnects or it times out. Work that must
        /// complete belongs in a task of the service.
        pub trait Service: Clone + Send + Sync + 'static {
            $(
                $(#[$meta])*
                fn $method(&self, request: $request) -> impl Future<Output = $response> + Send;
            )+

            $(
                /// A truemirror extension, which other implementations need not support.
                fn $optional(
                    &self,
                    _: $optional_request,
                ) -> impl Future<Output = $optional_response> + Send {
                    async { $optional_response::refused(ErrorCode::UNSUPPORTED_VERSION, None) }
                }
            )+
        }

        /// Calls `$with!(method Request, ...)` with every call of [`Service`].
        macro_rules! for_every_call {
            ($with:ident) => {
                $with! { $( $method $request, )+ $( $optional $optional_request, )+ }
            };
        }
    };
}

services! {
    required {
        /// Starts to mirror topics.
        start_mirror_topics: StartMirrorTopicsRequest => StartMirrorTopicsResponse;
        /// Turns mirrored topics into ordinary ones; this cannot be undone.
        stop_mirror_topics: StopMirrorTopicsRequest => StopMirrorTopicsResponse;
        /// Lists the mirrors.
        list_cluster_mirrors: ListClusterMirrorsRequest => ListClusterMirrorsResponse;
        /// Describes the partitions that this process mirrors, and lists the other processes.
        describe_cluster_mirrors: DescribeClusterMirrorsRequest => DescribeClusterMirrorsResponse;
        /// Reads the states of partitions from their coordinators.
        read_mirror_states: ReadMirrorStatesRequest => ReadMirrorStatesResponse;
        /// Writes the states of partitions at their coordinators.
        write_mirror_states: WriteMirrorStatesRequest => WriteMirrorStatesResponse;
        /// Pauses the mirroring of topics.
        pause_mirror_topics: PauseMirrorTopicsRequest => PauseMirrorTopicsResponse;
        /// Resumes the mirroring of paused topics.
        resume_mirror_topics: ResumeMirrorTopicsRequest => ResumeMirrorTopicsResponse;
        /// Deletes a mirror, once it has stopped mirroring all its topics.
        delete_cluster_mirror: DeleteClusterMirrorRequest => DeleteClusterMirrorResponse;
        /// Retries FAILED partitions now, even partitions without a planned retry.
        recover_mirror_topics: RecoverMirrorTopicsRequest => RecoverMirrorTopicsResponse;
    }
    optional {
        describe_readiness: DescribeReadinessRequest => DescribeReadinessResponse;
        begin_switch: BeginSwitchRequest => BeginSwitchResponse;
        cancel_switch: CancelSwitchRequest => CancelSwitchResponse;
        abandon_source: AbandonSourceRequest => AbandonSourceResponse;
        describe_stops: DescribeStopsRequest => DescribeStopsResponse;
        describe_copies: DescribeCopiesRequest => DescribeCopiesResponse;
        describe_signs: DescribeSignsRequest => DescribeSignsResponse;
        describe_followers: DescribeFollowersRequest => DescribeFollowersResponse;
        permit_repairs: PermitRepairsRequest => PermitRepairsResponse;
        finish_mirror: FinishMirrorRequest => FinishMirrorResponse;
        describe_applications: DescribeApplicationsRequest => DescribeApplicationsResponse;
    }
}

#[expect(clippy::single_component_path_imports, reason = "exports a macro")]
pub(super) use for_every_call;
