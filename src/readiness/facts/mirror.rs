//! `MirrorFacts` is the input of every readiness rule: what was read from both clusters and their
//! state topics, seen from one mirror. In a pair, the same facts can be viewed from this site's
//! mirror or, reversed, from the other site's. This file has only accessors; the findings come from
//! `rules`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use truemirror_coordinator::{Earlier, PairRecords, ReadModel};
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::authorizer::Decision;
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::migration::acls::ActiveTopics;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::sync_scope::{KnownTopics, Scope, ScopeFacts};
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_inventory::ClusterFacts;
use truemirror_kafka::cluster::grants::{AclResource, Grant, Guarded};

use super::details::Details;
use super::situation::{Measured, Pair, Setup, Situation};

/// Used when there are no measurements from a running process, as for the other site's mirror.
static UNMEASURED: Measured = Measured {
    observations: Observations::new(),
    observed_at_ms: None,
    jobs: None,
    is_periodic_check: false,
    is_for_check: false,
    has_failed_acl_sync: false,
    state_error: None,
    members: Vec::new(),
    offers: BTreeMap::new(),
};

static NO_DETAILS: Details = Details::NOT_ASKED;

/// One mirror of either site during a readiness check. "Source" and "destination" are relative to
/// this mirror, so they are swapped for the opposite mirror of a pair.
#[derive(Clone, Copy)]
pub(crate) struct MirrorFacts<'v> {
    pub(crate) situation: &'v Situation,
    pub(crate) setup: &'v Setup,
    pub(crate) details: &'v Details,
    pub(crate) mirror: &'v Arc<str>,
    /// False for the mirror at the other site of a pair.
    pub(crate) is_local: bool,
    /// The state topic of the destination, which stores the state of this mirror.
    pub(crate) states: &'v ReadModel,
    /// The state topic of the source, which stores the state of the opposite mirror.
    pub(crate) pair_states: Option<&'v ReadModel>,
    /// For a pair: both state topics, and how the opposite mirror relates to this one.
    pub(crate) pairing: Option<PairRecords<'v>>,
    /// For a pair: the direction of each topic, and what this mirror does with it.
    pub(crate) plan: Option<&'v Plan>,
    /// What the running processes have measured. Empty for the mirror at the other site, whose
    /// processes are not asked.
    pub(crate) measured: &'v Measured,
    pub(crate) source: &'v ClusterFacts,
    pub(crate) destination: &'v ClusterFacts,
    /// The topics that clients use at the source.
    pub(crate) active_at_source: &'v BTreeSet<Arc<str>>,
    /// The topics that clients use at the destination.
    pub(crate) active_at_destination: &'v BTreeSet<Arc<str>>,
    /// The topics that clients may use at both clusters.
    pub(crate) conflicts: &'v BTreeSet<Arc<str>>,
}

impl<'v> MirrorFacts<'v> {
    /// Returns the view of this site's mirror, before any details are read.
    pub(crate) fn local(situation: &'v Situation) -> Self {
        let pair = situation.pair.as_ref();
        let records = |Pair { local, .. }: &'v Pair| {
            PairRecords::new(
                &local.names,
                local.plan.link,
                &situation.states,
                situation.upstream.model(),
            )
        };

