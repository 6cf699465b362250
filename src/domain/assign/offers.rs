//! Assigns partitions when the truemirror processes of one Kafka group are configured with
//! different mirrors. Each member joins with an *offer*, the list of its mirrors. This file
//! restricts which members may own each partition, and `domain::assign` balances within those
//! limits.
//!
//! Each mirror stores its state in one partition of the state topic. That partition and the
//! mirrored partitions go only to members that are configured with the mirror. The group leader may
//! not be one of them, so the first of these members sends the mirror's topics when it joins.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Assignment, Member, Work, assign, assign_within};
use crate::state_topic::route;
use crate::types::{BrokerId, TopicPartition};

/// The work that a member can do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offer {
    pub state_topic: Arc<str>,
    pub state_partitions: i32,
    /// The topics of each mirror; `None` if they are unknown or not sent.
    pub mirrors: BTreeMap<Arc<str>, Option<Vec<OfferedTopic>>>,
    /// The member's connectivity report.
    pub paths: Paths,
}

/// A topic of a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferedTopic {
    pub name: Arc<str>,
    /// The destination's leader of each partition.
    pub leaders: Vec<Option<BrokerId>>,
    /// False if the mirror no longer mirrors the topic, or has rejected it. Another mirror may then
    /// be mirroring it.
    pub is_active: bool,
}

/// Offers by member id.
pub type Offers = BTreeMap<Arc<str>, Offer>;

type Ids = BTreeSet<Arc<str>>;

impl Offer {
    /// The offer of a process that does not know its topics yet.
    pub fn new<'m>(
        state_topic: &str,
        state_partitions: i32,
        mirrors: impl Iterator<Item = &'m str>,
    ) -> Self {
        Self {
            state_topic: state_topic.into(),
            state_partitions,
            mirrors: mirrors.map(|name| (name.into(), None)).collect(),
            paths: Paths::default(),
        }
    }

    fn has(&self, state_topic: &str, mirror: &str) -> bool {
        *self.state_topic == *state_topic && self.mirrors.contains_key(mirror)
    }

    /// The state topic partition that stores the state of `mirror`.
    fn home(&self, mirror: &str) -> i32 {
        route::of_mirror(mirror, self.state_partitions)
    }

    /// Returns the part of this offer that member `id` sends when it joins. It includes a mirror's
    /// topics only if another member lacks that mirror, and `id` is the lowest id among those that
    /// have it. Partition leaders are included only with `needs_leaders`, because they matter only
    /// if a member runs on a broker's host.
    pub fn sent(&self, id: &str, group: &Offers, needs_leaders: bool) -> Self {
        let others = || group.iter().filter(|(other, _)| ***other != *id);
        let mirrors = self.mirrors.iter().map(|(name, topics)| {
            let has_mirror = |offer: &Self| offer.has(&self.state_topic, name);
            let is_lacked = others().any(|(_, offer)| !has_mirror(offer));
            let is_first_member =
                !others().any(|(other, offer)| **other < *id && has_mirror(offer));
            if !is_lacked || !is_first_member {
                return (Arc::clone(name), None);
            }

            let mut topics = topics.clone();
            if !needs_leaders {
                for topic in topics.iter_mut().flatten() {
                    topic.leaders.fill(None);
                }
            }
            (Arc::clone(name), topics)
        });

        Self {
            state_topic: Arc::clone(&self.state_topic),
            state_partitions: self.state_partitions,
            paths: self.paths.clone(),
            mirrors: mirrors.collect(),
        }
    }

    /// Finds a mirror of this offer and another mirror that need the same state partition, although
    /// no member has both. The partition has one owner, so only one of the two mirrors can be
    /// coordinated.
    pub fn clash(&self, group: &Offers) -> Option<(Arc<str>, Arc<str>)> {
        let topic = &self.state_topic;
        let sharing = || group.values().filter(|offer| offer.state_topic == *topic);

        self.mirrors.keys().find_map(|own_mirror| {
            let mut other_mirrors = sharing().flat_map(|offer| offer.mirrors.keys());
            let other_mirror = other_mirrors.find(|other_mirror| {
                !self.has(topic, other_mirror)
                    && self.home(other_mirror) == self.home(own_mirror)
                    && !sharing()
                        .any(|offer| offer.has(topic, own_mirror) && offer.has(topic, other_mirror))
            })?;
            Some((Arc::clone(own_mirror), Arc::clone(other_mirror)))
        })
    }
}

