//! Scenario tests for the fences of a standby: whom they deny, and that their removal spares the
//! deny ACLs of others.

use std::collections::BTreeSet;
use std::time::Duration;

use truemirror_domain::access::acls::{AclRule, Permission, ResourceType};
use truemirror_domain::access::authorizer::{CLUSTER_NAME, example_rules};

use super::play;
use super::stage::Stage;
use super::table::{EAST, INTO_WEST, WEST, configure_pair, start_mirror};
use crate::bystander::change_acls_as_printed;
use crate::kafka::{Kafka, State};

const SYNC: &str = "acls.include = ['*']\n";
const FAIL_OVER: &str = "failover --mirror east-to-west --all --yes --wait";

fn rules(text: &str) -> BTreeSet<AclRule> {
    example_rules(text).into_iter().collect()
}

fn add(cluster: &Kafka, text: &str) {
    cluster.state().acls.extend(rules(text));
}

fn denials(cluster: &Kafka) -> BTreeSet<AclRule> {
    let mut acls = cluster.state().acls.clone();
    acls.retain(|rule| rule.permission == Permission::Deny);
    acls
}

async fn start_pair(stage: &mut Stage, more: &str) {
    configure_pair(stage, more);
    stage.start_together(&[WEST, EAST]).await;
}

#[test]
fn a_switch_removes_each_fence_once_and_spares_the_denials_of_others() {
    play(async |stage| {
        let grants = "a Read orders, a Read invoices, b Read orders, b Read invoices, \
                      a Write orders, a Write invoices, b Write orders, b Write invoices";
        let others = "!a Read payroll, !b Read payroll";
        add(&stage.east, grants);
        add(&stage.west, grants);
        add(&stage.west, others);
        start_pair(stage, "policy.shared_address = true\n").await;
        assert_eq!(denials(&stage.west).len(), 10);

        stage.west.state().deletion_filters = 0;
        stage.operate(WEST, "switch --to west --yes").await;

        assert_eq!(denials(&stage.west), rules(others));
        // One for the write fence, and one for the read fence of each topic.
        assert_eq!(stage.west.state().deletion_filters, 3);
    });
}

#[test]
fn a_new_principal_is_denied_on_the_standby_before_its_grant_arrives() {
    play(async |stage| {
        add(&stage.east, "shop Write orders");
        start_mirror(stage, SYNC).await;

        add(&stage.east, "new Write orders");
        let grant = rules("new Write orders");
        let when_granted = |state: &mut State| {
            let is_granted = grant.is_subset(&state.acls);
            is_granted.then(|| state.denies_write("orders", "User:new"))
        };
        let is_denied = stage.west.wait_for(Duration::from_secs(120), when_granted);
        assert_eq!(is_denied.await, Some(true));
    });
}

#[test]
fn a_fence_of_more_acls_than_one_request_may_remove_is_removed() {
    play(async |stage| {
        for number in 0..5_001 {
            add(&stage.west, &format!("{number} Write *"));
        }
        start_mirror(stage, "").await;
        assert_eq!(denials(&stage.west).len(), 10_002);

        stage.operate(INTO_WEST, FAIL_OVER).await;
        assert_eq!(denials(&stage.west), rules(""));
    });
}

#[test]
fn a_new_denial_that_a_wide_filter_removes_is_created_again() {
    play(async |stage| {
        add(&stage.west, "shop Write orders, shop Write invoices");
        start_mirror(stage, "").await;

        let new = "!shop Write payroll";
        add(&stage.west, new);
        stage.west.state().unshown_acls = rules(new);
        stage.operate(INTO_WEST, FAIL_OVER).await;

        assert_eq!(denials(&stage.west), rules(new));
    });
}

#[test]
fn a_denial_of_the_active_cluster_outlasts_the_identical_fence() {
    play(async |stage| {
        add(&stage.east, "a Read ord+, a Write ord+, b Read ord+");
        add(&stage.east, "!b Read orders");
        start_pair(stage, &format!("{SYNC}policy.shared_address = true\n")).await;

        let revoked = "!a Read orders, !a Write orders, !b Read orders";
        assert_eq!(denials(&stage.west), rules(revoked));
        add(&stage.east, revoked);
        stage.operate(WEST, "switch --to west --yes").await;

        assert_eq!(denials(&stage.west), rules(revoked));
    });
}

#[test]
fn the_fence_returns_when_the_active_cluster_drops_the_identical_denial() {
    play(async |stage| {
        let denial = "!shop Write orders";
        add(&stage.east, "shop Write orders");
        start_pair(stage, SYNC).await;
        add(&stage.east, denial);
        stage.settle().await;

        stage
            .east
            .state()
            .acls
            .retain(|rule| !rules(denial).contains(rule));
        stage.settle().await;
        assert_eq!(denials(&stage.west), rules(denial));
        assert!(!stage.has_finding(WEST, "fence-removed").await);

        stage.operate(WEST, "switch --to west --yes").await;
        assert_eq!(denials(&stage.west), rules(""));
    });
}

#[test]
fn an_application_with_broad_permissions_is_reported_until_truemirror_is_identified() {
    play(async |stage| {
        let on_cluster = rules("broad All *").into_iter().map(|rule| AclRule {
            resource_type: ResourceType::Cluster,
            resource_name: CLUSTER_NAME.into(),
            ..rule
        });
        stage.west.state().acls.extend(on_cluster);
        add(&stage.west, "broad All *");
        start_mirror(stage, "").await;
        assert_eq!(denials(&stage.west), rules(""));
        assert!(stage.has_finding(INTO_WEST, "not-fenced").await);

        add(&stage.west, "truemirror Write __mirror_state");
        stage.settle().await;
        let fence = rules("!broad Write orders, !broad Write invoices");
        assert_eq!(denials(&stage.west), fence);
        assert!(!stage.has_finding(INTO_WEST, "not-fenced").await);
    });
}

#[test]
fn a_topic_that_is_no_longer_selected_keeps_only_its_old_write_fence() {
    play(async |stage| {
        add(&stage.west, "shop Read *, shop Write *");
        start_pair(stage, "policy.shared_address = true\n").await;

        stage.edit_configuration(WEST, r#"["orders", "invoices"]"#, r#"["orders"]"#);
        stage.start_together(&[WEST, EAST]).await;

        add(&stage.west, "new Write *");
        stage.settle().await;

        let fences =
            "!shop Read orders, !shop Write orders, !new Write orders, !shop Write invoices";
        assert_eq!(denials(&stage.west), rules(fences));
    });
}

#[test]
fn status_prints_the_removal_of_a_write_fence_that_has_outlived_the_state_topic() {
    play(async |stage| {
        let grants = "shop Write orders, shop Write invoices";
        let others = "!shop Write payroll, !clerk Write orders";
        add(&stage.east, grants);
        add(&stage.west, grants);
        add(&stage.west, others);
        add(&stage.west, "!shop Write orders");
        start_mirror(stage, "policy.fence_standby = false\n").await;

        let status = stage.run(INTO_WEST, "status").await;
        change_acls_as_printed(&status.stdout, &mut stage.west.state().acls);

        assert_eq!(denials(&stage.west), rules(others), "{status:?}");
        assert!(!stage.has_finding(INTO_WEST, "rights-missing").await);
    });
}
