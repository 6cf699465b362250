//! Decides which destination topics may be fenced. Fencing requires a `Standby` value, which proves
//! that the destination is not the topic's active cluster. This file obtains these proofs. In a
//! pair, either cluster can be active, and only `domain::failback::planner` can issue them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::failback::planner::{NoStandby, Standby};

use crate::access::acl_error::AclError;
use crate::jobs::context::MirrorContext;

/// Returns those of `topics` that may be fenced now, each with its proof. Returns a retriable error
/// while the state topic on the source, or the configs of a destination topic, have not been read.
pub(super) async fn standbys(
    context: &MirrorContext,
    topics: BTreeSet<Arc<str>>,
) -> Result<BTreeMap<Arc<str>, Standby>, AclError> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let Some(pairing) = context.states.pairing(&context.mirror) else {
        let standbys = topics
            .into_iter()
            .map(|topic| (topic, Standby::without_pair()));
        return Ok(standbys.collect());
    };

    let plan = Box::pin(context.states.current_plan(&pairing)).await;
    let plan = plan.map_err(|error| AclError::unreached(error.to_string()))?;

    let mut standbys = BTreeMap::new();
    for topic in topics {
        match plan.topics.get(&topic).map(|planned| planned.fence) {
            Some(Ok(standby)) => {
                standbys.insert(topic, standby);
            }
            Some(Err(NoStandby::Unread)) => {
                return Err(AclError::unreached(format!(
                    "it is not known yet whether topic {topic} is a standby"
                )));
            }
            Some(Err(NoStandby::NotCopied | NoStandby::NoCommand)) | None => {}
        }
    }
    Ok(standbys)
}
