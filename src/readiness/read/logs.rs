//! Reads the groups and the logs of both clusters, in the order on which their comparison depends.

use tokio::time::Instant;
use truemirror_domain::side::{BySide, Side};
use truemirror_inventory::Groups;
use truemirror_inventory::logs::{read_copies, read_originals};

use super::connections::Readers;
use crate::facts::details::Details;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::groups::{group_scopes_to_probe, noted_groups, syncs_groups};
use crate::rules::topics::TopicSurvey;
use crate::rules::wanted::{WantedGroups, needs_all_groups, wanted_groups, wanted_logs};

/// Reads the destination before the source. Then no synced offset looks ahead of its original.
pub(super) async fn read_groups(
    readers: &Readers<'_>,
    facts: &MirrorFacts<'_>,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> BySide<Groups> {
    let mut groups = BySide::from_fn(|_| Groups::NOT_ASKED);
    for side in [Side::Destination, Side::Source] {
        // A cluster that has not listed its topics gets no second wait.
        if facts.cluster(side).listing.is_known() {
            groups[side] = readers[side].groups(is_wanted).await;
        }
    }
    groups
}

/// Reads the copies before their originals. Then mirroring never puts a copy ahead. Call it after
/// [`read_groups`], so that each committed offset lies within its log.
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

    // A lost connection gets a second attempt. A silent leader gets no second wait.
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

/// Reads the groups and then the logs that the rules want.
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
    // The other site's mirror may select other groups than this site's.
    let noted = noted_groups(facts);
    let is_selected = |group: &str| {
        facts.setup.mirror.groups.filter.matches(group)
            || (!facts.is_local && noted.contains(group))
    };
    let WantedGroups::Named(named) = wanted else {
        return read_groups(readers, facts, &is_selected).await;
    };

    // A group with members on the destination needs a look even if its offsets are equal.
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
