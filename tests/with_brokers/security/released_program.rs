//! Tests a program that embeds truemirror through its released Rust API. Settings that the public
//! `Config` has no field for (a topic prefix, Kerberos, a start time) must survive when the program
//! loads the configuration, changes it and runs the daemon.

mod long {
    use std::path::Path;

    use crate::security::kerberos::{kerberos_cluster, start_kdc};
    use crate::support::checker::read_all;
    use crate::support::daemon::config;
    use crate::support::ends::look;
    use crate::support::producer::records;
    use crate::support::settings::Settings;
    use crate::support::steps::produce;
    use crate::support::{poll_until, process};

    /// With this variable the test is the program. The daemon takes over the signals of its
    /// process, so it cannot share one with other tests.
    const PROGRAM_FILE: &str = "RELEASED_PROGRAM_FILE";

    /// Loads the file, removes it, changes a field, and runs the daemon.
    async fn program(file: &Path) {
        let mut config = truemirror::config::Config::load(file).unwrap();
        std::fs::remove_file(file).unwrap();
        config.mirrors[0].name = "renamed".to_owned();
        truemirror::app::run(config, file).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_prefix_kerberos_and_a_late_start_are_kept() {
        if let Some(file) = std::env::var_os(PROGRAM_FILE) {
            return program(Path::new(&file)).await;
        }

        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let port = process::free_port();
        let mut kdc = start_kdc(directory, port);
        let (source, destination) = tokio::join!(
            kerberos_cluster("released-source", directory),
            kerberos_cluster("released-destination", directory)
        );
        source.create_topic("orders", 1, 1, &[]).await;
        let mut written = records(1, 20);
        for (second, record) in (0..).zip(&mut written) {
            record.timestamp = Some(1_700_000_000_000 + second * 1_000);
        }
        produce(&source, "orders", 0, &written).await;

        let login = format!(
            "protocol = 'SASL_PLAINTEXT'\nsasl_mechanism = 'GSSAPI'\n\
             kerberos_principal = 'mirror/host'\nkerberos_keytab_file = {:?}\n\
             kerberos_kdcs = ['127.0.0.1:{port}']\n",
            directory.join("mirror")
        );
        let tables = format!("[mirror.source.security]\n{login}[destination.security]\n{login}");
        let text = config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &["orders"],
            &tables,
        );
        // The time is that of the record at offset 12.
        let text = text
            .set("mirror.topics.start", "2023-11-14T22:13:32Z")
            .set("mirror.topics.prefix", "eu.");
        let file = directory.join("truemirror.toml");
        std::fs::write(&file, text).unwrap();

        let (_, module) = module_path!().split_once("::").unwrap();
        let arguments = [
            format!("{PROGRAM_FILE}={}", file.display()),
            std::env::current_exe().unwrap().display().to_string(),
            "--exact".to_owned(),
            format!("{module}::a_prefix_kerberos_and_a_late_start_are_kept"),
        ];
        let log = directory.join("program.log");
        let mut program = process::spawn_logged("env", &arguments, &log);

        let copies = destination.direct_bootstrap();
        poll_until("the copy ends where its original ends", async || {
            let ends = look(&copies, "eu.orders", "read_committed").await;
            let logged = std::fs::read_to_string(&log).unwrap();
            match &ends {
                Ok(ends) if ends[&0].1 == 20 => Ok(()),
                _ => Err(format!("{ends:?}\n{logged}")),
            }
        })
        .await;

        let mut expected = read_all(&source.direct_bootstrap(), "orders", "read_committed").await;
        expected.retain(|line| {
            (12..20).any(|offset| line.starts_with(&format!("0: offset {offset},")))
        });
        assert_eq!(expected.len(), 8);

        let copied = read_all(&copies, "eu.orders", "read_committed").await;
        assert_eq!(copied, expected);

        process::kill_and_reap(&mut program);
        process::kill_and_reap(&mut kdc);
    }
}
