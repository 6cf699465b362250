//! How far the stop of a topic has come. A switch and a failover both report their progress by it.

use crate::state_topic::state::{DesiredState, PartitionState};
use crate::state_topic::values::TopicValue;

/// What a stop is waiting for, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopStage {
    /// The partition with this index is not STOPPED yet.
    Stopping(i32, PartitionState),
    /// A fence or a config override still keeps clients out.
    Releasing,
    /// Clients can write, and only configs remain to be restored.
    Restoring,
}

impl StopStage {
    /// `None` if the topic is not stopped, or if its stop is complete. `unstopped` is one of its
    /// partitions that is not STOPPED.
    pub fn of(record: &TopicValue, unstopped: Option<(i32, PartitionState)>) -> Option<Self> {
        match unstopped {
            _ if record.desired != DesiredState::Stopped => None,
            Some((index, state)) => Some(Self::Stopping(index, state)),
            None if !record.is_writable() => Some(Self::Releasing),
            None => record.is_unfinished().then_some(Self::Restoring),
        }
    }

    pub fn in_words(self, topic: &str) -> String {
        match self {
            Self::Stopping(index, state) => format!("{topic}-{index} is {state}"),
            Self::Releasing => format!("topic {topic} still has a fence or a config override"),
            Self::Restoring => format!("the configs of topic {topic} have not been restored yet"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StopStage::{Releasing, Restoring, Stopping};
    use super::*;

    #[test]
    fn a_topic_is_writable_before_all_its_configs_are_restored() {
        let stopped = TopicValue {
            desired: DesiredState::Stopped,
            ..TopicValue::default()
        };
        let held = TopicValue {
            restored_configs: vec![("retention.bytes".into(), None)],
            ..stopped.clone()
        };
        let released = TopicValue {
            last_round_made: true,
            ..held.clone()
        };
        let denied = TopicValue {
            write_denied: true,
            ..stopped.clone()
        };
        let restarted = TopicValue {
            desired: DesiredState::Mirroring,
            ..held.clone()
        };

        let state = PartitionState::Stopping;
        for (record, unstopped, stage) in [
            (&stopped, Some((0, state)), Some(Stopping(0, state))),
            (&held, Some((0, state)), Some(Stopping(0, state))),
            (&held, None, Some(Releasing)),
            (&denied, None, Some(Releasing)),
            (&released, None, Some(Restoring)),
            (&stopped, None, None),
            (&restarted, Some((0, state)), None),
        ] {
            assert_eq!(StopStage::of(record, unstopped), stage);
        }
    }
}
