//! Scenario tests for the ACL sync of a pair that mirrors only some topics of its clusters.

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::authorizer::example_rules;

use super::play;
use super::stage::Stage;
use super::table::{EAST, WEST, configure_pair};
use crate::kafka::{Configs, Kafka};

async fn start_pair(stage: &mut Stage, acls_on_east: &str) {
    stage.east.state().acls.extend(example_rules(acls_on_east));
    configure_pair(stage, "acls.include = ['TOPIC', 'GROUP']");
    stage.start_together(&[WEST, EAST]).await;
}

fn revoke(cluster: &Kafka, acls: &str) {
    let revoked = example_rules(acls);
    cluster.state().acls.retain(|rule| !revoked.contains(rule));
}

#[track_caller]
fn assert_acls(cluster: &Kafka, user: &str, wanted: &str) {
    let principal = format!("User:{user}");
    let mut found = cluster.state().acls.clone();
    found.retain(|rule: &AclRule| *rule.principal == principal);
    assert_eq!(found, example_rules(wanted).into_iter().collect());
}

#[test]
fn a_wildcard_acl_is_synced_as_literal_acls_that_end_with_it() {
    const WILDCARD: &str = "audit Read *";

    play(async |stage| {
        stage
            .west
            .state()
            .create_topic("payroll", 1, Configs::new());
        start_pair(stage, WILDCARD).await;
        assert_acls(
            &stage.west,
            "audit",
            "audit Read orders, audit Read invoices",
        );
        stage.expect(WEST, "status", 0, "also covers payroll").await;

        stage.operate(WEST, "switch --to west --yes").await;
        stage.operate(EAST, "switch --to east --yes").await;
        assert_acls(&stage.east, "audit", WILDCARD);

        revoke(&stage.east, WILDCARD);
        stage.settle().await;
        assert_acls(&stage.west, "audit", "");
    });
}

#[test]
fn a_moved_application_keeps_its_permission_to_read_an_unmoved_topic() {
    const SHOP: &str = "shop All orders, shop Read invoices";

    play(async |stage| {
        start_pair(stage, SHOP).await;
        let first_wave = "switch --to west --topics orders --yes";
        stage.operate(WEST, first_wave).await;

        revoke(&stage.east, "shop Read invoices");
        stage.settle().await;
        assert_acls(&stage.west, "shop", SHOP);
        let note = "kept: ALLOW READ on TOPIC invoices";
        stage.expect(WEST, "status", 0, note).await;
    });
}

#[test]
fn the_acls_of_a_deselected_topic_stay_and_are_listed_by_plan() {
    const BANK: &str = "bank Read invoices, bank Read g:bank";

    play(async |stage| {
        start_pair(stage, BANK).await;
        stage.edit_configuration(WEST, r#", "invoices""#, "");
        stage.start_together(&[WEST, EAST]).await;

        assert_acls(&stage.west, "bank", BANK);
        stage.expect(WEST, "plan", 0, "no longer synced").await;
    });
}
