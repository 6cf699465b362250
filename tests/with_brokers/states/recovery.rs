//! Tests partition states after unusual events: unknown records in the state topic, deleted or
//! replaced topics and clusters, repeated failures, and stops that must complete despite faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{
    CreateAclsRequest, DescribeAclsRequest, DescribeConfigsResponse, MetadataResponse,
    ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};
use kafka_protocol::records::{
    Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use serde_json::Value;
use tokio::time::Instant;
use truemirror_domain::address::Address;
use truemirror_domain::reasons::Reason;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{PartitionValue, StateKey, StateValue};
use truemirror_kafka::network::peer::Peers;
use truemirror_wire::mirror_rpc::ReadMirrorStatesPartitionResult;

use crate::eventually;
use crate::states::fixtures::{
    STATE_PARTITIONS, make_state_topic, partition_key, read_request, state_record,
};
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config, member, state_topic};
use crate::support::groups::{commit, offset};
use crate::support::kafka::{ClusterOptions, ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::{
    STOPPED_TOPIC, delete_when_restored, described, done, planned, topic_command,
};
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::process::signal;
use crate::support::producer::{Load, Producer, ProducerOptions, TestRecord, records};
use crate::support::producer_ids::next_producer_id;
use crate::support::proxy::{Action, Mode, Replace, Rule};
use crate::support::raw::{FETCH, on_records_with, position, produce_raw};
use crate::support::segments::batches;
use crate::support::settings::Settings;
use crate::support::status::{is_in, partitions, reason, scaled, wait_failed, wait_mirrored};
use crate::support::steps::{
    all_ends, arrives, end, end_of, grow, produce, reconfigure, restart, restart_without_source,
    start, stop_and_time, wait_in, wait_mirroring, wait_shared,
};

/// Api key of Metadata.
const METADATA: i16 = 3;
/// Api key of WriteTxnMarkers.
const WRITE_TXN_MARKERS: i16 = 27;
/// Api key of DescribeConfigs.
const DESCRIBE_CONFIGS: i16 = 32;

/// Returns after the mirror has refreshed the topics of both clusters again, which it proves by
/// mirroring a new topic. The mirror's pattern must match names with this prefix.
async fn wait_for_topic_refresh(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    daemon: &mut Daemon,
    prefix: &str,
) {
    let later = unique(&format!("{prefix}-later"));
    source.create_topic(&later, 1, 1, &[]).await;
    produce(source, &later, 0, &records(7, 3)).await;
    arrives(source, destination, &[&later]).await;
    wait_mirrored(daemon, &later, 0).await;
}

/// The coordinator's results for partitions of one topic, including error codes.
async fn read_states(
    daemon: &mut Daemon,
    mirror: &str,
    topic: &str,
    indexes: &[i32],
) -> Vec<ReadMirrorStatesPartitionResult> {
    let address = daemon.addr_of("listener ready").await;
    let address: Address = address.to_string().parse().unwrap();
    let request = read_request(mirror, topic, indexes);
    let answer = Peers::default()
        .call(&address, &request, Duration::from_secs(10))
        .await
        .unwrap();
    assert!(answer.error_code.is_none(), "{answer:?}");
    answer.topics.into_iter().next().unwrap().partitions
}

/// The coordinator's result for partition 0 of a topic, once the state is loaded.
pub(crate) async fn read_state(
    daemon: &mut Daemon,
    topic: &str,
) -> ReadMirrorStatesPartitionResult {
    poll_until("the state is loaded", async || {
        let found = read_states(daemon, "test", topic, &[0]).await.remove(0);
        match found.error_code.0 {
            0 => Ok(found),
            14 | 16 => Err(format!("{found:?}")),
            code => panic!("code {code}: {found:?}"),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_record_types_and_orphan_tombstones_in_the_state_topic_are_ignored() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    topic_command(&mut daemon, "pause", &topic).await;
    wait_in(&mut daemon, &topic, 0, "PAUSED").await;
    end(&mut daemon).await;
    let state = state_topic(&[&topic]);
    // Types are numbered upwards, so the highest one stays unknown.
    let later_type = i16::MAX;
    let later = TestRecord {
        key: Some([&later_type.to_be_bytes()[..], &[1, 2, 3]].concat()),
        value: Some(vec![0, 0, 7]),
        ..TestRecord::default()
    };
    let (mirror, gone): (Arc<str>, Arc<str>) = ("nobody".into(), "gone".into());
    let key = partition_key("nobody", "gone", 0);
    let tombstones = [
        StateKey::LastMirrorEpochs(key.clone()),
        StateKey::Partition(key),
        StateKey::Topic {
            mirror: Arc::clone(&mirror),
            topic: gone,
        },
        StateKey::Mirror { mirror },
    ];
    for partition in 0..STATE_PARTITIONS {
        let mut records = vec![later.clone()];
        let removed = tombstones.iter().map(|key| state_record(key.clone(), None));
        records.extend(removed);
        produce(destination, &state, partition, &records).await;
    }
    daemon.start_again();
    wait_in(&mut daemon, &topic, 0, "PAUSED").await;
    let one = read_state(&mut daemon, &topic).await;
    assert_eq!(one.state, PartitionState::Paused.number(), "{one:?}");
    // The state partitions load in parallel. Each logs what it skips, every time it is loaded.
    poll_until("every state partition is loaded", async || {
        let said = daemon.log_lines_with(&["WARN", &format!("type {later_type}")]);
        let says = |place: i32| {
            let place = format!("{state}-{place} ");
            said.iter().any(|line| line.contains(&place))
        };
        if (0..STATE_PARTITIONS).all(says) {
            Ok(())
        } else {
            Err(format!("{said:#?}"))
        }
    })
    .await;
    let labels = [("cause", "unknown_type")];
    let skipped = "truemirror_state_records_skipped_total";
    let skipped = daemon.metric(skipped, &labels).await;
    assert!(skipped >= f64::from(STATE_PARTITIONS), "{skipped}");
    let listed = done(&mut daemon, &["list"]).await;
    assert!(
        listed.contains("test") && !listed.contains("nobody"),
        "{listed}"
    );
    topic_command(&mut daemon, "resume", &topic).await;
    produce(source, &topic, 0, &records(2, 10)).await;
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_batch_larger_than_the_fetch_size_is_loaded() {
    const PARTITIONS: i32 = 3000;
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    let state = state_topic(&[&topic]);
    let large = [("max.message.bytes", "10000000")];
    make_state_topic(destination, &state, 1, &large).await;
    // Each record has 2 KB of text, so the batch exceeds the loader's fetch size of 5 MiB.
    let words: String = (0..500).map(|n| format!("{n:04}")).collect();
    let content: Vec<TestRecord> = (0..PARTITIONS)
        .map(|index| {
            let value = PartitionValue {
                state: PartitionState::Failed,
                previous_state: PartitionState::Mirroring,
                retry_attempt: -1,
                reason: Some(Reason::without_code(&words).into()),
                state_epoch: index + 1,
                ..PartitionValue::default()
            };
            let key = StateKey::Partition(partition_key("old", "many", index));
            state_record(key, Some(StateValue::Partition(value)))
        })
        .collect();
    // Sent when it is complete, however long that takes.
    let options = ProducerOptions {
        linger: Duration::from_secs(30),
        batch_num_messages: content.len(),
        extra: vec![("batch.size".into(), "9500000".into())],
        ..ProducerOptions::default()
    };
    Producer::new(&destination.bootstrap(), &options)
        .await
        .produce(&state, 0, &content)
        .await;
    let largest = batches(destination, &state, 0).await;
    let largest = largest.iter().map(|batch| batch.bytes).max().unwrap();
    assert!(largest > 5 << 20, "the batch is of {largest} bytes only");
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let mut daemon = Daemon::start(&text.set("state.partitions", 1));
    wait_mirrored(&mut daemon, &topic, 0).await;
    let indexes: Vec<i32> = (0..PARTITIONS).collect();
    let found = read_states(&mut daemon, "old", "many", &indexes).await;
    assert_eq!(found.len(), PARTITIONS as usize);
    for one in found {
        let wanted = (PartitionState::Failed.number(), one.partition_index + 1);
        assert_eq!((one.state, one.state_epoch), wanted, "{one:?}");
        assert_eq!(one.reason.as_deref(), Some(&Reason::without_code(&words)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_mirror_inherits_no_state_from_a_deleted_one_with_the_same_name() {
    let (source, destination) = shared_pair().await;
    let old = unique("topic-old");
    let new = unique("topic-new");
    for topic in [&old, &new] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 10)).await;
    }
    let state = state_topic(&[&old]);
    let mut daemon = start(source, destination, &[&old]);
    wait_mirrored(&mut daemon, &old, 0).await;
    topic_command(&mut daemon, "stop", &old).await;
    wait_in(&mut daemon, &old, 0, "STOPPED").await;
    let stopped = read_state(&mut daemon, &old).await;
    assert!(stopped.last_mirror_epoch >= 0, "{stopped:?}");
    delete_when_restored(&mut daemon).await;
    // Check every kind of record: state, last mirrored epoch, topic and mirror.
    let removed = async || {
        let lines = read_all(&destination.bootstrap(), &state, "read_committed").await;
        let mut last: BTreeMap<String, (i64, bool)> = BTreeMap::new();
        for line in &lines {
            let (place, rest) = line.split_once(": offset ").unwrap();
            let offset: i64 = rest.split(',').next().unwrap().parse().unwrap();
            let key = rest.split_once("key ").unwrap().1;
            let (key, value) = key.split_once(", value ").unwrap();
            if !key.contains("test") {
                continue;
            }
            let known = last.entry(format!("{place} {key}")).or_default();
            *known = (*known).max((offset, value.starts_with("null")));
        }
        let alive: Vec<_> = last.iter().filter(|(_, (_, null))| !null).collect();
        if alive.is_empty() && last.len() >= 4 {
            Ok(())
        } else {
            Err(format!("{alive:#?} of {}", last.len()))
        }
    };
    poll_until("all its keys are removed", removed).await;
    end(&mut daemon).await;
    let at_once = [
        ("min.compaction.lag.ms", Some("0")),
        ("segment.ms", Some("100")),
        ("min.cleanable.dirty.ratio", Some("0.0")),
    ];
    let of_state = ConfigOf::Topic(state.clone());
    destination.alter_config(&of_state, &at_once).await;
    reconfigure(&daemon, |file| {
        file.set_list("mirror.topics.include", &[&new])
    });
    daemon.start_again();
    wait_mirrored(&mut daemon, &new, 0).await;
    poll_until("compaction has removed the old values", async || {
        let lines = read_all(&destination.bootstrap(), &state, "read_committed").await;
        let left: Vec<_> = lines
            .iter()
            .filter(|line| line.contains(&old) && !line.contains("value null"))
            .filter(|line| !line.contains(STOPPED_TOPIC))
            .collect();
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("{left:#?}"))
        }
    })
    .await;
    restart(&mut daemon).await;
    wait_mirrored(&mut daemon, &new, 0).await;
    let forgotten = read_state(&mut daemon, &old).await;
    assert_eq!(forgotten.state, PartitionState::Unknown.number());
    assert_eq!(
        (forgotten.last_mirror_epoch, forgotten.state_epoch),
        (-1, -1)
    );
    let shown = described(&mut daemon).await;
    assert!(shown.iter().all(|one| one["topic"] == *new), "{shown:#?}");
    arrives(source, destination, &[&new]).await;
}

// ---- Deleted or replaced topics and clusters

#[tokio::test(flavor = "multi_thread")]
async fn a_state_topic_deleted_while_in_use_is_recreated_from_memory() {
    let (source, destination) = shared_pair().await;
    let moving = unique("topic-moving");
    let paused = unique("topic-paused");
    for topic in [&moving, &paused] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 10)).await;
    }
    let mut daemon = start(source, destination, &[&moving, &paused]);
    for topic in [&moving, &paused] {
        wait_mirrored(&mut daemon, topic, 0).await;
    }
    topic_command(&mut daemon, "pause", &paused).await;
    wait_in(&mut daemon, &paused, 0, "PAUSED").await;
    let mut known = Vec::new();
    for topic in [&moving, &paused] {
        known.push(read_state(&mut daemon, topic).await);
    }
    let state = state_topic(&[&moving, &paused]);
    destination.delete_topic(&state).await;
    produce(source, &moving, 0, &records(3, 5)).await;
    arrives(source, destination, &[&moving]).await;
    eventually!(
        "the states are in a topic again",
        [found = destination.partitions(&state).await?],
        found.len() == STATE_PARTITIONS as usize
            && found.values().all(|view| view.leader.is_some())
    );
    // Wait for all state partitions: a topic's desired state may be stored in a different one than
    // its partitions' states.
    poll_until("ready", async || match daemon.get("/readyz").await? {
        (200, _) => Ok(()),
        (code, words) => Err(format!("{code}: {words}")),
    })
    .await;
    for (topic, known) in [&moving, &paused].into_iter().zip(known) {
        // This includes the state epoch, so epochs keep increasing.
        assert_eq!(read_state(&mut daemon, topic).await, known);
    }
    let said = daemon.log_lines_with(&["ERROR"]);
    assert!(said.len() == 1 && said[0].contains(&state), "{said:#?}");
    for topic in [&moving, &paused] {
        produce(source, topic, 0, &records(2, 10)).await;
    }
    arrives(source, destination, &[&moving]).await;
    restart(&mut daemon).await;
    wait_mirrored(&mut daemon, &moving, 0).await;
    wait_in(&mut daemon, &paused, 0, "PAUSED").await;
    assert_eq!(end_of(destination, &moving).await, 25);
    assert_eq!(end_of(destination, &paused).await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_destination_topic_is_mirrored_from_the_beginning() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    end(&mut daemon).await;
    destination.delete_topic(&topic).await;
    destination.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(2, 10)).await;
    daemon.start_again();
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
    assert_eq!(end_of(destination, &topic).await, 110);
    let held = destination.describe_config(&ConfigOf::Topic(topic)).await;
    assert_eq!(held["retention.ms"], "-1", "it is held like any other");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_topics_stay_failed_and_keep_their_copies_if_the_source_loses_them_all_at_once() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("topic");
    let deleted = format!("{prefix}-deleted");
    let anew = format!("{prefix}-anew");
    for (topic, count) in [(&deleted, 20), (&anew, 100)] {
        let retention = [("retention.bytes", "1000000000")];
        source.create_topic(topic, 1, 1, &retention).await;
        produce(source, topic, 0, &records(1, count)).await;
    }
    let mut daemon = start(source, destination, &[&format!("{prefix}-.*")]);
    for topic in [&deleted, &anew] {
        wait_mirrored(&mut daemon, topic, 0).await;
    }

    // A running process could see the first deletion alone, which is an ordinary one.
    let pid = daemon.pid().unwrap();
    signal(pid, "STOP");
    source.delete_topic(&deleted).await;
    source.delete_topic(&anew).await;
    source.create_topic(&anew, 1, 1, &[]).await;
    produce(source, &anew, 0, &records(2, 10)).await;
    signal(pid, "CONT");

    wait_failed(&mut daemon, &deleted, 0, &["deleted", "kept"]).await;
    for round in 0..2 {
        if round > 0 {
            restart(&mut daemon).await;
        }
        wait_for_topic_refresh(source, destination, &mut daemon, &prefix).await;
        poll_until("both are FAILED and not retried", async || {
            let shown = described(&mut daemon).await;
            let failed = |topic: &str| {
                shown.iter().any(|one| {
                    one["topic"] == topic && one["state"] == "FAILED" && one["retryAttempt"] == -1
                })
            };
            if failed(&deleted) && failed(&anew) {
                Ok(())
            } else {
                Err(format!("{shown:#?}"))
            }
        })
        .await;
        assert_eq!(end_of(destination, &deleted).await, 20);
        assert_eq!(end_of(destination, &anew).await, 100);
    }
    // The copies can still be stopped, even by a process that has never seen their source topics.
    for topic in [&deleted, &anew] {
        topic_command(&mut daemon, "stop", topic).await;
    }
    for topic in [&deleted, &anew] {
        wait_in(&mut daemon, topic, 0, "STOPPED").await;
        wait_configs_restored(destination, topic).await;
    }
    // The daemon does not recreate a stopped topic that its owner deletes.
    destination.delete_topic(&anew).await;
    restart(&mut daemon).await;
    wait_for_topic_refresh(source, destination, &mut daemon, &prefix).await;
    let there = destination.partitions(&anew).await;
    assert!(there.is_err(), "{there:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destination_topic_deleted_or_replaced_by_an_operator_is_left_alone() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("theirs");
    let gone = format!("{prefix}-gone");
    let theirs = format!("{prefix}-own");
    let group = format!("{prefix}-group");
    for topic in [&gone, &theirs] {
        source.create_topic(topic, 2, 1, &[]).await;
        produce(source, topic, 0, &records(1, 20)).await;
    }
    let mut daemon = start(source, destination, &[&format!("{prefix}-.*")]);
    for topic in [&gone, &theirs] {
        for index in 0..2 {
            wait_mirrored(&mut daemon, topic, index).await;
        }
        destination.delete_topic(topic).await;
    }
    let own = [("retention.ms", "7777777")];
    destination.create_topic(&theirs, 1, 1, &own).await;
    for topic in [&gone, &theirs] {
        for index in 0..2 {
            wait_failed(&mut daemon, topic, index, &["destination"]).await;
        }
    }
    let untouched = async || {
        let of_theirs = ConfigOf::Topic(theirs.clone());
        let configs = destination.describe_config(&of_theirs).await;
        assert_eq!(configs["retention.ms"], "7777777");
        assert_eq!(destination.partitions(&theirs).await.unwrap().len(), 1);
        let there = destination.partitions(&gone).await;
        assert!(there.is_err(), "{there:?}");
    };
    untouched().await;
    // A restarted process, which knows only the stored state, does not start from scratch either.
    restart(&mut daemon).await;
    wait_for_topic_refresh(source, destination, &mut daemon, &prefix).await;
    for topic in [&gone, &theirs] {
        for index in 0..2 {
            wait_failed(&mut daemon, topic, index, &["destination"]).await;
        }
    }
    untouched().await;

    // The copy is deleted, so a stop restores no configs and copies no group offsets.
    destination.create_topic(&gone, 2, 1, &own).await;
    commit(source, &group, &[(&gone, 0, 5)], "").await;
    topic_command(&mut daemon, "stop", &gone).await;
    daemon
        .wait_logged(&["truemirror does not restore its configs", &gone])
        .await;
    wait_in(&mut daemon, &gone, 0, "STOPPED").await;
    assert_eq!(offset(destination, &group, &gone, 0).await, None);
    let configs = destination.describe_config(&ConfigOf::Topic(gone)).await;
    assert_eq!(configs["retention.ms"], "7777777");
}

/// Waits until the topic has its original retention instead of the override for mirroring.
async fn wait_configs_restored(cluster: &KafkaCluster, topic: &str) {
    poll_until("its configs are its own", async || {
        let of = ConfigOf::Topic(topic.to_owned());
        let found = cluster.describe_config(&of).await;
        match found["retention.bytes"].as_str() {
            "1000000000" => Ok(()),
            found => Err(found.to_owned()),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_different_cluster_at_the_sources_address_halts_the_mirror() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let (other, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 50)).await;
    other.create_topic(&topic, 1, 1, &[]).await;
    produce(other, &topic, 0, &records(2, 80)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    let lead_to = |port| {
        source.proxy().set_upstream(1, port);
        source.proxy().close_connections(None);
    };
    let ours = source.cluster_id();
    let theirs = other.cluster_id();

    // A running process knows the source's cluster id, and waits for that cluster to return.
    lead_to(other.client_port(1));
    daemon
        .wait_until("it is said whose cluster answers", |status| {
            let source = &status["mirrors"][0]["source"];
            let words = source["last_error"].as_str().unwrap_or_default();
            source["reachable"] == false && words.contains(ours) && words.contains(theirs)
        })
        .await;
    assert_eq!(end_of(destination, &topic).await, 50);
    lead_to(source.client_port(1));
    produce(source, &topic, 0, &records(3, 5)).await;
    arrives(source, destination, &[&topic]).await;

    let said = daemon.log_lines_with(&["WARN", theirs]);
    assert_eq!(said.len(), 1, "{said:#?}");

    // A restarted process knows the id from the state topic.
    lead_to(other.client_port(1));
    restart(&mut daemon).await;
    wait_failed(&mut daemon, &topic, 0, &[ours, theirs]).await;
    let said = daemon.log_lines_with(&["ERROR", "mirror halted"]);
    assert_eq!(said.len(), 1, "{said:#?}");
    assert_eq!(end_of(destination, &topic).await, 55);
    eventually!(
        "it is written down",
        [found = read_state(&mut daemon, &topic).await],
        found.state == PartitionState::Failed.number() && found.retry_attempt == -1
    );
    end(&mut daemon).await;
    // `plan` also accepts the confirmation that the error message recommends.
    let text = std::fs::read_to_string(daemon.config_file()).unwrap();
    for (text, is_refused) in [
        (text.set("mirror.source.cluster_id", theirs), false),
        (text, true),
    ] {
        let plan = planned(&text).await;
        let refused = |row: &Value| row["what"] == "source" && row["action"] == "refused";
        assert_eq!(plan.iter().any(refused), is_refused, "{plan:#?}");
    }
    lead_to(source.client_port(1));
    produce(source, &topic, 0, &records(4, 5)).await;
    daemon.start_again();
    wait_in(&mut daemon, &topic, 0, "FAILED").await;
    topic_command(&mut daemon, "recover", &topic).await;
    arrives(source, destination, &[&topic]).await;
    assert_eq!(end_of(destination, &topic).await, 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_partitions_are_mirrored_and_a_destination_with_more_is_left_untouched() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("topic");
    let grown = format!("{prefix}-grown");
    let wider = format!("{prefix}-wider");
    for topic in [&grown, &wider] {
        source.create_topic(topic, 3, 1, &[]).await;
        for partition in 0..3 {
            produce(source, topic, partition, &records(1, 10)).await;
        }
    }
    destination.create_topic(&wider, 5, 1, &[]).await;
    let mut daemon = start(source, destination, &[&format!("{prefix}-.*")]);
    wait_failed(&mut daemon, &wider, 0, &["5 partitions", "has 3"]).await;
    for partition in 0..3 {
        wait_mirrored(&mut daemon, &grown, partition).await;
    }
    grow(source, &grown, 6).await;
    for partition in 0..6 {
        produce(source, &grown, partition, &records(2, 10)).await;
    }
    eventually!(
        "six partitions at the destination",
        [count = destination.partitions(&grown).await?.len()],
        count == 6
    );
    arrives(source, destination, &[&grown]).await;
    for partition in 0..6 {
        wait_mirrored(&mut daemon, &grown, partition).await;
        let began = format!("partition={partition} ");
        let began = daemon.log_lines_with(&[" mirroring ", &grown, &began]);
        assert_eq!(began.len(), 1, "without a break: {began:#?}");
    }
    let untouched = all_ends(destination, &wider).await;
    assert_eq!(untouched.len(), 5);
    assert!(untouched.values().all(|end| *end == 0), "{untouched:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_partitions_are_also_picked_up_by_processes_that_do_not_coordinate() {
    let (source, destination) = shared_pair().await;
    let topic = unique("widened");
    source.create_topic(&topic, 1, 1, &[]).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let [mut one, mut other] = ["one", "other"].map(|name| Daemon::start(&member(&text, name, "")));
    for daemon in [&mut one, &mut other] {
        daemon
            .wait_until("both take part", |status| {
                let members = status["group"]["members"].as_array();
                members.is_some_and(|members| members.len() == 2)
            })
            .await;
    }
    wait_mirroring(&mut [&mut one, &mut other], 1).await;
    grow(source, &topic, 6).await;
    wait_shared(&mut [&mut one, &mut other], 6).await;
    for partition in 0..6 {
        produce(source, &topic, partition, &records(2, 10)).await;
    }
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_topic_is_not_rediscovered_by_its_pattern() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("found");
    let topic = format!("{prefix}-stopped");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(source, destination, &[&format!("{prefix}-.*")]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    topic_command(&mut daemon, "stop", &topic).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    let stopped_at = end_of(destination, &topic).await;
    produce(source, &topic, 0, &records(2, 10)).await;
    produce(destination, &topic, 0, &records(3, 5)).await;
    for round in 0..2 {
        if round > 0 {
            restart(&mut daemon).await;
        }
        wait_for_topic_refresh(source, destination, &mut daemon, &prefix).await;
        wait_in(&mut daemon, &topic, 0, "STOPPED").await;
        assert_eq!(end_of(destination, &topic).await, stopped_at + 5);
    }
}

// ---- Failures that are retried

fn attempt_of(shown: &[Value], topic: &str) -> Option<(String, i64)> {
    let one = shown.iter().find(|one| one["topic"] == topic)?;
    let state = one["state"].as_str()?.to_owned();
    Some((state, one["retryAttempt"].as_i64()?))
}

/// Waits until the state and the retry attempt satisfy `fits`, and returns the attempt. Every poll
/// until then must satisfy `always`.
async fn wait_attempt(
    daemon: &mut Daemon,
    topic: &str,
    fits: impl Fn(&str, i64) -> bool + Sync + Send,
    always: impl Fn(&str, i64) -> bool + Sync + Send,
) -> i64 {
    poll_until("the attempt", async || {
        let shown = described(daemon).await;
        let Some((state, attempt)) = attempt_of(&shown, topic) else {
            return Err(format!("{shown:#?}"));
        };
        assert!(always(&state, attempt), "{state}, attempt {attempt}");
        if fits(&state, attempt) {
            Ok(attempt)
        } else {
            Err(format!("{state}, attempt {attempt}"))
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_attempts_are_counted_across_restarts_until_they_are_exhausted() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let prefix = unique("topic");
    let topic = format!("{prefix}-damaged");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(source, destination, &[&format!("{prefix}-.*")]);
    wait_mirrored(&mut daemon, &topic, 0).await;

    let damage = async |text: &'static str| {
        let flip = on_records_with(text.into(), u64::MAX, move |answer| {
            let mut records = answer.records.take().unwrap().to_vec();
            let at = position(&records, text.as_bytes()).unwrap();
            records[at] ^= 1;
            answer.records = Some(records.into());
        });
        let rule = Rule::on(FETCH, Action::ReplaceAnswer(flip));
        source.proxy().add_and_wait_until_applied(rule).await;
        produce(source, &topic, 0, &[TestRecord::new("k", text)]).await;
    };
    damage("spoilt for now").await;
    let failed_twice = |state: &str, attempt| state == "FAILED" && attempt >= 2;
    let before = wait_attempt(&mut daemon, &topic, failed_twice, |_, _| true).await;
    eventually!(
        "the attempts are written down",
        [found = read_state(&mut daemon, &topic).await],
        i64::from(found.retry_attempt) >= before
    );
    restart(&mut daemon).await;
    let counts_on = |state: &str, attempt| state != "FAILED" || attempt >= before;
    let more = |state: &str, attempt| state == "FAILED" && attempt > before;
    wait_attempt(&mut daemon, &topic, more, counts_on).await;
    source.proxy().clear();
    arrives(source, destination, &[&topic]).await;
    let well = |state: &str, attempt| state == "MIRRORING" && attempt == 0;
    wait_attempt(&mut daemon, &topic, well, |_, _| true).await;
    eventually!(
        "0 is written down",
        [found = read_state(&mut daemon, &topic).await],
        found.retry_attempt == 0 && found.state == PartitionState::Mirroring.number()
    );

    end(&mut daemon).await;
    reconfigure(&daemon, |file| file.set("mirror.retry.max_attempts", 2));
    daemon.start_again();
    wait_mirrored(&mut daemon, &topic, 0).await;
    damage("spoilt once more").await;
    let used_up = |state: &str, attempt| state == "FAILED" && attempt == -1;
    wait_attempt(&mut daemon, &topic, used_up, |_, _| true).await;
    source.proxy().clear();
    for round in 0..2 {
        if round > 0 {
            restart(&mut daemon).await;
        }
        wait_for_topic_refresh(source, destination, &mut daemon, &prefix).await;
        wait_attempt(&mut daemon, &topic, used_up, |_, _| true).await;
        assert_eq!(end_of(destination, &topic).await, 11);
    }
    topic_command(&mut daemon, "recover", &topic).await;
    arrives(source, destination, &[&topic]).await;
    wait_attempt(&mut daemon, &topic, well, |_, _| true).await;
}

/// Replaces the first array of a response, which follows the throttle time, with null.
fn null_array<R>(empty: fn(&mut R)) -> Replace
where
    R: Decodable + Encodable + HeaderVersion + 'static,
{
    Arc::new(move |_, version, frame| {
        let mut rest = Bytes::from(std::mem::take(frame));
        let header_version = R::header_version(version);
        let header = ResponseHeader::decode(&mut rest, header_version).unwrap();
        let mut body = R::decode(&mut rest, version).unwrap();
        empty(&mut body);
        let mut changed = BytesMut::new();
        header.encode(&mut changed, header_version).unwrap();
        let at = changed.len() + 4;
        body.encode(&mut changed, version).unwrap();
        // An empty array of the flexible layout is a 1, and null a 0.
        assert_eq!((header_version, changed[at]), (1, 1));
        changed[at] = 0;
        *frame = changed.to_vec();
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_null_array_in_a_response_fails_only_that_request() {
    const COUNTED_FOR: Duration = Duration::from_secs(3);
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let prefix = unique("topic");
    let answers: [(i16, Replace); 2] = [
        (
            METADATA,
            null_array(|answer: &mut MetadataResponse| answer.brokers.clear()),
        ),
        (
            DESCRIBE_CONFIGS,
            null_array(|answer: &mut DescribeConfigsResponse| answer.results.clear()),
        ),
    ];
    let proxy = source.proxy();
    let mut daemon = None;
    for (api_key, replace) in answers {
        let topic = format!("{prefix}-{api_key}");
        proxy.add(Rule::on(api_key, Action::ReplaceAnswer(replace)));
        source.create_topic(&topic, 1, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 10)).await;
        let daemon =
            daemon.get_or_insert_with(|| start(source, destination, &[&format!("{prefix}-.*")]));
        let before = proxy.applied();
        eventually!(
            "an answer with null",
            [applied = proxy.applied()],
            applied > before
        );
        let rate = proxy.rate(api_key, COUNTED_FOR).await;
        eprintln!("api {api_key}: {rate:.1} answers with null per second");
        assert!(rate < 7.0, "{rate} answers with null per second");
        let status = daemon.status().await.unwrap();
        let mirrors = is_in(&status, &topic, 0, "MIRRORING");
        assert!(!mirrors, "nothing was needed of it");
        proxy.clear();
        wait_mirrored(daemon, &topic, 0).await;
        arrives(source, destination, &[&topic]).await;
    }
    let mut daemon = daemon.unwrap();
    let failures = daemon.metric_sum("truemirror_failures_total", &[]).await;
    assert_eq!(failures, 0.0);
}

// ---- stop

#[tokio::test(flavor = "multi_thread")]
async fn partitions_stopped_together_share_their_write_txn_markers_requests() {
    const PARTITIONS: i32 = 40;
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("together");
    source.create_topic(&topic, PARTITIONS, 1, &[]).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let mut daemon = Daemon::start_with(&text, crate::support::daemon::ALL_LINES);
    for index in 0..PARTITIONS {
        produce(source, &topic, index, &records(1, 3)).await;
    }
    arrives(source, destination, &[&topic]).await;
    restart_without_source(&mut daemon).await;
    destination.proxy().reset_counts();
    stop_and_time(&mut daemon, &topic, PARTITIONS as usize).await;
    let barriers = daemon.log_lines_with(&[" stopped ", "fenced=true"]);
    assert_eq!(barriers.len(), PARTITIONS as usize);
    let requests = destination.proxy().requests(WRITE_TXN_MARKERS);
    eprintln!("{PARTITIONS} epoch barriers in {requests} requests");
    assert!(requests < 20, "{requests}");
    let ends = all_ends(destination, &topic).await;
    assert!(ends.values().all(|end| *end == 4), "one each: {ends:?}");
}

/// A batch of a producer with this id, epoch 0 and sequences from 0.
fn batch_of(producer_id: i64, values: &[&str]) -> Vec<u8> {
    let records: Vec<Record> = (0..)
        .zip(values)
        .map(|(at, value)| Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id,
            producer_epoch: 0,
            timestamp_type: TimestampType::Creation,
            offset: i64::from(at),
            sequence: at,
            timestamp: 1_700_000_000_000,
            key: None,
            value: Some(Bytes::from((*value).to_owned())),
            headers: Default::default(),
        })
        .collect();
    let mut bytes = BytesMut::new();
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    RecordBatchEncoder::encode(&mut bytes, &records, &options).unwrap();
    bytes.to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn destination_producers_may_reuse_the_producer_ids_of_the_source() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 2, 1, &[]).await;
    let used = next_producer_id(destination).await;
    let mut ids = Vec::new();
    while ids.len() < 2 {
        let id = next_producer_id(source).await;
        if id > used + 20 {
            ids.push(id);
        }
    }
    let ten: Vec<String> = (0..10).map(|n| format!("source {n}")).collect();
    let ten: Vec<&str> = ten.iter().map(String::as_str).collect();
    for (partition, id) in (0..).zip(&ids) {
        let written = produce_raw(source, &topic, partition, batch_of(*id, &ten)).await;
        assert_eq!(written, Ok(0));
    }
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    stop_and_time(&mut daemon, &topic, 2).await;
    for (partition, id) in (0..).zip(&ids) {
        poll_until("the same id at the destination", async || {
            let found = next_producer_id(destination).await;
            // If the id is higher, a parallel test has received the wanted one.
            (found >= *id)
                .then_some(())
                .ok_or_else(|| found.to_string())
        })
        .await;
        let batch = batch_of(*id, &["after the failover"]);
        let written = produce_raw(destination, &topic, partition, batch).await;
        assert_eq!(written, Ok(10), "partition {partition}, producer id {id}");
    }
    let seen = read_all(&destination.bootstrap(), &topic, "read_committed").await;
    let seen: Vec<_> = seen
        .iter()
        .filter(|line| line.contains("after the failover"))
        .collect();
    assert_eq!(seen.len(), 2, "{seen:#?}");
}

/// For `tests/run full`: a long outage, and a cluster for a single test.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_long_source_outage_fails_no_partition() {
        const PARTITIONS: i32 = 4;
        let lent = proxied_pair().await;
        let source = lent.source;
        let destination = lent.destination;
        let topics = [unique("away-one"), unique("away-other")];
        let names: Vec<&str> = topics.iter().map(String::as_str).collect();
        for topic in &names {
            source.create_topic(topic, PARTITIONS, 1, &[]).await;
        }
        let all: Vec<(String, i32)> = topics
            .iter()
            .flat_map(|topic| (0..PARTITIONS).map(move |p| (topic.clone(), p)))
            .collect();
        let load = Load::start(&source.direct_bootstrap(), 200, &all);
        let mut daemon = start(source, destination, &names);
        for (topic, partition) in &all {
            wait_in(&mut daemon, topic, *partition, "MIRRORING").await;
        }
        let warned = daemon.warnings().len();
        let gone = Instant::now();
        source.proxy().set_mode_of_all(Mode::Refuse);
        daemon
            .wait_until("it is noticed", |status| {
                status["mirrors"][0]["source"]["reachable"] == false
            })
            .await;
        tokio::time::sleep_until(gone + scaled(Duration::from_secs(20), Duration::from_secs(600)))
            .await;
        let status = daemon.status().await.unwrap();
        let failed: Vec<_> = partitions(&status)
            .iter()
            .filter(|one| one["state"] == "FAILED")
            .collect();
        assert!(failed.is_empty(), "{failed:#?}");
        let mut before = Vec::new();
        for topic in &names {
            before.push(all_ends(destination, topic).await);
        }
        let back = Instant::now();
        source.proxy().set_mode_of_all(Mode::Pass);
        poll_until("all flow", async || {
            for (topic, before) in names.iter().zip(&before) {
                let now = all_ends(destination, topic).await;
                let still: Vec<_> = before.iter().filter(|(p, end)| now[p] <= **end).collect();
                if !still.is_empty() {
                    return Err(format!("{topic} not in {still:?}"));
                }
            }
            Ok(())
        })
        .await;
        let took = back.elapsed();
        eprintln!("all partitions flow {took:?} after the source's return");
        assert!(took < Duration::from_secs(30), "{took:?}");
        load.stop().await;
        arrives(source, destination, &names).await;
        let (standstills, warnings): (Vec<_>, Vec<_>) = daemon
            .warnings()
            .into_iter()
            .skip(warned)
            .partition(|line| line.contains("partition is stalled"));
        // The log names each partition once, after a minute.
        assert_eq!(standstills.len(), scaled(0, all.len()), "{standstills:#?}");
        assert!(
            matches!(&*warnings, [one] if one.contains("cannot be reached")),
            "{warnings:#?}"
        );
        let failures = daemon.metric_sum("truemirror_failures_total", &[]).await;
        assert_eq!(failures, 0.0);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn stopping_a_mirror_without_permission_to_write_markers_completes_after_a_wait_and_warns()
     {
        let (source, _) = shared_pair().await;
        // The broker itself also loses the permission to talk to its controller. The long session
        // keeps it from being fenced.
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let options = ClusterOptions::new("unfenced")
            .with("authorizer.class.name", authorizer)
            .with("super.users", "User:nobody")
            .with("allow.everyone.if.no.acl.found", "true")
            .with("broker.session.timeout.ms", "600000");
        let destination = KafkaCluster::start(options).await;
        let topic = unique("unfenced");
        source.create_topic(&topic, 1, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 10)).await;
        let mut daemon = start(source, &destination, &[&topic]);
        wait_mirrored(&mut daemon, &topic, 0).await;
        restart_without_source(&mut daemon).await;
        // Kafka's codes: cluster 4, literal 3, deny 2; Alter 7, ClusterAction 9: either of them
        // allows markers.
        let denied = [7, 9].map(|operation| {
            AclCreation::default()
                .with_resource_type(4)
                .with_resource_name(StrBytes::from_static_str("kafka-cluster"))
                .with_resource_pattern_type(3)
                .with_principal(StrBytes::from_static_str("User:ANONYMOUS"))
                .with_host(StrBytes::from_static_str("*"))
                .with_operation(operation)
                .with_permission_type(2)
        });
        let request = CreateAclsRequest::default().with_creations(denied.to_vec());
        let answer = destination.admin(3, &request).await;
        assert!(
            answer.results.iter().all(|result| result.error_code == 0),
            "{answer:?}"
        );
        let rules = DescribeAclsRequest::default()
            .with_resource_type_filter(4)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(1)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(1)
            .with_permission_type(1);
        poll_until("the broker knows the rules", async || {
            let answer = destination.admin(3, &rules).await;
            // Once a resource has ACLs, everything that they do not allow is denied, including
            // DescribeAcls (error 31).
            let known = answer.error_code == 31 || !answer.resources.is_empty();
            known.then_some(()).ok_or_else(|| format!("{answer:?}"))
        })
        .await;
        let took = stop_and_time(&mut daemon, &topic, 1).await;
        eprintln!("stopped without an epoch barrier after {took:?}");
        // The stop waits for the session timeout, 10 s by default, plus the requests that may still
        // be in flight.
        assert!(took >= Duration::from_millis(10_500), "{took:?}");
        let said = daemon.log_lines_with(&["WARN", "stopping without a fence", "fenced=false"]);
        assert_eq!(said.len(), 1, "{said:#?}");
        let said = daemon.log_lines_with(&[" stopped ", "fenced=false", "end_offset=10"]);
        assert_eq!(said.len(), 1, "{said:#?}");
        assert_eq!(end_of(&destination, &topic).await, 10);
        produce(&destination, &topic, 0, &records(2, 1)).await;
        assert_eq!(end_of(&destination, &topic).await, 11);
        let status = daemon.status().await.unwrap();
        assert_eq!(reason(&status, &topic, 0), "");
    }
}
