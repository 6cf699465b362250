//! The write fence of a switch: an ACL that denies Write on the source topics to everyone
//! except superusers. This code never touches an ACL that the mirror did not create, or that the
//! reverse mirror has taken over (`sync/topics/prepare/hand_over.rs`).
//!
//! A fence is noted in the topic's state record before its ACL is created and until after the ACL
//! is removed. So a crash never leaves an unknown ACL. A job in the mirror's coordinator removes
//! fences that no switch needs, and warns about those that stay.

mod error;
mod fences;
mod hand_over;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tracing::{debug, info, warn};
use truemirror_coordinator::ReadModel;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::shard::FenceChange;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::switch::Fencing;
use truemirror_domain::state_topic::values::{MirrorValue, TopicValue};
use truemirror_domain::topics::read_only;
use truemirror_domain::topics::write_fence::{FenceState, KEEP_FENCE};
use truemirror_host::random::random;
use truemirror_kafka::admin::describe_cluster;
use truemirror_kafka::admin::permissions::{ALTER, lacks};
use truemirror_kafka::cluster::Lane;
use truemirror_sync::access::acl_error::AclError;
use truemirror_sync::access::denials::Denials;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};

pub(crate) use self::error::OPT_OUT;
pub use self::error::WriteFenceError;
use self::error::in_words;
use self::fences::{Fences, UpstreamRecords, will_remove_denial};

/// Pause between two rounds of the job.
const ROUND_PAUSE: Duration = Duration::from_secs(2);

/// The IDs of the fences for which a warning has been logged.
#[derive(Debug, Default)]
struct WarnedFences {
    /// Fences that stay because their topics have moved to the destination.
    standing: BTreeSet<i64>,
    /// Fences that are no longer needed, but could not be removed.
    abandoned: BTreeSet<i64>,
}

/// The write fences of one mirror at its source. Clones share everything.
#[derive(Clone, Debug)]
pub struct WriteFence {
    context: MirrorContext,
    /// Locked while fences are set or removed. Otherwise the background job could find a fence
    /// without an ACL, and drop it from the state record just before the ACL is created.
    changing: Arc<Mutex<()>>,
}

impl WriteFence {
    /// Creates the handle, without sending a request.
    pub fn new(context: MirrorContext) -> Self {
        Self {
            context,
            changing: Arc::default(),
        }
    }

    /// Checks that an ACL can fence each of these topics, and leave truemirror able to read them.
    pub(crate) async fn check_support(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        let tools = self.context.source.tools();
        if tools.has_iam() {
            return Err(WriteFenceError::Iam);
        }

        let acls = self.denials().all_acls().await?;
        let mut without_acl = topics.to_vec();
        without_acl.retain(|topic| acls.on_topic(topic).is_empty());
        if !without_acl.is_empty() {
            let operations = ["Read", "Describe", "DescribeConfigs"];
            return Err(WriteFenceError::FirstAcl {
                cluster: self.context.source.name().to_owned(),
                grant: tools.grant_each(&operations, "--topic", &without_acl),
                topics: without_acl,
            });
        }
        Ok(())
    }

    /// The sorted topics that get a fence, out of these.
    async fn select(
        &self,
        topics: &[Arc<str>],
        fencing: Fencing,
    ) -> Result<Vec<Arc<str>>, WriteFenceError> {
        let mut selected = topics.to_vec();
        match fencing {
            Fencing::All => {}
            Fencing::Off => selected.clear(),
            Fencing::WherePossible => match self.check_support(topics).await {
                Err(WriteFenceError::NoAuthorizer | WriteFenceError::Iam) => selected.clear(),
                Err(WriteFenceError::FirstAcl { topics: open, .. }) => {
                    selected.retain(|topic| open.binary_search(topic).is_err());
                }
                support => support?,
            },
        }
        Ok(selected)
    }

    /// Checks that truemirror can set the fence of these sorted topics. Changes nothing.
    pub(crate) async fn check(
        &self,
        topics: &[Arc<str>],
        fencing: Fencing,
    ) -> Result<(), WriteFenceError> {
        let topics = self.select(topics, fencing).await?;
        if topics.is_empty() {
            return Ok(());
        }

        self.check_support(&topics).await?;
        if lacks(self.cluster_permissions().await?, ALTER) {
            let tools = self.context.source.tools();
            let remedy = tools.remedy(&["Alter"], &["--cluster"]);
            return Err(WriteFenceError::MissingAlter { remedy });
        }
        self.check_earlier_stops(&topics).await
    }

