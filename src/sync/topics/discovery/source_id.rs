//! Checks that the source is still the cluster that the mirror started with, and that the prefix
//! for the names of mirrored topics is unchanged. Otherwise the mirror is halted, and the caller
//! fails its topics. It also records the cluster ID and a fingerprint of the mirror's settings in
//! the state topic, and warns if processes disagree on those settings.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{error, warn};
use truemirror_config::are_known_to_differ;
use truemirror_coordinator::MirrorIdentity;
use truemirror_coordinator::copies::KEEP_PREFIX;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::topics::desired::another_source;
use truemirror_kafka::cluster::Metadata;

use crate::topics::context::Context;
use crate::topics::events::{Effect, Event};

/// How long the recorded settings may differ from those of this process without a warning. They
/// differ after every ordinary change, until the process that coordinates the mirror has restarted
/// or reloaded its configuration.
const SETTINGS_GRACE: Duration = Duration::from_secs(60);

/// The expected source of a mirror.
#[derive(Debug)]
pub(crate) struct SourceId {
    /// The cluster id in the configuration.
    configured: Option<Arc<str>>,
    fingerprint: i64,
    /// Why the mirror is halted: the source is a different cluster than before, or the prefix for
    /// topic names has changed.
    halted: Option<Reason>,
    coordinator_settings: CoordinatorSettings,
}

impl SourceId {
    pub(crate) fn new(configured: Option<Arc<str>>, fingerprint: i64) -> Self {
        Self {
            configured,
            fingerprint,
            halted: None,
            coordinator_settings: CoordinatorSettings::Same,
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
        let differs = !coordinates
            && are_known_to_differ(
                record.fingerprint.cast_unsigned(),
                self.fingerprint.cast_unsigned(),
            );
        if self.coordinator_settings.observe(differs, Instant::now()) {
            warn!(
                mirror = %context.mirror,
                "the process that coordinates the mirror has different settings for it. Its \
                 settings determine which topics are mirrored, and how: give all processes the \
                 same [[mirror]] sections"
            );
        }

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

/// How the settings of this process compare with those recorded by the process that coordinates the
/// mirror.
#[derive(Clone, Copy, Debug)]
enum CoordinatorSettings {
    Same,
    Different { since: Instant },
    Reported,
}

impl CoordinatorSettings {
    /// Returns true when it is time to warn, which is once for each lasting difference.
    fn observe(&mut self, differs: bool, now: Instant) -> bool {
        match *self {
            _ if !differs => *self = Self::Same,
            Self::Same => *self = Self::Different { since: now },
            Self::Different { since } if now >= since + SETTINGS_GRACE => {
                *self = Self::Reported;
                return true;
            }
            Self::Different { .. } | Self::Reported => {}
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_difference_between_the_mirror_settings_of_processes_is_reported() {
        let start = Instant::now();
        let mut settings = CoordinatorSettings::Same;
        let differences = [0..5, 100..300, 400..500];

        let warned_at: Vec<u64> = (0..600)
            .filter(|second| {
                let differs = differences.iter().any(|period| period.contains(second));
                settings.observe(differs, start + Duration::from_secs(*second))
            })
            .collect();

        assert_eq!(warned_at, [160, 460]);
    }
}
