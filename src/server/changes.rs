//! Requests of operators that change something: desired states of topics, and FAILED partitions.
//! Must not decide: `domain::shard` does. If another sidecar coordinates the mirror, the request is
//! forwarded to it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use truemirror_config::NamePatterns;
use truemirror_coordinator::Unavailable;
use truemirror_coordinator::messages::{refused, unavailable};
use truemirror_domain::failover::additions::Listing;
use truemirror_domain::shard::{Refusal, TopicChange};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    DeleteClusterMirrorRequest, MirrorResponse, MirrorTopicName, MirrorTopicResult,
    PauseMirrorTopicsRequest, ResumeMirrorTopicsRequest, StartMirrorTopicsRequest,
    StopMirrorTopicsRequest, TopicsResponse,
};
use truemirror_wire::schema::Request;

use super::mirror_service::MirrorService;

/// A call that fails as a whole.
pub(super) type Failure = (ErrorCode, Option<Arc<str>>);

fn failure(code: ErrorCode, message: impl fmt::Display) -> Failure {
    (code, Some(message.to_string().into()))
}

pub(super) fn topic_result(name: Arc<str>, outcome: Result<(), Failure>) -> MirrorTopicResult {
    let (error_code, error_message) = outcome.err().unwrap_or((ErrorCode::NONE, None));
    MirrorTopicResult {
        name,
        error_code,
        error_message,
    }
}

/// Makes the response of a changing call: an error of the whole call, or one result for each topic.
/// The first error of a topic also stands at the top, as in KIP-1279's prototype.
pub(super) fn topic_response<A: TopicsResponse>(
    outcome: Result<Vec<MirrorTopicResult>, Failure>,
) -> A {
    match outcome {
        Ok(topics) => {
            let first = topics.iter().find(|topic| !topic.error_code.is_none());
            let (code, message) = first.map_or((ErrorCode::NONE, None), |topic| {
                (topic.error_code, topic.error_message.clone())
            });
            A::of_topics(code, message, topics)
        }
        Err((code, message)) => A::refused(code, message),
    }
}

/// The validation offset of a request that another sidecar has forwarded without a check of its
/// own.
const FORWARDED: i64 = i64::MAX;

/// The offset at which the sender has checked the request. An operator names none, and means the
/// topic as it is now.
pub(super) fn seen_offset(request: &impl ForMirror) -> Option<i64> {
    Some(request.validation_offset()).filter(|seen| (0..FORWARDED).contains(seen))
}

pub(super) fn matcher(patterns: &[Arc<str>]) -> Result<NamePatterns, Failure> {
    let mut matcher = NamePatterns::default();
    for pattern in patterns {
        matcher
            .push(pattern)
            .map_err(|error| failure(ErrorCode::INVALID_REGULAR_EXPRESSION, error))?;
    }
    Ok(matcher)
}

/// A request that a mirror's coordinator decides.
pub(super) trait ForMirror: Request + Clone {
    fn mirror(&self) -> &Arc<str>;
    fn validation_offset(&self) -> i64;
    fn dry_run(&self) -> bool;
    fn validated_at(&self, offset: i64) -> Self;
}

macro_rules! for_mirror {
    ($($request:ident)+) => {$(
        impl ForMirror for $request {
            fn mirror(&self) -> &Arc<str> {
                &self.mirror_name
            }

            fn validation_offset(&self) -> i64 {
                self.state_validation_offset
            }

            fn dry_run(&self) -> bool {
                self.dry_run
            }

            fn validated_at(&self, offset: i64) -> Self {
                Self {
                    state_validation_offset: offset,
                    ..self.clone()
                }
            }
        }
    )+};
}

for_mirror! {
    StartMirrorTopicsRequest StopMirrorTopicsRequest PauseMirrorTopicsRequest ResumeMirrorTopicsRequest
    DeleteClusterMirrorRequest
}

impl MirrorService {
    /// Forwards the request if another sidecar coordinates the mirror, and returns its response. A
    /// request with an offset is not forwarded: either it was forwarded before, or its sender has
    /// checked it against the state up to this offset.
    pub(super) async fn forward<R: ForMirror>(&self, request: &R) -> Option<R::Response>
    where
        R::Response: MirrorResponse,
    {
        if request.validation_offset() >= 0 {
            return None;
        }
        let sources = self.sources.as_ref();
        if let Some(reason) = sources.and_then(|all| all.blocked_command(request.mirror())) {
            return Some(R::Response::refused(
                ErrorCode::NETWORK_EXCEPTION,
                Some(reason.into()),
            ));
        }
        let forwarded = request.validated_at(FORWARDED);
        let response = self.states.forward(request.mirror(), &forwarded).await?;
        Some(response.unwrap_or_else(|reason| {
            let (code, message) = unavailable(reason);
            R::Response::refused(code, message)
        }))
    }

