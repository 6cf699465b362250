//! Plans the DeleteAcls requests that remove a set of deny ACLs. The controller scans all ACLs of
//! the cluster for each filter, so a filter for each ACL can keep it busy for minutes. A filter may
//! leave the topic or the principal open instead, if it then still matches nothing else.
//!
//! That is checked against a listing, so such a filter can also match an ACL that somebody has
//! created since. The response names the removed ACLs, and the caller creates any such ACL again
//! (`sync/access/denials.rs`).

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use super::acls::AclRule;

/// The controller rejects a request that would remove more ACLs (`MAX_RECORDS_PER_USER_OP`).
const ACLS_PER_REQUEST: usize = 10_000;

/// Bounds the time for which one request occupies the controller.
const FILTERS_PER_REQUEST: usize = 200;

/// Selects among ACLs that differ only in their topic and their principal. `None` matches any.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Filter {
    pub topic: Option<Arc<str>>,
    pub principal: Option<Arc<str>>,
}

fn filters_that_match(rule: &AclRule) -> [Filter; 4] {
    let topic = Some(&rule.resource_name);
    let principal = Some(&rule.principal);
    let pairs = [
        (None, None),
        (topic, None),
        (None, principal),
        (topic, principal),
    ];
    pairs.map(|(topic, principal)| Filter {
        topic: topic.cloned(),
        principal: principal.cloned(),
    })
}

/// Returns the filters of each request. Together they match all of `rules`, and no other ACL of
/// `existing`, which has the cluster's ACLs that differ from `rules` only in topic and principal.
pub fn requests(rules: &BTreeSet<AclRule>, existing: &BTreeSet<AclRule>) -> Vec<Vec<Filter>> {
    let mut requests: Vec<Vec<Filter>> = Vec::new();
    let mut room = 0;
    for (filter, count) in fewest_filters(rules, existing) {
        match requests.last_mut() {
            Some(last) if count <= room && last.len() < FILTERS_PER_REQUEST => last.push(filter),
            _ => {
                requests.push(vec![filter]);
                room = ACLS_PER_REQUEST;
            }
        }
        room -= count;
    }
    requests
}

/// Repeatedly takes the filter that matches the most remaining ACLs. Returns each filter with the
/// number of all ACLs that it matches.
fn fewest_filters(rules: &BTreeSet<AclRule>, existing: &BTreeSet<AclRule>) -> Vec<(Filter, usize)> {
    let mut matches: BTreeMap<Filter, Vec<&AclRule>> = BTreeMap::new();
    for rule in rules {
        for filter in filters_that_match(rule) {
            matches.entry(filter).or_default().push(rule);
        }
    }
    // Drop each filter that would also remove an ACL that must stay. A filter with both a topic and
    // a principal matches a single ACL, so every rule keeps at least that filter.
    for filter in existing.difference(rules).flat_map(filters_that_match) {
        if filter.topic.is_none() || filter.principal.is_none() {
            matches.remove(&filter);
        }
    }

    // Of two filters with the same count, the one that names a topic sorts higher. It is preferred,
    // because it cannot match an ACL that somebody creates for another topic meanwhile.
    let mut candidates: BinaryHeap<_> = matches
        .into_iter()
        .filter(|(_, matched)| matched.len() <= ACLS_PER_REQUEST)
        .map(|(filter, matched)| (matched.len(), filter, matched))
        .collect();

    let mut remaining: BTreeSet<&AclRule> = rules.iter().collect();
    let mut chosen = Vec::new();
    while let Some((earlier_gain, filter, matched)) = candidates.pop() {
        let gain = matched
            .iter()
            .filter(|rule| remaining.contains(*rule))
            .count();
        if gain == earlier_gain {
            for rule in &matched {
                remaining.remove(rule);
            }
            chosen.push((filter, matched.len()));
        } else if gain > 0 {
            candidates.push((gain, filter, matched));
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::write_fence::denial;

    /// Each word is a topic and a principal of one letter.
    fn denials(text: &str) -> BTreeSet<AclRule> {
        let words = text.split_whitespace().map(|word| word.split_at(1));
        words
            .map(|(topic, principal)| denial(&topic.into(), &principal.into()))
            .collect()
    }

    fn grid(topics: usize, principals: usize) -> BTreeSet<AclRule> {
        let name = |number: usize| Arc::from(number.to_string());
        (0..topics * principals)
            .map(|index| denial(&name(index / principals), &name(index % principals)))
            .collect()
    }

    #[test]
    fn a_filter_is_as_wide_as_the_other_denials_allow() {
        for (ours, others, expected) in [
            ("", "ax", ""),
            ("ax", "", "ax"),
            ("ax ay bx by", "", "**"),
            ("ax ay bx by cx cy", "dz", "*x *y"),
            ("ax ay bx by", "cx cy", "a* b*"),
            ("ax bx", "ay by cx", "ax bx"),
            ("ax bx cx du dv dw", "ez", "*x d*"),
        ] {
            let existing = &denials(ours) | &denials(others);
            let filters = requests(&denials(ours), &existing).concat();

            let name = |name: Option<Arc<str>>| name.as_deref().unwrap_or("*").to_owned();
            let texts = filters
                .into_iter()
                .map(|one| name(one.topic) + &name(one.principal));
            let texts = Vec::from_iter(BTreeSet::from_iter(texts));
            assert_eq!(texts.join(" "), expected, "{ours} beside {others}");
        }
    }

    #[test]
    fn a_denial_that_a_lagging_broker_does_not_show_is_removed_too() {
        assert_eq!(requests(&denials("ax"), &denials("")).concat().len(), 1);
    }

    #[test]
    fn a_request_removes_at_most_ten_thousand_acls() {
        for (topics, principals, expected) in [
            (200, 50, vec![1]),
            (200, 60, vec![50, 10]),
            (10_001, 1, [vec![200; 50], vec![1]].concat()),
        ] {
            let rules = grid(topics, principals);
            let sizes = Vec::from_iter(requests(&rules, &rules).iter().map(Vec::len));
            assert_eq!(sizes, expected, "{topics} topics, {principals} principals");
        }
    }
}
