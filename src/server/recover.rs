//! Handles `truemirror recover`, which retries FAILED partitions and acknowledges the findings that
//! `status` reports until an operator has dealt with them. For a mirror without a pair, it also
//! restarts a repair that is waiting for an operator. Approving the removal of records is a
//! separate request, handled in `permits`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::failover::additions::Listing;
use truemirror_domain::reasons::Reason;
use truemirror_domain::shard::{PartitionWrite, Refusal};
use truemirror_domain::state_topic::failover::FailoverNote;
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_domain::state_topic::values::{DataLoss, MirrorPartition, PartitionValue};
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    MirrorTopicName, MirrorTopicResult, RecoverMirrorTopicsRequest, TopicRemark,
};

use super::call_error::{CallError, topic_result};
use super::mirror_service::MirrorService;

const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The topics for which the command accepts a risk.
struct Accepted {
    /// Their repairs may run although a safety check has blocked them.
    given_up: BTreeSet<Arc<str>>,
    /// `truemirror finish` may go ahead without their end offsets.
    unread: BTreeSet<Arc<str>>,
    /// They were deleted on purpose, although the source looks wiped.
    wiped: BTreeSet<Arc<str>>,
}

impl MirrorService {
    pub(super) async fn recover(
        &self,
        request: RecoverMirrorTopicsRequest,
    ) -> Result<Vec<MirrorTopicResult>, CallError> {
        let mirror = request.mirror_name;
        self.check_mirror_exists(&mirror)?;
        let model = self.states.model();

        // A topic may have got its first state record only just now, when a failover stopped its
        // mirroring. So catch up with the state topic before calling a topic unknown.
        let mut names = request.topics.iter().map(|topic| &topic.topic_name);
        let is_unseen = |name| model.topic(&mirror, name).is_none() && !is_rescue_topic(name);
        if names.any(is_unseen)
            && !self.states.coordinates(&mirror)
            && !self.states.read_to_end(READ_TIMEOUT).await
        {
            let message = "this process cannot read the latest records of the state topic";
            return Err(CallError::new(
                ErrorCode::COORDINATOR_NOT_AVAILABLE,
                message,
            ));
        }

        let mut failed: Vec<(MirrorPartition, PartitionValue)> = model
            .partitions_of(&mirror)
            .into_iter()
            .filter(|(_, value)| is_recoverable(value))
            .collect();

        let requested: BTreeSet<_> = request
            .topics
            .into_iter()
            .map(|topic| topic.topic_name)
            .collect();

        // There is nothing to retry in a topic that the source has lost.
        let wiped = self.wiped_topics(&mirror, &requested).await;
        failed.retain(|(key, _)| !wiped.contains(&key.partition.topic));

        let retried = failed
            .iter()
            .map(|(key, _)| Arc::clone(&key.partition.topic))
            .collect();
        let unread = self
            .unread_ends(&mirror, &(&requested - &retried) - &wiped)
            .await;

        let mut outcomes: BTreeMap<Arc<str>, Result<(), CallError>> = BTreeMap::new();
        let mut remarks: BTreeMap<Arc<str>, TopicRemark> = BTreeMap::new();
        for name in requested {
            let acceptance = (unread.contains(&name) || wiped.contains(&name))
                .then_some(TopicRemark::AcknowledgesFinding);
            if let Some(remark) = self.pending_acknowledgement(&mirror, &name).or(acceptance) {
                remarks.insert(Arc::clone(&name), remark);
            }

            let is_known = model.topic(&mirror, &name).is_some()
                || failed.iter().any(|(key, _)| key.partition.topic == name);
            let outcome = match model.unmirrored_cause(&mirror, &name) {
                _ if remarks.contains_key(&name) => Ok(()),
                // The source topic was recreated. The command has sent the approval to replace the
                // old copy in a separate request.
                Some(UnmirroredCause::Recreated) => Ok(()),
                Some(UnmirroredCause::Deleted | UnmirroredCause::Deselected) => {
                    Err(CallError::new(
                        ErrorCode::INVALID_REQUEST,
                        "the topic is no longer mirrored, so there is nothing to retry; see what \
                         you can do with its copy: truemirror status",
                    ))
                }
                Some(UnmirroredCause::Finished) | None if is_known => Ok(()),
                Some(UnmirroredCause::Finished) | None => Err(Refusal::UnknownTopic.into()),
            };
            outcomes.insert(name, outcome);
        }
        failed.retain(|(key, _)| outcomes.contains_key(&key.partition.topic));

        // For a topic without a partition to retry, the response says what kind of finding was
        // acknowledged.
        let with_findings: BTreeSet<_> = remarks.keys().cloned().collect();
        for (key, _) in &failed {
            remarks.remove(&key.partition.topic);
        }

        if !request.dry_run {
            let has_pair = model
                .mirror(&mirror)
                .is_some_and(|record| record.pair.is_some());
            let given_up: BTreeSet<_> = failed
                .iter()
                .filter(|(_, value)| !has_pair && value.is_repair_given_up())
                .map(|(key, _)| Arc::clone(&key.partition.topic))
                .collect();

            // Select the topics to acknowledge. For a forwarded request that is all of its topics,
            // because the process that forwarded it may have seen findings that this one has not
            // read from the state topic yet.
            let mut to_acknowledge: Vec<Arc<str>> = outcomes.keys().cloned().collect();
            to_acknowledge.retain(|topic| {
                request.forwarded || with_findings.contains(topic) || given_up.contains(topic)
            });
            let accepted = Accepted {
                given_up,
                unread,
                wiped,
            };
            let acknowledged = self
                .acknowledge(&mirror, &to_acknowledge, accepted, request.forwarded)
                .await;
            if let Err(error) = acknowledged {
                for topic in to_acknowledge {
                    outcomes.insert(topic, Err(error.clone()));
                }
            }

            for (topic, error) in self.recover_partitions(&mirror, failed).await {
                outcomes.insert(topic, Err(error));
            }
        }

        let results = outcomes.into_iter().map(|(name, outcome)| {
            let mut result = topic_result(name, outcome);
            if result.error_code.is_none()
                && let Some(remark) = remarks.get(&result.name)
            {
                result.set_remark(*remark);
            }
            result
        });
        Ok(results.collect())
    }

