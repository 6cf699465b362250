//! The group leader's side of a rebalance among truemirror processes. It decodes the members'
//! subscriptions, computes the assignment with `domain::assign`, and encodes it for SyncGroup. It
//! sends no requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::protocol::StrBytes;
use tracing::warn;
use truemirror_domain::assign::offers::{Offer, Offers, assign_offered};
use truemirror_domain::assign::{self, Assignment, Member, Shares, Work};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_wire::bounded::{DecodeError, EncodeError};
use truemirror_wire::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupData, MemberData, decode, encode,
};
use truemirror_wire::paths::{self, Reports};

use super::offering::offer_of;
use super::{Identity, StateTopicName, Wanted};

/// What the leader remembers about the generation that it leads.
#[derive(Debug)]
pub(super) struct LeaderState {
    /// The fingerprint of the latest work for which the current assignment is still right. 0 if it
    /// is unknown.
    pub(super) work_fingerprint: u64,
    /// The assignment that this process computed; `None` if it was computed before the process
    /// restarted. A static member that leads stays the leader after a restart, and the coordinator
    /// tells it to leave the assignment alone (KIP-814).
    plan: Option<Plan>,
}

#[derive(Debug)]
struct Plan {
    generation: i32,
    members: Vec<Member>,
    offers: Offers,
    state_topic: StateTopicName,
    /// The partitions of each member in this generation.
    given: Shares,
    /// The partitions of each member once all moves are complete.
    target: Shares,
}

impl LeaderState {
    /// A leader that did not compute the current assignment.
    pub(super) fn inherited(work_fingerprint: u64) -> Self {
        Self {
            work_fingerprint,
            plan: None,
        }
    }

    /// The number of partitions of `work` that have no owner in the assignment; zero if the
    /// assignment is unknown.
    pub(super) fn unowned(&self, work: &[Work]) -> usize {
        let Some(plan) = &self.plan else { return 0 };
        let given: BTreeSet<&TopicPartition> = plan.given.values().flatten().collect();
        let unowned = |work: &&Work| !given.contains(&work.partition);
        work.iter().filter(unowned).count()
    }

    /// True if `work` needs a different assignment from the one that the group has or is moving to.
    /// Otherwise remembers the fingerprint of `work`.
    pub(super) fn needs_new_assignment(
        &mut self,
        work: &[Work],
        own_offer: Option<&Offer>,
    ) -> bool {
        let fingerprint = fingerprint(work);
        if fingerprint == self.work_fingerprint {
            return false;
        }
        let Some(plan) = &self.plan else { return true };

        // The members as they will be once all moves are complete.
        let members_after_moves: Vec<Member> = plan
            .members
            .iter()
            .map(|member| Member {
                owned: plan.target.get(&member.id).cloned().unwrap_or_default(),
                ..member.clone()
            })
            .collect();
        let own_offer =
            own_offer.map(|own_offer| with_inner_name(own_offer.clone(), &plan.state_topic));
        let assignment = share_work(&members_after_moves, &plan.offers, own_offer.as_ref(), work);
        if assignment.target != plan.target {
            return true;
        }

        self.work_fingerprint = fingerprint;
        false
    }
}

/// The fingerprint of the work. It is never 0, because 0 means "unknown".
fn fingerprint(work: &[Work]) -> u64 {
    assign::fingerprint(work).max(1)
}

/// Returns the offer with the configured name of its state topic replaced by the fixed name that
/// this process uses internally (see `StateTopicName`).
fn with_inner_name(offer: Offer, names: &StateTopicName) -> Offer {
    Offer {
        state_topic: names.swapped(&offer.state_topic),
        ..offer
    }
}

fn share_work(
    members: &[Member],
    offers: &Offers,
    own_offer: Option<&Offer>,
    work: &[Work],
) -> Assignment {
    match own_offer {
        Some(own_offer) => assign_offered(members, offers, own_offer, work),
        None => assign::assign(members, work),
    }
}

/// The offers of members, by id.
fn offers_by_id<'d>(members: impl Iterator<Item = &'d MemberData>, reports: &Reports) -> Offers {
    let offers =
        members.filter_map(|data| Some((Arc::clone(&data.sidecar_id), offer_of(data, reports)?)));
    offers.collect()
}

/// The generation before the first one, which is 1.
const BEFORE_FIRST_GENERATION: i32 = 0;

/// A member as it joined.
struct Joined {
    member_id: StrBytes,
    data: MemberData,
    member: Member,
    /// Its report on what it cannot reach over the network.
    reports: Reports,
}