/// A mirror of the group.
struct GroupMirror<'o> {
    /// The offer of any member that has the mirror.
    offer: &'o Offer,
    members: Ids,
    topics: Option<&'o [OfferedTopic]>,
}

/// Assigns the work of all mirrors. `own` and `own_work` are those of the group's leader.
pub fn assign_offered(
    members: &[Member],
    offers: &Offers,
    own: &Offer,
    own_work: &[Work],
) -> Assignment {
    let is_alike = |offer: &Offer| {
        offer.state_topic == own.state_topic
            && offer.mirrors.keys().eq(own.mirrors.keys())
            && offer.takes(&Duty::States)
    };
    if offers.values().all(is_alike) {
        return assign(members, own_work);
    }

    let mirrors = mirrors_of(offers, own);
    let mut group_work =
        GroupWork::from_state_partitions(state_partitions(members, offers, own, &mirrors));
    group_work.add_mirrors(&mirrors);

    // A member may own partitions that no offer lists, because it sent no offer or the topics of
    // one of its mirrors are unknown. It keeps those partitions.
    for member in members {
        let has_unknown_topics = |mirror: &GroupMirror<'_>| {
            mirror.topics.is_none() && mirror.members.contains(&member.id)
        };
        if !offers.contains_key(&member.id) || mirrors.values().any(has_unknown_topics) {
            group_work.keep_with(member);
        }
    }

    group_work.update_leaders(own_work);
    group_work.assign(members)
}

/// The partitions of a group whose members have different offers.
struct GroupWork {
    state_topics: BTreeSet<Arc<str>>,
    leaders: BTreeMap<TopicPartition, Option<BrokerId>>,
    /// The members that may get each partition.
    allowed: BTreeMap<TopicPartition, Ids>,
}

impl GroupWork {
    fn from_state_partitions(allowed: BTreeMap<TopicPartition, Ids>) -> Self {
        Self {
            state_topics: allowed
                .keys()
                .map(|partition| Arc::clone(&partition.topic))
                .collect(),
            leaders: allowed
                .keys()
                .map(|partition| (partition.clone(), None))
                .collect(),
            allowed,
        }
    }

    fn add_mirrors(&mut self, mirrors: &Mirrors<'_>) {
        // If two mirrors list a topic, the one with `is_active` is added last and so wins.
        for is_active in [false, true] {
            for mirror in mirrors.values() {
                let topics = mirror.topics.into_iter().flatten();
                for topic in topics.filter(|topic| topic.is_active == is_active) {
                    self.add_topic(topic, &mirror.members);
                }
            }
        }
    }

    fn add_topic(&mut self, topic: &OfferedTopic, members: &Ids) {
        for (index, leader) in (0..).zip(&topic.leaders) {
            let partition = TopicPartition::of(&topic.name, index);
            self.allowed.insert(partition.clone(), members.clone());
            self.leaders.insert(partition, *leader);
        }
    }

    /// Lets `member` keep those of its mirrored partitions that no offer lists.
    fn keep_with(&mut self, member: &Member) {
        for partition in &member.owned {
            if self.state_topics.contains(&partition.topic) {
                continue;
            }

            let only_member = || [Arc::clone(&member.id)].into();
            self.leaders.entry(partition.clone()).or_default();
            self.allowed
                .entry(partition.clone())
                .or_insert_with(only_member);
        }
    }

    /// The group leader's own view of the partition leaders overrides the offers.
    fn update_leaders(&mut self, own_work: &[Work]) {
        for work in own_work {
            if self.allowed.contains_key(&work.partition) {
                self.leaders.insert(work.partition.clone(), work.leader);
            }
        }
    }

    fn assign(self, members: &[Member]) -> Assignment {
        let work: Vec<Work> = self
            .leaders
            .into_iter()
            .map(|(partition, leader)| Work { partition, leader })
            .collect();
        assign_within(members, &work, &self.allowed)
    }
}

