//! Tests takeovers on clusters whose inter-broker listener uses TLS or SASL. The real brokers must
//! be able to authenticate to truemirror and fetch from it.

use super::*;
use crate::commands::init::with_own_names;
use crate::support::operate::offline;
use crate::support::process::free_port;
use crate::support::security::{PASSWORD, TestCa, secret_file, with_mutual_tls, with_sasl};
use crate::support::settings::Settings;
use crate::support::status::wait_failed;
use crate::support::steps::{end_of, reconfigure};

/// Starts one broker with a secured inter-broker listener. It is the follower while truemirror
/// leads.
async fn broker(protocol: &str, mechanism: &str, test_ca: &TestCa) -> KafkaCluster {
    let module = match mechanism {
        "PLAIN" => "plain.PlainLoginModule",
        _ => "scram.ScramLoginModule",
    };
    let login = format!(
        "org.apache.kafka.common.security.{module} required username=\"mirror\" password=\"{PASSWORD}\";"
    );
    let key = format!(
        "listener.name.client.{}.sasl.jaas.config",
        mechanism.to_lowercase()
    );
    let options = KafkaOptions {
        client_protocol: protocol.into(),
        ..KafkaOptions::new("takeover-secured")
    };
    let identity = test_ca.issue("broker", &["127.0.0.1"]);
    let options = with_sasl(with_mutual_tls(options, &identity, test_ca))
        .with("inter.broker.listener.name", "CLIENT")
        .with("sasl.mechanism.inter.broker.protocol", mechanism)
        .with(&key, &login);
    KafkaCluster::start(options).await
}

/// With a wrong certificate or password, nothing is removed and the reason is reported. With the
/// right ones, the log is truncated.
async fn truncate_with_security(protocol: &str, mechanism: &str, remedy: &str) {
    let (source, _) = shared_pair().await;
    let test_ca = TestCa::new("brokers");
    let brokers = &broker(protocol, mechanism, &test_ca).await;
    let topic = unique("cut-secured");
    for (cluster, seed, count) in [(source, 1, 20), (brokers, 2, 5)] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
        produce(cluster, &topic, 0, &records(seed, count)).await;
    }
    let tables = |host, password| {
        let identity = test_ca.issue("truemirror", &[host]);
        format!(
            "[destination.takeover.tls]\ncert_file = {:?}\nkey_file = {:?}\nclient_ca_file = {:?}\n\
             [destination.takeover.sasl]\nusername = \"mirror\"\npassword_file = {:?}\n",
            identity.cert_file,
            identity.key_file,
            test_ca.ca_file(),
            secret_file(test_ca.directory(), password),
        )
    };
    let wrong = match protocol {
        "SSL" => tables("another.example.org", PASSWORD),
        _ => tables("127.0.0.1", "another"),
    };
    let text = truncating(source, brokers, &[&topic])
        .set_servers("destination", &brokers.direct_bootstrap());
    let end = end_of(brokers, &topic).await;
    let mut daemon = Daemon::start(&format!("{text}{wrong}"));
    wait_failed(&mut daemon, &topic, 0, &[remedy]).await;
    assert_eq!(end_of(brokers, &topic).await, end);
    daemon.kill();
    reconfigure(&daemon, |_| {
        format!("{text}{}", tables("127.0.0.1", PASSWORD))
    });
    daemon.start_again();
    wait_in(&mut daemon, &topic, 0, "FAILED").await;
    done(
        &mut daemon,
        &["recover", "--mirror", "test", "--topics", &topic, "--yes"],
    )
    .await;
    arrives(source, brokers, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_works_with_mutual_tls_between_brokers() {
    truncate_with_security("SSL", "PLAIN", "correct [destination.takeover.tls]").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_works_with_tls_and_scram_between_brokers() {
    truncate_with_security(
        "SASL_SSL",
        "SCRAM-SHA-512",
        "correct [destination.takeover.sasl]",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_works_with_sasl_plain_between_brokers() {
    truncate_with_security(
        "SASL_PLAINTEXT",
        "PLAIN",
        "correct [destination.takeover.sasl]",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn init_reports_missing_settings_for_joining_as_a_broker_and_writes_a_working_config() {
    let (source, _) = shared_pair().await;
    let test_ca = TestCa::new("brokers");
    let brokers = &broker("SASL_SSL", "SCRAM-SHA-512", &test_ca).await;
    let topic = unique("cut-init");
    for (cluster, seed, count) in [(source, 1, 20), (brokers, 2, 5)] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
        produce(cluster, &topic, 0, &records(seed, count)).await;
    }

    let file = test_ca.directory().join("truemirror.toml");
    let init = async |keys: &[String]| {
        let mut arguments = vec![
            format!("--source={}", source.bootstrap()),
            format!("--destination={}", brokers.direct_bootstrap()),
            format!("--destination-controllers={}", brokers.controller()),
            format!("--topics={topic}"),
        ];
        arguments.extend(
            keys.iter()
                .map(|key| format!("--destination-takeover={key}")),
        );
        offline(
            "init",
            &file,
            &Vec::from_iter(arguments.iter().map(String::as_str)),
        )
        .await
    };
    let (code, printed) = init(&[]).await;
    assert_eq!(code, Some(2), "{printed}");
    for key in ["bind=", "tls.cert_file=", "sasl.username="] {
        assert!(printed.contains(key), "{printed}");
    }

    let identity = test_ca.issue("truemirror", &["127.0.0.1"]);
    let password = secret_file(test_ca.directory(), PASSWORD);
    let (code, printed) = init(&[
        format!("bind=127.0.0.1:{}", free_port()),
        format!("tls.cert_file={}", identity.cert_file.display()),
        format!("tls.key_file={}", identity.key_file.display()),
        "sasl.username=mirror".to_owned(),
        format!("sasl.password_file={}", password.display()),
    ])
    .await;
    assert_eq!(code, Some(0), "{printed}");

    let config = with_own_names(&file, &topic).set("mirror.policy.on_divergence", "truncate");
    let _daemon = Daemon::start(&config);
    arrives(source, brokers, &[&topic]).await;
}
