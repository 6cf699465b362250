//! Tests `truemirror init --from`, which converts MirrorMaker 2 configuration files into a
//! truemirror configuration. The last test goes on to run the mirror and a failover drill.

use std::path::{Path, PathBuf};

use truemirror_config::Config;

use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::offline;
use crate::support::producer::records;
use crate::support::settings::fill_in;
use crate::support::steps::produce;

/// Runs `init --from` with this text as `mm2.properties`. Returns the configuration's path and all
/// that the command printed.
async fn import(directory: &Path, properties: &str) -> (PathBuf, String) {
    let from = directory.join("mm2.properties");
    let file = directory.join("truemirror.toml");
    std::fs::write(&from, properties).unwrap();
    let (code, printed) = offline("init", &file, &["--from", from.to_str().unwrap()]).await;
    assert_eq!(code, Some(0), "{printed}");
    (file, printed)
}

#[tokio::test(flavor = "multi_thread")]
async fn import_reports_unsupported_settings_and_existing_destination_topics() {
    let (source, destination) = shared_pair().await;
    let [equal, shifted, renamed] = ["mm2-equal", "mm2-shifted", "mm2-renamed"].map(unique);
    // MirrorMaker 2 keeps the timestamps.
    let mut written = records(1, 20);
    for record in &mut written {
        record.timestamp = Some(1_700_000_000_000);
    }
    for (topic, copy, copied) in [
        (&equal, equal.clone(), &written[..10]),
        (&shifted, shifted.clone(), &written[1..11]),
        (&renamed, format!("eu.{renamed}"), &written[..10]),
    ] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &written).await;
        destination.create_topic(&copy, 1, 1, &[]).await;
        produce(destination, &copy, 0, copied).await;
    }
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let properties = format!(
        "clusters = eu, us\neu.bootstrap.servers = PLAINTEXT://{from}\nus.bootstrap.servers = {to}\neu->us.enabled = true\n\
         eu->us.topics = {equal}, {shifted}, \\\n  {renamed}\ngroups = {equal}-.*\ntasks.max = 4\n"
    );
    let directory = tempfile::tempdir().unwrap();
    let (file, printed) = import(directory.path(), &properties).await;
    for wanted in [
        "mirror eu-to-us, 3 topics\n",
        "tasks.max: truemirror does not use Kafka Connect\n",
        &format!("  can be reused: {equal}\n"),
        &format!("  {shifted} cannot be reused: "),
        &format!("their names differ from those on eu: eu.{renamed}."),
    ] {
        assert!(printed.contains(wanted), "{wanted}: {printed}");
    }
    assert!(!printed.contains("authorizer"), "{printed}");
    assert!(!printed.contains("\"key-"), "{printed}");
    let config = Config::load(&file, None).unwrap();
    assert_eq!(config.mirrors[0].policy.keep_deleted, None);
    let groups = &config.mirrors[0].groups.filter;
    assert!(groups.matches(&format!("{equal}-1")) && !groups.matches("other"));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_way_mirroring_does_not_copy_back_the_prefixed_topics_of_mirrormaker() {
    let (eu, us) = shared_pair().await;
    let topic = unique("mm2-old-copy");
    let old_copy = format!("eu.{topic}");
    eu.create_topic(&topic, 1, 1, &[]).await;
    us.create_topic(&old_copy, 1, 1, &[]).await;

    let directory = tempfile::tempdir().unwrap();
    let from = directory.path().join("mm2.properties");
    let file = directory.path().join("truemirror.toml");
    let properties = format!(
        "clusters = eu, us\neu.bootstrap.servers = {}\nus.bootstrap.servers = {}\neu->us.enabled = true\ntopics = .*{topic}\n",
        eu.bootstrap(),
        us.bootstrap()
    );
    std::fs::write(&from, properties).unwrap();
    let arguments = ["--from", from.to_str().unwrap(), "--pair", "eu,us"];
    let (code, printed) = offline("init", &file, &arguments).await;
    assert_eq!(code, Some(0), "{printed}");

    let (_, reverse_mirror) = offline("plan", &file, &["--site", "eu"]).await;
    assert!(
        reverse_mirror.contains("on eu, for mirroring from us")
            && !reverse_mirror.contains(&old_copy),
        "{reverse_mirror}"
    );

    // Earlier versions wrote files without this pattern.
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, fill_in(&text, r"'eu\..*'", "'other'")).unwrap();
    let (_, printed) = offline("check", &file, &[]).await;
    assert!(
        printed.contains(&format!("would mirror them back: {old_copy}")),
        "{printed}"
    );
}

