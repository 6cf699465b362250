//! Tests that the remedies suggested in failure messages work, and that the messages on which
//! operators base a failover are accurate. One test also checks that every failure in
//! `docs/reference/reasons.md` has a test.

mod case;
mod long;

use std::path::Path;

use kafka_protocol::messages::ApiVersionsResponse;

use self::case::Case;
use crate::eventually;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::{check, delete_when_restored, done};
use crate::support::pairs::proxied_pair;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::proxy::{Action, Mode, Rule};
use crate::support::raw::{API_VERSIONS, on_answer};
use crate::support::status::{partition, wait_failed, wait_mirrored};
use crate::support::steps::{arrives, end, end_of, produce, restart, start, wait_in};

/// Failures whose remedies are tested elsewhere: the message text, the file, and the beginning of
/// the test's name.
#[rustfmt::skip]
const FOLLOWED_ELSEWHERE: [(&str, &str, &str); 12] = [
    ("an append was in flight", "brokers/returning_leader", "a_misplaced_append_is_detected"),
    ("changed by another writer", "states/commands", "a_failure_and_its_reason_survive"),
    ("the destination topic was deleted", "states/commands", "a_failure_and_its_reason_survive"),
    ("is not equal to the source at offset", "verification/background", "background_verification_finds_a_record"),
    ("is being recreated", "failback/recreate", "recreating_a_topic_under_load"),
    ("the repair is waiting", "failback/removal", "nothing_is_deleted_before"),
    ("the repair truncates the destination topic", "failback/takeover/mod", "a_truncation_removes_a_transaction"),
    ("removes records that only the destination topic has", "failback/takeover/long/mod", "a_failback_after_a_failover"),
    ("the source rejects Fetch", "security/connections", "a_missing_permission_blocks_only"),
    ("DescribeConfigs", "security/connections", "a_missing_permission_blocks_only"),
    ("the destination rejects the batch", "records/batches", "records_without_keys_from_before"),
    ("does not support WriteTxnMarkers", "states/remedies/mod", "a_destination_without_control_records"),
];

#[test]
fn every_failure_reason_in_the_manual_has_a_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |name: &str| std::fs::read_to_string(root.join(name)).unwrap();
    let manual = read("docs/reference/reasons.md");
    let tests = read("tests/with_brokers/states/remedies/long.rs");
    let (failures, _) = manual.split_once("\n## Other reasons").unwrap();
    let phrases = read("tests/with_brokers/states/remedies/phrases.txt");
    let rows = phrases.lines().filter_map(|line| line.split_once(": "));
    let (codes, cells): (Vec<&str>, Vec<&str>) = rows.unzip();

    let documented = failures
        .lines()
        .filter_map(|line| line.strip_prefix("#### "));
    assert_eq!(codes, Vec::from_iter(documented));

    for reason in cells
        .iter()
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
    {
        let is_followed = match FOLLOWED_ELSEWHERE.iter().find(|row| row.0 == reason) {
            Some((_, file, test)) => {
                read(&format!("tests/with_brokers/{file}.rs")).contains(&format!("fn {test}"))
            }
            None => tests.contains(&format!("\"{reason}")),
        };
        assert!(is_followed, "no test follows the remedy of {reason:?}");
    }
}

#[tokio::test]
async fn a_diverged_copy_is_mirrored_again_if_recover_is_run_right_after_deleting_it() {
    let (source, destination) = shared_pair().await;
    let topic = unique("recovered-at-once");
    for cluster in [source, destination] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
    }
    produce(source, &topic, 0, &records(1, 5)).await;
    produce(destination, &topic, 0, &records(2, 5)).await;
    let mut daemon = start(source, destination, &[&topic]);
    let command = format!("truemirror recover --mirror test --topics {topic}");
    let words = ["do not delete the destination topic manually", &command];
    wait_failed(&mut daemon, &topic, 0, &words).await;
    destination.delete_topic(&topic).await;
    let arguments: Vec<&str> = command.split(' ').skip(1).collect();
    done(&mut daemon, &arguments).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test]
