//! Reads and changes the records about the groups of a mirror that this process coordinates. Must not decide what they say.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::handle::{Handle, Unavailable};
use crate::domain::group_records::{Ends, GroupKey, GroupRecords, GroupValue};
use crate::domain::route;
use crate::domain::shard::Draft;

impl Handle {
    async fn ask_about_groups<T: Send + 'static>(
        &self,
        mirror: &Arc<str>,
        act: impl FnOnce(&mut Draft<'_>, &Arc<str>) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let name = Arc::clone(mirror);
        let place = |count| route::of_mirror(mirror, count);
        self.ask(place, move |draft| act(draft, &name)).await
    }

    /// All records of the mirror about groups. The answer gives the right to decide by them.
    pub(crate) async fn group_records(
        &self,
        mirror: &Arc<str>,
    ) -> Result<GroupRecords, Unavailable> {
        self.ask_about_groups(mirror, |draft, mirror| draft.group_records(mirror))
            .await
    }

    /// See [`Draft::write_groups`].
    pub(crate) async fn write_groups(
        &self,
        mirror: &Arc<str>,
        inherited: BTreeMap<Arc<str>, Ends>,
        changes: Vec<(GroupKey, Option<GroupValue>)>,
    ) -> Result<bool, Unavailable> {
        self.ask_about_groups(mirror, move |draft, mirror| {
            draft.write_groups(mirror, &inherited, changes)
        })
        .await
    }

    /// See [`Draft::inherit_commits`].
    pub(crate) async fn inherit_commits(
        &self,
        mirror: &Arc<str>,
        topic: Arc<str>,
        ends: Ends,
    ) -> Result<(), Unavailable> {
        self.ask_about_groups(mirror, move |draft, mirror| {
            draft.inherit_commits(mirror, &topic, &ends);
        })
        .await
    }
}
