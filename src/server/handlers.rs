//! Handles the mirror calls: passes state changes to the coordinators, and describes the mirrors.
//! Must not know sockets. Must not decide about a change: `domain::shard` does.

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::warn;
use truemirror_coordinator::Unavailable;
use truemirror_coordinator::messages::{
    generation_of, read_result, refused, unavailable, write_of, write_result,
};
use truemirror_domain::shard::{Refusal, TopicChange};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    DeleteClusterMirrorRequest, DeleteClusterMirrorResponse, DescribeClusterMirrorsRequest,
    DescribeClusterMirrorsResponse, DescribeReadinessRequest, DescribeReadinessResponse,
    LastMirrorEpochPartition, LastMirrorEpochResult, ListClusterMirrorsRequest,
    ListClusterMirrorsResponse, ListedMirror, MirrorResponse, PauseMirrorTopicsRequest,
    PauseMirrorTopicsResponse, ReadMirrorStatesRequest, ReadMirrorStatesResponse,
    ReadMirrorStatesTopicResult, RecoverMirrorTopicsRequest, RecoverMirrorTopicsResponse,
    ResumeMirrorTopicsRequest, ResumeMirrorTopicsResponse, StartMirrorTopicsRequest,
    StartMirrorTopicsResponse, StopMirrorTopicsRequest, StopMirrorTopicsResponse,
    WriteMirrorStatesRequest, WriteMirrorStatesResponse, WriteMirrorStatesTopicResult,
};
use truemirror_wire::switch_record::SwitchOptionsFields;

use super::changes::topic_response;
use super::describe::{of_mirror, write_fence};
use super::mirror_service::MirrorService;
use super::service::Service;

/// True if a record may contain these names, and a partition may have this index.
fn is_valid(mirror: &str, topic: &str, index: i32) -> bool {
    let valid = |name: &str| (1..=249).contains(&name.len());
    valid(mirror) && valid(topic) && index >= 0
}

impl Service for MirrorService {
    async fn describe_readiness(
        &self,
        request: DescribeReadinessRequest,
    ) -> DescribeReadinessResponse {
        match &self.sources {
            Some(sources) => DescribeReadinessResponse {
                report: sources.readiness(request).await.into(),
                ..DescribeReadinessResponse::default()
            },
            None => DescribeReadinessResponse::refused(ErrorCode::UNSUPPORTED_VERSION, None),
        }
    }

    async fn start_mirror_topics(
        &self,
        request: StartMirrorTopicsRequest,
    ) -> StartMirrorTopicsResponse {
        match self.forward(&request).await {
            Some(response) => response,
            None => topic_response(self.start(request).await),
        }
    }

    async fn stop_mirror_topics(
        &self,
        request: StopMirrorTopicsRequest,
    ) -> StopMirrorTopicsResponse {
        // The error is retriable, so the command waits until the work has moved.
        if let Some(reason) = self
            .sources
            .as_ref()
            .filter(|_| !request.dry_run)
            .and_then(|all| all.blocked_stop(&request.mirror_name))
        {
            return StopMirrorTopicsResponse::refused(
                ErrorCode::COORDINATOR_NOT_AVAILABLE,
                Some(reason.into()),
            );
        }
        match self.forward(&request).await {
            Some(response) => response,
            None if request.switch == SwitchOptionsFields::default() => {
                topic_response(self.stop(request).await)
            }
            None => match self.switch(request).await {
                Ok(switch) => StopMirrorTopicsResponse {
                    switch,
                    ..StopMirrorTopicsResponse::default()
                },
                Err((code, message)) => StopMirrorTopicsResponse::refused(code, message),
            },
        }
    }

    async fn pause_mirror_topics(
        &self,
        request: PauseMirrorTopicsRequest,
    ) -> PauseMirrorTopicsResponse {
        let paused = self.change_named(&request, &request.topics, TopicChange::Pause);
        paused.await
    }

    async fn resume_mirror_topics(
        &self,
        request: ResumeMirrorTopicsRequest,
    ) -> ResumeMirrorTopicsResponse {
        let resumed = self.change_named(&request, &request.topics, TopicChange::Resume);
        resumed.await
    }

    async fn recover_mirror_topics(
        &self,
        request: RecoverMirrorTopicsRequest,
    ) -> RecoverMirrorTopicsResponse {
        topic_response(self.recover(request).await)
    }