/// All mirrors, by state topic and name.
type Mirrors<'o> = BTreeMap<(&'o str, &'o str), GroupMirror<'o>>;

fn mirrors_of<'o>(offers: &'o Offers, own: &'o Offer) -> Mirrors<'o> {
    let mut mirrors = Mirrors::new();
    for (id, offer) in offers {
        for (name, topics) in &offer.mirrors {
            let own_topics = match own.mirrors.get(name) {
                Some(topics) if own.state_topic == offer.state_topic => topics.as_deref(),
                _ => None,
            };
            let mirror = mirrors
                .entry((&offer.state_topic, name))
                .or_insert_with(|| GroupMirror {
                    offer,
                    members: Ids::new(),
                    topics: own_topics,
                });
            mirror.members.insert(Arc::clone(id));
            mirror.topics = mirror.topics.or(topics.as_deref());
        }
    }
    mirrors
}

/// The members that may get each partition of each state topic.
fn state_partitions(
    members: &[Member],
    offers: &Offers,
    own: &Offer,
    mirrors: &Mirrors<'_>,
) -> BTreeMap<TopicPartition, Ids> {
    let mut allowed: BTreeMap<TopicPartition, Ids> = BTreeMap::new();
    for member in members {
        let offer = offers.get(&member.id).unwrap_or(own);
        for index in 0..offer.state_partitions {
            let ids = allowed.entry(TopicPartition::new(&offer.state_topic, index));
            ids.or_default().insert(Arc::clone(&member.id));
        }
    }

    // The partition that stores a mirror's state goes to members that have the mirror.
    for ((state_topic, name), mirror) in mirrors {
        let home = TopicPartition::new(state_topic, mirror.offer.home(name));
        let mut owners = members.iter().filter(|member| member.owned.contains(&home));
        let is_coordinated = owners.any(|owner| mirror.members.contains(&owner.id));
        let ids = allowed.entry(home).or_default();
        let both: Ids = ids.intersection(&mirror.members).cloned().collect();
        if !both.is_empty() {
            *ids = both;
        } else if is_coordinated {
            // No member has all the mirrors that store their state in this partition. It stays with
            // the members of the mirror that is already being coordinated.
            ids.clone_from(&mirror.members);
        }
    }

    // A member that has withdrawn from coordinating because of poor connectivity gets a state
    // partition only if no other member may have it.
    let coordinates = |id: &Arc<str>| {
        offers
            .get(id)
            .is_none_or(|offer| offer.takes(&Duty::States))
    };
    for ids in allowed.values_mut() {
        if ids.iter().any(coordinates) {
            ids.retain(coordinates);
        }
    }
    allowed
}

/// The remote end of a network path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// The whole source of this mirror.
    Source(Arc<str>),
    SourceBroker(Arc<str>, BrokerId),
    DestinationBroker(BrokerId),
    /// The port on which the member with this id serves calls from other members.
    Listener(Arc<str>),
}

/// Work that a member can leave to others if its connectivity is worse than theirs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    /// Owning partitions of the state topic.
    States,
    Mirror(Arc<str>),
}

/// A member's connectivity report: what it cannot reach, and which duties it leaves to others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    pub broken: BTreeSet<Target>,
    pub withdrawn: BTreeSet<Duty>,
}

impl Offer {
    pub fn takes(&self, duty: &Duty) -> bool {
        match duty {
            Duty::States => !self.paths.withdrawn.contains(duty),
            Duty::Mirror(name) => self.mirrors.contains_key(name),
        }
    }

    pub fn broken(&self) -> impl Iterator<Item = &Target> {
        self.paths.broken.iter()
    }

