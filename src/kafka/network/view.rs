//! Shows a source as its mirror needs it: each topic has the name of its copy, and each log starts
//! where its copy starts. So no other code knows two names, or the records in front of a late
//! start. Must not send requests.

use std::any::Any;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};

use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::api::list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
use truemirror_wire::topic_names::{add_prefix, without_prefix};

/// The timestamp that asks for the start of a log.
pub(crate) const EARLIEST: i64 = -2;

type FirstOffsets = Box<dyn Fn(&TopicPartition) -> i64 + Send + Sync>;

/// All connections to a cluster share its view. The default changes nothing.
#[derive(Default)]
pub struct View {
    prefix: TopicPrefix,
    /// The released `Connection` is unwind safe, and the function only reads.
    first_offsets: AssertUnwindSafe<OnceLock<FirstOffsets>>,
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.prefix.fmt(f)
    }
}

impl View {
    pub(crate) fn new(prefix: TopicPrefix) -> Self {
        Self {
            prefix,
            ..Self::default()
        }
    }

    pub fn prefix(&self) -> &TopicPrefix {
        &self.prefix
    }

    /// Only the first call has an effect.
    pub fn set_first_offsets(&self, first_offsets: FirstOffsets) {
        self.first_offsets.get_or_init(|| first_offsets);
    }

    /// The request for the broker, if it differs from `request`.
    pub(crate) fn request(&self, request: &dyn Any) -> Option<Box<dyn Any>> {
        if self.prefix.is_empty() {
            None
        } else {
            without_prefix(request, &self.prefix)
        }
    }

    /// The change that the response to `request` needs.
    pub(crate) fn change(self: &Arc<Self>, request: &dyn Any) -> Option<Change> {
        let first = request
            .downcast_ref::<ListOffsetsRequest>()
            .and_then(|it| it.topics.first()?.partitions.first());
        let has_starts = first.is_some_and(|one| one.timestamp == EARLIEST);
        (has_starts || !self.prefix.is_empty()).then(|| Change {
            view: Arc::clone(self),
            has_starts,
        })
    }
}

pub(crate) struct Change {
    view: Arc<View>,
    has_starts: bool,
}

impl Change {
    pub(crate) fn apply(&self, response: &mut dyn Any) {
        if !self.view.prefix.is_empty() {
            add_prefix(response, &self.view.prefix);
        }
        if let Some(first_offset) = self.view.first_offsets.get().filter(|_| self.has_starts)
            && let Some(response) = response.downcast_mut::<ListOffsetsResponse>()
        {
            for topic in &mut response.topics {
                for one in topic.partitions.iter_mut().filter(|one| one.offset >= 0) {
                    one.offset = one.offset.max(first_offset(&TopicPartition::of(
                        &topic.name,
                        one.partition_index,
                    )));
                }
            }
        }
    }
}