    /// Returns what an operator still has to acknowledge for the topic, if anything:
    /// - writes to the source after mirroring was stopped
    /// - a rescue topic
    /// - the removal of the standby's write fence
    /// - an incomplete copy, or records that a failover left on the source
    /// - configs that could not be restored when the topic became writable
    /// - records that expired before they were mirrored or saved to a rescue topic
    fn pending_acknowledgement(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<TopicRemark> {
        let model = self.states.model();
        let record = model.topic(mirror, topic);
        if record
            .as_ref()
            .is_some_and(|record| record.late_writes().is_some())
        {
            return Some(TopicRemark::AcknowledgesWrites);
        }

        let is_stopped = record.is_some_and(|record| record.desired == DesiredState::Stopped);
        let is_incomplete = is_stopped && model.never_copied(mirror, topic) > 0;
        let has_noted_finding = [
            NoteKind::FenceRemoved,
            NoteKind::Expired,
            NoteKind::ConfigMismatches,
        ]
        .into_iter()
        .any(|kind| model.note(&kind.of(mirror, topic)).is_some());
        let stop = model.note(&NoteKind::Stop.of(mirror, topic));
        let may_be_missing_records = stop
            .as_ref()
            .and_then(Note::value::<kinds::Stop>)
            .is_some_and(FailoverNote::may_be_missing_records);

        (is_rescue_topic(topic) || has_noted_finding || is_incomplete || may_be_missing_records)
            .then_some(TopicRemark::AcknowledgesFinding)
    }

    /// Returns those of `topics` that `truemirror finish` rejects because it cannot read their end
    /// offsets on the previously active cluster.
    async fn unread_ends(
        &self,
        mirror: &Arc<str>,
        mut topics: BTreeSet<Arc<str>>,
    ) -> BTreeSet<Arc<str>> {
        let model = self.states.model();
        let accepted = model.noted_topics(NoteKind::UnreadEndsAccepted, mirror);
        topics.retain(|topic| !is_rescue_topic(topic) && !accepted.contains(topic));

        let Some(running) = self.running(mirror).filter(|_| !topics.is_empty()) else {
            return BTreeSet::new();
        };
        let unread = Box::pin(running.inspector.unread_for_finish(topics)).await;
        unread.into_iter().collect()
    }

    /// Returns those of `topics` that a source which looks wiped does not have now.
    async fn wiped_topics(
        &self,
        mirror: &Arc<str>,
        topics: &BTreeSet<Arc<str>>,
    ) -> BTreeSet<Arc<str>> {
        let model = self.states.model();
        let Some(running) = model.wipe(mirror).and_then(|_| self.running(mirror)) else {
            return BTreeSet::new();
        };
        let Listing::Topics(listed) = Box::pin(running.lister.list()).await else {
            return BTreeSet::new();
        };

        // Right after a switch, only the reverse mirror has a state record of a topic.
        let mut copied = model.unstopped_topics(mirror);
        if let Some(pairing) = self.states.pairing(mirror) {
            copied.extend(pairing.plan().topics_at(Direction::Source).cloned());
        }
        let lost = topics.intersection(&copied);
        lost.filter(|name| !listed.contains_key(*name))
            .cloned()
            .collect()
    }

    /// Records in the state topic that the findings of `topics` are acknowledged, and what else is
    /// `accepted`. If another process writes the mirror's state, the request is forwarded to it,
    /// but only once.
    async fn acknowledge(
        &self,
        mirror: &Arc<str>,
        topics: &[Arc<str>],
        accepted: Accepted,
        is_forwarded: bool,
    ) -> Result<(), CallError> {
        if topics.is_empty() {
            return Ok(());
        }

        let names = topics.iter().cloned();
        let request = RecoverMirrorTopicsRequest {
            mirror_name: Arc::clone(mirror),
            topics: names
                .map(|topic_name| MirrorTopicName { topic_name })
                .collect(),
            dry_run: false,
            forwarded: true,
        };
        if !is_forwarded && let Some(response) = self.states.forward(mirror, &request).await {
            let response = response?;
            return response.error_code.ok().map_err(|code| CallError {
                code,
                message: response.error_message,
            });
        }

        let Accepted {
            given_up,
            unread,
            wiped,
        } = accepted;
        self.states.allow_repairs(mirror, given_up).await?;
        self.states
            .set_notes(mirror, Vec::from_iter(wiped), Note::Acknowledged)
            .await?;
        self.states
            .set_notes(mirror, Vec::from_iter(unread), Note::UnreadEndsAccepted)
            .await?;
        Ok(self.states.acknowledge(mirror, topics.to_vec()).await?)
    }

    /// Retries the repairs that have been waiting for an operator, in topics that `start` has
    /// accepted. That command has shown their records and stored a permit, as `recover` does. The
    /// retry itself approves nothing: a repair that no permit covers waits again.
    pub(super) async fn retry_waiting_repairs(&self, mirror: &Arc<str>, topics: &BTreeSet<&str>) {
        let retries = self.states.model().pick_partitions(mirror, |value| {
            value.is_repair_given_up().then(|| PartitionWrite {
                data_loss: None,
                ..recovery(value)
            })
        });

        let writes: Vec<_> = retries
            .into_iter()
            .filter(|(key, _)| topics.contains(&*key.partition.topic))
            .collect();
        // After a failed write the partition stays FAILED, and `status` advises `recover`.
        if !writes.is_empty() {
            self.states.write(mirror, writes).await;
        }
    }

    /// Writes the states that retry the partitions, and returns the topics for which this failed. A
    /// write is rejected if the partition's state has changed since it was read. That happens if
    /// the operator's fix causes a new failure reason, such as "the destination topic was deleted".
    /// The write is then repeated for the new state.
    async fn recover_partitions(
        &self,
        mirror: &Arc<str>,
        mut failed: Vec<(MirrorPartition, PartitionValue)>,
    ) -> Vec<(Arc<str>, CallError)> {
        let states = &self.states;
        let mut failures = Vec::new();
        for may_repeat in [true, true, false] {
            let writes = failed
                .iter()
                .map(|(key, value)| (key.clone(), recovery(value)))
                .collect();
            let responses = states.write(mirror, writes).await;

            let mut changed = Vec::new();
            for ((key, _), response) in failed.drain(..).zip(responses) {
                match response {
                    Ok(Ok(_)) => {}
                    Ok(Err(_)) if may_repeat => changed.push(key),
                    Ok(Err(refusal)) => failures.push((key.partition.topic, refusal.into())),
                    Err(cause) => failures.push((key.partition.topic, cause.into())),
                }
            }

            if changed.is_empty() {
                break;
            }

            let responses = states.read(mirror, changed.clone()).await;
            for (key, response) in changed.into_iter().zip(responses) {
                match response {
                    Ok((Some(value), _)) if is_recoverable(&value) => failed.push((key, value)),
                    Ok(_) => {}
                    Err(cause) => failures.push((key.partition.topic, cause.into())),
                }
            }
        }
        failures
    }
}

fn is_recoverable(value: &PartitionValue) -> bool {
    value.state == PartitionState::Failed || !value.data_loss.is_empty()
}

/// Builds the state change that retries a FAILED partition and clears its data loss warnings.
fn recovery(value: &PartitionValue) -> PartitionWrite {
    let failed = value.state == PartitionState::Failed;

    let may_need_new_copy = value
        .reason
        .as_deref()
        .is_some_and(Reason::may_need_new_copy);
    let retried_as = match value.previous_state.retried_as() {
        // The topic had diverged. Compare both logs again, since the destination topic has been or
        // will be replaced.
        _ if value.divergence.is_some() => PartitionState::LogTruncation,
        PartitionState::Mirroring if may_need_new_copy => PartitionState::LogTruncation,
        state => state,
    };

    // A stopped topic belongs to its clients, so nothing is left to block.
    let data_loss = match value.state {
        PartitionState::Stopped => DataLoss::default(),
        _ => value.data_loss.of_kept_copy(),
    };

    PartitionWrite {
        state: failed.then_some(retried_as),
        expected_state_epoch: Some(value.state_epoch),
        retry_attempt: failed.then_some(0),
        data_loss: Some(data_loss),
        ..PartitionWrite::default()
    }
}
