//! Lists the topics of both clusters for a round. Must not judge them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use truemirror_coordinator::TopicSelector;
use truemirror_domain::side::BySide;
use truemirror_kafka::cluster::{Cluster, Topics};

use super::context::Context;
use super::events::{Event, Listing, ListingError};

/// `limit` is the time limit for the source.
pub(super) async fn list(context: Arc<Context>, selector: TopicSelector, limit: Duration) -> Event {
    let source = list_source(&context.source, limit).await;
    if let (Ok(listing), Some(pairing)) = (&source, &context.pairing) {
        pairing.look_for_state_topic(listing).await;
    }
    if source.is_ok() {
        selector.catch_up(&context.source).await;
    }

    // The destination comes last. A source that returns after a failover responds late, and clients
    // create topics meanwhile.
    let destination = context.destination.refresh(Topics::All).await;

    // Without the records of this site, each topic would look new.
    if let Some(pairing) = &context.pairing
        && context.states.model().is_loaded()
    {
        let listings = pairing.list(source.as_deref().ok(), destination.as_deref().ok());
        pairing.set_listings(listings.await);
    }

    Event::Listed(BySide {
        source,
        destination: destination.map_err(Into::into),
    })
}

async fn list_source(source: &Cluster, limit: Duration) -> Listing {
    let asked_at = Instant::now();
    if let Ok(listed) = timeout(limit, source.refresh(Topics::All)).await {
        return Ok(listed?);
    }

    // A refresh in the background has the whole `request_timeout`. If the source is only slow, its
    // response gives the next listing that time too.
    source.request_refresh();
    let hindrance = source.hindrance(asked_at);
    Err(hindrance.map_or(ListingError::Silent, ListingError::Hindered))
}
