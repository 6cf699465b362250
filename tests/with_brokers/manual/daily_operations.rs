//! Runs the commands in `docs/guide/daily-operations.md` against real clusters, and compares their
//! output with the page. The clusters are first set up by following `docs/guide/pair.md`.

mod long {
    use crate::manual::page::Page;
    use crate::manual::pair::set_up;
    use crate::manual::secured_pair::{CANARY, SecuredPair};
    use crate::manual::terminal::{NOT_READY, READY};
    use crate::support::groups::{commit, offset, wait_offset};
    use crate::support::kafka::ConfigOf;
    use crate::support::producer::records;
    use crate::support::steps::{arrives, end_of, produce};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_topic_is_deleted_restored_and_recreated_as_the_guide_shows() {
        let pair = &mut SecuredPair::start().await;
        // The test brokers have no retention limit, so every deletion would look like an accident.
        let canary = ConfigOf::Topic(CANARY.to_owned());
        let one_week = [("retention.ms", Some("604800000"))];
        pair.east.kafka.alter_config(&canary, &one_week).await;

        Box::pin(set_up(pair)).await;
        let SecuredPair {
            east,
            west,
            terminal,
        } = pair;

        let mut page = Page::read("docs/guide/daily-operations.md");
        produce(&east.kafka, CANARY, 0, &records(1, 3)).await;
        let end = end_of(&east.kafka, CANARY).await;
        commit(&east.kafka, "monitor", &[(CANARY, 0, end)], "").await;
        wait_offset(&west.kafka, "monitor", CANARY, end).await;

        terminal.run(&page.step("--delete")).await;
        terminal
            .repeat(&page.step("status"), READY, "expires at")
            .await;

        let [failover, start, switch] = ["failover", "start", "switch"].map(|verb| page.step(verb));
        for (is_recreated, committed) in [(false, end), (true, 1)] {
            if is_recreated {
                commit(&east.kafka, "monitor", &[(CANARY, 0, committed)], "").await;
                wait_offset(&west.kafka, "monitor", CANARY, committed).await;

                // A consumer that creates topics automatically leaves an empty one.
                east.kafka.delete_topic(CANARY).await;
                east.kafka.create_topic(CANARY, 1, 1, &[]).await;
                terminal
                    .wait_for("(truemirror status || true) | grep 'not replaced automatically'")
                    .await;
            }

            terminal.run(&failover).await;
            if is_recreated {
                terminal
                    .wait_for("(truemirror status || true) | grep 'to complete the undo'")
                    .await;
                terminal.run(&start).await;
            }
            terminal
                .wait_for("truemirror switch --to east --topics canary --dry-run")
                .await;
            terminal.run(&switch).await;
            terminal
                .wait_for("truemirror status | grep 'are in sync'")
                .await;
            arrives(&east.kafka, &west.kafka, &[CANARY]).await;
            assert_eq!(
                offset(&east.kafka, "monitor", CANARY, 0).await,
                Some(committed)
            );
        }

        // The group has not consumed all records, so this looks like an accident.
        east.kafka.delete_topic(CANARY).await;
        east.kafka.create_topic(CANARY, 2, 1, &[]).await;
        produce(&east.kafka, CANARY, 0, &records(2, 2)).await;
        terminal
            .repeat(
                &page.step("status"),
                NOT_READY,
                "not replaced automatically",
            )
            .await;
        terminal.confirm(&page.step("recover")).await;
        terminal
            .wait_for("truemirror status | grep 'old records of a recreated topic; expires'")
            .await;
        arrives(&east.kafka, &west.kafka, &[CANARY]).await;
        assert_eq!(offset(&west.kafka, "monitor", CANARY, 0).await, None);

        terminal.enter("truemirror replay --all --yes").await;
        assert_eq!(end_of(&east.kafka, CANARY).await, 2);
        terminal
            .enter("truemirror replay --topics canary --yes")
            .await;
        assert!(end_of(&east.kafka, CANARY).await > 2);
        arrives(&east.kafka, &west.kafka, &[CANARY]).await;

        terminal.run(&page.step("drill")).await;
        page.finish();
        pair.check_bystander().await;
    }
}
