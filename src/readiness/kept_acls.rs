//! The note about revocations that do not reach the destination between two switches. Must not
//! decide which: `domain::migration::acls` does.

use std::collections::BTreeSet;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::migration::acls::ActiveTopics;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;

use crate::verdict::{Finding, Severity};
use crate::view::MirrorView;

const ACLS_IN_TEXT: usize = 5;

impl MirrorView<'_> {
    pub(crate) fn active_topics(&self) -> ActiveTopics {
        match self.plan {
            Some(plan) => plan.active_topics(),
            None => self
                .states
                .active_topics(self.mirror, &self.inspector.mirror.topics.filter.prefix),
        }
    }

    /// The ACLs that this mirror or its pair has recorded.
    pub(crate) fn copied_acls(&self) -> BTreeSet<AclRule> {
        let mut copied = self.states.copied_acls(self.mirror);
        if let Some((pairing, states)) = self.pairing.zip(self.pair_states) {
            copied.extend(states.copied_acls(&pairing.names.pair));
        }
        copied
    }

    pub(crate) fn kept_acls_finding(&self) -> Option<Finding> {
        let filter = &self.inspector.mirror.acls.filter;
        if filter.is_empty() || self.active_at_source.is_empty() {
            return None;
        }

        let acls = BySide {
            source: self.source.access.value()?.acls.as_ref()?,
            destination: self.destination.access.value()?.acls.as_ref()?,
        };
        let withheld = self.active_topics().withheld(acls, &self.copied_acls());
        let denials = withheld
            .denials
            .into_iter()
            .filter(|rule| filter.matches(rule));

        let lines: Vec<_> = withheld
            .removals
            .into_iter()
            .map(|rule| format!("kept: {rule}"))
            .chain(denials.map(|rule| format!("not synced: {rule}")))
            .map(|line| line.escape_debug().to_string())
            .collect();
        let first_lines = lines.chunks(ACLS_IN_TEXT).next()?;

        let BySide {
            source,
            destination,
        } = self.names();
        let text = format!(
            "truemirror did not sync {} ACL {} from {source} to {destination}, because this could \
             lock out an application\n\
             {}",
            lines.len(),
            if lines.len() == 1 {
                "change"
            } else {
                "changes"
            },
            first_lines.join("\n")
        );
        let remedy = format!(
            "make the same change on {destination} only if the application no longer needs access \
             there"
        );
        Some(Finding::new(Severity::Note, Code::AclsKept, text, remedy))
    }
}