/// Reads the subscription of a member when `generation` begins. A member with an unreadable
/// subscription counts as one that runs alongside no broker and owns no partitions.
fn read_subscription(
    joined: &JoinGroupResponseMember,
    generation: i32,
    state_topic: &StateTopicName,
) -> Joined {
    let instance = joined.group_instance_id.as_ref();
    let id = &Arc::from(instance.unwrap_or(&joined.member_id).as_str());
    let subscription: ConsumerProtocolSubscription = decode(joined.metadata.clone())
        .unwrap_or_else(|error| {
            warn!(
                member = %id, %error,
                "cannot decode the subscription of a group member: truemirror assigns partitions \
                 to this member anyway"
            );
            ConsumerProtocolSubscription::default()
        });

    let reports = paths::decode::<MemberData>(subscription.user_data.clone());
    let data = subscription.user_data.and_then(|data| decode(data).ok());
    let mut data: MemberData = data.unwrap_or_default();
    // Use the id that the group coordinator reports, because it makes sure that these ids are
    // unique.
    data.sidecar_id = Arc::clone(id);

    let member = Member {
        id: Arc::clone(id),
        broker_id: Some(data.broker_id).filter(|broker| *broker >= BrokerId(0)),
        // No member can know a generation that has not begun yet. Such a subscription is from
        // before the group was deleted and created again, so it is older than all others.
        generation: Some(subscription.generation_id)
            .filter(|reported| *reported < generation)
            .unwrap_or(BEFORE_FIRST_GENERATION),
        owned: state_topic
            .to_process_names(&subscription.owned_partitions)
            .into_iter()
            .collect(),
    };
    Joined {
        member_id: joined.member_id.clone(),
        data,
        member,
        reports,
    }
}

/// What the leader knows besides the subscriptions of the members.
#[derive(Clone, Copy)]
pub(super) struct LeaderInputs<'a> {
    pub(super) work: &'a Wanted,
    pub(super) own_offer: Option<&'a Offer>,
    /// The previous generation, if this member led that one too.
    pub(super) before: Option<&'a LeaderState>,
    pub(super) state_topic: &'a StateTopicName,
}

/// Computes the assignment of every member of `generation`.
///
/// # Errors
/// If an assignment is too large for the protocol.
pub(super) fn lead(
    generation: i32,
    subscriptions: &[JoinGroupResponseMember],
    inputs: LeaderInputs<'_>,
) -> Result<(LeaderState, Vec<SyncGroupRequestAssignment>), EncodeError> {
    let LeaderInputs {
        work,
        own_offer,
        before,
        state_topic,
    } = inputs;
    let read = |subscription| read_subscription(subscription, generation, state_topic);
    let mut members: Vec<Joined> = subscriptions.iter().map(read).collect();

    let reports: Reports = members
        .iter()
        .flat_map(|joined| joined.reports.clone())
        .collect();
    let offers: Offers = offers_by_id(members.iter().map(|joined| &joined.data), &reports)
        .into_iter()
        .map(|(id, offer)| (id, with_inner_name(offer, state_topic)))
        .collect();
    let own_offer = own_offer.map(|offer| with_inner_name(offer.clone(), state_topic));

    let assignment = decide(
        &mut members,
        work,
        |members, work| share_work(members, &offers, own_offer.as_ref(), work),
        before.and_then(|leading| leading.plan.as_ref()),
    );
    let work_fingerprint = work.as_ref().map_or(0, |work| fingerprint(work));
    let messages = encode_assignments(
        &members,
        &assignment,
        work_fingerprint,
        &reports,
        state_topic,
    )?;

    let plan = Plan {
        generation,
        members: members.into_iter().map(|joined| joined.member).collect(),
        offers,
        state_topic: state_topic.clone(),
        given: assignment.now,
        target: assignment.target,
    };
    let leading = LeaderState {
        work_fingerprint,
        plan: Some(plan),
    };
    Ok((leading, messages))
}

