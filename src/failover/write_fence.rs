//! The write fence of a switch: an ACL that denies Write on the source topics to all users except
//! super users. Must not touch an ACL that the mirror did not create, or that another mirror has
//! taken over (`sync/topics/hand_over.rs`).
//!
//! The record of a topic has the fence before the ACL exists, and until after its removal. A job on
//! the mirror's coordinator removes a fence that no switch needs, and names a fence that stays.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tracing::{debug, info, warn};
use truemirror_coordinator::{ReadModel, Unavailable, Upstream};
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::shard::FenceChange;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::{MirrorValue, TopicValue};
use truemirror_domain::topics::read_only::rule;
use truemirror_domain::topics::write_fence::{FenceState, KEEP_FENCE, is_taking_over};
use truemirror_host::random::random;
use truemirror_kafka::admin::describe_cluster;
use truemirror_kafka::admin::permissions::{ALTER, lacks};
use truemirror_kafka::cluster::Lane;
use truemirror_sync::access::acl_error::AclError;
use truemirror_sync::access::denials::Denials;
use truemirror_sync::jobs::RoundError;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};

/// Pause between two rounds of the job.
const PAUSE: Duration = Duration::from_secs(2);

/// Why a write fence cannot be set or lifted, with the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct WriteFenceError(String);

impl From<AclError> for WriteFenceError {
    fn from(error: AclError) -> Self {
        Self(match error {
            AclError::NoAuthorizer(side) => format!(
                "the {side} has no authorizer and cannot deny writes: set authorizer.class.name \
                 there, or stop the producers and switch without --fence"
            ),
            AclError::Round(
                RoundError::Unreached(message)
                | RoundError::Passing(message)
                | RoundError::Failed(message)
                | RoundError::Said(message),
            ) => message,
        })
    }
}

impl From<Unavailable> for WriteFenceError {
    fn from(error: Unavailable) -> Self {
        Self(error.to_string())
    }
}

/// The recorded fences of a mirror, by topic.
#[derive(Debug)]
struct Fences(BTreeMap<Arc<str>, (i64, FenceState)>);

impl Fences {
    fn topics(&self, wanted: FenceState) -> Vec<Arc<str>> {
        let fitting = self.0.iter().filter(|(_, (_, state))| *state == wanted);
        fitting.map(|(topic, _)| Arc::clone(topic)).collect()
    }

    fn ids(&self, wanted: FenceState) -> BTreeSet<i64> {
        let fitting = self.0.values().filter(|(_, state)| *state == wanted);
        fitting.map(|(id, _)| *id).collect()
    }

    /// True if the mirror must remove the ACL of this topic.
    fn is_ours(&self, topic: &Arc<str>) -> bool {
        let found = self.0.get(topic);
        found.is_some_and(|(_, state)| *state != FenceState::Taken)
    }
}

/// The ids of the fences that a WARN has named.
#[derive(Debug, Default)]
struct Warned {
    standing: BTreeSet<i64>,
    abandoned: BTreeSet<i64>,
}

/// The write fences of one mirror at its source. Clones share everything.
#[derive(Clone, Debug)]
pub struct WriteFence {
    context: MirrorContext,
    upstream: Upstream,
    /// Held while fences are set or removed: the job must not drop the record of an ACL that is
    /// about to be created.
    turn: Arc<Mutex<()>>,
}

impl WriteFence {
    /// Prepares this for one mirror. Sends no request yet.
    pub fn new(context: MirrorContext, upstream: Upstream) -> Self {
        Self {
            context,
            upstream,
            turn: Arc::default(),
        }
    }

