//! The readiness rule for ACL changes that were deliberately not synced. While a migration is
//! partly done, a removed ACL or a new Deny ACL on the source could lock out an application that
//! has already moved. `domain::migration::acls` decides which changes are withheld.

use truemirror_domain::migration::acls::Restriction;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;

use super::old_fences::recorded_fences;
use crate::facts::mirror::MirrorFacts;
use crate::verdict::{Finding, Severity};

const ACLS_IN_TEXT: usize = 5;

pub(crate) fn kept_acls_finding(facts: &MirrorFacts<'_>) -> Option<Finding> {
    if facts.active_at_source.is_empty() {
        return None;
    }

    let active_topics = facts.active_topics();
    let withheld =
        facts.with_acl_scope(|scope| Restriction::new(&active_topics, scope).withheld())?;

    // truemirror's own fences are not meant to be synced.
    let fences = recorded_fences(facts.pair_states, Some(facts.states));
    let denials = withheld
        .denials
        .iter()
        .filter(|rule| !fences.contains(rule));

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
    } = facts.names();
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