    /// The bit set of operations that truemirror is authorized to perform on the source cluster.
    async fn cluster_permissions(&self) -> Result<i32, AclError> {
        let denials = self.denials();
        let connection = self.context.source.any(Lane::Control).await?;
        let cluster = describe_cluster(&connection, denials.timeout).await;
        let cluster = cluster.map_err(|error| denials.error(&error))?;
        Ok(cluster.cluster_authorized_operations)
    }

    /// Rejects a topic that an earlier switch or failover has just moved to the source, if the
    /// mirror of that direction is about to remove its read-only ACL. That ACL is identical to a
    /// write fence, so `set` would rely on it, and the fence would then disappear.
    async fn check_earlier_stops(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        if self.stopping_upstream(topics).is_empty() {
            return Ok(());
        }

        // Our copy of the source's state topic can be stale, so update it before rejecting.
        self.context.upstream.catch_up(&self.context.source).await;
        let stopping = self.stopping_upstream(topics);
        if !stopping.is_empty() {
            return Err(WriteFenceError::EarlierStop {
                cluster: self.context.source.name().to_owned(),
                topics: stopping,
            });
        }
        Ok(())
    }

    fn stopping_upstream(&self, topics: &[Arc<str>]) -> Vec<Arc<str>> {
        let topics = BTreeSet::from_iter(topics);
        self.upstream_records()
            .into_iter()
            .filter(|(topic, record)| will_remove_denial(record) && topics.contains(topic))
            .map(|(topic, _)| topic)
            .collect()
    }

    /// Records a fence for each topic, creates its ACL, and returns once every source broker
    /// enforces it. If an administrator has created an identical ACL, it serves as the fence and
    /// remains theirs. Idempotent.
    pub async fn set(&self, topics: &[Arc<str>], fencing: Fencing) -> Result<(), WriteFenceError> {
        let topics = self.select(topics, fencing).await?;
        if topics.is_empty() {
            return Ok(());
        }
        let _changing = self.changing.lock().await;
        let denials = self.denials();
        let existing = denials.existing().await?;
        self.check_source()?;

        let mut unfenced = topics.clone();
        unfenced.retain(|topic| !existing.contains(&read_only::rule(topic)));

        // The ID is new, because the reverse mirror may have taken over an earlier fence of the
        // topic. Its lowest bit is set, because 0 in a state record means no fence.
        let id = random::<i64>() | 1;
        let recorded = self.record(&unfenced, &FenceChange::Set(id)).await?;
        let mut unrecorded = unfenced;
        unrecorded.retain(|topic| !recorded.contains_key(topic));
        if !unrecorded.is_empty() {
            return Err(WriteFenceError::NotMirrored { topics: unrecorded });
        }

        let new_rules: Vec<AclRule> = recorded.keys().map(read_only::rule).collect();
        denials.create(&new_rules).await?;
        let all_rules: Vec<AclRule> = topics.iter().map(read_only::rule).collect();
        denials.wait_until_applied(&all_rules).await?;

        if !new_rules.is_empty() {
            info!(
                mirror = %self.context.mirror,
                topics = new_rules.len(),
                "write fence set: an ACL denies Write on the source to all users except superusers"
            );
        }
        Ok(())
    }

    /// The first of these topics that should have a fence, and on which no ACL denies Write to all
    /// users.
    pub(crate) async fn first_unfenced(
        &self,
        topics: &[Arc<str>],
        fencing: Fencing,
    ) -> Result<Option<Arc<str>>, WriteFenceError> {
        let topics = self.select(topics, fencing).await?;
        if topics.is_empty() {
            return Ok(None);
        }

        let existing = self.denials().existing().await?;
        let is_unfenced = |topic: &&Arc<str>| !existing.contains(&read_only::rule(topic));
        Ok(topics.iter().find(is_unfenced).cloned())
    }

    /// Removes the mirror's fence ACLs from these topics, and then the fences from their state
    /// records. Idempotent. After an error the background job retries.
    pub(crate) async fn lift(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        let _changing = self.changing.lock().await;
        self.remove(topics).await
    }

