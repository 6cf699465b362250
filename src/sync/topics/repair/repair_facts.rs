//! Builds the `Subject` of a repair, the input for comparing both logs. No requests are sent.

use std::sync::Arc;

use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::values::{PartitionValue, TopicValue};
use truemirror_kafka::cluster::TopicMetadata;
use truemirror_removal::{Recorded, Subject};

use crate::topics::context::Context;

impl Context {
    /// What the state topics know. `states` and `record` come from the coordinator, which is ahead
    /// of the read model. The repair has already taken over a write fence.
    pub(super) fn recorded(
        &self,
        name: &Arc<str>,
        topics: BySide<&TopicMetadata>,
        states: &[(i32, PartitionValue)],
        record: &TopicValue,
    ) -> Recorded {
        Recorded {
            states: states.to_vec(),
            restored_configs: record.restored_configs.clone(),
            has_write_fence: false,
            ..self.ask_earlier(|earlier| Recorded::of(earlier, name, topics))
        }
    }

    pub(super) fn subject<'s>(
        &'s self,
        name: &'s Arc<str>,
        topics: BySide<&'s TopicMetadata>,
        recorded: &'s Recorded,
    ) -> Subject<'s> {
        Subject {
            settings: &self.settings,
            clusters: self.clusters(),
            name,
            topics,
            recorded,
        }
    }
}
