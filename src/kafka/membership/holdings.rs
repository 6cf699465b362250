//! Tracks which partitions this process owns in the Kafka group of truemirror processes, and which
//! ones it must *release* after a rebalance, by ending its work on them. The group member keeps
//! this in `OwnedPartitions`. The tasks that do the mirroring watch it as a `Membership` through a
//! `GroupHandle`, and use the same handle to report that they have released a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use truemirror_domain::assign::STATE_TOPIC;
use truemirror_domain::assign::offers::{Offer, Offers, Paths};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_wire::consumer_protocol::MemberData;

use super::Lease;
use crate::network::connect::Address;

/// The identity of one member, as it announced it when it last joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The ID of the process, which is its `group.instance.id`. Each process needs a unique ID.
    pub sidecar_id: Arc<str>,
    /// The destination broker that it runs alongside, if any.
    pub broker_id: Option<BrokerId>,
    /// Where the other sidecars reach it.
    pub advertised: Address,
    /// The version of its software.
    pub version: Arc<str>,
    /// The fingerprint of its configuration.
    pub config_fingerprint: u64,
}

impl Identity {
    pub(super) fn to_data(&self) -> MemberData {
        MemberData {
            sidecar_id: Arc::clone(&self.sidecar_id),
            broker_id: self.broker_id.unwrap_or(BrokerId(-1)),
            host: Arc::clone(&self.advertised.host),
            port: i32::from(self.advertised.port),
            version: Arc::clone(&self.version),
            config_fingerprint: self.config_fingerprint.cast_signed(),
            ..MemberData::default()
        }
    }

    pub(super) fn from_data(data: MemberData) -> Self {
        Self {
            sidecar_id: data.sidecar_id,
            broker_id: Some(data.broker_id).filter(|id| id.0 >= 0),
            advertised: Address {
                host: data.host,
                port: u16::try_from(data.port).unwrap_or_default(),
            },
            version: data.version,
            config_fingerprint: data.config_fingerprint.cast_unsigned(),
        }
    }
}

/// The partitions that the group assigns to this member.
///
/// The process must *immediately* stop working on a partition that is not in `mirror`, `state` or
/// `revoking`, because another member may already own it. It must complete its work on the
/// partitions in `revoking`, and then report them with [`GroupHandle::given_up`]. No other member
/// starts on them before that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// A version number within this process, which increases with every change.
    pub round: u64,
    /// The group's generation; -1 before the first.
    pub generation: i32,
    /// True if this member computes the assignment.
    pub leads: bool,
    /// The partitions of mirrored topics that this member owns, and therefore copies.
    pub mirror: BTreeSet<TopicPartition>,
    /// The partitions of the state topic that this member owns.
    pub state: BTreeSet<i32>,
    /// Partitions of either kind that are moving to another member and have not been released yet.
    pub revoking: BTreeSet<TopicPartition>,
    /// All members, this one included, in the order of their ids.
    pub members: Vec<Identity>,
    /// How often this member may have missed a generation. Another member may have owned its
    /// partitions meanwhile.
    pub missed_generations: u64,
}

/// The state that the member and its handles share.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    /// The revoking partitions, each with the [`Membership::round`] in which it was revoked.
    revoking: Mutex<BTreeMap<TopicPartition, u64>>,
    /// Wakes the member when partitions were released.
    pub(super) given_up: Notify,
    /// The fingerprint of this process's current configuration.
    config_fingerprint: AtomicU64,
    /// Wakes the member when this fingerprint has changed, so that it tells the others.
    pub(super) reconfigured: Notify,
    /// The mirrors that this process can run, which it offers to the group.
    offer: Mutex<Option<Arc<Offer>>>,
    /// This process's connectivity report: what it cannot reach, and which work it therefore leaves
    /// to other members.
    pub(super) paths: watch::Sender<Paths>,
    /// The offers of all members in the last generation, without their lists of topics.
    pub(super) offers: watch::Sender<Arc<Offers>>,
    /// Wakes the member when the offer has changed.
    pub(super) offered: Notify,
    /// True if the member leaves the group when it stops.
    #[cfg(any(test, feature = "testing"))]
    pub(super) leaves: std::sync::atomic::AtomicBool,
    /// The number of partitions without an owner, as far as this member knows.
    unowned: AtomicUsize,
}

