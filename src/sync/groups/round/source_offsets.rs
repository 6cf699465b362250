//! The first step of each round of offset sync: reads the offsets that the source's consumer groups
//! have committed for the mirrored partitions.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::listing::GroupListing;

use super::OffsetCopy;
use crate::groups::offsets::{Copies, OffsetsByGroup};
use crate::groups::read;
use crate::groups::records::RoundRecords;
use crate::groups::scope::Scope;
use crate::groups::stats::RoundStats;

/// A periodic round skips a source group coordinator that takes longer than this to respond.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);

/// After this many rounds in a row that could not read all groups, one round waits for the full
/// request timeout, so that the groups of a consistently slow group coordinator are synced too.
const SHORT_WAITS: u32 = 5;

impl OffsetCopy {
    fn coordinator_timeout(&self, scope: &Scope) -> Duration {
        let whole = self.context.request_timeout;
        match scope {
            Scope::All if self.short_waits == SHORT_WAITS => whole,
            Scope::All | Scope::Busy(_) => whole.min(COORDINATOR_TIMEOUT),
            Scope::Stopped(_) | Scope::Switching(_) => whole,
        }
    }

    /// Returns the offsets that the source's groups have committed for the partitions in `copies`.
    pub(super) async fn read_source(
        &mut self,
        scope: &Scope,
        copies: &Copies,
        records: &RoundRecords,
        stats: &mut RoundStats,
    ) -> OffsetsByGroup {
        let failed_before = stats.failed;
        let source = &self.context.source;
        let limit = self.coordinator_timeout(scope);
        let mut responses = if let Scope::Busy(groups) = scope {
            let groups = Vec::from_iter(groups.iter().cloned());
            read::read_named(source, &groups, &self.shares, limit, stats).await
        } else {
            let is_selected = |group: &str| self.settings.filter.matches(group);
            let known = self.listed_groups.get_or_insert_with(|| records.groups());
            let listing = GroupListing::read(source, &is_selected, known, limit).await;
            stats.note_coverage(source, &listing.coverage);
            self.shares.clear();
            listing.by_broker
        };
        self.carrier
            .extract_client_offsets(&self.context, &mut responses)
            .await;

        stats.note_unread_groups(&self.context.source, &responses);

        let copied: HashSet<_> = copies.keys().collect();
        let model = self.context.states.model();
        let mirrored = LazyCell::new(|| model.unstopped_topics(&self.context.mirror));

        let mut at_source = OffsetsByGroup::new();
        for (_, response) in responses {
            let Ok(response) = response else { continue };

            stats.others += response.others;
            stats.unstable += response.unstable;
            self.shares.extend(response.shares);

            for (group, offsets) in response.offsets {
                let Ok(mut offsets) = offsets else { continue };

                // A group without any stable offsets may be about to commit its first ones in the
                // mirrored topics, in a transaction that is still open.
                let is_new = offsets.is_empty();
                let uncopied: Vec<_> = offsets
                    .extract_if(.., |name, _| !copied.contains(name))
                    .collect();
                let reads_copied_topics = !offsets.is_empty();
                for (name, _) in uncopied {
                    if mirrored.contains(&name.topic) {
                        stats.has_unsynced_offsets = true;
                    } else if reads_copied_topics {
                        stats.other_inputs.insert(name.topic, Arc::clone(&group));
                    }
                }

                if (is_new || reads_copied_topics) && response.open.contains(&group) {
                    let group = in_prose(&group);
                    stats.deferred = Some(format!(
                        "group {group} has a pending transactional offset commit"
                    ));
                }
                if reads_copied_topics {
                    at_source.insert(group, offsets);
                }
            }
        }

        match scope {
            Scope::All if stats.failed == failed_before => {
                self.listed_groups = Some(at_source.keys().cloned().collect());
                self.short_waits = 0;
            }
            Scope::All => self.short_waits = (self.short_waits + 1) % (SHORT_WAITS + 1),
            Scope::Busy(_) | Scope::Stopped(_) | Scope::Switching(_) => {}
        }
        stats.groups = at_source.len();
        at_source
    }
}
