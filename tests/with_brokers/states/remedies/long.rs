//! Provokes each failure listed in `docs/reference/reasons.md`, and applies its documented remedy
//! until the partition is MIRRORING. A test takes each step once, and only steps that the message
//! or the manual names. To "mirror a topic again" is to delete the copy and run `recover`.

use kafka_protocol::messages::DescribeConfigsResponse;
use kafka_protocol::messages::fetch_response::EpochEndOffset;

use super::case::{Case, filled};
use crate::eventually;
use crate::failback::pairs::wait_status;
use crate::security::acls::{
    self, ALL, ALLOW, ALTER, ALTER_CONFIGS, CLUSTER, CLUSTER_ACTION, CREATE, DESCRIBE_CONFIGS,
    GROUP, LITERAL, PREFIXED, READ, TOPIC, guarded_pair, rule,
};
use crate::support::daemon::{another_mirror, config};
use crate::support::ends::ends;
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::{done, operate};
use crate::support::pairs::{LentPair, proxied_pair};
use crate::support::process::signal;
use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
use crate::support::proxy::{Action, Rule};
use crate::support::raw::{FETCH, on_answer, on_fetch_answer, on_records_with};
use crate::support::security::{PASSWORD, secret_file};
use crate::support::settings::Settings;
use crate::support::status::{wait_failed, wait_mirrored};
use crate::support::steps::{
    end, grow, produce, reconfigure, reload, restart, restart_without_source, stop_and_time,
    stop_with_control_record, trim,
};

const FAIL_AT_GAPS: &str = "[mirror.policy]\non_gap = \"fail\"";

// ---- the copy differs from the source

#[tokio::test]
async fn a_destination_that_is_ahead_is_fixed_by_mirroring_again() {
    let mut case = Case::healthy(shared_pair().await, "").await;
    end(&mut case.daemon).await;
    produce(case.destination, &case.topic, 0, &records(2, 3)).await;
    case.daemon.start_again();
    case.fails("the destination is ahead").await;
    case.mirrors_again().await;
}

#[tokio::test]
async fn a_copy_without_its_first_records_is_mirrored_again() {
    let mut case = Case::healthy(shared_pair().await, "").await;
    trim(case.destination, &case.topic, 6).await;
    case.fails("records were deleted on the destination").await;
    case.mirrors_again().await;
}

#[tokio::test]
async fn a_source_that_lost_its_log_is_mirrored_again() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let mut case = Case::healthy((source, lent.destination), "").await;
    let log = source.broker_log_dir(1).join(format!("{}-0", case.topic));
    let lose_the_log = async || {
        source.stop(1).await;
        std::fs::remove_dir_all(&log).unwrap();
        source.start_again(1);
        source.wait_ready().await;
    };
    lose_the_log().await;
    case.fails("the source's log was replaced").await;
    case.mirrors_again().await;

    // A broker that cannot compare epochs returns OFFSET_OUT_OF_RANGE.
    let out_of_range = on_fetch_answer(|answer| {
        let topics = answer.responses.iter_mut();
        for partition in topics.flat_map(|topic| &mut topic.partitions) {
            if partition.diverging_epoch.end_offset >= 0 {
                partition.diverging_epoch = EpochEndOffset::default();
                partition.error_code = 1;
            }
        }
    });
    source
        .proxy()
        .add(Rule::on(FETCH, Action::ReplaceAnswer(out_of_range)));
    lose_the_log().await;
    case.fails("was replaced or lost its tail").await;
    case.mirrors_again().await;
}

#[tokio::test]
async fn a_copy_that_shares_no_offset_with_its_source_is_mirrored_again_from_scratch() {
    let pair @ (source, destination) = shared_pair().await;
    let topic = filled(source, &[]).await;
    trim(source, &topic, 8).await;
    destination.create_topic(&topic, 1, 1, &[]).await;
    produce(destination, &topic, 0, &records(2, 3)).await;
    let mut case = Case::start(pair, &topic, "");
    case.fails("cannot be compared").await;
    case.mirrors_again().await;
}

