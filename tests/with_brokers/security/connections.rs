//! Tests connections to clusters that require authentication: every security protocol and SASL
//! mechanism, secrets that are rotated during mirroring, and the error messages for wrong settings.
//! The client that checks the copies uses the brokers' internal plaintext listener.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::protocol::StrBytes;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::eventually;
use crate::security::acls::{DESCRIBE, DESCRIBE_CONFIGS, READ};
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, config, known, state_topic};
use crate::support::ends::wait_for_same_end;
use crate::support::kafka::{ClusterOptions, KafkaCluster, shared_pair, unique};
use crate::support::operate::{self, operate, text};
use crate::support::process::connected_ports;
use crate::support::producer::{
    CODECS, Load, Producer, ProducerOptions, every_partition, odd_records, records,
};
use crate::support::security::{
    PASSWORD, TestCa, TokenEndpoint, add_scram_user, secret_file, unsigned_token, with_mutual_tls,
    with_sasl, with_tls,
};
use crate::support::segments::assert_copied_batches;
use crate::support::settings::{Settings, fill_in};
use crate::support::status::{count, partitions, scaled};
use crate::support::steps::{wait_mirroring, wait_shared};
use crate::support::{HANG, poll_until, started_once};

/// A cluster whose clients' listener has this protocol.
pub(crate) async fn cluster(
    name: &str,
    protocol: &str,
    secured: impl Fn(ClusterOptions) -> ClusterOptions,
) -> KafkaCluster {
    let options = ClusterOptions {
        client_protocol: protocol.into(),
        ..ClusterOptions::new(name)
    };
    KafkaCluster::start(secured(options)).await
}

/// Two clusters whose client listeners use the same protocol, and the CA that signs their
/// certificates. Tests that break nothing share them.
pub(crate) struct SecurePair {
    pub(crate) test_ca: TestCa,
    pub(crate) source: KafkaCluster,
    pub(crate) destination: KafkaCluster,
}

/// Waits until the broker shows its certificate. On a busy machine its first handshake can take
/// longer than `connect_timeout`.
pub(crate) async fn wait_for_tls(cluster: &KafkaCluster) {
    let trusts_nobody = rustls::ClientConfig::builder()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let stream = TcpStream::connect(cluster.bootstrap()).await.unwrap();
    let name = "localhost".try_into().unwrap();
    let handshake = TlsConnector::from(Arc::new(trusts_nobody)).connect(name, stream);
    let error = timeout(HANG, handshake).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("UnknownIssuer"), "{error}");
}

/// Returns the pair in `place`, starting it on the first call.
async fn pair(
    place: &'static OnceLock<SecurePair>,
    protocol: &'static str,
    secured: fn(ClusterOptions, &TestCa) -> ClusterOptions,
) -> &'static SecurePair {
    started_once(place, async move || {
        let test_ca = TestCa::new("authority");
        let side = |name| cluster(name, protocol, |options| secured(options, &test_ca));
        let (source, destination) = tokio::join!(side("secure-source"), side("secure-destination"));
        for side in [&source, &destination] {
            add_scram_user(side, "mirror", PASSWORD).await;
            if protocol.ends_with("SSL") {
                wait_for_tls(side).await;
            }
        }
        SecurePair {
            test_ca,
            source,
            destination,
        }
    })
    .await
}

/// Two clusters that use TLS with client certificates.
pub(crate) async fn tls_pair() -> &'static SecurePair {
    static PAIR: OnceLock<SecurePair> = OnceLock::new();
    pair(&PAIR, "SSL", |options, test_ca| {
        let broker = test_ca.issue("broker", &["127.0.0.1", "localhost"]);
        with_mutual_tls(options, &broker, test_ca)
    })
    .await
}

/// Two clusters that use SASL_PLAINTEXT, with every mechanism except PLAIN.
pub(crate) async fn login_pair() -> &'static SecurePair {
    static PAIR: OnceLock<SecurePair> = OnceLock::new();
    pair(&PAIR, "SASL_PLAINTEXT", |options, _| {
        with_sasl(options).with(
            "listener.name.client.sasl.enabled.mechanisms",
            "SCRAM-SHA-512,SCRAM-SHA-256,OAUTHBEARER",
        )
    })
    .await
}

/// Returns the configuration of one mirror with these security settings on both sides.
pub(crate) fn secured(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topics: &[&str],
    keys: &str,
) -> String {
    let extra = format!("[mirror.source.security]\n{keys}\n");
    config(
        &source.bootstrap(),
        &destination.bootstrap(),
        topics,
        &extra,
    ) + &format!("\n[destination.security]\n{keys}\n")
}

