//! Imports the sample MirrorMaker 2 and client configurations in `tests/data/imports` with
//! `truemirror init`, and checks what `init` and `check` print for each. The active-active sample
//! is then run in both directions while the processes are killed in turn.

mod long {
    use std::path::{Path, PathBuf};

    use kafka_protocol::messages::MetadataRequest;

    use crate::eventually;
    use crate::security::connections::cluster;
    use crate::support::checker::read_all;
    use crate::support::daemon::Daemon;
    use crate::support::ends::look;
    use crate::support::kafka::{ClusterOptions, KafkaCluster};
    use crate::support::operate::offline;
    use crate::support::poll_until;
    use crate::support::producer::records;
    use crate::support::security::{add_scram_user, secret_file, with_sasl};
    use crate::support::settings::Settings;
    use crate::support::steps::produce;

    /// A copy of the file with the addresses of these clusters. `eu` also stands for `ap`.
    fn placed(name: &str, [eu, us]: [&KafkaCluster; 2]) -> PathBuf {
        let mut text = std::fs::read_to_string(
            Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("tests/data/imports")
                .join(name),
        )
        .unwrap();
        for (alias, cluster) in [("eu", eu), ("ap", eu), ("us", us)] {
            text = text.replace(
                &format!("{alias}.example.org:9092"),
                &cluster.direct_bootstrap(),
            );
        }
        let place = eu.directory().join(name);
        std::fs::write(
            &place,
            text.replace("eu.example.org:9095", &eu.bootstrap())
                .replace("https://login.example.org", "http://127.0.0.1:0"),
        )
        .unwrap();
        place
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn sample_files_import_as_expected_and_active_active_mirroring_survives_kills() {
        let (eu, us) = tokio::join!(
            cluster("imports-eu", "SASL_PLAINTEXT", with_sasl),
            KafkaCluster::start(ClusterOptions::new("imports-us"))
        );
        for topic in ["orders", "payments", "app-internal"] {
            eu.create_topic(topic, 1, 1, &[]).await;
        }
        add_scram_user(&eu, "dummy", "dummy-secret").await;
        let source = format!("--source {}", eu.bootstrap());
        let password = secret_file(eu.directory(), "dummy-secret");
        let login = format!(
            "{source} --source-security username=dummy --source-security password_file={}",
            password.display()
        );
        let cases: [(&str, &str, &[&str]); 13] = [
            (
                "two-sources.properties",
                "",
                &[
                    "ap-to-us and eu-to-us both select orders",
                    "FAIL  topics (eu-to-us): orders: ap-to-us already mirrors this topic",
                ],
            ),
            ("two-sources.properties", "--keep-prefix", &[" 0 FAIL"]),
            (
                "old-exclude-key.properties",
                "",
                &["MirrorMaker 4 ignores it", "will not: app-internal\n"],
            ),
            (
                "comment-after-exclude.properties",
                "",
                &["must stay in eu\" cannot match any topic"],
            ),
            (
                "connector.json",
                "",
                &["mirror eu-to-us, 1 topic\n", " 0 FAIL"],
            ),
            (
                "strimzi.yaml",
                "",
                &["mirror eu-to-us, 1 topic\n", " 0 FAIL"],
            ),
            (
                "quoted-aliases.properties",
                "",
                &["line 4 has eu->us.enabled", "\"eu and us\""],
            ),
            (
                "stray-line.properties",
                "",
                &["line 5 is not a Kafka setting"],
            ),
            ("three-replicas.properties", "", &[" 1 FAIL"]),
            ("client-jaas-file.properties", &login, &[" 0 FAIL"]),
            (
                "client-refresh-token.properties",
                &source,
                &["oauth.refresh.token): is not supported; use oauth_token_command"],
            ),
            ("client-with-address.properties", "", &[" 0 FAIL"]),
            (
                "client-jaas-file.properties",
                &source,
                &["does not read separate JAAS files"],
            ),
        ];
        for (number, (name, more, wanted)) in cases.into_iter().enumerate() {
            let from = placed(name, [&eu, &us]).display().to_string();
            let file = eu.directory().join(format!("{number}.toml"));
            let arguments = match name.starts_with("client") {
                true => format!(
                    "--source-security properties_file={from} --destination {} {more}",
                    us.bootstrap()
                ),
                false => format!("--from {from} {more}"),
            };
            let printed = offline("init", &file, &Vec::from_iter(arguments.split_whitespace()))
                .await
                .1
                + &offline("check", &file, &[]).await.1;
            assert!(
                wanted.iter().all(|words| printed.contains(words)),
                "{name}: {printed}"
            );
        }
        Box::pin(write_at_both([&eu, &us])).await;
    }

    async fn write_at_both([eu, us]: [&KafkaCluster; 2]) {
        let from = placed("both-directions.properties", [eu, us]);
        let mut daemons = Vec::new();
        us.create_topic("orders", 1, 1, &[]).await;
        for target in ["eu", "us"] {
            let file = eu.directory().join(target);
            let (code, printed) = offline(
                "init",
                &file,
                &[
                    "--from",
                    from.to_str().unwrap(),
                    "--target",
                    target,
                    "--keep-prefix",
                    "--topics",
                    ".*orders",
                ],
            )
            .await;
            assert_eq!(code, Some(0), "{printed}");
            // The state topics alone must prevent the loop.
            let text = std::fs::read_to_string(file)
                .unwrap()
                .unset("mirror.topics.exclude");
            daemons.push(Daemon::start(&format!(
                "listener.bind = '127.0.0.1:0'\nhttp.bind = '127.0.0.1:0'\n{text}"
            )));
        }
        let directions = [(eu, us, "eu.orders"), (us, eu, "us.orders")];
        for round in 0..10 {
            for cluster in [eu, us] {
                produce(cluster, "orders", 0, &records(round as u64, 500)).await;
            }
            daemons[round % 2].kill();
            daemons[round % 2].start_again();
            for (source, destination, copy) in directions {
                eventually!(
                    "the copy is complete",
                    [ends = [
                        look(&source.direct_bootstrap(), "orders", "read_committed").await?,
                        look(&destination.direct_bootstrap(), copy, "read_committed").await?,
                    ]],
                    ends[0] == ends[1]
                );
            }
        }
        for (source, destination, copy) in directions {
            assert_eq!(
                read_all(&source.direct_bootstrap(), "orders", "read_committed").await,
                read_all(&destination.direct_bootstrap(), copy, "read_committed").await
            );
            let topics = destination
                .admin(12, &MetadataRequest::default().with_topics(None))
                .await
                .topics;
            assert_eq!(
                topics
                    .iter()
                    .filter(|one| one.name.as_ref().unwrap().ends_with("orders"))
                    .count(),
                2
            );
        }
        // Without a process, `status` gives each cluster only seconds to return its state topic.
        poll_until("status has nothing to do", async || {
            let (code, printed) = offline("status", &daemons[0].config_file(), &[]).await;
            (code == Some(0)).then_some(()).ok_or(printed)
        })
        .await;
        for command in ["check", "verify", "drill"] {
            let (code, printed) = offline(command, &daemons[0].config_file(), &[]).await;
            assert_eq!(code, Some(0), "{printed}");
        }
    }
}
