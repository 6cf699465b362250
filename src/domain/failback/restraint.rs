//! Decides whether truemirror may remove records by itself: only those of a stale standby, and only once. Must not read a log.

/// The facts about a destination topic that differs from its source.
#[derive(Clone, Copy, Debug, Default)]
pub struct Difference {
    /// The first different offset of a partition.
    pub offset: i64,
    /// A client has written the record at this offset.
    pub is_of_client: bool,
    /// The end of the partition when the copy began; `None` if the logs have differed from the start.
    pub adopted_below: Option<i64>,
    /// The end of the partition after an earlier repair in this turn.
    pub repaired_end: Option<i64>,
    /// The offsets of this topic that the first copy of the pair never got.
    pub never_copied: i64,
    /// Clients use other topics of the pair at the destination.
    pub is_at_active_cluster: bool,
    /// Neither a turn of the pair nor an operator has made the topic a standby.
    pub is_unassigned: bool,
}

/// Why a topic stays until an operator decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restraint {
    Written,
    WrittenAgain,
    ActiveCluster,
    Original(i64),
}

impl Difference {
    pub fn restraint(self) -> Option<Restraint> {
        let is_written_since =
            |end: Option<i64>| self.is_of_client && end.is_some_and(|end| self.offset >= end);
        if self.never_copied > 0 && self.adopted_below.or(self.repaired_end).is_none() {
            Some(Restraint::Original(self.never_copied))
        } else if is_written_since(self.repaired_end) {
            Some(Restraint::WrittenAgain)
        } else {
            let is_unrelated = self.is_unassigned && self.adopted_below.is_none();
            (self.is_at_active_cluster && (is_unrelated || is_written_since(self.adopted_below)))
                .then_some(Restraint::ActiveCluster)
        }
    }
}

impl Restraint {
    /// The cause, and the command that goes on.
    pub fn words(self) -> String {
        let cause = match self {
            Self::Written => "clients are writing to the destination topic",
            Self::WrittenAgain => {
                "a client has written to the destination topic again since its last repair"
            }
            Self::ActiveCluster => {
                "a client has written to the destination topic, and clients use that cluster"
            }
            Self::Original(offsets) => {
                return format!(
                    "the destination topic is the original, and its copy was stopped with {offsets} offsets of the first copy missing. The \
                     topic stays; to give it up for the incomplete copy, run truemirror recover"
                );
            }
        };
        format!(
            "{cause}. The topic stays; move its producers to the source, then run truemirror recover"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stale_standby_is_repaired_and_only_once() {
        use Restraint::{ActiveCluster, Original, WrittenAgain};
        for (
            is_of_client,
            adopted_below,
            repaired_end,
            never_copied,
            is_at_active_cluster,
            wanted,
        ) in [
            (true, None, None, 0, true, None),
            (true, Some(0), None, 0, false, None),
            (true, Some(0), None, 0, true, Some(ActiveCluster)),
            (true, None, None, 3, false, Some(Original(3))),
            (true, None, Some(5), 0, false, Some(WrittenAgain)),
            // The second cut of one repair, and a source that loses its tail again.
            (true, None, Some(6), 3, false, None),
            (false, Some(0), Some(0), 0, true, None),
        ] {
            let found = Difference {
                offset: 5,
                is_of_client,
                adopted_below,
                repaired_end,
                never_copied,
                is_at_active_cluster,
                is_unassigned: false,
            };
            assert_eq!(found.restraint(), wanted, "{found:?}");
        }
    }

    #[test]
    fn a_topic_of_the_active_cluster_that_never_was_a_standby_stays() {
        for (is_at_active_cluster, wanted) in
            [(true, Some(Restraint::ActiveCluster)), (false, None)]
        {
            let found = Difference {
                is_at_active_cluster,
                is_unassigned: true,
                ..Difference::default()
            };
            assert_eq!(found.restraint(), wanted);
        }
    }
}