impl Mailbox {
    pub(super) fn offer(&self) -> Option<Arc<Offer>> {
        let offer = self.offer.lock().clone()?;
        let paths = self.paths.borrow().clone();
        Some(Arc::new(Offer::clone(&offer).with(paths)))
    }

    pub(super) fn config_fingerprint(&self) -> u64 {
        self.config_fingerprint.load(Ordering::Acquire)
    }

    pub(super) fn set_config_fingerprint(&self, fingerprint: u64) {
        self.config_fingerprint
            .store(fingerprint, Ordering::Release);
    }

    pub(super) fn set_unowned(&self, partitions: usize) {
        self.unowned.store(partitions, Ordering::Relaxed);
    }
}

/// The handle on a [`GroupMember`](super::GroupMember) for the tasks that do its work. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct GroupHandle {
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) membership: watch::Receiver<Arc<Membership>>,
    pub(super) lease: Lease,
}

impl GroupHandle {
    /// The membership, with a notification for every change.
    pub fn membership(&self) -> watch::Receiver<Arc<Membership>> {
        self.membership.clone()
    }

    /// The lease of this process, which limits how long it may act as the owner of its partitions
    /// after its last successful heartbeat.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The fingerprint of this process's current configuration.
    pub fn config_fingerprint(&self) -> u64 {
        self.mailbox.config_fingerprint()
    }

    /// Sets the fingerprint of a new configuration. The member joins again to tell the others.
    pub fn set_config_fingerprint(&self, fingerprint: u64) {
        self.mailbox.set_config_fingerprint(fingerprint);
        self.mailbox.reconfigured.notify_one();
    }

    /// Sets the mirrors that this process can run. The member rejoins if the group leader needs to
    /// know about the change.
    pub fn set_offer(&self, offer: Offer) {
        let offer = Some(Arc::new(offer));
        let mut known = self.mailbox.offer.lock();
        if *known != offer {
            *known = offer;
            self.mailbox.offered.notify_one();
        }
    }

    /// Sets this process's report on its network connectivity. The member rejoins to tell the
    /// others.
    pub fn set_paths(&self, paths: &Paths) {
        if *self.mailbox.paths.borrow() != *paths {
            self.mailbox.paths.send_replace(paths.clone());
            self.mailbox.offered.notify_one();
        }
    }

    pub fn paths(&self) -> watch::Receiver<Paths> {
        self.mailbox.paths.subscribe()
    }

    /// Returns, for each member, the mirrors that it can run, without their lists of topics.
    pub fn offers(&self) -> Arc<Offers> {
        Arc::clone(&self.mailbox.offers.borrow())
    }

    /// The number of partitions that have no owner in the last assignment, if this member leads the
    /// group: partitions that move between members, and new ones. Zero if another member leads, or
    /// if the assignment is from before a restart of this one.
    pub fn unowned_partitions(&self) -> usize {
        self.mailbox.unowned.load(Ordering::Relaxed)
    }

    /// True while this process may act as the owner of a partition: it owns the partition or has
    /// not released it yet, and the lease has not ended. For a partition of the state topic, `tp`
    /// has the name [`STATE_TOPIC`].
    pub fn may_decide(&self, tp: &TopicPartition) -> bool {
        // The lease is checked first. After a missed generation it becomes valid again only once
        // the new membership is published, so the membership that is read next cannot be outdated.
        if !self.lease.may_decide() {
            return false;
        }

        let membership = self.membership.borrow();
        let is_held = if &*tp.topic == STATE_TOPIC {
            membership.state.contains(&tp.partition)
        } else {
            membership.mirror.contains(tp)
        };
        is_held || membership.revoking.contains(tp)
    }

    /// Reports that this process has released `partitions`, which were revoking in the membership
    /// of this `round`. Ignores partitions that were assigned and revoked again since then.
    pub fn given_up<'a>(
        &self,
        round: u64,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) {
        let mut revoking = self.mailbox.revoking.lock();
        for tp in partitions {
            if revoking.get(tp).is_some_and(|since| *since <= round) {
                revoking.remove(tp);
            }
        }

        drop(revoking);
        self.mailbox.given_up.notify_one();
    }
}

#[cfg(any(test, feature = "testing"))]
impl GroupHandle {
    /// Makes the member leave the group when it stops. It releases its partitions and sends
    /// LeaveGroup, so that the others need not wait for its session to expire. Without this call,
    /// it keeps its static membership for a restart.
    pub fn leave_on_stop(&self) {
        self.mailbox.leaves.store(true, Ordering::Release);
    }

