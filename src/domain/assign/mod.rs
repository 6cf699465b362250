//! The partition assignor of the Kafka group that all truemirror processes join. It is a pure
//! function, so every member computes the same assignment. `kafka::membership` handles the group
//! protocol.
//!
//! Mirrored partitions and partitions of the state topic are balanced separately. A partition goes
//! to a member on the same host as its leader. Several members on one host share those partitions
//! evenly. Partitions without such a member go to the members with the fewest partitions, so that
//! totals differ by at most one. Within these rules, the assignment is sticky.
//!
//! Moves are cooperative (KIP-429): a partition that moves has no owner while a member still lists
//! it among its owned partitions when it joins. First its old owner learns of the move, releases
//! the partition and joins again without it. Then the same rules assign it to the new owner. The
//! second computation has the same result as the first, because the choice of partitions that a
//! member keeps depends only on the partition itself.

pub mod offers;
pub mod paths;
pub mod spacing;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use crate::types::{BrokerId, TopicPartition};

/// Stands for the state topic in [`Work`], whatever its configured name.
pub const STATE_TOPIC: &str = crate::state_topic::name::DEFAULT;

/// One partition to assign.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Work {
    /// A mirrored partition at the destination, or a partition of [`STATE_TOPIC`].
    pub partition: TopicPartition,
    /// The destination broker that leads the partition. During an election, pass the last leader to
    /// avoid a move.
    pub leader: Option<BrokerId>,
}

/// One member of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The unique member id.
    pub id: Arc<str>,
    /// The destination broker on its host, if any.
    pub broker_id: Option<BrokerId>,
    /// The generation of its last assignment; -1 if it never had one.
    pub generation: i32,
    /// Its owned partitions: assigned and not released.
    pub owned: Vec<TopicPartition>,
}

/// Sorted partitions by member id. Also has the members without partitions.
pub type Shares = BTreeMap<Arc<str>, Vec<TopicPartition>>;

/// The result of [`assign`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The final assignment, with all partitions.
    pub target: Shares,
    /// The assignment of this generation: the target without partitions that another member still
    /// owns.
    pub now: Shares,
}

/// Whether a partition is mirrored or belongs to the state topic. Each kind is balanced separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PartitionKind {
    Mirror,
    State,
}

/// Who owns a partition, according to [`Member::owned`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NewestOwner {
    Nobody,
    /// The member with this index owns it in this generation, and no member in a later one.
    Member {
        member: usize,
        generation: i32,
    },
    /// Several members list it as owned in this generation, and none in a later one. None of them
    /// counts as the owner.
    Contested(i32),
}

impl NewestOwner {
    /// The owner after one more `member` has listed the partition as owned in `generation`.
    fn with_owner(self, member: usize, generation: i32) -> Self {
        let newest = match self {
            Self::Nobody => return Self::Member { member, generation },
            Self::Member {
                generation: newest, ..
            }
            | Self::Contested(newest) => newest,
        };

        match generation.cmp(&newest) {
            Ordering::Less => self,
            Ordering::Equal => Self::Contested(generation),
            Ordering::Greater => Self::Member { member, generation },
        }
    }
}

/// A partition with its current owner and, once it is assigned, its next owner. Members are indexes
/// into the result of [`sorted_members`].
struct Slot<'a> {
    work: &'a Work,
    ownership: NewestOwner,
    target: Option<usize>,
}

impl<'a> Slot<'a> {
    fn owner(&self) -> Option<usize> {
        match self.ownership {
            NewestOwner::Member { member, .. } => Some(member),
            NewestOwner::Nobody | NewestOwner::Contested(_) => None,
        }
    }

    /// Members keep the partitions with the lowest rank. It is a hash, so that they keep a mixture
    /// of topics. It depends only on the partition, so that the choice stays the same while
    /// partitions move.
    fn rank(&self) -> (u64, &'a TopicPartition) {
        let partition = &self.work.partition;
        let mut hash = Fnv::default();
        hash.add(partition.topic.as_bytes());
        hash.add(&partition.partition.to_be_bytes());
        (hash.0, partition)
    }
}

