//! Keeps the last plan of a pair for as long as its inputs are unchanged. A dozen jobs ask for the
//! plan after each change of a state topic, and making it takes time for every topic.

use parking_lot::Mutex;
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::side::BySide;

use crate::listings::Listings;

/// Identifies the content of both state topics. It must be read before that content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Versions {
    /// `None` for a state topic that is not being read.
    pub(super) states: BySide<Option<u64>>,
    pub(super) link: Link,
}

#[derive(Debug)]
struct Planned {
    versions: Versions,
    listings: Listings,
    plan: Plan,
}

#[derive(Debug, Default)]
pub(super) struct LastPlan(Mutex<Option<Planned>>);

impl LastPlan {
    /// The plan for these inputs. Calls `make` unless the last plan had the same ones.
    pub(super) fn or_make(
        &self,
        versions: Versions,
        listings: &Listings,
        make: impl FnOnce() -> Plan,
    ) -> Plan {
        let mut last = self.0.lock();
        last.take_if(|last| last.versions != versions || last.listings != *listings);

        let planned = last.get_or_insert_with(|| Planned {
            versions,
            listings: listings.clone(),
            plan: make(),
        });
        planned.plan.clone()
    }

    /// Call this after any other input has changed. It waits for a plan that is being made, so that
    /// one is discarded too.
    pub(super) fn discard(&self) {
        self.0.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use truemirror_domain::failback::planner::plan;
    use truemirror_domain::failback::snapshot::{Direction, Snapshot, StateTopic};

    use super::*;

    fn is_made(last: &LastPlan, versions: Versions, listings: &Listings) -> bool {
        let mut is_made = false;
        last.or_make(versions, listings, || {
            is_made = true;
            plan(&Snapshot {
                link: versions.link,
                topics: BTreeMap::new(),
                source_commands: None,
                destination_commands: None,
                first_active: Direction::Open,
                is_switching_all: false,
                state_topics: BySide::from_fn(|_| StateTopic::Unknown),
            })
        });
        is_made
    }

    #[test]
    fn a_plan_is_made_again_exactly_when_an_input_has_changed() {
        let last = LastPlan::default();
        let mut listings = Listings::default();
        let mut versions = Versions {
            states: BySide::from_fn(|_| None),
            link: Link::Unreadable,
        };
        assert!(is_made(&last, versions, &listings));
        assert!(!is_made(&last, versions, &listings));

        versions.states.source = Some(0);
        assert!(is_made(&last, versions, &listings));
        versions.states.destination = Some(1);
        assert!(is_made(&last, versions, &listings));
        versions.link = Link::Mutual;
        assert!(is_made(&last, versions, &listings));
        listings.released.insert("orders".into());
        assert!(is_made(&last, versions, &listings));
        last.discard();
        assert!(is_made(&last, versions, &listings));
        assert!(!is_made(&last, versions, &listings));
    }
}
