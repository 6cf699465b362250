//! Tests two mirrored clusters whose clients share one bootstrap address, with only the documented
//! permissions. `truemirror follow` must point the address at the active cluster, and the *read
//! fence* (deny ACLs) must keep consumers off the standby. The fault scenario `one-address` covers
//! this with running clients.

mod long {
    use crate::eventually;
    use crate::manual::bystander::concerns_bystander;
    use crate::manual::pair::set_up;
    use crate::manual::secured_pair::{ORDERS, SecuredPair, Site};
    use crate::manual::terminal::{CONFIG, Terminal};
    use crate::security::acls::{DENY, READ, all, create, read};
    use crate::support::settings::Settings;

    const FOLLOW: &str = "truemirror follow --url http://127.0.0.1:9495 --url http://127.0.0.1:9497 \
                          --state-file follow.json -- sh -c 'echo $TRUEMIRROR_STATE $TRUEMIRROR_CLUSTER >>calls'";

    async fn wait_for_denied_readers(site: &Site, wanted: &[&str]) {
        let denied = async || {
            let rules = all(&site.kafka).await.into_iter();
            let denials = rules.filter(|rule| (rule.5, rule.6) == (READ, DENY));
            Vec::from_iter(denials.map(|rule| rule.3))
        };
        eventually!(
            "the read fence",
            [denied = denied().await],
            denied == wanted
        );
    }

    async fn wait_until_followed(terminal: &Terminal, cluster: &str) {
        let line = format!("tail -n 1 calls | grep -x 'active {cluster}'");
        terminal.wait_for(&line).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_shared_bootstrap_address_and_read_deny_acls_follow_a_switch_and_a_failover() {
        let pair = &mut SecuredPair::start().await;
        Box::pin(set_up(pair)).await;
        let SecuredPair {
            east,
            west,
            terminal,
        } = pair;

        create(&east.kafka, &[read(ORDERS, "app"), read(ORDERS, "backup")]).await;
        terminal.edit(CONFIG, |file| {
            file.set("mirror.metadata_refresh_interval", "2s")
                .set("mirror.policy.shared_address", true)
                .set("mirror.policy.standby_readers", "User:backup")
        });
        for side in ["east", "west"] {
            let grants = format!(
                "truemirror check --grants --side {side} --admin-config {side}-admin.properties"
            );
            terminal.enter(&format!("{grants} | sh -e")).await;
        }
        let _follower = terminal.start(FOLLOW, "follow.log");

        wait_until_followed(terminal, "east").await;
        wait_for_denied_readers(west, &["User:app"]).await;
        terminal
            .wait_for("grep 'producer IDs of the standby are above' west.log && truemirror status")
            .await;
        let checked = terminal.enter("truemirror check").await;
        assert!(checked.contains("has one replica of"), "{checked}");

        let switched = terminal
            .enter("truemirror switch --to west --fence --yes")
            .await;
        assert!(switched.contains("were not raised"), "{switched}");
        assert!(
            switched.contains("Clients follow the shared address to west"),
            "{switched}"
        );
        assert!(!switched.contains("bootstrap.servers"), "{switched}");
        wait_until_followed(terminal, "west").await;
        wait_for_denied_readers(east, &["User:app"]).await;
        terminal.wait_for("truemirror status").await;
        wait_for_denied_readers(west, &[]).await;

        // The new process cannot know that its cluster is still the standby.
        west.go_down();
        east.kill_truemirror();
        east.start_truemirror(terminal, "truemirror run --site east");
        terminal
            .wait_for("grep 'has not read the state topic on west' follow.log")
            .await;
        wait_until_followed(terminal, "west").await;

        let result = terminal
            .enter("truemirror failover --to east --yes --json")
            .await;
        assert!(result.contains("\"epochs_not_raised\""), "{result}");
        let mut rules = all(&east.kafka).await;
        rules.retain(|rule| !concerns_bystander(rule));
        assert!(rules.iter().all(|rule| rule.6 != DENY), "{rules:?}");
        wait_until_followed(terminal, "east").await;

        west.come_back();
        west.start_truemirror(terminal, "truemirror run --site west");
        wait_for_denied_readers(west, &["User:app"]).await;

        terminal.edit(CONFIG, |file| {
            file.set("mirror.policy.shared_address", false)
        });
        wait_for_denied_readers(west, &[]).await;
        wait_until_followed(terminal, "east").await;
        pair.check_bystander().await;
    }
}
