//! Keeps an up-to-date list of the work that the truemirror processes share: every mirrored
//! partition and every partition of the state topic, each with its leader. The processes form a
//! Kafka group, whose leader distributes this work with `domain::assign`.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::select_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use truemirror_domain::assign::offers::{Duty, Offer, OfferedTopic, Paths};
use truemirror_domain::assign::{STATE_TOPIC, Work};
use truemirror_domain::topics::desired::{TopicGate, TopicSet};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::membership::{GroupHandle, Wanted};

use super::{ReadModel, StateTopic};

/// Bounds on the pause between a change and the next update of the list, since new topics and
/// leader elections come in bursts. Within these bounds, the pause is ten times as long as the last
/// update took.
const SHORTEST_BURST: Duration = Duration::from_millis(10);
const LONGEST_BURST: Duration = Duration::from_millis(300);

/// The topics of one mirror, and the destination as that mirror sees it.
#[derive(Debug)]
pub struct MirrorWork {
    /// The mirror's name.
    pub name: Arc<str>,
    /// Its topics.
    pub topics: watch::Receiver<Arc<TopicSet>>,
    /// The leaders of their partitions.
    pub destination: Cluster,
}

/// The task that keeps the list of work up to date.
#[derive(Debug)]
pub struct Sharing {
    /// All mirrors. Wakes when mirrors are added or removed.
    pub mirrors: watch::Receiver<Arc<[MirrorWork]>>,
    /// The connections to the destination that are used for the state topic.
    pub cluster: Cluster,
    /// The state topic.
    pub topic: StateTopic,
    /// Tells whether the state topic exists yet.
    pub model: ReadModel,
    /// This process's membership in the group. It is told which mirrors this process has, because
    /// other members may be configured with different ones.
    pub group: GroupHandle,
    /// Publishes the list of work.
    pub wanted: watch::Sender<Wanted>,
}

