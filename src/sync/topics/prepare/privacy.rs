//! Keeps a topic from starting if its copy would be easier to read than its original.
//! `access::protection` creates the ACLs that prevent this.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_kafka::offsets::OffsetKind;

use crate::access::protection::Starting;
use crate::topics::context::Context;
use crate::topics::step_error::StepError;

/// The longest wait for the source's ACLs, which a failover may have to sit out.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(5);

/// What the destination has under the name of the copy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Nothing,
    /// A topic that a repair has deleted, and now creates again.
    Deleted,
    Topic,
}

/// Creates the ACLs of the copy. Refuses a new copy that is exposed nonetheless. One that has had
/// records goes on, because its records may need a rescue, and `status` asks for the decision.
pub(crate) async fn protect(
    context: &Context,
    topic: &Arc<str>,
    existing: Existing,
) -> Result<(), StepError> {
    let original = context.source.view().prefix().at_source(topic);
    if context.public_topics.matches(original) || is_of_drill(&context.mirror) {
        return Ok(());
    }

    let starting = Starting {
        topic: Arc::clone(topic),
        is_absent: existing == Existing::Nothing,
    };
    let refusal = match context.requests.protect(context, starting).await {
        Ok(None) => return Ok(()),
        Ok(Some(exposure)) => {
            let clusters = context.clusters().map(|cluster| cluster.name());
            let waiver = context.public_topics.list_with_names([original]);
            let (fact, remedy) = exposure.in_words(clusters, &format!("topic {topic}"), &waiver);
            Reason::new(Code::CopyExposed, fact).with_remedy(remedy.replace('\n', ", "))
        }
        Err(StepError::Refused(reason)) => reason,
        Err(retriable) => return Err(retriable),
    };

    let has_had_records = match existing {
        Existing::Nothing => false,
        Existing::Deleted => true,
        Existing::Topic => {
            let kind = OffsetKind::HighWatermark;
            let ends = context.requests.ends(&context.destination, topic, kind);
            ends.await?.values().any(|end| *end > 0)
        }
    };
    if has_had_records {
        return Ok(());
    }
    Err(StepError::Refused(refusal))
}

/// True if a takeover may serve the records of the topic. Whoever reaches a port without
/// authentication can fetch them, so that is safe only for a topic that is known to be public.
pub(super) async fn may_serve(context: &Context, topic: &str) -> bool {
    let original = context.source.view().prefix().at_source(topic);
    let Some(takeover) = &context.takeover else {
        return false;
    };
    if takeover.has_authentication() || context.public_topics.matches(original) {
        return true;
    }

    let reading = Box::pin(context.requests.source_access(context));
    let access = timeout(ACCESS_TIMEOUT, reading).await.ok().flatten();
    access.is_some_and(|access| access.has_nothing_to_hide(topic))
}
