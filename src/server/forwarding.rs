//! Forwards an operator's request to the mirror's coordinator. Operators can therefore connect to
//! any truemirror process.
//!
//! A request's *validation offset* is the state topic offset against which its sender checked it,
//! or negative if it was not checked. A special value marks a forwarded request, so that it is
//! never forwarded twice.

use std::sync::Arc;

use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    DeleteClusterMirrorRequest, MirrorResponse, PauseMirrorTopicsRequest,
    ResumeMirrorTopicsRequest, SOURCE_HAS_RESPONDED, StartMirrorTopicsRequest,
    StopMirrorTopicsRequest,
};
use truemirror_wire::schema::Request;

use super::call_error::CallError;
use super::mirror_service::MirrorService;

/// The validation offset of a request that another process has forwarded without checking it.
const FORWARDED: i64 = i64::MAX;

/// Like `FORWARDED`, for a request that had [`SOURCE_HAS_RESPONDED`]. An older process accepts it,
/// because no state was written at a later offset.
const FORWARDED_SOURCE_HAS_RESPONDED: i64 = FORWARDED - 1;

/// Returns the state topic offset at which the sender checked the request. `None` for an operator's
/// request, even a forwarded one, which applies to the current state.
pub(super) fn seen_offset(request: &impl ForMirror) -> Option<i64> {
    Some(request.validation_offset())
        .filter(|seen| (0..FORWARDED_SOURCE_HAS_RESPONDED).contains(seen))
}

/// True if the operator's command found the source reachable before it sent this request.
pub(super) fn has_command_reached_source(request: &impl ForMirror) -> bool {
    matches!(
        request.validation_offset(),
        SOURCE_HAS_RESPONDED | FORWARDED_SOURCE_HAS_RESPONDED
    )
}

/// A request that a mirror's coordinator decides.
pub(super) trait ForMirror: Request + Clone {
    fn mirror(&self) -> &Arc<str>;
    fn validation_offset(&self) -> i64;
    fn dry_run(&self) -> bool;
    fn validated_at(&self, offset: i64) -> Self;
}

macro_rules! for_mirror {
    ($($request:ident)+) => {$(
        impl ForMirror for $request {
            fn mirror(&self) -> &Arc<str> {
                &self.mirror_name
            }

            fn validation_offset(&self) -> i64 {
                self.state_validation_offset
            }

            fn dry_run(&self) -> bool {
                self.dry_run
            }

            fn validated_at(&self, offset: i64) -> Self {
                Self {
                    state_validation_offset: offset,
                    ..self.clone()
                }
            }
        }
    )+};
}

for_mirror! {
    StartMirrorTopicsRequest
    StopMirrorTopicsRequest
    PauseMirrorTopicsRequest
    ResumeMirrorTopicsRequest
    DeleteClusterMirrorRequest
}

impl MirrorService {
    /// Forwards the request if another process coordinates the mirror, and returns its response.
    /// Returns `None` if this process must handle it. A request with a validation offset is not
    /// forwarded: either it was forwarded before, or its sender has checked it against the state up
    /// to this offset.
    pub(super) async fn forward<R: ForMirror>(&self, request: &R) -> Option<R::Response>
    where
        R::Response: MirrorResponse,
    {
        if request.validation_offset() >= 0 {
            return None;
        }

        if let Some(sources) = &self.sources
            && let Some(obstacle) = sources.blocked_command(request.mirror())
        {
            return Some(CallError::new(ErrorCode::NETWORK_EXCEPTION, obstacle).into_response());
        }

        let forwarded = if has_command_reached_source(request) {
            request.validated_at(FORWARDED_SOURCE_HAS_RESPONDED)
        } else {
            request.validated_at(FORWARDED)
        };
        let response = self.states.forward(request.mirror(), &forwarded).await?;
        Some(response.unwrap_or_else(|cause| CallError::from(cause).into_response()))
    }
}
