//! Handles `truemirror start`, which starts mirroring new topics or stopped ones. It resolves the
//! request's names and patterns, checks that the mirror may take each topic, and passes the change
//! to the mirror's coordinator. `paired_start` has the additional steps for a pair.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::failover::additions::Listing;
use truemirror_domain::shard::{Refusal, TopicChange};
use truemirror_domain::standing::{Standing, TopicBlocker};
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{MirrorTopicResult, StartMirrorTopicsRequest};

use super::call_error::{CallError, topic_result};
use super::changes::parse_patterns;
use super::forwarding::seen_offset;
use super::mirror_service::MirrorService;

const READ_TIMEOUT: Duration = Duration::from_secs(3);

impl MirrorService {
    pub(super) async fn start(
        &self,
        request: StartMirrorTopicsRequest,
    ) -> Result<Vec<MirrorTopicResult>, CallError> {
        let mirror = Arc::clone(&request.mirror_name);
        self.check_mirror_exists(&mirror)?;
        if !request.exclude_patterns.is_empty() {
            return Err(CallError::new(
                ErrorCode::INVALID_REQUEST,
                "topics are excluded in the configuration file: mirror.topics.exclude",
            ));
        }
        let patterns = parse_patterns(&request.include_patterns)?;

        // A pattern can match the topics that have a state record of this mirror, and also those
        // without one that are not mirrored until an operator starts them.
        let model = self.states.model();
        let mut topics: BTreeSet<Arc<str>> = model.topics(&mirror).into_keys().collect();
        topics.extend(self.left_to_clients(&mirror));
        let pairing = self
            .configured(&mirror)
            .and_then(|_| self.states.pairing(&mirror));
        if let Some(pairing) = &pairing {
            topics.extend(self.topics_left_to_pair(pairing));
        }
        topics.retain(|name| patterns.matches(name) && !model.is_finished(&mirror, name));
        topics.extend(
            request
                .topics
                .iter()
                .map(|topic| Arc::clone(&topic.topic_name)),
        );

        let recorded_mirror = model.mirror(&mirror);
        if topics.is_empty() && recorded_mirror.is_none_or(|mirror| mirror.deleting) {
            return Err(Refusal::NotBegun.into());
        }

        // Our view of the state topic may lack a stopped topic that was recorded a moment ago.
        // `is_missed` detects that, because such a topic would otherwise stay stopped unnoticed.
        let selected = topics.clone();
        let is_missed = move |name: &str| !selected.contains(name) && patterns.matches(name);

        // Starting may erase the last state records which show that applications have used the
        // destination. So first store that fact separately.
        if pairing.is_none() && !request.dry_run && model.has_moved_topics(&mirror) {
            self.states
                .decide(&mirror, |draft, mirror| draft.note_taken_back(mirror))
                .await?;
        }

        let mut results = Vec::new();
        let mut startable = Vec::new();
        let mut resumed = Vec::new();
        for topic in topics {
            let is_finished = model.is_finished(&mirror, &topic);
            let mut outcome = self.may_start(&mirror, &topic);
            if is_finished && outcome.is_ok() && !request.dry_run {
                outcome = self.resume_finished(&mirror, &topic).await;
            }

            match outcome {
                Ok(()) if is_finished && request.dry_run => {
                    results.push(topic_result(topic, Ok(())))
                }
                Ok(()) if is_finished => resumed.push(topic),
                Ok(()) => startable.push(topic),
                refused => results.push(topic_result(topic, refused)),
            }
        }

        startable.extend(resumed.iter().cloned());
        if let Some(pairing) = &pairing {
            // The planner leaves a topic out as long as the read model shows it as finished.
            if !resumed.is_empty() && !self.states.read_to_end(READ_TIMEOUT).await {
                let message = "this process cannot read the latest records of the state topic";
                return Err(CallError::new(
                    ErrorCode::COORDINATOR_NOT_AVAILABLE,
                    message,
                ));
            }

            let started = self
                .start_paired(pairing, startable, seen_offset(&request), request.dry_run)
                .await?;
            results.extend(started);
        } else if !startable.is_empty() {
            results.extend(
                self.start_unpaired(&request, startable, &resumed, is_missed)
                    .await?,
            );
        }

        if !request.dry_run {
            let accepted = results.iter().filter(|result| result.error_code.is_none());
            let accepted = accepted.map(|result| &*result.name).collect();
            self.retry_waiting_repairs(&mirror, &accepted).await;
        }

        results.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(results)
    }

