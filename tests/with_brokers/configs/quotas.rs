//! Tests client quota sync: quotas set on the source are copied to the destination, and quotas that
//! exist only on the destination are kept. Also tests topic creation under a controller mutation
//! quota.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::poll_until;
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::status::{count, wait_rounds};
use crate::support::steps::{arrives, end, produce, start, stop_and_time};

/// Runs these tests one at a time. Quotas are cluster-wide, so a mirror that syncs them would also
/// copy those of other tests.
pub(crate) static TURN: Mutex<()> = Mutex::const_new(());

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.into())
}

/// Sets or removes one quota of a user or a client id, and waits until a broker shows that.
pub(crate) async fn set_quota(
    cluster: &KafkaCluster,
    of: (&str, &str),
    key: &str,
    value: Option<f64>,
) {
    let op = OpData::default()
        .with_key(text(key))
        .with_value(value.unwrap_or_default())
        .with_remove(value.is_none());
    let entity = EntityData::default()
        .with_entity_type(text(of.0))
        .with_entity_name(Some(text(of.1)));
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![op]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    let answer = cluster.admin(1, &request).await;
    assert_eq!(answer.entries[0].error_code, 0, "{answer:?}");
    eventually!(
        "the quota is shown",
        [found = quotas(cluster, of).await.get(key).copied()],
        found == value
    );
}

/// The quotas of a user or a client id.
pub(crate) async fn quotas(cluster: &KafkaCluster, of: (&str, &str)) -> BTreeMap<String, f64> {
    let exact = ComponentData::default()
        .with_entity_type(text(of.0))
        .with_match_type(0)
        .with_match(Some(text(of.1)));
    let request = DescribeClientQuotasRequest::default()
        .with_components(vec![exact])
        .with_strict(true);
    let answer = cluster.admin(1, &request).await;
    assert_eq!(answer.error_code, 0, "{answer:?}");
    let entries = answer.entries.unwrap_or_default().into_iter();
    entries
        .flat_map(|entry| entry.values)
        .map(|value| (value.key.to_string(), value.value))
        .collect()
}

