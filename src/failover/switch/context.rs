//! Defines `Switcher`, which holds the components that a planned switch needs, and its steps that
//! deal with open transactions and consumer offsets. A step that cannot complete returns an `Event`
//! that says whether to wait or to abort. `domain::failover::switch` chooses the next step.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_config::{NameFilter, NamePatterns};
use truemirror_domain::failover::epochs::not_raised_warnings;
use truemirror_domain::failover::switch::Event;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_kafka::offsets::transactions::{describe_wait, open_transactions};
use truemirror_readiness::{Finding, Inspector, Measured};
use truemirror_sync::configs::ConfigSync;
use truemirror_sync::groups::{SwitchRound, SwitchRounds, late_groups};
use truemirror_sync::jobs::RoundError;
use truemirror_sync::jobs::context::MirrorContext;

use super::preparations::Preparations;
use crate::epochs::EpochRaiser;
use crate::listing::Lister;
use crate::write_fence::WriteFence;

/// The timeout for `Switcher::repeat`. Another truemirror process may have forwarded the command to
/// this one, so this is shorter than the timeout with which that process waits for the response.
const REPEAT_TIMEOUT: Duration = Duration::from_secs(4);

/// Switches the topics of one mirror. Cheap to clone.
#[derive(Clone)]
pub struct Switcher {
    pub lister: Lister,
    pub configs: ConfigSync,
    /// Runs rounds of consumer offset sync for a switch. `None` if offset sync is off.
    pub groups: Option<SwitchRounds>,
    pub group_filter: NameFilter,
    pub fence: WriteFence,
    pub epochs: EpochRaiser,
    pub inspector: Arc<Inspector>,
    pub preparations: Preparations,
}

impl Switcher {
    pub(super) fn context(&self) -> &MirrorContext {
        &self.lister.context
    }

    pub(super) fn source_name(&self) -> &str {
        self.context().source.name()
    }

    pub(super) fn destination_name(&self) -> &str {
        self.context().destination.name()
    }

    /// Returns `Event::Waiting` while an open transaction on the source has added a partition of
    /// these sorted topics.
    ///
    /// A transaction can add a partition without writing a record to it, for example if the write
    /// fence denied the write. The last stable offset does not reveal such a transaction. Its
    /// commit or abort marker would occupy the first source offset after mirroring ends. The
    /// reverse mirror needs that offset for the first record that clients write on the destination.
    pub(super) async fn check_transactions(&self, topics: &[Arc<str>]) -> Result<(), Event> {
        let context = self.context();
        let markers = open_transactions(&context.source, context.request_timeout).await;
        let markers = markers.map_err(|error| Event::Waiting(error.to_string()))?;

        let pending = markers
            .into_iter()
            .find(|marker| topics.binary_search(&marker.partition.topic).is_ok());
        match pending {
            None => Ok(()),
            Some(marker) => Err(Event::Waiting(describe_wait(&context.source, &marker))),
        }
    }

    pub(super) async fn sync_offsets(&self, topics: &[Arc<str>]) -> Result<SwitchRound, Event> {
        let Some(groups) = &self.groups else {
            return Ok(SwitchRound {
                deferred: None,
                may_skip: true,
                warning: None,
            });
        };

        let topics: BTreeSet<_> = topics.iter().cloned().collect();
        let round = groups.copy(topics).await;
        round.map_err(|error| event_from_sync_error("consumer offsets", error))
    }

    /// Returns warnings about those of these sorted topics whose leader epochs the stop could not
    /// raise.
    pub(super) fn epoch_warnings(&self, topics: &[Arc<str>]) -> Vec<String> {
        let context = self.context();
        let mut reasons = context.states.model().epochs_not_raised(&context.mirror);
        reasons.retain(|topic, _| topics.binary_search(topic).is_ok());
        not_raised_warnings(&reasons)
    }

    /// True if [`Self::check_before_stop`] needs facts that the offset sync does not read: the
    /// groups of topics that an earlier switch has moved, or the records of a source without topic
    /// IDs.
    pub(super) fn needs_more_than_offsets(&self) -> bool {
        let context = self.context();
        let model = context.states.model();
        let without_ids = context.pick(|record| record.source_topic_id.is_zero().then_some(()));
        !without_ids.is_empty()
            || !model
                .noted_topics(NoteKind::Switched, &context.mirror)
                .is_empty()
    }

    /// Applies the rules of `truemirror status` to freshly read offsets of all groups, so that no
    /// group skips a record on the destination. If the last ACL sync has failed, it also applies
    /// those rules to the ACLs that exist now.
    pub(super) async fn check_before_stop(
        &self,
        topics: &[Arc<str>],
        measured: &Measured,
    ) -> Result<(), Event> {
        match self
            .inspector
            .check_before_stop(topics, self.context().request_timeout, measured)
            .await
        {
            None => Ok(()),
            Some(finding) if finding.is_blocker() => Err(blocker_of(&finding)),
            Some(finding) => Err(Event::Waiting(finding.text.replace('\n', ": "))),
        }
    }

    /// In a migration with several switches, a group can stay on the source and keep consuming
    /// topics that have already moved. When this switch moves the group's other topics, this syncs
    /// its offsets in those earlier topics too. Returns warnings about the groups that were
    /// skipped.
    pub(super) async fn carry_late_offsets(
        &self,
        options: &SwitchOptions,
    ) -> Result<Vec<String>, RoundError> {
        if self.groups.is_none() {
            return Ok(Vec::new());
        }

        let context = self.context();
        let mut patterns = NamePatterns::default();
        for pattern in &options.patterns {
            patterns
                .push(pattern)
                .map_err(|error| RoundError::Failed(error.to_string()))?;
        }
        let recorded = context.pick(|_| Some(())).into_keys();
        let selected = recorded
            .filter(|name| patterns.matches(name))
            .chain(options.names.clone())
            .collect();

        late_groups::carry(context, &self.group_filter, &selected).await
    }

    /// Handles a switch whose topics have already moved, for which only consumer offsets may still
    /// need syncing. Failures become warnings, because a repeated command must succeed even if the
    /// source is gone.
    pub async fn repeat(&self, options: &SwitchOptions) -> Vec<String> {
        let cause = match timeout(REPEAT_TIMEOUT, self.carry_late_offsets(options)).await {
            Ok(Ok(warnings)) => return warnings,
            Ok(Err(
                RoundError::Unreached(cause)
                | RoundError::Retriable(cause)
                | RoundError::Failed(cause)
                | RoundError::AlreadyLogged(cause),
            )) => cause,
            Err(_) => "a cluster is not responding".to_owned(),
        };
        vec![format!(
            "the offsets of groups that stayed on {} were not synced, so run the command again \
             before they move: {cause}",
            self.source_name()
        )]
    }
}

pub(super) fn blocker_of(finding: &Finding) -> Event {
    Event::Blocker(format!("{}\nto do: {}", finding.text, finding.remedy).into())
}

/// Converts a failed sync of `subject` into the event that makes the switch wait or abort.
pub(super) fn event_from_sync_error(subject: &str, error: RoundError) -> Event {
    match error {
        RoundError::Unreached(what) => {
            Event::Waiting(format!("a broker did not respond to a request for {what}"))
        }
        RoundError::Retriable(reason) => Event::Waiting(reason),
        RoundError::Failed(reason) | RoundError::AlreadyLogged(reason) => {
            Event::Blocker(format!("{subject} cannot be synced: {reason}").into())
        }
    }
}
