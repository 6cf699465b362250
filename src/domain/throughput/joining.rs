//! Decides whether to merge (*join*) the small compressed batches that are queued for a partition.
//! Recompressing them costs CPU time on truemirror's workers, but saves the destination brokers
//! their cost per batch.

use std::time::Duration;

/// The CPU time that a batch costs a destination broker, however small it is.
const BROKER_BATCH: Duration = Duration::from_micros(100);

/// The facts about a partition that has several small batches queued.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// The partition is catching up, so throughput matters more than the delay of these batches.
    pub has_backlog: bool,
    /// The partition's leader at the destination has a request to work on.
    pub is_destination_busy: bool,
    /// The number of destination brokers that receive batches from the mirror.
    pub brokers: usize,
    /// The number of workers that join batches.
    pub workers: usize,
    /// The number of joining jobs that are running or waiting for a worker.
    pub jobs: usize,
    /// The CPU time for joining a batch of this codec.
    pub batch_cost: Duration,
}

/// True if the partition should wait for a worker to join its batches. Otherwise its next batch is
/// sent as it is.
pub fn joins(facts: &Facts) -> bool {
    let times =
        |time: Duration, count| time.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
    let workers_are_faster =
        times(facts.batch_cost, facts.brokers) <= times(BROKER_BATCH, facts.workers);

    // Joining helps even if the workers are slower than the brokers, as long as a worker is free
    // and the broker is busy anyway.
    let has_cpu_to_spare = facts.is_destination_busy && facts.jobs < facts.workers;
    (facts.has_backlog && workers_are_faster) || has_cpu_to_spare
}

/// The CPU time for joining a batch, as a moving average of the recent jobs. Zero before the first
/// job.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    time: Duration,
    batches: u32,
}

impl Cost {
    /// Adds a job. The earlier jobs lose an eighth of their weight.
    pub fn add(&mut self, time: Duration, batches: usize) {
        // Both sums are scaled by 64, so that integer division also takes an eighth off small
        // numbers.
        let batches = u32::try_from(batches)
            .unwrap_or(u32::MAX)
            .saturating_mul(64);
        self.time = (self.time - self.time / 8).saturating_add(time.saturating_mul(64));
        self.batches = (self.batches - self.batches / 8).saturating_add(batches);
    }

    pub fn per_batch(&self) -> Duration {
        self.time.checked_div(self.batches).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_merged_if_the_destination_is_the_bottleneck() {
        for (has_backlog, is_destination_busy, brokers, jobs, micros, expected) in [
            // Two workers are faster than the brokers.
            (true, false, 1, 9, 30, true),
            (true, false, 6, 9, 30, true),
            (true, false, 1, 9, 200, true),
            // They are slower.
            (true, true, 7, 2, 30, false),
            (true, true, 1, 2, 300, false),
            (true, false, 1, 0, 300, false),
            (true, true, 1, 1, 300, true),
            // A partition that keeps up never waits for a worker.
            (false, true, 1, 2, 10, false),
            (false, false, 1, 0, 10, false),
            (false, true, 1, 1, 10, true),
        ] {
            let facts = Facts {
                has_backlog,
                is_destination_busy,
                brokers,
                workers: 2,
                jobs,
                batch_cost: Duration::from_micros(micros),
            };
            assert_eq!(joins(&facts), expected, "{facts:?}");
        }
    }

    #[test]
    fn the_cpu_cost_per_batch_is_a_moving_average_of_recent_jobs() {
        let mut cost = Cost::default();
        assert_eq!(cost.per_batch(), Duration::ZERO);
        cost.add(Duration::from_millis(3), 100);
        assert_eq!(cost.per_batch(), Duration::from_micros(30));
        for _ in 0..100 {
            cost.add(Duration::from_micros(600), 2);
        }
        assert!((290..=300).contains(&cost.per_batch().as_micros()));
    }
}
