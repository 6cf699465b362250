//! Keeps a topic from starting if its copy would be easier to read than its original.
//! `access::protection` creates the ACLs that prevent this.

use std::sync::Arc;

use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::side::BySide;
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_kafka::offsets::OffsetKind;

use crate::access::protection::Starting;
use crate::topics::context::Context;
use crate::topics::step_error::StepError;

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
            let clusters = BySide {
                source: context.source.name(),
                destination: context.destination.name(),
            };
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
