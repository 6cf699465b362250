//! A cache of the state records that a mirror keeps about consumer groups, such as which offsets
//! truemirror has committed. It is read at the start of each round, and kept up to date with that
//! round's writes. The caller chooses what to write.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::{Handle, Unavailable};
use truemirror_domain::state_topic::group_records::{
    GroupKey, GroupRecords, GroupValue, all_recorded_offsets, inherited_topics,
};

use crate::jobs::context::MirrorContext;

/// A new value for a key, or its removal.
pub(crate) type Change = (GroupKey, Option<GroupValue>);

/// The state records about groups, for a mirror that this process coordinates.
#[derive(Debug)]
pub(crate) struct RoundRecords {
    states: Handle,
    mirror: Arc<str>,
    pub(crate) all: GroupRecords,
    /// The keys of the groups whose offset was lost with a recreated topic, and cannot be restored
    /// until more of the topic is mirrored. This round has given them a lower offset. Their state
    /// records keep the offsets to restore (`limits`) only until the log has grown.
    pub(crate) awaiting_copy: Vec<GroupKey>,
}

impl RoundRecords {
    /// Returns the groups for which the mirror has committed offsets.
    pub(super) fn groups(&self) -> BTreeSet<Arc<str>> {
        all_recorded_offsets(&self.all)
            .map(|(_, group, _)| Arc::clone(group))
            .collect()
    }

    pub(crate) async fn read(context: &MirrorContext) -> Result<Self, Unavailable> {
        Ok(Self {
            all: context.states.group_records(&context.mirror).await?,
            awaiting_copy: Vec::new(),
            states: context.states.clone(),
            mirror: Arc::clone(&context.mirror),
        })
    }

    /// Writes the changes to the state topic. After an error the round must not act on them, and
    /// the next round reads the state records again.
    pub(crate) async fn write(&mut self, changes: Vec<Change>) -> Result<(), Unavailable> {
        if changes.is_empty() {
            return Ok(());
        }

        // An `Inherited` state record marks a topic whose consumer offsets predate this period of
        // mirroring, so that groups may need rewinding. The write is rejected if those state
        // records have changed since this round read them.
        let inherited = inherited_topics(&self.all);
        let due = changes.clone();
        let writing = self.states.decide(&self.mirror, move |draft, mirror| {
            draft.write_groups(mirror, &inherited, due)
        });
        if !writing.await? {
            return Err(Unavailable::Loading);
        }

        for (key, value) in changes {
            match value {
                Some(value) => self.all.insert(key, value),
                None => self.all.remove(&key),
            };
        }
        Ok(())
    }
}