/// Assigns `work` to `members`. Their order does not matter. Ignores duplicate ids and partitions.
pub fn assign(members: &[Member], work: &[Work]) -> Assignment {
    assign_within(members, work, &BTreeMap::new())
}

/// Like [`assign`], but a partition in `allowed` goes only to the members with these ids.
/// Partitions with the same members are balanced together.
fn assign_within(
    members: &[Member],
    work: &[Work],
    allowed: &BTreeMap<TopicPartition, BTreeSet<Arc<str>>>,
) -> Assignment {
    let members = sorted_members(members);
    let mut work: Vec<&Work> = work.iter().collect();
    work.sort_unstable();
    // Of two entries for a partition, the sort decides which one stays, so all members keep the
    // same.
    work.dedup_by(|a, b| a.partition == b.partition);
    let mut slots = slots_with_owners(&members, work);

    let mut pools: BTreeMap<_, Vec<&mut Slot<'_>>> = BTreeMap::new();
    for slot in &mut slots {
        let allowed_ids = allowed.get(&slot.work.partition);
        pools.entry(allowed_ids).or_default().push(slot);
    }

    for (allowed_ids, slots) in pools {
        let candidates: Vec<_> = members
            .iter()
            .copied()
            .enumerate()
            .filter(|(_, member)| allowed_ids.is_none_or(|ids| ids.contains(&member.id)))
            .collect();
        place(&candidates, slots);
    }

    to_assignment(&members, slots)
}

/// Groups the slots by their target member. A partition that another member still owns has no owner
/// in this generation.
fn to_assignment(members: &[&Member], slots: Vec<Slot<'_>>) -> Assignment {
    let empty_shares = || {
        members
            .iter()
            .map(|member| (Arc::clone(&member.id), Vec::new()))
    };
    let mut target: Vec<(Arc<str>, Vec<_>)> = empty_shares().collect();
    let mut now: Vec<(Arc<str>, Vec<_>)> = empty_shares().collect();

    for slot in slots {
        let Some(member) = slot.target else { continue };
        let is_free = slot.ownership == NewestOwner::Nobody || slot.owner() == Some(member);
        if is_free && let Some((_, share)) = now.get_mut(member) {
            share.push(slot.work.partition.clone());
        }
        if let Some((_, share)) = target.get_mut(member) {
            share.push(slot.work.partition.clone());
        }
    }

    Assignment {
        target: target.into_iter().collect(),
        now: now.into_iter().collect(),
    }
}

/// The assignment that leaves each partition with its owner. Used while the list of partitions is
/// unknown.
pub fn keep(members: &[Member]) -> Assignment {
    let members = sorted_members(members);
    let all_owned: BTreeSet<&TopicPartition> =
        members.iter().flat_map(|member| &member.owned).collect();
    let work: Vec<Work> = all_owned
        .into_iter()
        .map(|partition| Work {
            partition: partition.clone(),
            leader: None,
        })
        .collect();

    let mut now: Shares = members
        .iter()
        .map(|member| (Arc::clone(&member.id), Vec::new()))
        .collect();
    for slot in slots_with_owners(&members, work.iter().collect()) {
        let owner = slot.owner().and_then(|member| members.get(member));
        if let Some(share) = owner.and_then(|member| now.get_mut(&member.id)) {
            share.push(slot.work.partition.clone());
        }
    }

    Assignment {
        target: now.clone(),
        now,
    }
}

/// A fingerprint of `work` with its leaders, independent of the order.
pub fn fingerprint(work: &[Work]) -> u64 {
    let mut work: Vec<&Work> = work.iter().collect();
    work.sort_unstable();

    let mut hash = Fnv::default();
    for piece in work {
        hash.add(piece.partition.topic.as_bytes());
        // Topic names never contain this byte.
        hash.add(&[0]);
        hash.add(&piece.partition.partition.to_be_bytes());
        hash.add(&piece.leader.map_or(-1, |leader| leader.0).to_be_bytes());
    }
    hash.0
}

