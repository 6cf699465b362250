//! Handles PermitRepairs, with which an operator's command approves repairs. The command first asks
//! for the current end offsets, shows a preview, and then sends them back as permits. Whether a
//! repair may run is decided elsewhere.

use std::sync::Arc;

use tracing::info;
use truemirror_coordinator::Earlier;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::permit::{Grantor, RepairPermit};
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_wire::mirror_rpc::{PermitRepairsRequest, PermitRepairsResponse, TopicLogEnds};

use super::call_error::CallError;
use super::mirror_service::MirrorService;

impl MirrorService {
    pub(super) async fn permit(
        &self,
        request: PermitRepairsRequest,
    ) -> Result<PermitRepairsResponse, CallError> {
        let mirror = &request.mirror_name;
        self.check_mirror_exists(mirror)?;
        if !request.permits.is_empty() {
            self.store_permits(&request).await?;
        }

        let model = self.states.model();
        let needs_permits = self.states.pairing(mirror).is_some() || model.has_moved_topics(mirror);
        let mut topics = request.described_topics.clone();
        if !needs_permits {
            // This mirror's repairs need no approval in general, but an individual topic's can, for
            // example after a switch in the other direction. Report only such topics.
            let waiting = model.waiting_repairs(mirror);
            let recreated = model.unmirrored_for(mirror, UnmirroredCause::Recreated);
            let earlier = Earlier {
                mirror,
                here: model,
                there: None,
            };
            topics.retain(|topic| {
                earlier.needs_approval(topic)
                    || waiting.contains_key(topic)
                    || recreated.contains(topic)
            });
        }

        let log_ends = self.states.read_log_ends(&topics).await.into_iter();
        Ok(PermitRepairsResponse {
            needs_permits,
            log_ends: log_ends
                .map(|(name, ends)| TopicLogEnds::new(name, ends))
                .collect(),
            topics_needing_permits: if needs_permits { Vec::new() } else { topics },
            ..PermitRepairsResponse::default()
        })
    }

    /// Stores the permits in the state topic. If another process writes the mirror's state, the
    /// request is forwarded to it, but only once.
    async fn store_permits(&self, request: &PermitRepairsRequest) -> Result<(), CallError> {
        let mirror = &request.mirror_name;
        let forwarded = PermitRepairsRequest {
            described_topics: Vec::new(),
            forwarded: true,
            ..request.clone()
        };
        if !request.forwarded
            && let Some(response) = self.states.forward(mirror, &forwarded).await
        {
            let response = response?;
            return response.error_code.ok().map_err(|code| CallError {
                code,
                message: response.error_message,
            });
        }

        let notes = request.permits.iter().map(|topic| {
            let permit = RepairPermit {
                grantor: Grantor::Operator,
                log_ends: topic.log_ends(),
            };
            (Arc::clone(&topic.topic_name), Note::RepairAllowed(permit))
        });
        self.states.set_each_note(mirror, notes.collect()).await?;

        for permit in &request.permits {
            info!(%mirror, topic = ?permit.topic_name, "an operator has approved the repair");
        }
        Ok(())
    }
}
