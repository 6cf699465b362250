//! Logs a line whenever this site's cluster becomes the active cluster or the standby. The role is
//! derived from each topic's replication direction, which the failback planner computes from the
//! state topics of both clusters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::info;
use truemirror_domain::failback::snapshot::{Direction, Link};
use truemirror_domain::side::BySide;

use crate::view::{MirrorView, View};

/// The minimum time between two runs of the planner, which is slow with many topics.
const SPACING: Duration = Duration::from_secs(1);

/// The maximum time between two runs of the planner. A command at the other site does not always
/// change the local state topic.
const INTERVAL: Duration = Duration::from_secs(10);

/// The role of a mirror's destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Active,
    Standby,
    /// Active for some topics, and the standby for others.
    PartlyActive,
    /// Both clusters were made active, and neither site knew of the other's command.
    Conflict,
}

impl Role {
    /// Derives the role from the directions of all topics. Returns `None` while no topic has a
    /// direction.
    fn of(directions: &[Direction]) -> Option<Self> {
        let has = |direction| directions.contains(&direction);
        if has(Direction::Conflict) {
            return Some(Self::Conflict);
        }

        match (has(Direction::Destination), has(Direction::Source)) {
            (true, true) => Some(Self::PartlyActive),
            (true, false) => Some(Self::Active),
            (false, true) => Some(Self::Standby),
            (false, false) => None,
        }
    }

    fn in_words(self, clusters: &BySide<String>) -> String {
        let here = &clusters.destination;
        let other = &clusters.source;
        match self {
            Self::Active => format!("{here} is active, or is becoming active"),
            Self::Standby => format!("{here} is the standby of {other}"),
            Self::PartlyActive => format!("{here} is active for some topics, {other} for others"),
            Self::Conflict => format!("conflict: {here} and {other} are both active"),
        }
    }
}

/// Runs until it is dropped.
pub(crate) async fn log_roles(view: View) {
    let mut changes = view.states.model().watch();
    let mut logged = BTreeMap::new();
    loop {
        if view.states.model().is_loaded() {
            for mirror in view.mirrors().iter() {
                log_new_role(&view, mirror, &mut logged);
            }
        }

        sleep(SPACING).await;
        timeout(INTERVAL, changes.changed()).await.ok();
    }
}

fn log_new_role(view: &View, mirror: &MirrorView, logged: &mut BTreeMap<Arc<str>, Role>) {
    let name = &mirror.configured.name;
    let plan = view.states.pairing(name).map(|pairing| pairing.plan());
    let directions = mirror.inspector.directions(name, plan.as_ref());
    let Some(role) = Role::of(&Vec::from_iter(directions.into_values())) else {
        return;
    };

    // When a site comes back after an outage, its own state topic still says that it is active,
    // although the other site may have failed over. So the first role is not logged until the other
    // site's state topic is readable, unless that role is standby.
    let is_other_site_unread = plan.is_some_and(|plan| plan.link == Link::Unreadable);
    if is_other_site_unread && role != Role::Standby && !logged.contains_key(name) {
        return;
    }

    if logged.insert(Arc::clone(name), role) != Some(role) {
        let clusters = mirror.inspector.cluster_names();
        info!(
            site = clusters.destination,
            mirror = &**name,
            "{}",
            role.in_words(clusters)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_without_a_direction_do_not_affect_the_role() {
        use Direction::{Conflict, Destination, Open, Source};

        for (directions, role) in [
            ([Open, Open], None),
            ([Open, Source], Some(Role::Standby)),
            ([Destination, Open], Some(Role::Active)),
            ([Destination, Source], Some(Role::PartlyActive)),
            ([Destination, Conflict], Some(Role::Conflict)),
        ] {
            assert_eq!(Role::of(&directions), role);
        }
    }
}