/// The message for each member: its partitions, and the data of all members.
fn encode_assignments(
    members: &[Joined],
    assignment: &Assignment,
    work_fingerprint: u64,
    reports: &Reports,
    state_topic: &StateTopicName,
) -> Result<Vec<SyncGroupRequestAssignment>, EncodeError> {
    let given: BTreeSet<&TopicPartition> = assignment.now.values().flatten().collect();
    let planned: BTreeSet<&TopicPartition> = assignment.target.values().flatten().collect();
    let is_moving = |tp: &TopicPartition| planned.contains(tp) && !given.contains(tp);

    let mut member_data: Vec<_> = members.iter().map(|joined| joined.data.clone()).collect();
    member_data.sort_by(|a, b| a.sidecar_id.cmp(&b.sidecar_id));
    // Only the leader needs the topics in the offers, so they are not sent back to the members.
    for mirror in member_data.iter_mut().flat_map(|data| &mut data.mirrors) {
        mirror.topics = None;
    }

    let mut messages = Vec::with_capacity(members.len());
    for joined in members {
        let share = assignment.now.get(&joined.member.id);
        let group = GroupData {
            work_fingerprint: work_fingerprint.cast_signed(),
            awaited: joined.member.owned.iter().any(is_moving),
            moving: given.len() < planned.len(),
            members: member_data.clone(),
        };
        let envelope = ConsumerProtocolAssignment {
            assigned_partitions: state_topic.to_group_names(share.into_iter().flatten()),
            user_data: Some(paths::encode(&group, reports)?),
        };
        let message =
            SyncGroupRequestAssignment::default().with_member_id(joined.member_id.clone());
        messages.push(message.with_assignment(encode(&envelope)?));
    }
    Ok(messages)
}

/// Computes the assignment. While the work is unknown, all members keep their partitions.
fn decide(
    members: &mut [Joined],
    work: &Wanted,
    share: impl Fn(&[Member], &[Work]) -> Assignment,
    before: Option<&Plan>,
) -> Assignment {
    let restarted = before
        .map(|plan| update_owned_partitions(members, plan))
        .unwrap_or_default();
    let snapshot = |members: &[Joined]| -> Vec<Member> {
        members.iter().map(|joined| joined.member.clone()).collect()
    };

    let Some(work) = work else {
        return assign::keep(&snapshot(members));
    };
    let assignment = share(&snapshot(members), work);
    if restarted.is_empty() {
        return assignment;
    }

    // A restarted process is not really working on the partitions that `update_owned_partitions`
    // has added to its owned partitions. So each one that it does not get back is removed from
    // them, and the new owner need not wait a generation for the release.
    for Joined { member, .. } in members.iter_mut() {
        if let Some(earlier) = restarted.get(&member.id) {
            let target = assignment.target.get(&member.id).into_iter().flatten();
            member.owned = target.filter(|tp| earlier.contains(tp)).cloned().collect();
        }
    }
    share(&snapshot(members), work)
}

/// Updates each member's owned partitions if they are older than the last assignment, by adding the
/// partitions that this assignment gave to the member. Returns these partitions for each member
/// whose process has restarted.
fn update_owned_partitions(
    members: &mut [Joined],
    last_plan: &Plan,
) -> BTreeMap<Arc<str>, BTreeSet<TopicPartition>> {
    let mut restarted = BTreeMap::new();
    for Joined { member, .. } in members {
        if member.generation >= last_plan.generation {
            continue;
        }
        let Some(given) = last_plan.given.get(&member.id) else {
            continue;
        };

        if member.generation < 0 {
            // A new process owns nothing yet, and should get the partitions of its predecessor.
            restarted.insert(Arc::clone(&member.id), given.iter().cloned().collect());
        }
        // A member that has not restarted has an old generation because it has not joined this
        // time, so the coordinator repeats its previous subscription. It owns the partitions of the
        // last assignment until the coordinator removes it.
        member.generation = last_plan.generation;
        member.owned.extend(given.iter().cloned());
    }
    restarted
}

/// The content of a member's assignment.
#[derive(Debug, Default)]
pub(super) struct MemberAssignment {
    pub(super) partitions: BTreeSet<TopicPartition>,
    pub(super) work_fingerprint: u64,
    /// True if another member waits for a partition that this member must release.
    pub(super) awaited: bool,
    /// True if any partition is moving from one member to another.
    pub(super) moving: bool,
    pub(super) members: Vec<Identity>,
    pub(super) offers: Offers,
}

