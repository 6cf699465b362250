//! Tests the comparison of permissions between the source and the destination, with tables,
//! property tests against the authorizer, and a large cluster. ACLs are written as
//! `user operation resource [host]`: `!` denies, `g:` marks a group, `x:` a transactional ID, and a
//! trailing `+` a prefix.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::access::acls::AclRule;
use crate::access::authorizer::{Acls, Decision, Settings, example_rules};
use crate::access::hosts::Origin;

/// Builds an authorizer from ACLs in text form. A first entry of `hidden` or `open` says that
/// `allow.everyone.if.no.acl.found` is unknown or true.
fn authorizer(text: &str) -> Authorizer {
    let without_acl = match text.split(',').next() {
        Some("hidden") => Decision::Unknown,
        Some("open") => Decision::Allowed,
        _ => Decision::Denied,
    };
    Authorizer {
        acls: Acls::new(&example_rules(text)),
        settings: Settings {
            without_acl,
            super_users: Some(["User:root".into()].into()),
        },
    }
}

/// Compares the ACLs of both clusters for these topics. The user `tm` is truemirror itself, the
/// comparison ignores the user `idle`, and the user `lost` has no credentials on the destination.
fn compare_on(
    source: &str,
    destination: &str,
    topics: &BTreeSet<Arc<str>>,
) -> PermissionComparison {
    compare(&Facts {
        authorizers: BySide {
            source: &authorizer(source),
            destination: &authorizer(destination),
        },
        topics,
        state_topic: "state",
        own_principals: BySide::from_fn(|_| Some("User:tm")),
        is_ignored: &|principal| principal == "User:idle",
        without_login: &BTreeSet::from_iter(source.contains("lost").then(|| "User:lost".into())),
    })
}

fn compared(source: &str, destination: &str) -> PermissionComparison {
    compare_on(source, destination, &["t1".into(), "t2".into()].into())
}

fn denied_permissions(comparison: PermissionComparison) -> Vec<AclRule> {
    Vec::from_iter(comparison.refused.unwrap_or_default().permissions)
}

#[test]
fn losing_a_permission_granted_by_name_or_kept_by_no_principal_is_reported_as_denied() {
    for (source, destination, missing) in [
        ("a write t1", "", "a write t1"),
        ("a all t+", "a read *", "a write t+"),
        ("a write t1", "a all *, !a write t1", "a write t1"),
        ("a read t1", "a read t1, !a describe t1", "a read t1"),
        ("a read t1", "hidden, b read t1", "a read t1"),
        ("a read t1 10.0.0.1", "", "a read t1 10.0.0.1"),
        ("a read t1, a read g:x", "a read t1", "a read g:x"),
        ("a read t1, a read g:*", "a read t1", "a read g:*"),
        ("a write t1, a all x:p+", "a write t1", "a write x:p+"),
        ("a read t1, !a all state", "", "a read t1"),
        ("tm read t1, a read t1, a read state", "", "a read t1"),
        ("* read t1", "tm all t1", "* read t1"),
        ("* read t1, a read g:x", "* read t1", "a read g:x"),
        ("a read t1, * read g:*", "a read t1", "a read g:*"),
    ] {
        let refused = denied_permissions(compared(source, destination));
        assert_eq!(refused, example_rules(missing), "{source} / {destination}");
    }
}

#[test]
fn equal_or_wider_permissions_on_the_destination_have_no_finding() {
    for (source, destination) in [
        ("a read *", "a read t1, a all t2"),
        ("a read t+, a read g:x+", "* all t+, a read g:*"),
        ("a read t+ 10.0.0.1", "a read t+ 10.0.0.1"),
        ("a read t+ 10.0.0.1", "a read t+, !a all * 10.1.0.0/16"),
        ("a read t+, a read g:x", "open"),
        ("hidden", "open"),
        ("a read t+, b write t1, !b all *", "a read t+"),
        ("a read t+, b read other, b read g:x", "a read t+"),
        (
            "a read t+, tm all *, mapped all *, mapped write state",
            "a read t+",
        ),
        ("idle all *", ""),
        ("", "* all *"),
    ] {
        let comparison = compared(source, destination);
        assert_eq!(
            comparison,
            PermissionComparison::default(),
            "{source} / {destination}"
        );
    }
}

