//! Finds records that are lost after a failover: those that the former active cluster never
//! mirrored, and then deleted before truemirror could save them in a rescue topic.

use std::ops::Range;

use super::history::History;

/// The offsets of a partition that neither cluster has any more. `last_turn` describes the period
/// of mirroring that the failover ended. `log_start` is the former active cluster's log start
/// offset, before the reverse mirror has advanced it.
pub fn expired_offsets(last_turn: Option<History>, log_start: i64) -> Option<Range<i64>> {
    // A partition that was never mirrored was added just before the failover.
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