/// Returns the TLS settings.
pub(crate) fn tls(test_ca: &TestCa) -> String {
    format!("ca_file = {:?}\n", test_ca.ca_file())
}

/// Returns the settings for password authentication.
pub(crate) fn password(mechanism: &str, test_ca: &TestCa) -> String {
    let file = secret_file(test_ca.directory(), PASSWORD);
    format!("sasl_mechanism = \"{mechanism}\"\nusername = \"mirror\"\npassword_file = {file:?}\n")
}

/// Produces records of every kind before and during mirroring, kills the daemon once, and checks
/// that records and batches are equal.
async fn plain_topics_arrive(source: &KafkaCluster, destination: &KafkaCluster, keys: &str) {
    const PARTITIONS: i32 = 2;
    let topic = unique("secure");
    source.create_topic(&topic, PARTITIONS, 1, &[]).await;
    let each = scaled(100, 2_000);
    let produce = async |seed: u64| {
        for (n, codec) in CODECS.iter().enumerate() {
            let options = ProducerOptions::default().codec(codec);
            let producer = Producer::new(&source.direct_bootstrap(), &options).await;
            for partition in 0..PARTITIONS {
                let content = records(seed + n as u64, each);
                producer.produce(&topic, partition, &content).await;
                let odd = odd_records(seed + n as u64);
                producer.produce(&topic, partition, &odd).await;
            }
        }
    };
    produce(1).await;
    let mut daemon = Daemon::start(&secured(source, destination, &[&topic], keys));
    produce(100).await;
    daemon.kill();
    daemon.start_again();
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    wait_for_same_end(&from, &to, &[&topic]).await;
    let report = assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
    assert!(report.records > 2 * 2 * 5 * each, "{report:?}");
    for partition in 0..PARTITIONS {
        assert_copied_batches(source, destination, &topic, partition).await;
    }
    assert_quiet(&daemon);
    let status = daemon.terminate().await;
    assert_eq!(status.code(), Some(0), "{:#?}", daemon.log());
}