/// FNV-1a, 64 bits: the same on every machine and in every version.
struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Fnv {
    fn add(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
}

/// The members by id. Of two entries with one id, the entry of the newer generation stays.
fn sorted_members(members: &[Member]) -> Vec<&Member> {
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by(|a, b| {
        let key = |member: &Member| (member.generation, member.broker_id, member.owned.len());
        a.id.cmp(&b.id).then_with(|| key(b).cmp(&key(a)))
    });
    members.dedup_by(|a, b| a.id == b.id);
    members
}

/// A slot for each entry of `work`, in the same order. An owned partition that is not in `work` is
/// ignored, because there is nothing to assign.
fn slots_with_owners<'a>(members: &[&Member], work: Vec<&'a Work>) -> Vec<Slot<'a>> {
    let mut ownerships: HashMap<&TopicPartition, NewestOwner> = HashMap::with_capacity(work.len());
    for (index, member) in members.iter().enumerate() {
        // A member can name a partition twice. This is not a conflict.
        let owned: BTreeSet<&TopicPartition> = member.owned.iter().collect();
        for partition in owned {
            let ownership = ownerships.entry(partition).or_insert(NewestOwner::Nobody);
            *ownership = ownership.with_owner(index, member.generation);
        }
    }

    work.into_iter()
        .map(|work| Slot {
            work,
            ownership: ownerships
                .get(&work.partition)
                .copied()
                .unwrap_or(NewestOwner::Nobody),
            target: None,
        })
        .collect()
}

/// Gives every slot a target among `members`, which come with their indexes.
fn place(members: &[(usize, &Member)], slots: Vec<&mut Slot<'_>>) {
    let mut members_by_broker: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
    for (index, member) in members {
        if let Some(broker) = member.broker_id {
            members_by_broker.entry(broker).or_default().push(*index);
        }
    }

    let mut groups: BTreeMap<(PartitionKind, Option<BrokerId>), Vec<&mut Slot<'_>>> =
        BTreeMap::new();
    for slot in slots {
        let kind = if &*slot.work.partition.topic == STATE_TOPIC {
            PartitionKind::State
        } else {
            PartitionKind::Mirror
        };
        let leader = slot.work.leader;
        let leader_with_members = leader.filter(|leader| members_by_broker.contains_key(leader));
        groups
            .entry((kind, leader_with_members))
            .or_default()
            .push(slot);
    }

    for kind in [PartitionKind::Mirror, PartitionKind::State] {
        // The number of partitions of this kind that each member has because of their leader.
        let mut counts: BTreeMap<usize, usize> =
            members.iter().map(|(member, _)| (*member, 0)).collect();

        // A partition goes to the members on the host of its leader.
        for (broker, neighbours) in &members_by_broker {
            let Some(group) = groups.remove(&(kind, Some(*broker))) else {
                continue;
            };
            let zero_counts = neighbours.iter().map(|member| (*member, 0)).collect();
            for (member, count) in distribute(kind, &zero_counts, group) {
                counts.insert(member, count);
            }
        }

        // Partitions with no member on their leader's host are used to even out the totals.
        if let Some(group) = groups.remove(&(kind, None)) {
            distribute(kind, &counts, group);
        }
    }
}

