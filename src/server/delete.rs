//! Handles the request to delete a mirror. It is rejected while a write fence of a switch remains
//! on a reachable source. `domain::shard` decides whether the states of the mirror's topics allow
//! the deletion.

use std::sync::Arc;

use tracing::warn;
use truemirror_coordinator::Unavailable;
use truemirror_domain::shard::Refusal;
use truemirror_wire::error_code::ErrorCode;

use super::call_error::CallError;
use super::describe::describe_write_fence;
use super::mirror_service::MirrorService;

impl MirrorService {
    pub(super) async fn delete(&self, mirror: Arc<str>, dry_run: bool) -> Result<(), CallError> {
        let model = self.states.model();
        match model.mirror(&mirror) {
            Some(_) => {}
            None if model.is_loaded() => return Err(Refusal::UnknownMirror.into()),
            None => return Err(Unavailable::Loading.into()),
        }

        let shown = self.mirror_status(&mirror);
        let fence = describe_write_fence(shown.as_ref(), &model.topics(&mirror));

        // Deleting the mirror drops the state record that tracks the write fence, so nothing would
        // remove the fence later. But a source that is permanently gone must not prevent the
        // deletion.
        let is_source_reachable = shown.is_some_and(|shown| shown.source.reachable);
        if is_source_reachable && let Some(fence) = &fence {
            let message = format!("the mirror cannot be deleted while {fence}");
            return Err(CallError::new(ErrorCode::CLUSTER_MIRROR_NOT_EMPTY, message));
        }

        self.states
            .delete_mirror(Arc::clone(&mirror), dry_run)
            .await??;
        if !dry_run && let Some(fence) = fence {
            warn!(
                %mirror,
                fence,
                "mirror deleted: its write fence is no longer managed by any mirror, so remove it \
                 manually"
            );
        }
        Ok(())
    }
}
