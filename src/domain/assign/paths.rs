//! Moves work away from a truemirror process that has worse network connectivity than the other
//! members of its Kafka group. A *path* is its connection to a broker or to another member's
//! listener port. A *duty* is either running a mirror, or being a coordinator. The caller probes
//! the paths.
//!
//! Each member reports its broken paths in the `Offer` with which it joins the group. It withdraws
//! from a duty only if another member has had better paths for a while. So no work moves if a
//! cluster is unreachable for all members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::offers::{Duty, Offer, Offers, Paths, Target};

/// This many consecutive probes with the same result change the state of a path.
const PROBES: u8 = 3;
/// A member returns to a duty after this time without a broken path. The time doubles with each
/// withdrawal within `MEMORY` of the last.
const FIRST_COOLDOWN: Duration = Duration::from_secs(30);
const MAX_COOLDOWN: Duration = Duration::from_secs(960);
const MEMORY: Duration = Duration::from_secs(3_600);

/// Returns pairs of member ids in which the first runs `mirror` and cannot reach the second, which
/// may coordinate it. Such a broken path can block the end of mirroring in a switch or failover.
pub fn blocked_listeners<'g>(
    group: &'g Offers,
    mirror: &'g str,
) -> impl Iterator<Item = (&'g Arc<str>, &'g Arc<str>)> {
    let owners = group
        .iter()
        .filter(move |(_, offer)| offer.mirrors.contains_key(mirror));
    owners.flat_map(|(id, offer)| {
        unreached_coordinators(group, offer, mirror).map(move |other| (id, other))
    })
}

/// Returns one of the members that run `mirror`, if member `id` can reach none of them. Member `id`
/// then cannot forward an operator's command to them, and no work will move to fix that.
pub fn unreached_owner<'g>(group: &'g Offers, id: &str, mirror: &str) -> Option<&'g Arc<str>> {
    let own = group.get(id)?;
    let mut owners = group
        .iter()
        .filter(|(_, offer)| offer.mirrors.contains_key(mirror))
        .map(|(owner, _)| owner);
    let is_unreached = |owner| {
        own.broken()
            .any(|target| *target == Target::Listener(Arc::clone(owner)))
    };

    let first_owner = owners.clone().next()?;
    owners.all(is_unreached).then_some(first_owner)
}

/// The members that can coordinate `mirror`, and whose listeners the member with `offer` cannot
/// reach.
fn unreached_coordinators<'g>(
    group: &'g Offers,
    offer: &'g Offer,
    mirror: &'g str,
) -> impl Iterator<Item = &'g Arc<str>> {
    let has_mirror = move |other: &Offer| {
        other.state_topic == offer.state_topic && other.mirrors.contains_key(mirror)
    };
    let takes_states =
        |other: &Offer| other.state_topic == offer.state_topic && other.takes(&Duty::States);

    // If all members with the mirror have withdrawn from coordinating, one of them is still
    // assigned the mirror's state partition. They then all count as possible coordinators.
    let is_forced = !group
        .values()
        .any(|other| has_mirror(other) && takes_states(other));
    let coordinates = move |other: &Offer| takes_states(other) || (is_forced && has_mirror(other));

    offer.broken().filter_map(move |target| match target {
        Target::Listener(id) if group.get(id).is_some_and(coordinates) => Some(id),
        _ => None,
    })
}

/// The number of broken paths that affect a member in a duty, by severity. The member with the
/// lower handicap is the better one.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Handicap<'g> {
    grave: usize,
    medium: usize,
    slight: usize,
    /// Breaks the tie between members that cannot reach each other, so that only one withdraws.
    id_if_unreachable: Option<&'g Arc<str>>,
}

impl<'g> Handicap<'g> {
    fn of(group: &Offers, id: &'g Arc<str>, offer: &Offer, duty: &Duty) -> Self {
        let count_broken =
            |fits: &dyn Fn(&Target) -> bool| offer.broken().filter(|target| fits(target)).count();
        let destination_brokers =
            count_broken(&|target| matches!(target, Target::DestinationBroker(_)));

        match duty {
            Duty::States => {
                let listener = Target::Listener(Arc::clone(id));
                let cut_off = group
                    .values()
                    .filter(|other| other.broken().any(|target| *target == listener));
                let cut_off_with_mirrors = cut_off
                    .clone()
                    .filter(|other| !other.mirrors.is_empty())
                    .count();
                let cut_off_members = cut_off.count();
                Self {
                    grave: destination_brokers,
                    medium: cut_off_with_mirrors,
                    slight: cut_off_members,
                    id_if_unreachable: (cut_off_members > 0).then_some(id),
                }
            }
            Duty::Mirror(mirror) => {
                let whole_source = count_broken(
                    &|target| matches!(target, Target::Source(name) if name == mirror),
                );
                let source_brokers = count_broken(
                    &|target| matches!(target, Target::SourceBroker(name, _) if name == mirror),
                );
                // A member that cannot reach the coordinating members can still copy records. It
                // only cannot end the mirroring in a switch or failover, so this weighs least.
                let coordinators = unreached_coordinators(group, offer, mirror).count();
                Self {
                    grave: whole_source,
                    medium: destination_brokers + source_brokers,
                    slight: coordinators,
                    id_if_unreachable: (coordinators > 0).then_some(id),
                }
            }
        }
    }
}

