//! Runs CPU-heavy jobs, such as re-encoding batches, on worker threads so that they do not block
//! the async runtime. All mirrors of the process share two pools: one for partitions that are
//! caught up, and one for those that lag.

use std::num::NonZero;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// The pool that runs a job. Each pool has its own [`count`] workers, so the short jobs of
/// caught-up partitions never wait for the long jobs of lagging ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    /// For partitions that are caught up.
    Current,
    /// For partitions that are lagging.
    Backlog,
}

/// The number of workers in a pool: the cores that the process may use. A simulation has a fixed
/// number, because a seed must give the same run on every machine.
pub fn count() -> usize {
    static CORES: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZero::get));
    if is_simulated() { 2 } else { *CORES }
}

/// Runs `job` on the next free worker. Returns its result and its CPU time, or `None` if it
/// panicked. Once started, a job cannot be cancelled.
pub async fn run<T: Send + 'static>(
    pool: Pool,
    job: impl FnOnce() -> T + Send + 'static,
) -> Option<(T, Duration)> {
    static CURRENT: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(count()));
    static BACKLOG: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(count()));

    // A simulation runs the job inline, because another thread would change the order of its
    // events.
    if is_simulated() {
        return Some((job(), Duration::ZERO));
    }

    let free_workers: &'static Semaphore = match pool {
        Pool::Current => &CURRENT,
        Pool::Backlog => &BACKLOG,
    };
    let permit = free_workers.acquire().await.ok()?;

    let task = tokio::task::spawn_blocking(move || {
        let cpu_time_before = cpu_time();
        let result = job();
        drop(permit);
        (result, cpu_time().saturating_sub(cpu_time_before))
    });
    task.await.ok()
}

/// The CPU time of this thread.
fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Detects a simulation by its runtime, which has one thread. The real program's runtime has
/// several.
fn is_simulated() -> bool {
    let has_one_thread = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread;
    cfg!(feature = "testing") && Handle::try_current().is_ok_and(has_one_thread)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use futures::FutureExt;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_full_worker_pool_delays_only_its_own_jobs() {
        let mut ends = Vec::new();
        let mut jobs = Vec::new();
        for _ in 0..count() {
            let (end, ended) = sync_channel::<()>(1);
            let mut job = run(Pool::Backlog, move || ended.recv().is_err()).boxed();
            assert!((&mut job).now_or_never().is_none());
            ends.push(end);
            jobs.push(job);
        }
        let mut late = run(Pool::Backlog, || 1).boxed();
        assert!((&mut late).now_or_never().is_none());
        assert_eq!(run(Pool::Current, || 2).await.unwrap().0, 2);
        assert!((&mut late).now_or_never().is_none());
        drop(ends);
        assert_eq!(late.await.unwrap().0, 1);
        for job in jobs {
            assert!(job.await.unwrap().0);
        }
    }
}
