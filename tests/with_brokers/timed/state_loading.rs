//! Measures how quickly a process loads a large state topic. Until then, queries must get a
//! retriable error instead of a wrong state.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::address::Address;
use truemirror_domain::state_topic::route;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{PartitionValue, StateKey, StateValue};
use truemirror_kafka::network::peer::Peers;

use crate::states::fixtures::{
    STATE_PARTITIONS, make_state_topic, partition_key, read_request, state_record,
};
use crate::support::daemon::state_topic;
use crate::support::kafka::{shared_pair, unique};
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, TestRecord};
use crate::support::status::{check_time_limit, wait_mirrored};
use crate::support::steps::start;

#[tokio::test(flavor = "multi_thread")]
async fn partition_states_load_within_seconds_and_are_never_reported_as_unknown_meanwhile() {
    const RECORDS: usize = 200_000;
    const OF_TOPIC: usize = 1_000;
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    let state = state_topic(&[&topic]);
    make_state_topic(destination, &state, STATE_PARTITIONS, &[]).await;
    let mut content: BTreeMap<i32, Vec<TestRecord>> = BTreeMap::new();
    for number in 0..RECORDS {
        let index = (number % OF_TOPIC) as i32;
        let name = format!("topic-{}", number / OF_TOPIC);
        let key = partition_key("old", &name, index);
        let place = route::of_partition("old", &key.partition, STATE_PARTITIONS);
        let value = PartitionValue {
            state: PartitionState::Paused,
            previous_state: PartitionState::Pausing,
            state_epoch: index + 1,
            ..PartitionValue::default()
        };
        let record = state_record(StateKey::Partition(key), Some(StateValue::Partition(value)));
        content.entry(place).or_default().push(record);
    }
    let producer = Producer::new(&destination.bootstrap(), &ProducerOptions::default()).await;
    for (place, content) in &content {
        producer.produce(&state, *place, content).await;
    }

    let mut daemon = start(source, destination, &[&topic]);
    let started = Instant::now();
    let address = daemon.addr_of("listener ready").await;
    let address: Address = address.to_string().parse().unwrap();
    let indexes: Vec<i32> = (0..OF_TOPIC as i32).step_by(20).collect();
    let request = read_request("old", "topic-199", &indexes);
    let peers = Peers::default();
    let mut not_yet = 0;
    let mut nobody = 0;
    let mut loading_since = None;
    let took = poll_until("all states are loaded", async || {
        let answer = peers
            .call(&address, &request, Duration::from_secs(10))
            .await;
        let answer = answer.map_err(|error| error.to_string())?;
        assert!(answer.error_code.is_none(), "{answer:?}");
        let mut missing = 0;
        for one in &answer.topics[0].partitions {
            match one.error_code.0 {
                0 => {
                    let wanted = (PartitionState::Paused.number(), one.partition_index + 1);
                    assert_eq!((one.state, one.state_epoch), wanted, "{one:?}");
                }
                14 => {
                    loading_since.get_or_insert_with(Instant::now);
                    not_yet += 1;
                    missing += 1;
                }
                16 => (nobody, missing) = (nobody + 1, missing + 1),
                code => panic!("code {code}: {one:?}"),
            }
        }
        if missing == 0 {
            // If no response showed the loading, the time since the start is an upper bound.
            Ok(loading_since.unwrap_or(started).elapsed())
        } else {
            Err(format!("{missing} are not loaded"))
        }
    })
    .await;
    eprintln!(
        "{RECORDS} state records loaded in {took:?} ({:?} after the start of the process); until then {nobody} answers of \
         NOT_COORDINATOR and {not_yet} of COORDINATOR_LOAD_IN_PROGRESS",
        started.elapsed()
    );
    check_time_limit(Duration::from_secs(5), "all states are loaded", took);
    wait_mirrored(&mut daemon, &topic, 0).await;
}
