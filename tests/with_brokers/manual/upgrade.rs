//! Upgrades deployments that the previous release has set up. truemirror keeps the permissions that
//! this release printed, so it lacks those of the newer defaults.

mod long {
    use crate::manual::page::Page;
    use crate::manual::secured_pair::{ORDERS, SecuredPair};
    use crate::manual::terminal::CONFIG;
    use crate::support::daemon::program;
    use crate::support::process::free_port;
    use crate::support::producer::records;
    use crate::support::released::{PREVIOUS_RELEASE, released_program};
    use crate::support::settings::Settings;
    use crate::support::steps::{arrives, end_of, produce};

    async fn clusters_with_previous_release() -> SecuredPair {
        let previous = released_program(PREVIOUS_RELEASE).await;
        let clusters = SecuredPair::start().await;
        clusters.terminal.install(&previous);
        clusters.east.write_orders(10).await;
        clusters
    }

    async fn fail_over_to_west(clusters: &mut SecuredPair) {
        clusters.east.write_orders(20).await;
        arrives(&clusters.east.kafka, &clusters.west.kafka, &[ORDERS]).await;

        clusters.east.go_down();
        let failover = "truemirror failover --to west --yes";
        clusters.terminal.enter(failover).await;
        clusters.west.write_orders(5).await;
        assert_eq!(end_of(&clusters.west.kafka, ORDERS).await, 35);
        clusters.check_bystander().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_pair_keeps_mirroring_with_its_old_permissions_and_can_fail_over() {
        let clusters = &mut clusters_with_previous_release().await;
        let mut page = Page::read("docs/guide/pair.md");
        clusters.terminal.enter(&page.step("init").command).await;
        clusters.use_free_ports();

        let SecuredPair {
            east,
            west,
            terminal,
        } = clusters;
        terminal.enter(&page.step("--grants").command).await;
        west.start_truemirror(terminal, "truemirror run --site west");
        east.start_truemirror(terminal, "truemirror run --site east");
        terminal.wait_for("truemirror status").await;

        terminal.install(&program());
        for (site, name) in [(west, "west"), (east, "east")] {
            site.kill_truemirror();
            site.start_truemirror(terminal, &format!("truemirror run --site {name}"));
            let ready = "grep 'Switch    ready' <(truemirror status)";
            terminal.wait_for(ready).await;
        }

        // Only a repair needs the new grant, and `status` asks for it before there is one.
        for name in ["west", "east"] {
            let action = format!("{name} denies truemirror access to the rescue topics");
            let asks = format!("grep '{action}' <(truemirror status)");
            terminal.wait_for(&asks).await;
        }

        fail_over_to_west(clusters).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_migration_mirrors_new_topics_with_its_old_permissions_and_can_fail_over() {
        let clusters = &mut clusters_with_previous_release().await;
        let SecuredPair {
            east,
            west,
            terminal,
        } = clusters;
        let init = "truemirror init --migration --topics 'orders,new-.*' \
                    --source kafka-east:9093 --source-security properties_file=east.properties \
                    --destination kafka-west:9093 --destination-security properties_file=west.properties";
        terminal.enter(init).await;
        terminal.edit(CONFIG, |file| {
            file.set("listener.bind", format!("127.0.0.1:{}", free_port()))
                .set("http.bind", format!("127.0.0.1:{}", free_port()))
                .set("mirror.source.name", "east")
                .set("destination.name", "west")
        });

        for side in ["east", "west"] {
            let flags = format!("--side {side} --admin-config {side}-admin.properties");
            let grant = format!("truemirror check --grants {flags} | sh -e");
            terminal.enter(&grant).await;
        }
        west.start_truemirror(terminal, "truemirror run");
        arrives(&east.kafka, &west.kafka, &[ORDERS]).await;

        west.kill_truemirror();
        terminal.install(&program());
        west.start_truemirror(terminal, "truemirror run");
        east.kafka.create_topic("new-orders", 1, 1, &[]).await;
        produce(&east.kafka, "new-orders", 0, &records(1, 3)).await;
        arrives(&east.kafka, &west.kafka, &["new-orders"]).await;

        fail_over_to_west(clusters).await;
    }
}
