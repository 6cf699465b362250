//! The watch channels that wake a mirror's task when something changes outside it: the state topic,
//! the group membership, or the partition leaders on either cluster.

use std::sync::Arc;

use tokio::sync::watch;
use truemirror_kafka::cluster::Leaders;
use truemirror_kafka::membership::Membership;

use super::context::MirrorParts;

pub(super) struct Changes {
    pub(super) states: watch::Receiver<u64>,
    pub(super) membership: watch::Receiver<Arc<Membership>>,
    pub(super) source_leaders: watch::Receiver<Arc<Leaders>>,
    pub(super) destination_leaders: watch::Receiver<Arc<Leaders>>,
}

impl Changes {
    pub(super) fn of(parts: &MirrorParts) -> Self {
        Self {
            states: parts.states.model().watch(),
            membership: parts.group.membership(),
            source_leaders: parts.source.watch(),
            destination_leaders: parts.destination.watch(),
        }
    }
}
