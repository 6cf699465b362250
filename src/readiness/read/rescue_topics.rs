//! Finds out, for a readiness check, whether rescue topics still need a replay. It reads the
//! journal in which `truemirror replay` tracks its progress.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use truemirror_domain::seen::{Readings, Unread};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::topics::applications::application_of;
use truemirror_domain::topics::rescue::JOURNAL_TOPIC;
use truemirror_rescue::replay::{Journal, NamedCluster, ReadUpTo, are_produced_again};

use super::connections::Readers;
use crate::facts::details::{ReplayState, RescuedRecords};
use crate::facts::mirror::{MirrorFacts, sum_of_ends};
use crate::rules::moves::rescue_topics::RescuedTopics;

/// The time limit for sampling the records of all rescue topics of a mirror.
const SAMPLING_TIME: Duration = Duration::from_secs(1);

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

    let sites = BySide::from_fn(|side| NamedCluster {
        name: facts.cluster(side).name().into(),
        cluster: readers[side].cluster.clone(),
    });
    let time_limit = readers[side].time_limit;

    // If a journal cannot be read, its replays count as incomplete.
    let mut journal = Journal::default();
    for side in Side::BOTH {
        if facts.cluster(side).topic_id(JOURNAL_TOPIC).is_some() {
            timeout(time_limit, journal.read_at(&sites[side], ReadUpTo::Decided))
                .await
                .ok();
        }
    }

    let replays = Replays {
        facts,
        sites,
        side,
        journal,
        sampling_deadline: Instant::now() + SAMPLING_TIME.min(time_limit / 4),
    };
    let mut contents = Vec::new();
    for (name, topic) in wanted {
        let content = replays.content_of(&name, &topic).await;
        contents.push((name, content));
    }
    contents.into_iter().collect()
}

struct Replays<'r> {
    facts: &'r MirrorFacts<'r>,
    sites: BySide<NamedCluster>,
    /// The cluster that has the rescue topics.
    side: Side,
    /// The journals of both clusters.
    journal: Journal,
    sampling_deadline: Instant,
}

impl Replays<'_> {
    async fn content_of(&self, name: &Arc<str>, topic: &str) -> Result<RescuedRecords, Unread> {
        let count = sum_of_ends(&self.facts.end_offsets(self.side, name)?);

        let replay = if self
            .journal
            .is_complete(name, self.facts.topic_ids(name)[self.side], count)
        {
            ReplayState::Complete
        } else {
            self.sign_of_duplicates(name, topic)
                .await
                .unwrap_or(ReplayState::Open)
        };
        Ok(RescuedRecords { count, replay })
    }

    /// Looks for a sign that a replay would create duplicates: an earlier replay has lost its
    /// journal, or the active cluster already has the records. This only improves the advice,
    /// because `truemirror replay` looks for the same signs before it sends a record.
    async fn sign_of_duplicates(&self, name: &str, topic: &str) -> Option<ReplayState> {
        let other = self.side.other();
        let place = |side: Side, topic: &str| {
            self.sites[side].listed(self.facts.cluster(side).metadata()?, topic)
        };
        let saved = place(self.side, name)?;
        let active = place(other, topic)?;

        if self
            .journal
            .has_lost_progress(&saved, self.facts.cluster(other).topic_id(JOURNAL_TOPIC))
        {
            return Some(ReplayState::ProgressLost);
        }

        // The internal topics of Kafka Streams, Connect or a registry are not replayed anyway.
        if application_of(topic).is_some() || Instant::now() >= self.sampling_deadline {
            return None;
        }
        let sampling = timeout_at(
            self.sampling_deadline,
            are_produced_again(&saved, &active, &self.journal),
        );
        sampling
            .await
            .ok()?
            .ok()?
            .then_some(ReplayState::ProducedAgain)
    }
}
