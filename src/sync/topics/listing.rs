//! Lists the topics of both clusters for a round. Must not judge them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_coordinator::TopicSelector;
use truemirror_domain::side::BySide;
use truemirror_kafka::cluster::Topics;

use super::context::Context;
use super::events::{Event, Listing, ListingError};

/// `limit` is the time limit for the source.
pub(super) async fn list(context: Arc<Context>, selector: TopicSelector, limit: Duration) -> Event {
    let source = timeout(limit, context.source.refresh(Topics::All)).await;
    if let (Ok(Ok(listing)), Some(pairing)) = (&source, &context.pairing) {
        pairing.look_for_state_topic(listing).await;
    }
    if matches!(source, Ok(Ok(_))) {
        selector.catch_up(&context.source).await;
    }

    // The destination comes last. A source that returns after a failover responds late, and clients
    // create topics meanwhile.
    let destination = context.destination.refresh(Topics::All).await;
    let source: Listing = match source {
        Ok(listed) => listed.map_err(Into::into),
        Err(_) => Err(ListingError::Silent),
    };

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