    /// Checks that the configuration or the state topic has this mirror.
    pub(super) fn known(&self, mirror: &Arc<str>) -> Result<(), Failure> {
        let model = self.states.model();
        if !model.is_loaded() {
            return Err(unavailable(Unavailable::Loading));
        }
        if self.configured(mirror).is_some() || model.mirror(mirror).is_some() {
            Ok(())
        } else {
            Err(refused(&Refusal::UnknownMirror))
        }
    }

    /// Changes the desired state of these topics of the request's mirror. See
    /// `Handle::change_all_topics` for `is_missed`.
    async fn change<R: ForMirror>(
        &self,
        request: &R,
        topics: Vec<Arc<str>>,
        is_missed: impl Fn(&str) -> bool + Send + 'static,
        change: TopicChange,
    ) -> Result<Vec<MirrorTopicResult>, Failure> {
        let mirror = Arc::clone(request.mirror());
        self.known(&mirror)?;
        let seen = seen_offset(request);
        let dry_run = request.dry_run();
        let responses = self
            .states
            .change_all_topics(mirror, topics.clone(), is_missed, change, seen, dry_run)
            .await
            .map_err(unavailable)?;
        let outcomes = responses
            .into_iter()
            .map(|response| response.map(drop).map_err(|refusal| refused(&refusal)));
        Ok(topics
            .into_iter()
            .zip(outcomes)
            .map(|(name, outcome)| topic_result(name, outcome))
            .collect())
    }

