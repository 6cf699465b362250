//! The network paths of the members, and the work that a member leaves to others because of them.
//! Must not probe a path.
//!
//! Each member reports its broken paths with its offer. It withdraws from a duty only if another
//! member has had better paths for a while. So a cluster that is dead for all members moves no
//! work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::offers::{Duty, Offer, Offers, Paths, Target};

/// So many equal probes in a row change the state of a path.
const PROBES: u8 = 3;
/// A member returns to a duty after this time without a broken path. The time doubles with each
/// withdrawal within `MEMORY` of the last.
const FIRST_REST: Duration = Duration::from_secs(30);
const LONGEST_REST: Duration = Duration::from_secs(960);
const MEMORY: Duration = Duration::from_secs(3_600);

/// The broken paths to listeners on which a stop of the mirror depends: the ids of both members.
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

/// True if each member reports this path as broken.
pub fn is_broken_for_all(group: &Offers, target: &Target) -> bool {
    !group.is_empty()
        && group
            .values()
            .all(|offer| offer.broken().any(|one| one == target))
}

/// A member with the mirror, if the member `id` reaches no such member. It cannot forward a command
/// then, and no work will move.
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
    owners.clone().next().filter(|_| owners.all(is_unreached))
}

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
    // A member with the mirror gets the state partition of the mirror, even if each has withdrawn.
    let is_forced = !group
        .values()
        .any(|other| has_mirror(other) && takes_states(other));
    let coordinates = move |other: &Offer| takes_states(other) || (is_forced && has_mirror(other));
    offer.broken().filter_map(move |target| match target {
        Target::Listener(id) if group.get(id).is_some_and(coordinates) => Some(id),
        _ => None,
    })
}

/// The broken paths that hinder a duty, the worst kind first. Members that cannot reach each other
/// are ordered by their ids.
type Handicap<'g> = (usize, usize, usize, Option<&'g Arc<str>>);

fn handicap<'g>(
    group: &'g Offers,
    (id, offer): (&'g Arc<str>, &'g Offer),
    duty: &'g Duty,
) -> Handicap<'g> {
    let count =
        |fits: &dyn Fn(&Target) -> bool| offer.broken().filter(|target| fits(target)).count();
    let brokers = count(&|target| matches!(target, Target::DestinationBroker(_)));
    match duty {
        Duty::States => {
            let listener = Target::Listener(Arc::clone(id));
            let callers = group
                .values()
                .filter(|other| other.broken().any(|target| *target == listener));
            let working = callers
                .clone()
                .filter(|other| !other.mirrors.is_empty())
                .count();
            let all = callers.count();
            (brokers, working, all, (all > 0).then_some(id))
        }
        // Without its coordinators a member can still copy, but it cannot stop.
        Duty::Mirror(mirror) => (
            count(&|target| matches!(target, Target::Source(name) if name == mirror)),
            brokers
                + count(
                    &|target| matches!(target, Target::SourceBroker(name, _) if name == mirror),
                ),
            unreached_coordinators(group, offer, mirror).count(),
            unreached_coordinators(group, offer, mirror)
                .next()
                .map(|_| id),
        ),
    }
}

#[derive(Debug, Default)]
struct DutyTimes {
    /// Since when the member should change its offer.
    since: Option<Duration>,
    /// The last withdrawal, and its rest.
    last: Option<(Duration, Duration)>,
}

/// Makes the report of one member.
#[derive(Debug, Default)]
pub struct PathWatch {
    paths: Paths,
    /// The probes in a row that contradict the report.
    streaks: BTreeMap<Target, u8>,
    times: BTreeMap<Duty, DutyTimes>,
}

impl PathWatch {
    /// Goes on with the report of an earlier process.
    pub fn new(paths: Paths) -> Self {
        Self {
            paths,
            ..Self::default()
        }
    }

    pub fn paths(&self) -> &Paths {
        &self.paths
    }

    /// Takes a probe of each path that exists now: true if it has failed.
    pub fn probed(&mut self, failed: BTreeMap<Target, bool>) {
        let broken = &mut self.paths.broken;
        let before = std::mem::take(&mut self.streaks);
        broken.retain(|target| failed.contains_key(target));
        for (target, has_failed) in failed {
            match before.get(&target).map_or(1, |streak| streak + 1) {
                _ if has_failed == broken.contains(&target) => {}
                streak @ ..PROBES => drop(self.streaks.insert(target, streak)),
                _ if has_failed => drop(broken.insert(target)),
                _ => drop(broken.remove(&target)),
            }
        }
    }

    /// Withdraws from duties and returns to them, by the reports that the group has. Members of
    /// older versions report nothing, so they do not count as better.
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
                *other != id
                    && theirs.paths.is_some()
                    && theirs.state_topic == offer.state_topic
                    && theirs.takes(duty)
            });
            let own = handicap(group, (id, offer), duty);
            let best = others.map(|other| handicap(group, other, duty)).min();
            let times = self.times.entry(duty.clone()).or_default();
            let is_withdrawn = self.paths.withdrawn.contains(duty);
            // Longer than members need to report the same fault. State partitions move first,
            // because that repairs the paths to them.
            let patience = Duration::from_secs(if *duty == Duty::States { 8 } else { 16 });
            let wait = match best {
                None => is_withdrawn.then_some(Duration::ZERO),
                Some(best) if !is_withdrawn => (best < own).then_some(patience),
                Some(best) if own < best => Some(patience),
                Some(_) => (own == Handicap::default())
                    .then(|| times.last.map_or(FIRST_REST, |(_, rest)| rest)),
            };
            times.since = wait.map(|_| times.since.unwrap_or(now));
            if times
                .since
                .take_if(|since| Some(now.saturating_sub(*since)) >= wait)
                .is_some()
                && !self.paths.withdrawn.remove(duty)
            {
                let recent = times
                    .last
                    .filter(|(at, _)| now.saturating_sub(*at) < MEMORY);
                times.last = Some((
                    now,
                    recent.map_or(FIRST_REST, |(_, rest)| (rest * 2).min(LONGEST_REST)),
                ));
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
    fn a_source_that_dies_and_returns_moves_nothing() {
        assert_eq!(
            run(|second, _, target| is_source(target) && (101..902).contains(&second)),
            (vec![], 0)
        );
        let (withdrawn, moves) =
            run(|second, id, target| is_source(target) && (id == "2" || second > 500));
        assert_eq!((withdrawn.join(" "), moves), ("2m".to_owned(), 1));
    }

    #[test]
    fn work_goes_to_the_members_that_can_do_it() {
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
    fn a_link_that_comes_and_goes_causes_few_moves() {
        let (_, moves) =
            run(|second, id, target| id == "1" && is_source(target) && second / 50 % 2 == 0);
        assert_eq!(moves, 3);
    }

    #[test]
    fn a_mirror_stays_with_one_member_if_only_a_member_without_its_source_is_reached_by_all() {
        let (withdrawn, _) = run(|_, id, target| match target {
            Target::Source(_) => id == "1",
            Target::Listener(other) => id != "1" && &**other != "1",
            _ => false,
        });
        let left: Vec<_> = withdrawn.iter().filter(|one| one.ends_with('m')).collect();
        assert_eq!(left, ["1m", "3m"], "{withdrawn:?}");
    }

    #[test]
    fn a_member_that_reaches_no_owner_names_an_owner() {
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
