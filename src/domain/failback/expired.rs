//! Finds the offsets that a former active cluster removed before they were copied or rescued. Must
//! not read a log.

use std::ops::Range;

use super::history::History;

/// The offsets of a partition that no cluster has any more. `last_turn` is the stopped turn after
/// which the logs have parted, and `log_start` the start of the former active cluster's log before
/// the mirror has moved it.
pub fn expired_offsets(last_turn: Option<History>, log_start: i64) -> Option<Range<i64>> {
    // A partition without a turn was added just before the failover.
    let copied_end = last_turn.map_or(0, |turn| turn.copied_end);
    (copied_end < log_start).then_some(copied_end..log_start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_offsets_after_the_end_of_the_copy_are_lost() {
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
