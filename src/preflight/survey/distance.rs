//! Measures the round trip from this host to a source. Must not decide whether the memory is
//! enough: `domain::throughput::memory_need` does.

use std::time::Duration;

use tokio::time::Instant;
use truemirror_config::{Config, Mirror};
use truemirror_domain::throughput::memory_need::{MemoryNeed, memory_need};
use truemirror_host::boxed;

use super::Connected;

/// Further measurements of a source that seems distant. A busy host or broker delays single
/// responses.
const PINGS: usize = 5;

/// `None` if `limits.memory` does not limit the mirror at the nearest broker of its `source`.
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
        // A further measurement can only lower the need, so the search ends without one.
        need(round_trip)?;
        let sent_at = Instant::now();
        nearest.ping(source.time_limit).await.ok()?;
        round_trip = round_trip.min(sent_at.elapsed());
    }
    need(round_trip)
}
