//! Topics that exist at the destination before the mirror begins: `run` continues, refuses, truncates or deletes them. Must not compare
//! records in another way than the owner of a partition does.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt, stream};

use super::rows::{Action, Row};
use super::truncation;
use crate::cli::survey::topics::{MirrorTopics, TopicPlan, count};
use crate::cli::survey::{self, Pair};
use crate::coordinator::Earlier;
use crate::domain::align::Shared;
use crate::domain::history::behind_stop;
use crate::domain::recreate::OnDivergence;
use crate::domain::state::PartitionState;
use crate::domain::state_log::MirrorPartition;
use crate::verify::BothTopics;
use crate::verify::alignment::Alignment;

pub(super) const WHAT: &str = "existing topic";

/// Partitions that are compared at the same time.
const COMPARED_AT_ONCE: usize = 4;

/// The topics that exist already and are not mirrored yet.
pub(super) fn names(pair: &Pair<'_>, topics: &MirrorTopics) -> BTreeSet<Arc<str>> {
    let states = pair.states.partitions_of(&pair.mirror.name.as_str().into());
    let mirrored: BTreeSet<&Arc<str>> = states
        .iter()
        .filter(|(_, value)| value.state == PartitionState::Mirroring)
        .map(|(key, _)| &key.partition.topic)
        .collect();
    let existing = topics.iter().filter(|(name, topic)| {
        matches!(topic.plan, TopicPlan::Keep { .. }) && !mirrored.contains(name)
    });
    existing.map(|(name, _)| Arc::clone(name)).collect()
}

/// A row for each of these topics, or for each partition that `run` truncates.
pub(super) async fn rows(pair: &Pair<'_>, existing: BTreeSet<Arc<str>>) -> Vec<Row> {
    if existing.is_empty() {
        return Vec::new();
    }
    // Without the state topic of the source, whole logs are compared.
    let there = survey::state::read(&pair.config.state, pair.source).await;
    let here = pair.destination.metadata.cluster_id.as_ref();
    let earlier = Earlier {
        mirror: &pair.mirror.name.as_str().into(),
        here: pair.states,
        there: there.as_ref().ok().zip(here),
    };
    let policy = pair.mirror.policy.on_divergence;
    let mut rows = Vec::new();
    for topic in &existing {
        let both = BothTopics {
            source: &pair.source.cluster,
            destination: &pair.destination.cluster,
            source_id: pair.source.metadata.topic_id(topic),
            destination_id: pair.destination.metadata.topic_id(topic),
        };
        let partitions = pair.destination.metadata.topics.get(topic).map_or(0, count);
        let shared = earlier.shared(topic, both.source_id, both.destination_id, partitions);
        let (action, words) = match (verdict(pair, both, topic, &shared).await, policy) {
            (Verdict::Same, _) => {
                let words = "the source has all records of the destination";
                (Action::Continue, words.to_owned())
            }
            (Verdict::BehindStop(words), _) => (Action::Continue, words),
            (Verdict::Unknown(words), _) => (Action::Unknown, words),
            (Verdict::Fails(words), _) => (Action::Refused, words),
            (Verdict::Differs(words), OnDivergence::Fail) => {
                (Action::Refused, format!("{words}; {}", policy.remedy()))
            }
            (Verdict::Differs(words), OnDivergence::Recreate) => {
                let deletes = "run deletes the topic with all its partitions";
                let words = format!("{words}; {deletes} (on_divergence = \"recreate\")");
                (Action::Recreate, words)
            }
            (Verdict::Differs(words), OnDivergence::Truncate) => {
                let cuts = truncation::rows(pair, both, topic, &shared).await;
                if !cuts.is_empty() {
                    rows.extend(cuts);
                    continue;
                }
                let words = format!("{words}; no partition has an end that run could remove");
                (Action::Refused, words)
            }
        };
        rows.push(pair.row(WHAT, &**topic, action).remark(words));
    }
    rows
}

/// The result of comparing a topic with its source. The last variant that a partition has decides.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    #[default]
    Same,
    /// A partition is ahead by the control record of a stop.
    BehindStop(String),
    Unknown(String),
    /// A partition becomes FAILED under every policy.
    Fails(String),
    Differs(String),
}

async fn verdict(
    pair: &Pair<'_>,
    both: BothTopics<'_>,
    topic: &Arc<str>,
    shared: &[Shared],
) -> Verdict {
    let mirror = pair.mirror.name.as_str().into();
    let (policy, timeout) = (pair.mirror.policy.on_divergence, pair.destination.timeout);
    let verdicts = stream::iter((0..).take(shared.len())).map(async |index| {
        let key = MirrorPartition::new(&mirror, topic, index);
        let state = pair.states.partition(&key).unwrap_or_default();
        match both.foresee(&key, &state, shared, policy, timeout).await {
            Alignment::Equal(agreed) => match agreed.source_ends_at {
                Some(end) => {
                    Verdict::BehindStop(format!("partition {index}: {}", behind_stop(end)))
                }
                None => Verdict::Same,
            },
            Alignment::Unavailable(words) => {
                Verdict::Unknown(format!("partition {index}: {words}"))
            }
            Alignment::Stop(failure) => match failure.diverged_at() {
                Some(_) => Verdict::Differs(format!("partition {index}: {failure}")),
                None => Verdict::Fails(format!("partition {index}: {failure}")),
            },
        }
    });
    let verdicts: Vec<Verdict> = verdicts.buffered(COMPARED_AT_ONCE).collect().await;
    verdicts.into_iter().max().unwrap_or_default()
}