impl Sharing {
    /// Runs until `stop`.
    #[truemirror_host::boxed]
    pub async fn run(mut self, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.follow() => stop.cancelled().await,
        }
    }

    /// Updates the list after every change. Ends when the sender of `mirrors` is gone.
    async fn follow(&mut self) {
        // While a partition has no leader, its last known leader counts, so that an election does
        // not move the work to another process.
        let mut last_leaders: BTreeMap<TopicPartition, BrokerId> = BTreeMap::new();
        loop {
            let mirrors = Arc::clone(&self.mirrors.borrow_and_update());
            let mut others = self.mirrors.clone();
            tokio::select! {
                () = self.follow_these(&mirrors, &mut last_leaders) => {}
                changed = others.changed() => if changed.is_err() {
                    return;
                }
            }
        }
    }

    /// Keeps gathering the work of these mirrors. Never returns.
    async fn follow_these(
        &self,
        mirrors: &[MirrorWork],
        last_leaders: &mut BTreeMap<TopicPartition, BrokerId>,
    ) {
        let mut topics: Vec<_> = mirrors.iter().map(|mirror| mirror.topics.clone()).collect();
        let mut leaders: Vec<_> = mirrors
            .iter()
            .map(|mirror| mirror.destination.watch())
            .collect();
        leaders.push(self.cluster.watch());
        let mut version = self.model.watch();
        let mut paths = self.group.paths();

        loop {
            let begun = Instant::now();
            let work = self.gather(mirrors, last_leaders);
            self.group.set_offer(self.offer(mirrors, last_leaders));
            if let Some(work) = work {
                self.wanted.send_if_modified(|wanted| {
                    let changed = wanted.as_deref() != Some(&work[..]);
                    if changed {
                        *wanted = Some(work.into());
                    }
                    changed
                });
            }
            let burst = (begun.elapsed() * 10).clamp(SHORTEST_BURST, LONGEST_BURST);

            // Changes of the state topic matter only until it is known to exist, or if it lists
            // mirrors that this process does not run. Several mirrors may then select the same
            // topic, and their state records say which of them has it.
            let is_ours = |name: &Arc<str>| mirrors.iter().any(|mirror| mirror.name == *name);
            let follows_states =
                self.model.partitions() == 0 || !self.model.mirrors().keys().all(is_ours);
            let of_topics = topics
                .iter_mut()
                .map(|topics| async { topics.changed().await.is_ok() }.boxed());
            let of_leaders = leaders
                .iter_mut()
                .map(|leaders| async { leaders.changed().await.is_ok() }.boxed());
            let news = select_all(of_topics.chain(of_leaders));

            tokio::select! {
                (is_open, _, _) = news => {
                    if !is_open {
                        // A mirror has ended. Wait until `follow` restarts with new mirrors, or
                        // until shutdown.
                        pending::<()>().await;
                    }
                }
                Ok(()) = version.changed(), if follows_states => {}
                Ok(()) = paths.changed() => {}
            }
            sleep(burst).await;
        }
    }

    /// Describes the mirrors of this process and their topics, for the leader of the group.
    fn offer(&self, mirrors: &[MirrorWork], leaders: &BTreeMap<TopicPartition, BrokerId>) -> Offer {
        let topics = |mirror: &MirrorWork| {
            let set = Arc::clone(&mirror.topics.borrow());
            let unfinished = self
                .model
                .pick_topics(&mirror.name, |topic| Some(topic.is_unfinished()));
            let topics = set.topics.iter().map(|(name, entry)| {
                let leader = |partition| {
                    let topic = Arc::clone(name);
                    leaders.get(&TopicPartition { topic, partition }).copied()
                };
                OfferedTopic {
                    name: Arc::clone(name),
                    leaders: (0..entry.partitions).map(leader).collect(),
                    is_active: match unfinished.get(name) {
                        Some(is_unfinished) => *is_unfinished,
                        None => !matches!(entry.gate, TopicGate::Failed { .. }),
                    },
                }
            });
            set.known.then(|| topics.collect())
        };

        Offer {
            state_topic: Arc::clone(&self.topic.name),
            state_partitions: self.topic.partitions,
            paths: Paths::default(),
            mirrors: mirrors
                .iter()
                .map(|mirror| (Arc::clone(&mirror.name), topics(mirror)))
                .collect(),
        }
    }

    /// True if this process leaves the mirror to other members because of connectivity problems.
    /// They then report that mirror's topics, so this process need not know them.
    fn has_withdrawn_from(&self, mirror: &Arc<str>) -> bool {
        let duty = Duty::Mirror(Arc::clone(mirror));
        self.group.paths().borrow().withdrawn.contains(&duty)
    }

    /// All work, sorted; `None` until the topics of every mirror are known.
    fn gather(
        &self,
        mirrors: &[MirrorWork],
        last_leaders: &mut BTreeMap<TopicPartition, BrokerId>,
    ) -> Option<Vec<Work>> {
        let count = self.model.partitions();
        if count == 0 {
            return None;
        }

        let mut work = Vec::new();
        let state_leaders = self.cluster.leaders();
        for partition in 0..count {
            let name = TopicPartition::of(&self.model.topic_name(), partition);
            let leader = state_leaders.leader(&name).map(|(broker, _)| broker);
            work.push((TopicPartition::new(STATE_TOPIC, partition), leader));
        }

        for mirror in mirrors {
            let set = Arc::clone(&mirror.topics.borrow());
            if !set.known && !self.has_withdrawn_from(&mirror.name) {
                return None;
            }
            let leaders = mirror.destination.leaders();
            for (topic, entry) in &set.topics {
                for partition in 0..entry.partitions {
                    let partition = TopicPartition::of(topic, partition);
                    let leader = leaders.leader(&partition).map(|(broker, _)| broker);
                    work.push((partition, leader));
                }
            }
        }

        let mut current_leaders = BTreeMap::new();
        let mut work: Vec<Work> = work
            .into_iter()
            .map(|(partition, leader)| {
                let leader = leader.or_else(|| last_leaders.get(&partition).copied());
                if let Some(leader) = leader {
                    current_leaders.insert(partition.clone(), leader);
                }
                Work { partition, leader }
            })
            .collect();
        *last_leaders = current_leaders;

        work.sort_unstable();
        work.dedup_by(|later, earlier| later.partition == earlier.partition);
        Some(work)
    }
}
