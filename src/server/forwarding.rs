//! Forwards an operator's request to the mirror's coordinator. Operators can therefore connect to
//! any truemirror process.

use std::sync::Arc;

use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    DeleteClusterMirrorRequest, MirrorResponse, PauseMirrorTopicsRequest,
    ResumeMirrorTopicsRequest, StartMirrorTopicsRequest, StopMirrorTopicsRequest, Validation,
};
use truemirror_wire::schema::Request;

use super::call_error::CallError;
use super::mirror_service::MirrorService;

/// Returns the state topic offset at which the sender checked the request. `None` for an operator's
/// request, even a forwarded one, which applies to the current state.
pub(super) fn seen_offset(request: &impl ForMirror) -> Option<i64> {
    match request.validation() {
        Validation::CheckedAt(offset) => Some(offset),
        Validation::Current { .. } => None,
    }
}

/// True if the operator's command found the source reachable before it sent this request.
pub(super) fn has_command_reached_source(request: &impl ForMirror) -> bool {
    matches!(
        request.validation(),
        Validation::Current {
            has_reached_source: true,
            ..
        }
    )
}

/// A request that a mirror's coordinator decides.
pub(super) trait ForMirror: Request + Clone {
    fn mirror(&self) -> &Arc<str>;
    fn validation(&self) -> Validation;
    fn dry_run(&self) -> bool;
    fn with_validation(&self, validation: Validation) -> Self;
}

macro_rules! for_mirror {
    ($($request:ident)+) => {$(
        impl ForMirror for $request {
            fn mirror(&self) -> &Arc<str> {
                &self.mirror_name
            }

            fn validation(&self) -> Validation {
                Validation::from_offset(self.state_validation_offset)
            }

            fn dry_run(&self) -> bool {
                self.dry_run
            }

            fn with_validation(&self, validation: Validation) -> Self {
                Self {
                    state_validation_offset: validation.offset(),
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
    /// Returns `None` if this process must handle it. That includes a request that was
    /// forwarded before, or that its sender has checked against the state topic.
    pub(super) async fn forward<R: ForMirror>(&self, request: &R) -> Option<R::Response>
    where
        R::Response: MirrorResponse,
    {
        let Validation::Current {
            is_forwarded: false,
            has_reached_source,
        } = request.validation()
        else {
            return None;
        };

        if let Some(obstacle) = self.process.blocked_command(request.mirror()) {
            return Some(CallError::new(ErrorCode::NETWORK_EXCEPTION, obstacle).into_response());
        }

        let forwarded = request.with_validation(Validation::Current {
            is_forwarded: true,
            has_reached_source,
        });
        let response = self.states.forward(request.mirror(), &forwarded).await?;
        Some(response.unwrap_or_else(|cause| CallError::from(cause).into_response()))
    }
}
