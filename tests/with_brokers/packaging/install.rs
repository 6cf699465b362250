//! Installs the Debian package, the tarball and the result of `cargo install` on a fresh system,
//! which `tests/deploy/install` creates, and mirrors a topic with each. The binary of the current
//! build is not used.

/// For `tests/run full`: a release build, and a download of Debian.
mod long {
    use tokio::process::Command;

    use crate::support::daemon::config;
    use crate::support::kafka::{shared_pair, unique};
    use crate::support::operate::text;
    use crate::support::producer::records;
    use crate::support::steps::{arrives, produce};

    #[tokio::test]
    async fn all_packages_mirror_on_a_new_system() {
        let (source, destination) = shared_pair().await;
        let directory = tempfile::tempdir().unwrap();
        let address = source.bootstrap();
        let by_name = format!("kafka.test:{}", address.rsplit_once(':').unwrap().1);
        let cases = ["tarball", "debian", "cargo"].map(|kind| (kind, unique(kind)));
        for (kind, topic) in &cases {
            source.create_topic(topic, 1, 1, &[]).await;
            produce(source, topic, 0, &records(1, 100)).await;
            let config = config(&by_name, &destination.bootstrap(), &[topic], "");
            std::fs::write(directory.path().join(format!("{kind}.toml")), config).unwrap();
        }
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/deploy/install");
        // At its deadline, timeout ends the children of the script too.
        let mut install = Command::new("timeout");
        install.args(["1h", script]).arg(directory.path());
        let output = install.output().await.unwrap();
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(output.status.success(), "{printed}");
        for (_, topic) in &cases {
            arrives(source, destination, &[topic]).await;
        }
    }
}
