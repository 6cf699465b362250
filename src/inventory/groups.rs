//! Reads the committed offsets and the members of the consumer groups on one cluster. The result
//! also records which groups or group coordinators could not be read, so that an unread group is
//! never mistaken for one that does not exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{join_all, try_join};
use truemirror_domain::seen::{Readings, Unread};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::listing::{check_coverage, groups_with_members, witnesses};
use truemirror_kafka::consumer_groups::offsets::{GroupOffsets, read_groups};
use truemirror_kafka::consumer_groups::readers::{ActiveGroup, readers_at};
use truemirror_wire::error_code::ErrorCode;

use super::cluster::ClusterReader;

/// The state of a group that does not exist on the cluster.
static ABSENT: GroupState = GroupState {
    offsets: BTreeMap::new(),
    active: None,
};

/// One group on one cluster.
#[derive(Clone, Debug, Default)]
pub struct GroupState {
    /// The committed offsets, by topic. A topic that is assigned to a member but has no committed
    /// offsets has an empty entry.
    pub offsets: BTreeMap<Arc<str>, OffsetsByPartition>,
    /// `None` if the group has no members.
    pub active: Option<ActiveGroup>,
}

impl GroupState {
    pub fn offset(&self, name: &TopicPartition) -> Option<i64> {
        self.offsets.get(&name.topic)?.get(&name.partition).copied()
    }

    pub fn committed_offsets(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        self.offsets.iter().flat_map(|(topic, offsets)| {
            offsets
                .iter()
                .map(|(index, offset)| (TopicPartition::of(topic, *index), *offset))
        })
    }

    /// The group's members, if they read this topic.
    pub fn readers_of(&self, topic: &str) -> Option<&ActiveGroup> {
        self.active
            .as_ref()
            .filter(|active| active.topics().contains(topic))
    }
}

/// The requested groups of one cluster.
#[derive(Clone, Debug)]
pub struct Groups {
    /// The groups that the brokers have listed, each with its state or why it could not be read.
    pub listed: Readings<Arc<str>, GroupState>,
    /// `Ok` if every group coordinator has listed its groups. Otherwise `listed` may lack some.
    pub coverage: Result<(), Unread>,
}

impl Groups {
    pub const NOT_ASKED: Self = Self::unlisted(Err(Unread::NotAsked));

    pub const fn unlisted(coverage: Result<(), Unread>) -> Self {
        Self {
            listed: Readings::NOT_ASKED,
            coverage,
        }
    }

    /// Returns the state of `group`, or why it is unknown. If all group coordinators have responded
    /// and none has the group, it has no offsets and no members.
    pub fn require(&self, group: &Arc<str>) -> Result<&GroupState, Unread> {
        match self.listed.require(group) {
            Err(Unread::NotAsked) => self.coverage.clone().map(|()| &ABSENT),
            result => result,
        }
    }

    /// Returns each group, and an error for each group or group coordinator that could not be read.
    pub fn all(&self) -> impl Iterator<Item = Result<(&Arc<str>, &GroupState), Unread>> {
        let errors = self
            .coverage
            .as_ref()
            .err()
            .into_iter()
            .chain(self.listed.unknown().values());
        errors
            .cloned()
            .map(Err)
            .chain(self.listed.known().iter().map(Ok))
    }
}

type GroupResults = BTreeMap<Arc<str>, Result<GroupState, Unread>>;

impl ClusterReader<'_> {
    /// Reads the selected groups from all brokers. Each broker has its own time limit, so an
    /// unresponsive one affects only its own groups.
    #[truemirror_host::boxed]
    pub async fn groups(&self, is_selected: &(dyn Fn(&str) -> bool + Sync)) -> Groups {
        let brokers: Vec<BrokerId> = self.cluster.leaders().brokers.keys().copied().collect();
        let mut requests = Vec::new();
        for broker in &brokers {
            requests.push(self.groups_at(*broker, is_selected));
        }

        let mut listed = GroupResults::new();
        let mut coverage = Ok(());
        for response in join_all(requests).await {
            match response {
                Ok(groups) => listed.extend(groups),
                Err(cause) => coverage = Err(cause),
            }
        }

        if coverage.is_ok() {
            let witnesses = witnesses(self.cluster, &listed.keys().collect(), &BTreeSet::new());
            let checking =
                check_coverage(self.cluster, &brokers, &witnesses, self.request_timeout());
            coverage = self.read("all of its groups", checking).await;
        }
        Groups {
            listed: listed.into_iter().collect(),
            coverage,
        }
    }

    pub async fn groups_with_members(&self) -> Result<BTreeSet<Arc<str>>, Unread> {
        self.read(
            "its groups",
            groups_with_members(self.cluster, self.request_timeout()),
        )
        .await
    }

    async fn groups_at(
        &self,
        broker: BrokerId,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<GroupResults, Unread> {
        let reading = try_join(
            read_groups(self.cluster, broker, is_selected, self.request_timeout()),
            readers_at(self.cluster, broker, is_selected, self.request_timeout()),
        );
        let (listed, active) = self
            .read(&format!("the groups of broker {broker}"), reading)
            .await?;

        let mut groups = GroupResults::new();
        for (group, offsets) in listed.offsets {
            let state = self.state_of(&group, offsets);
            groups.insert(group, state);
        }

        for (group, active) in active {
            if let Some(Ok(state)) = groups.get_mut(&group) {
                for topic in active.topics() {
                    state.offsets.entry(Arc::clone(topic)).or_default();
                }
                state.active = Some(active);
            }
        }
        Ok(groups)
    }

    fn state_of(&self, group: &str, offsets: GroupOffsets) -> Result<GroupState, Unread> {
        let mut state = GroupState::default();
        match offsets {
            Ok(offsets) => {
                for (name, committed) in offsets {
                    state
                        .offsets
                        .entry(name.topic)
                        .or_default()
                        .insert(name.partition, committed.offset);
                }
            }
            // The group was deleted after the listing.
            Err(ErrorCode::GROUP_ID_NOT_FOUND) => {}
            Err(code) => {
                return Err(
                    self.rejected(&format!("the offsets of group {}", in_prose(group)), code)
                );
            }
        }
        Ok(state)
    }
}
