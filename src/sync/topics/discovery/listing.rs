//! Fetches the topic metadata of both clusters at the start of each round of topic sync, and
//! confirms by name which mirrored topics have disappeared from the source. The caller decides what
//! to do with the listings.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use truemirror_coordinator::TopicSelector;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_kafka::cluster::{Cluster, ClusterError, Metadata, Topics};
use truemirror_wire::error_code::ErrorCode;

use crate::topics::context::Context;
use crate::topics::events::{Event, Listing, ListingError};

/// Fetches the metadata of all topics from both clusters, and returns it as an `Event::Listed`.
/// `limit` is the timeout for the source.
pub(crate) async fn list(context: Arc<Context>, selector: TopicSelector, limit: Duration) -> Event {
    let source = list_source(&context.source, limit).await;
    if let (Ok(listing), Some(pairing)) = (&source, &context.pairing) {
        pairing.look_for_state_topic(listing).await;
    }
    if source.is_ok() {
        selector.catch_up(&context.source).await;
    }
    let absent = match &source {
        Ok(listing) => absent_topics(&context, listing).await,
        Err(_) => BTreeSet::new(),
    };

    // The destination is asked last, so that its metadata is fresh. A source that returns after a
    // failover responds late, and clients can create topics on the destination meanwhile.
    let destination = context.destination.refresh(Topics::All).await;

    // Wait until the destination's state topic is loaded. Without its state records, each topic
    // would look new.
    if let Some(pairing) = &context.pairing
        && context.states.model().is_loaded()
    {
        let listings = pairing.list(source.as_deref().ok(), destination.as_deref().ok());
        pairing.set_listings(listings.await);
    }

    let listings = BySide {
        source,
        destination: destination.map_err(Into::into),
    };
    Event::Listed { listings, absent }
}

/// Returns the mirrored topics that are missing from a `listing` of the source, and that the source
/// also reports as unknown when asked by name.
async fn absent_topics(context: &Context, listing: &Metadata) -> BTreeSet<Arc<str>> {
    let model = context.states.model();
    let mut missing = model.pick_all_topics(&context.mirror, |record| {
        (record.desired != DesiredState::Stopped).then_some(())
    });
    missing.extend(context.stopped_by_pair().into_keys().map(|name| (name, ())));

    let deleted = model.unmirrored_for(&context.mirror, UnmirroredCause::Deleted);
    let missing = missing
        .into_keys()
        .filter(|name| listing.id_of(name).is_none() && !deleted.contains(name));
    unknown_topics(&context.source, missing.collect())
        .await
        .unwrap_or_default()
}

/// The names for which a cluster returns UNKNOWN_TOPIC_OR_PARTITION.
pub(crate) async fn unknown_topics(
    cluster: &Cluster,
    names: Vec<Arc<str>>,
) -> Result<BTreeSet<Arc<str>>, ClusterError> {
    if names.is_empty() {
        return Ok(BTreeSet::new());
    }

    let response = cluster.refresh(Topics::Named(names.clone())).await?;
    let is_unknown = |name: &Arc<str>| {
        response
            .topics
            .get(name)
            .is_some_and(|topic| topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    };
    Ok(names.into_iter().filter(is_unknown).collect())
}

async fn list_source(source: &Cluster, limit: Duration) -> Listing {
    let asked_at = Instant::now();
    if let Ok(listed) = timeout(limit, source.refresh(Topics::All)).await {
        return Ok(listed?);
    }

    // Start a refresh in the background, which may take the whole `request_timeout`. If the source
    // is only slow, it responds to that refresh. It then counts as reachable, and the next listing
    // gets the full timeout too.
    source.request_refresh();
    let access_blocker = source.access_blocker(asked_at);
    Err(access_blocker.map_or(ListingError::Unresponsive, ListingError::Blocked))
}
