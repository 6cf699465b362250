//! Logins with Kerberos, against the KDC of MIT on loopback.

use std::path::Path;
use std::process::Child;

use crate::security::connections::cluster;
use crate::support::kafka::KafkaCluster;
use crate::support::namespace::shell;
use crate::support::process;

/// A realm whose tickets last 8 s, with the keytabs `kafka`, `mirror` and `old`.
pub(super) fn start_kdc(directory: &Path, port: u16) -> Child {
    let at = directory.display();
    let settings = format!(
        "[libdefaults]\ndefault_realm = TEST\n[realms]\nTEST = {{\nkdc = 127.0.0.1:{port}\nkdc_listen = 127.0.0.1:{port}\n\
         kdc_tcp_listen = 127.0.0.1:{port}\ndatabase_name = {at}/db\nkey_stash_file = {at}/stash\nmax_life = 8s\n}}\n"
    );
    std::fs::write(directory.join("krb5.conf"), settings).unwrap();
    let environment = format!(
        "cd {at}; export KRB5_CONFIG=$PWD/krb5.conf KRB5_KDC_PROFILE=$PWD/krb5.conf PATH=$PATH:/usr/sbin"
    );
    shell(&format!(
        "{environment}; kdb5_util create -s -P master
        kadmin.local addprinc -randkey kafka/127.0.0.1; kadmin.local ktadd -k kafka kafka/127.0.0.1
        kadmin.local addprinc -randkey +requires_preauth mirror/host
        kadmin.local ktadd -k old mirror/host; kadmin.local ktadd -k mirror mirror/host"
    ));
    process::spawn_logged(
        "sh",
        &["-c".to_owned(), format!("{environment}; exec krb5kdc -n")],
        &directory.join("log"),
    )
}

fn login_module(keytab: &Path, principal: &str) -> String {
    format!(
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
         keyTab={keytab:?} principal={principal:?}"
    )
}

/// A cluster whose clients log in at the KDC that `start_kdc` has started in `directory`.
pub(super) async fn kerberos_cluster(name: &str, directory: &Path) -> KafkaCluster {
    let settings = directory.join("krb5.conf");
    let module = login_module(&directory.join("kafka"), "kafka/127.0.0.1@TEST");

    cluster(name, "SASL_PLAINTEXT", |mut options| {
        options
            .java_options
            .push(format!("-Djava.security.krb5.conf={}", settings.display()));
        options
            .with("listener.name.client.sasl.enabled.mechanisms", "GSSAPI")
            .with(
                "listener.name.client.gssapi.sasl.jaas.config",
                &format!("{module} isInitiator=false;"),
            )
            .with("sasl.kerberos.service.name", "kafka")
            .with("sasl.kerberos.principal.to.local.rules", "RULE:[2:$1]")
            .with("connections.max.reauth.ms", "10000")
    })
    .await
}

mod long {
    use std::path::Path;

    use super::{kerberos_cluster, login_module, start_kdc};
    use crate::support::daemon::{Daemon, config};
    use crate::support::operate::check;
    use crate::support::producer::records;
    use crate::support::steps::{arrives, produce};
    use crate::support::{poll_until, process};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_mirror_outlives_three_tickets_and_faults_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let port = process::free_port();
        let mut kdc = start_kdc(directory.path(), port);
        let path = |name: &str| directory.path().join(name).display().to_string();
        let side = |name| kerberos_cluster(name, directory.path());
        let (source, destination) =
            tokio::join!(side("kerberos-source"), side("kerberos-destination"));
        source.create_topic("orders", 1, 1, &[]).await;
        std::fs::write(
            path("client"),
            format!(
                "security.protocol=SASL_PLAINTEXT\nsasl.jaas.config={};",
                login_module(&directory.path().join("mirror"), "mirror/host@TEST")
            ),
        )
        .unwrap();
        let client = path("client");
        let keytab = path("mirror");
        let tables = format!(
            "[mirror.source.security]\nproperties_file = {client:?}\n[destination.security]\nprotocol = 'SASL_PLAINTEXT'\n\
         sasl_mechanism = 'GSSAPI'\nkerberos_principal = 'mirror/host'\nkerberos_keytab_file = {keytab:?}\n\
         kerberos_service_name = 'kafka'\nkerberos_kdcs = ['127.0.0.1:{port}']\n"
        );
        let file = config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &["orders"],
            &tables,
        );
        // Only the daemon gets the krb5.conf of this realm.
        let alone = file.replace("properties_file", "# ");
        for (from, to, wanted) in [
            ("", "", "1 of 1 reachable"),
            ("/mirror\"", "/old\"", "another key than the keytab"),
            ("/host'", "/host@OTHER'", "no key of this name and realm"),
            ("'kafka'", "'other'", "does not know other/127.0.0.1@TEST"),
        ] {
            std::fs::write(path("checked"), alone.replace(from, to)).unwrap();
            let (_, printed) = check(Path::new(&path("checked")), &["--json"]).await;
            assert!(printed.contains(wanted), "{wanted}: {printed}");
        }
        let daemon = Daemon::start_with(
            &file,
            &[
                ("KRB5_CONFIG", &path("krb5.conf")),
                ("RUST_LOG", "info,truemirror::kafka=debug"),
            ],
        );
        // Each side gets a ticket at most every 4 s.
        poll_until("three tickets have ended", async || {
            produce(&source, "orders", 0, &records(1, 5)).await;
            arrives(&source, &destination, &["orders"]).await;
            let count = daemon.log_lines_with(&["got a Kerberos ticket"]).len();
            (count >= 16).then_some(()).ok_or_else(|| count.to_string())
        })
        .await;
        assert_eq!(daemon.log_lines_with(&["GSSAPI login"]), [""; 0]);
        process::kill_and_reap(&mut kdc);
    }
}