        Self {
            situation,
            setup: &situation.setup,
            details: &NO_DETAILS,
            mirror: &situation.mirror,
            is_local: true,
            states: &situation.states,
            pair_states: pair.map(|pair| &pair.remote_states),
            pairing: pair.map(records),
            plan: pair.map(|pair| &pair.local.plan),
            measured: &UNMEASURED,
            source: &situation.clusters.source,
            destination: &situation.clusters.destination,
            active_at_source: &situation.active.source,
            active_at_destination: &situation.active.destination,
            conflicts: &situation.conflicts,
        }
    }

    /// Returns the view of the other site's mirror; `None` without a pair.
    pub(crate) fn remote(situation: &'v Situation) -> Option<Self> {
        let Pair {
            remote,
            remote_states,
            ..
        } = situation.pair.as_ref()?;
        let records = PairRecords::new(
            &remote.names,
            remote.plan.link,
            remote_states,
            Some(&situation.states),
        );

        Some(Self {
            pairing: Some(records),
            plan: Some(&remote.plan),
            ..Self::local(situation).reversed(&remote.names.mirror, remote_states)
        })
    }

    /// The resources of a cluster on which a further ACL is proved to lock nobody out.
    pub(crate) fn guarded(&self, side: Side) -> Guarded {
        let settings = self.details.authorizers[side].value();
        if settings.is_some_and(|settings| settings.without_acl == Decision::Denied) {
            return Guarded::everything();
        }

        let cluster = self.cluster(side);
        let acls = cluster
            .access
            .value()
            .and_then(|access| access.acls.as_ref());
        let mut guarded = cluster.tools.guarded_by(acls.into_iter().flatten());
        if matches!(cluster.access, Seen::Unknown(Unread::Blocked(_))) {
            guarded.add(&AclResource::CLUSTER);
        }
        guarded
    }

    /// The grant of an operation on a cluster to truemirror.
    pub(crate) fn cluster_grant(&self, side: Side, operation: &str) -> String {
        let grant = Grant::new(&[operation], [AclResource::CLUSTER]);
        let tools = &self.cluster(side).tools;
        tools.grant_text(grant, &self.guarded(side))
    }

    pub(crate) const fn with(self, details: &'v Details) -> Self {
        Self { details, ..self }
    }

    /// Returns the view of a `mirror` in the opposite direction, whose state is in `states`, the
    /// state topic on this mirror's source. The view has no details.
    pub(crate) fn reversed(self, mirror: &'v Arc<str>, states: &'v ReadModel) -> Self {
        Self {
            mirror,
            is_local: false,
            details: &NO_DETAILS,
            states,
            pair_states: Some(self.states),
            source: self.destination,
            destination: self.source,
            active_at_source: self.active_at_destination,
            active_at_destination: self.active_at_source,
            ..self
        }
    }

    /// `None` for a topic that is not mirrored, or that has no single active cluster.
    pub(crate) fn active_side_of(&self, topic: &str) -> Option<Side> {
        let active = BySide {
            source: self.active_at_source,
            destination: self.active_at_destination,
        };
        Side::BOTH
            .into_iter()
            .find(|side| active[*side].contains(topic))
    }

    /// True if a switch would use this mirror, and false if the mirror is idle. In a pair, the
    /// findings that concern both mirrors go into the report of the one for which this is true.
    pub(crate) fn leads(&self) -> bool {
        let has_topics = !self.active_at_source.is_empty() || !self.conflicts.is_empty();
        has_topics || (self.active_at_destination.is_empty() && self.is_local)
    }

    /// The topics whose mirroring `truemirror finish` has ended, according to the state of this
    /// mirror or of the opposite one.
    pub(crate) fn finished(&self) -> Finished {
        let own = self.states.finished(self.mirror);
        let follows_pair = self.is_local || self.plan.is_some_and(|plan| plan.link == Link::Mutual);
        let pairing = self.pairing.filter(|_| follows_pair);

        let mut finished = pairing
            .map(PairRecords::finished_by_pair)
            .unwrap_or_default();
        finished.topics.extend(own.topics);
        finished.is_whole_mirror |= own.is_whole_mirror;
        finished
    }

    /// The topics that either mirror no longer replicates because they were deleted or deselected,
    /// each with the cluster that was active for it.
    pub(crate) fn kept_topics(&self) -> BTreeMap<Arc<str>, Side> {
        let own = self.states.hidden_topics(self.mirror).into_iter();
        let mut topics: BTreeMap<_, _> = own.map(|topic| (topic, Side::Source)).collect();

        if let Some((pairing, states)) = self.pairing.zip(self.pair_states)
            && self.link() == Some(Link::Mutual)
        {
            let theirs = states.hidden_topics(&pairing.names.pair).into_iter();
            topics.extend(theirs.map(|topic| (topic, Side::Destination)));
        }
        topics
    }

    /// The state topic on one cluster, if truemirror reads one there.
    pub(crate) fn states_on(&self, side: Side) -> Option<&'v ReadModel> {
        match side {
            Side::Source => self.pair_states.or_else(|| self.situation.upstream.model()),
            Side::Destination => Some(self.states),
        }
    }

    /// Calls `ask` with a view of both state topics that tells how far a topic was mirrored
    /// earlier, in either direction.
    pub(crate) fn ask_earlier<T>(&self, ask: impl FnOnce(&Earlier<'_>) -> T) -> T {
        let destination_id = self.destination.cluster_id.clone();
        ask(&Earlier {
            mirror: self.mirror,
            here: self.states,
            there: self.pair_states.zip(destination_id.as_ref()),
        })
    }

    pub(crate) const fn cluster(&self, side: Side) -> &'v ClusterFacts {
        match side {
            Side::Source => self.source,
            Side::Destination => self.destination,
        }
    }

    pub(crate) fn names(&self) -> BySide<&str> {
        BySide::from_fn(|side| self.cluster(side).name())
    }

    /// The id of a topic on each cluster; zero where the cluster's metadata does not have the
    /// topic.
    pub(crate) fn topic_ids(&self, topic: &str) -> BySide<TopicId> {
        BySide {
            source: self.source.topic_id(topic).unwrap_or_default(),
            destination: self.destination.topic_id(topic).unwrap_or_default(),
        }
    }

    pub(crate) fn lacks_state_topic(&self, cluster: &ClusterFacts) -> bool {
        cluster.lacks_topic(cluster.state_topic(&self.setup.state_topic))
    }

    pub(crate) fn active_topics(&self) -> ActiveTopics {
        match self.plan {
            Some(plan) => plan.active_topics(),
            None => self
                .states
                .active_topics(self.mirror, &self.setup.mirror.topics.filter.prefix),
        }
    }

    /// Calls `look` with the scope of the ACL sync. `None` if the mirror syncs no ACLs, or if those
    /// of a cluster are unknown.
    pub(crate) fn with_acl_scope<T>(&self, look: impl FnOnce(&Scope<'_>) -> T) -> Option<T> {
        let filter = &self.setup.mirror.acls.filter;
        if filter.is_empty() {
            return None;
        }

        let acls = BySide {
            source: self.source.access.value()?.acls.as_ref()?,
            destination: self.destination.access.value()?.acls.as_ref()?,
        };
        let topics = KnownTopics {
            recorded: self.states.recorded_topics(self.mirror),
            listed: BySide::from_fn(|side| {
                let listing = self.cluster(side).metadata().into_iter();
                let names = listing.flat_map(|listing| listing.topics.keys());
                names.cloned().collect()
            }),
        };

        let logins = BySide::from_fn(|side| self.cluster(side).tools.own_principal());
        Some(look(&Scope::new(ScopeFacts {
            selection: filter,
            acls,
            topics,
            copied: self.copied_acls(),
            is_pair: self.pairing.is_some(),
            state_topic: &self.setup.state_topic,
            logins: logins.as_ref().map(Option::as_deref),
        })))
    }

    /// The ACLs that this mirror or the opposite one has synced, according to the state topics.
    pub(crate) fn copied_acls(&self) -> BTreeSet<AclRule> {
        let mut copied = self.states.copied_acls(self.mirror);
        if let Some((pairing, states)) = self.pairing.zip(self.pair_states) {
            copied.extend(states.copied_acls(&pairing.names.pair));
        }
        copied
    }

    /// Returns the opposite mirror's state record of a topic.
    pub(crate) fn pair_record(&self, name: &Arc<str>) -> Option<TopicValue> {
        self.pair_states?.topic(&self.pairing?.names.pair, name)
    }

    /// True if the destination topic may have been in use by clients, and so have deleted records
    /// under its own retention settings. False while the topic is mirrored for the first time. Its
    /// log start offset then cannot be above the source's, unless the partition is FAILED.
    pub(crate) fn may_have_been_writable(&self, topic: &Arc<str>) -> bool {
        let history = self
            .states
            .history(&MirrorPartition::new(self.mirror, topic, 0));
        history.is_none_or(|history| history.number > 1 || history.log_end.is_some())
    }

    pub(crate) fn state_of(&self, partition: &TopicPartition) -> PartitionState {
        let key = MirrorPartition::new(self.mirror, &partition.topic, partition.partition);
        self.states.partition(&key).unwrap_or_default().state
    }

    pub(crate) fn link(&self) -> Option<Link> {
        self.plan.map(|plan| plan.link)
    }

    pub(crate) fn has_prefix(&self) -> bool {
        !self.setup.mirror.topics.filter.prefix.is_empty()
    }

    /// The offset at which mirroring of the partition began because of `mirror.topics.start`, or 0.
    pub(crate) fn configured_start(&self, name: &TopicPartition) -> i64 {
        self.states.first_offset(name, self.topic_ids(&name.topic))
    }

    /// From the log start offset to the high watermark.
    pub(crate) fn log(
        &self,
        side: Side,
        name: &TopicPartition,
    ) -> Result<RangeInclusive<i64>, Unread> {
        match side {
            Side::Source => self
                .details
                .originals
                .require(name)
                .map(|log| log.log_start..=log.high_watermark),
            Side::Destination => self.details.copies.require(name).cloned(),
        }
    }

    /// The high watermarks of a topic. Empty if the cluster does not have the topic.
    pub(crate) fn end_offsets(
        &self,
        side: Side,
        topic: &Arc<str>,
    ) -> Result<OffsetsByPartition, Unread> {
        let partitions = self.partitions(side, topic)?.into_iter();
        partitions
            .map(|name| Ok((name.partition, *self.log(side, &name)?.end())))
            .collect()
    }

    /// The partitions of a topic in a cluster's metadata. For an unreachable cluster this returns
    /// `Unread::NotAsked`, so that no rule repeats the finding that reports the outage.
    pub(crate) fn partitions(
        &self,
        side: Side,
        topic: &Arc<str>,
    ) -> Result<Vec<TopicPartition>, Unread> {
        let cluster = self.cluster(side);
        let listing = cluster.metadata().ok_or(Unread::NotAsked)?;

        match listing.topics.get(topic) {
            Some(listed) if listed.partitions.is_empty() && !cluster.lacks_topic(topic) => {
                Err(Unread::Incomplete(format!(
                    "{} did not report the partitions of {topic}: {}",
                    cluster.name(),
                    listed.error
                )))
            }
            Some(_) | None => Ok(cluster.listed_partitions(topic)),
        }
    }

    pub(crate) fn config(
        &self,
        side: Side,
        topic: &Arc<str>,
        key: &'static str,
    ) -> Result<i64, Unread> {
        self.details.configs[side]
            .require(&(Arc::clone(topic), key))
            .copied()
    }
}

pub(crate) fn sum_of_ends(ends: &OffsetsByPartition) -> i64 {
    ends.values().copied().fold(0, i64::saturating_add)
}
