//! Finds out, for a readiness check, whether rescue topics still need a replay. It reads the
//! journal in which `truemirror replay` tracks its progress.

use std::sync::Arc;

use tokio::time::timeout;
use truemirror_domain::seen::Readings;
use truemirror_domain::side::Side;
use truemirror_domain::topics::rescue::JOURNAL_TOPIC;
use truemirror_rescue::replay::{Journal, NamedCluster, ReadUpTo};

use super::connections::Readers;
use crate::facts::details::RescuedRecords;
use crate::facts::mirror::{MirrorFacts, sum_of_ends};
use crate::rules::moves::rescue_topics::RescuedTopics;

/// Returns the number of records and the replay state of each `wanted` rescue topic on `side`.
/// `facts` must already have the log offsets of these topics.
#[truemirror_host::boxed]
pub(super) async fn read_rescue_topics(
    readers: &Readers<'_>,
    facts: &MirrorFacts<'_>,
    side: Side,
    wanted: RescuedTopics,
) -> Readings<Arc<str>, RescuedRecords> {
    if wanted.is_empty() {
        return Readings::NOT_ASKED;
    }

    // If a journal cannot be read, its replays count as incomplete.
    let mut journal = Journal::default();
    for (side, reader) in readers.iter() {
        if facts.cluster(side).topic_id(JOURNAL_TOPIC).is_some() {
            let site = NamedCluster {
                name: facts.cluster(side).name().into(),
                cluster: reader.cluster.clone(),
            };
            let reading = journal.read_at(&site, ReadUpTo::Decided);
            timeout(reader.time_limit, reading).await.ok();
        }
    }

    let content_of = |name: &Arc<str>| {
        let count = sum_of_ends(&facts.end_offsets(side, name)?);
        let is_replayed = journal.is_complete(name, facts.topic_ids(name)[side], count);
        Ok(RescuedRecords { count, is_replayed })
    };
    let names = wanted.keys();
    names
        .map(|name| (Arc::clone(name), content_of(name)))
        .collect()
}
