//! Tests of a mirror's scope, and an example of one for the tests of other modules.

use super::*;
use crate::access::authorizer::example_rules;

/// Selects the topics that begin with `prefix`. It excludes the topic and the group `excluded`, and
/// names the principal `User:named`.
pub(crate) struct Prefix(pub(crate) &'static str);

impl Selection for Prefix {
    fn syncs_nothing(&self) -> bool {
        false
    }

    fn inclusion(&self, rule: &AclRule) -> Inclusion {
        if self.names_principal(&rule.principal) {
            Inclusion::Named
        } else {
            Inclusion::General
        }
    }

    fn names_principal(&self, principal: &str) -> bool {
        principal == "User:named"
    }

    fn selects_topic(&self, name: &str) -> bool {
        name.starts_with(self.0) && name != "excluded"
    }

    fn may_select_topic_with(&self, prefix: &str) -> bool {
        prefix.starts_with(self.0) || self.0.starts_with(prefix)
    }

    fn selects_all_topics(&self) -> bool {
        self.0.is_empty()
    }

    fn excludes_groups_of(&self, rule: &AclRule) -> bool {
        &*rule.resource_name == "excluded"
    }
}

pub(crate) fn rules(text: &str) -> BTreeSet<AclRule> {
    example_rules(text).into_iter().collect()
}

fn names(text: &str) -> BTreeSet<Arc<str>> {
    text.split_whitespace().map(Arc::from).collect()
}

/// A mirror whose source has `shop-orders`. ACLs are written as for [`example_rules`].
pub(crate) struct Example {
    pub(crate) selection: Prefix,
    pub(crate) acls: BySide<BTreeSet<AclRule>>,
    pub(crate) copied: BTreeSet<AclRule>,
    pub(crate) topics: KnownTopics,
    pub(crate) is_pair: bool,
    pub(crate) login: &'static str,
}

impl Example {
    /// Mirrors the topics that begin with `shop-`.
    pub(crate) fn new(source: &str, destination: &str) -> Self {
        let mut topics = KnownTopics::default();
        topics.listed.source = names("shop-orders");
        Self {
            selection: Prefix("shop-"),
            acls: BySide {
                source: rules(source),
                destination: rules(destination),
            },
            copied: BTreeSet::new(),
            topics,
            is_pair: false,
            login: "User:tm",
        }
    }

    pub(crate) fn of_all_topics(source: &str, destination: &str) -> Self {
        Self {
            selection: Prefix(""),
            ..Self::new(source, destination)
        }
    }

    pub(crate) fn with_destination_topics(mut self, topics: &str) -> Self {
        self.topics.listed.destination = names(topics);
        self
    }

    pub(crate) fn scope(&self) -> Scope<'_> {
        Scope::new(ScopeFacts {
            selection: &self.selection,
            acls: self.acls.as_ref(),
            topics: self.topics.clone(),
            copied: self.copied.clone(),
            is_pair: self.is_pair,
            state_topic: "states",
            logins: BySide::from_fn(|_| Some(self.login)),
        })
    }
}

#[test]
fn the_acls_of_selected_topics_and_of_their_clients_are_synced() {
    let ours = "shop Read shop-orders, shop Write shop-future, shop Read g:web, shop Write x:web, \
                audit Read sh+, audit Read g:audit, named Read payroll";
    let theirs = "shop Read payroll, hr Read payroll, hr Read pay+, hr Read g:hr, !* Read g:hr, \
                  idle Read g:idle, shop Read g:excluded";

    let example = Example::new(&format!("{ours}, {theirs}"), "");
    assert_eq!(example.scope().wanted(), rules(ours));
}

#[test]
fn a_principal_without_topic_acls_is_a_client_if_all_users_may_read_a_selected_topic() {
    let ours = "* Read shop-orders, web Read g:web";
    let example = Example::new(&format!("{ours}, hr Read payroll, hr Read g:hr"), "");
    assert_eq!(example.scope().wanted(), rules(ours));
}

