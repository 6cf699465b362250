//! Checks that the source is still the cluster that the mirror started with, and that the prefix
//! for the names of mirrored topics is unchanged. Otherwise the mirror is halted, and the caller
//! fails its topics. It also records the cluster ID and a fingerprint of the mirror's settings in
//! the state topic.

use std::sync::Arc;

use tracing::error;
use truemirror_coordinator::MirrorIdentity;
use truemirror_coordinator::copies::KEEP_PREFIX;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::topics::desired::another_source;
use truemirror_kafka::cluster::Metadata;

use crate::topics::context::Context;
use crate::topics::events::{Effect, Event};

/// The expected source of a mirror.
#[derive(Debug)]
pub(crate) struct SourceId {
    /// The cluster id in the configuration.
    configured: Option<Arc<str>>,
    fingerprint: i64,
    /// Why the mirror is halted: the source is a different cluster than before, or the prefix for
    /// topic names has changed.
    halted: Option<Reason>,
}

impl SourceId {
    pub(crate) fn new(configured: Option<Arc<str>>, fingerprint: i64) -> Self {
        Self {
            configured,
            fingerprint,
            halted: None,
        }
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.halted.is_some()
    }

    /// Compares the source's cluster id with the recorded id. The first contact records it.
    ///
    /// # Errors
    /// If another cluster responds at the source's address. The mirror halts until an operator
    /// confirms the new id in the configuration.
    pub(crate) fn check(
        &mut self,
        context: &Context,
        cluster_id: &Arc<str>,
        source: &Metadata,
    ) -> Result<Option<Effect>, Reason> {
        let record = context
            .states
            .model()
            .mirror(&context.mirror)
            .unwrap_or_default();
        let pinned = Some(&*record.source_cluster_id).filter(|id| !id.is_empty());

        let other_source = another_source(cluster_id, self.configured.as_deref(), pinned)
            .map(|text| Reason::new(Code::OtherSourceCluster, text));
        let other_prefix = context
            .states
            .model()
            .other_prefix(&context.mirror, context.source.view().prefix(), source)
            .map(|text| Reason::new(Code::PrefixChanged, text).with_remedy(KEEP_PREFIX));
        if let Some(reason) = other_source.or(other_prefix) {
            if self.halted.as_ref() != Some(&reason) {
                error!(
                    mirror = %context.mirror, %reason,
                    "mirror halted"
                );
                self.halted = Some(reason.clone());
            }
            return Err(reason);
        }
        self.halted = None;

        let coordinates = context.coordinates();
        let other_settings = record.fingerprint != self.fingerprint;
        let pair = context.pair().cloned();
        let is_recorded = pinned == Some(&**cluster_id) && !other_settings && record.pair == pair;
        if !coordinates || is_recorded {
            return Ok(None);
        }

        let states = context.states.clone();
        let mirror = Arc::clone(&context.mirror);
        let identity = MirrorIdentity {
            source_cluster_id: Arc::clone(cluster_id),
            is_confirmed: self.configured.as_ref() == Some(cluster_id),
            fingerprint: self.fingerprint,
            pair,
        };
        Ok(Some(Effect::run(async move {
            let written = states.record_identity(mirror, identity);
            Event::Written {
                succeeded: written.await.is_ok(),
            }
        })))
    }
}