/// Asserts that the log has no warning and no password.
fn assert_quiet(daemon: &Daemon) {
    let lines = [daemon.warnings(), daemon.log_lines_with(&[PASSWORD])].concat();
    assert!(lines.is_empty(), "{lines:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_works_with_mutual_tls_on_both_clusters() {
    let SecurePair {
        test_ca,
        source,
        destination,
    } = tls_pair().await;
    let us = test_ca.issue("truemirror", &[]);
    let keys = format!(
        "protocol = \"SSL\"\n{}cert_file = {:?}\nkey_file = {:?}\n",
        tls(test_ca),
        us.cert_file,
        us.key_file
    );
    plain_topics_arrive(source, destination, &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_works_with_scram_and_oauth_over_sasl_plaintext() {
    let SecurePair {
        test_ca,
        source,
        destination,
    } = login_pair().await;
    for mechanism in ["SCRAM-SHA-512", "SCRAM-SHA-256"] {
        let keys = password(mechanism, test_ca);
        let keys = format!("protocol = \"SASL_PLAINTEXT\"\n{keys}");
        plain_topics_arrive(source, destination, &keys).await;
    }
    let token = secret_file(test_ca.directory(), &unsigned_token(3_600));
    for origin in [
        format!("oauth_token_file = {token:?}"),
        format!("oauth_token_command = [\"cat\", {token:?}]"),
    ] {
        let keys = format!(
            "protocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"OAUTHBEARER\"\n{origin}\n\
             oauth_extensions = [\"logicalCluster=lkc-1\"]\n"
        );
        plain_topics_arrive(source, destination, &keys).await;
    }
}

/// For `tests/run full`: each test starts its own clusters.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_sasl_mechanism_reauthenticates_before_its_session_expires() {
        let test_ca = TestCa::new("authority");
        let broker = test_ca.issue("broker", &["127.0.0.1"]);
        let short = |options| {
            with_sasl(with_tls(options, &broker))
                // Half of this is left for reauthentication, even if the machine stalls for
                // seconds.
                .with("listener.name.client.connections.max.reauth.ms", "15000")
        };
        let source = cluster("reauth-source", "SASL_SSL", short).await;
        let destination = cluster("reauth-destination", "SASL_SSL", short).await;
        for side in [&source, &destination] {
            add_scram_user(side, "mirror", PASSWORD).await;
        }
        let endpoint = TokenEndpoint::start(30).await;
        let secret = secret_file(test_ca.directory(), PASSWORD);
        let oauth = format!(
            "sasl_mechanism = \"OAUTHBEARER\"\noauth_token_url = \"{}\"\noauth_client_id = \"mirror\"\n\
             oauth_client_secret_file = {secret:?}\n",
            endpoint.url
        );
        let brokers = [&source, &destination].map(|side| side.client_port(1));
        let mut running = Vec::new();
        for login in [
            password("PLAIN", &test_ca),
            password("SCRAM-SHA-256", &test_ca),
            password("SCRAM-SHA-512", &test_ca),
            oauth,
        ] {
            let topic = unique("reauth");
            source.create_topic(&topic, 4, 1, &[]).await;
            let load = Load::start(&source.direct_bootstrap(), 100, &every_partition(&topic, 4));
            let keys = format!("protocol = \"SASL_SSL\"\n{}{login}", tls(&test_ca));
            // A heartbeat that is late by a quarter of the session closes its connection. A long
            // session keeps a busy machine from causing that.
            let patient = secured(&source, &destination, &[&topic], &keys)
                .set("group.session_timeout", "60s");
            let mut daemon = Daemon::start(&patient);
            daemon
                .wait_until("all are MIRRORING", |status| {
                    count(status, "MIRRORING") == 4
                })
                .await;
            let ports = connected_ports(daemon.pid().unwrap(), &brokers);
            assert!(ports.len() >= 4, "{ports:?}");
            running.push((topic, load, daemon, ports));
        }
        // Wait for at least two SASL sessions. A broker would close any connection that has not
        // reauthenticated.
        sleep(Duration::from_secs(90)).await;
        let from = source.direct_bootstrap();
        let to = destination.direct_bootstrap();
        for (topic, load, mut daemon, ports) in running {
            let now = connected_ports(daemon.pid().unwrap(), &brokers);
            assert!(now.is_superset(&ports), "{ports:?} are {now:?}");
            load.stop().await;
            wait_for_same_end(&from, &to, &[&topic]).await;
            assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
            assert_quiet(&daemon);
            daemon.assert_never_logged("in_flight");
            daemon.terminate().await;
        }
        assert!(endpoint.given() >= 3, "{} tokens", endpoint.given());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rotated_certificates_and_passwords_are_used_for_the_next_connection() {
        let test_ca = TestCa::new("authority");
        let broker = test_ca.issue("broker", &["127.0.0.1"]);
        let source = cluster("rotated-source", "SASL_SSL", |options| {
            with_sasl(with_mutual_tls(options, &broker, &test_ca))
        })
        .await;
        let (_, destination) = shared_pair().await;
        add_scram_user(&source, "mirror", PASSWORD).await;
        let topic = unique("rotated");
        source.create_topic(&topic, 1, 1, &[]).await;
        let first = test_ca.issue("first", &[]);
        let second = test_ca.issue_until("second", &[], 2080);
        let [certificate, key] = ["us.crt", "us.key"].map(|name| test_ca.directory().join(name));
        let install = |from: &crate::support::security::Identity| {
            std::fs::copy(&from.cert_file, &certificate).unwrap();
            std::fs::copy(&from.key_file, &key).unwrap();
        };
        install(&first);
        let secret = secret_file(test_ca.directory(), PASSWORD);
        let extra = format!(
            "[mirror.source.security]\nprotocol = \"SASL_SSL\"\n{}cert_file = {certificate:?}\nkey_file = {key:?}\n\
             username = \"mirror\"\npassword_file = {secret:?}\n",
            tls(&test_ca)
        );
        let from = source.bootstrap();
        let to = destination.bootstrap();
        let mut daemon = Daemon::start(&config(&from, &to, &[&topic], &extra));
        let produce = async |seed: u64| {
            let producer =
                Producer::new(&source.direct_bootstrap(), &ProducerOptions::default()).await;
            producer.produce(&topic, 0, &records(seed, 100)).await;
            wait_for_same_end(&source.direct_bootstrap(), &to, &[&topic]).await;
        };
        produce(1).await;
        let expiry = async |daemon: &mut Daemon| {
            let metrics = daemon.metrics().await.unwrap();
            let name = "truemirror_certificate_expiry_timestamp_seconds";
            crate::support::daemon::series(&metrics, name, &[("use", "source of test")])[0]
        };
        let before = expiry(&mut daemon).await;

        // With a truncated certificate file, the previous certificate stays in use.
        std::fs::write(&certificate, "-----BEGIN CERTIFICATE-----\nMIIB").unwrap();
        source.kill(1);
        source.start_again(1);
        source.wait_ready().await;
        produce(2).await;
        eventually!(
            "a warning says that the old file content stays in use",
            [kept = daemon.log_lines_with(&["WARN", "the old content stays in use"])],
            kept.len() == 1
        );

        // Install a new certificate and key, and a new password.
        install(&second);
        let changed = format!("{PASSWORD}-changed");
        add_scram_user(&source, "mirror", &changed).await;
        std::fs::write(&secret, &changed).unwrap();
        source.kill(1);
        source.start_again(1);
        source.wait_ready().await;
        produce(3).await;
        assert!(
            expiry(&mut daemon).await < before,
            "the second certificate ends earlier"
        );
        assert_equal(
            &source.direct_bootstrap(),
            &to,
            &[&topic],
            &CheckOptions::default(),
        )
        .await;
        daemon.terminate().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failed_authentication_backs_off_but_a_new_password_is_tried_immediately() {
        let test_ca = TestCa::new("directory");
        let source = cluster("locked-source", "SASL_PLAINTEXT", with_sasl).await;
        let (_, destination) = shared_pair().await;
        add_scram_user(&source, "mirror", PASSWORD).await;
        let topic = unique("locked");
        source.create_topic(&topic, 8, 1, &[]).await;
        let secret = secret_file(test_ca.directory(), "wrong");
        let extra = format!(
            "[mirror.source.security]\nprotocol = \"SASL_PLAINTEXT\"\nusername = \"mirror\"\npassword_file = {secret:?}\n"
        );
        let from = source.bootstrap();
        let to = destination.bootstrap();
        let begun = Instant::now();
        let mut daemon = Daemon::start(&config(&from, &to, &[&topic], &extra));
        let refused = || {
            source
                .broker_log(1)
                .matches("Failed authentication")
                .count()
        };
        poll_until("five logins were refused", async || match refused() {
            5.. => Ok(()),
            few => Err(format!("{few}")),
        })
        .await;
        // The backoff starts at 1 to 2 s, and doubles each time.
        assert!(
            begun.elapsed() > Duration::from_secs(15),
            "{:?}",
            begun.elapsed()
        );
        let said = daemon.warnings();
        assert_eq!(said.len(), 1, "{said:#?}");
        std::fs::write(&secret, PASSWORD).unwrap();
        // With the wrong password, the next attempt would be at least 16 s away. Topics are listed
        // every 5 s.
        daemon
            .wait_logged(&["INFO", "cluster is reachable again", "side=source"])
            .await;
        daemon
            .wait_until("all are MIRRORING", |status| {
                count(status, "MIRRORING") == 8
            })
            .await;
        daemon.terminate().await;
    }
}

/// One wrong configuration: a description, the source's address and security settings, and the
/// expected parts of the message.
struct Wrong {
    what: &'static str,
    source: String,
    keys: String,
    said: &'static [&'static str],
}

#[tokio::test(flavor = "multi_thread")]
async fn security_errors_name_the_cluster_the_broker_the_cause_and_the_fix() {
    let foreign = TestCa::new("somebody else");
    let (plain, _) = shared_pair().await;
    let SecurePair {
        test_ca,
        source: tls_only,
        ..
    } = tls_pair().await;
    let SecurePair { source: sasl, .. } = login_pair().await;
    let us = test_ca.issue("truemirror", &[]);
    let our_expired = test_ca.issue_until("truemirror", &[], 2020);
    let ssl = |rest: &str| format!("protocol = \"SSL\"\n{rest}");
    let login = |mechanism: &str, secret: &str| {
        let file = secret_file(test_ca.directory(), secret);
        format!(
            "protocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"{mechanism}\"\nusername = \"mirror\"\npassword_file = {file:?}\n"
        )
    };
    let ca = tls(test_ca);
    let shows = |identity: &crate::support::security::Identity| {
        format!(
            "{ca}cert_file = {:?}\nkey_file = {:?}\n",
            identity.cert_file, identity.key_file
        )
    };
    let wrong = [
        Wrong {
            what: "TLS to a plain port",
            source: plain.bootstrap(),
            keys: ssl(&ca),
            said: &["no TLS connection to 127.0.0.1:", "does not use TLS"],
        },
        Wrong {
            what: "plain to a TLS port",
            source: tls_only.bootstrap(),
            keys: String::new(),
            said: &["127.0.0.1:", "SSL"],
        },
        Wrong {
            what: "no certificate where one is asked for",
            source: tls_only.bootstrap(),
            keys: ssl(&ca),
            said: &[
                "127.0.0.1:",
                "requires a client certificate: set cert_file and key_file",
            ],
        },
        Wrong {
            what: "a certificate of ours that has expired",
            source: tls_only.bootstrap(),
            keys: ssl(&shows(&our_expired)),
            said: &["127.0.0.1:", "our certificate"],
        },
        Wrong {
            what: "an authority that is not the broker's",
            source: tls_only.bootstrap(),
            keys: ssl(&(tls(&foreign)
                + &format!(
                    "cert_file = {:?}\nkey_file = {:?}\n",
                    us.cert_file, us.key_file
                ))),
            said: &["127.0.0.1:", "was issued by an untrusted CA", "ca_file"],
        },
        Wrong {
            what: "a wrong password",
            source: sasl.bootstrap(),
            keys: login("SCRAM-SHA-512", "another"),
            said: &[
                "the source is reachable at 127.0.0.1:",
                "but rejected the SCRAM-SHA-512 credentials of \"mirror\"",
                "correct the password in /",
            ],
        },
        Wrong {
            what: "a password from the echo of Windows",
            source: sasl.bootstrap(),
            keys: login("SCRAM-SHA-512", &format!("{PASSWORD} \r")),
            said: &[
                "correct the password in /",
                "the password ends with a space",
            ],
        },
        Wrong {
            what: "a mechanism that is not enabled",
            source: sasl.bootstrap(),
            keys: login("PLAIN", PASSWORD),
            said: &[
                "does not offer PLAIN, only SCRAM-SHA-512",
                "set sasl_mechanism",
            ],
        },
        Wrong {
            what: "a login that nobody asks for",
            source: plain.bootstrap(),
            keys: login("SCRAM-SHA-512", PASSWORD),
            said: &["does not use SASL", "set protocol to PLAINTEXT or SSL"],
        },
        Wrong {
            what: "no login where one is asked for",
            source: sasl.bootstrap(),
            keys: String::new(),
            said: &["requires authentication", "Set protocol to SASL_PLAINTEXT"],
        },
        Wrong {
            what: "a secret that is not there",
            source: sasl.bootstrap(),
            keys: fill_in(&login("SCRAM-SHA-512", PASSWORD), "secret-", "nothing-"),
            said: &["nothing-", "cannot be read"],
        },
    ];
    // The TLS and SASL files of truemirror's own listener are checked too.
    let ports = "[listener.tls]\ncert_file = \"/nowhere.crt\"\nkey_file = \"/nowhere.key\"\n\
                 [listener.sasl]\nusers_file = \"/nowhere.toml\"\n";
    let from = plain.bootstrap();
    let to = plain.direct_bootstrap();
    let (code, printed) = check(&config(&from, &to, &["t"], ports)).await;
    assert_eq!(code, Some(1), "{printed}");
    for file in [
        "/nowhere.crt cannot be read",
        "/nowhere.toml cannot be read",
    ] {
        assert!(printed.contains(file), "{file}: {printed}");
    }
    for Wrong {
        what,
        source,
        keys,
        said,
    } in wrong
    {
        let extra = format!("[mirror.source.security]\n{keys}");
        let text = config(&source, &plain.direct_bootstrap(), &["t"], &extra);
        // check names the cause without waiting for a request to time out.
        let (code, printed) = check(&text.set("destination.request_timeout", "10m")).await;
        assert_eq!(code, Some(1), "{what}: {printed}");
        for word in said {
            assert!(
                printed.contains(word),
                "{what}: {word:?} is not in\n{printed}"
            );
        }
        // Even at trace level, the log must contain no secret.
        let mut daemon = Daemon::start_with(&text, &[("RUST_LOG", "trace")]);
        let line = poll_until(what, async || {
            daemon
                .log_lines_with(&["WARN", "cluster cannot be reached"])
                .first()
                .cloned()
                .ok_or_else(|| format!("{:#?}", daemon.log()))
        })
        .await;
        assert!(line.contains("side=source"), "{line}");
        for word in said {
            // The log escapes quotes with a backslash.
            let plain = line.replace('\\', "");
            assert!(plain.contains(word), "{what}: {word:?} is not in\n{line}");
        }
        assert!(!printed.contains(PASSWORD) && daemon.log_lines_with(&[PASSWORD]).is_empty());
        assert_eq!(daemon.terminate().await.code(), Some(0), "{what}");
    }
}

/// Runs `truemirror check` on a configuration, and returns its output with quotes unescaped.
async fn check(text: &str) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("truemirror.toml");
    std::fs::write(&file, text).unwrap();
    let (code, printed) = operate::check(&file, &["--json"]).await;
    (code, printed.replace("\\\"", "\""))
}

/// Runs a command against a daemon, and returns its exit code and output.
async fn command(
    daemon: &mut Daemon,
    arguments: &[&str],
    config: &std::path::Path,
) -> (Option<i32>, String) {
    let file = config.to_str().unwrap();
    let output = operate(daemon, &[arguments, &["--command-config", file]].concat()).await;
    (
        output.status.code(),
        text(&output.stdout) + &text(&output.stderr),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn processes_authenticate_to_each_other_and_operator_roles_are_enforced() {
    let test_ca = TestCa::new("authority");
    let (source, destination) = shared_pair().await;
    let topic = unique("guarded");
    source.create_topic(&topic, 8, 1, &[]).await;
    let server = test_ca.issue("sidecar", &["127.0.0.1"]);
    let users = test_ca.directory().join("users.toml");
    let mut entries = String::new();
    for (user, role) in [
        ("sidecar", "peer"),
        ("alice", "operator"),
        ("olga", "observer"),
    ] {
        entries += &user_entry(user, role).await;
    }
    std::fs::write(&users, entries).unwrap();
    let secret = secret_file(test_ca.directory(), PASSWORD);
    let client = |user: &str| {
        format!(
            "protocol = \"SASL_SSL\"\n{}username = \"{user}\"\npassword_file = {secret:?}\n",
            tls(&test_ca)
        )
    };
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let member = |member: &str| {
        let listener = format!(
            "[listener.tls]\ncert_file = {:?}\nkey_file = {:?}\n\
             [listener.sasl]\nusers_file = {users:?}\n[peers.security]\n{}",
            server.cert_file,
            server.key_file,
            client("sidecar")
        );
        config(&from, &to, &[&topic], &listener).set("group.member_id", member)
    };
    // Even at trace level, the log must contain no secret.
    let trace = [("RUST_LOG", "trace")];
    let mut one = Daemon::start_with(&member("one"), &trace);
    let mut other = Daemon::start_with(&member("other"), &trace);
    wait_shared(&mut [&mut one, &mut other], 8).await;

    let file = |user: &str| {
        let path = test_ca.directory().join(format!("{user}.toml"));
        std::fs::write(&path, client(user)).unwrap();
        path
    };
    let alice = file("alice");
    let olga = test_ca.directory().join("olga.properties");
    let properties = format!(
        "security.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism=SCRAM-SHA-512\nsasl.username=olga\nsasl.password={PASSWORD}\n",
        test_ca.ca_file().display()
    );
    std::fs::write(&olga, properties).unwrap();
    let describe = ["describe", "--mirror", "test"];
    poll_until("both members answer", async || {
        let (code, words) = command(&mut one, &describe, &olga).await;
        assert_eq!(code, Some(0), "{words}");
        let both =
            words.contains("8 partitions: 8 MIRRORING") && !words.contains(known("not respond"));
        both.then_some(()).ok_or(words)
    })
    .await;
    let pause = ["pause", "--mirror", "test", "--all"];
    let (code, words) = command(&mut one, &pause, &olga).await;
    assert_eq!(code, Some(1), "{words}");
    assert!(words.contains("needs the role operator"), "{words}");
    // An observer may do a dry run, also at the process that has to forward it.
    for daemon in [&mut one, &mut other] {
        for verb in ["pause", "failover"] {
            let arguments = [verb, "--mirror", "test", "--topics", &topic, "--dry-run"];
            let (code, words) = command(daemon, &arguments, &olga).await;
            assert_eq!(code, Some(0), "{words}");
        }
    }
    // Either process forwards the command to the one that coordinates the mirror. Name the topic,
    // because what `--all` resumes depends on how far the pause has progressed.
    for daemon in [&mut one, &mut other] {
        for verb in ["pause", "resume"] {
            let arguments = [verb, "--mirror", "test", "--topics", &topic];
            let (code, words) = command(daemon, &arguments, &alice).await;
            assert_eq!(code, Some(0), "{words}");
        }
    }
    wait_mirroring(&mut [&mut one, &mut other], 8).await;
    // Try without credentials, and with a wrong password.
    let bare = operate(&mut one, &["list"]).await;
    assert_eq!(bare.status.code(), Some(1));
    let words = text(&bare.stderr);
    assert!(words.contains("TLS") || words.contains("SSL"), "{words}");
    let wrong = test_ca.directory().join("wrong.toml");
    let guess = secret_file(test_ca.directory(), "guess");
    std::fs::write(
        &wrong,
        client("alice").set("password_file", guess.to_str().unwrap()),
    )
    .unwrap();
    let (code, words) = command(&mut one, &["list"], &wrong).await;
    assert_eq!(code, Some(1), "{words}");
    assert!(
        words.contains("SCRAM-SHA-512 authentication as \"alice\" was rejected"),
        "{words}"
    );

    for mut daemon in [one, other] {
        let shown = daemon.metrics().await.unwrap() + &daemon.status().await.unwrap().to_string();
        assert!(!shown.contains(PASSWORD));
        daemon.terminate().await;
        let said = daemon.log_lines_with(&[PASSWORD]);
        assert!(said.is_empty(), "{said:#?}");
        assert!(!daemon.log_lines_with(&["TRACE"]).is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_output_contains_a_password_a_token_or_a_key_password() {
    let SecurePair {
        test_ca, source, ..
    } = tls_pair().await;
    let SecurePair { destination, .. } = login_pair().await;
    let topic = unique("unsaid");
    source.create_topic(&topic, 2, 1, &[]).await;
    let us = test_ca.issue_for_encrypted_key("truemirror");
    let directory = test_ca.directory();
    let secret = secret_file(directory, PASSWORD);
    let login = password("SCRAM-SHA-512", test_ca);
    let users = directory.join("unsaid-users.toml");
    let entries = user_entry("alice", "operator").await + &user_entry("sidecar", "peer").await;
    std::fs::write(&users, entries).unwrap();
    let peer = |user: &str, secret: &std::path::Path| {
        format!(
            "protocol = \"SASL_PLAINTEXT\"\nusername = \"{user}\"\npassword_file = {secret:?}\n"
        )
    };
    let extra = format!(
        "[mirror.source.security]\nprotocol = \"SSL\"\n{}cert_file = {:?}\nkey_file = {:?}\n\
         key_password_env = \"KEY_PASSWORD\"\n",
        tls(test_ca),
        us.cert_file,
        us.key_file
    );
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let ours = config(&from, &to, &[&topic], &extra)
        .set("listener.insecure", true)
        .set("listener.sasl.users_file", users.to_str().unwrap())
        .set_lines("peers.security", &peer("sidecar", &secret))
        .set("http.token_file", secret.to_str().unwrap())
        + &format!("\n[destination.security]\nprotocol = \"SASL_PLAINTEXT\"\n{login}");
    let environment = [("RUST_LOG", "trace"), ("KEY_PASSWORD", PASSWORD)];
    let mut daemon = Daemon::start_with(&ours, &environment);
    let mut said = Vec::new();

    // First the normal outputs, which operators, Prometheus and readers of the state topic see.
    let file = |user: &str, secret: &str| {
        let path = directory.join(unique("client.toml"));
        std::fs::write(&path, peer(user, &secret_file(directory, secret))).unwrap();
        path
    };
    let (alice, wrong) = (file("alice", PASSWORD), file("alice", "guess"));
    let describe = ["describe", "--mirror", "test", "--json"];
    let words = poll_until("both are MIRRORING", async || {
        let (code, words) = command(&mut daemon, &describe, &alice).await;
        let done = code == Some(0) && words.matches("\"MIRRORING\"").count() >= 2;
        done.then_some(words.clone()).ok_or(words)
    })
    .await;
    said.push(words);
    let token = format!("Authorization: Bearer {PASSWORD}\r\n");
    for (headers, path, status) in [
        (&*token, "/metrics", "HTTP/1.0 200 "),
        (&*token, "/api/v1/status", "HTTP/1.0 200 "),
        (&*token, "/readyz", "HTTP/1.0 200 "),
        ("", "/metrics", "HTTP/1.0 401 "),
    ] {
        let (head, body) = daemon.get_as(headers, path).await.unwrap();
        assert!(head.starts_with(status), "{path}: {head}");
        said.extend([head, body]);
    }
    let mut read = 0;
    for partition in 0..4 {
        let name = format!("{}-{partition}", state_topic(&[&topic]));
        let files = destination.broker_log_dir(1).join(name).read_dir().unwrap();
        for file in files {
            let bytes = std::fs::read(file.unwrap().path()).unwrap();
            read += bytes.len();
            said.push(String::from_utf8_lossy(&bytes).into_owned());
        }
    }
    assert!(read > 1_000, "{read} bytes of states");

    // Then the errors: a wrong password, an unreadable key, an invalid configuration file.
    let (code, words) = command(&mut daemon, &["list"], &wrong).await;
    assert_eq!(code, Some(1), "{words}");
    said.push(words);
    let without_key_password = ours.unset("mirror.source.security.key_password_env");
    for broken in [
        without_key_password.set("mirror.source.security.key_password_file", "/nonexistent"),
        without_key_password,
        fill_in(&ours, "password_file", "password_fil"),
        ours.set("destination.security.username", "nobody"),
    ] {
        let (code, words) = check(&broken).await;
        assert!(matches!(code, Some(1 | 78)), "{code:?}: {words}\n{broken}");
        said.push(words);
    }
    daemon.terminate().await;
    said.extend(daemon.log());
    assert!(said.iter().any(|line| line.contains("TRACE")));
    let leaks: Vec<_> = said
        .iter()
        .filter(|words| words.contains(PASSWORD))
        .collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
}

/// Returns the users-file entry that `truemirror user` generates for [`PASSWORD`].
async fn user_entry(user: &str, role: &str) -> String {
    let mut child = tokio::process::Command::new(env!("CARGO_BIN_EXE_truemirror"))
        .args(["user", user, "--role", role])
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    input
        .write_all(format!("{PASSWORD}\n").as_bytes())
        .await
        .unwrap();
    drop(input);
    let output = child.wait_with_output().await.unwrap();
    assert!(output.status.success());
    text(&output.stdout)
}

/// Lets `mirror` do this, and nothing else, with a topic.
async fn allow(cluster: &KafkaCluster, topic: &str, operations: &[i8]) {
    let rules = operations.iter().map(|operation| {
        AclCreation::default()
            // TOPIC, LITERAL, ALLOW.
            .with_resource_type(2)
            .with_resource_name(StrBytes::from_string(topic.into()))
            .with_resource_pattern_type(3)
            .with_principal(StrBytes::from_static_str("User:mirror"))
            .with_host(StrBytes::from_static_str("*"))
            .with_operation(*operation)
            .with_permission_type(3)
    });
    let request = CreateAclsRequest::default().with_creations(rules.collect());
    let answer = cluster.admin(3, &request).await;
    assert!(
        answer.results.iter().all(|result| result.error_code == 0),
        "{answer:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_permission_blocks_only_its_operation_until_it_is_granted() {
    let test_ca = TestCa::new("directory");
    let source = cluster("acl-source", "SASL_PLAINTEXT", |options| {
        with_sasl(options).with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
    })
    .await;
    let (_, destination) = shared_pair().await;
    add_scram_user(&source, "mirror", PASSWORD).await;
    let [all, unread, unknown] = ["all", "unread", "unknown"].map(unique);
    for topic in [&all, &unread, &unknown] {
        source.create_topic(topic, 1, 1, &[]).await;
        let producer = Producer::new(&source.direct_bootstrap(), &ProducerOptions::default()).await;
        producer.produce(topic, 0, &records(7, 100)).await;
    }
    allow(&source, &all, &[READ, DESCRIBE, DESCRIBE_CONFIGS]).await;
    allow(&source, &unread, &[DESCRIBE, DESCRIBE_CONFIGS]).await;
    allow(&source, &unknown, &[READ, DESCRIBE]).await;
    let keys = password("SCRAM-SHA-512", &test_ca);
    let security = format!("[mirror.source.security]\nprotocol = \"SASL_PLAINTEXT\"\n{keys}");
    // The destination has no authorizer.
    let waiver = "[mirror.acls]\npublic_topics = ['.*']";
    let extra = format!("[mirror.quotas]\nsync = true\n{waiver}\n{security}");
    let topics = [&*all, &*unread, &*unknown];
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let text = config(&from, &to, &topics, &extra);
    let (code, printed) = check(&text).await;
    assert_eq!(code, Some(1), "{printed}");
    for topic in [&unread, &unknown] {
        assert!(printed.contains(&**topic), "{topic}: {printed}");
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("truemirror.toml");
    std::fs::write(&file, &text).unwrap();
    let (code, planned) = operate::offline("plan", &file, &["--json"]).await;
    assert_eq!(code, Some(1), "{planned}");
    for words in [
        "configs on the source: DescribeConfigs: TOPIC_AUTHORIZATION_FAILED (29)",
        "--operation DescribeConfigs --cluster",
        "not compared: the source: DescribeUserScramCredentials",
        "--operation Describe --cluster",
    ] {
        assert!(planned.contains(words), "{words} in {planned}");
    }
    let mut daemon = Daemon::start(&text);
    wait_for_same_end(&source.direct_bootstrap(), &to, &[&all]).await;
    eventually!(
        "the right to quotas is missed",
        [
            words = [
                "client quotas are not synced",
                "the source: DescribeClientQuotas",
                "--operation DescribeConfigs --cluster",
            ],
            found = daemon.log_lines_with(&words).len()
        ],
        found == 1
    );
    let said = |status: &Value, topic: &str, words: &str| {
        let topic_errors = status["mirrors"][0]["topic_errors"].to_string();
        let partitions = partitions(status)
            .iter()
            .filter(|one| one["topic"] == topic);
        let reasons: String = partitions.map(|one| one["reason"].to_string()).collect();
        (topic_errors.contains(topic) && topic_errors.contains(words)) || reasons.contains(words)
    };
    daemon
        .wait_until(
            "the status names the authorization errors of both topics",
            |status| {
                said(status, &unread, "TOPIC_AUTHORIZATION_FAILED")
                    && said(status, &unknown, "TOPIC_AUTHORIZATION_FAILED")
            },
        )
        .await;
    allow(&source, &unread, &[READ]).await;
    allow(&source, &unknown, &[DESCRIBE_CONFIGS]).await;
    wait_for_same_end(&source.direct_bootstrap(), &to, &topics).await;
    let options = CheckOptions::default();
    assert_equal(&source.direct_bootstrap(), &to, &topics, &options).await;
    daemon.terminate().await;
}
