//! The readiness rule for prefixed and wildcard ACLs that the sync replaces with literal ACLs.
//! `domain::sync_scope` decides which.

use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::sync_scope::Narrowed;

use crate::facts::mirror::MirrorFacts;
use crate::verdict::{Finding, Severity};

const ACLS_IN_TEXT: usize = 5;

pub(crate) fn narrowed_acls_finding(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let narrowed = facts.with_acl_scope(|scope| {
        let lines = scope.narrowed().into_iter().map(|narrowed| {
            let Narrowed { rule, other_topic } = narrowed;
            let line = format!("{rule} also covers {other_topic}");
            line.escape_debug().to_string()
        });
        Vec::from_iter(lines)
    })?;
    let first_lines = narrowed.chunks(ACLS_IN_TEXT).next()?;

    let BySide {
        source,
        destination,
    } = facts.names();
    let text = format!(
        "truemirror replaces {} of the ACLs of {source} with literal ACLs on the mirrored topics, \
         to leave the other topics of {destination} alone\n\
         {}",
        narrowed.len(),
        first_lines.join("\n")
    );
    let remedy = format!(
        "after a move, applications need their own ACLs for new topics on {destination}; to copy \
         an ACL unchanged, name its resource or its principal in mirror.acls.include"
    );
    Some(Finding::new(
        Severity::Note,
        Code::AclsNarrowed,
        text,
        remedy,
    ))
}
