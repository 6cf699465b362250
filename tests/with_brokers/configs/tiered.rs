//! Tests mirroring of topics with tiered storage, where both clusters upload segments to remote
//! storage.

mod long {
    use crate::eventually;
    use crate::failback::pairs::{RECREATE, start_pair, wait_standing_by};
    use crate::failback::rescue::rescue_topics;
    use crate::support::checker::read_all;
    use crate::support::daemon::{Daemon, config};
    use crate::support::ends::ends;
    use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
    use crate::support::operate::{check, done, offline, operate};
    use crate::support::poll_until;
    use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
    use crate::support::settings::Settings;
    use crate::support::steps::{
        arrives, end, end_of, produce, reconfigure, restart, trim, wait_in,
    };
    use crate::support::tiered::{tiered_broker, wait_uploaded};

    const TIERED: [(&str, &str); 3] = [
        ("remote.storage.enable", "true"),
        ("segment.bytes", "1048576"),
        ("local.retention.bytes", "1"),
    ];

    fn with_tiering(file: &str) -> String {
        file.set_list("mirror.topics.config_exclude", &["min.insync.replicas"])
    }

    /// Writes 8 MB in transactions, of which every fourth is aborted.
    async fn write_with_holes(cluster: &KafkaCluster, topic: &str) {
        let options = ProducerOptions::default()
            .batches_of(10)
            .transactional(&unique("tiered"));
        let producer = Producer::new(&cluster.direct_bootstrap(), &options).await;
        let record = TestRecord::new(&unique("key"), &"x".repeat(10_000));
        for round in 0..16 {
            producer.begin().await;
            producer.produce(topic, 0, &vec![record.clone(); 50]).await;
            match round % 4 {
                1 => producer.abort().await,
                _ => producer.commit().await,
            }
        }
        wait_uploaded(cluster, topic).await;
    }

    async fn assert_tiered_copy(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) {
        // A former source keeps its aborted records, so only committed ones are compared.
        let read = async |cluster: &KafkaCluster| {
            read_all(&cluster.bootstrap(), topic, "read_committed").await
        };
        eventually!(
            "the copy has all offsets",
            [end = end_of(destination, topic).await],
            end == end_of(source, topic).await
        );

        wait_uploaded(destination, topic).await;
        assert_eq!(read(source).await, read(destination).await);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_tiered_topic_stays_mirrored_through_record_deletion_a_switch_and_a_failback() {
        let remote = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (a, b) = &tokio::join!(
            KafkaCluster::start(tiered_broker("tiered-a", remote[0].path())),
            KafkaCluster::start(tiered_broker("tiered-b", remote[1].path()))
        );
        let topic = &unique("tiered");
        a.create_topic(topic, 1, 1, &TIERED).await;
        write_with_holes(a, topic).await;
        trim(a, topic, 20).await;

        let written = remote[0].path().join("init.toml");
        let clusters = [
            "--source",
            &a.bootstrap(),
            "--destination",
            &b.bootstrap(),
            "--topics",
            topic,
        ];
        offline("init", &written, &clusters).await;
        let (_, checked) = check(&written, &[]).await;
        assert!(
            checked.contains("these mirrored topics are tiered"),
            "{checked}"
        );

        let (mut forth, mut back) = start_pair(a, b, &[topic], RECREATE).await;
        arrives(a, b, &[topic]).await;
        let (_, checked) = check(&forth.config_file(), &[]).await;
        assert!(checked.contains("config_exclude = ["), "{checked}");
        for daemon in [&mut forth, &mut back] {
            reconfigure(daemon, with_tiering);
            restart(daemon).await;
        }
        assert_tiered_copy(a, b, topic).await;

        write_with_holes(a, topic).await;
        trim(a, topic, 330).await;
        poll_until("the log start follows into a remote segment", async || {
            let (start, _) = ends(&b.bootstrap(), topic, "read_committed").await[&0];
            (start == 330)
                .then_some(())
                .ok_or_else(|| start.to_string())
        })
        .await;
        assert_tiered_copy(a, b, topic).await;

        wait_standing_by(&mut back).await;
        done(
            &mut forth,
            &["switch", "--mirror", "test", "--all", "--yes"],
        )
        .await;
        write_with_holes(b, topic).await;
        assert_tiered_copy(b, a, topic).await;

        end(&mut forth).await;
        done(&mut back, &["pause", "--mirror", "test-back", "--all"]).await;
        wait_in(&mut back, topic, 0, "PAUSED").await;
        write_with_holes(b, topic).await;
        let failover = ["failover", "--mirror", "test-back", "--all", "--yes"];
        let output = operate(&mut back, &failover).await;
        assert_eq!(output.status.code(), Some(5), "{output:?}");
        produce(a, topic, 0, &records(1, 10)).await;
        forth.start_again();
        wait_in(&mut forth, topic, 0, "MIRRORING").await;
        assert_tiered_copy(a, b, topic).await;
        assert_eq!(end_of(b, &rescue_topics(b, topic).await[0]).await, 600);

        Box::pin(assert_local_copy_without_tiered_storage(a)).await;
    }

    async fn assert_local_copy_without_tiered_storage(source: &KafkaCluster) {
        let (_, destination) = shared_pair().await;
        let topic = &unique("untiered");
        source.create_topic(topic, 1, 1, &TIERED).await;
        produce(source, topic, 0, &records(1, 10)).await;

        let file = config(&source.bootstrap(), &destination.bootstrap(), &[topic], "");
        let _daemon = Daemon::start(&with_tiering(&file));
        arrives(source, destination, &[topic]).await;

        let configs = destination
            .describe_config(&ConfigOf::Topic(topic.clone()))
            .await;
        assert_eq!(configs["local.retention.bytes"], "-2");
    }
}
