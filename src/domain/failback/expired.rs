//! Finds records that are lost after a failover: those that the former active cluster never
//! mirrored, and then deleted before truemirror could save them in a rescue topic. This file only
//! reports the loss, and removes nothing.

use std::ops::Range;

use super::history::History;

/// Returns the offsets of a partition that neither cluster has any more. `last_turn` is the turn
/// that the failover ended. `log_start` is the former active cluster's log start offset, read
/// before mirroring back to that cluster has advanced it.
pub fn expired_offsets(last_turn: Option<History>, log_start: i64) -> Option<Range<i64>> {
    // Without a `last_turn`, the partition was added just before the failover, and none of it was
    // mirrored.
    let copied_end = last_turn.map_or(0, |turn| turn.copied_end);
    (copied_end < log_start).then_some(copied_end..log_start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expired_offsets_that_were_never_mirrored_count_as_lost() {
        let turn = Some(History {
            copied_end: 100,
            ..History::unknown(Default::default())
        });

        assert_eq!(expired_offsets(turn, 100), None);
        assert_eq!(expired_offsets(turn, 110), Some(100..110));
        assert_eq!(expired_offsets(None, 0), None);
        assert_eq!(expired_offsets(None, 5), Some(0..5));
    }
}
