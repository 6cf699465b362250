//! The summary that `truemirror failover` shows before it asks for confirmation: whether the source
//! cluster is reachable, which topics move, what may be lost, and whether a lossless `switch` is
//! possible instead. It stays a few lines long however many topics there are, so that it fits on
//! the screen.

use std::sync::Arc;

use truemirror_domain::failover::loss::Loss;
use truemirror_domain::side::BySide;
use truemirror_readiness::{SourceContact, last_complete_copy};
use truemirror_terminal::output::{abridged, counted};

use crate::operate::output::clusters::Clusters;
use crate::operate::topics::TopicArgs;

const NAMED_TOPICS: usize = 5;

pub(crate) struct FailoverPrompt<'q> {
    pub(crate) clusters: &'q Clusters,
    pub(crate) selected: &'q TopicArgs,
    /// The topics that move, sorted.
    pub(crate) topics: &'q [Arc<str>],
    pub(crate) contact: SourceContact,
    /// Whether the command has `--abandon-source`, so that no more records will be mirrored.
    pub(crate) abandons_source: bool,
    /// Whether a switch of these topics is blocked by something other than an unreachable source.
    pub(crate) is_switch_refused: bool,
    /// Whether some topics are no longer mirrored. A switch is not an alternative for those.
    pub(crate) has_unmirrored_topics: bool,
    /// The records that only the source has now.
    pub(crate) loss: Loss,
    /// The number of warnings printed before this summary. They may have scrolled off the screen.
    pub(crate) warnings: usize,
}

impl FailoverPrompt<'_> {
    pub(crate) fn text(&self) -> String {
        let destination = self.clusters.names().destination;
        let mut lines = vec![
            self.contact_line(),
            format!(
                "A failover makes {destination} active for {}: {}",
                counted(self.topics.len(), "topic"),
                abridged(self.topics, NAMED_TOPICS)
            ),
        ];
        let complete = last_complete_copy(self.loss, self.clusters.names());
        lines.extend(complete.map(|line| line + "."));
        lines.push(self.loss_lines());

        if self.warnings > 0 {
            lines.push(format!(
                "You may lose more than that: see the {} above.",
                if self.warnings == 1 {
                    "warning"
                } else {
                    "warnings"
                }
            ));
        }
        if !self.clusters.is_pair() {
            lines.push(format!(
                "{}a failover cannot be undone, and failback requires a reverse mirror. To suspend \
                 mirroring instead, run truemirror pause.",
                self.clusters.prefix()
            ));
        }
        lines.extend(self.alternative());
        lines.join("\n") + "\n"
    }

    fn contact_line(&self) -> String {
        let source = self.clusters.names().source;
        match self.contact {
            SourceContact::Reachable => {
                format!("{source} IS STILL REACHABLE, and clients may still be writing to it.")
            }
            SourceContact::Blocked => format!(
                "{source} IS STILL UP, but authentication, TLS or a quota is blocking truemirror. \
                 Clients may still be writing to it."
            ),
            SourceContact::Unreachable => format!("{source} is unreachable."),
            SourceContact::Unknown => format!(
                "truemirror cannot tell whether {source} is up. Clients may still be writing to it."
            ),
        }
    }

    fn loss_lines(&self) -> String {
        let BySide {
            source,
            destination,
        } = self.clusters.names();
        let amount = self.loss.amount();
        if self.contact == SourceContact::Reachable && self.abandons_source {
            format!("With --abandon-source, you lose {amount}, and all later writes to {source}.")
        } else if self.contact == SourceContact::Reachable {
            format!(
                "If {source} went down now, you would lose {amount}. As long as it is reachable, \
                 mirroring catches up before the failover.\n\
                 You will lose any subsequent writes to {source}, open transactions, and \
                 unmirrored records in paused or FAILED partitions."
            )
        } else {
            format!(
                "You may lose {amount}.\n\
                 Transactions may be incomplete on {destination}, and consumers will reprocess \
                 their most recent records."
            )
        }
    }

    fn alternative(&self) -> Option<String> {
        let source = self.clusters.names().source;
        let advice = match self.contact {
            _ if self.has_unmirrored_topics => return None,
            SourceContact::Reachable if self.is_switch_refused => {
                return Some(
                    "Switching is currently blocked. To see why, run: truemirror status".to_owned(),
                );
            }
            SourceContact::Reachable => "To avoid data loss, run this instead".to_owned(),
            SourceContact::Blocked => {
                "To avoid data loss, fix the cause and run this instead".to_owned()
            }
            SourceContact::Unknown => {
                format!("To avoid data loss if {source} is still up, run this instead")
            }
            SourceContact::Unreachable => return None,
        };
        Some(format!(
            "{advice}: {}",
            self.clusters.command("switch", self.selected)
        ))
    }
}
