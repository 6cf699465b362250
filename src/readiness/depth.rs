//! How thorough a readiness check (an *inspection*) is, from no requests at all to reading every
//! consumer group. Frequent callers such as the status page use a cheaper depth than a switch.

use std::sync::Arc;
use std::time::Duration;

use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

/// How much an inspection reads from the clusters. Each depth includes the earlier ones, except
/// that only `Records` counts records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// Only the names of the mirrors and clusters, which needs no request.
    Names,
    /// Whether the clusters respond, and which truemirror processes run there.
    Contact,
    /// Blockers and required actions.
    Findings,
    /// The end offsets of all logs, to estimate what a failover would lose.
    Lag,
    /// Instead of that estimate, a count of the missing records. This is used before a failover.
    Records,
    /// Also the offsets of all groups that this site's mirror selects. This is used before a
    /// switch.
    Switch,
    /// Also the groups that are still on the old cluster after all topics have moved. This is used
    /// before `truemirror finish`.
    Finish,
}

impl Depth {
    /// An unknown depth in the request is treated as a full inspection.
    pub fn of(request: &DescribeReadinessRequest) -> Self {
        match request.depth {
            0 => Self::Names,
            1 => Self::Contact,
            2 => Self::Findings,
            3 => Self::Lag,
            5 => Self::Records,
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
            Self::Records => 5,
        };
        DescribeReadinessRequest {
            mirror_names: mirror.map(Arc::from).into_iter().collect(),
            depth,
            timeout_ms: time_limit.as_millis().try_into().unwrap_or(i32::MAX),
            ..DescribeReadinessRequest::default()
        }
    }
}
