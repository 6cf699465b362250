//! Tests that a pair never loses records that exist on only one cluster, whether through a repair,
//! a moved log start offset, retention or a command that `status` suggests. This includes the early
//! rescue.

use super::pairs::{RECREATE, start_pair, wait_standing_by, wait_status};
use super::round_trips::ids;
use crate::eventually;
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::ends::ends;
use crate::support::groups::{commit, wait_offset};
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, done, offline, operate, text};
use crate::support::pairs::{three_destinations, three_sources};
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
use crate::support::settings::Settings;
use crate::support::steps::{
    arrives, end, end_of, grow, produce, start, trim, wait_config, wait_in,
};

/// A pair that has copied 20 records of one topic from `a` to `b`.
struct Pair {
    a: &'static KafkaCluster,
    b: &'static KafkaCluster,
    topic: String,
    forth: Daemon,
    back: Daemon,
}

impl Pair {
    /// The pair also selects the names that begin with the name of the topic.
    async fn start(prefix: &str, configs: &[(&str, &str)]) -> Self {
        let (a, b) = shared_pair().await;
        let topic = unique(prefix);
        a.create_topic(&topic, 1, 1, configs).await;
        produce(a, &topic, 0, &records(1, 20)).await;

        let settings = format!("[mirror.groups]\nmax_wait = \"0s\"\n{RECREATE}");
        let (forth, mut back) =
            start_pair(a, b, &[&topic, &format!("{topic}-.*")], &settings).await;
        arrives(a, b, &[&topic]).await;
        wait_standing_by(&mut back).await;
        Self {
            a,
            b,
            topic,
            forth,
            back,
        }
    }

    /// Terminates the process at `a` and pauses mirroring, so that `b` receives no more records.
    async fn cut_off_a(&mut self) {
        end(&mut self.back).await;
        done(&mut self.forth, &["pause", "--mirror", "test", "--all"]).await;
        wait_in(&mut self.forth, &self.topic, 0, "PAUSED").await;
    }

    async fn fail_over_to_b(&mut self) {
        let failover = [
            "failover",
            "--mirror",
            "test",
            "--topics",
            &self.topic,
            "--yes",
            "--wait",
        ];
        let leaves_records = end_of(self.a, &self.topic).await > end_of(self.b, &self.topic).await;
        let output = operate(&mut self.forth, &failover).await;
        let expected = if leaves_records { 5 } else { 0 };
        assert_eq!(output.status.code(), Some(expected), "{output:?}");
    }
}

async fn start_of(cluster: &KafkaCluster, topic: &str) -> i64 {
    let (start, _) = ends(&cluster.direct_bootstrap(), topic, "read_uncommitted").await[&0];
    start
}

async fn wait_end(cluster: &KafkaCluster, topic: &str, wanted: i64) {
    poll_until(&format!("{topic} ends at {wanted}"), async || {
        let end = end_of(cluster, topic).await;
        if end == wanted {
            Ok(())
        } else {
            Err(end.to_string())
        }
    })
    .await;
}

/// Each of these records takes a few bytes in its batch, and 78 bytes as a filler.
async fn abort_small_records(cluster: &KafkaCluster, topic: &str, count: usize) {
    let options = ProducerOptions::default().transactional(&unique("bulk-job"));
    let producer = Producer::new(&cluster.direct_bootstrap(), &options.batches_of(count)).await;

    producer.begin().await;
    producer
        .produce(topic, 0, &vec![TestRecord::new("k", "v"); count])
        .await;
    producer.abort().await;
}

