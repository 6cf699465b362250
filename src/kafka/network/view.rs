//! Applies two settings of a mirror inside the connections to its source, by rewriting requests and
//! responses: the prefix that it adds to topic names, and the position at which it starts to mirror
//! (`mirror.topics.start`). Each source topic appears under its name on the destination, and each
//! log appears to start where mirroring starts. So no other code has to handle two names for a
//! topic, or the records before that start.

use std::fmt;
use std::sync::{Arc, OnceLock};

use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::schema::Request;

type FirstOffsets = Box<dyn Fn(&TopicPartition) -> i64 + Send + Sync>;

/// The rewriting rules for one cluster, which all its connections share. The default changes
/// nothing.
#[derive(Default)]
pub struct View {
    prefix: TopicPrefix,
    /// Returns the first offset to mirror in a partition.
    first_offsets: OnceLock<FirstOffsets>,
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

    /// Sets the function that returns the first offset to mirror in each partition. Only the first
    /// call has an effect.
    pub fn set_first_offsets(&self, first_offsets: FirstOffsets) {
        self.first_offsets.get_or_init(|| first_offsets);
    }

    /// Returns `request` with the prefix removed from its topic names, or `None` if it can be sent
    /// as it is. Without a prefix, nothing is cloned.
    pub(crate) fn translate<R: Request>(&self, request: &R) -> Option<R> {
        if self.prefix.is_empty() {
            return None;
        }
        request.without_prefix(&self.prefix)
    }

    /// The change that the response to `request` needs, if any.
    pub(crate) fn response_change(
        self: &Arc<Self>,
        request: &impl Request,
    ) -> Option<ResponseChange> {
        let has_log_starts = request.asks_for_log_starts();
        (has_log_starts || !self.prefix.is_empty()).then(|| ResponseChange {
            view: Arc::clone(self),
            has_log_starts,
        })
    }
}

/// What a view does to the response of a request in flight.
pub(crate) struct ResponseChange {
    view: Arc<View>,
    has_log_starts: bool,
}

impl ResponseChange {
    pub(crate) fn apply<R: Request>(&self, response: &mut R::Response) {
        if !self.view.prefix.is_empty() {
            R::add_prefix(response, &self.view.prefix);
        }

        // Rename first, because the first offsets are keyed by the names on the destination.
        if self.has_log_starts
            && let Some(first_offset) = self.view.first_offsets.get()
        {
            R::raise_log_starts(response, first_offset);
        }
    }
}