/// Distributes slots among members that already have `counts_before` other partitions: members with
/// the fewest partitions get slots first. Members keep their own partitions up to their quota. The
/// other slots go round robin, which spreads each topic. Returns the number of slots of each
/// member.
fn distribute(
    kind: PartitionKind,
    counts_before: &BTreeMap<usize, usize>,
    mut group: Vec<&mut Slot<'_>>,
) -> BTreeMap<usize, usize> {
    let mut owned: BTreeMap<usize, usize> = BTreeMap::new();
    for slot in &group {
        if let Some(owner) = slot.owner() {
            *owned.entry(owner).or_default() += 1;
        }
    }

    let quotas = quotas(kind, counts_before, &owned, group.len());
    let mut room = quotas.clone();

    // Each member keeps its own partitions, as far as its quota goes.
    group.sort_by_cached_key(|slot| slot.rank());
    for slot in &mut group {
        let Some(owner) = slot.owner() else { continue };
        if let Some(left) = room.get_mut(&owner).filter(|left| **left > 0) {
            *left -= 1;
            slot.target = Some(owner);
        }
    }

    // The other partitions go round robin to the members that have room.
    let mut moving: Vec<_> = group
        .into_iter()
        .filter(|slot| slot.target.is_none())
        .collect();
    moving.sort_unstable_by(|a, b| a.work.cmp(b.work));
    let mut receivers: VecDeque<(usize, usize)> =
        room.into_iter().filter(|(_, left)| *left > 0).collect();

    for slot in moving {
        let Some((member, left)) = receivers.pop_front() else {
            break;
        };
        slot.target = Some(member);
        if left > 1 {
            receivers.push_back((member, left - 1));
        }
    }

    quotas
}