    /// Does the work of `lift`. The caller holds the lock `changing`.
    async fn remove(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        if topics.is_empty() {
            return Ok(());
        }

        // An ACL that no state record mentions is an administrator's, and stays.
        let fences = self.current_fences().await?;
        let mut recorded = topics.to_vec();
        recorded.retain(|topic| fences.has(topic));
        if recorded.is_empty() {
            return Ok(());
        }

        let owned = self.still_owned(recorded.clone()).await?;
        if !owned.is_empty() {
            if let Err(cause) = self.remove_acls(&owned).await {
                return Err(WriteFenceError::NotRemoved {
                    cluster: self.context.source.name().to_owned(),
                    command: self.context.source.tools().allow_writes_to_each(&owned),
                    topics: owned,
                    cause: Box::new(cause),
                });
            }
            info!(
                mirror = %self.context.mirror,
                topics = owned.len(),
                "write fence removed: producers can write to the source"
            );
        }

        self.forget(&recorded).await
    }

    /// Returns `topics` without those whose fence the reverse mirror has taken over. That mirror
    /// notes this in the source's state topic before it touches the ACL, so that topic is read to
    /// the end first.
    async fn still_owned(
        &self,
        mut topics: Vec<Arc<str>>,
    ) -> Result<Vec<Arc<str>>, WriteFenceError> {
        self.context.upstream.catch_up(&self.context.source).await;
        let fences = self.current_fences().await?;
        topics.retain(|topic| fences.owns(topic));
        Ok(topics)
    }

    async fn remove_acls(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        self.check_source()?;
        let rules: Vec<AclRule> = topics.iter().map(read_only::rule).collect();
        Ok(self.denials().remove(&rules).await?)
    }

    /// Describes the fences that do not belong to a running switch, with the command that removes
    /// them. Any process can call this.
    pub fn notice(&self) -> Option<String> {
        let fences = self.fences_in_model();

        let mut notices = Vec::new();
        for state in [FenceState::Abandoned, FenceState::Standing] {
            let topics = fences.topics(state);
            if !topics.is_empty() {
                notices.push(self.describe(&topics, state));
            }
        }
        (!notices.is_empty()).then(|| notices.join("; "))
    }

    fn describe(&self, topics: &[Arc<str>], state: FenceState) -> String {
        let next = match state {
            FenceState::Standing => {
                "It remains in place, and a reverse mirror will manage it if you start one"
            }
            _ => "It is no longer needed, and truemirror will remove it as soon as it can",
        };
        format!(
            "the write fence applied during the switch blocks writes to {} on {}. {next}. To \
             remove it manually, run: {}",
            in_words(topics),
            self.context.source.name(),
            self.context.source.tools().allow_writes_to_each(topics)
        )
    }

    /// Runs the background job that calls `tidy_up`, until the mirror shuts down.
    #[truemirror_host::boxed]
    pub async fn run(self) {
        let job = FenceJob {
            fence: &self,
            warned: WarnedFences::default(),
        };
        repeat(&self.context, job).await;
    }

    /// Warns about the fences that stay, removes those that no switch needs, and drops those that
    /// are gone from the state records.
    async fn tidy_up(&self, warned: &mut WarnedFences) -> Result<(), WriteFenceError> {
        let _changing = self.changing.lock().await;
        let mirror = &self.context.mirror;
        let fences = self.current_fences().await?;

        let standing = fences.topics(FenceState::Standing);
        let standing_ids = fences.ids(FenceState::Standing);
        if !standing_ids.is_subset(&warned.standing) {
            warn!(%mirror, "{}", self.describe(&standing, FenceState::Standing));
        }
        warned.standing = standing_ids;

        // A mirror that has taken a fence over has it in its own state record, and will remove the
        // ACL. So this mirror can forget it.
        self.forget(&fences.topics(FenceState::Taken)).await?;

        let abandoned = fences.topics(FenceState::Abandoned);
        if let Err(error) = self.remove(&abandoned).await {
            let abandoned_ids = fences.ids(FenceState::Abandoned);
            if !abandoned_ids.is_subset(&warned.abandoned) {
                warn!(%mirror, "{error}");
            }
            warned.abandoned = abandoned_ids;
        }

        self.forget_removed(standing).await
    }

