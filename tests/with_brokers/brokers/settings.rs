//! Tests mirroring with unusual clusters: disabled topic deletion, tiered storage, tight quotas,
//! self-signed certificates, the ACL requirements of older brokers, and compacted topics with very
//! many keys.

/// For `tests/run full`: each test starts a cluster or takes a minute.
mod long {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI32, Ordering};

    use kafka_protocol::messages::ProduceResponse;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use crate::configs::quotas::set_quota;
    use crate::records::transactions_and_gaps::{CLEANED_AT_ONCE, cleaned};
    use crate::security::acls::{self, ALLOW, ALTER, CLUSTER, CLUSTER_ACTION, LITERAL, rule};
    use crate::security::connections::cluster;
    use crate::support::daemon::{Daemon, config};
    use crate::support::kafka::{ClusterOptions, ConfigOf, KafkaCluster, shared_pair, unique};
    use crate::support::operate::{check, offline};
    use crate::support::pairs::proxied_pair;
    use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
    use crate::support::proxy::{Action, Rule};
    use crate::support::raw::{PRODUCE, on_answer};
    use crate::support::security::{Identity, PASSWORD, secret_file, with_sasl, with_tls};
    use crate::support::status::{partition, reason, wait_failed, wait_mirrored};
    use crate::support::steps::{arrives, end_of, produce, start};
    use crate::support::tiered::{tiered_broker, wait_uploaded};

    /// An independent client and `verify` both find the copy equal.
    async fn assert_copied(
        daemon: &Daemon,
        source: &KafkaCluster,
        destination: &KafkaCluster,
        topic: &str,
    ) {
        arrives(source, destination, &[topic]).await;
        let (code, printed) = offline("verify", &daemon.config_file(), &[]).await;
        assert_eq!(code, Some(0), "{printed}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn check_fails_if_diverged_topics_are_to_be_recreated_but_topic_deletion_is_disabled() {
        let (source, _) = shared_pair().await;
        let options = ClusterOptions::new("no-deletion").with("delete.topic.enable", "false");
        let destination = KafkaCluster::start(options).await;
        let topic = unique("undeletable");
        source.create_topic(&topic, 1, 1, &[]).await;

        let file = destination.directory().join("truemirror.toml");
        for (policy, exit_code) in [("fail", 0), ("recreate", 1)] {
            let policy = format!("[mirror.policy]\non_divergence = '{policy}'");
            let text = config(
                &source.bootstrap(),
                &destination.bootstrap(),
                &[&topic],
                &policy,
            );
            std::fs::write(&file, text).unwrap();

            let (code, printed) = check(&file, &[]).await;
            assert_eq!(code, Some(exit_code), "{printed}");
            assert_eq!(
                printed.contains("delete.topic.enable=false"),
                exit_code == 1
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn slow_reads_from_tiered_storage_lose_no_records() {
        let (_, destination) = shared_pair().await;
        let directory = tempfile::tempdir().unwrap();
        let options =
            tiered_broker("tiered", directory.path()).with("remote.fetch.max.wait.ms", "1");
        let source = &KafkaCluster::start(options).await;
        let topic = unique("tiered");
        let configs = [
            ("remote.storage.enable", "true"),
            ("segment.bytes", "1048576"),
            ("local.retention.bytes", "1"),
        ];
        source.create_topic(&topic, 1, 1, &configs).await;
        let record = |number: i32| TestRecord::new(&number.to_string(), &"x".repeat(1_000));
        let options = ProducerOptions::default().batches_of(20);
        let producer = Producer::new(&source.bootstrap(), &options).await;
        producer
            .produce(&topic, 0, &Vec::from_iter((0..12_000).map(record)))
            .await;
        wait_uploaded(source, &topic).await;

        let mut daemon = start(source, destination, &[&topic]);
        let has_asked = |status: &_| {
            reason(status, &topic, 0).contains("returns no batch")
                || partition(status, &topic, 0).is_some_and(|one| one["lag_records"] == 0)
        };
        daemon
            .wait_until("the copy waits or is complete", has_asked)
            .await;
        // On a busy machine every remote read would time out, including those of the checker.
        let patient = [("remote.fetch.max.wait.ms", Some("10000"))];
        source.alter_config(&ConfigOf::Broker(1), &patient).await;
        assert_copied(&daemon, source, destination, &topic).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn throttling_for_over_a_minute_does_not_cause_appends_to_be_retried() {
        let lent = proxied_pair().await;
        let source = lent.source;
        let destination = lent.destination;
        let topic = unique("throttled");
        source.create_topic(&topic, 1, 1, &[]).await;
        let mut daemon = start(source, destination, &[&topic]);
        wait_mirrored(&mut daemon, &topic, 0).await;
        let longest = Arc::new(AtomicI32::new(0));
        let seen = Arc::clone(&longest);
        let note = on_answer(move |answer: &mut ProduceResponse| {
            seen.fetch_max(answer.throttle_time_ms, Ordering::Relaxed);
        });
        destination
            .proxy()
            .add(Rule::on(PRODUCE, Action::ReplaceAnswer(note)));
        let quota = |rate| {
            set_quota(
                destination,
                ("client-id", "truemirror"),
                "producer_byte_rate",
                rate,
            )
        };
        quota(Some(10_000.0)).await;
        // This record uses 80 s worth of quota, and the quota window is 10 s.
        produce(
            source,
            &topic,
            0,
            &[TestRecord::new("large", &"x".repeat(800_000))],
        )
        .await;
        arrives(source, destination, &[&topic]).await;
        produce(source, &topic, 0, &records(1, 5)).await;
        assert_copied(&daemon, source, destination, &topic).await;
        quota(None).await;
        assert!(longest.load(Ordering::Relaxed) > 60_000, "{longest:?} ms");
        assert_eq!(
            daemon
                .metric_sum("truemirror_append_errors_total", &[])
                .await,
            0.0
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_self_signed_broker_is_trusted_by_its_own_certificate() {
        let (_, destination) = shared_pair().await;
        let directory = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        // As openssl req -x509 makes it.
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        let file = |text: &str| secret_file(directory.path(), text);
        let identity = Identity {
            cert_file: file(&certificate),
            key_file: file(&key.serialize_pem()),
            keystore: file(&(key.serialize_pem() + &certificate)),
        };
        let source = &cluster("self-signed", "SSL", |options| with_tls(options, &identity)).await;
        let topic = unique("self-signed");
        source.create_topic(&topic, 1, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 5)).await;
        let security = format!(
            "[mirror.source.security]\nprotocol = \"SSL\"\nca_file = {:?}",
            identity.cert_file
        );
        let daemon = Daemon::start(&config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &[&topic],
            &security,
        ));
        assert_copied(&daemon, source, destination, &topic).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn before_kafka_3_8_control_records_need_cluster_action() {
        let (source, _) = shared_pair().await;
        let options = ClusterOptions {
            client_protocol: "SASL_PLAINTEXT".into(),
            ..ClusterOptions::version("old-rights", "3.7.2")
        };
        let options = with_sasl(options)
            .with(
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            )
            .with("allow.everyone.if.no.acl.found", "true");
        let destination = &KafkaCluster::start(options).await;
        let grant = async |operation| {
            let allowed = rule(
                (CLUSTER, "kafka-cluster", LITERAL),
                "mirror",
                "*",
                operation,
                ALLOW,
            );
            acls::create(destination, &[allowed]).await;
        };
        grant(ALTER).await;
        let topic = unique("old-rights");
        source.create_topic(&topic, 1, 1, &[]).await;
        let options = ProducerOptions::default().transactional(&topic);
        let producer = Producer::new(&source.bootstrap(), &options).await;
        producer.begin().await;
        producer.produce(&topic, 0, &records(1, 3)).await;
        producer.commit().await;
        let file = secret_file(destination.directory(), PASSWORD);
        let login = format!(
            "[destination.security]\nprotocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"PLAIN\"\nusername = \"mirror\"\npassword_file = {file:?}"
        );
        let mut daemon = Daemon::start(&config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &[&topic],
            &login,
        ));
        wait_failed(&mut daemon, &topic, 0, &["before Kafka 3.8, ClusterAction"]).await;
        let (_, printed) = check(&daemon.config_file(), &[]).await;
        assert!(printed.contains("--operation ClusterAction"), "{printed}");
        grant(CLUSTER_ACTION).await;
        assert_copied(&daemon, source, destination, &topic).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn logs_with_too_many_keys_to_compare_are_not_reported_as_equal() {
        // The comparison remembers a million keys.
        const KEYS: usize = 1_000_001;
        let (source, destination) = shared_pair().await;
        let topic = unique("many-keys");
        let record = |number: usize| TestRecord::new(&number.to_string(), "");
        let content: Vec<_> = (0..KEYS).map(record).collect();
        source.create_topic(&topic, 1, 1, &CLEANED_AT_ONCE).await;
        destination
            .create_topic(&topic, 1, 1, &[("cleanup.policy", "compact")])
            .await;
        for some in content.chunks(50_000) {
            produce(destination, &topic, 0, some).await;
            produce(
                source,
                &topic,
                0,
                &vec![TestRecord::new("r", ""); some.len()],
            )
            .await;
        }
        cleaned(source, &topic, |batches| {
            batches
                .iter()
                .all(|(base, _, count)| *count == 0 || *base >= KEYS as i64)
        })
        .await;
        // Later records explain each key that the source lacks, except the last.
        for some in content[..KEYS - 1].chunks(50_000) {
            produce(source, &topic, 0, some).await;
        }
        let mut daemon = start(source, destination, &[&topic]);
        wait_failed(&mut daemon, &topic, 0, &["too many keys"]).await;
        assert_eq!(end_of(destination, &topic).await, KEYS as i64);
    }
}
