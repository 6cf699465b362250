//! Scenario tests in which the clusters also serve the bystander, an application that no mirror
//! selects. `crate::bystander` has its law.

use truemirror_config::APPLICATION_ACLS;
use truemirror_domain::access::acls::Operation::{All, Write};
use truemirror_domain::access::acls::ResourceType::Topic;

use super::play;
use super::stage::{Host, Stage};
use super::table::{EAST, INTO_WEST, WEST, configuration, configure_pair};
use crate::bystander::{Bystander, CLERK, OWNER, PAYROLL, Role};
use crate::kafka::{APPLICATIONS, Configs, allow};

/// The sites of the bystander's own pair.
const PAYROLL_EAST: Host = Host {
    file: "payroll.toml",
    site: Some("east"),
};
const PAYROLL_WEST: Host = Host {
    file: "payroll.toml",
    site: Some("west"),
};

const SWITCH: &str = "switch --to west --fence --yes";

const MIRRORED_TOPICS: &str = r#"["orders", "invoices"]"#;

/// The bystander runs on east, and so does an application that uses `orders`.
fn share_clusters(stage: &Stage, on_west: Role) -> Bystander {
    let uses_orders = allow(APPLICATIONS, All, (Topic, "orders"));
    stage.east.state().acls.insert(uses_orders);
    Bystander::new([(&stage.east, Role::Production), (&stage.west, on_west)], 0)
}

/// The setting that `init --copy-acls` writes.
fn copy_acls() -> String {
    format!("acls.include = {APPLICATION_ACLS}\n")
}

/// Checks the commands in the output of everything that advises an operator.
async fn check_advice(stage: &Stage, bystander: &mut Bystander) {
    for command in ["check", "check --grants --for switch", "plan", "status"] {
        let printed = stage.run(INTO_WEST, command).await;
        bystander.check_printed(&(printed.stdout + &printed.stderr));
    }
}

#[test]
fn after_a_switch_each_cluster_keeps_its_own_acls_and_configs_for_unmirrored_topics() {
    play(async |stage| {
        let mut bystander = share_clusters(stage, Role::Staging);
        configure_pair(stage, &(copy_acls() + "quotas.sync = true"));
        stage.start_together(&[WEST, EAST]).await;
        bystander.check();
        stage.operate(WEST, SWITCH).await;

        // The clerk leaves the team, and the application's ACL on west is found to be unused.
        bystander.administer(&stage.east, |state| {
            state.acls.remove(&allow(CLERK, Write, (Topic, PAYROLL)));
        });
        bystander.administer(&stage.west, |state| {
            state.acls.remove(&allow(OWNER, All, (Topic, PAYROLL)));
        });
        stage.settle().await;

        bystander.assert_unharmed();
        stage.expect(WEST, "status", 0, "No action needed").await;
    });
}

#[test]
fn two_pairs_between_the_same_clusters_do_not_copy_each_others_fences() {
    play(async |stage| {
        let mut bystander = share_clusters(stage, Role::Standby);
        let keys = copy_acls() + "policy.fence_standby = true";
        configure_pair(stage, &keys);
        let own_pair = format!(
            r#"
            group.id = "truemirror-payroll"
            state.topic = "__payroll_state"
            {}{keys}
            [site.west]
            listener.bind = "127.0.0.1:9594"

            [site.east]
            listener.bind = "127.0.0.1:9596"
            http.bind = "127.0.0.1:9597"
            "#,
            configuration(&stage.east, &stage.west).replace(MIRRORED_TOPICS, "['payroll']"),
        );
        stage.configure(PAYROLL_WEST, &own_pair);
        stage
            .start_together(&[WEST, EAST, PAYROLL_WEST, PAYROLL_EAST])
            .await;
        bystander.check();
        assert!(stage.west.state().denies_write(PAYROLL, OWNER));

        stage.operate(WEST, SWITCH).await;

        bystander.assert_unharmed();
        assert!(stage.east.state().denies_write("orders", APPLICATIONS));
        assert!(!stage.west.state().denies_write("orders", APPLICATIONS));
    });
}

/// The hidden topic proves to truemirror that east is open, and makes it ask for permissions.
#[test]
fn no_printed_grant_locks_out_the_clients_of_a_cluster_that_is_open_by_default() {
    play(async |stage| {
        stage.east.change(|state| {
            state.open_by_default();
            state.create_topic("audit", 1, Configs::new());
            state
                .acls
                .insert(allow("User:admin", All, (Topic, "audit")));
        });
        let clusters = [
            (&stage.east, Role::Production),
            (&stage.west, Role::Staging),
        ];
        let mut bystander = Bystander::new(clusters, 0);

        let all_topics = configuration(&stage.east, &stage.west).replace(MIRRORED_TOPICS, "['.*']");
        let exclusions = "topics.exclude = ['pay.*']\ngroups.exclude = ['pay.*']";
        stage.configure(INTO_WEST, &(all_topics + exclusions));
        stage.start(INTO_WEST).await;

        check_advice(stage, &mut bystander).await;
        bystander.assert_unharmed();
    });
}

/// Without any ACL, east denies nothing. So truemirror cannot tell that it is open by default.
#[test]
fn no_printed_grant_locks_out_the_clients_of_a_cluster_that_has_no_acls_yet() {
    play(async |stage| {
        stage.east.state().open_by_default();
        let mut bystander = share_clusters(stage, Role::Staging);
        bystander.administer(&stage.east, |state| state.acls.clear());
        stage.configure(INTO_WEST, &configuration(&stage.east, &stage.west));

        check_advice(stage, &mut bystander).await;
        bystander.assert_unharmed();
    });
}