#[tokio::test]
async fn an_open_transaction_on_the_destination_is_aborted_and_the_topic_mirrored_again() {
    let pair @ (source, destination) = shared_pair().await;
    let topic = filled(source, &[]).await;
    destination.create_topic(&topic, 1, 1, &[]).await;
    let mut options = ProducerOptions::default().transactional(&topic);
    options
        .extra
        .push(("transaction.timeout.ms".into(), "600000".into()));
    let producer = Producer::new(&destination.bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(2, 3)).await;
    let mut case = Case::start(pair, &topic, "");
    case.fails("holds an open transaction").await;
    producer.abort().await;
    // The broker writes the marker after its response.
    eventually!(
        "the transaction has ended",
        [found = ends(&destination.bootstrap(), &topic, "read_committed").await],
        found[&0].1 == 4
    );
    case.paste("recover").await;
    case.fails("source and destination differ at offset").await;
    case.mirrors_again().await;
}

#[tokio::test]
async fn the_recreate_policy_fixes_a_diverged_topic_once_the_prefix_limit_no_longer_blocks_it() {
    let extra = "[mirror.fill]\nprefix_limit = 3\n[mirror.policy]\non_divergence = \"fail\"";
    let mut case = Case::healthy(shared_pair().await, extra).await;
    trim(case.destination, &case.topic, 6).await;
    case.fails("set on_divergence = \"recreate\"").await;
    case.set("mirror.policy.on_divergence", "recreate").await;
    case.mirrors().await;

    trim(case.source, &case.topic, 4).await;
    trim(case.destination, &case.topic, 6).await;
    case.fails("the repair recreates the destination topic")
        .await;
    let words_in_json = [
        "the repair recreates the destination topic",
        "but this needs an operator",
    ];
    wait_failed(&mut case.daemon, &case.topic, 0, &words_in_json).await;
    case.fails("but this needs an operator").await;
    case.set("mirror.fill.prefix_limit", 4).await;
    case.recovers().await;
}

#[tokio::test]
async fn a_tombstone_that_only_the_old_source_has_is_not_mistaken_for_compaction() {
    let (old, new) = shared_pair().await;
    let topic = filled(old, &[("cleanup.policy", "compact")]).await;
    let mut forth = Case::start((old, new), &topic, "");
    forth.mirrors().await;
    stop_with_control_record(&mut forth.daemon, (old, new), &topic).await;
    let deletion = TestRecord {
        value: None,
        ..TestRecord::new("new", "")
    };
    produce(old, &topic, 0, &[deletion]).await;
    let mut back = Case::start((new, old), &topic, "");
    back.fails("source and destination differ at offset 11")
        .await;
    back.mirrors_again().await;
}

// ---- records are missing at the source

async fn gap() -> Case {
    let mut case = Case::healthy(shared_pair().await, FAIL_AT_GAPS).await;
    end(&mut case.daemon).await;
    produce(case.source, &case.topic, 0, &records(2, 10)).await;
    trim(case.source, &case.topic, 15).await;
    case.daemon.start_again();
    case.fails("the source removed offsets").await;
    case
}

#[tokio::test]
async fn setting_on_gap_to_fill_recovers_a_partition_whose_records_expired_before_mirroring() {
    let mut case = gap().await;
    case.set("mirror.policy.on_gap", "fill").await;
    case.recovers().await;
}

#[tokio::test]
async fn mirroring_again_recovers_a_partition_with_expired_records() {
    gap().await.mirrors_again().await;
}

#[tokio::test]
async fn mirroring_again_lifts_the_blocker_for_missed_tombstones() {
    let pair @ (source, _) = shared_pair().await;
    let topic = unique("remedy");
    source
        .create_topic(&topic, 1, 1, &[("cleanup.policy", "compact")])
        .await;
    let old = |key| TestRecord {
        timestamp: Some(1_700_000_000_000),
        ..TestRecord::new(key, "value")
    };
    produce(source, &topic, 0, &[old("a")]).await;
    let mut case = Case::start(pair, &topic, "");
    wait_mirrored(&mut case.daemon, &topic, 0).await;
    end(&mut case.daemon).await;
    produce(source, &topic, 0, &[old("b")]).await;
    case.daemon.start_again();
    wait_status(&mut case.daemon, "may have missed tombstones").await;

    case.mirrors_again().await;
    eventually!(
        "a switch is ready",
        [status = operate(&mut case.daemon, &["status"]).await],
        status.status.success()
    );
}

