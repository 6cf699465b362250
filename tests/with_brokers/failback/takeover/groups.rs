//! Tests consumer offsets when a log is truncated and its offsets are reused for different records.
//! No group may end up past a record that it has not read. The tests truncate logs with a takeover.

use truemirror_takeover::ALWAYS_PERMITTED;

use super::{cuts, takeover, truncating};
use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{
    commit, commit_as, member, offset, set_share_offset, share_group, share_offset, wait_offset,
};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::planned;
use crate::support::pairs::three_sources;
use crate::support::producer::{records, timed};
use crate::support::settings::Settings;
use crate::support::steps::{arrives, produce, stop_and_time, wait_in};

#[tokio::test(flavor = "multi_thread")]
async fn consumer_offsets_beyond_a_truncation_point_are_moved_back() {
    let (source, _) = shared_pair().await;
    let lent = three_sources().await;
    let old = lent.source;
    let topic = unique("cut-groups");
    let names = ["moved", "reset", "only-here", "early", "share", "member"];
    let groups = names.map(|name| format!("{topic}-g-{name}"));
    let [moved, reset, only_here, early, share, with_member] = &groups;
    let left_out = unique("left-out");
    for (cluster, replicas, end) in [(source, 1, timed(2, 100)), (old, 3, timed(3, 50))] {
        cluster.create_topic(&topic, 1, replicas, &[]).await;
        produce(cluster, &topic, 0, &timed(1, 100)).await;
        produce(cluster, &topic, 0, &end).await;
    }
    for (group, at_old, at_source) in [
        (moved, 150, Some(110)),
        (reset, 90, Some(20)),
        (only_here, 150, None),
        (early, 70, None),
        (&left_out, 120, Some(180)),
    ] {
        commit(old, group, &[(&topic, 0, at_old)], "").await;
        if let Some(offset) = at_source {
            commit(source, group, &[(&topic, 0, offset)], "").await;
        }
    }
    share_group(old, share, &topic).await;
    set_share_offset(old, share, &topic, 140).await;
    let consumer = member(old, with_member, &topic, "classic").await;
    commit_as(&consumer, &topic, 150).await;

    let text = truncating(source, old, &[&topic])
        .set("mirror.groups.interval", "200ms")
        .set_list("mirror.groups.include", &[&format!("{topic}-g-.*")]);
    let rows = planned(&text).await;
    let committed = rows.iter().filter(|row| row["action"] == "commit");
    let mut committed: Vec<_> = committed.map(|row| row["name"].as_str().unwrap()).collect();
    committed.sort_unstable();
    assert_eq!(
        committed,
        [moved, only_here, reset, share, &left_out],
        "{rows:#?}"
    );

    let mut daemon = Daemon::start(&text);
    arrives(source, old, &[&topic]).await;
    for (group, wanted) in [
        (moved, 110),
        (reset, 20),
        (only_here, 100),
        (&left_out, 100),
    ] {
        wait_offset(old, group, &topic, wanted).await;
    }
    eventually!(
        "the share group is back at the cut",
        [found = share_offset(old, share, &topic).await?],
        found == 100
    );
    assert_eq!(offset(old, early, &topic, 0).await, Some(70));

    // The process dies while this offset is still waiting to be committed. The next process commits
    // it even though offset sync is disabled.
    (daemon.wait_logged(&[
        "WARN",
        with_member,
        "from offset 100 on",
        "stop its consumers",
    ]))
    .await;
    daemon.kill();
    assert_eq!(offset(old, with_member, &topic, 0).await, Some(150));
    drop(consumer);
    std::fs::write(daemon.config_file(), text.set("mirror.groups.sync", false)).unwrap();
    daemon.start_again();
    wait_offset(old, with_member, &topic, 100).await;
    assert_eq!(offset(old, moved, &topic, 0).await, Some(110));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_committed_after_the_source_was_truncated_and_rewritten_is_not_synced() {
    let (_, destination) = shared_pair().await;
    let lent = three_sources().await;
    let source = lent.source;
    let topic = unique("lost-tail");
    let group = unique("lost-tail-g");
    source.create_topic(&topic, 1, 3, &[]).await;
    for seed in [1, 2] {
        produce(source, &topic, 0, &records(seed, 50)).await;
    }
    commit(source, &group, &[(&topic, 0, 40)], "").await;
    let extra = format!("[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"{group}\"]\n");
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &[&topic], &extra));
    arrives(source, destination, &[&topic]).await;
    wait_offset(destination, &group, &topic, 40).await;
    daemon.kill();

    let (cluster, takeover) = takeover(source);
    let cuts = cuts(&cluster, &topic, &[(50, 100)]).await;
    takeover.cut(&cuts, ALWAYS_PERMITTED).await.unwrap();
    produce(source, &topic, 0, &records(3, 70)).await;
    commit(source, &group, &[(&topic, 0, 120)], "").await;
    daemon.start_again();
    wait_in(&mut daemon, &topic, 0, "FAILED").await;
    stop_and_time(&mut daemon, &topic, 1).await;
    (daemon.wait_logged(&["original topic configs restored", &topic])).await;
    // The group has never read the records from 50 to 99 of the copy.
    assert_eq!(offset(destination, &group, &topic, 0).await, Some(40));
}