    async fn delete_cluster_mirror(
        &self,
        request: DeleteClusterMirrorRequest,
    ) -> DeleteClusterMirrorResponse {
        if let Some(response) = self.forward(&request).await {
            return response;
        }
        let mirror = request.mirror_name;
        let model = self.states.model();
        let outcome = match model.mirror(&mirror) {
            None if model.is_loaded() => Err(refused(&Refusal::UnknownMirror)),
            None => Err(unavailable(Unavailable::Loading)),
            Some(_) => {
                let status = (self.status)();
                let shown = status.mirrors.iter().find(|one| *one.name == *mirror);
                let fence = write_fence(shown, &model.topics(&mirror));
                // A source that is gone for good must not prevent the deletion.
                let is_reachable = shown.is_some_and(|shown| shown.source.reachable);
                if let Some(fence) = fence.as_ref().filter(|_| is_reachable) {
                    let message = format!(
                        "the source still has the write fence. For a failback, start the mirror \
                         in the other direction first: it takes the fence over. Remove the fence \
                         yourself only if no mirror will copy back: {fence}"
                    );
                    let code = ErrorCode::CLUSTER_MIRROR_NOT_EMPTY;
                    return DeleteClusterMirrorResponse::refused(code, Some(message.into()));
                }
                let outcome = self
                    .states
                    .delete_mirror(Arc::clone(&mirror), request.dry_run)
                    .await;
                if let Some(fence) = fence.filter(|_| outcome == Ok(Ok(())) && !request.dry_run) {
                    warn!(%mirror, fence, "mirror deleted: truemirror forgets its write fence, and no mirror takes it over. Remove it yourself");
                }
                match outcome {
                    Ok(outcome) => outcome.map_err(|refusal| refused(&refusal)),
                    Err(reason) => Err(unavailable(reason)),
                }
            }
        };
        let (error_code, error_message) = outcome.err().unwrap_or((ErrorCode::NONE, None));
        DeleteClusterMirrorResponse::refused(error_code, error_message)
    }

    async fn list_cluster_mirrors(
        &self,
        request: ListClusterMirrorsRequest,
    ) -> ListClusterMirrorsResponse {
        let model = self.states.model();
        let remembered = model.mirrors();
        let mut names: BTreeSet<Arc<str>> = remembered.keys().cloned().collect();
        let configured = (self.mirrors)().into_iter().map(|mirror| mirror.name);
        // The configuration of a process can still have a mirror that was deleted.
        names.extend(configured.filter(|name| !model.is_deleted(name)));
        let mirrors = names.into_iter().map(|name| {
            let topics = model.topics(&name);
            let active = topics
                .values()
                .filter(|topic| topic.desired == DesiredState::Mirroring)
                .count();
            let shown = topics
                .iter()
                .filter(|(_, topic)| topic.desired != DesiredState::Stopped)
                .map(|(name, _)| Arc::clone(name));
            ListedMirror {
                source_bootstrap: self
                    .configured(&name)
                    .map_or_else(|| "".into(), |mirror| mirror.source_bootstrap),
                source_cluster_id: remembered
                    .get(&name)
                    .map_or_else(|| "".into(), |mirror| Arc::clone(&mirror.source_cluster_id)),
                topic_count: i32::try_from(active).unwrap_or(i32::MAX),
                topic_names: if request.include_topic_names {
                    shown.collect()
                } else {
                    Vec::new()
                },
                desired_state: of_mirror(&topics),
                mirror_name: name,
            }
        });
        ListClusterMirrorsResponse {
            mirrors: mirrors.collect(),
            ..ListClusterMirrorsResponse::default()
        }
    }

    async fn describe_cluster_mirrors(
        &self,
        request: DescribeClusterMirrorsRequest,
    ) -> DescribeClusterMirrorsResponse {
        let model = self.states.model();
        let mut lookups = Vec::new();
        if let Some(cluster_id) = &request.cluster_id {
            let mirrors = model.mirrors();
            let from = mirrors
                .iter()
                .filter(|(_, mirror)| mirror.source_cluster_id == *cluster_id);
            let topics: Vec<_> = from
                .flat_map(|(mirror, _)| {
                    let topics = model.topics(mirror).into_iter();
                    topics.map(|(name, topic)| (Arc::clone(mirror), name, topic))
                })
                .collect();
            for lookup in &request.last_mirror_epoch_lookups {
                let partitions = lookup.partitions.iter().map(|index| {
                    let found = topics
                        .iter()
                        .filter(|(_, _, topic)| topic.source_topic_id == lookup.topic_id)
                        .filter_map(|(mirror, name, _)| {
                            let key = MirrorPartition::new(mirror, name, *index);
                            Some(model.last_mirror(&key)?.last_mirror_epoch.0)
                        })
                        .max();
                    LastMirrorEpochPartition {
                        partition_index: *index,
                        last_mirror_epoch: found.unwrap_or(-1),
                    }
                });
                lookups.push(LastMirrorEpochResult {
                    topic_id: lookup.topic_id,
                    partitions: partitions.collect(),
                });
            }
        }
        let mirrors = self.describe(&request);
        let forecasts = match request.forecast {
            true => {
                let names = mirrors.iter().map(|mirror| &mirror.mirror_name);
                self.forecasts.of(names).await
            }
            false => Vec::new(),
        };
        let mut epoch_forecasts = Vec::new();
        if let Some(sources) = self.sources.as_ref().filter(|_| request.epoch_forecast) {
            for mirror in &mirrors {
                if let Some(forecast) = sources.epochs(&mirror.mirror_name) {
                    epoch_forecasts.push(forecast.await);
                }
            }
        }
        // One preview at a time, because a preview reads both logs.
        let mut removals = Vec::new();
        for query in request.removal_queries {
            if let Some(preview) = self.sources.as_ref().and_then(|all| all.removals(query)) {
                removals.push(preview.await);
            }
        }
        DescribeClusterMirrorsResponse {
            mirrors,
            forecasts,
            epoch_forecasts,
            removals,
            lookup_results: lookups,
            members: (self.members)(),
            answering: Some(Arc::clone(&self.sidecar)),
            group_id: self.group_id.clone(),
            ..DescribeClusterMirrorsResponse::default()
        }
    }

