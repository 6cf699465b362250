//! One simulated truemirror process for the fault simulations. It runs the real mirror. The
//! processes share the partitions through a Kafka group, and the test controls the membership in
//! it: it can assign and revoke the partitions, expire the session, and freeze the process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use truemirror_coordinator::{InMemory, RequestScript};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::throughput::fetch_sessions::SessionRules;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Topics};
use truemirror_kafka::membership::{GroupHandle, Membership};
use truemirror_kafka::network::connect::Connect;
use truemirror_metrics::Metrics;
use truemirror_mirror::example::{Channels, parts};
use truemirror_mirror::run;

use super::clusters::Network;
use super::witness::Witness;
use crate::kafka::Kafka;

/// The group reassigns the partition if its owner does not release it within this time.
const RELEASE: Duration = Duration::from_secs(30);

pub(super) fn key() -> MirrorPartition {
    MirrorPartition::new(&"m".into(), &"t".into(), 0)
}

/// A model of the topic in which truemirror stores its state, with the faults on the way to it.
#[derive(Default)]
pub(super) struct States {
    pub(super) topic: InMemory,
    /// Requests take seconds, and many fail.
    pub(super) is_slow: AtomicBool,
    /// Notified whenever a process sends a request to the state topic.
    pub(super) request: Notify,
}

/// A running process. It ends when it is dropped, as after a SIGKILL.
pub(super) struct Process {
    /// Counts the writes that the process sends while it does not own the partition.
    pub(super) witness: Witness,
    partitions: Vec<TopicPartition>,
    states: Arc<States>,
    group: GroupHandle,
    membership: watch::Sender<Arc<Membership>>,
    frozen: watch::Sender<bool>,
    /// The session has ended, and the process has not joined again.
    has_expired: AtomicBool,
    _tasks: JoinSet<()>,
    _channels: Channels,
}

impl Process {
    pub(super) fn start(
        source: &Kafka,
        destination: &Kafka,
        states: &Arc<States>,
        threshold: Option<Duration>,
        mut rng: StdRng,
    ) -> Self {
        let (membership, group) = GroupHandle::alone(Duration::from_secs(36_000));
        let metrics = Metrics::new("0").unwrap();

        // With these rules, partitions often move between the sessions, if they have a neighbour.
        let fetch_sessions = SessionRules {
            busy_time: Duration::from_millis([0, 200, 3_000][rng.random_range(0..3)]),
            min_partitions: 2,
            ..SessionRules::default()
        };

        let reached = Arc::clone(states);
        let handle = states.topic.handle(metrics.clone(), move || {
            reached.request.notify_waiters();
            let is_slow = reached.is_slow.load(Ordering::Relaxed);
            let (longest, failing) = if is_slow { (3_000, 30) } else { (30, 3) };
            let pause = Duration::from_millis(rng.random_range(0..longest));
            let mut arrives = || rng.random_range(0..100) >= failing;
            RequestScript {
                delay: pause,
                is_carried_out: arrives(),
                is_answered: arrives(),
            }
        });

        let witness = Witness::default();
        let clusters = BySide {
            source: cluster(Side::Source, source, Arc::new(Network)),
            destination: cluster(Side::Destination, destination, Arc::new(witness.clone())),
        };
        let count = 1 + i32::try_from(source.state().neighbours().count()).unwrap();
        let (mut parts, channels) = parts(clusters, count, handle, group.clone(), metrics);
        parts.fetch_sessions = fetch_sessions;
        parts.config.append.overlap = true;
        if let Some(threshold) = threshold {
            parts.config.fill.threshold = threshold;
        }

        let (frozen, is_frozen) = watch::channel(false);
        let mut tasks = JoinSet::new();
        let contact = Arc::clone(&parts.source_contact);
        tasks.spawn(refresh_metadata(parts.source.clone(), contact));
        tasks.spawn(freezable(run(parts), is_frozen));

        Self {
            witness,
            partitions: (0..count)
                .map(|index| TopicPartition::new("t", index))
                .collect(),
            states: Arc::clone(states),
            group,
            membership,
            frozen,
            has_expired: AtomicBool::new(false),
            _tasks: tasks,
            _channels: channels,
        }
    }