pub(crate) async fn wait_quotas(cluster: &KafkaCluster, of: (&str, &str), wanted: &[(&str, f64)]) {
    let wanted: BTreeMap<String, f64> = wanted
        .iter()
        .map(|(key, value)| ((*key).to_owned(), *value))
        .collect();
    eventually!(
        "the quotas are there",
        [found = quotas(cluster, of).await],
        found == wanted
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn source_quotas_are_copied_and_destination_only_quotas_are_kept() {
    let _turn = TURN.lock().await;
    let (source, destination) = shared_pair().await;
    let topic = unique("quotas");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let user = unique("quota-user");
    let client = unique("quota-client");
    let theirs = unique("quota-theirs");
    let ours = unique("quota-mirror");
    let user = ("user", &*user);
    let client = ("client-id", &*client);
    let theirs = ("user", &*theirs);
    let ours = ("client-id", &*ours);
    set_quota(source, user, "producer_byte_rate", Some(1e9)).await;
    set_quota(source, client, "request_percentage", Some(1234.5)).await;
    set_quota(source, ours, "producer_byte_rate", Some(1e9)).await;
    set_quota(destination, user, "consumer_byte_rate", Some(2e9)).await;
    set_quota(destination, user, "producer_byte_rate", Some(3e9)).await;
    set_quota(destination, theirs, "consumer_byte_rate", Some(2e9)).await;
    let text = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        "[mirror.quotas]\nsync = true\n",
    );
    let mut daemon = Daemon::start(&text.set("destination.client_id", ours.1));
    arrives(source, destination, &[&topic]).await;
    let wanted = [("consumer_byte_rate", 2e9), ("producer_byte_rate", 1e9)];
    wait_quotas(destination, user, &wanted).await;
    wait_quotas(destination, client, &[("request_percentage", 1234.5)]).await;
    // The metric is incremented when the response arrives, and the brokers may show the quota
    // earlier.
    poll_until("they are counted", async || {
        let copied = daemon.metric_sum("truemirror_quotas_copied_total", &[]);
        let copied = copied.await;
        (copied >= 2.0)
            .then_some(())
            .ok_or_else(|| copied.to_string())
    })
    .await;
    // A changed quota is copied. A removed quota stays at the destination, because a quota does not
    // show its creator.
    set_quota(source, client, "request_percentage", Some(1111.0)).await;
    set_quota(source, user, "producer_byte_rate", None).await;
    wait_quotas(destination, client, &[("request_percentage", 1111.0)]).await;
    wait_rounds(&mut daemon, "quotas", 2).await;
    wait_quotas(destination, user, &wanted).await;
    wait_quotas(destination, theirs, &[("consumer_byte_rate", 2e9)]).await;
    wait_quotas(destination, ours, &[]).await;
    assert_eq!(daemon.warnings(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_are_not_synced_by_default_or_after_mirroring_has_stopped() {
    let _turn = TURN.lock().await;
    let (source, destination) = shared_pair().await;
    let topic = unique("no-quotas");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let before = unique("quota-before");
    let after = unique("quota-after");
    let before = ("user", &*before);
    let after = ("user", &*after);
    set_quota(source, before, "producer_byte_rate", Some(1e9)).await;
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    let status = daemon.metrics().await.unwrap();
    assert!(!status.contains("task=\"quotas\""), "{status}");
    end(&mut daemon).await;
    let file = daemon.config_file();
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text + "[mirror.quotas]\nsync = true\n").unwrap();
    daemon.start_again();
    wait_quotas(destination, before, &[("producer_byte_rate", 1e9)]).await;
    stop_and_time(&mut daemon, &topic, 1).await;
    // A sync round that began before the stop may finish, but no further one starts.
    let rounds = async |daemon: &mut Daemon| {
        const ROUND: &str = "truemirror_sync_last_success_timestamp_seconds";
        daemon.metric_sum(ROUND, &[("task", "quotas")]).await
    };
    let mut last = rounds(&mut daemon).await;
    let quiet = Duration::from_secs(5);
    let mut since = Instant::now();
    eventually!("rounds have ended", [now = rounds(&mut daemon).await], {
        if now != last {
            last = now;
            since = Instant::now();
        }
        since.elapsed() > quiet
    });
    set_quota(source, after, "producer_byte_rate", Some(1e9)).await;
    let until = Instant::now() + quiet;
    poll_until("some time", async || {
        assert_eq!(quotas(destination, after).await.len(), 0);
        (Instant::now() > until)
            .then_some(())
            .ok_or_else(String::new)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_topics_are_created_despite_a_controller_mutation_quota() {
    const TOPICS: usize = 8;
    const PARTITIONS: i32 = 5;
    let _turn = TURN.lock().await;
    let (source, destination) = shared_pair().await;
    let prefix = unique("topic");
    let client = unique("topic-client");
    for number in 0..TOPICS {
        let topic = format!("{prefix}-{number}");
        source.create_topic(&topic, PARTITIONS, 1, &[]).await;
    }
    // This allows a burst of about 22 partitions, and then two per second.
    let of = ("client-id", &*client);
    set_quota(destination, of, "controller_mutation_rate", Some(2.0)).await;
    let topics = format!("{prefix}-.*");
    let text = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topics],
        "",
    );
    let mut daemon = Daemon::start(&text.set("destination.client_id", &client));
    let all = TOPICS * PARTITIONS as usize;
    daemon
        .wait_until("all are MIRRORING", |status| {
            count(status, "MIRRORING") == all
        })
        .await;
    let waited = daemon.log_lines_with(&["INFO", "topic is waiting", "controller_mutation_rate"]);
    assert!(!waited.is_empty(), "the quota was never in the way");
    assert_eq!(daemon.warnings(), Vec::<String>::new());
    set_quota(destination, of, "controller_mutation_rate", None).await;
}
