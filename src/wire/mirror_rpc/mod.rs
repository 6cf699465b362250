//! The messages that the truemirror daemon serves on its own port: the mirror requests of KIP-1279
//! (cluster mirroring), and truemirror's own with API keys from 10000 on. All are at version 0 and
//! flexible. The `server` crate handles them.
//!
//! ReadMirrorStates and WriteMirrorStates have the keys, fields and numbers of the KIP's page of
//! June 2026, and the other requests those of the prototype of July 2026. "Ours" marks a field that
//! truemirror has added. Such fields are tagged, from tag 1000 on, so that they cannot collide with
//! later fields of the KIP. A peer that does not know them skips them.

mod changes;
mod changing_calls;
mod commands;
mod epochs;
mod failovers;
mod followers;
mod migration;
mod permits;
mod readiness;
mod removals;
mod states;
mod views;

use std::sync::Arc;

pub use self::changes::*;
pub use self::changing_calls::*;
pub use self::commands::*;
pub use self::epochs::*;
pub use self::failovers::*;
pub use self::followers::*;
pub use self::migration::*;
pub use self::permits::*;
pub use self::readiness::*;
pub use self::removals::*;
pub use self::states::*;
pub use self::views::*;
use super::error_code::ErrorCode;
use super::schema::Message;
use super::schema::{Request, Translation};

/// The common part of all responses to mirror calls.
pub trait MirrorResponse: Message + Default {
    /// The error of the whole call; 0 if there was none. Topics and partitions have errors of their
    /// own.
    fn error_code(&self) -> ErrorCode;

    /// The error message.
    fn error_message(&self) -> Option<&Arc<str>>;

    /// The response to a call that failed as a whole.
    fn refused(code: ErrorCode, message: Option<Arc<str>>) -> Self;
}

/// A response that has only the results of topics.
pub trait TopicsResponse: MirrorResponse {
    /// The response with these results; the error is that of the call as a whole.
    fn of_topics(
        error_code: ErrorCode,
        error_message: Option<Arc<str>>,
        topics: Vec<MirrorTopicResult>,
    ) -> Self;
}

macro_rules! mirror_calls {
    ($($request:ident)+) => {$(
        // These requests go to a process of truemirror, never to a broker.
        impl Translation<<$request as Request>::Response> for $request {}

        impl MirrorResponse for <$request as Request>::Response {
            fn error_code(&self) -> ErrorCode {
                self.error_code
            }

            fn error_message(&self) -> Option<&Arc<str>> {
                self.error_message.as_ref()
            }

            #[allow(clippy::needless_update, reason = "some responses have no other field")]
            fn refused(error_code: ErrorCode, error_message: Option<Arc<str>>) -> Self {
                Self {
                    error_code,
                    error_message,
                    ..Self::default()
                }
            }
        }
    )+};
}

mirror_calls! {
    AbandonSourceRequest
    BeginSwitchRequest
    CancelSwitchRequest
    CheckOperatorRequest
    DeleteClusterMirrorRequest
    DescribeApplicationsRequest
    DescribeClusterMirrorsRequest
    DescribeCopiesRequest
    DescribeFollowersRequest
    DescribeReadinessRequest
    DescribeSignsRequest
    DescribeStopsRequest
    FinishMirrorRequest
    ListClusterMirrorsRequest
    PauseMirrorTopicsRequest
    PermitRepairsRequest
    ReadMirrorStatesRequest
    RecoverMirrorTopicsRequest
    ReportCommandRequest
    ResumeMirrorTopicsRequest
    StartMirrorTopicsRequest
    StopMirrorTopicsRequest
    WriteMirrorStatesRequest
}
