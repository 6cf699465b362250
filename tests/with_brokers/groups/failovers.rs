//! Tests consumer groups that would fall back to `auto.offset.reset` after a failover or switch,
//! because their offset on the destination is out of range or missing.

use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, wait_offset};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::{done, operate, text};
use crate::support::producer::records;
use crate::support::status::wait_mirrored;
use crate::support::steps::{arrives, end, produce, restart_without_source, trim};

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_moves_an_out_of_range_offset_to_the_log_start() {
    let (source, destination) = shared_pair().await;
    let topic = unique("overtaken");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    commit(source, &topic, &[(&topic, 0, 5)], "").await;
    let groups = format!("[mirror.groups]\ninclude = [{topic:?}]\ninterval = \"500ms\"");
    let mut daemon = Daemon::start(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        &groups,
    ));
    wait_offset(destination, &topic, &topic, 5).await;
    restart_without_source(&mut daemon).await;
    // Simulate a copy whose log start offset has followed the source before the group's next offset
    // was synced.
    trim(destination, &topic, 10).await;

    let stopped = operate(
        &mut daemon,
        &["stop", "--mirror", "test", "--all", "--yes", "--wait"],
    )
    .await;
    let said = text(&stopped.stderr);
    assert!(
        stopped.status.success() && said.contains("WARNING: do not wipe the disks on the source"),
        "{said}"
    );
    daemon.kill();
    wait_offset(destination, &topic, &topic, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_warns_about_expired_records_and_groups_that_are_not_synced() {
    let (source, destination) = shared_pair().await;
    let topic = unique("left-out");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let mut daemon = Daemon::start(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        "[mirror.groups]\nsync = false",
    ));
    arrives(source, destination, &[&topic]).await;
    end(&mut daemon).await;
    produce(source, &topic, 0, &records(2, 10)).await;
    trim(source, &topic, 10).await;
    commit(source, &topic, &[(&topic, 0, 12)], "").await;
    daemon.start_again();
    arrives(source, destination, &[&topic]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    for flag in ["--dry-run", "--yes"] {
        let printed = done(&mut daemon, &["switch", "--mirror", "test", "--all", flag]).await;
        for warning in [
            format!("WARNING: [mirror.groups] excludes {topic}"),
            format!("WARNING: {topic}-0: the source deleted records"),
        ] {
            assert!(printed.contains(&warning), "{printed}");
        }
    }
}