    /// Drops the fences whose ACL an operator has removed from the state records.
    async fn forget_removed(&self, mut topics: Vec<Arc<str>>) -> Result<(), WriteFenceError> {
        if topics.is_empty() {
            return Ok(());
        }

        let existing = match self.denials().existing().await {
            Err(AclError::NoAuthorizer(_)) => BTreeSet::new(),
            existing => existing?,
        };
        self.check_source()?;
        topics.retain(|topic| !existing.contains(&read_only::rule(topic)));
        if topics.is_empty() || !self.knows_records_of_pair().await {
            return Ok(());
        }

        // The reverse mirror replaces the ACL of a fence that it has taken over. That does not
        // count as a removal.
        let removed = self.still_owned(topics).await?;
        if !removed.is_empty() {
            let MirrorContext { states, mirror, .. } = &self.context;
            warn!(
                %mirror,
                "the write fence for {} on the source was removed outside truemirror, so a \
                 forgotten producer can write there again. {KEEP_FENCE}",
                in_words(&removed)
            );
            // Store the removal only if there is a reverse mirror. Without one, this is a
            // migration, and removing the fence is its normal last step.
            if states.pairing(mirror).is_some() {
                states
                    .set_notes(mirror, removed.clone(), Note::FenceRemoved)
                    .await?;
            }
        }
        self.forget(&removed).await
    }

    /// Returns false if the reverse mirror may have taken over a fence, and this process has not
    /// yet read that from the source's state topic, such as right after startup. The job's next
    /// round checks again.
    async fn knows_records_of_pair(&self) -> bool {
        let context = &self.context;
        let pairing = context.states.pairing(&context.mirror);
        if pairing.is_none_or(|pairing| pairing.link() == Link::NeverRan) {
            return true;
        }

        self.context
            .upstream
            .read_to_end(&context.source, ROUND_PAUSE)
            .await
    }

    fn denials(&self) -> Denials<'_> {
        self.context.source_denials()
    }

    /// Fails unless the source's identity is confirmed, so that the ACLs of another cluster are
    /// never changed.
    fn check_source(&self) -> Result<(), WriteFenceError> {
        if !self.context.has_topic(|_| true) {
            return Err(WriteFenceError::UnconfirmedSource {
                cluster: self.context.source.name().to_owned(),
            });
        }
        Ok(())
    }

    fn upstream_records(&self) -> UpstreamRecords {
        let model = self.context.upstream.model();
        model.map(ReadModel::topics_of_all).unwrap_or_default()
    }

    /// Returns the fences in the read model, which can lag.
    fn fences_in_model(&self) -> Fences {
        let model = self.context.states.model();
        let mirror = &self.context.mirror;
        self.fences_of(model.mirror(mirror), model.all_topics(mirror))
    }

    /// Returns the fences in the up-to-date state records, which only the process that coordinates
    /// the mirror has. The call fails in every other process, so its success also shows that this
    /// process may change them.
    async fn current_fences(&self) -> Result<Fences, WriteFenceError> {
        let MirrorContext { states, mirror, .. } = &self.context;
        let (mirror_record, topic_records) = states.records_here(mirror).await?;
        Ok(self.fences_of(mirror_record, topic_records))
    }

    fn fences_of(
        &self,
        mirror: Option<MirrorValue>,
        topics: BTreeMap<Arc<str>, TopicValue>,
    ) -> Fences {
        // Most mirrors have no fence. For them, avoid copying the source's state records.
        let has_fence = |record: &TopicValue| record.write_fences.at_source.is_some();
        if !topics.values().any(has_fence) {
            return Fences::default();
        }

        let last_switch = mirror.and_then(|mirror| mirror.switch);
        Fences::new(topics, last_switch.as_deref(), self.upstream_records())
    }

    async fn forget(&self, topics: &[Arc<str>]) -> Result<(), WriteFenceError> {
        self.record(topics, &FenceChange::Forget).await?;
        Ok(())
    }

    /// Makes the same change to the state records of these topics, and returns the new state
    /// records.
    async fn record(
        &self,
        topics: &[Arc<str>],
        change: &FenceChange,
    ) -> Result<BTreeMap<Arc<str>, TopicValue>, WriteFenceError> {
        let changes: Vec<_> = topics
            .iter()
            .map(|topic| (Arc::clone(topic), change.clone()))
            .collect();
        let MirrorContext { states, mirror, .. } = &self.context;
        Ok(states.record_fences(mirror, changes).await?)
    }
}

struct FenceJob<'f> {
    fence: &'f WriteFence,
    warned: WarnedFences,
}

impl Periodic for FenceJob<'_> {
    async fn round(&mut self) -> Pause {
        let MirrorContext { states, mirror, .. } = &self.fence.context;
        if !states.model().is_loaded() || self.fence.fences_in_model().is_empty() {
            return Pause::UntilChange(ROUND_PAUSE, None);
        }

        if states.coordinates(mirror)
            && let Err(error) = self.fence.tidy_up(&mut self.warned).await
        {
            debug!(%mirror, %error, "the check of the write fence is retried");
        }
        Pause::For(ROUND_PAUSE)
    }
}
