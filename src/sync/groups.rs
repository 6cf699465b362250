//! Syncs committed offsets of consumer groups: reads them at the source and commits them at the destination, so that a consumer that
//! moves there continues where it was. Must not touch record data. Must not decide which offset to commit: `domain::groups` does.
//!
//! One loop for each mirror runs on the mirror's coordinator. A round asks both clusters for the committed offsets of the source's
//! groups, fifty groups in a request. If they differ, the source's offset is cut to the range of the destination's log and committed from
//! outside the group. A group with members refuses such a commit. Every round asks the destination again: brokers forget offsets, and
//! people delete groups.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, info};

use crate::config::NameFilter;
use crate::domain::error_chain::chain;
use crate::domain::forecast::repeated;
use crate::domain::state::{DesiredState, PartitionState};
use crate::domain::status::JobName;
use crate::domain::types::{BrokerId, TopicPartition};
use crate::kafka::cluster::{Lane, Side};
use crate::kafka::group_offsets::{
    BrokerGroups, GroupCallError, Logs, commit_offsets, coordinators, logs, read_groups,
    read_offsets_at,
};
use crate::kafka::read_error::may_pass;
use crate::kafka::share_offsets::alter_share_offsets;
use crate::sync::committed::{Copies, Here, Offsets, OurOffsets};
use crate::sync::context::MirrorContext;
use crate::sync::jobs::RoundError;
use crate::sync::rights::grant;
use crate::sync::source_topics::unchanged;
use crate::wire::error_code::ErrorCode;

/// Commits in flight at the same time. A broker answers a commit only after its replication.
const COMMITS_AT_ONCE: usize = 32;

/// A topic that is being stopped waits this long for its last round at most.
const LAST_ROUND: Duration = Duration::from_secs(5);

/// A topic that is being stopped, and the sender that reports the end of its last round.
type Wanted = (Arc<str>, oneshot::Sender<()>);

/// Asks for a last round of a topic that is being stopped.
#[derive(Clone, Debug)]
pub struct LastRound(mpsc::Sender<Wanted>);

impl LastRound {
    /// Makes the sender of requests, and the receiver for the loop that syncs groups.
    pub fn channel() -> (Self, mpsc::Receiver<Wanted>) {
        let (sender, receiver) = mpsc::channel(16);
        (Self(sender), receiver)
    }

    /// Asks for a last round of this topic. Returns when the round is over, or after a few seconds.
    pub async fn of(&self, topic: &Arc<str>) {
        let (done, wait) = oneshot::channel();
        let asked = async {
            if self.0.send((Arc::clone(topic), done)).await.is_ok() {
                // If the loop has ended, no round will come.
                wait.await.ok();
            }
        };
        timeout(LAST_ROUND, asked).await.ok();
    }
}

/// Syncs the groups that fit `filter` every `interval` until the mirror stops.
pub async fn run(
    context: MirrorContext,
    filter: NameFilter,
    interval: Duration,
    mut wanted: mpsc::Receiver<Wanted>,
) {
    let stop = context.stop.clone();
    let mut job = Job {
        context,
        filter,
        ours: OurOffsets::default(),
        shares: BTreeSet::new(),
        said_others: false,
    };
    let mut next = Instant::now();
    loop {
        let round = async {
            sleep_until(next).await;
            job.round(&Scope::All).await;
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel the current round. The next one does what is left.
            Some(first) = wanted.recv() => {
                let mut waiting = waiting(first, &mut wanted);
                let topics = waiting.iter().map(|(topic, _)| Arc::clone(topic)).collect();
                let scope = Scope::Stopped(topics);
                tokio::select! {
                    biased;
                    // Nobody waits any more: other clients may write to the topics now, and may commit their own offsets.
                    _ = join_all(waiting.iter_mut().map(|(_, done)| done.closed())) => {}
                    () = job.round(&scope) => {}
                }
                for (_, done) in waiting {
                    // The waiter may be gone.
                    done.send(()).ok();
                }
            }
            () = round => next = Instant::now() + interval,
        }
    }
}