#[derive(Debug, Default)]
struct DutyTimes {
    /// Since when the member has had a reason to withdraw from the duty, or to return to it.
    since: Option<Duration>,
    last_withdrawal: Option<Withdrawal>,
}

#[derive(Clone, Copy, Debug)]
struct Withdrawal {
    at: Duration,
    /// The time without a broken path after which the member returns to the duty.
    rest: Duration,
}

impl DutyTimes {
    fn rest(&self) -> Duration {
        self.last_withdrawal
            .map_or(FIRST_COOLDOWN, |last| last.rest)
    }

    /// True once the member has had a reason to withdraw or return for the whole `delay`. A `delay`
    /// of `None` means that it has no such reason now.
    fn is_change_due(&mut self, delay: Option<Duration>, now: Duration) -> bool {
        let Some(delay) = delay else {
            self.since = None;
            return false;
        };

        let since = *self.since.get_or_insert(now);
        let is_due = now.saturating_sub(since) >= delay;
        if is_due {
            self.since = None;
        }
        is_due
    }

    fn note_withdrawal(&mut self, now: Duration) {
        let recent = self
            .last_withdrawal
            .filter(|last| now.saturating_sub(last.at) < MEMORY);
        let rest = recent.map_or(FIRST_COOLDOWN, |last| (last.rest * 2).min(MAX_COOLDOWN));
        self.last_withdrawal = Some(Withdrawal { at: now, rest });
    }
}

/// Maintains the connectivity report of one member.
#[derive(Debug, Default)]
pub struct PathWatch {
    paths: Paths,
    /// For each target, the number of consecutive probes that contradict the reported state.
    streaks: BTreeMap<Target, u8>,
    times: BTreeMap<Duty, DutyTimes>,
}

impl PathWatch {
    /// Continues from the report of an earlier process.
    pub fn new(paths: Paths) -> Self {
        Self {
            paths,
            ..Self::default()
        }
    }

    pub fn paths(&self) -> &Paths {
        &self.paths
    }

    /// Records one probe result for each current path: true if the probe failed.
    pub fn probed(&mut self, failed: BTreeMap<Target, bool>) {
        let broken = &mut self.paths.broken;
        let earlier_streaks = std::mem::take(&mut self.streaks);
        // A target without a probe no longer exists, so its path does not matter.
        broken.retain(|target| failed.contains_key(target));

        for (target, has_failed) in failed {
            if has_failed == broken.contains(&target) {
                continue;
            }

            let streak = earlier_streaks.get(&target).map_or(1, |streak| streak + 1);
            if streak < PROBES {
                self.streaks.insert(target, streak);
            } else if has_failed {
                broken.insert(target);
            } else {
                broken.remove(&target);
            }
        }
    }

