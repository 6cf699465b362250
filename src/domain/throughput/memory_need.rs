//! While a mirror catches up, it can fetch at most `limits.memory` bytes per round trip, so a
//! distant source needs a higher limit. Given the measured round trip, this file computes that
//! value and words the advice for the operator.

use std::time::Duration;

use super::fetch_sizes::{BYTES_PER_MILLISECOND, millis};
use crate::memory::BACKLOG_SIXTEENTHS;

const MIB: usize = 1 << 20;

/// No advice is given for a source with a shorter round trip than this.
const DISTANT: Duration = Duration::from_millis(10);

/// The needed value is a multiple of this, so that it does not change with each measurement.
const STEP_BYTES: usize = 32 * MIB;

/// The advice for a link on which `limits.memory` slows down catch-up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryNeed {
    /// An upper bound of the catch-up rate with the current limit, because the memory is filled at
    /// most once per round trip.
    pub bytes_per_second: usize,
    /// A sentence about the current limit and its effect.
    pub found: String,
    /// A sentence with the setting that allows full speed.
    pub remedy: String,
}

/// Returns the advice, or `None` if a source at `round_trip` needs no more than `limit_bytes`. The
/// `mirrors` of the process share that limit evenly.
pub fn memory_need(round_trip: Duration, limit_bytes: usize, mirrors: usize) -> Option<MemoryNeed> {
    let millis = millis(round_trip);
    let mirrors = mirrors.max(1);
    let wanted_bytes = millis.saturating_mul(BYTES_PER_MILLISECOND);
    let in_flight_bytes = (limit_bytes / mirrors / 16).saturating_mul(BACKLOG_SIXTEENTHS);
    if round_trip < DISTANT || in_flight_bytes >= wanted_bytes {
        return None;
    }

    let share_bytes = wanted_bytes.div_ceil(BACKLOG_SIXTEENTHS).saturating_mul(16);
    let steps = share_bytes.saturating_mul(mirrors).div_ceil(STEP_BYTES);
    let needed = size(steps.saturating_mul(STEP_BYTES));

    let bytes_per_second = (in_flight_bytes / millis).saturating_mul(1_000);
    let for_mirrors = match mirrors {
        1 => String::new(),
        _ => format!(" for {mirrors} mirrors"),
    };
    Some(MemoryNeed {
        bytes_per_second,
        found: format!(
            "limits.memory = \"{}\"{for_mirrors} limits catch-up to {} MB/s with a round-trip time \
             of {millis} ms to the source",
            size(limit_bytes),
            bytes_per_second.div_ceil(1_000_000),
        ),
        remedy: format!("this link needs limits.memory = \"{needed}\" for full speed"),
    })
}

/// A size in the syntax of the configuration file.
fn size(bytes: usize) -> String {
    if bytes.is_multiple_of(MIB) {
        format!("{}MiB", bytes / MIB)
    } else {
        format!("{bytes}B")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distant_source_needs_memory_for_its_round_trip() {
        // round trip in ms, limit in MiB, mirrors; the needed limit in MiB
        for (round_trip, limit, mirrors, needed) in [
            (0, 48, 1, None),
            (9, 1, 1, None),
            (39, 48, 1, None),
            (40, 48, 1, Some(64)),
            (100, 48, 1, Some(128)),
            (100, 48, 0, Some(128)),
            (100, 128, 1, None),
            (100, 128, 2, Some(256)),
            (300, 48, 1, Some(384)),
        ] {
            let round_trip = Duration::from_millis(round_trip);
            let found = memory_need(round_trip, limit * MIB, mirrors).map(|need| need.remedy);
            let remedy =
                |mib| format!("this link needs limits.memory = \"{mib}MiB\" for full speed");
            assert_eq!(found, needed.map(remedy), "{round_trip:?}, {limit}");
            let enough = needed.unwrap_or(limit) * MIB;
            assert_eq!(memory_need(round_trip, enough, mirrors), None);
        }
    }

    #[test]
    fn the_memory_advice_names_the_current_limit_and_the_catch_up_rate_it_allows() {
        for (limit_bytes, mirrors, limit, rate) in [
            (48 * MIB, 1, "\"48MiB\"", 409),
            (48 * MIB, 2, "\"48MiB\" for 2 mirrors", 205),
            (8_000_000, 1, "\"8000000B\"", 65),
        ] {
            let need = memory_need(Duration::from_millis(100), limit_bytes, mirrors).unwrap();
            let wanted = format!(
                "limits.memory = {limit} limits catch-up to {rate} MB/s with a round-trip time of \
                 100 ms to the source"
            );
            assert_eq!(need.found, wanted);
        }
    }
}