    /// Checks that truemirror can fence these topics, and can still read them afterwards. Changes
    /// nothing.
    pub(crate) async fn check(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        let denials = self.denials();
        let tools = self.context.source.tools();
        if tools.has_iam() {
            return Err(WriteFenceError(
                "ACLs have no effect on clients of the source that log in with IAM: deny \
                 kafka-cluster:WriteData in their policy, and switch without --fence"
                    .to_owned(),
            ));
        }
        let acls = denials.all_acls().await?;
        let connection = self.context.source.any(Lane::Control).await;
        let connection = connection.map_err(AclError::from)?;
        let cluster = describe_cluster(&connection, denials.timeout).await;
        let cluster = cluster.map_err(|error| denials.error(&error))?;
        if lacks(cluster.cluster_authorized_operations, ALTER) {
            return Err(WriteFenceError(format!(
                "the write fence needs Alter on the source cluster; {}",
                tools.remedy(&["Alter"], &["--cluster"])
            )));
        }
        let mut bare = topics.to_vec();
        bare.retain(|topic| acls.on_topic(topic).is_empty());
        if !bare.is_empty() {
            return Err(WriteFenceError(format!(
                "the write fence would be the first ACL of {} at the source. With \
                 allow.everyone.if.no.acl.found=true the first ACL of a topic locks out all its \
                 clients, truemirror too. Switch without --fence, or first allow your clients, \
                 and then truemirror: {}",
                in_words(&bare),
                tools.grant_each(&["Read", "Describe", "DescribeConfigs"], "--topic", &bare)
            )));
        }
        self.check_earlier_stops(topics).await
    }

    /// Refuses a topic whose ACL for all users a mirror into the source is about to remove. That
    /// ACL would pass for a fence.
    async fn check_earlier_stops(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        if self.stopping(topics).is_empty() {
            return Ok(());
        }
        self.upstream.catch_up(&self.context.source).await;
        match self.stopping(topics).as_slice() {
            [] => Ok(()),
            stopping => Err(WriteFenceError(format!(
                "a mirror into the source has not completed its stop of {}, and still has to \
                 remove its ACL that denies Write: wait until that mirror shows STOPPED",
                in_words(stopping)
            ))),
        }
    }

    fn stopping(&self, topics: &[Arc<str>]) -> Vec<Arc<str>> {
        let mut theirs = self.upstream_records();
        theirs.retain(|(topic, record)| {
            record.desired == DesiredState::Stopped
                && (record.write_denied || is_taking_over(record))
                && topics.contains(topic)
        });
        theirs.into_iter().map(|(topic, _)| topic).collect()
    }

    /// Records a fence for each topic, creates its ACL, and returns when every broker of the source
    /// applies it. An equal ACL of an administrator serves as the fence, and stays theirs. May be
    /// repeated.
    pub async fn set(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        let _turn = self.turn.lock().await;
        let denials = self.denials();
        let existing = denials.existing().await?;
        self.check_source()?;
        let mut missing = topics.to_vec();
        missing.retain(|topic| !existing.contains(&rule(topic)));
        // A new id: the way back may have taken over an earlier fence of the same topic.
        let id = random::<i64>() | 1;
        let recorded = self.record(&missing, &FenceChange::Set(id)).await?;
        missing.retain(|topic| !recorded.contains_key(topic));
        if !missing.is_empty() {
            return Err(WriteFenceError(format!(
                "cannot set the write fence: the mirror does not copy {} any more",
                in_words(&missing)
            )));
        }
        let created: Vec<AclRule> = recorded.keys().map(rule).collect();
        denials.create(&created).await?;
        let all: Vec<AclRule> = topics.iter().map(rule).collect();
        denials.wait_until_applied(&all).await?;
        if !created.is_empty() {
            info!(
                mirror = %self.context.mirror, topics = created.len(),
                "write fence set: an ACL denies Write at the source to everybody except super users"
            );
        }
        Ok(())
    }

    /// Removes the mirror's ACLs of these topics, and then their records. May be repeated. After an
    /// error the job retries.
    pub(crate) async fn lift(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        let _turn = self.turn.lock().await;
        self.remove(topics).await
    }