    /// A handle without a group. The test publishes the membership through the sender. The lease
    /// lasts for two thirds of `session_timeout` from now on.
    pub fn alone(session_timeout: std::time::Duration) -> (watch::Sender<Arc<Membership>>, Self) {
        let (published, membership) = watch::channel(Arc::default());
        let lease = Lease::new(session_timeout);
        lease.open(super::lease::boot_time());
        let handle = Self {
            mailbox: Arc::default(),
            membership,
            lease,
        };
        (published, handle)
    }

    /// Ends the lease as if the session had expired, or starts a new one if `is_there`.
    pub fn set_contact(&self, is_there: bool) {
        if is_there {
            self.lease.open(super::lease::boot_time());
        } else {
            self.lease.close();
        }
    }

    /// Marks the partition as revoking since this round.
    pub fn revoke(&self, partition: &TopicPartition, round: u64) {
        self.mailbox
            .revoking
            .lock()
            .insert(partition.clone(), round);
    }

    /// True until the partition is released.
    pub fn is_revoking(&self, partition: &TopicPartition) -> bool {
        self.mailbox.revoking.lock().contains_key(partition)
    }
}

/// Whether the member has seen every generation since its last assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Continuity {
    Unbroken,
    /// The member may have missed a generation, in which another member owned its partitions.
    Broken,
}

/// The partitions that the member owns. Only the member changes them.
#[derive(Debug)]
pub(super) struct OwnedPartitions {
    mailbox: Arc<Mailbox>,
    published: watch::Sender<Arc<Membership>>,
    held: BTreeSet<TopicPartition>,
    round: u64,
    missed_generations: u64,
}

impl OwnedPartitions {
    pub(super) fn new() -> (Self, Arc<Mailbox>, watch::Receiver<Arc<Membership>>) {
        let mailbox = Arc::<Mailbox>::default();
        let (published, membership) = watch::channel(Arc::default());
        let holdings = Self {
            mailbox: Arc::clone(&mailbox),
            published,
            held: BTreeSet::new(),
            round: 0,
            missed_generations: 0,
        };
        (holdings, mailbox, membership)
    }

    /// The partitions that no other member may get yet: those that are owned, and those that are
    /// revoked but not yet released.
    pub(super) fn owned_partitions(&self) -> BTreeSet<TopicPartition> {
        let revoking = self.mailbox.revoking.lock();
        self.held.iter().chain(revoking.keys()).cloned().collect()
    }

    /// The number of owned partitions.
    pub(super) fn held_count(&self) -> usize {
        self.held.len()
    }

    pub(super) fn is_giving_up(&self) -> bool {
        !self.mailbox.revoking.lock().is_empty()
    }

    /// Applies a new assignment. Owned partitions that it does not contain become revoking. If the
    /// member may have missed a generation, they are dropped immediately instead, because another
    /// member may have owned them.
    pub(super) fn assign(&mut self, assigned: BTreeSet<TopicPartition>, continuity: Continuity) {
        self.round += 1;
        let mut revoking = self.mailbox.revoking.lock();
        if continuity == Continuity::Unbroken {
            for lost in std::mem::take(&mut self.held) {
                revoking.entry(lost).or_insert(self.round);
            }
            revoking.retain(|tp, _| !assigned.contains(tp));
        } else {
            revoking.clear();
            self.missed_generations += 1;
        }

        drop(revoking);
        self.held = assigned;
    }

    /// Treats all revoking partitions as released, and returns them.
    pub(super) fn release_all_revoking(&mut self) -> Vec<TopicPartition> {
        std::mem::take(&mut *self.mailbox.revoking.lock())
            .into_keys()
            .collect()
    }

