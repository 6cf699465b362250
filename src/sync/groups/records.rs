//! A cache of a mirror's state records about consumer groups, such as which offsets truemirror has
//! committed. It is read from the state topic at the start of a sync round, and kept up to date
//! with that round's writes. The caller chooses what to write.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::{Handle, Unavailable};
use truemirror_domain::state_topic::group_records::{
    GroupKey, GroupRecords, GroupValue, all_recorded_offsets, inherited_topics,
};

use crate::jobs::context::MirrorContext;

/// A new value for a key, or its removal.
pub(crate) type Change = (GroupKey, Option<GroupValue>);

/// The records of a mirror that this process coordinates.
#[derive(Debug)]
pub(crate) struct RoundRecords {
    states: Handle,
    mirror: Arc<str>,
    pub(crate) all: GroupRecords,
    /// The records of groups that received a safe offset in a recreated topic in this round. They
    /// keep their limits only until the copy has grown.
    pub(crate) awaiting_copy: Vec<GroupKey>,
}

impl RoundRecords {
    /// The groups for which the mirror has committed offsets.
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

    /// Writes the changes. After an error the round must not act on them, and the next round reads
    /// the records again.
    pub(crate) async fn write(&mut self, changes: Vec<Change>) -> Result<(), Unavailable> {
        if changes.is_empty() {
            return Ok(());
        }

        // The coordinator rejects the write if the inherited topics have changed since the read.
        let inherited = inherited_topics(&self.all);
        let is_written = self
            .states
            .write_groups(&self.mirror, inherited, changes.clone())
            .await?;
        if !is_written {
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
