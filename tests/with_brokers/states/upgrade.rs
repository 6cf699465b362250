//! Tests upgrades from released binaries. The current version must take over the state topic that
//! they have written, work beside the previous release, and reject an older one.

mod long {
    use tokio::process::Command;

    use crate::eventually;
    use crate::failback::pairs::{start_pair, wait_standing_by, wait_status};
    use crate::support::daemon::{Daemon, config, member};
    use crate::support::kafka::{shared_pair, unique};
    use crate::support::operate::{done, operate, refused, text};
    use crate::support::producer::records;
    use crate::support::released::{PREVIOUS_RELEASE, released_program};
    use crate::support::settings::Settings;
    use crate::support::steps::{arrives, end, end_of, produce, reconfigure, reload, wait_in};

    const RELEASE_0_5_0: &str = "e423d559";
    const RELEASE_0_6_0: &str = "11a30a6e";

    async fn wait_for_ready_status(daemon: &mut Daemon, lines: &[String]) {
        eventually!(
            "the status is ready and lists the copies",
            [output = operate(daemon, &["status"]).await],
            output.status.success() && lines.iter().all(|line| text(&output.stdout).contains(line))
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_pair_switches_back_and_forth_with_the_previous_release_at_one_site() {
        let program = released_program(PREVIOUS_RELEASE).await;
        let (a, b) = shared_pair().await;
        let topic = unique("mixed");
        a.create_topic(&topic, 2, 1, &[]).await;
        produce(a, &topic, 0, &records(1, 10)).await;

        let (mut current, mut other) = start_pair(a, b, &[&topic], "").await;
        wait_standing_by(&mut other).await;
        end(&mut other).await;
        let file = std::fs::read_to_string(other.config_file()).unwrap();
        let mut previous = Daemon::start_program(&program, &file, &[]);

        for _ in 0..2 {
            let moves = [
                (&mut current, "test", a, b),
                (&mut previous, "test-back", b, a),
            ];
            for (daemon, mirror, source, destination) in moves {
                produce(source, &topic, 1, &records(2, 5)).await;
                arrives(source, destination, &[&topic]).await;
                wait_for_ready_status(daemon, &["Switch    ready".to_owned()]).await;

                done(daemon, &["switch", "--mirror", mirror, "--all", "--yes"]).await;
                produce(destination, &topic, 0, &records(3, 5)).await;
                arrives(destination, source, &[&topic]).await;
            }
        }
        assert_eq!(end_of(a, &topic).await, 30);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_older_process_is_rejected_and_the_upgrade_completes_once_it_has_stopped() {
        let program = released_program(RELEASE_0_6_0).await;
        let (source, destination) = shared_pair().await;
        let topic = unique("older");
        source.create_topic(&topic, 2, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 10)).await;

        let file = config(
            &source.direct_bootstrap(),
            &destination.direct_bootstrap(),
            &[&topic],
            "",
        );
        let mut older = Daemon::start_program(&program, &member(&file, "older", ""), &[]);
        arrives(source, destination, &[&topic]).await;

        let failover = ["failover", "--mirror", "test", "--all", "--yes"];
        refused(&mut older, &failover, "runs truemirror 0.6.0 or earlier").await;

        // The new process meets the older one at its start, and again when that one comes back.
        let mut current = Daemon::start(&member(&file, "current", ""));
        for meetings in 1..=2 {
            let warning = ["mirrors nothing", "process older at", "truemirror 0.6.0"];
            eventually!(
                "the new process waits",
                [lines = current.log_lines_with(&warning)],
                lines.len() == meetings
            );
            produce(source, &topic, 0, &records(2, 5)).await;
            arrives(source, destination, &[&topic]).await;
            if meetings == 1 {
                current.assert_never_logged("partitions assigned");
            }

            older.kill();
            produce(source, &topic, 1, &records(3, 5)).await;
            arrives(source, destination, &[&topic]).await;
            if meetings == 1 {
                older.start_again_with(&program);
            }
        }

        wait_for_ready_status(&mut current, &["Switch    ready".to_owned()]).await;
        done(
            &mut current,
            &["switch", "--mirror", "test", "--all", "--yes"],
        )
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_older_process_at_the_other_site_blocks_a_switch_but_no_failover() {
        let program = released_program(RELEASE_0_6_0).await;
        let (a, b) = shared_pair().await;
        let topic = unique("older-site");
        a.create_topic(&topic, 1, 1, &[]).await;
        produce(a, &topic, 0, &records(1, 10)).await;

        let (mut current, mut other) = start_pair(a, b, &[&topic], "").await;
        wait_standing_by(&mut other).await;
        arrives(a, b, &[&topic]).await;
        end(&mut other).await;
        other.start_again_with(&program);

        let fact = "runs truemirror 0.6.0";
        wait_status(&mut current, fact).await;
        refused(
            &mut current,
            &["switch", "--mirror", "test", "--all", "--yes"],
            fact,
        )
        .await;
        done(
            &mut current,
            &["failover", "--mirror", "test", "--all", "--yes", "--wait"],
        )
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn deleted_excluded_and_fully_migrated_topics_are_no_longer_mirrored_after_an_upgrade() {
        let program = released_program(RELEASE_0_5_0).await;
        let (source, destination) = shared_pair().await;
        let names = ["lasting", "deleted", "excluded", "finished", "expiring"].map(unique);
        let topics @ [lasting, deleted, excluded, finished, expiring] =
            names.each_ref().map(String::as_str);
        for topic in topics {
            source.create_topic(topic, 1, 1, &[]).await;
            produce(source, topic, 0, &records(1, 10)).await;
        }

        let file = config(
            &source.direct_bootstrap(),
            &destination.direct_bootstrap(),
            &topics,
            "",
        );
        let mut daemon = Daemon::start_program(
            &program,
            &file.set("mirror.topics.on_unselected", "keep"),
            &[],
        );
        arrives(source, destination, &topics).await;

        // The command of this version would reject so old a process.
        let server = daemon.addr_of("listener ready").await.to_string();
        let finish = Command::new(&program)
            .args(["finish", "--mirror", "test", "--topics", finished, "--yes"])
            .args(["--server", &server])
            .output();
        let output = finish.await.unwrap();
        assert!(output.status.success(), "{output:?}");

        source.delete_topic(deleted).await;
        wait_in(&mut daemon, deleted, 0, "FAILED").await;
        reload(&daemon, |file| {
            file.set_list("mirror.topics.exclude", &[excluded])
        })
        .await;
        end(&mut daemon).await;

        daemon.start_again();
        let mut lines = vec![
            format!("topic {excluded}: not selected"),
            format!("topic {finished}: finished"),
            format!("topic {deleted}: deleted on"),
        ];
        wait_for_ready_status(&mut daemon, &lines).await;
        daemon
            .wait_metric("truemirror_partitions", &[("state", "FAILED")], 0.0)
            .await;
        assert_eq!(end_of(destination, deleted).await, 10);

        // Only the copy of a topic that is deleted after the upgrade expires. Version 0.5.0 did not
        // store whether the other one had a retention limit, so its deletion may be an accident.
        reconfigure(&daemon, |file| file.set("mirror.policy.keep_deleted", "1s"));
        wait_for_ready_status(&mut daemon, &lines).await;
        source.delete_topic(expiring).await;
        daemon
            .wait_logged(&["deleted the copy of a deleted topic", expiring])
            .await;
        lines.push("kept because the old topic was compacted or had no known".to_owned());
        wait_for_ready_status(&mut daemon, &lines).await;
        assert_eq!(end_of(destination, deleted).await, 10);

        for topic in [lasting, excluded, finished] {
            produce(source, topic, 0, &records(2, 5)).await;
        }
        reload(&daemon, |file| {
            file.set_list("mirror.topics.exclude", &["__.*"])
        })
        .await;
        done(
            &mut daemon,
            &["start", "--mirror", "test", "--topics", finished, "--yes"],
        )
        .await;
        arrives(source, destination, &[lasting, excluded, finished]).await;
    }
}