    /// Withdraws from duties and returns to them, based on the reports of all members.
    pub fn decide(
        &mut self,
        id: &Arc<str>,
        duties: &BTreeSet<Duty>,
        group: &Offers,
        now: Duration,
    ) {
        self.paths.withdrawn.retain(|duty| duties.contains(duty));
        let Some(offer) = group.get(id) else { return };

        for duty in duties {
            let others = group.iter().filter(|(other, theirs)| {
                *other != id && theirs.state_topic == offer.state_topic && theirs.takes(duty)
            });
            let own = Handicap::of(group, id, offer, duty);
            let best_other = others
                .map(|(other, theirs)| Handicap::of(group, other, theirs, duty))
                .min();

            let times = self.times.entry(duty.clone()).or_default();
            let is_withdrawn = self.paths.withdrawn.contains(duty);
            // The delay gives all members time to report a fault that they share. State partitions
            // move sooner than mirrors: once a reachable member coordinates, the others may no
            // longer need to withdraw from their mirrors.
            let settling_time = Duration::from_secs(if *duty == Duty::States { 8 } else { 16 });
            let delay = match best_other {
                None => is_withdrawn.then_some(Duration::ZERO),
                Some(best) if !is_withdrawn => (best < own).then_some(settling_time),
                Some(best) if own < best => Some(settling_time),
                Some(_) => (own == Handicap::default()).then(|| times.rest()),
            };
            if !times.is_change_due(delay, now) {
                continue;
            }

            if is_withdrawn {
                self.paths.withdrawn.remove(duty);
            } else {
                times.note_withdrawal(now);
                self.paths.withdrawn.insert(duty.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::BrokerId;

    /// Runs three members for an hour. Returns their last withdrawals, and the number of changed
    /// offers.
    fn run(is_cut: impl Fn(u64, &str, &Target) -> bool) -> (Vec<String>, usize) {
        let mut watches = ["1", "2", "3"].map(|id| (Arc::<str>::from(id), PathWatch::default()));
        let mut group = Offers::new();
        let mut moves = 0;
        for second in 0..3_600 {
            let Some((id, watch)) = watches.get_mut(usize::try_from(second % 4).unwrap()) else {
                continue;
            };
            let listeners = ["1", "2", "3"]
                .into_iter()
                .filter(|other| **id != **other)
                .map(|other| Target::Listener(other.into()));
            let targets = listeners.chain([
                Target::Source("m".into()),
                Target::DestinationBroker(BrokerId(1)),
            ]);
            let before = watch.paths.withdrawn.clone();
            watch.probed(
                targets
                    .map(|target| (target.clone(), is_cut(second, id, &target)))
                    .collect(),
            );
            watch.decide(
                id,
                &[Duty::States, Duty::Mirror("m".into())].into(),
                &group,
                Duration::from_secs(second),
            );
            moves += before.symmetric_difference(&watch.paths.withdrawn).count();
            group.insert(
                Arc::clone(id),
                Offer::new("s", 1, ["m"].into_iter()).with(watch.paths.clone()),
            );
        }
        assert_eq!(blocked_listeners(&group, "m").next(), None);
        let words =
            |(id, watch): &(Arc<str>, PathWatch)| {
                Vec::from_iter(
                    watch.paths.withdrawn.iter().map(|duty| {
                        format!("{id}{}", if *duty == Duty::States { "s" } else { "m" })
                    }),
                )
            };
        (watches.iter().flat_map(words).collect(), moves)
    }

    fn is_source(target: &Target) -> bool {
        matches!(target, Target::Source(_))
    }

    #[test]
    fn a_source_outage_that_affects_all_members_moves_no_work() {
        assert_eq!(
            run(|second, _, target| is_source(target) && (101..902).contains(&second)),
            (vec![], 0)
        );
        let (withdrawn, moves) =
            run(|second, id, target| is_source(target) && (id == "2" || second > 500));
        assert_eq!((withdrawn.join(" "), moves), ("2m".to_owned(), 1));
    }

    #[test]
    fn work_moves_to_the_members_with_working_connections() {
        assert_eq!(
            run(|_, _, target| *target == Target::Listener("3".into())),
            (vec!["3s".to_owned()], 1)
        );
        assert_eq!(
            run(|_, id, target| id == "1" && matches!(target, Target::DestinationBroker(_))).0,
            ["1s", "1m"]
        );
        assert_eq!(
            run(|_, _, target| matches!(target, Target::Listener(_))).0,
            ["2s", "2m", "3s", "3m"]
        );
    }

    #[test]
    fn a_flapping_link_causes_few_reassignments() {
        let (_, moves) =
            run(|second, id, target| id == "1" && is_source(target) && second / 50 % 2 == 0);
        assert_eq!(moves, 3);
    }

    #[test]
    fn one_member_keeps_the_mirror_if_the_only_reachable_member_lacks_the_source() {
        let (withdrawn, _) = run(|_, id, target| match target {
            Target::Source(_) => id == "1",
            Target::Listener(other) => id != "1" && &**other != "1",
            _ => false,
        });
        let left: Vec<_> = withdrawn.iter().filter(|one| one.ends_with('m')).collect();
        assert_eq!(left, ["1m", "3m"], "{withdrawn:?}");
    }

    #[test]
    fn a_member_that_can_reach_none_of_the_members_running_a_mirror_names_one_of_them() {
        let offer = |paths| Offer::new("s", 1, ["m"].into_iter()).with(paths);
        for (has_left, unreached, wanted) in [
            (true, "2", Some("2")),
            (true, "3", None),
            (false, "2", None),
        ] {
            let own = Paths {
                broken: [Target::Listener(unreached.into())].into(),
                withdrawn: has_left
                    .then(|| Duty::Mirror("m".into()))
                    .into_iter()
                    .collect(),
            };
            let group = Offers::from([
                ("1".into(), offer(own)),
                ("2".into(), offer(Paths::default())),
            ]);
            assert_eq!(unreached_owner(&group, "1", "m").map(|id| &**id), wanted);
        }
    }
}