/// All requests for a last round that wait now. One round serves all of them.
fn waiting(first: Wanted, wanted: &mut mpsc::Receiver<Wanted>) -> Vec<Wanted> {
    let more = std::iter::from_fn(|| wanted.try_recv().ok());
    let all = std::iter::once(first).chain(more);
    all.filter(|(_, done)| !done.is_closed()).collect()
}

/// The partitions that a round syncs.
enum Scope {
    /// All partitions that are mirrored.
    All,
    /// The stopped partitions of these topics, before other clients may write to the topics.
    Stopped(BTreeSet<Arc<str>>),
}

/// The number of offsets that a group would read again if the source died now.
fn repeats(source: &Offsets, here: &Offsets, logs: &Logs) -> i64 {
    let counts = source.iter().filter_map(|(name, committed)| {
        let (known, log) = (here.get(name)?, logs.get(name)?);
        Some(repeated(committed.offset, known.offset, *log.end()))
    });
    counts.fold(0, i64::saturating_add)
}

/// What one round has found and done.
#[derive(Debug, Default)]
struct Tally {
    groups: usize,
    others: usize,
    committed: u64,
    /// `active` counts groups with members at the destination, `unstable` groups with a transactional commit in progress at the source.
    active: u64,
    unstable: u64,
    /// Offsets that are higher at the destination because another client committed them.
    ahead: u64,
    /// Offsets that groups have read since the last round.
    repeats: i64,
    failed: u64,
    /// The first failure as a message, and whether it passes by itself.
    trouble: Option<(String, bool)>,
}

impl Tally {
    /// Counts a broker's error about one group.
    fn of_group(&mut self, side: Side, group: &str, what: &str, code: ErrorCode) {
        let operation = match side {
            Side::Source => "Describe",
            Side::Destination => "Read",
        };
        let remedy = match code {
            ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                format!("; {}", grant(side, operation, &format!("--group {group}")))
            }
            _ => String::new(),
        };
        self.failed(what, code, &remedy);
    }

    fn failed(&mut self, what: &str, code: ErrorCode, remedy: &str) {
        self.failed += 1;
        let (words, passes) = (format!("{what}: {code}{remedy}"), passes(code));
        // A failure that does not pass by itself is more important.
        if self
            .trouble
            .as_ref()
            .is_none_or(|(_, known)| *known && !passes)
        {
            self.trouble = Some((words, passes));
        }
    }

    /// Counts a call without a result. The cluster's contact reports an unreachable broker, once for all jobs.
    fn unreached(&mut self, what: &str, error: &GroupCallError) {
        if let GroupCallError::Refused { api, code } = error {
            return self.failed(&format!("{what}: {api}"), *code, "");
        }
        self.unanswered(what, error);
    }

    fn unanswered(&mut self, what: &str, error: &(dyn Error + 'static)) {
        self.failed += 1;
        debug!(what, error = %chain(error), "group offsets wait for the next round");
    }
}

/// True for an error that passes soon: a coordinator moves, or still loads its state.
fn passes(code: ErrorCode) -> bool {
    let of_coordinator = matches!(
        code,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR
    );
    of_coordinator || may_pass(code)
}

struct Job {
    context: MirrorContext,
    filter: NameFilter,
    ours: OurOffsets,
    /// The source's share groups, as the last round found them.
    shares: BTreeSet<Arc<str>>,
    said_others: bool,
}

impl Job {
    async fn round(&mut self, scope: &Scope) {
        if !self.context.states.coordinates(&self.context.mirror) {
            self.ours.clear();
            self.context.jobs.rest(JobName::Groups);
            self.context.jobs.show_repeats(None);
            return;
        }
        let copies = self.copies(scope);
        // The source's contact reports an unreachable source.
        if copies.is_empty() || !self.context.source_contact.view().reachable {
            return;
        }
        let begun = Instant::now();
        let mut tally = Tally::default();
        let found = self.read_source(&copies, &mut tally).await;
        let here = self.read_destination(&found, &mut tally).await;
        let mut pending = self.ours.differing(&found, &here, &copies);
        if matches!(scope, Scope::All) {
            let all_answered = tally.failed == 0 && tally.unstable == 0;
            self.ours.forget(&copies, &found, all_answered);
        }
        if !pending.is_empty() {
            self.retain_mirrored(&mut pending, &mut tally).await;
        }
        if !pending.is_empty() {
            self.commit(scope, &copies, pending, &here, &mut tally)
                .await;
        }
        if matches!(scope, Scope::All) && tally.failed == 0 {
            self.context.jobs.show_repeats(Some(tally.repeats));
        }
        self.report(&tally, begun);
    }