    async fn remove(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        if topics.is_empty() {
            return Ok(());
        }
        let mut recorded = topics.to_vec();
        let fences = self.current().await?;
        recorded.retain(|topic| fences.0.contains_key(topic));
        if recorded.is_empty() {
            return Ok(());
        }
        self.upstream.catch_up(&self.context.source).await;
        let fences = self.current().await?;
        let mut ours = recorded.clone();
        ours.retain(|topic| fences.is_ours(topic));
        if !ours.is_empty() {
            let rules: Vec<AclRule> = ours.iter().map(rule).collect();
            let removed = match self.check_source() {
                Ok(()) => self.denials().remove(&rules).await.map_err(Into::into),
                Err(error) => Err(error),
            };
            removed.map_err(|error| {
                let command = self.context.source.tools().allow_writes_to_each(&ours);
                WriteFenceError(format!(
                    "cannot remove the write fence, so producers cannot write to {} at the \
                     source: {error}. truemirror retries. To remove it yourself: {command}",
                    in_words(&ours)
                ))
            })?;
            info!(mirror = %self.context.mirror, topics = ours.len(), "write fence removed: producers can write at the source");
        }
        self.record(&recorded, &FenceChange::Forget).await.map(drop)
    }

    /// The fences outside of a running switch in words, with the command that removes them. Any
    /// process can show this.
    pub fn notice(&self) -> Option<String> {
        let fences = self.in_model();
        let notices = [FenceState::Abandoned, FenceState::Standing].map(|state| {
            let topics = fences.topics(state);
            (!topics.is_empty()).then(|| self.describe(&topics, state))
        });
        let notices: Vec<String> = notices.into_iter().flatten().collect();
        (!notices.is_empty()).then(|| notices.join("; "))
    }

    fn describe(&self, topics: &[Arc<str>], state: FenceState) -> String {
        let next = match state {
            FenceState::Standing => "It stays until a mirror copies into that cluster",
            _ => "No switch needs it, and truemirror removes it as soon as the source allows",
        };
        format!(
            "the write fence of a switch denies Write on {} at the source. {next}. To remove it \
             yourself: {}",
            in_words(topics),
            self.context.source.tools().allow_writes_to_each(topics)
        )
    }

    /// Looks after the recorded fences until the mirror stops.
    #[truemirror_host::boxed]
    pub async fn run(self) {
        repeat(&self.context, FenceCheck(&self, Warned::default())).await;
    }

    async fn round(&self, warned: &mut Warned) -> Result<(), WriteFenceError> {
        let _turn = self.turn.lock().await;
        let mirror = &self.context.mirror;
        let fences = self.current().await?;
        let standing = fences.topics(FenceState::Standing);
        let ids = fences.ids(FenceState::Standing);
        if !ids.is_subset(&warned.standing) {
            warn!(%mirror, "{}", self.describe(&standing, FenceState::Standing));
        }
        warned.standing = ids;
        let taken = fences.topics(FenceState::Taken);
        self.record(&taken, &FenceChange::Forget).await?;
        if let Err(error) = self.remove(&fences.topics(FenceState::Abandoned)).await {
            let ids = fences.ids(FenceState::Abandoned);
            if !ids.is_subset(&warned.abandoned) {
                warn!(%mirror, "{error}");
            }
            warned.abandoned = ids;
        }
        self.forget_removed(standing).await
    }

    /// Drops the records of fences that an operator has removed.
    async fn forget_removed(&self, mut topics: Vec<Arc<str>>) -> Result<(), WriteFenceError> {
        if topics.is_empty() {
            return Ok(());
        }
        let existing = match self.denials().existing().await {
            Err(AclError::NoAuthorizer(_)) => BTreeSet::new(),
            existing => existing?,
        };
        self.check_source()?;
        topics.retain(|topic| !existing.contains(&rule(topic)));
        if topics.is_empty() {
            return Ok(());
        }
        // The way back records a fence as its own before it replaces the ACL.
        self.upstream.catch_up(&self.context.source).await;
        let fences = self.current().await?;
        topics.retain(|topic| fences.is_ours(topic));
        if !topics.is_empty() {
            warn!(
                mirror = %self.context.mirror,
                "somebody has removed the write fence of {} at the source, so a forgotten producer can write there again. {KEEP_FENCE}",
                in_words(&topics)
            );
            let states = &self.context.states;
            let mirror = &self.context.mirror;
            // Without a pair, the removal is the last step of a migration.
            if states.pairing(mirror).is_some() {
                states
                    .set_notes(mirror, topics.clone(), Note::FenceRemoved)
                    .await?;
            }
        }
        self.record(&topics, &FenceChange::Forget).await.map(drop)
    }

