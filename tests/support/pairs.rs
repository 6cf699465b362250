//! A pool of Kafka clusters that tests borrow exclusively, because they inject proxy faults or stop
//! brokers. Starting a broker costs five seconds of CPU time, and an idle one keeps using some. So
//! an unused cluster is frozen with SIGSTOP instead of being shut down.

use std::sync::{Mutex, MutexGuard};

use futures::future::join_all;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::kafka::{ClusterOptions, KafkaCluster, shared_pair};
use super::proxy::Mode;
use super::slots;

/// A pool of clusters of one kind, lent in sets of `N`, such as a source and a destination.
#[derive(Debug)]
pub struct Kind<const N: usize> {
    /// A permit for each set that may exist.
    turns: Semaphore,
    idle: Mutex<Vec<[&'static KafkaCluster; N]>>,
}

/// A set of clusters that one test has exclusive use of.
#[derive(Debug)]
struct Set<const N: usize> {
    clusters: [&'static KafkaCluster; N],
    kind: &'static Kind<N>,
    _turn: SemaphorePermit<'static>,
}

impl<const N: usize> Kind<N> {
    /// A pool of at most this many sets. A set is started when all others are in use.
    pub const fn new(sets: usize) -> Self {
        Self {
            turns: Semaphore::const_new(sets),
            idle: Mutex::new(Vec::new()),
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<[&'static KafkaCluster; N]>> {
        self.idle
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Waits for a free set. All its nodes are then running and its proxies pass everything,
    /// whatever the previous test did.
    async fn take(&'static self, options: [ClusterOptions; N]) -> Set<N> {
        // A test that holds a set needs a slot to continue. So a test must not hold a slot while it
        // waits for a set.
        slots::give_back();
        let turn = self.turns.acquire().await.unwrap();
        slots::take_next().await;
        let idle = self.idle().pop();
        let clusters = match idle {
            Some(clusters) => clusters,
            None => {
                let started = join_all(options.map(KafkaCluster::start)).await;
                // They live as long as the process, and their brokers die with it.
                let leaked = started.into_iter().map(|one| &*Box::leak(Box::new(one)));
                leaked.collect::<Vec<_>>().try_into().unwrap()
            }
        };
        let set = Set {
            clusters,
            kind: self,
            _turn: turn,
        };
        for cluster in set.clusters {
            cluster.resume_all();
            cluster.start_all();
            if cluster.is_proxied() {
                let proxy = cluster.proxy();
                proxy.clear();
                proxy.set_mode_of_all(Mode::Pass);
                for id in cluster.broker_ids() {
                    proxy.set_upstream(id, cluster.client_port(id));
                }
            }
            cluster.wait_unfenced().await;
            eprintln!("logs in {}", cluster.directory().display());
        }
        set
    }
}

impl<const N: usize> Drop for Set<N> {
    fn drop(&mut self) {
        for cluster in self.clusters {
            cluster.pause_all();
        }
        self.kind.idle().push(self.clusters);
    }
}

/// A source and a destination that are lent to one test.
#[derive(Debug)]
pub struct LentPair {
    /// Where records come from.
    pub source: &'static KafkaCluster,
    /// Where they go.
    pub destination: &'static KafkaCluster,
    _set: AnySet,
}

#[derive(Debug)]
enum AnySet {
    Two(Set<2>),
    One(Set<1>),
}

/// A source and a destination of these options, for one test at a time.
pub async fn borrow_pair(
    kind: &'static Kind<2>,
    source: ClusterOptions,
    destination: ClusterOptions,
) -> LentPair {
    let set = kind.take([source, destination]).await;
    let [source, destination] = set.clusters;
    LentPair {
        source,
        destination,
        _set: AnySet::Two(set),
    }
}

/// A source and a destination of one broker each, which may be restarted, and which truemirror may
/// join as a broker.
pub async fn plain_pair() -> LentPair {
    static KIND: Kind<2> = Kind::new(1);
    let side = ClusterOptions::new;
    borrow_pair(
        &KIND,
        side("own-source").with_source_defaults(),
        side("own-destination").with_destination_defaults(),
    )
    .await
}

/// A source and a destination of one broker each, behind proxies.
pub async fn proxied_pair() -> LentPair {
    static KIND: Kind<2> = Kind::new(3);
    let side = |name| ClusterOptions::new(name).proxied();
    borrow_pair(
        &KIND,
        side("proxied-source").with_source_defaults(),
        side("proxied-destination").with_destination_defaults(),
    )
    .await
}

/// Three brokers that may all be killed, behind a proxy.
async fn three_brokers() -> Set<1> {
    static KIND: Kind<1> = Kind::new(2);
    let options = ClusterOptions::three_brokers("three").proxied();
    KIND.take([options.with("default.replication.factor", "3")])
        .await
}

/// A destination with three brokers. The source is shared with other tests, and must not be
/// stopped.
pub async fn three_destinations() -> LentPair {
    let (source, _) = shared_pair().await;
    let set = three_brokers().await;
    LentPair {
        source,
        destination: set.clusters[0],
        _set: AnySet::One(set),
    }
}

/// A source with three brokers. The destination is shared with other tests, and must not be
/// stopped.
pub async fn three_sources() -> LentPair {
    let (_, destination) = shared_pair().await;
    let set = three_brokers().await;
    LentPair {
        source: set.clusters[0],
        destination,
        _set: AnySet::One(set),
    }
}
