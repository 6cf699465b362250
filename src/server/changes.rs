//! Shared code for the requests that change the desired state of topics, such as start, pause and
//! resume. It passes the change to the mirror's coordinator, and returns a result for each topic.
//! `domain::shard` decides whether the change is allowed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use truemirror_config::NamePatterns;
use truemirror_coordinator::Unavailable;
use truemirror_domain::shard::{Refusal, TopicChange};
use truemirror_domain::standing::{Standing, TopicBlocker};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{MirrorTopicName, MirrorTopicResult, TopicsResponse};

use super::call_error::{CallError, topic_response, topic_result};
use super::forwarding::{ForMirror, seen_offset};
use super::mirror_service::MirrorService;

/// How long a request waits to catch up with the state topic. The command retries it.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn parse_patterns(texts: &[Arc<str>]) -> Result<NamePatterns, CallError> {
    let mut patterns = NamePatterns::default();
    for text in texts {
        patterns
            .push(text)
            .map_err(|error| CallError::new(ErrorCode::INVALID_REGULAR_EXPRESSION, error))?;
    }
    Ok(patterns)
}

/// Returns the test for the topics that these names and regular expressions select.
pub(super) fn selection(
    names: &[Arc<str>],
    patterns: &[Arc<str>],
) -> Result<impl Fn(&Arc<str>) -> bool + use<>, CallError> {
    let names = BTreeSet::from_iter(names.iter().cloned());
    let patterns = parse_patterns(patterns)?;
    Ok(move |name: &Arc<str>| names.contains(name) || patterns.matches(name))
}

impl MirrorService {
    /// Checks that the configuration or the state topic has this mirror.
    pub(super) fn check_mirror_exists(&self, mirror: &Arc<str>) -> Result<(), CallError> {
        let model = self.states.model();
        if !model.is_loaded() {
            return Err(Unavailable::Loading.into());
        }
        if self.configured(mirror).is_none() && model.mirror(mirror).is_none() {
            return Err(Refusal::UnknownMirror.into());
        }
        Ok(())
    }

    /// Waits until this process has read all of the state topic. The error is retriable.
    pub(super) async fn catch_up(&self) -> Result<(), CallError> {
        if self.states.read_to_end(READ_TIMEOUT).await {
            return Ok(());
        }
        let message = "the process is still reading the state topic";
        Err(CallError::new(
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            message,
        ))
    }

    /// Changes the desired state of these topics of the request's mirror. See
    /// `Handle::change_topics` for `is_missed`.
    pub(super) async fn change<R: ForMirror>(
        &self,
        request: &R,
        topics: Vec<Arc<str>>,
        is_missed: impl Fn(&str) -> bool + Send + 'static,
        change: TopicChange,
    ) -> Result<Vec<MirrorTopicResult>, CallError> {
        let mirror = Arc::clone(request.mirror());
        self.check_mirror_exists(&mirror)?;

        let seen = seen_offset(request);
        let dry_run = request.dry_run();
        let responses = self
            .states
            .change_topics(mirror, topics.clone(), is_missed, change, seen, dry_run)
            .await?;

        let mut results = Vec::new();
        for (name, response) in topics.into_iter().zip(responses) {
            let outcome = response.map(drop).map_err(CallError::from);
            results.push(topic_result(name, outcome));
        }
        Ok(results)
    }

    /// Handles a request that lists its topics by name.
    pub(super) async fn change_named<R: ForMirror>(
        &self,
        request: &R,
        topics: &[MirrorTopicName],
        change: TopicChange,
    ) -> R::Response
    where
        R::Response: TopicsResponse,
    {
        if let Some(response) = self.forward(request).await {
            return response;
        }

        let names = topics
            .iter()
            .map(|topic| Arc::clone(&topic.topic_name))
            .collect();
        topic_response(self.change(request, names, |_| false, change).await)
    }

    /// True if another mirror, possibly a deleted one, has stopped mirroring the topic and made it
    /// writable, and this mirror has not started mirroring it.
    pub(super) fn is_stopped_by_other_mirror(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        let standing = self.states.model().topic_usage(mirror, topic).standing();
        matches!(standing, Standing::Refused(TopicBlocker::StoppedBy(_)))
    }
}
