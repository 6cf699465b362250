//! Spreads a burst of OffsetCommit requests over several lanes to the group coordinator. A broker
//! reads the next request on a connection only after it has replicated the previous commit, so a
//! single connection would be slow.

use crate::cluster::Lane;
use crate::network::pool::PoolLane;

/// The number of commits that justifies opening and authenticating another connection.
const COMMITS_PER_CONNECTION: usize = 100;

const MOST_CONNECTIONS: usize = 8;

/// The connections to each coordinator that a set of commits uses.
#[derive(Clone, Copy, Debug)]
pub struct CommitLanes(usize);

/// The connection of one commit.
#[derive(Clone, Copy, Debug)]
pub struct CommitLane(pub(super) PoolLane);

impl CommitLane {
    /// The connection that also reads offsets. A broker handles the requests of a connection in
    /// order, so a later read sees the offset commit, even if nobody waited for its response.
    pub const SHARED: Self = Self(PoolLane::Named(Lane::Groups));
}

impl CommitLanes {
    /// Only [`CommitLane::SHARED`].
    pub const SHARED: Self = Self(1);

    /// Chooses the number of connections for this many offset commits. The caller must wait for all
    /// responses before it reads the offsets again, because requests on different connections are
    /// not ordered.
    pub fn for_burst(commits: usize) -> Self {
        Self((commits / COMMITS_PER_CONNECTION).clamp(1, MOST_CONNECTIONS))
    }

    /// Cycles through the lanes endlessly.
    pub fn in_turn(self) -> impl Iterator<Item = CommitLane> {
        let further = (1..self.0).map(|number| CommitLane(PoolLane::Commits(number)));
        std::iter::once(CommitLane::SHARED).chain(further).cycle()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn extra_connections_are_used_only_for_hundreds_of_offset_commits() {
        for (commits, connections) in [(1, 1), (199, 1), (200, 2), (5_000, 8)] {
            let lanes = CommitLanes::for_burst(commits).in_turn().take(commits);
            let used: HashSet<_> = lanes.map(|lane| lane.0).collect();

            assert_eq!(used.len(), connections, "{commits} commits");
            assert!(used.contains(&CommitLane::SHARED.0));
        }
    }
}
