//! Measures the round-trip time from this host to a source cluster, because a distant source needs
//! more memory for in-flight fetches. `domain::throughput::memory_need` decides whether
//! `limits.memory` is enough.

use std::time::Duration;

use tokio::time::Instant;
use truemirror_config::{Config, Mirror};
use truemirror_domain::throughput::memory_need::{MemoryNeed, memory_need};
use truemirror_host::boxed;

use super::Connected;

/// Additional measurements for a source that seems distant, since a busy host or broker can delay
/// individual responses.
const PINGS: usize = 5;

/// Measures the round trip to the nearest broker of `source`, and returns the memory that this
/// distance needs. `None` if `limits.memory` does not limit the throughput.
#[boxed]
pub async fn measure(config: &Config, mirror: &Mirror, source: &Connected) -> Option<MemoryNeed> {
    let rates = [
        mirror.fetch.max_bytes_per_second,
        mirror.append.max_bytes_per_second,
    ];
    let allowed = rates.into_iter().flatten().min().unwrap_or(usize::MAX);
    let need = |round_trip: Duration| {
        let need = memory_need(round_trip, config.limits.memory_bytes, config.mirrors.len());
        need.filter(|need| need.bytes_per_second < allowed)
    };

    let connections = source.brokers.iter().map(|(_, connection)| connection);
    let nearest = connections.min_by_key(|connection| connection.round_trip())?;
    let mut round_trip = nearest.round_trip();
    for _ in 0..PINGS {
        // More measurements can only lower the estimate, so stop as soon as the memory is enough.
        need(round_trip)?;
        let sent_at = Instant::now();
        nearest.ping(source.time_limit).await.ok()?;
        round_trip = round_trip.min(sent_at.elapsed());
    }
    need(round_trip)
}