impl MemberAssignment {
    /// Reads an assignment. It is empty if the leader did not know this member.
    pub(super) fn read(
        assignment: bytes::Bytes,
        state_topic: &StateTopicName,
    ) -> Result<Self, DecodeError> {
        if assignment.is_empty() {
            return Ok(Self::default());
        }

        let envelope: ConsumerProtocolAssignment = decode(assignment)?;
        let reports = paths::decode::<GroupData>(envelope.user_data.clone());
        let group = envelope.user_data.map(decode::<GroupData>).transpose()?;
        let group = group.unwrap_or_default();

        Ok(Self {
            partitions: state_topic.to_process_names(&envelope.assigned_partitions),
            work_fingerprint: group.work_fingerprint.cast_unsigned(),
            awaited: group.awaited,
            moving: group.moving,
            offers: offers_by_id(group.members.iter(), &reports),
            members: group.members.into_iter().map(Identity::from_data).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::assign::STATE_TOPIC;
    use truemirror_wire::consumer_protocol::by_topic;

    use super::*;

    /// Like [`super::lead`], with a state topic that has a non-default name.
    fn lead(
        generation: i32,
        joined: &[JoinGroupResponseMember],
        wanted: &Wanted,
        before: Option<&LeaderState>,
    ) -> Result<(LeaderState, Vec<SyncGroupRequestAssignment>), EncodeError> {
        let inputs = LeaderInputs {
            work: wanted,
            own_offer: None,
            before,
            state_topic: &named(),
        };
        super::lead(generation, joined, inputs)
    }

    fn named() -> StateTopicName {
        StateTopicName::new("states")
    }

    fn read(assignment: bytes::Bytes) -> Result<MemberAssignment, DecodeError> {
        MemberAssignment::read(assignment, &named())
    }

    fn work(count: i32) -> Wanted {
        let piece = |n| Work {
            partition: TopicPartition::new("t", n),
            leader: None,
        };
        Some((0..count).map(piece).collect())
    }

    fn joins(id: &str, generation: i32, owned: &[i32]) -> JoinGroupResponseMember {
        let owned: Vec<_> = owned.iter().map(|n| TopicPartition::new("t", *n)).collect();
        let data = MemberData {
            sidecar_id: id.into(),
            host: "h".into(),
            port: 9,
            ..Default::default()
        };
        let subscription = ConsumerProtocolSubscription {
            user_data: Some(encode(&data).unwrap()),
            owned_partitions: by_topic(&owned),
            generation_id: generation,
            ..Default::default()
        };
        JoinGroupResponseMember::default()
            .with_member_id(format!("{id}-1234").into())
            .with_group_instance_id(Some(id.to_owned().into()))
            .with_metadata(encode(&subscription).unwrap())
    }

    fn given(assignments: &[SyncGroupRequestAssignment]) -> Vec<(Vec<i32>, bool)> {
        assignments
            .iter()
            .map(|one| {
                let given = read(one.assignment.clone()).unwrap();
                let numbers = given.partitions.iter().map(|tp| tp.partition);
                (numbers.collect(), given.awaited)
            })
            .collect()
    }

    #[test]
    fn the_group_sees_the_state_topic_by_its_configured_name() {
        let tps = [(STATE_TOPIC, 3), ("t", 1)].map(|(t, p)| TopicPartition::new(t, p));
        let outside = named().to_group_names(&tps);
        let names: Vec<&str> = outside.iter().map(|one| &*one.topic).collect();
        assert_eq!(names, ["states", "t"]);
        assert_eq!(named().to_process_names(&outside), BTreeSet::from(tps));
    }

    #[test]
    fn moving_a_partition_takes_two_generations_and_the_old_owner_is_told_to_rejoin() {
        let (first, out) = lead(1, &[joins("a", -1, &[])], &work(4), None).unwrap();
        assert_eq!(given(&out), [(vec![0, 1, 2, 3], false)]);
        let both = [joins("a", 1, &[0, 1, 2, 3]), joins("b", -1, &[])];
        let (second, out) = lead(2, &both, &work(4), Some(&first)).unwrap();
        let shares = given(&out);
        assert_eq!((shares[0].0.len(), shares[0].1), (2, true));
        assert_eq!(shares[1], (vec![], false));
        let kept = shares[0].0.clone();
        let moving = |out: &[SyncGroupRequestAssignment]| {
            let read = |one: &SyncGroupRequestAssignment| read(one.assignment.clone());
            out.iter().all(|one| read(one).unwrap().moving)
        };
        assert!(
            moving(&out),
            "everybody is told that another generation follows"
        );
        let both = [joins("a", 2, &kept), joins("b", 2, &[])];
        let (_, out) = lead(3, &both, &work(4), Some(&second)).unwrap();
        let shares = given(&out);
        assert_eq!(shares[0], (kept, false));
        assert_eq!((shares[1].0.len(), shares[1].1), (2, false));
        assert!(!moving(&out));
        let read = read(out[0].assignment.clone()).unwrap();
        let ids: Vec<_> = read.members.iter().map(|m| &*m.sidecar_id).collect();
        assert_eq!(ids, ["a", "b"]);
        assert_eq!(read.members[0].advertised.to_string(), "h:9");
    }

    #[test]
    fn the_leader_counts_partitions_without_an_owner() {
        let (first, _) = lead(1, &[joins("a", -1, &[])], &work(4), None).unwrap();
        assert_eq!(first.unowned(&work(4).unwrap()), 0);
        assert_eq!(first.unowned(&work(6).unwrap()), 2, "came up since");
        let both = [joins("a", 1, &[0, 1, 2, 3]), joins("b", -1, &[])];
        let (second, _) = lead(2, &both, &work(4), Some(&first)).unwrap();
        assert_eq!(second.unowned(&work(4).unwrap()), 2, "on their way");
        assert_eq!(LeaderState::inherited(1).unowned(&work(4).unwrap()), 0);
    }

    #[test]
    fn a_restarted_process_gets_its_partitions_back_even_while_others_join() {
        let both = [joins("a", 1, &[0, 1]), joins("b", 1, &[2, 3])];
        let (first, _) = lead(2, &both, &work(4), None).unwrap();
        let both = [joins("a", 2, &[0, 1]), joins("b", -1, &[])];
        let (second, out) = lead(3, &both, &work(4), Some(&first)).unwrap();
        assert_eq!(given(&out), [(vec![0, 1], false), (vec![2, 3], false)]);
        // A third member need not wait for partitions of the old process: the new process never
        // owned them.
        let three = [
            joins("a", 3, &[0, 1]),
            joins("b", -1, &[]),
            joins("c", -1, &[]),
        ];
        let (_, out) = lead(4, &three, &work(4), Some(&second)).unwrap();
        let shares = given(&out);
        assert_eq!(shares[0], (vec![0, 1], false));
        for (share, awaited) in &shares[1..] {
            assert!(share.len() == 1 && !awaited, "{shares:?}");
        }
    }

    #[test]
    fn a_member_that_did_not_join_keeps_partitions_assigned_since_its_last_join() {
        let (first, out) = lead(
            5,
            &[joins("a", 4, &[0]), joins("b", 4, &[1])],
            &work(4),
            None,
        )
        .unwrap();
        let shares = given(&out);
        assert_eq!(shares[0].0.len(), 2);
        // The coordinator repeats the owned partitions of "a" from the generation before.
        let again = [joins("a", 4, &[0]), joins("b", 5, &shares[1].0)];
        let (_, out) = lead(6, &again, &work(4), Some(&first)).unwrap();
        assert_eq!(given(&out), shares);
    }

    #[test]
    fn partition_ownership_from_a_future_generation_loses_against_any_other_member() {
        let both = [joins("a", 50, &[0, 1, 2]), joins("b", 2, &[0, 1])];
        let (_, out) = lead(3, &both, &work(3), None).unwrap();
        let shares = given(&out);
        assert!(shares[1].0.iter().all(|n| *n < 2), "{shares:?}");
        assert!(
            !shares[0].0.contains(&0) && !shares[0].0.contains(&1),
            "{shares:?}"
        );
    }

    #[test]
    fn the_leader_rebalances_only_if_changed_partitions_need_a_different_assignment() {
        let (mut leading, _) = lead(1, &[joins("a", -1, &[])], &work(4), None).unwrap();
        assert!(!leading.needs_new_assignment(&work(4).unwrap(), None));
        let mut elsewhere = work(4).unwrap().to_vec();
        elsewhere[0].leader = Some(BrokerId(3));
        assert!(
            !leading.needs_new_assignment(&elsewhere, None),
            "nobody stands beside broker 3"
        );
        assert!(leading.needs_new_assignment(&work(5).unwrap(), None));
        assert!(leading.needs_new_assignment(&work(3).unwrap(), None));
        // While the work is unknown, all members keep their partitions. Work that becomes known
        // counts as changed.
        let (mut leading, out) = lead(2, &[joins("a", 1, &[0, 1])], &None, None).unwrap();
        assert_eq!(given(&out), [(vec![0, 1], false)]);
        assert!(leading.needs_new_assignment(&work(4).unwrap(), None));
        assert!(!leading.needs_new_assignment(&work(2).unwrap(), None));
        // A leader that did not compute the assignment knows only whether the work has changed.
        let mut inherited = LeaderState::inherited(fingerprint(&work(4).unwrap()));
        assert!(!inherited.needs_new_assignment(&work(4).unwrap(), None));
        assert!(inherited.needs_new_assignment(&elsewhere, None));
    }

    #[test]
    fn a_member_with_an_undecodable_subscription_is_still_assigned_partitions() {
        let mut odd = joins("b", -1, &[]);
        odd.metadata = bytes::Bytes::from_static(&[0xff]);
        let (_, out) = lead(1, &[joins("a", -1, &[]), odd], &work(4), None).unwrap();
        assert!(given(&out).iter().all(|(share, _)| share.len() == 2));
        assert!(read(bytes::Bytes::new()).unwrap().partitions.is_empty());
        assert!(read(bytes::Bytes::from_static(&[0, 0, 9])).is_err());
    }
}