#[tokio::test]
async fn raising_the_prefix_limit_recovers_a_log_with_a_high_start_offset() {
    let pair @ (source, _) = shared_pair().await;
    let topic = filled(source, &[]).await;
    trim(source, &topic, 4).await;
    let mut case = Case::start(pair, &topic, "[mirror.fill]\nprefix_limit = 3");
    case.fails("mirror.fill.prefix_limit allows").await;
    case.set("mirror.fill.prefix_limit", 4).await;
    case.recovers().await;
}

// ---- a permission or a setting is missing

#[tokio::test]
async fn granting_each_reported_permission_on_the_destination_resumes_mirroring() {
    let lent = guarded_pair().await;
    let pair @ (source, destination) = (lent.source, lent.destination);
    let topic = filled(source, &[]).await;
    let grant = async |resource, operation| {
        let allowed = rule(resource, "mirror", "*", operation, ALLOW);
        acls::create(destination, &[allowed]).await;
    };
    let of_topic = (TOPIC, &*topic, LITERAL);
    for kind in [TOPIC, GROUP] {
        grant((kind, "__mirror_state", PREFIXED), ALL).await;
    }
    for operation in [READ, acls::WRITE, DESCRIBE_CONFIGS] {
        grant(of_topic, operation).await;
    }
    let directory = tempfile::tempdir().unwrap();
    let file = secret_file(directory.path(), PASSWORD);
    let login = format!(
        "[destination.security]\nprotocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"PLAIN\"\nusername = \"mirror\"\npassword_file = {file:?}"
    );
    let mut case = Case::start(pair, &topic, &login);
    case.fails("cannot fence the destination").await;
    case.set("mirror.policy.fence_standby", false).await;
    case.fails("CreateTopics").await;
    case.fails("--operation Create ").await;
    grant(of_topic, CREATE).await;
    case.fails("DescribeAcls").await;
    grant((CLUSTER, "kafka-cluster", LITERAL), acls::DESCRIBE).await;
    case.fails("AlterConfigs").await;
    grant(of_topic, ALTER_CONFIGS).await;
    case.mirrors().await;

    let options = ProducerOptions::default().transactional(&topic);
    let producer = Producer::new(&source.bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(2, 3)).await;
    producer.commit().await;
    case.fails("needs a control batch").await;
    grant((CLUSTER, "kafka-cluster", LITERAL), CLUSTER_ACTION).await;
    case.mirrors().await;

    grow(source, &topic, 2).await;
    case.fails("CreatePartitions").await;
    let shown = done(&mut case.daemon, &["describe", "--mirror", "test"]).await;
    for words in ["1 MIRRORING", "1 FAILED", "unknown"] {
        assert!(shown.contains(words), "{words} in {shown}");
    }
    restart(&mut case.daemon).await;
    case.fails("CreatePartitions").await;
    case.fails("--operation Alter ").await;
    grant(of_topic, ALTER).await;
    wait_mirrored(&mut case.daemon, &topic, 1).await;
    case.mirrors().await;
}

#[tokio::test]
async fn raising_max_message_bytes_on_the_copy_recovers_an_oversized_batch() {
    let pair @ (source, destination) = shared_pair().await;
    let topic = filled(source, &[("max.message.bytes", "3000000")]).await;
    let large = TestRecord::new("large", &"x".repeat(2_000_000));
    produce(source, &topic, 0, &[large]).await;
    // The copy gets the limit that the source has now.
    let of_topic = ConfigOf::Topic(topic.clone());
    let limit = |bytes| [("max.message.bytes", Some(bytes))];
    source.alter_config(&of_topic, &limit("100000")).await;
    let mut case = Case::start(pair, &topic, "");
    case.fails("max.message.bytes is").await;
    destination.ask_config(&of_topic, &limit("3000000")).await;
    case.mirrors().await;
}

#[tokio::test]
async fn mirroring_starts_once_another_program_stops_reverting_topic_configs() {
    const DESCRIBE_CONFIGS: i16 = 32;
    let lent = proxied_pair().await;
    let topic = filled(lent.source, &[]).await;
    // The other program always reverts the config before truemirror reads it back.
    let name = topic.clone();
    let changed_back = on_answer(move |answer: &mut DescribeConfigsResponse| {
        let results = answer.results.iter_mut();
        let of_topic = results.filter(|result| *result.resource_name == *name);
        for config in of_topic.flat_map(|result| &mut result.configs) {
            if &*config.name == "retention.ms" {
                config.value = Some("604800000".into());
            }
        }
    });
    let proxy = lent.destination.proxy();
    proxy.add(Rule::on(
        DESCRIBE_CONFIGS,
        Action::ReplaceAnswer(changed_back),
    ));
    let mut case = Case::start((lent.source, lent.destination), &topic, "");
    case.fails("are not in force after").await;
    proxy.clear();
    case.mirrors().await;
}