    async fn read_mirror_states(
        &self,
        request: ReadMirrorStatesRequest,
    ) -> ReadMirrorStatesResponse {
        let mirror = request.mirror_name;
        let mut topics = Vec::new();
        for topic in request.topics {
            let name = topic.name;
            let indexes = || topic.partitions.iter().map(|one| one.partition_index);
            if !indexes().all(|index| is_valid(&mirror, &name, index)) {
                return malformed();
            }
            let keys = indexes().map(|index| MirrorPartition::new(&mirror, &name, index));
            let keys = keys.collect();
            let responses = self.states.read_here(keys).await;
            let results = indexes().zip(responses);
            let partitions = results
                .map(|(index, response)| read_result(index, response))
                .collect();
            topics.push(ReadMirrorStatesTopicResult { name, partitions });
        }
        ReadMirrorStatesResponse {
            topics,
            ..ReadMirrorStatesResponse::default()
        }
    }

    async fn write_mirror_states(
        &self,
        request: WriteMirrorStatesRequest,
    ) -> WriteMirrorStatesResponse {
        let mirror = request.mirror_name;
        let generation = generation_of(&request.incarnation);
        let mut writes = Vec::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let valid = is_valid(&mirror, &topic.name, index);
                let Some(write) = write_of(partition).filter(|_| valid) else {
                    return malformed();
                };
                writes.push((MirrorPartition::new(&mirror, &topic.name, index), write));
            }
        }
        // All topics at once: each call waits for an append.
        let responses = self.states.write_here_as(generation, writes).await;
        let mut responses = responses.into_iter();
        let topics = request.topics.into_iter().map(|topic| {
            let results = topic.partitions.iter().zip(responses.by_ref());
            WriteMirrorStatesTopicResult {
                partitions: results
                    .map(|(partition, response)| write_result(partition.partition_index, response))
                    .collect(),
                name: topic.name,
            }
        });
        let topics = topics.collect();
        WriteMirrorStatesResponse {
            topics,
            ..WriteMirrorStatesResponse::default()
        }
    }
}

/// The response to a malformed request.
fn malformed<R: MirrorResponse>() -> R {
    let message = "names must have 1 to 249 characters, partitions must not be negative, and \
                   states must be known";
    R::refused(ErrorCode::INVALID_REQUEST, Some(message.into()))
}

#[cfg(test)]
mod tests {
    use truemirror_coordinator::Handle;
    use truemirror_domain::state_topic::values::{MirrorValue, StateKey, StateRecord, StateValue};
    use truemirror_domain::status::Status;

    use super::*;
    use crate::{ConfiguredMirror, Forecasts};

    #[tokio::test]
    async fn a_deleted_mirror_is_not_listed_although_the_process_has_it() {
        let record = |name: &str, value| StateRecord {
            key: StateKey::Mirror {
                mirror: name.into(),
            },
            value,
        };
        let begun = || Some(StateValue::Mirror(MirrorValue::default()));
        let states = Handle::of_reader(vec![record("deleted", begun()), record("m", begun())]);
        states.read_on(vec![record("deleted", None)]);
        let configured = ["new", "deleted", "m"].map(|name| ConfiguredMirror {
            name: name.into(),
            filter: Default::default(),
            source_bootstrap: "s:1".into(),
        });
        let service = MirrorService::new(
            states,
            Arc::new(move || configured.to_vec()),
            Arc::new(Status::default),
            Arc::new(Vec::new),
            "one".into(),
            Forecasts::none(),
        );
        let request = ListClusterMirrorsRequest::default();
        let listed = service.list_cluster_mirrors(request).await.mirrors;
        let names: Vec<&str> = listed.iter().map(|one| &*one.mirror_name).collect();
        assert_eq!(names, ["m", "new"]);
    }
}
