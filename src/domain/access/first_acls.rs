//! Finds the ACLs that could lock clients out of a cluster if they were mirrored to it. The caller
//! checks whether the cluster allows access by default.
//!
//! With `allow.everyone.if.no.acl.found=true`, everybody may use a resource until it has an ACL.
//! Its first ACL ends that for all principals, even if the ACL only allows something.

use std::collections::BTreeSet;

use super::acls::{AclChanges, AclRule, PatternType};
use super::authorizer::{ALL_NAMES, ANY_ENDING, Acls};

/// True if the ACL applies to a resource that has none of the `existing` ACLs.
pub fn is_first_acl(rule: &AclRule, existing: &Acls) -> bool {
    let name = &*rule.resource_name;
    let least_guarded = match rule.pattern_type {
        PatternType::Literal if name == ALL_NAMES => ANY_ENDING.to_string(),
        PatternType::Literal => name.to_owned(),
        PatternType::Prefixed => format!("{name}{ANY_ENDING}"),
    };
    !existing.guards(rule.resource_type, &least_guarded)
}

/// Those of the ACLs to create that would be the first ACL of some resource.
pub fn first_acls(changes: &AclChanges, existing: &Acls) -> BTreeSet<AclRule> {
    let creations = changes.create.iter();
    creations
        .filter(|rule| is_first_acl(rule, existing))
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::authorizer::example_rules;

    #[test]
    fn an_acl_is_the_first_if_it_covers_a_resource_that_has_no_acl() {
        for (existing, new, is_first) in [
            ("", "shop Read orders", true),
            ("", "!shop Write orders", true),
            ("other Read orders", "shop Read orders", false),
            ("other Read g:orders", "shop Read orders", true),
            ("other Read ord+", "shop Read orders", false),
            ("other Read ord+", "shop Read orders+", false),
            ("other Read orders", "shop Read orders+", true),
            ("other Read orders+", "shop Read ord+", true),
            ("other Read orders+", "shop Read *", true),
            ("other Read *", "shop Read *", false),
            ("other Read *", "shop Read ord+", false),
        ] {
            let acls = Acls::new(&example_rules(existing));
            let found = is_first_acl(&example_rules(new)[0], &acls);
            assert_eq!(found, is_first, "{new} after {existing:?}");
        }
    }
}