    /// Handles a request that names its topics one by one.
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
        let names = topics.iter().map(|topic| Arc::clone(&topic.topic_name));
        let names: Vec<_> = names.collect();
        topic_response(self.change(request, names, |_| false, change).await)
    }

    /// Stopped topics that the mirror selects, but leaves to their clients until a `start`. The
    /// mirror has no record of them.
    fn left_to_clients(&self, mirror: &Arc<str>) -> Vec<Arc<str>> {
        let model = self.states.model();
        let status = (self.status)();
        let shown = status.mirrors.iter().filter(|one| *one.name == **mirror);
        let refused = shown.flat_map(|one| &one.topic_errors);
        let refused = refused.map(|error| Arc::clone(&error.topic));
        let mut topics = model.left_topics(mirror);
        topics.extend(refused.filter(|topic| self.is_given_up(mirror, topic)));
        let selector = self.selector(mirror);
        topics.retain(|topic| selector.as_ref().is_some_and(|one| one.selects_name(topic)));
        topics
    }

    /// True if another mirror, or a deleted one, has stopped the topic, and this mirror has not
    /// begun with it.
    pub(super) fn is_given_up(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        let model = self.states.model();
        model.stopped_by(mirror, topic).is_some() || model.left_by(mirror, topic, None).is_some()
    }

    /// The new topics among `topics` that the mirror does not begin with, because all of its topics
    /// are stopped.
    async fn held_back(
        &self,
        mirror: &Arc<str>,
        topics: &[Arc<str>],
    ) -> Result<Vec<Arc<str>>, Failure> {
        let model = self.states.model();
        let filter = self
            .configured(mirror)
            .map(|one| one.filter)
            .unwrap_or_default();
        let together = |one: &str, other: &str| filter.selects_together(one, other);
        let mut new = topics.to_vec();
        new.retain(|topic| {
            model.holds_back(mirror, topic, together) && !self.is_given_up(mirror, topic)
        });
        // A typing error must not leave a record.
        if let Some(first) = new.first()
            && let Some(listing) = self.sources.as_ref().and_then(|all| all.list(mirror))
        {
            let Listing::Topics(listed) = listing.await else {
                let message = format!(
                    "topic {first} is new to mirror {mirror}, and the source does not list its \
                     topics now; nothing was started; repeat the command when the source answers"
                );
                return Err(failure(ErrorCode::BROKER_NOT_AVAILABLE, message));
            };
            new.retain(|topic| listed.contains_key(topic));
        }
        Ok(new)
    }

    pub(super) async fn start(
        &self,
        request: StartMirrorTopicsRequest,
    ) -> Result<Vec<MirrorTopicResult>, Failure> {
        let mirror = Arc::clone(&request.mirror_name);
        self.known(&mirror)?;
        if !request.exclude_patterns.is_empty() {
            return Err(failure(
                ErrorCode::INVALID_REQUEST,
                "topics are excluded in the configuration file: mirror.topics.exclude",
            ));
        }
        let patterns = matcher(&request.include_patterns)?;
        let known = self.states.model().topics(&mirror).into_keys();
        let known = known.chain(self.left_to_clients(&mirror));
        let pairing = self
            .configured(&mirror)
            .and_then(|_| self.states.pairing(&mirror));
        let left = pairing.as_ref().map(|pairing| self.left_to_pair(pairing));
        let known = known.chain(left.unwrap_or_default());
        let mut topics: BTreeSet<Arc<str>> = known.filter(|name| patterns.matches(name)).collect();
        topics.extend(request.topics.iter().map(|one| Arc::clone(&one.topic_name)));
        let remembered = self.states.model().mirror(&mirror);
        if topics.is_empty() && remembered.is_none_or(|mirror| mirror.deleting) {
            return Err(refused(&Refusal::NotBegun));
        }
        // The mirror may have left a topic to its clients a moment ago. A start that passes it over
        // would leave it stopped unnoticed.
        let selected = topics.clone();
        let is_missed = move |name: &str| !selected.contains(name) && patterns.matches(name);
        let mut results = Vec::new();
        let mut to_change = Vec::new();
        for topic in topics {
            match self.may_start(&mirror, &topic) {
                Ok(()) => to_change.push(topic),
                refused => results.push(topic_result(topic, refused)),
            }
        }
        if let Some(pairing) = &pairing {
            let started =
                self.start_paired(pairing, to_change, seen_offset(&request), request.dry_run);
            let started = started.await?.into_iter();
            results.extend(started.map(|(topic, outcome)| topic_result(topic, outcome)));
        } else if !to_change.is_empty() {
            let is_given_up = |topic: &&Arc<str>| self.is_given_up(&mirror, topic);
            let mut given_up: Vec<Arc<str>> =
                to_change.iter().filter(is_given_up).cloned().collect();
            given_up.extend(self.held_back(&mirror, &to_change).await?);
            let mut changed = self
                .change(&request, to_change, is_missed, TopicChange::Start)
                .await?;
            for one in &mut changed {
                // The mirror begins with the topic as soon as the source has it.
                if one.error_code == ErrorCode::TOPIC_NOT_IN_CLUSTER_MIRROR {
                    *one = topic_result(Arc::clone(&one.name), Ok(()));
                }
            }
            // A stop of this mirror or of another one has left these topics to the clients. From
            // now on they belong to this mirror.
            let starts = |topic: &Arc<str>| {
                let mut found = changed.iter();
                found.any(|one| one.name == *topic && one.error_code.is_none())
            };
            given_up.retain(|topic| starts(topic) && !request.dry_run());
            for topic in given_up {
                let states = &self.states;
                states
                    .begin_topic(Arc::clone(&mirror), topic)
                    .await
                    .map_err(unavailable)?;
            }
            results.extend(changed);
        }
        results.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(results)
    }

    /// Checks that the mirror selects the topic, and that no other mirror has it.
    fn may_start(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Result<(), Failure> {
        let selection = self
            .selector(mirror)
            .map(|one| one.selection_of_name(topic));
        let obstacle = match selection {
            Some(TopicSelection::NotConfigured) => Some(format!(
                "topic {topic} is outside mirror.topics of mirror {mirror} in the configuration \
                 file; add it there first"
            )),
            Some(TopicSelection::NeverMirrored) => Some(format!(
                "topic {topic} is an internal topic, a rescue topic or the topic of a drill, \
                 which no mirror.topics can select; leave it out"
            )),
            Some(TopicSelection::CopyOfDestination) => Some(format!(
                "topic {topic} would be a copy of a copy: the source of mirror {mirror} has it \
                 from the destination; use the original there"
            )),
            // A process without the mirror in its file cannot know, and the mirror never begins
            // with a topic that it does not select.
            Some(TopicSelection::Selected | TopicSelection::OriginUnknown) | None => None,
        };
        if let Some(message) = obstacle {
            return Err(failure(ErrorCode::INVALID_REQUEST, message));
        }

        let model = self.states.model();
        let mut others = model.mirrors().into_keys().filter(|other| other != mirror);
        let other = others.find(|other| {
            let remembered = model.topic(other, topic);
            remembered.is_some_and(|topic| topic.desired != DesiredState::Stopped)
        });
        other.map_or(Ok(()), |other| Err(refused(&Refusal::OtherMirror(other))))
    }
}