    /// This offer with a connectivity report, and without the mirrors that the member withdraws
    /// from.
    pub fn with(mut self, paths: Paths) -> Self {
        self.mirrors
            .retain(|name, _| !paths.withdrawn.contains(&Duty::Mirror(Arc::clone(name))));
        Self { paths, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assign::STATE_TOPIC;

    /// The offer of a process with one mirror, which has a topic of its own name with two
    /// partitions.
    fn offer(mirror: &str, state_topic: &str, state_partitions: i32) -> Offer {
        let topic = OfferedTopic {
            name: mirror.into(),
            leaders: vec![Some(BrokerId(1)); 2],
            is_active: true,
        };
        Offer {
            paths: Paths::default(),
            state_topic: state_topic.into(),
            state_partitions,
            mirrors: [(mirror.into(), Some(vec![topic]))].into(),
        }
    }

    fn member(id: &str, owned: &[(&str, i32)]) -> Member {
        let owned = owned.iter().map(|(t, p)| TopicPartition::new(t, *p));
        Member {
            id: id.into(),
            broker_id: None,
            generation: 1,
            owned: owned.collect(),
        }
    }

    /// The assignment of each member if member "a" leads.
    fn targets(members: &[Member], offers: &[(&str, Offer)]) -> Vec<String> {
        let offers = offers.iter().map(|(id, one)| (Arc::from(*id), one.clone()));
        let offers: Offers = offers.collect();
        let found = assign_offered(members, &offers, &offers["a"], &[]).target;
        let message = |share: Vec<TopicPartition>| {
            let names: Vec<String> = share.iter().map(ToString::to_string).collect();
            names.join(" ").replace(STATE_TOPIC, "state")
        };
        found.into_values().map(message).collect()
    }

    #[test]
    fn a_mirror_and_its_state_partition_go_only_to_members_that_have_it() {
        // The state of "red" is in state partition 1 of 2, and that of "blue" in partition 0.
        let [red, blue] = ["red", "blue"].map(|name| offer(name, STATE_TOPIC, 2));
        let members = [member("a", &[(STATE_TOPIC, 0)]), member("b", &[])];
        assert_eq!(
            targets(&members, &[("a", red), ("b", blue)]),
            ["state-1 red-0 red-1", "state-0 blue-0 blue-1"]
        );
    }

    #[test]
    fn deployments_with_their_own_state_topics_share_nothing() {
        let offers = [
            ("a", offer("red", STATE_TOPIC, 1)),
            ("b", offer("blue", "other", 2)),
        ];
        assert_eq!(
            targets(&[member("a", &[]), member("b", &[])], &offers),
            ["state-0 red-0 red-1", "blue-0 blue-1 other-0 other-1"]
        );
    }

    #[test]
    fn members_keep_the_partitions_of_mirrors_that_the_leader_does_not_know() {
        let untold = Offer::new(STATE_TOPIC, 2, ["blue"].into_iter());
        let members = [
            member("a", &[]),
            member("b", &[("blue", 1)]),
            member("earlier-version", &[("green", 0)]),
        ];
        assert_eq!(
            targets(
                &members,
                &[("a", offer("red", STATE_TOPIC, 2)), ("b", untold)]
            ),
            ["state-1 red-0 red-1", "state-0 blue-1", "green-0"]
        );
    }

    #[test]
    fn the_running_mirror_keeps_a_state_partition_that_two_mirrors_need() {
        let [red, blue] = ["red", "blue"].map(|name| offer(name, STATE_TOPIC, 1));
        let offers = [("a", red.clone()), ("b", blue)];
        for first in [0, 1] {
            let mut members = [member("a", &[]), member("b", &[])];
            members[first].owned = vec![TopicPartition::new(STATE_TOPIC, 0)];
            assert!(targets(&members, &offers)[first].contains("state-0"));
        }
        let group = offers.map(|(id, offer)| (id.into(), offer)).into();
        assert_eq!(red.clash(&group), Some(("red".into(), "blue".into())));
    }

    #[test]
    fn only_the_first_member_sends_the_topics_of_a_mirror_that_others_lack() {
        let [red, blue] = ["red", "blue"].map(|name| offer(name, STATE_TOPIC, 2));
        let mut group: Offers = [("a".into(), red.clone()), ("b".into(), red.clone())].into();
        let sends = |id, group: &Offers| red.sent(id, group, true) == red;
        assert!(!sends("a", &group));
        group.insert("c".into(), blue);
        assert!(sends("a", &group) && !sends("b", &group));
    }
}
