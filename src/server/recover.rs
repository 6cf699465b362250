//! Handles `recover`: retries FAILED partitions, allows a repair that waits for an operator, and
//! acknowledges tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::messages::{refused, unavailable};
use truemirror_domain::reasons::Code;
use truemirror_domain::shard::{PartitionWrite, Refusal};
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{
    DataLoss, MirrorPartition, PartitionValue, TopicValue,
};
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_wire::mirror_rpc::{
    MirrorTopicName, MirrorTopicResult, RecoverMirrorTopicsRequest, TopicRemark,
};
use truemirror_wire::reason_text;

use super::changes::{Failure, topic_result};
use super::mirror_service::MirrorService;

impl MirrorService {
    pub(super) async fn recover(
        &self,
        request: RecoverMirrorTopicsRequest,
    ) -> Result<Vec<MirrorTopicResult>, Failure> {
        let mirror = request.mirror_name;
        self.known(&mirror)?;
        let model = self.states.model();
        let has_task = |topic: &Arc<str>| {
            let is_alarmed = |known: TopicValue| {
                known.late_writes().is_some()
                    || (known.desired == DesiredState::Stopped
                        && model.never_copied(&mirror, topic) > 0)
            };
            is_rescue_topic(topic)
                || model
                    .note(&NoteKind::FenceRemoved.of(&mirror, topic))
                    .is_some()
                || model.topic(&mirror, topic).is_some_and(is_alarmed)
        };
        let mut failed: Vec<(MirrorPartition, PartitionValue)> = model
            .partitions_of(&mirror)
            .into_iter()
            .filter(|(_, value)| is_recoverable(value))
            .collect();
        let mut results: BTreeMap<Arc<str>, Result<(), Failure>> = BTreeMap::new();
        for topic in request.topics {
            let known = model.topic(&mirror, &topic.topic_name).is_some()
                || is_rescue_topic(&topic.topic_name)
                || failed
                    .iter()
                    .any(|(key, _)| key.partition.topic == topic.topic_name);
            let outcome = known
                .then_some(())
                .ok_or_else(|| refused(&Refusal::UnknownTopic));
            results.insert(topic.topic_name, outcome);
        }
        failed.retain(|(key, _)| results.contains_key(&key.partition.topic));
        let mut only_alarmed: BTreeSet<Arc<str>> = results.keys().cloned().collect();
        only_alarmed.retain(has_task);
        let mut written = only_alarmed.clone();
        written.retain(|topic| {
            model
                .topic(&mirror, topic)
                .is_some_and(|known| known.late_writes().is_some())
        });
        for (key, _) in &failed {
            only_alarmed.remove(&key.partition.topic);
        }
        if !request.dry_run {
            let is_given_up = |value: &PartitionValue| {
                value
                    .error_message
                    .as_deref()
                    .is_some_and(|text| reason_text::decode(text).is(Code::RepairGivenUp))
            };
            let given_up = failed.iter().filter(|(_, value)| is_given_up(value));
            let given_up: BTreeSet<_> = given_up
                .map(|(key, _)| Arc::clone(&key.partition.topic))
                .collect();
            // The model of the sender can be newer than that of the coordinator.
            let mut alarmed: Vec<Arc<str>> = results.keys().cloned().collect();
            alarmed
                .retain(|topic| request.forwarded || has_task(topic) || given_up.contains(topic));
            if let Err(failure) = self
                .acknowledge(&mirror, &alarmed, given_up, request.forwarded)
                .await
            {
                results.extend(
                    alarmed
                        .into_iter()
                        .map(|topic| (topic, Err(failure.clone()))),
                );
            }
            for (topic, failure) in self.recover_partitions(&mirror, failed).await {
                results.insert(topic, Err(failure));
            }
        }
        let results = results.into_iter().map(|(name, outcome)| {
            let mut result = topic_result(name, outcome);
            if result.error_code.is_none() && only_alarmed.contains(&result.name) {
                let remark = if written.contains(&result.name) {
                    TopicRemark::AcknowledgesWrites
                } else {
                    TopicRemark::AcknowledgesTask
                };
                result.set_remark(remark);
            }
            result
        });
        Ok(results.collect())
    }

    /// Ends the tasks of topics and allows the repairs that were `given_up`, at the coordinator of
    /// the mirror. A request is forwarded only once.
    async fn acknowledge(
        &self,
        mirror: &Arc<str>,
        topics: &[Arc<str>],
        given_up: BTreeSet<Arc<str>>,
        is_forwarded: bool,
    ) -> Result<(), Failure> {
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
            let response = response.map_err(unavailable)?;
            let outcome = response.error_code.ok();
            return outcome.map_err(|code| (code, response.error_message));
        }
        let allowing =
            self.states
                .set_notes(mirror, given_up.into_iter().collect(), Note::RepairAllowed);
        allowing.await.map_err(unavailable)?;
        self.states
            .acknowledge(mirror, topics.to_vec())
            .await
            .map_err(unavailable)
    }

    /// Writes the recoveries, and returns the topics where this failed. The remedy itself can give
    /// a partition a new reason at this moment, such as "the destination topic was deleted": then
    /// the recovery is written again, for the new state.
    async fn recover_partitions(
        &self,
        mirror: &Arc<str>,
        mut failed: Vec<(MirrorPartition, PartitionValue)>,
    ) -> Vec<(Arc<str>, Failure)> {
        let states = &self.states;
        let mut failures = Vec::new();
        for may_repeat in [true, true, false] {
            let writes = failed
                .iter()
                .map(|(key, value)| (key.clone(), recovery(value)));
            let writes = writes.collect();
            let responses = states.write(mirror, writes).await;
            let mut changed = Vec::new();
            for ((key, _), response) in failed.drain(..).zip(responses) {
                match response {
                    Ok(Ok(_)) => {}
                    Ok(Err(_)) if may_repeat => changed.push(key),
                    Ok(Err(refusal)) => failures.push((key.partition.topic, refused(&refusal))),
                    Err(reason) => failures.push((key.partition.topic, unavailable(reason))),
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
                    Err(reason) => failures.push((key.partition.topic, unavailable(reason))),
                }
            }
        }
        failures
    }
}

fn is_recoverable(value: &PartitionValue) -> bool {
    value.state == PartitionState::Failed || !value.doubts.is_empty()
}

/// The write that retries a FAILED partition and acknowledges its doubts.
fn recovery(value: &PartitionValue) -> PartitionWrite {
    let failed = value.state == PartitionState::Failed;

    let reason = value.error_message.as_deref().unwrap_or_default();
    let retried_as = match value.previous_state.retried_as() {
        // The copy differed: compare both logs anew, since the destination topic is another one
        // now, or will be.
        _ if value.divergence.is_some() => PartitionState::LogTruncation,
        PartitionState::Mirroring if reason_text::may_need_new_copy(reason) => {
            PartitionState::LogTruncation
        }
        state => state,
    };
    PartitionWrite {
        state: failed.then_some(retried_as),
        expected_state_epoch: Some(value.state_epoch),
        retry_attempt: failed.then_some(0),
        doubts: Some(DataLoss::default()),
        ..PartitionWrite::default()
    }
}
