//! How much an inspection reads.

use std::sync::Arc;
use std::time::Duration;

use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

/// How much an inspection asks the clusters. Each depth includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// No request.
    Names,
    /// Whether the clusters answer, and their processes.
    Contact,
    /// Obstacles and tasks.
    Findings,
    /// The ends of all logs, for the loss of a failover.
    Lag,
    /// The offsets of all selected groups of this site's mirror, before a switch.
    Switch,
    /// Also the groups that a completed migration has left behind, before `finish`.
    Finish,
}

impl Depth {
    /// An unknown number asks for the whole inspection.
    pub fn of(request: &DescribeReadinessRequest) -> Self {
        match request.depth {
            0 => Self::Names,
            1 => Self::Contact,
            2 => Self::Findings,
            3 => Self::Lag,
            _ => Self::Switch,
        }
    }

    pub fn request(self, mirror: Option<&str>, time_limit: Duration) -> DescribeReadinessRequest {
        let depth = match self {
            Self::Names => 0,
            Self::Contact => 1,
            Self::Findings => 2,
            Self::Lag => 3,
            Self::Switch | Self::Finish => 4,
        };
        DescribeReadinessRequest {
            mirror_names: mirror.map(Arc::from).into_iter().collect(),
            depth,
            patience_ms: time_limit.as_millis().try_into().unwrap_or(i32::MAX),
            ..DescribeReadinessRequest::default()
        }
    }
}
