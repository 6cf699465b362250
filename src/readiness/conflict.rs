//! The finding about a conflict: the last command of each site, and the records that only each
//! cluster has.

use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::commands::{Promotion, PromotionCause};
use truemirror_inventory::{ClusterInventory, TopicEnds};

use crate::last_command::utc_time;
use crate::view::MirrorView;
use crate::words::{for_command, in_words};
use crate::{Finding, Severity};

impl MirrorView<'_> {
    /// A conflict is about both mirrors, so only the verdict on the mirror of this site has it.
    pub(crate) async fn conflict_finding(&self) -> Option<Finding> {
        let (pairing, plan) = self.pairing.zip(self.plan)?;
        if !self.is_local || self.conflicts.is_empty() {
            return None;
        }
        let topics: Vec<Arc<str>> = self.conflicts.iter().cloned().collect();

        let planned = || topics.iter().filter_map(|name| plan.topics.get(name));
        let source_commands = planned().filter_map(|topic| topic.source_command);
        let destination_commands = planned().filter_map(|topic| topic.destination_command);

        let (at_source, at_destination) = tokio::join!(
            self.source.high_watermarks(&topics),
            self.destination.high_watermarks(&topics),
        );
        let mut sites = [
            self.describe_site(self.source, last_command(source_commands), &at_source),
            self.describe_site(
                self.destination,
                last_command(destination_commands),
                &at_destination,
            ),
        ];
        // The order of the names does not depend on who asks, so both sites show the same text.
        sites.sort();

        let words = in_words(&topics);
        let cause = match planned().find_map(|topic| topic.lost_records_at) {
            Some(side) => format!(
                "the state topic on {} has lost the state of {words}, so the active cluster is \
                 unknown",
                self.cluster(side).name()
            ),
            None => format!("split brain: both clusters became active for {words}"),
        };
        let text = format!(
            "{cause}\nboth remain writable, and nothing is being mirrored\n{}",
            sites.join("\n")
        );
        let mut clusters = [self.source, self.destination].into_iter();
        let remedy = match clusters.find(|cluster| cluster.listing.is_unknown()) {
            // A start is refused until both clusters answer.
            Some(silent) => format!(
                "move all clients to one cluster\n\
                 when {} is reachable again, get the command that resolves the conflict from: \
                 truemirror status",
                silent.name()
            ),
            None => pairing
                .names
                .choice(|mirror| pairing.start_step(mirror, for_command(&topics)))
                .join("\n"),
        };
        Some(Finding::new(Severity::Obstacle, Code::Conflict, text, remedy).about(topics))
    }

    fn describe_site(&self, site: &ClusterInventory, command: String, ends: &TopicEnds) -> String {
        let name = site.name();
        match self.count_unshared_offsets(site, ends) {
            Some(0) => format!("{name}: {command}; no records exist only on this cluster"),
            Some(1) => format!("{name}: {command}; at most 1 record exists only on this cluster"),
            Some(count) => {
                format!("{name}: {command}; at most {count} records exist only on this cluster")
            }
            None => {
                format!(
                    "{name}: {command}; its records cannot be counted because it is unreachable"
                )
            }
        }
    }

    /// The number of offsets that one cluster has behind the records that both are known to have.
    /// Control records count too, so it is an upper limit of records. `None` if an end is unknown.
    fn count_unshared_offsets(&self, site: &ClusterInventory, ends: &TopicEnds) -> Option<i64> {
        let mut count = 0_i64;
        for name in self.conflicts {
            if site.listing.value()?.id_of(name).is_none() {
                continue;
            }
            let ends = ends.get(name)?;
            let partitions = i32::try_from(ends.len()).ok()?;
            let ids = self.topic_ids(name);
            let common_records = self.ask_earlier(|earlier| {
                earlier.shared(name, ids.source, ids.destination, partitions)
            });

            for (end, common) in ends.values().zip(common_records) {
                count = count.saturating_add(end.saturating_sub(common.below).max(0));
            }
        }
        Some(count)
    }
}

/// The latest of one site's commands, in words.
fn last_command(commands: impl Iterator<Item = Promotion>) -> String {
    let Some(last) = commands.max_by_key(|command| command.time_ms) else {
        return "no switch or failover recorded".to_owned();
    };

    let time = utc_time(last.time_ms);
    match last.cause {
        PromotionCause::Switch => format!("switch at {time}"),
        PromotionCause::Failover | PromotionCause::NeedlessFailover => {
            format!("failover at {time}")
        }
        PromotionCause::Release => format!("made writable manually, detected at {time}"),
    }
}