    fn denials(&self) -> Denials<'_> {
        Denials {
            cluster: &self.context.source,
            timeout: self.context.request_timeout,
        }
    }

    /// The ACLs of another cluster are not the mirror's.
    fn check_source(&self) -> Result<(), WriteFenceError> {
        let message =
            "the source has not responded yet, or is another cluster than the mirror began with";
        let is_same = self.context.has_topic(|_| true);
        is_same
            .then_some(())
            .ok_or_else(|| WriteFenceError(message.to_owned()))
    }

    /// The records of topics in the source's state topic.
    fn upstream_records(&self) -> Vec<(Arc<str>, TopicValue)> {
        let there = self.upstream.model();
        there.map(ReadModel::topics_of_all).unwrap_or_default()
    }

    /// The fences in the read model, which can lag.
    fn in_model(&self) -> Fences {
        let model = self.context.states.model();
        let mirror = &self.context.mirror;
        self.fences(model.mirror(mirror), model.topics(mirror))
    }

    /// The fences now. Only the mirror's coordinator gets a response, so the response is also the
    /// right to act.
    async fn current(&self) -> Result<Fences, WriteFenceError> {
        let (mirror, topics) = self
            .context
            .states
            .records_here(&self.context.mirror)
            .await?;
        Ok(self.fences(mirror, topics))
    }

    fn fences(
        &self,
        mirror: Option<MirrorValue>,
        mut topics: BTreeMap<Arc<str>, TopicValue>,
    ) -> Fences {
        topics.retain(|_, record| record.write_fences.at_source.is_some());
        if topics.is_empty() {
            return Fences(BTreeMap::new());
        }
        let theirs = self.upstream_records().into_iter();
        let taken: BTreeSet<(Arc<str>, i64)> = theirs
            .filter_map(|(topic, record)| Some((topic, record.write_fences.taken?)))
            .collect();
        let switch = mirror.and_then(|mirror| mirror.switch);
        let switch = switch.filter(|switch| switch.options.fence);
        let fences = topics.into_iter().filter_map(|(topic, record)| {
            let id = record.write_fences.at_source?;
            let is_switching = switch.as_ref().is_some_and(|switch| switch.has(&topic));
            let is_taken = taken.contains(&(Arc::clone(&topic), id));
            let state = FenceState::of(record.desired, is_switching, is_taken);
            Some((topic, (id, state)))
        });
        Fences(fences.collect())
    }

    /// Makes the same change to the records of these topics, and returns the new records.
    async fn record(
        &self,
        topics: &[Arc<str>],
        change: &FenceChange,
    ) -> Result<BTreeMap<Arc<str>, TopicValue>, WriteFenceError> {
        let changes: Vec<_> = topics
            .iter()
            .map(|topic| (Arc::clone(topic), change.clone()))
            .collect();
        let states = &self.context.states;
        let mirror = &self.context.mirror;
        Ok(states.record_fences(mirror, changes).await?)
    }
}

/// Names one topic, and counts the others.
fn in_words(topics: &[Arc<str>]) -> String {
    match topics {
        [] => "no topic".to_owned(),
        [topic] => format!("topic {topic}"),
        [topic, others @ ..] => format!("topic {topic} and {} more", others.len()),
    }
}

struct FenceCheck<'f>(&'f WriteFence, Warned);

impl Periodic for FenceCheck<'_> {
    async fn round(&mut self) -> Pause {
        let Self(fence, warned) = self;
        let states = &fence.context.states;
        let mirror = &fence.context.mirror;
        if !states.model().is_loaded() || fence.in_model().0.is_empty() {
            return Pause::UntilChange(PAUSE, None);
        }
        if states.coordinates(mirror)
            && let Err(error) = fence.round(warned).await
        {
            debug!(%mirror, %error, "the check of the write fence is retried");
        }
        Pause::For(PAUSE)
    }
}
