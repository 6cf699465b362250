//! Implements `Service` for the daemon, with one handler for each mirror request (KIP-1279 and
//! truemirror's own). Most handlers delegate to a sibling module. State changes go to the
//! coordinator, where `domain::shard` decides whether they are allowed.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::ReadModel;
use truemirror_coordinator::messages::{generation_of, read_result, write_of, write_result};
use truemirror_domain::shard::TopicChange;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_failover::application_signs::read_signs;
use truemirror_failover::epochs;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    AbandonSourceRequest, AbandonSourceResponse, BeginSwitchRequest, BeginSwitchResponse,
    CancelSwitchRequest, CancelSwitchResponse, DeleteClusterMirrorRequest,
    DeleteClusterMirrorResponse, DescribeApplicationsRequest, DescribeApplicationsResponse,
    DescribeClusterMirrorsRequest, DescribeClusterMirrorsResponse, DescribeCopiesRequest,
    DescribeCopiesResponse, DescribeFollowersRequest, DescribeFollowersResponse,
    DescribeReadinessRequest, DescribeReadinessResponse, DescribeSignsRequest,
    DescribeSignsResponse, DescribeStopsRequest, DescribeStopsResponse, FinishMirrorRequest,
    FinishMirrorResponse, ListClusterMirrorsRequest, ListClusterMirrorsResponse, ListedMirror,
    MirrorResponse, PauseMirrorTopicsRequest, PauseMirrorTopicsResponse, PermitRepairsRequest,
    PermitRepairsResponse, ReadMirrorStatesRequest, ReadMirrorStatesResponse,
    ReadMirrorStatesTopicResult, RecoverMirrorTopicsRequest, RecoverMirrorTopicsResponse,
    ResumeMirrorTopicsRequest, ResumeMirrorTopicsResponse, StartMirrorTopicsRequest,
    StartMirrorTopicsResponse, StopMirrorTopicsRequest, StopMirrorTopicsResponse,
    WriteMirrorStatesRequest, WriteMirrorStatesResponse, WriteMirrorStatesTopicResult,
};

use super::call_error::{CallError, topic_response};
use super::describe::desired_state_of_mirror;
use super::mirror_service::{ConfiguredMirror, MirrorService};
use super::service::Service;

/// True if these names fit into a state record, and the partition index is not negative.
fn is_valid(mirror: &str, topic: &str, index: i32) -> bool {
    let valid = |name: &str| (1..=249).contains(&name.len());
    valid(mirror) && valid(topic) && index >= 0
}

/// The configuration of a process can still have a mirror that was deleted, which is not listed.
fn mirrors_to_list(model: &ReadModel, configured: Vec<ConfiguredMirror>) -> BTreeSet<Arc<str>> {
    let configured = configured.into_iter().map(|mirror| mirror.name);
    let undeleted = configured.filter(|name| !model.is_deleted(name));
    model.mirrors().into_keys().chain(undeleted).collect()
}

impl Service for MirrorService {
    async fn describe_readiness(
        &self,
        request: DescribeReadinessRequest,
    ) -> DescribeReadinessResponse {
        let report = self.process.report(request).await;
        DescribeReadinessResponse {
            report: serde_json::to_vec(&report).unwrap_or_default().into(),
            ..DescribeReadinessResponse::default()
        }
    }