    fn copies(&self, scope: &Scope) -> Copies {
        let model = self.context.states.model();
        let mirror = &self.context.mirror;
        let topics = model.topics(mirror);
        let is_meant = |name: &TopicPartition, state: PartitionState| match scope {
            Scope::All => {
                let topic = topics.get(&name.topic);
                let flows = matches!(
                    state,
                    PartitionState::Mirroring | PartitionState::EpochFencing
                );
                flows && topic.is_none_or(|topic| topic.desired == DesiredState::Mirroring)
            }
            Scope::Stopped(topics) => {
                topics.contains(&name.topic) && state == PartitionState::Stopped
            }
        };
        let all = model.partitions_of(mirror).into_iter();
        all.filter(|(key, value)| is_meant(&key.partition, value.state))
            .map(|(key, _)| {
                let topic = topics.get(&key.partition.topic);
                let topic_id = topic.map(|topic| topic.destination_topic_id);
                (key.partition, topic_id.unwrap_or_default())
            })
            .collect()
    }

    /// The offsets that the source's groups have committed for these partitions.
    async fn read_source(
        &mut self,
        copies: &Copies,
        tally: &mut Tally,
    ) -> BTreeMap<Arc<str>, Offsets> {
        let brokers: Vec<BrokerId> = self
            .context
            .source
            .leaders()
            .brokers
            .keys()
            .copied()
            .collect();
        let reads = brokers.iter().map(|broker| self.read_broker(*broker));
        let answers = join_all(reads).await;
        self.shares.clear();
        let mut found: BTreeMap<Arc<str>, Offsets> = BTreeMap::new();
        for (broker, answer) in brokers.iter().zip(answers) {
            let answer = match answer {
                Ok(answer) => answer,
                Err(error) => {
                    tally.unreached(&format!("groups of source broker {}", broker.0), &error);
                    continue;
                }
            };
            tally.others += answer.others;
            self.shares.extend(answer.shares);
            for (group, offsets) in answer.offsets {
                match offsets {
                    Ok(mut offsets) => {
                        offsets.retain(|name, _| copies.contains_key(name));
                        // Skip a group that reads none of these topics.
                        if !offsets.is_empty() {
                            found.insert(group, offsets);
                        }
                    }
                    Err(ErrorCode::UNSTABLE_OFFSET_COMMIT) => tally.unstable += 1,
                    Err(code) => {
                        let what = format!("group {group} at the source");
                        tally.of_group(Side::Source, &group, &what, code);
                    }
                }
            }
        }
        tally.groups = found.len();
        found
    }

    async fn read_broker(&self, broker: BrokerId) -> Result<BrokerGroups, GroupCallError> {
        let connection = self.context.source.broker(broker, Lane::Groups).await?;
        let wanted = |group: &str| self.filter.matches(group);
        read_groups(&connection, wanted, self.context.request_timeout).await
    }

    /// Drops offsets of a topic that was replaced: at either cluster, another topic may have its name by now. Drops all offsets if a
    /// cluster does not answer.
    async fn retain_mirrored(&self, pending: &mut BTreeMap<Arc<str>, Offsets>, tally: &mut Tally) {
        let known = self.context.states.model().topics(&self.context.mirror);
        let names = pending.values().flat_map(BTreeMap::keys);
        let asked = names.map(|name| {
            let topic = known.get(&name.topic);
            let ids = topic.map(|topic| (topic.source_topic_id, topic.destination_topic_id));
            (Arc::clone(&name.topic), ids.unwrap_or_default())
        });
        let same = unchanged(
            &self.context.source,
            &self.context.destination,
            &asked.collect(),
        )
        .await;
        let same = same.unwrap_or_else(|error| {
            tally.unanswered("topics of both clusters", &error);
            BTreeSet::new()
        });
        pending.retain(|_, offsets| {
            offsets.retain(|name, _| same.contains(&name.topic));
            !offsets.is_empty()
        });
    }

