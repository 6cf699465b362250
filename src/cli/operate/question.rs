//! The facts in front of the "yes" of a failover. They have a few lines however many topics there
//! are, so that they stay on the screen. Must not send requests.

use std::sync::Arc;

use truemirror_domain::failover::loss::Loss;
use truemirror_domain::side::BySide;
use truemirror_readiness::SourceContact;
use truemirror_terminal::output::{abridged, counted};

use super::clusters::Clusters;
use super::topics::TopicArgs;

const NAMED_TOPICS: usize = 5;

pub(super) struct Question<'q> {
    pub(super) clusters: &'q Clusters,
    pub(super) selected: &'q TopicArgs,
    /// The topics that move, sorted.
    pub(super) topics: &'q [Arc<str>],
    pub(super) contact: SourceContact,
    /// The command has `--abandon-source`, so it copies no further record.
    pub(super) abandons_source: bool,
    /// A finding other than the contact to the source would refuse a switch of these topics.
    pub(super) is_switch_refused: bool,
    /// The records that only the source has now.
    pub(super) loss: Loss,
    /// The number of warnings in front of the question, which can have left the screen.
    pub(super) warnings: usize,
}

impl Question<'_> {
    pub(super) fn text(&self) -> String {
        let destination = self.clusters.names().destination;
        let mut lines = vec![
            self.contact_line(),
            format!(
                "A failover makes {destination} active for {}: {}",
                counted(self.topics.len(), "topic"),
                abridged(self.topics, NAMED_TOPICS)
            ),
            self.loss_lines(),
        ];

        if self.warnings > 0 {
            lines.push(format!(
                "Read the {} above: more can be lost.",
                counted(self.warnings, "WARNING")
            ));
        }
        if !self.clusters.is_pair() {
            lines.push(format!(
                "{}that is one-way: only a mirror in the other direction leads back (pause is \
                 reversible).",
                self.clusters.prefix()
            ));
        }
        lines.extend(self.alternative());
        lines.join("\n") + "\n"
    }

    fn contact_line(&self) -> String {
        let source = self.clusters.names().source;
        match self.contact {
            SourceContact::Answers => {
                format!("{source} ANSWERS, and its clients may still write there.")
            }
            SourceContact::Hindered => format!(
                "{source} IS ALIVE, but a login, TLS or a quota hinders truemirror. Its clients \
                 may still write there."
            ),
            SourceContact::Silent => format!("{source} does not answer."),
            SourceContact::Unknown => format!(
                "It is unknown whether {source} answers. Its clients may still write there."
            ),
        }
    }

    fn loss_lines(&self) -> String {
        let BySide {
            source,
            destination,
        } = self.clusters.names();
        let amount = self.loss.amount();
        if self.contact == SourceContact::Answers && self.abandons_source {
            format!("With --abandon-source it loses {amount}, and all later writes at {source}.")
        } else if self.contact == SourceContact::Answers {
            format!(
                "{destination} lacks {amount} now. The failover copies the last records while \
                 {source} answers.\n\
                 It loses later writes at {source}, open transactions, and the missing records of \
                 paused or FAILED partitions."
            )
        } else {
            format!(
                "It can lose {amount}.\n\
                 A transaction can be incomplete at {destination}, and groups repeat their last \
                 work."
            )
        }
    }

    fn alternative(&self) -> Option<String> {
        let source = self.clusters.names().source;
        let advice = match self.contact {
            SourceContact::Answers if self.is_switch_refused => {
                return Some(
                    "A switch would be refused now. For the remedy, run: truemirror status"
                        .to_owned(),
                );
            }
            SourceContact::Answers => "To lose nothing, run instead".to_owned(),
            SourceContact::Hindered => {
                "To lose nothing, remove that cause, and run instead".to_owned()
            }
            SourceContact::Unknown => format!("To lose nothing if {source} lives, run instead"),
            SourceContact::Silent => return None,
        };
        Some(format!(
            "{advice}: {}",
            self.clusters.command("switch", self.selected)
        ))
    }
}