    async fn describe_applications(
        &self,
        request: DescribeApplicationsRequest,
    ) -> DescribeApplicationsResponse {
        DescribeApplicationsResponse {
            report: self.process.applications(request.mirror_names).await.into(),
            ..DescribeApplicationsResponse::default()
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
        self.fail_over_or_switch(request).await
    }

    async fn begin_switch(&self, request: BeginSwitchRequest) -> BeginSwitchResponse {
        let response = Box::pin(self.switch_at_coordinator(request)).await;
        response.unwrap_or_else(CallError::into_response)
    }

    async fn cancel_switch(&self, request: CancelSwitchRequest) -> CancelSwitchResponse {
        let response = Box::pin(self.cancel(request)).await;
        response.unwrap_or_else(CallError::into_response)
    }

    async fn abandon_source(&self, request: AbandonSourceRequest) -> AbandonSourceResponse {
        let response = self.abandon(request).await;
        response.unwrap_or_else(CallError::into_response)
    }

    async fn describe_stops(&self, request: DescribeStopsRequest) -> DescribeStopsResponse {
        let response = self.stops(&request).await;
        response.unwrap_or_else(CallError::into_response)
    }

    async fn describe_copies(&self, request: DescribeCopiesRequest) -> DescribeCopiesResponse {
        let unmirrored_topics = self.states.model().hidden_topics(&request.mirror_name);
        DescribeCopiesResponse {
            unmirrored_topics: unmirrored_topics.into_iter().collect(),
            ..self.process.describe_copies(request).await
        }
    }

    async fn describe_signs(&self, request: DescribeSignsRequest) -> DescribeSignsResponse {
        let Some(running) = self.running(&request.mirror_name) else {
            return DescribeSignsResponse::default();
        };
        DescribeSignsResponse::of(Box::pin(read_signs(&running.lister.context.destination)).await)
    }

    async fn describe_followers(
        &self,
        request: DescribeFollowersRequest,
    ) -> DescribeFollowersResponse {
        DescribeFollowersResponse::of(self.process.polls(request).await)
    }

    async fn permit_repairs(&self, request: PermitRepairsRequest) -> PermitRepairsResponse {
        self.permit(request)
            .await
            .unwrap_or_else(CallError::into_response)
    }

    async fn finish_mirror(&self, request: FinishMirrorRequest) -> FinishMirrorResponse {
        self.finish(request)
            .await
            .unwrap_or_else(CallError::into_response)
    }

    async fn pause_mirror_topics(
        &self,
        request: PauseMirrorTopicsRequest,
    ) -> PauseMirrorTopicsResponse {
        self.change_named(&request, &request.topics, TopicChange::Pause)
            .await
    }

    async fn resume_mirror_topics(
        &self,
        request: ResumeMirrorTopicsRequest,
    ) -> ResumeMirrorTopicsResponse {
        self.change_named(&request, &request.topics, TopicChange::Resume)
            .await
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

        match self.delete(request.mirror_name, request.dry_run).await {
            Ok(()) => DeleteClusterMirrorResponse::refused(ErrorCode::NONE, None),
            Err(error) => error.into_response(),
        }
    }

    async fn list_cluster_mirrors(
        &self,
        request: ListClusterMirrorsRequest,
    ) -> ListClusterMirrorsResponse {
        let model = self.states.model();
        let recorded_mirrors = model.mirrors();

        let names = mirrors_to_list(model, self.process.configured_mirrors());

        let mirrors = names.into_iter().map(|name| {
            let topics = model.topics(&name);
            let mirroring_count = topics
                .values()
                .filter(|topic| topic.desired == DesiredState::Mirroring)
                .count();
            let unstopped = topics
                .iter()
                .filter(|(_, topic)| topic.desired != DesiredState::Stopped)
                .map(|(name, _)| Arc::clone(name));

            ListedMirror {
                source_bootstrap: self
                    .configured(&name)
                    .map_or_else(|| "".into(), |mirror| mirror.source_bootstrap),
                source_cluster_id: recorded_mirrors
                    .get(&name)
                    .map_or_else(|| "".into(), |mirror| Arc::clone(&mirror.source_cluster_id)),
                topic_count: i32::try_from(mirroring_count).unwrap_or(i32::MAX),
                topic_names: if request.include_topic_names {
                    unstopped.collect()
                } else {
                    Vec::new()
                },
                desired_state: desired_state_of_mirror(&topics),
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
        let lookup_results = self.look_up_last_mirror_epochs(&request);
        let mirrors = self.describe(&request);

        let mut forecasts = Vec::new();
        if request.forecast {
            let names = mirrors.iter().map(|mirror| &mirror.mirror_name);
            forecasts = self.forecasts(names).await;
        }

        let mut epoch_forecasts = Vec::new();
        if request.epoch_forecast {
            for mirror in &mirrors {
                if let Some(running) = self.running(&mirror.mirror_name) {
                    epoch_forecasts.push(Box::pin(epochs::forecast(&running.lister.context)).await);
                }
            }
        }

        // Preview the records that a command would remove. The previews run one at a time, because
        // each reads the logs of both clusters.
        let mut removals = Vec::new();
        for query in request.removal_queries {
            if let Some(running) = self.running(&query.mirror_name) {
                removals.push(Box::pin(running.previews.answer(&query)).await);
            }
        }

        DescribeClusterMirrorsResponse {
            mirrors,
            forecasts,
            epoch_forecasts,
            removals,
            lookup_results,
            members: self.process.members(),
            answering: Some(Arc::clone(&self.sidecar)),
            group_id: Some(Arc::clone(&self.group_id)),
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
            let indexes = || {
                topic
                    .partitions
                    .iter()
                    .map(|partition| partition.partition_index)
            };
            if !indexes().all(|index| is_valid(&mirror, &name, index)) {
                return malformed();
            }

            let keys = indexes()
                .map(|index| MirrorPartition::new(&mirror, &name, index))
                .collect();
            let responses = if request.is_routed {
                self.states.read_here(keys).await
            } else {
                self.states.read(&mirror, keys).await
            };
            let partitions = indexes()
                .zip(responses)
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
        if !request.stopped_topics.is_empty() {
            let message = "StoppedTopics is not supported, and nothing was written; to make topics \
                           writable, send StopMirrorTopics or run truemirror failover";
            return MirrorResponse::refused(ErrorCode::INVALID_REQUEST, Some(message.into()));
        }

        let mirror = request.mirror_name;
        let generation = generation_of(&request.incarnation);
        let mut writes = Vec::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let index = partition.partition_index;
                if !is_valid(&mirror, &topic.name, index) {
                    return malformed();
                }
                let Some(write) = write_of(partition) else {
                    return malformed();
                };
                writes.push((MirrorPartition::new(&mirror, &topic.name, index), write));
            }
        }

        // Write all topics at once, because each call waits for an append. Only truemirror's own
        // processes name themselves, and they have chosen this one as the coordinator.
        let responses = if request.incarnation.is_empty() {
            self.states.write(&mirror, writes).await
        } else {
            self.states.write_here(generation, writes).await
        };

        // The responses have the order of the writes.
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
        WriteMirrorStatesResponse {
            topics: topics.collect(),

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

    use super::*;

    #[test]
    fn a_deleted_mirror_is_not_listed_even_if_it_is_still_configured() {
        let record = |name: &str, value| StateRecord {
            key: StateKey::Mirror {
                mirror: name.into(),
            },
            value,
        };
        let begun = || Some(StateValue::Mirror(MirrorValue::default()));
        let states =
            Handle::from_state_records(vec![record("deleted", begun()), record("m", begun())]);
        states.apply_state_records(vec![record("deleted", None)]);
        let configured = ["new", "deleted", "m"].map(|name| ConfiguredMirror {
            name: name.into(),
            filter: Default::default(),
            source_bootstrap: "s:1".into(),
        });
        let listed = mirrors_to_list(states.model(), configured.to_vec());
        let names: Vec<&str> = listed.iter().map(|name| &**name).collect();
        assert_eq!(names, ["m", "new"]);
    }
}
