//! The trait behind the listener: one method for each mirror call. Must not know sockets, frames or
//! versions.

use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    DeleteClusterMirrorRequest, DeleteClusterMirrorResponse, DescribeClusterMirrorsRequest,
    DescribeClusterMirrorsResponse, DescribeReadinessRequest, DescribeReadinessResponse,
    ListClusterMirrorsRequest, ListClusterMirrorsResponse, MirrorResponse,
    PauseMirrorTopicsRequest, PauseMirrorTopicsResponse, ReadMirrorStatesRequest,
    ReadMirrorStatesResponse, RecoverMirrorTopicsRequest, RecoverMirrorTopicsResponse,
    ResumeMirrorTopicsRequest, ResumeMirrorTopicsResponse, StartMirrorTopicsRequest,
    StartMirrorTopicsResponse, StopMirrorTopicsRequest, StopMirrorTopicsResponse,
    WriteMirrorStatesRequest, WriteMirrorStatesResponse,
};

/// Declares the trait, and the list of all calls, in one place.
macro_rules! services {
    ($( $(#[$meta:meta])* $method:ident: $request:ident => $response:ident; )+) => {
        /// Handles mirror calls. A request is well formed, but its values are not checked: names
        /// may be empty, numbers negative, lists long or with repetitions. A service refuses
        /// impossible values with INVALID_REQUEST.
        ///
        /// # Cancel safety
        /// A call is dropped in the middle if its peer leaves or its time is over. Work that must
        /// be finished belongs to a task of the service.
        pub trait Service: Clone + Send + Sync + 'static {
            $(
                $(#[$meta])*
                fn $method(&self, request: $request) -> impl Future<Output = $response> + Send;
            )+

            /// A later call, which other implementations need not know.
            #[doc(hidden)]
            fn describe_readiness(
                &self,
                _: DescribeReadinessRequest,
            ) -> impl Future<Output = DescribeReadinessResponse> + Send {
                async { DescribeReadinessResponse::refused(ErrorCode::UNSUPPORTED_VERSION, None) }
            }
        }

        /// Calls `$with!(method Request, ...)` with every call of [`Service`].
        macro_rules! for_every_call {
            ($with:ident) => {
                $with! { $( $method $request, )+ describe_readiness DescribeReadinessRequest, }
            };
        }
    };
}

services! {
    /// Starts to mirror topics.
    start_mirror_topics: StartMirrorTopicsRequest => StartMirrorTopicsResponse;
    /// Turns mirrored topics into ordinary ones; there is no way back.
    stop_mirror_topics: StopMirrorTopicsRequest => StopMirrorTopicsResponse;
    /// Lists the mirrors.
    list_cluster_mirrors: ListClusterMirrorsRequest => ListClusterMirrorsResponse;
    /// Describes the partitions that this process owns, and lists the other processes.
    describe_cluster_mirrors: DescribeClusterMirrorsRequest => DescribeClusterMirrorsResponse;
    /// Reads the states of partitions whose coordinator this process is.
    read_mirror_states: ReadMirrorStatesRequest => ReadMirrorStatesResponse;
    /// Writes states of partitions whose coordinator this process is.
    write_mirror_states: WriteMirrorStatesRequest => WriteMirrorStatesResponse;
    /// Pauses the mirroring of topics.
    pause_mirror_topics: PauseMirrorTopicsRequest => PauseMirrorTopicsResponse;
    /// Resumes the mirroring of paused topics.
    resume_mirror_topics: ResumeMirrorTopicsRequest => ResumeMirrorTopicsResponse;
    /// Forgets a mirror whose topics are all stopped.
    delete_cluster_mirror: DeleteClusterMirrorRequest => DeleteClusterMirrorResponse;
    /// Retries FAILED partitions now, even partitions without a planned retry.
    recover_mirror_topics: RecoverMirrorTopicsRequest => RecoverMirrorTopicsResponse;
}

#[expect(clippy::single_component_path_imports, reason = "exports a macro")]
pub(super) use for_every_call;