    /// Committed offsets of these groups at the destination. A group whose coordinator does not answer is left out: it waits for
    /// the next round.
    async fn read_destination(
        &self,
        found: &BTreeMap<Arc<str>, Offsets>,
        tally: &mut Tally,
    ) -> BTreeMap<Arc<str>, Here> {
        let mut here = BTreeMap::new();
        if found.is_empty() {
            return here;
        }
        let groups: Vec<Arc<str>> = found.keys().cloned().collect();
        let limit = self.context.request_timeout;
        let places = match coordinators(&self.context.destination, &groups, limit).await {
            Ok(places) => places,
            Err(error) => {
                tally.unreached("coordinators of groups", &error);
                return here;
            }
        };
        let mut by_broker: BTreeMap<BrokerId, Vec<Arc<str>>> = BTreeMap::new();
        for (group, place) in places {
            match place {
                Ok(broker) => by_broker.entry(broker).or_default().push(group),
                Err(code) => {
                    let what = format!("coordinator of group {group} at the destination");
                    tally.of_group(Side::Destination, &group, &what, code);
                }
            }
        }
        let is_share = |group: &Arc<str>| self.shares.contains(group);
        let reads = by_broker.iter().map(|(broker, groups)| {
            read_offsets_at(&self.context.destination, *broker, groups, is_share, limit)
        });
        for (broker, answer) in by_broker.keys().zip(join_all(reads).await) {
            let answer = match answer {
                Ok(answer) => answer,
                Err(error) => {
                    let what = format!("groups of destination broker {broker}");
                    tally.unreached(&what, &error);
                    continue;
                }
            };
            for (group, offsets) in answer {
                match offsets {
                    Ok(offsets) => {
                        let coordinator = *broker;
                        here.insert(
                            group,
                            Here {
                                coordinator,
                                offsets,
                            },
                        );
                    }
                    Err(code) => {
                        let what = format!("group {group} at the destination");
                        tally.of_group(Side::Destination, &group, &what, code);
                    }
                }
            }
        }
        here
    }

    async fn commit(
        &mut self,
        scope: &Scope,
        copies: &Copies,
        pending: BTreeMap<Arc<str>, Offsets>,
        here: &BTreeMap<Arc<str>, Here>,
        tally: &mut Tally,
    ) {
        let names: BTreeSet<&TopicPartition> = pending.values().flat_map(BTreeMap::keys).collect();
        let limit = self.context.request_timeout;
        let (logs, silent) =
            logs(&self.context.destination, names.into_iter().cloned(), limit).await;
        for (leader, error) in silent {
            let what = format!("ends of logs at destination broker {}", leader.0);
            tally.unreached(&what, &error);
        }
        let mut commits = Vec::new();
        for (group, offsets) in pending {
            let Some(here) = here.get(&group) else {
                continue;
            };
            let (wanted, ahead) = self
                .ours
                .wanted(&group, &offsets, &here.offsets, &logs, copies);
            tally.ahead += ahead;
            tally.repeats = tally
                .repeats
                .saturating_add(repeats(&offsets, &here.offsets, &logs));
            if !wanted.is_empty() {
                commits.push((here.coordinator, group, wanted));
            }
        }
        // Topics may have been stopped or paused meanwhile: commit nothing for them.
        let still = self.copies(scope);
        let job = &*self;
        let outcomes: Vec<_> = stream::iter(commits)
            .map(|(broker, group, mut wanted)| {
                wanted.retain(|name, _| still.get(name) == copies.get(name));
                async move {
                    let outcome = job.commit_group(broker, &group, &wanted).await;
                    (group, wanted, outcome)
                }
            })
            .buffer_unordered(COMMITS_AT_ONCE)
            .collect()
            .await;
        for (group, wanted, outcome) in outcomes {
            match outcome {
                Ok(answers) => self.committed(&group, copies, &wanted, answers, tally),
                Err(error) => tally.unreached(&format!("commit for group {group}"), &error),
            }
        }
    }