/// The configuration that `init` writes for these files, with the shared clusters as eu and us.
async fn written(files: &[&str], arguments: &[&str]) -> String {
    let (eu, us) = shared_pair().await;
    let directory = tempfile::tempdir().unwrap();
    let mut from = Vec::new();
    for (number, text) in files.iter().enumerate() {
        let path = directory.path().join(number.to_string());
        let text = text
            .replace("eu.example.org:9092", &eu.bootstrap())
            .replace("us.example.org:9092", &us.bootstrap());
        std::fs::write(&path, text).unwrap();
        from.push(format!("--from={}", path.display()));
    }

    let file = directory.path().join("truemirror.toml");
    let mut arguments = arguments.to_vec();
    arguments.extend(from.iter().map(String::as_str));
    let (code, printed) = offline("init", &file, &arguments).await;
    assert_eq!(code, Some(0), "{printed}");
    std::fs::read_to_string(file).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn connector_configs_in_any_format_are_merged_into_one_mirror() {
    let orders = include_str!("../../data/imports/connector.json");
    let invoices = include_str!("../../data/imports/standalone.properties");
    let groups = include_str!("../../data/imports/checkpoints.json");

    let text = written(&[orders, invoices, groups], &[]).await;
    let config = Config::parse("written", &text, None).unwrap();
    let [mirror] = &config.mirrors[..] else {
        panic!("{text}")
    };
    assert_eq!(mirror.name, "eu-to-us");
    assert_eq!(mirror.source.name.as_deref(), Some("eu"));
    assert_eq!(config.destination.name.as_deref(), Some("us"));
    let selected = ["orders", "invoices", "other"].map(|name| mirror.topics.filter.matches(name));
    assert_eq!(selected, [true, true, false]);
    assert!(mirror.groups.filter.matches("shipping") && !mirror.groups.filter.matches("other"));

    let padded = fill_in(orders, "\"eu\"", "\" eu \"");
    let padded = fill_in(&padded, "\"orders\"", "[\"invoices\"]");
    let text = written(&[&format!("[{groups}, {orders}, {padded}]")], &[]).await;
    assert_eq!(
        Config::parse("written", &text, None).unwrap().mirrors,
        config.mirrors
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn import_keeps_a_flows_alias_and_start_offset_and_pairs_two_opposite_flows() {
    let file = include_str!("../../data/imports/both-directions.properties").to_owned()
        + "eu->us.source.cluster.alias = lyon\nus->eu.source.cluster.alias = ohio\n\
           eu.consumer.auto.offset.reset = latest\neu->us.topics = .*mm2-two-flows\n";

    let text = written(&[&file], &["--keep-prefix", "--target", "us"]).await;
    assert!(
        text.contains("prefix = \"lyon.\"\nstart = \"latest\"\n"),
        "{text}"
    );

    let text = written(&[&file], &["--pair", "eu,us"]).await;
    let config = Config::parse("written", &text, None).unwrap();
    let mirror = &config.mirrors[0];
    assert!(
        mirror.name == "eu-to-us" && text.contains("[site.eu]"),
        "{text}"
    );
    let selects = |prefix| {
        mirror
            .topics
            .filter
            .matches(&format!("{prefix}mm2-two-flows"))
    };
    assert_eq!(["", "lyon.", "ohio."].map(selects), [true, false, false]);
}

/// For `tests/run full`: the test starts two secured clusters.
mod long {
    use std::time::Duration;

    use tokio::process::Command;
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::security::connections::{cluster, wait_for_tls};
    use crate::support::HANG;
    use crate::support::daemon::Daemon;
    use crate::support::operate::check;
    use crate::support::security::{PASSWORD, TestCa, add_scram_user, with_sasl, with_tls};
    use crate::support::shell::{admin_file, paste};
    use crate::support::status::check_time_limit;
    use crate::support::steps::arrives;

    /// Runs keytool on a JKS store in `directory`.
    async fn keytool(directory: &Path, store: &str, arguments: &str) {
        let mut command = Command::new("keytool");
        command.current_dir(directory).args(arguments.split(' '));
        command.args([
            "-keystore",
            store,
            "-storetype",
            "JKS",
            "-storepass",
            PASSWORD,
        ]);
        let output = timeout(HANG, command.output()).await.unwrap().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_mirror_imported_from_mm2_properties_and_jks_stores_passes_a_failover_drill() {
        let test_ca = TestCa::new("first-day");
        let directory = test_ca.directory();
        let path = |name: &str| directory.join(name).display().to_string();
        let own_key =
            format!("-genkeypair -keyalg EC -alias mm2 -dname CN=mm2 -keypass {PASSWORD}");
        keytool(directory, "key.jks", &own_key).await;
        keytool(
            directory,
            "key.jks",
            "-exportcert -rfc -alias mm2 -file mm2.pem",
        )
        .await;
        keytool(directory, "trust.jks", "-importcert -noprompt -file ca.pem").await;

        let side = async |name: &str| {
            let cluster = cluster(name, "SASL_SSL", |options| {
                let broker = test_ca.issue("broker", &["127.0.0.1", "localhost"]);
                let users = format!(
                    "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"{PASSWORD}\" user_mirror=\"{PASSWORD}\";"
                );
                with_sasl(with_tls(options, &broker))
                    .with("listener.name.client.plain.sasl.jaas.config", &users)
                    .with("listener.name.client.ssl.client.auth", "required")
                    .with("listener.name.client.ssl.truststore.type", "PEM")
                    .with("listener.name.client.ssl.truststore.location", &path("mm2.pem"))
                    .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                    .with("super.users", "User:ANONYMOUS;User:admin")
            })
            .await;
            wait_for_tls(&cluster).await;
            cluster
        };
        let (source, destination) =
            tokio::join!(side("first-day-source"), side("first-day-destination"));
        add_scram_user(&source, "mirror", PASSWORD).await;
        source.create_topic("orders", 1, 1, &[]).await;
        produce(&source, "orders", 0, &records(1, 10)).await;

        let tls = format!(
            "security.protocol = SASL_SSL\nssl.truststore.location = {}\nssl.truststore.password = {PASSWORD}\n\
             ssl.keystore.location = {}\nssl.keystore.password = {PASSWORD}\n",
            path("trust.jks"),
            path("key.jks")
        );
        let login = |prefix: &str, mechanism: &str, module: &str, user: &str| {
            format!(
                "{prefix}sasl.mechanism = {mechanism}\n{prefix}sasl.jaas.config = org.apache.kafka.common.security.{module} required \\\n  \
                 username=\"{user}\" \\\n  password=\"{PASSWORD}\";\n"
            )
        };
        let properties = format!(
            "clusters = eu, us\neu.bootstrap.servers = {}\nus.bootstrap.servers = {}\n{tls}{}{}\
             eu->us.enabled = true\neu->us.topics = orders, payments-.*\nreplication.factor = 1\n",
            source.bootstrap(),
            destination.bootstrap(),
            login("eu.", "SCRAM-SHA-512", "scram.ScramLoginModule", "mirror"),
            login("us.", "PLAIN", "plain.PlainLoginModule", "mirror"),
        );
        let admin = tls + &login("", "PLAIN", "plain.PlainLoginModule", "admin");

        let begin = Instant::now();
        let (file, printed) = import(directory, &properties).await;
        assert!(
            printed.contains("User:mirror is not allowed to describe"),
            "{printed}"
        );
        let grant = "--grants --for switch --side eu --admin-config eu-admin.properties | sh -e\n";
        assert!(printed.contains(grant), "{printed}");
        let written = std::fs::read_to_string(&file).unwrap();
        assert!(
            !written.contains(PASSWORD) && !printed.contains(PASSWORD),
            "{written}{printed}"
        );

        let (code, script) = check(&file, &["--grants", "--for", "drill"]).await;
        assert_eq!(code, Some(0), "{script}");
        let files = [&source, &destination].map(|cluster| (admin_file(cluster), admin.clone()));
        paste(&script, &source, &files).await;

        // Other tests share the ports of this machine.
        let ports = "\n[listener]\nbind = \"127.0.0.1:0\"\n\n[http]\nbind = \"127.0.0.1:0\"\n";
        let mut daemon = Daemon::start(&(written + ports));
        arrives(&source, &destination, &["orders"]).await;
        check_time_limit(
            Duration::from_secs(60),
            "init, grants, run",
            begin.elapsed(),
        );

        let (code, printed) = offline("drill", &file, &[]).await;
        assert_eq!(code, Some(0), "{printed}");
        assert_eq!(daemon.terminate().await.code(), Some(0));
        assert!(daemon.log_lines_with(&[PASSWORD]).is_empty());
    }
}
