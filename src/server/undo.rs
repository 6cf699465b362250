//! Guards a failover that undoes the deletion of topics against consumers that are still waiting
//! for them on the source.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_config::NamePatterns;
use truemirror_domain::failover::additions::Listing;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_sync::topics::stop::waiting_consumers;
use truemirror_wire::error_code::ErrorCode;

use super::call_error::CallError;
use super::mirror_service::MirrorService;

impl MirrorService {
    /// Fails if consumers are waiting for one of the `requested` topics that the operator has
    /// named. Otherwise returns the topics that deserve a warning: consumers are waiting for them,
    /// or the groups could not be read.
    ///
    /// A topic that `patterns` match does not count as named, because a failover of many topics is
    /// the response to a disaster, and must not be held up.
    pub(super) async fn check_waiting_consumers(
        &self,
        mirror: &Arc<str>,
        requested: &BTreeSet<Arc<str>>,
        patterns: &NamePatterns,
        listing: &Listing,
    ) -> Result<BTreeSet<Arc<str>>, CallError> {
        let model = self.states.model();
        let is_named = |topic: &Arc<str>| !patterns.matches(topic);
        let is_moving = |topic: &&Arc<str>| {
            let record = model.topic(mirror, topic);
            record.is_some_and(|record| record.desired != DesiredState::Stopped)
        };
        let may_be_deleted = |topic: &&Arc<str>| match listing {
            Listing::Topics(listed) => !listed.contains_key(*topic),
            // The source is slow, or has just gone down. Only an undo can afford to wait for it.
            Listing::Unknown => {
                is_named(topic)
                    && model.unmirrored_cause(mirror, topic) == Some(UnmirroredCause::Deleted)
            }
            Listing::Gone => false,
        };

        let topics = requested.iter().filter(may_be_deleted).filter(is_moving);
        let topics: Vec<_> = topics.cloned().collect();
        if topics.is_empty() {
            return Ok(BTreeSet::new());
        }
        let reading = async {
            let running = self.running(mirror)?;
            waiting_consumers::read(&running.lister.context.source, topics.clone()).await
        };
        let Some(waiting) = Box::pin(reading).await else {
            return Ok(topics.into_iter().collect());
        };

        match waiting.rejection(is_named) {
            Some(message) => Err(CallError::new(ErrorCode::NON_EMPTY_GROUP, message)),
            None => Ok(waiting.groups.into_keys().collect()),
        }
    }
}
