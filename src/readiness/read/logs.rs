//! Reads the consumer offsets and log offsets of both clusters for a readiness check. Both keep
//! advancing, so the order matters: the destination is read before the source, and groups before
//! logs. Otherwise a healthy mirror could appear to be ahead of its source.

use tokio::time::Instant;
use truemirror_domain::side::{BySide, Side};
use truemirror_inventory::Groups;
use truemirror_inventory::logs::{read_copies, read_originals};

use super::connections::Readers;
use crate::facts::details::Details;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::consumers::groups::{group_scopes_to_probe, noted_groups, syncs_groups};
use crate::rules::topics::TopicSurvey;
use crate::rules::wanted::{WantedGroups, needs_all_groups, wanted_groups, wanted_logs};

/// Reads the destination before the source, so that no synced offset appears ahead of the source's.
pub(super) async fn read_groups(
    readers: &Readers<'_>,
    facts: &MirrorFacts<'_>,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> BySide<Groups> {
    let mut groups = BySide::from_fn(|_| Groups::NOT_ASKED);
    for side in [Side::Destination, Side::Source] {
        // Do not wait again for a cluster that has already failed to list its topics.
        if facts.cluster(side).listing.is_known() {
            groups[side] = readers[side].groups(is_wanted).await;
        }
    }
    groups
}

/// Reads the log offsets, on the destination before the source, so that ongoing mirroring never
/// makes a destination log appear ahead. Call it after [`read_groups`], so that each committed
/// offset lies within its log.
#[truemirror_host::boxed]
pub(super) async fn read_logs(
    readers: &Readers<'_>,
    facts: &MirrorFacts<'_>,
    topics: BySide<TopicNames>,
    details: &mut Details,
) {
    let partitions = BySide::from_fn(|side| {
        let of_topics = topics[side]
            .iter()
            .flat_map(|topic| facts.cluster(side).listed_partitions(topic));
        Vec::from_iter(of_topics)
    });
    let time_limit = readers.source.time_limit;

    // Retry once after a lost connection, but not after a timeout.
    let begun = Instant::now();
    for _ in 0..2 {
        details.copies = read_copies(
            readers.destination.cluster,
            &partitions.destination,
            time_limit,
        )
        .await;
        details.originals =
            read_originals(readers.source.cluster, &partitions.source, time_limit).await;

        let is_complete =
            details.copies.unknown().is_empty() && details.originals.unknown().is_empty();
        if is_complete || begun.elapsed() >= time_limit {
            return;
        }
    }
}

/// Reads the consumer groups and then the logs that the readiness rules need.
#[truemirror_host::boxed]
pub(super) async fn read_positions(
    readers: &Readers<'_>,
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
    details: &mut Details,
) {
    if let Some(scopes) = group_scopes_to_probe(facts, survey) {
        details.hidden_groups = readers.source.hidden_groups(scopes).await.into();
    }

    let mut wanted = wanted_groups(facts, survey);
    loop {
        details.groups = read_wanted_groups(readers, facts, survey, &wanted).await;
        let topics = BySide::from_fn(|side| wanted_logs(&facts.with(details), survey, side));
        read_logs(readers, facts, topics, details).await;

        if matches!(wanted, WantedGroups::All) || !needs_all_groups(&facts.with(details), survey) {
            return;
        }
        wanted = WantedGroups::All;
    }
}

async fn read_wanted_groups(
    readers: &Readers<'_>,
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
    wanted: &WantedGroups,
) -> BySide<Groups> {
    // The mirror at the other site may select other groups than this site's configuration does. So
    // for that mirror, also read the groups for which its state topic records a difference.
    let noted = noted_groups(facts);
    let is_selected = |group: &str| {
        facts.setup.mirror.groups.filter.matches(group)
            || (!facts.is_local && noted.contains(group))
    };
    let WantedGroups::Named(named) = wanted else {
        return read_groups(readers, facts, &is_selected).await;
    };

    // A group with members on the destination must be checked even if its offsets are in sync.
    let mut named = named.clone();
    if syncs_groups(facts, survey) {
        match readers.destination.groups_with_members().await {
            Ok(active) => named.extend(active),
            Err(cause) => return BySide::from_fn(|_| Groups::unlisted(Err(cause.clone()))),
        }
    }

    named.retain(|group| is_selected(group) && *group != facts.setup.group);
    if named.is_empty() {
        return BySide::from_fn(|_| Groups::unlisted(Ok(())));
    }
    read_groups(readers, facts, &|group| named.contains(group)).await
}