    async fn resume_finished(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Result<(), CallError> {
        let resumed = self
            .states
            .resume_finished(mirror, vec![Arc::clone(topic)])
            .await?;
        if resumed.is_empty() {
            let message = "truemirror is still completing the finish of this topic; try again when \
                           truemirror status no longer reports that";
            return Err(CallError::new(ErrorCode::INVALID_REQUEST, message));
        }
        Ok(())
    }

    /// Starts topics of a mirror that has no pair. `resumed` are those of them that were finished
    /// until this request.
    async fn start_unpaired(
        &self,
        request: &StartMirrorTopicsRequest,
        topics: Vec<Arc<str>>,
        resumed: &[Arc<str>],
        is_missed: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<Vec<MirrorTopicResult>, CallError> {
        let mirror = &request.mirror_name;

        let mut topics_of_deleted_mirror = topics.clone();
        topics_of_deleted_mirror.retain(|topic| {
            resumed.contains(topic) || self.is_stopped_by_other_mirror(mirror, topic)
        });
        topics_of_deleted_mirror.extend(self.held_back_topics(mirror, &topics).await?);

        let mut results = self
            .change(request, topics, is_missed, TopicChange::Start)
            .await?;
        for result in &mut results {
            // Not an error: the mirror starts the topic as soon as it exists on the source.
            if result.error_code == ErrorCode::TOPIC_NOT_IN_CLUSTER_MIRROR {
                *result = topic_result(Arc::clone(&result.name), Ok(()));
            }
        }
        if request.dry_run {
            return Ok(results);
        }

        // An earlier stop, by this mirror or another, made these topics writable for clients, so
        // the mirror does not pick them up automatically. Assign them to it explicitly.
        for topic in topics_of_deleted_mirror {
            let is_started = results
                .iter()
                .any(|result| result.name == topic && result.error_code.is_none());
            if is_started {
                self.states.begin_topic(Arc::clone(mirror), topic).await?;
            }
        }
        Ok(results)
    }

    /// Returns the stopped topics that match the mirror's filter but have no state record of this
    /// mirror. Clients may be using them, so they are not mirrored until a `start`.
    fn left_to_clients(&self, mirror: &Arc<str>) -> Vec<Arc<str>> {
        let model = self.states.model();
        let status = self.mirror_status(mirror).unwrap_or_default();
        let refused_topics = status.topic_errors.into_iter().map(|error| error.topic);

        let mut topics = Vec::from_iter(model.topics_of_deleted_mirror(mirror).into_keys());
        topics
            .extend(refused_topics.filter(|topic| self.is_stopped_by_other_mirror(mirror, topic)));

        let Some(selector) = self.selector(mirror) else {
            return Vec::new();
        };
        topics.retain(|topic| selector.selects_name(topic));
        topics
    }

    /// Returns the new topics among `topics` that the mirror does not start automatically, because
    /// all of its existing topics are stopped.
    async fn held_back_topics(
        &self,
        mirror: &Arc<str>,
        topics: &[Arc<str>],
    ) -> Result<Vec<Arc<str>>, CallError> {
        let model = self.states.model();
        let filter = self
            .configured(mirror)
            .map(|configured| configured.filter)
            .unwrap_or_default();
        let together = |topic: &str, other: &str| filter.selects_together(topic, other);
        let mut new = topics.to_vec();
        new.retain(|topic| {
            model.defers_new_topic(mirror, topic, together)
                && !self.is_stopped_by_other_mirror(mirror, topic)
        });

        // A mistyped topic name must not leave a state record behind, so keep only the topics that
        // exist on the source.
        if let Some(first) = new.first()
            && let Some(running) = self.running(mirror)
        {
            let Listing::Topics(listed) = Box::pin(running.lister.list()).await else {
                let message = format!(
                    "topic {first} is new to mirror {mirror}, and the source is not listing its \
                     topics; nothing was started; try again when the source is reachable"
                );
                return Err(CallError::new(ErrorCode::BROKER_NOT_AVAILABLE, message));
            };
            new.retain(|topic| listed.contains_key(topic));
        }
        Ok(new)
    }

    /// Checks that the mirror selects the topic, and that no other mirror has it.
    fn may_start(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Result<(), CallError> {
        let selection = self
            .selector(mirror)
            .map(|selector| selector.selection_of_name(topic));
        let obstacle = match selection {
            Some(TopicSelection::NotConfigured) => Some(format!(
                "topic {topic} is outside mirror.topics of mirror {mirror} in the configuration \
                 file; add it there first"
            )),
            Some(TopicSelection::NeverMirrored) => Some(format!(
                "topic {topic} is an internal topic, a rescue topic or a drill topic, which \
                 mirror.topics cannot select; leave it out"
            )),
            Some(TopicSelection::CopyOfDestination) => Some(format!(
                "topic {topic} would be a copy of a copy: the source of mirror {mirror} mirrors it \
                 from the destination; use the original there"
            )),
            Some(TopicSelection::Finished) => {
                let is_whole_mirror = self.states.model().finished(mirror).is_whole_mirror;
                is_whole_mirror.then(|| Finished::REFUSAL_OF_MIRROR.to_owned())
            }
            // A process that is not configured with the mirror cannot tell. That is safe, because
            // the mirror never starts a topic that it does not select.
            Some(TopicSelection::Selected | TopicSelection::OriginUnknown) | None => None,
        };
        if let Some(message) = obstacle {
            return Err(CallError::new(ErrorCode::INVALID_REQUEST, message));
        }

        match self.states.model().topic_usage(mirror, topic).standing() {
            Standing::Refused(TopicBlocker::CopiedBy(other) | TopicBlocker::Loop(other))
            | Standing::HandedOver(other) => Err(Refusal::OtherMirror(other).into()),
            // Clients may be using a topic that another mirror has stopped, but with `start` the
            // operator has decided to mirror it anyway.
            Standing::Refused(TopicBlocker::StoppedBy(_)) | Standing::New | Standing::Recorded => {
                Ok(())
            }
        }
    }
}