/// Waits until `status` has these words, with any exit code.
async fn wait_for_words(daemon: &mut Daemon, words: &str) -> String {
    poll_until(words, async || {
        let printed = text(&operate(daemon, &["status"]).await.stdout);
        if printed.contains(words) {
            Ok(printed)
        } else {
            Err(printed)
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_over_to_a_diverged_standby_keeps_the_records_that_clients_wrote_to_it() {
    let mut pair = Pair::start("wrong-way", &[]).await;
    let copy = ids(pair.b, &pair.topic).await;

    // The applications have moved to b, and nobody has told truemirror.
    produce(pair.b, &pair.topic, 0, &records(2, 10)).await;
    let status = wait_status(&mut pair.forth, "truemirror failover --mirror test").await;
    let status = Vec::from_iter(status.split_whitespace()).join(" ");
    assert!(
        status.contains("the destination has 10 records that the source does not have"),
        "{status}"
    );
    assert!(!status.contains("--delete"), "{status}");

    pair.fail_over_to_b().await;
    arrives(pair.b, pair.a, &[&pair.topic]).await;
    assert_eq!(ids(pair.b, &pair.topic).await, copy);
    assert_eq!(end_of(pair.a, &pair.topic).await, 30);
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_sends_rescued_records_only_if_they_are_no_longer_in_their_topic() {
    for expired in [0, 4] {
        let mut pair = Pair::start("rescued-early", &[]).await;
        produce(pair.b, &pair.topic, 0, &records(2, 10)).await;
        wait_status(&mut pair.forth, "[rescued-early]").await;
        let file = pair.forth.config_file();
        let replay = async || offline("replay", &file, &["--all", "--yes"]).await;

        let (code, printed) = replay().await;
        assert!(
            code == Some(1) && printed.contains("waiting for approval"),
            "{printed}"
        );
        assert_eq!(end_of(pair.a, &pair.topic).await, 20);

        // The direction was wrong. Retention deletes some records before the failover, and the
        // others after it, when consumers have had the time to read them.
        trim(pair.b, &pair.topic, 20 + expired).await;
        pair.fail_over_to_b().await;
        wait_end(pair.a, &pair.topic, 30).await;
        trim(pair.b, &pair.topic, 30).await;

        let (code, printed) = replay().await;
        assert_eq!(code, Some(0), "{printed}");
        let sent = read_all(&pair.b.direct_bootstrap(), &pair.topic, "read_committed").await;
        assert_eq!(sent.len() as i64, expired, "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_authorizes_removing_the_unmirrored_records_but_not_ones_written_later() {
    let mut pair = Pair::start("permit", &[]).await;
    pair.cut_off_a().await;
    produce(pair.a, &pair.topic, 0, &records(2, 5)).await;
    pair.fail_over_to_b().await;

    pair.back.start_again();
    pair.back
        .wait_logged(&["destination topic recreated", &pair.topic])
        .await;
    arrives(pair.b, pair.a, &[&pair.topic]).await;
    let repaired = ids(pair.a, &pair.topic).await;

    // The new record lands at an offset that the failover's approval had covered.
    produce(pair.a, &pair.topic, 0, &records(3, 1)).await;
    wait_status(&mut pair.back, "approve the repair:").await;
    assert_eq!(ids(pair.a, &pair.topic).await, repaired);
    assert_eq!(end_of(pair.a, &pair.topic).await, 21);

    let shown = done(
        &mut pair.back,
        &[
            "recover",
            "--mirror",
            "test-back",
            "--topics",
            &pair.topic,
            "--yes",
        ],
    )
    .await;
    assert!(
        shown.contains("only on the destination: 1 record,"),
        "{shown}"
    );
    wait_in(&mut pair.back, &pair.topic, 0, "MIRRORING").await;
    arrives(pair.b, pair.a, &[&pair.topic]).await;
    assert_ne!(ids(pair.a, &pair.topic).await, repaired);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_is_blocked_while_a_group_needs_old_records_that_the_standby_lacks() {
    let mut pair = Pair::start("late-standby", &[]).await;
    let topic = pair.topic.clone();
    let group = unique("billing");
    commit(pair.a, &group, &[(&topic, 0, 5)], "").await;
    wait_offset(pair.b, &group, &topic, 5).await;
    pair.cut_off_a().await;
    pair.fail_over_to_b().await;

    trim(pair.a, &topic, 15).await;
    pair.back.start_again();
    let status = wait_for_words(&mut pair.back, "[standby-starts-late]").await;
    assert!(status.contains(&group), "{status}");

    wait_in(&mut pair.back, &topic, 0, "MIRRORING").await;
    let switch = ["switch", "--mirror", "test-back", "--all", "--yes"];
    let rejected = operate(&mut pair.back, &switch).await;
    let reasons = text(&rejected.stdout) + &text(&rejected.stderr);
    assert!(!rejected.status.success(), "{reasons}");
    assert!(reasons.contains(&group), "{reasons}");

    commit(pair.b, &group, &[(&topic, 0, 15)], "").await;
    let switched = operate(&mut pair.back, &switch).await;
    let warnings = text(&switched.stderr);
    assert!(switched.status.success(), "{warnings}");
    assert!(
        warnings.contains("missing the oldest records") && !warnings.contains("--delete"),
        "{warnings}"
    );
    produce(pair.a, &topic, 0, &records(2, 5)).await;
    wait_in(&mut pair.forth, &topic, 0, "MIRRORING").await;
    wait_end(pair.b, &topic, 25).await;

    // A switch makes the copy adopt its source's log start offset immediately.
    done(
        &mut pair.forth,
        &["switch", "--mirror", "test", "--all", "--yes"],
    )
    .await;
    assert_eq!(start_of(pair.b, &topic).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn unmirrored_records_that_expire_before_they_are_saved_to_a_rescue_topic_are_reported_as_lost()
 {
    let mut pair = Pair::start("expired", &[]).await;
    pair.cut_off_a().await;
    produce(pair.a, &pair.topic, 0, &records(2, 10)).await;
    pair.fail_over_to_b().await;

    trim(pair.a, &pair.topic, 24).await;
    pair.back.start_again();
    let loss = format!("20 to 23 of {}-0", pair.topic);
    wait_for_words(&mut pair.forth, &loss).await;
    wait_for_words(&mut pair.forth, "has 6 records").await;
    arrives(pair.b, pair.a, &[&pair.topic]).await;

    done(
        &mut pair.back,
        &[
            "recover",
            "--mirror",
            "test-back",
            "--topics",
            &pair.topic,
            "--yes",
        ],
    )
    .await;
    let status = text(&operate(&mut pair.back, &["status"]).await.stdout);
    assert!(!status.contains("[records-expired]"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_never_suggests_deleting_partitions_or_topics_that_were_not_mirrored() {
    let mut pair = Pair::start("grown", &[]).await;
    let retries = format!("{}-retry", pair.topic);
    pair.cut_off_a().await;
    pair.fail_over_to_b().await;
    end(&mut pair.forth).await;

    grow(pair.a, &pair.topic, 2).await;
    produce(pair.a, &pair.topic, 1, &records(2, 3)).await;
    pair.a.create_topic(&retries, 1, 1, &[]).await;
    produce(pair.a, &retries, 0, &records(3, 7)).await;
    pair.back.start_again();

    wait_status(
        &mut pair.back,
        &format!("--alter --topic {} --partitions 2", pair.topic),
    )
    .await;
    let status = wait_status(&mut pair.back, "up to 7 records exist only on").await;
    assert!(status.contains("up to 3 records exist only on"), "{status}");
    assert!(
        status.contains(&format!(
            "truemirror start --mirror test --topics {retries}"
        )),
        "{status}"
    );
    assert!(!status.contains("--delete"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_bytes_is_raised_after_a_switch_while_filler_records_inflate_the_copy() {
    const LIMIT: &str = "20000";
    let mut pair = Pair::start("oversized", &[("retention.bytes", LIMIT)]).await;
    let topic = pair.topic.clone();
    abort_small_records(pair.a, &topic, 1_000).await;
    produce(pair.a, &topic, 0, &records(2, 1)).await;
    wait_end(pair.b, &topic, 1_022).await;

    done(
        &mut pair.forth,
        &["switch", "--mirror", "test", "--all", "--yes"],
    )
    .await;
    // The controller has accepted the limit, and the broker learns of it a moment later.
    let raised: u64 = poll_until("the broker has a size limit", async || {
        let configs = pair
            .b
            .describe_config(&ConfigOf::Topic(topic.clone()))
            .await;
        let limit = &configs["retention.bytes"];
        limit.parse().map_err(|_| limit.clone())
    })
    .await;
    assert!((78_000..100_000).contains(&raised), "{raised}");
    let status = wait_for_words(&mut pair.forth, "[retention-raised]").await;
    assert!(!status.contains("--add-config"), "{status}");

    trim(pair.b, &topic, end_of(pair.b, &topic).await).await;
    wait_for_words(
        &mut pair.forth,
        &format!("--add-config retention.bytes={LIMIT}"),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_topic_keeps_its_replicas_and_its_min_insync_replicas() {
    let lent = three_destinations().await;
    let topic = unique("durable");
    lent.source.create_topic(&topic, 1, 1, &[]).await;
    lent.destination
        .create_topic(&topic, 1, 3, &[("min.insync.replicas", "3")])
        .await;
    produce(lent.source, &topic, 0, &records(1, 5)).await;
    produce(lent.destination, &topic, 0, &records(2, 5)).await;

    let file = config(
        &lent.source.bootstrap(),
        &lent.destination.bootstrap(),
        &[&topic],
        RECREATE,
    );
    let daemon = Daemon::start(&file.set("mirror.topics.replication_factor", 1));
    daemon
        .wait_logged(&["destination topic recreated", &topic])
        .await;
    arrives(lent.source, lent.destination, &[&topic]).await;

    let partitions = lent.destination.partitions(&topic).await.unwrap();
    assert_eq!(partitions[&0].replicas.len(), 3);
    wait_config(lent.destination, &topic, "min.insync.replicas", "3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_and_status_report_a_copy_with_fewer_replicas() {
    let lent = three_sources().await;
    let topic = unique("fragile");
    lent.source.create_topic(&topic, 1, 2, &[]).await;

    let mut daemon = start(lent.source, lent.destination, &[&topic]);
    let status = wait_for_words(&mut daemon, "[less-durable]").await;
    assert!(
        status.contains(&format!("{topic} has a replication factor of 1")),
        "{status}"
    );

    let (_, checked) = check(&daemon.config_file(), &[]).await;
    assert!(checked.contains("would be less durable"), "{checked}");
}

/// For `tests/run full`: both clusters have three brokers.
mod long {
    use super::*;
    use crate::support::shell::paste;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_printed_reassignment_adds_the_missing_replicas() {
        let sources = three_sources().await;
        let destinations = three_destinations().await;
        let source = sources.source;
        let destination = destinations.destination;
        let topic = unique("reassigned");
        source.create_topic(&topic, 1, 3, &[]).await;
        destination.create_topic(&topic, 1, 1, &[]).await;

        let mut daemon = start(source, destination, &[&topic]);
        let status = wait_for_words(&mut daemon, "kafka-reassign-partitions.sh").await;
        let line_from = |beginning: &str| {
            let rest = &status[status.find(beginning).unwrap()..];
            rest.lines().next().unwrap().to_owned()
        };
        let plan = ("reassignment.json".to_owned(), line_from("{"));
        paste(&line_from("kafka-reassign"), destination, &[plan]).await;

        eventually!(
            "three replicas are in sync",
            [
                partitions = destination.partitions(&topic).await?,
                isr = &partitions[&0].isr
            ],
            isr.len() == 3
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_rescue_of_diverged_records_is_limited_in_size_until_their_removal_is_approved() {
        let mut pair = Pair::start("rescue-limit", &[]).await;
        let half_megabytes = vec![TestRecord::new("k", &"v".repeat(500_000)); 100];
        for _ in 0..22 {
            produce(pair.b, &pair.topic, 0, &half_megabytes).await;
        }

        wait_status(&mut pair.forth, "[rescue-incomplete]").await;
        let line = pair.forth.log_lines_with(&["rescue_topic="]).remove(0);
        let mut fields = line.split_whitespace();
        let rescue_topic = fields
            .find_map(|field| field.strip_prefix("rescue_topic="))
            .unwrap();
        assert_eq!(end_of(pair.b, rescue_topic).await, (1 << 30) / 500_161);

        done(
            &mut pair.forth,
            &["recover", "--mirror", "test", "--all", "--yes"],
        )
        .await;
        pair.forth
            .wait_logged(&["destination topic recreated"])
            .await;
        assert_eq!(end_of(pair.b, rescue_topic).await, 2_200);
    }
}