    fn publish(&self, change: impl FnOnce(&mut Membership)) -> u64 {
        let mut membership = Membership::clone(&self.membership.borrow());
        membership.round += 1;
        change(&mut membership);
        let round = membership.round;
        self.membership.send_replace(Arc::new(membership));
        round
    }

    /// Simulates a successful contact with the group, which tells the process whether it owns the
    /// partition.
    pub(super) fn assign(&self, is_owner: bool) {
        if is_owner {
            self.witness.set_owner(true);
        }
        let has_expired = self.has_expired.swap(false, Ordering::Relaxed);
        self.group.set_contact(true);

        self.publish(|membership| {
            membership.generation = self.states.topic.generation();
            membership.missed_generations += u64::from(has_expired);
            membership.revoking.clear();
            membership.mirror.clear();
            if is_owner {
                membership.mirror.extend(self.partitions.iter().cloned());
            }
        });
    }

    /// Leaves heartbeats unanswered until the next [`Process::assign`]. The process then cannot be
    /// sure that it still owns the partition, so it must not make decisions.
    pub(super) fn lose_lease(&self) {
        self.group.set_contact(false);
    }

    /// Expires the session. The process learns this only from the next [`Process::assign`].
    pub(super) fn expire(&self) {
        self.lose_lease();
        self.has_expired.store(true, Ordering::Relaxed);
    }

    fn revoke(&self) {
        let round = self.publish(|membership| {
            membership.mirror.clear();
            membership.revoking.extend(self.partitions.iter().cloned());
        });
        for partition in &self.partitions {
            self.group.revoke(partition, round);
        }
    }

    /// Asks the process to release the partition. Returns false if it does not do so in time, in
    /// which case its session expires.
    pub(super) async fn release(&self) -> bool {
        self.revoke();
        let begun = Instant::now();
        let is_revoking = |partition| self.group.is_revoking(partition);
        while self.partitions.iter().any(is_revoking) {
            if begun.elapsed() > RELEASE {
                self.expire();
                self.publish(|membership| membership.revoking.clear());
                return false;
            }
            sleep(Duration::from_millis(20)).await;
        }
        self.publish(|membership| membership.revoking.clear());
        self.witness.set_owner(false);
        true
    }

    /// Revokes the partition, and assigns it again after `pause` without waiting for its release.
    pub(super) async fn revoke_and_return(&self, pause: Duration) {
        self.revoke();
        sleep(pause).await;
        self.assign(true);
    }

    pub(super) fn is_frozen(&self) -> bool {
        *self.frozen.borrow()
    }

    pub(super) fn freeze(&self) {
        self.frozen.send_replace(true);
    }

    /// Lets the process continue. True if it was frozen.
    pub(super) fn thaw(&self) -> bool {
        self.frozen.send_replace(false)
    }
}

fn cluster(side: Side, kafka: &Kafka, connector: Arc<dyn Connect>) -> Cluster {
    let options = ClusterOptions::new(side, kafka.bootstrap_servers());
    let cluster = Cluster::with_connector(options, connector).unwrap();
    cluster.set_topics(["t".into()]);
    cluster
}

/// Refreshes the source's metadata every second. In a real process, the topic sync job does that.
async fn refresh_metadata(source: Cluster, contact: Arc<Contact>) {
    loop {
        match source.refresh(Topics::Named(vec!["t".into()])).await {
            Ok(_) => contact.answered(),
            Err(error) => contact.failed(&error),
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Runs `work`, but suspends it while `frozen` is true.
async fn freezable(work: impl Future<Output = ()>, mut frozen: watch::Receiver<bool>) {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            Ok(_) = frozen.wait_for(|is_frozen| *is_frozen) => {}
            () = &mut work => return,
        }
        if frozen.wait_for(|is_frozen| !*is_frozen).await.is_err() {
            return;
        }
    }
}