async fn a_redeployed_mirror_leaves_the_stopped_topics_of_a_deleted_one_alone() {
    let (source, destination) = shared_pair().await;
    let topic = unique("deleted-and-started");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let policy = "[mirror.policy]\non_divergence = \"recreate\"\n";
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &[&topic], policy));
    wait_mirrored(&mut daemon, &topic, 0).await;
    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    delete_when_restored(&mut daemon).await;
    daemon.kill();
    // An application now owns the topic and writes to it.
    let end = end_of(destination, &topic).await;
    produce(destination, &topic, 0, &records(2, 7)).await;
    daemon.start_again();
    let start = ["start", "--mirror", "test", "--topics", &topic];
    let words = format!("truemirror {}", start.join(" "));
    daemon
        .wait_until("the topic is left alone", |status| {
            let errors = &status["mirrors"][0]["topic_errors"];
            errors.to_string().contains(&words)
        })
        .await;
    assert_eq!(end_of(destination, &topic).await, end + 7);
    done(&mut daemon, &[&start[..], &["--yes"]].concat()).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
}

#[tokio::test]
async fn an_unresponsive_source_makes_lag_unknown_and_an_unresponsive_destination_allows_shutdown()
{
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("silent");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    let mut until = async |words: &str| {
        eventually!(
            words,
            [shown = done(&mut daemon, &["describe", "--mirror", "test"]).await],
            shown.contains(words)
        );
    };
    until("1 MIRRORING; lag 0 records").await;
    source.proxy().set_mode_of_all(Mode::Mute);
    produce(source, &topic, 0, &records(2, 50)).await;
    until("1 MIRRORING; lag unknown").await;

    destination.proxy().set_mode_of_all(Mode::Mute);
    source.proxy().set_mode_of_all(Mode::Pass);
    source.proxy().close_connections(None);
    let behind = |status: &serde_json::Value| {
        partition(status, &topic, 0).is_some_and(|one| one["lag_records"] == 50)
    };
    daemon.wait_until("records are on their way", behind).await;
    // `end` fails if the process takes too long to shut down.
    end(&mut daemon).await;
    destination.proxy().set_mode_of_all(Mode::Pass);
}

/// With this proxy rule, brokers do not advertise WriteTxnMarkers.
fn without_control_records() -> Rule {
    const WRITE_TXN_MARKERS: i16 = 27;
    let unlisted = on_answer(|answer: &mut ApiVersionsResponse| {
        answer
            .api_keys
            .retain(|api| api.api_key != WRITE_TXN_MARKERS);
    });
    Rule::on(API_VERSIONS, Action::ReplaceAnswer(unlisted))
}

#[tokio::test]
async fn a_destination_without_control_records_fails_at_the_first_transaction() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    destination.proxy().add(without_control_records());
    let mut case = Case::healthy((source, destination), "").await;
    let options = ProducerOptions::default().transactional(&case.topic);
    let producer = Producer::new(&source.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&case.topic, 0, &records(2, 3)).await;
    producer.commit().await;
    case.fails("does not support WriteTxnMarkers").await;
    case.fails("NonRetryable").await;

    // Only new connections learn which APIs a broker supports.
    destination.proxy().clear();
    restart(&mut case.daemon).await;
    case.fails("does not support WriteTxnMarkers").await;
    case.recovers().await;
}

#[tokio::test]
async fn check_warns_that_a_schema_registry_cannot_start_on_a_mirrored_topic() {
    let (source, destination) = shared_pair().await;
    let topic = case::filled(source, &[("cleanup.policy", "compact")]).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    std::fs::write(file.path(), text).unwrap();
    let (_, printed) = check(file.path(), &["--json"]).await;
    let words = format!("schema registries and Kafka Connect cannot start on them: {topic}");
    assert!(printed.contains(&words), "{printed}");
}
