//! What a partition knows about the consumers that could see the fillers of its initial sync.
//! `crate::audience` looks them up.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_kafka::consumer_groups::readers::{Readers, ReadersError};

/// How long a fence may take. truemirror may lack the permission for it, or not be sure that the
/// destination is the standby.
const FENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Who could see the fillers of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    Nobody,
    /// Readers that a fence can deny. `is_denied` if one lookup has seen the fence. That is no proof
    /// yet: other brokers may lag, and the fence of an earlier fill may be about to go.
    Fenceable {
        is_denied: bool,
    },
    Group(Arc<str>),
    Unknown(String),
}

/// The last lookup for one fill of a partition.
#[derive(Debug)]
pub(crate) struct AudienceWatch {
    /// The bulk fill needs a lookup of its own after the lead-in.
    pub(crate) is_for_lead_in: bool,
    pub(crate) since: Instant,
    pub(crate) last: Option<(Audience, Instant)>,
}

impl AudienceWatch {
    /// `are_denied` is `None` if no fence can deny all readers.
    pub(crate) fn next(
        &self,
        are_denied: Option<bool>,
        subscribers: &Result<Readers, ReadersError>,
        topic: &str,
    ) -> Audience {
        let was_safe = matches!(
            self.last,
            Some((
                Audience::Nobody | Audience::Fenceable { is_denied: true },
                _
            ))
        );

        match (are_denied, subscribers) {
            (Some(true), _) if was_safe => Audience::Nobody,
            (Some(is_denied), _) if is_denied || self.since.elapsed() < FENCE_TIMEOUT => {
                Audience::Fenceable { is_denied }
            }
            (_, Ok(groups)) => groups
                .get(topic)
                .cloned()
                .map_or(Audience::Nobody, Audience::Group),
            (_, Err(error)) => Audience::Unknown(error.to_string()),
        }
    }
}