    /// Publishes the owned partitions. `change` sets the rest of the membership.
    pub(super) fn publish(&mut self, change: impl FnOnce(&mut Membership)) {
        self.round += 1;
        let mut next = Membership::clone(&self.published.borrow());
        change(&mut next);
        next.round = self.round;
        next.missed_generations = self.missed_generations;

        let (state, mirror): (Vec<_>, Vec<_>) = self
            .held
            .iter()
            .cloned()
            .partition(|tp| &*tp.topic == STATE_TOPIC);
        next.state = state.into_iter().map(|tp| tp.partition).collect();
        next.mirror = mirror.into_iter().collect();
        next.revoking = self.mailbox.revoking.lock().keys().cloned().collect();

        self.published.send_replace(Arc::new(next));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tps(numbers: &[i32]) -> BTreeSet<TopicPartition> {
        let tp = |n: &i32| TopicPartition::new("t", *n);
        numbers.iter().map(tp).collect()
    }

    fn handle() -> (OwnedPartitions, GroupHandle) {
        let (holdings, mailbox, membership) = OwnedPartitions::new();
        let lease = Lease::new(std::time::Duration::from_secs(9));
        let handle = GroupHandle {
            mailbox,
            membership,
            lease,
        };
        (holdings, handle)
    }

    #[test]
    fn a_member_reports_a_revoked_partition_as_owned_until_its_work_on_it_has_ended() {
        let (mut holdings, handle) = handle();
        holdings.assign(tps(&[1, 2, 3]), Continuity::Unbroken);
        holdings.publish(|m| m.generation = 1);
        holdings.assign(tps(&[1]), Continuity::Unbroken);
        holdings.publish(|m| m.generation = 2);
        let first = Arc::clone(&handle.membership().borrow());
        assert_eq!(
            (&first.mirror, &first.revoking),
            (&tps(&[1]), &tps(&[2, 3]))
        );
        assert_eq!(holdings.owned_partitions(), tps(&[1, 2, 3]));
        handle.given_up(first.round, &tps(&[2]));
        assert!(holdings.is_giving_up());
        assert_eq!(holdings.owned_partitions(), tps(&[1, 3]));
        // Partition 3 comes back and is revoked again. The report about the first revocation does
        // not count for the second.
        holdings.assign(tps(&[1, 3]), Continuity::Unbroken);
        assert!(!holdings.is_giving_up());
        holdings.assign(tps(&[1]), Continuity::Unbroken);
        handle.given_up(first.round, &tps(&[3]));
        assert_eq!(holdings.owned_partitions(), tps(&[1, 3]));
        holdings.publish(|_| {});
        let second = Arc::clone(&handle.membership().borrow());
        handle.given_up(second.round, &tps(&[3]));
        assert_eq!(holdings.owned_partitions(), tps(&[1]));
    }

    #[test]
    fn after_a_missed_generation_unassigned_partitions_are_dropped_immediately() {
        let (mut holdings, handle) = handle();
        holdings.assign(tps(&[1, 2]), Continuity::Unbroken);
        holdings.assign(tps(&[2]), Continuity::Unbroken);
        holdings.publish(|_| {});
        assert_eq!(handle.membership().borrow().missed_generations, 0);
        holdings.assign(tps(&[3]), Continuity::Broken);
        holdings.publish(|_| {});
        let now = Arc::clone(&handle.membership().borrow());
        assert_eq!(
            now.missed_generations, 1,
            "what is ours still is to be looked at anew"
        );
        assert_eq!((&now.mirror, now.revoking.len()), (&tps(&[3]), 0));
        assert_eq!(holdings.owned_partitions(), tps(&[3]));
    }

    #[test]
    fn state_topic_and_mirrored_partitions_are_listed_separately_and_can_be_revoked_by_force() {
        let (mut holdings, handle) = handle();
        let mut mixed = tps(&[1]);
        mixed.insert(TopicPartition::new(STATE_TOPIC, 7));
        holdings.assign(mixed.clone(), Continuity::Unbroken);
        holdings.publish(|m| m.leads = true);
        let now = Arc::clone(&handle.membership().borrow());
        assert_eq!(
            (&now.mirror, &now.state),
            (&tps(&[1]), &BTreeSet::from([7]))
        );
        holdings.assign(BTreeSet::new(), Continuity::Unbroken);
        assert_eq!(
            holdings
                .release_all_revoking()
                .into_iter()
                .collect::<BTreeSet<_>>(),
            mixed
        );
        assert!(!holdings.is_giving_up() && holdings.owned_partitions().is_empty());
    }

    #[test]
    fn an_identity_round_trips_through_the_member_data() {
        for broker_id in [None, Some(BrokerId(0)), Some(BrokerId(7))] {
            let identity = Identity {
                sidecar_id: "s".into(),
                broker_id,
                advertised: "[::1]:9100".parse().unwrap(),
                version: "1".into(),
                config_fingerprint: u64::MAX - 3,
            };
            assert_eq!(Identity::from_data(identity.to_data()), identity);
        }
    }
}