/// Returns the number of slots for each member. All members reach the same total, as far as
/// `slot_count` allows. Leftover slots go first to members that already own more than their share,
/// because each such slot saves a move. The same members are chosen again after they have released
/// their other surplus partitions.
fn quotas(
    kind: PartitionKind,
    counts_before: &BTreeMap<usize, usize>,
    owned: &BTreeMap<usize, usize>,
    slot_count: usize,
) -> BTreeMap<usize, usize> {
    let mut by_load: Vec<(usize, usize)> = counts_before
        .iter()
        .map(|(member, load)| (*load, *member))
        .collect();
    by_load.sort_unstable();

    // The members with the lowest load get slots, as long as `slot_count` suffices to raise all of
    // them to the load of the next member.
    let mut receiver_count = 0;
    let mut total = slot_count;
    for (load, _) in &by_load {
        if load * receiver_count > total {
            break;
        }
        receiver_count += 1;
        total += load;
    }

    let mut quotas: BTreeMap<usize, usize> =
        counts_before.keys().map(|member| (*member, 0)).collect();
    if receiver_count == 0 {
        return quotas;
    }

    let level = total / receiver_count;
    let remainder = total % receiver_count;
    let mut even_quotas: Vec<(usize, usize)> = by_load
        .into_iter()
        .take(receiver_count)
        .map(|(load, member)| (member, level.saturating_sub(load)))
        .collect();
    even_quotas.sort_unstable_by_key(|(member, quota)| {
        let saves_a_move = owned.get(member).is_some_and(|owned| owned > quota);
        // Mirrored and state partitions break ties from opposite ends of the member list, so that
        // their leftover slots do not go to the same members.
        let position = match kind {
            PartitionKind::Mirror => *member,
            PartitionKind::State => usize::MAX - member,
        };
        (!saves_a_move, position)
    });

    for (rank, (member, quota)) in even_quotas.into_iter().enumerate() {
        quotas.insert(member, quota + usize::from(rank < remainder));
    }
    quotas
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use proptest::prelude::*;

    use super::*;

    fn member(id: usize, broker: Option<i32>, generation: i32, owned: &[TopicPartition]) -> Member {
        Member {
            id: format!("m{id:02}").into(),
            broker_id: broker.map(BrokerId),
            generation,
            owned: owned.to_vec(),
        }
    }

    fn piece(topic: &str, partition: i32, leader: Option<i32>) -> Work {
        Work {
            partition: TopicPartition::new(topic, partition),
            leader: leader.map(BrokerId),
        }
    }

    /// The members after they have received `shares`.
    fn holding(members: &[Member], shares: &Shares, generation: i32) -> Vec<Member> {
        let holds = |m: &Member| Member {
            generation,
            owned: shares.get(&m.id).cloned().unwrap_or_default(),
            ..m.clone()
        };
        members.iter().map(holds).collect()
    }

    fn owner_of(shares: &Shares) -> BTreeMap<TopicPartition, Arc<str>> {
        let mut owners = BTreeMap::new();
        for (id, share) in shares {
            for tp in share {
                let before = owners.insert(tp.clone(), Arc::clone(id));
                assert_eq!(before, None, "{tp} has two owners");
            }
        }
        owners
    }

    /// The number of partitions that a member loses to another.
    fn moves(members: &[Member], target: &Shares) -> usize {
        let lost = |m: &Member| {
            let now = &target[&m.id];
            m.owned.iter().filter(|tp| !now.contains(tp)).count()
        };
        members.iter().map(lost).sum()
    }

    fn is_state(tp: &TopicPartition) -> bool {
        &*tp.topic == STATE_TOPIC
    }

    /// The rules that `target` breaks. It must be complete, prefer members on the host of a
    /// partition's leader, and be balanced.
    fn faults(members: &[Member], work: &[Work], target: &Shares) -> Vec<String> {
        let owners = owner_of(target);
        let wanted: BTreeSet<_> = work.iter().map(|w| &w.partition).collect();
        let mut faults = Vec::new();
        let mut error = |right: bool, message: &str| {
            if !right {
                faults.push(format!("{message}: {target:?}"));
            }
        };
        if members.is_empty() {
            error(owners.is_empty(), "nobody has something");
            return faults;
        }
        error(owners.keys().eq(wanted), "incomplete");
        let broker_of: BTreeMap<_, _> = members.iter().map(|m| (&m.id, m.broker_id)).collect();
        let near: BTreeMap<_, _> = work
            .iter()
            .filter(|w| {
                members
                    .iter()
                    .any(|m| m.broker_id.is_some() && m.broker_id == w.leader)
            })
            .map(|w| (&w.partition, w.leader))
            .collect();
        for (tp, id) in &owners {
            let leader = near.get(tp);
            error(
                leader.is_none_or(|leader| *leader == broker_of[id]),
                "far from its leader",
            );
        }
        for state in [false, true] {
            let counts: Vec<_> = members
                .iter()
                .map(|m| {
                    let all = target[&m.id].iter().filter(|tp| is_state(tp) == state);
                    let beside = all.clone().filter(|tp| near.contains_key(tp)).count();
                    (m.broker_id, beside, all.count())
                })
                .collect();
            for (broker, near, all) in &counts {
                for (other_broker, other_near, other_all) in &counts {
                    let neighbours = broker.is_some() && broker == other_broker;
                    error(!neighbours || *near <= other_near + 1, "neighbours uneven");
                    error(near == all || *all <= other_all + 1, "uneven");
                }
            }
        }
        faults
    }

    fn check(members: &[Member], work: &[Work], target: &Shares) {
        let faults = faults(members, work, target);
        assert!(faults.is_empty(), "{members:#?} {work:#?} {faults:#?}");
    }

    fn brokers() -> impl Strategy<Value = Option<i32>> {
        prop_oneof![Just(None), (1..5).prop_map(Some)]
    }

    fn topics(partitions: Range<i32>) -> impl Strategy<Value = Vec<Work>> {
        let leader = || prop_oneof![Just(None), (1..6).prop_map(Some)];
        let topic = move |name: &'static str| {
            prop::collection::vec(leader(), usize::try_from(partitions.end - 1).unwrap()).prop_map(
                move |leaders| {
                    let numbered = (0..).zip(leaders);
                    let pieces = numbered.map(|(number, leader)| piece(name, number, leader));
                    pieces.collect::<Vec<_>>()
                },
            )
        };
        (topic("a"), topic("b"), topic(STATE_TOPIC)).prop_map(|(a, b, s)| [a, b, s].concat())
    }

    prop_compose! {
        /// Members with all kinds of owned partitions: valid ones, deleted ones and, with `rivals`,
        /// outdated and contested ones.
        fn groups(rivals: bool)(
            work in topics(0..12),
            brokers in prop::collection::vec((brokers(), 0..3), 0..6),
            ownerships in prop::collection::vec((0..8_usize, 0..8_usize), 40),
        ) -> (Vec<Member>, Vec<Work>) {
            let gone = [piece("gone", 0, None), piece("gone", 1, None)];
            let ownable = work.iter().chain(&gone).zip(&ownerships);
            let members = brokers.iter().enumerate().map(|(place, (broker, generation))| {
                let owned: Vec<_> = ownable
                    .clone()
                    .filter(|(_, (first, second))| *first == place || (rivals && *second == place))
                    .map(|(work, _)| work.partition.clone())
                    .collect();
                member(place, *broker, *generation, &owned)
            });
            (members.collect(), work)
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn every_assignment_is_complete_local_balanced_and_waits_for_previous_owners(
            (members, work) in groups(true)
        ) {
            let found = assign(&members, &work);
            check(&members, &work, &found.target);
            let mut turned = members.clone();
            turned.reverse();
            let mut shuffled = work.clone();
            shuffled.reverse();
            prop_assert_eq!(&assign(&turned, &shuffled), &found);
            for (tp, id) in owner_of(&found.now) {
                prop_assert!(found.target[&id].contains(&tp));
                let owners: Vec<_> = members.iter().filter(|m| m.owned.contains(&tp)).collect();
                let newest = owners.iter().map(|m| m.generation).max();
                let newest: Vec<_> = owners.iter().filter(|m| Some(m.generation) == newest).collect();
                prop_assert!(newest.is_empty() || (newest.len() == 1 && newest[0].id == id));
            }
            prop_assert_eq!(fingerprint(&work), fingerprint(&shuffled));
        }

        #[test]
        fn a_released_partition_reaches_its_new_owner_and_no_other_moves(
            (members, work) in groups(false), slow in 0..6_usize
        ) {
            let first = assign(&members, &work);
            // One member has not released the partitions that it lost; the others have.
            let mut later = holding(&members, &first.now, 9);
            if let (Some(old), Some(new)) = (members.get(slow), later.get_mut(slow)) {
                let wanted: BTreeSet<_> = work.iter().map(|w| &w.partition).collect();
                let kept = old.owned.iter().filter(|tp| wanted.contains(tp)
                    && !first.now.values().flatten().any(|given| given == *tp));
                new.owned.extend(kept.cloned().collect::<Vec<_>>());
            }
            let second = assign(&later, &work);
            let third = assign(&holding(&members, &second.now, 10), &work);
            for (id, share) in &first.now {
                prop_assert!(share.iter().all(|tp| second.now[id].contains(tp)));
            }
            for (id, share) in &second.now {
                prop_assert!(share.iter().all(|tp| third.now[id].contains(tp)));
            }
            prop_assert_eq!(&third.now, &third.target);
            let fourth = assign(&holding(&members, &third.now, 11), &work);
            prop_assert_eq!(&fourth, &third);
        }

        #[test]
        fn a_new_member_takes_its_share_and_a_leaving_member_moves_no_other_partition(
            partitions in 0..60_i32, count in 1..7_usize
        ) {
            let work: Vec<_> = (0..partitions).map(|number| piece("t", number, None)).collect();
            let members: Vec<_> = (0..count).map(|id| member(id, None, -1, &[])).collect();
            let settled = holding(&members, &assign(&members, &work).target, 1);
            let mut more = settled.clone();
            more.push(member(99, None, -1, &[]));
            let joined = assign(&more, &work).target;
            prop_assert_eq!(moves(&more, &joined), joined["m99"].len());
            prop_assert_eq!(joined["m99"].len(), work.len() / (count + 1));
            let settled = holding(&more, &joined, 2);
            for gone in 0..settled.len() {
                let mut fewer = settled.clone();
                fewer.remove(gone);
                prop_assert_eq!(moves(&fewer, &assign(&fewer, &work).target), 0);
            }
        }

        #[test]
        fn no_other_valid_assignment_moves_fewer_partitions(
            leaders in prop::collection::vec(prop_oneof![Just(None), (1..4).prop_map(Some)], 0..6),
            brokers in prop::collection::vec(prop_oneof![Just(None), (1..4).prop_map(Some)], 1..4),
            owners in prop::collection::vec(0..4_usize, 6),
        ) {
            let work: Vec<_> = (0..).zip(leaders).map(|(n, leader)| piece("t", n, leader)).collect();
            // The test uses at most one member per broker host. Among several, the leftover
            // partition is assigned regardless of their other partitions, which may cause an extra
            // move.
            let mut seen = BTreeSet::new();
            let alone = |broker: &&Option<i32>| broker.is_none() || seen.insert(**broker);
            let members: Vec<_> = brokers.iter().filter(alone).enumerate().map(|(place, broker)| {
                let owned = work.iter().zip(&owners).filter(|(_, owner)| **owner == place);
                let owned: Vec<_> = owned.map(|(work, _)| work.partition.clone()).collect();
                member(place, *broker, 1, &owned)
            }).collect();
            let target = assign(&members, &work).target;
            let ours = moves(&members, &target);
            let ways = members.len().pow(u32::try_from(work.len()).unwrap());
            for way in 0..ways {
                let mut shares: Shares = members.iter().map(|m| (Arc::clone(&m.id), vec![])).collect();
                let mut left = way;
                for piece in &work {
                    let id = &members[left % members.len()].id;
                    shares.get_mut(id).unwrap().push(piece.partition.clone());
                    left /= members.len();
                }
                let fewer = moves(&members, &shares) < ours;
                let allowed = fewer && faults(&members, &work, &shares).is_empty();
                prop_assert!(!allowed, "{shares:?} moves less than {target:?}");
            }
        }
    }

    /// A truemirror process: what the group knows about it, and its own state.
    #[derive(Debug)]
    struct Sidecar {
        member: Member,
        /// Reassigned, but not released yet.
        revoking: BTreeSet<TopicPartition>,
        /// Connected to the group: takes part in rebalances, and may make decisions.
        present: bool,
    }

    #[test]
    fn no_partition_has_two_owners_when_members_join_leave_stall_or_release_late() {
        for seed in 1..400_u64 {
            let mut bits = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mut below = |sides: usize| {
                bits ^= bits << 13;
                bits ^= bits >> 7;
                bits ^= bits << 17;
                usize::try_from(bits >> 33).unwrap() % sides
            };
            let topics = ["a", "b", STATE_TOPIC].into_iter().cycle();
            let mut work: Vec<_> = topics.zip(0..24).map(|(t, n)| piece(t, n, None)).collect();
            let mut group: Vec<Sidecar> = Vec::new();
            let mut started = 0;
            for round in 1..60 {
                for _ in 0..=below(3) {
                    match below(7) {
                        0 if group.len() < 6 => {
                            let broker = [None, Some(1), Some(2), Some(3)][below(4)];
                            started += 1;
                            group.push(Sidecar {
                                member: member(started, broker, -1, &[]),
                                revoking: BTreeSet::new(),
                                present: true,
                            });
                        }
                        1 if !group.is_empty() => drop(group.remove(below(group.len()))),
                        2 => {
                            let at = below(work.len());
                            work[at].leader =
                                [None, Some(1), Some(2), Some(3)][below(4)].map(BrokerId);
                        }
                        3 if !group.is_empty() => {
                            let at = below(group.len());
                            group[at].present = !group[at].present;
                        }
                        _ if !group.is_empty() => {
                            let at = below(group.len());
                            let all = below(2) == 0;
                            let mut keep = below(3);
                            group[at].revoking.retain(|_| {
                                keep += 1;
                                !all && keep % 3 != 0
                            });
                        }
                        _ => {}
                    }
                }
                let present = group.iter_mut().filter(|s| s.present);
                let mut present: Vec<_> = present.collect();
                let joined: Vec<Member> = present
                    .iter()
                    .map(|s| {
                        let mut joining = s.member.clone();
                        joining.owned.extend(s.revoking.iter().cloned());
                        joining
                    })
                    .collect();
                let found = assign(&joined, &work);
                check(&joined, &work, &found.target);
                for (sidecar, before) in present.iter_mut().zip(joined) {
                    let now = found.now[&before.id].clone();
                    let stale = before.generation < round - 1;
                    let lost = before.owned.into_iter().filter(|tp| !now.contains(tp));
                    sidecar.revoking = lost.collect();
                    if stale {
                        // The member was disconnected. Another member may own these partitions now.
                        // That is safe, because a disconnected member does not act on its
                        // partitions.
                        sidecar.revoking.clear();
                    }
                    sidecar.member.owned = now;
                    sidecar.member.generation = round;
                }
                let mut active = BTreeSet::new();
                for sidecar in &present {
                    for tp in sidecar.member.owned.iter().chain(&sidecar.revoking) {
                        assert!(active.insert(tp.clone()), "seed {seed} round {round}: {tp}");
                    }
                }
            }
        }
    }

    #[test]
    fn the_newest_generation_owns_a_partition_and_a_tie_leaves_it_unassigned() {
        let work = [piece("t", 0, None), piece("t", 1, None)];
        let both: Vec<_> = work.iter().map(|w| w.partition.clone()).collect();
        let cases = [
            // (generation and owned partitions of m00, of m01) -> who gets 0 and 1 now
            ((5, &both[..1]), (3, &both[..1]), ["m00", "m01"]),
            ((3, &both[..1]), (5, &both[..1]), ["m01", "m00"]),
            ((5, &both[..1]), (5, &both[..1]), ["", "m01"]),
            ((5, &both[..]), (-1, &[][..]), ["m00", ""]),
            ((5, &both[..1]), (5, &both[1..]), ["m00", "m01"]),
        ];
        for (first, second, now) in cases {
            let members = [
                member(0, None, first.0, first.1),
                member(1, None, second.0, second.1),
            ];
            let owners = owner_of(&assign(&members, &work).now);
            let found = both.iter().map(|tp| owners.get(tp).map_or("", |id| id));
            let found: Vec<&str> = found.collect();
            // If one member owns both, their rank decides which one it releases.
            let mut found_sorted = found.clone();
            let mut wanted = now.to_vec();
            if first.1.len() == 2 {
                found_sorted.sort_unstable();
                wanted.sort_unstable();
            }
            assert_eq!(found_sorted, wanted, "{first:?} {second:?}");
        }
    }

    #[test]
    fn members_keep_their_partitions_while_the_partition_list_is_unknown() {
        let tps: Vec<_> = (0..4).map(|n| TopicPartition::new("t", n)).collect();
        let members = [
            member(0, None, 2, &tps[..3]),
            member(1, None, 2, &tps[2..]),
            member(2, None, -1, &[]),
        ];
        let kept = keep(&members);
        assert_eq!(kept.now["m00"], tps[..2]);
        assert_eq!(kept.now["m01"], tps[3..]);
        assert!(kept.now["m02"].is_empty());
        assert_eq!(kept.now, kept.target);
    }

    #[test]
    fn fifty_thousand_partitions_are_shared_evenly() {
        let work: Vec<_> = (0..50_000)
            .map(|n| piece(&format!("topic-{}", n % 500), n / 500, Some(n * 7 % 12)))
            .collect();
        let mut members: Vec<_> = (0..12)
            .zip(0..)
            .map(|(id, broker)| member(id, (broker % 2 == 0).then_some(broker), -1, &[]))
            .collect();

        let first = assign(&members, &work);

        members = holding(&members, &first.target, 1);
        members.pop();

        let second = assign(&members, &work);

        check_sizes(&first.target, 50_000);
        check_sizes(&second.target, 50_000);
        assert_eq!(moves(&members[..2], &second.target), 0);
    }

    fn check_sizes(target: &Shares, all: usize) {
        let sizes: Vec<_> = target.values().map(Vec::len).collect();
        assert_eq!(sizes.iter().sum::<usize>(), all);
        let least = sizes.iter().min().unwrap();
        let most = sizes.iter().max().unwrap();
        assert!(most - least <= 1, "{sizes:?}");
    }
}