#[test]
fn only_a_mirror_of_all_topics_syncs_the_power_over_a_cluster() {
    let of_cluster = |operation| AclRule {
        resource_type: ResourceType::Cluster,
        operation,
        ..example_rules("shop All kafka-cluster").remove(0)
    };
    let some = Example::new("shop Read shop-orders", "");
    let all = Example::of_all_topics("", "");

    assert!(
        some.scope()
            .governs(&of_cluster(Operation::IdempotentWrite))
    );
    assert!(!some.scope().governs(&of_cluster(Operation::Alter)));
    assert!(all.scope().governs(&of_cluster(Operation::Alter)));
}

#[test]
fn a_mirror_of_all_topics_syncs_everything_but_the_resources_that_it_excludes() {
    let ours = "hr Read payroll, admin All *, idle Read g:idle, !* Read g:*";
    let source = format!("{ours}, hr Read excluded, hr Read g:excluded");
    let example = Example::of_all_topics(&source, "").with_destination_topics("shop-orders");
    assert_eq!(example.scope().wanted(), rules(ours));
}

#[test]
fn a_wide_acl_that_covers_another_topic_becomes_literal_acls() {
    let wide = "audit Read *, !guest Write sh+";
    let literal = "audit Read shop-orders, !guest Write shop-orders";

    for (acls, topics, other_topic) in [
        ("", "shoes", Some("shoes")),
        ("hr Read shoes", "", Some("shoes")),
        ("hr Read shoe+", "", Some("shoe*")),
        // Without a pair, nothing will mirror this topic.
        ("", "shop-theirs", Some("shop-theirs")),
        ("", "shop-orders shop-kept", None),
        ("shop Read shop-future, shop Read shop+", "", None),
        ("", "__consumer_offsets states", None),
        ("", "shoes.diverged.20260101T000000Z", None),
        ("tm Write states, tm Create shoes", "", None),
    ] {
        let mut example = Example::new(wide, acls).with_destination_topics(topics);
        if other_topic.is_none() {
            example.topics.recorded = names("shop-kept");
        }
        let scope = example.scope();

        let narrowed = scope.narrowed();
        let found = narrowed.first().map(|narrowed| &*narrowed.other_topic);
        assert_eq!(found, other_topic, "{acls} {topics}");
        let wanted = if found.is_some() { literal } else { wide };
        assert_eq!(scope.wanted(), rules(wanted), "{acls} {topics}");
    }
}

#[test]
fn a_wide_acl_that_both_clusters_have_needs_no_literal_acls_and_is_never_removed() {
    let example = Example::new("audit Read *", "audit Read *").with_destination_topics("payroll");
    let scope = example.scope();

    assert_eq!(scope.wanted(), rules(""));
    assert!(!scope.governs(&example_rules("audit Read *")[0]));
}

#[test]
fn a_new_topic_on_the_destination_of_a_pair_is_not_another_topic() {
    let mut example = Example::of_all_topics("audit Read *", "").with_destination_topics("new");
    example.is_pair = true;
    assert_eq!(example.scope().wanted(), rules("audit Read *"));
}

#[test]
fn a_literal_acl_does_not_return_to_the_cluster_that_has_its_original() {
    let literal = "audit Read shop-orders";
    for (destination, wanted) in [("audit Read *", ""), ("", literal)] {
        let mut example = Example::new(literal, destination);
        example.is_pair = true;
        example.copied = rules(literal);
        assert_eq!(example.scope().wanted(), rules(wanted));
    }
}

#[test]
fn quotas_follow_the_principals_that_use_no_other_topic() {
    let source = "shop Read shop-orders, both Read shop-orders, hr Read payroll";
    let some = Example::new(source, "both Read payroll");
    let all = Example::of_all_topics(source, "");

    for (kind, name, is_synced) in [
        ("user", Some("shop"), true),
        ("user", Some("named"), true),
        ("user", Some("both"), false),
        ("user", Some("hr"), false),
        ("user", None, false),
        ("client-id", Some("shop"), false),
    ] {
        let entity = QuotaEntity([(kind.into(), name.map(Arc::from))].into());
        assert_eq!(some.scope().governs_quota(&entity), is_synced, "{entity}");
        assert!(all.scope().governs_quota(&entity), "{entity}");
    }
}