#[test]
fn a_lost_permission_that_may_affect_no_application_is_only_a_warning() {
    use PermissionWarning::*;

    let for_all = "* read t+, * read g:*";
    for (source, destination, warning) in [
        ("hidden", "", OpenSource),
        ("open", "hidden", OpenSource),
        ("hidden, a read t+", "a read t+", OpenSource),
        (
            "hidden, a read t+",
            "open, a read t+, b read g:x",
            OpenSource,
        ),
        ("a read t+", "hidden", OpenDestination),
        ("a read t+", "a read t+ 10.0.0.9", Hosts),
        ("a read t+ 10.0.0.1", "a read t+ 10.0.0.9", Hosts),
        ("a read t+", "a read t+, !a all t1 10.0.0.0/8", Hosts),
        ("a read t+ 10.0.0.0/8", "a read t+ 10.0.0.0/8", Hosts),
        ("a read t+, a read g:x+", "a read t+, a read g:x", Narrowed),
        ("a read t+, a read g:*", "a read t+, a read g:x", Narrowed),
        (for_all, "a read t+, a read g:x", Narrowed),
        (for_all, "* read t+, * read g:*, !a all t1", Narrowed),
        ("a write t+, * write x:*", "a write t+", Narrowed),
        ("a all t+", "a read t+, a write t+", OtherOperation),
        ("a read t+, b delete t1", "a read t+", OtherOperation),
        (
            "a read t+, a all g:x",
            "a read t+, a read g:x",
            OtherOperation,
        ),
        ("* read t+, lost read other", "* read t+", Login),
        ("mapped read t+, mapped read state", "", OwnPrincipal),
    ] {
        let comparison = compared(source, destination);
        let warnings = Vec::from_iter(comparison.warnings.into_keys());
        assert_eq!(warnings, [warning], "{source} / {destination}");
        assert_eq!(comparison.refused, None, "{source} / {destination}");
    }
}

#[test]
fn a_known_superuser_of_the_destination_is_not_reported_as_denied() {
    assert_eq!(
        compared("root read t+", "!* all *"),
        PermissionComparison::default()
    );
}

#[test]
fn a_permission_finding_lists_only_the_affected_topics() {
    let only_t1 = BTreeSet::from([Arc::from("t1")]);

    let refused = compared("a read t+", "a read t2").refused.unwrap();
    assert_eq!(refused.topics, only_t1);

    let comparison = compared("a read t1, * read t2, a read g:x", "* read *");
    assert_eq!(comparison.refused.unwrap().topics, only_t1);
    assert!(
        comparison.warnings[&PermissionWarning::Narrowed]
            .topics
            .contains("t2")
    );

    let acls = "lost read t1, a read t2";
    assert_eq!(compared(acls, acls).without_login.unwrap().topics, only_t1);

    let acls = "tm read t1, a read t2";
    assert_eq!(compared(acls, acls).topics_without_client, only_t1);
}

#[test]
fn ten_thousand_acls_on_two_thousand_topics_are_compared() {
    let topics: BTreeSet<Arc<str>> = (0..2000).map(|n| format!("t{n}").into()).collect();
    let of_user = |n| {
        format!("u{n} read *, u{n} write t{n}, u{n} read g:g{n}+, u{n} all x:x{n}, * read g:c{n},")
    };
    let source: String = (0..2000).map(of_user).collect();
    let destination = source.replace("u7 write t7,", "");

    let comparison = compare_on(&source, &destination, &topics);
    assert!(comparison.warnings.is_empty());
    assert_eq!(denied_permissions(comparison), example_rules("u7 write t7"));
}

fn any_acls() -> impl Strategy<Value = String> {
    let acl = (
        select(&["a", "a", "b", "*", "*", "!a", "!*"][..]),
        select(&["read", "read", "write", "all", "all", "describe"][..]),
        select(&["t1", "t2", "t+", "*", "g:x", "g:x+", "g:xy", "g:*"][..]),
        select(&["*", "*", "*", "*", "10.0.0.1", "10.0.0.0/8"][..]),
    )
        .prop_map(|(user, operation, name, host)| format!("{user} {operation} {name} {host}"));
    let default = select(&["closed", "open"][..]);
    (default, prop::collection::vec(acl, 0..6))
        .prop_map(|(default, acls)| format!("{default}, {}", acls.join(", ")))
}

/// True if the user may read the topic with this group.
fn consumes(authorizer: &Authorizer, user: &str, origin: Origin, topic: &str, group: &str) -> bool {
    let resources = [(ResourceType::Topic, topic), (ResourceType::Group, group)];
    resources.into_iter().all(|(kind, name)| {
        let permissions = authorizer.permissions(user, kind, name);
        [Operation::Read, Operation::Describe]
            .into_iter()
            .all(|operation| permissions.authorize(operation, origin) == Decision::Allowed)
    })
}

proptest! {
    #[test]
    fn every_consumer_that_the_destination_would_deny_is_reported(
        source in any_acls(),
        destination in any_acls(),
    ) {
        let comparison = compared(&source, &destination);
        let missing = comparison.refused.iter().chain(comparison.warnings.values());
        let told: BTreeSet<&str> = missing.flat_map(|access| &access.topics).map(|name| &**name).collect();

        let clusters = [authorizer(&source), authorizer(&destination)];
        let origins = [[10, 0, 0, 1], [10, 0, 0, 2], [11, 0, 0, 1]];
        for user in ["User:a", "User:b", "User:c"] {
            for origin in origins.map(|address| Origin::Address(address.into())) {
                for topic in ["t1", "t2"] {
                    for group in ["x", "xy", "xz", "other"] {
                        let [before, after] = clusters
                            .each_ref()
                            .map(|cluster| consumes(cluster, user, origin, topic, group));
                        let is_fine = !before || after || told.contains(topic);
                        prop_assert!(is_fine, "{user} from {origin:?}: {topic}, {group}");
                    }
                }
            }
        }
    }

    #[test]
    fn identical_acls_never_report_a_denial(acls in any_acls()) {
        prop_assert_eq!(compared(&acls, &acls).refused, None);
    }
}
