//! Lists the topics of a mirror at its source now, for a stop or a forecast. Must not prepare a
//! topic: `sync::topics` does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_coordinator::TopicSelector;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::failover::additions::{Listing, UNHEARD};
use truemirror_domain::topics::desired::{TopicGate, another_source};
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_sync::jobs::context::MirrorContext;

/// The time for a source that was unreachable to show that it is back.
const LAST_CHANCE: Duration = Duration::from_millis(400);

/// The time limit of a listing. The operator waits for it.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Lists the source of one mirror. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Lister {
    pub context: MirrorContext,
    pub selector: TopicSelector,
    pub on_divergence: OnDivergence,
}

impl Lister {
    pub async fn list(&self) -> Listing {
        let contact = self.context.source_contact.view();
        let unheard = contact.since_last_answer;
        let was_gone = contact.error.is_some() && unheard.is_none_or(|since| since > UNHEARD);
        let patience = if was_gone { LAST_CHANCE } else { TIMEOUT };
        match timeout(patience, self.context.source.refresh(Topics::All)).await {
            Ok(Ok(source)) if self.is_another_cluster(&source) => Listing::Gone,
            Ok(Ok(source)) => {
                self.context.source_contact.answered();
                self.selector.catch_up(&self.context.source).await;
                Listing::Topics(self.selected(&source))
            }
            _ if was_gone => Listing::Gone,
            _ => Listing::Unknown,
        }
    }

    fn is_another_cluster(&self, source: &Metadata) -> bool {
        let context = &self.context;
        let begun = context.states.model().mirror(&context.mirror);
        let begun_with = begun.map(|mirror| mirror.source_cluster_id);
        let begun_with = begun_with.as_deref().filter(|id| !id.is_empty());
        let configured = context.source_cluster_id.as_deref();
        let found = source.cluster_id.as_deref();
        found.is_some_and(|found| another_source(found, configured, begun_with).is_some())
    }

    /// The topics that the mirror has or would begin with, with their numbers of partitions.
    pub(crate) fn selected(&self, source: &Metadata) -> BTreeMap<Arc<str>, i32> {
        let model = self.context.states.model();
        let mirror = &self.context.mirror;
        let prepared = Arc::clone(&self.context.topics.borrow());
        let plan = self
            .context
            .states
            .pairing(mirror)
            .map(|pairing| pairing.plan());
        let is_refused = |name: &Arc<str>| {
            let gate = prepared.topics.get(name).map(|entry| &entry.gate);
            let is_left = || model.left_by(mirror, name, None).is_some();
            matches!(gate, Some(TopicGate::Failed { .. }))
                || plan.as_ref().is_some_and(|plan| !plan.would_begin(name))
                || model.rival(mirror, name).is_some()
                || model.stopped_by(mirror, name).is_some()
                || (self.on_divergence != OnDivergence::Fail && is_left())
        };
        let selected = source.topics.iter().filter(|(name, topic)| {
            let would_begin =
                || self.selector.selection(name, source).is_selected() && !is_refused(name);
            !topic.partitions.is_empty() && (model.topic(mirror, name).is_some() || would_begin())
        });
        selected
            .map(|(name, topic)| {
                let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                (Arc::clone(name), partitions)
            })
            .collect()
    }
}