    async fn commit_group(
        &self,
        broker: BrokerId,
        group: &Arc<str>,
        wanted: &Offsets,
    ) -> Result<Vec<(TopicPartition, ErrorCode)>, GroupCallError> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let connection = self
            .context
            .destination
            .broker(broker, Lane::Groups)
            .await?;
        let limit = self.context.request_timeout;
        if self.shares.contains(group) {
            return Ok(alter_share_offsets(&connection, group, wanted, limit).await?);
        }
        Ok(commit_offsets(&connection, group, wanted, limit).await?)
    }

    fn committed(
        &mut self,
        group: &Arc<str>,
        copies: &Copies,
        wanted: &Offsets,
        answers: Vec<(TopicPartition, ErrorCode)>,
        tally: &mut Tally,
    ) {
        let mut is_active = false;
        for (name, code) in answers {
            match code {
                ErrorCode::NONE => {
                    tally.committed += 1;
                    if let (Some(to), Some(topic_id)) = (wanted.get(&name), copies.get(&name)) {
                        self.ours.taken(group, name, to.offset, *topic_id);
                    }
                }
                // The group has members, and their own commits count.
                ErrorCode::UNKNOWN_MEMBER_ID
                | ErrorCode::NON_EMPTY_GROUP
                | ErrorCode::ILLEGAL_GENERATION
                | ErrorCode::REBALANCE_IN_PROGRESS => is_active = true,
                code => {
                    let what = format!("commit for group {group}, {name}");
                    tally.of_group(Side::Destination, group, &what, code);
                }
            }
        }
        tally.active += u64::from(is_active);
    }

    fn report(&mut self, tally: &Tally, begun: Instant) {
        let mirror = &self.context.mirror;
        debug!(
            %mirror, groups = tally.groups, committed = tally.committed, active = tally.active, ahead = tally.ahead,
            unstable = tally.unstable, failed = tally.failed, took = ?begun.elapsed(), "group offsets synced"
        );
        if tally.others > 0 && !self.said_others {
            self.said_others = true;
            info!(
                %mirror, groups = tally.others,
                "truemirror does not copy the offsets of groups that are neither consumer groups nor share groups"
            );
        }
        let metrics = &self.context.metrics;
        let of_mirror: [&str; 1] = [mirror];
        metrics
            .groups
            .with_label_values(&of_mirror)
            .set(i64::try_from(tally.groups).unwrap_or(i64::MAX));
        metrics
            .group_offsets_committed
            .with_label_values(&of_mirror)
            .inc_by(tally.committed);
        for (reason, count) in [
            ("active", tally.active),
            ("unstable", tally.unstable),
            ("ahead", tally.ahead),
        ] {
            metrics
                .group_offsets_skipped
                .with_label_values(&[mirror, reason])
                .inc_by(count);
        }
        let outcome = match &tally.trouble {
            Some((trouble, true)) => Err(RoundError::Passing(trouble.clone())),
            Some((trouble, false)) => Err(RoundError::Failed(trouble.clone())),
            None if tally.failed > 0 => Err(RoundError::Unreached("groups or logs".to_owned())),
            None => Ok(()),
        };
        self.context.jobs.ended(JobName::Groups, begun, outcome);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_waits_for_a_last_round_is_served_together_and_who_gave_up_is_not() {
        let (sender, mut wanted) = mpsc::channel(16);
        let mut waits = Vec::new();
        for topic in ["a", "b", "c", "d"] {
            let (done, wait) = oneshot::channel();
            sender.try_send((topic.into(), done)).unwrap();
            waits.push(wait);
        }
        waits.swap_remove(1);
        let first = wanted.try_recv().unwrap();
        let served = waiting(first, &mut wanted);
        let served: Vec<&str> = served.iter().map(|(topic, _)| &**topic).collect();
        assert_eq!(served, ["a", "c", "d"]);
        assert!(wanted.try_recv().is_err());
    }
}