// ---- the log of the source cannot be read

/// Starts a mirror whose source returns a modified batch at offset 10, and waits until its retries
/// are exhausted.
async fn damaged(lent: &LentPair, change: fn(&mut [u8])) -> Case {
    let mut case = Case::healthy((lent.source, lent.destination), "max_attempts = 2").await;
    let changed = on_records_with(b"damaged".to_vec(), u64::MAX, move |answer| {
        let mut batch = answer.records.take().unwrap().to_vec();
        if batch.starts_with(&10_i64.to_be_bytes()) {
            change(&mut batch);
        }
        answer.records = Some(batch.into());
    });
    let rule = Rule::on(FETCH, Action::ReplaceAnswer(changed));
    lent.source.proxy().add_and_wait_until_applied(rule).await;
    produce(
        lent.source,
        &case.topic,
        0,
        &[TestRecord::new("k", "damaged")],
    )
    .await;
    case.fails("waiting for truemirror recover").await;
    case
}

// Byte positions in a batch.
const MAGIC: usize = 16;
const CRC: usize = 17;
const ATTRIBUTES: usize = 21;

#[tokio::test]
async fn recover_resumes_after_a_corrupt_source_batch_is_fixed() {
    let lent = proxied_pair().await;
    let mut case = damaged(&lent, |batch| batch[CRC] ^= 1).await;
    case.fails("there is no whole batch").await;
    lent.source.proxy().clear();
    case.recovers().await;
}

