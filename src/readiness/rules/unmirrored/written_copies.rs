//! The readiness rule for the kept copy of a deleted topic that clients write to. This happens when
//! an application uses the name again after a switch, and finds the copy. Neither mirror copies it,
//! so the new records exist on one cluster only.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_coordinator::ReadModel;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::unmirrored::{Contents, UnmirroredCause};
use truemirror_inventory::ClusterFacts;

use crate::facts::mirror::MirrorFacts;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{in_command, in_words, topic_command};
use crate::verdict::Finding;
use crate::verdict::Severity::{ActionNeeded, Blocker, Wait};

const NEW_RECORDS: Check = Check {
    severity: Wait,
    subject: "whether clients have written to the copy of a deleted topic",
};

/// What truemirror has read of each copy of a deleted topic that `mirror` keeps on `cluster`.
fn deleted_copies(
    states: &ReadModel,
    mirror: &Arc<str>,
    cluster: &ClusterFacts,
) -> BTreeMap<Arc<str>, Contents> {
    let mut notes = states.unmirrored(mirror);
    notes.retain(|name, note| {
        note.cause == UnmirroredCause::Deleted
            && cluster.topic_id(name) == Some(note.ids.destination)
    });

    let copies = states.kept_copies(mirror).into_iter();
    copies
        .filter(|(name, _)| notes.contains_key(name))
        .map(|(name, copy)| (name, copy.contents))
        .collect()
}

/// The copies that the reverse mirror keeps on this mirror's source, while that cluster is active.
pub(crate) fn copies_on_active_cluster(facts: &MirrorFacts<'_>) -> BTreeMap<Arc<str>, Contents> {
    match facts.pairing.zip(facts.pair_states) {
        Some((pairing, states)) if !facts.active_at_source.is_empty() => {
            deleted_copies(states, &pairing.names.pair, facts.source)
        }
        _ => BTreeMap::new(),
    }
}

/// A switch would leave these records behind, so this is a blocker. The copies are read only once a
/// minute, so their current end offsets count too.
pub(crate) fn written_on_active_cluster(
    facts: &MirrorFacts<'_>,
    unchecked: &mut Unchecked,
) -> Option<Finding> {
    let copies = copies_on_active_cluster(facts);
    let is_written = |topic: &Arc<str>| match copies.get(topic) {
        Some(read) if read.has_own_records() || has_grown(facts, topic, read)? => Ok(Some(())),
        Some(_) | None => Ok(None),
    };
    let written = unchecked.each(NEW_RECORDS, copies.keys(), is_written);
    let topics: Vec<_> = written.into_keys().collect();
    if topics.is_empty() {
        return None;
    }

    let BySide {
        source,
        destination,
    } = facts.names();
    let text = format!(
        "clients have written to {} on {source}, and these records have no standby\n\
         this is the kept copy of a topic that was deleted on {destination}, so it is not mirrored",
        in_words(&topics)
    );
    let remedy = format!(
        "to mirror it to {destination}, with the records from before the deletion, make it \
         active: truemirror failover --mirror {} --topics {}\n\
         if the topic was deleted intentionally and its records are not needed, delete it on \
         {source} too",
        facts.pairing?.names.pair,
        in_command(&topics)
    );
    Some(Finding::new(Blocker, Code::DeletedTopicInUse, text, remedy).about(topics))
}

fn has_grown(facts: &MirrorFacts<'_>, topic: &Arc<str>, read: &Contents) -> Result<bool, Unread> {
    let is_unread = |(index, end): (i32, i64)| {
        let partition = read.partitions.get(&index);
        end > partition.map_or(0, |partition| partition.read_end)
    };
    let mut ends = facts.end_offsets(Side::Source, topic)?.into_iter();
    Ok(read.is_complete && ends.any(is_unread))
}

/// Reports the written copies on this mirror's destination, unless the reverse mirror does.
pub(crate) fn written_on_destination(facts: &MirrorFacts<'_>) -> Option<Finding> {
    if facts.pairing.is_some() && !facts.active_at_destination.is_empty() {
        return None;
    }

    let mut copies = deleted_copies(facts.states, facts.mirror, facts.destination);
    copies.retain(|_, contents| contents.has_own_records());
    let topics: Vec<_> = copies.into_keys().collect();
    if topics.is_empty() {
        return None;
    }

    let BySide {
        source,
        destination,
    } = facts.names();
    let text = format!(
        "{} on {destination} has records that {source} never had\n\
         this is the kept copy of a topic that was deleted on {source}, so it is not mirrored",
        in_words(&topics)
    );
    let remedy = format!(
        "if applications need these records, make it active: {}\n\
         if the topic was deleted intentionally and its records are not needed, delete it on \
         {destination} too",
        topic_command(facts, "failover", &topics)
    );
    Some(Finding::new(ActionNeeded, Code::DeletedTopicInUse, text, remedy).about(topics))
}