#[tokio::test]
async fn recover_resumes_after_a_source_batch_with_an_unknown_codec_is_fixed() {
    let lent = proxied_pair().await;
    let mut case = damaged(&lent, |batch| {
        batch[ATTRIBUTES + 1] |= 7;
        let crc = crc32c::crc32c(&batch[ATTRIBUTES..]);
        batch[CRC..ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
    })
    .await;
    case.fails("names the unknown codec").await;
    case.fails("is the source log damaged").await;
    lent.source.proxy().clear();
    case.recovers().await;
}

#[tokio::test]
async fn recover_resumes_after_records_in_an_old_format_have_expired() {
    let lent = proxied_pair().await;
    let mut case = damaged(&lent, |batch| batch[MAGIC] = 1).await;
    case.fails("mirrors format 2").await;
    trim(lent.source, &case.topic, 11).await;
    case.recovers().await;
}

#[tokio::test]
async fn raising_the_memory_limit_recovers_a_batch_too_large_to_reencode() {
    let pair @ (source, _) = shared_pair().await;
    let topic = filled(source, &[("message.timestamp.type", "LogAppendTime")]).await;
    let options = ProducerOptions::default().codec("zstd");
    let producer = Producer::new(&source.bootstrap(), &options).await;
    let large = TestRecord::new("large", &"x".repeat(2_500_000));
    producer.produce(&topic, 0, &[large]).await;
    let extra = "[mirror.fetch]\nmax_bytes = \"1MiB\"\n[limits]\nmemory = \"2MiB\"";
    let mut case = Case::start(pair, &topic, extra);
    case.fails("must encode a batch again").await;
    case.fails("restart the process").await;
    reconfigure(&case.daemon, |file| file.set("limits.memory", "8MiB"));
    restart(&mut case.daemon).await;
    case.mirrors().await;
}

// ---- the topic or the cluster was replaced

#[tokio::test]
async fn a_deleted_source_topic_returns_and_is_mirrored_again() {
    let mut case = Case::healthy(shared_pair().await, "").await;
    case.source.delete_topic(&case.topic).await;
    case.fails("the source topic was deleted").await;
    case.source.create_topic(&case.topic, 1, 1, &[]).await;
    case.fails("deleted and created again on the source").await;
    case.recovers().await;
}

/// Replaces the topic while the process is frozen. If it saw the topic missing, it would report a
/// different reason.
async fn replace_topic(case: &Case, cluster: &KafkaCluster) {
    let pid = case.daemon.pid().unwrap();
    signal(pid, "STOP");
    cluster.delete_topic(&case.topic).await;
    cluster.create_topic(&case.topic, 1, 1, &[]).await;
    produce(cluster, &case.topic, 0, &records(2, 3)).await;
    signal(pid, "CONT");
}

#[tokio::test]
async fn a_recreated_source_topic_is_mirrored_again_after_approval() {
    let mut case = Case::healthy(shared_pair().await, "").await;
    replace_topic(&case, case.source).await;
    case.fails("deleted and created again on the source").await;
    case.recovers().await;
}

#[tokio::test]
async fn a_recreated_destination_topic_is_fixed_by_mirroring_again() {
    let mut case = Case::healthy(shared_pair().await, "").await;
    replace_topic(&case, case.destination).await;
    case.fails("deleted and created again on the destination")
        .await;
    case.mirrors_again_at_once().await;
}

async fn wider_destination() -> Case {
    let pair @ (source, destination) = shared_pair().await;
    let topic = filled(source, &[]).await;
    grow(source, &topic, 3).await;
    destination.create_topic(&topic, 5, 1, &[]).await;
    let mut case = Case::start(pair, &topic, "");
    case.fails("has 5 partitions, the source's has 3").await;
    case
}

#[tokio::test]
async fn deleting_a_destination_topic_with_too_many_partitions_resumes_mirroring() {
    let mut case = wider_destination().await;
    case.destination.delete_topic(&case.topic).await;
    case.mirrors().await;
}

#[tokio::test]
async fn adding_source_partitions_to_match_the_destination_resumes_mirroring() {
    let mut case = wider_destination().await;
    grow(case.source, &case.topic, 5).await;
    case.mirrors().await;
}

#[tokio::test]
async fn setting_cluster_id_confirms_a_different_source_cluster() {
    let lent = proxied_pair().await;
    let (other, destination) = shared_pair().await;
    let mut case = Case::healthy((lent.source, destination), "").await;
    other.create_topic(&case.topic, 1, 1, &[]).await;
    reload(&case.daemon, |file| {
        file.set_servers("mirror.source", &other.bootstrap())
    })
    .await;
    case.source = other;
    case.fails("the source is cluster").await;

    case.set("mirror.source.cluster_id", other.cluster_id())
        .await;
    // The new cluster has other records.
    case.mirrors_again_at_once().await;
}

#[tokio::test]
async fn stopping_the_other_direction_resolves_a_mirror_loop() {
    let mut forth = Case::healthy(shared_pair().await, "").await;
    let mut back = Case::start((forth.destination, forth.source), &forth.topic, "");
    back.fails("mirror loop").await;
    let stop = ["stop", "--mirror", "test", "--all", "--yes"];
    done(&mut forth.daemon, &stop).await;
    back.mirrors().await;
}

#[tokio::test]
async fn a_topic_moves_to_another_mirror_by_stopping_it_there_and_starting_it_here() {
    let pair @ (source, destination) = shared_pair().await;
    let topic = filled(source, &[]).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let text = text.set("mirror.name", "zest");
    let mut case = Case::configured(pair, &topic, &text);
    wait_mirrored(&mut case.daemon, &topic, 0).await;

    // The helpers of `Case` watch the first mirror in the file.
    let added = another_mirror("test", &source.bootstrap(), &[&topic]);
    reload(&case.daemon, |file| format!("{added}{file}")).await;
    case.fails("mirrors this topic; exclude it").await;

    done(
        &mut case.daemon,
        &["stop", "--mirror", "zest", "--all", "--yes"],
    )
    .await;
    let excluding = text.set_list("mirror.topics.exclude", &[&topic]);
    reload(&case.daemon, |_| format!("{added}{excluding}")).await;
    case.fails("has stopped this topic").await;
    case.paste("start").await;
    case.mirrors().await;
}

// ---- the destination does not support an API

#[tokio::test]
async fn a_stop_completes_if_the_destination_does_not_support_write_txn_markers() {
    let lent = proxied_pair().await;
    let proxy = lent.destination.proxy();
    proxy.add(super::without_control_records());
    let mut case = Case::healthy((lent.source, lent.destination), "").await;
    restart_without_source(&mut case.daemon).await;
    stop_and_time(&mut case.daemon, &case.topic, 1).await;
    let words = ["fenced=false", "does not support WriteTxnMarkers"];
    case.daemon.wait_logged(&words).await;
}
