//! Tests Kerberos authentication (SASL/GSSAPI) against an MIT KDC on the loopback interface.

use std::path::Path;
use std::process::Child;

use crate::security::connections::cluster;
use crate::support::kafka::KafkaCluster;
use crate::support::namespace::shell;
use crate::support::process;

const NEW_DATABASE: &str = "kdb5_util create -s -P master";

/// The commands after which MIT's tools work on the realm in `directory`.
fn enter_realm(directory: &Path) -> String {
    format!(
        "cd {}; export KRB5_CONFIG=$PWD/krb5.conf KRB5_KDC_PROFILE=$PWD/krb5.conf PATH=$PATH:/usr/sbin",
        directory.display()
    )
}

/// A KDC whose tickets last 8 s. `setup` makes its database. It refers the host `127.1` to TEST:
/// MIT takes this spelling of loopback for a name with a domain.
fn start_realm(realm: &str, directory: &Path, port: u16, setup: &str) -> Child {
    let at = directory.display();
    let settings = format!(
        "[libdefaults]\ndefault_realm = {realm}\n[realms]\n{realm} = {{\nkdc = 127.0.0.1:{port}\nkdc_listen = 127.0.0.1:{port}\n\
         kdc_tcp_listen = 127.0.0.1:{port}\ndatabase_name = {at}/db\nkey_stash_file = {at}/stash\nmax_life = 8s\n}}\n\
         [domain_realm]\n127.1 = TEST\n[logging]\nkdc = FILE:{at}/log\n"
    );
    std::fs::create_dir_all(directory).unwrap();
    std::fs::write(directory.join("krb5.conf"), settings).unwrap();

    let environment = enter_realm(directory);
    shell(&format!("{environment}; {setup}"));
    process::spawn_logged(
        "sh",
        &["-c".to_owned(), format!("{environment}; exec krb5kdc -n")],
        &directory.join("log"),
    )
}

/// The realm TEST, with the keytabs `kafka`, `mirror` and `old`.
pub(super) fn start_kdc(directory: &Path, port: u16) -> Child {
    let setup = format!(
        "{NEW_DATABASE}
        kadmin.local addprinc -randkey +requires_preauth kafka/127.0.0.1
        kadmin.local ktadd -k kafka -e aes256-sha1,aes128-sha1,aes256-sha2,aes128-sha2 kafka/127.0.0.1
        kadmin.local addprinc -randkey +requires_preauth mirror/host
        kadmin.local ktadd -k old mirror/host; kadmin.local ktadd -k mirror mirror/host"
    );
    start_realm("TEST", directory, port, &setup)
}

fn login_module(keytab: &Path, principal: &str) -> String {
    format!(
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
         keyTab={keytab:?} principal={principal:?}"
    )
}

/// Starts a cluster whose clients authenticate with the KDC that `start_kdc` has started in
/// `directory`.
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

    use truemirror_config::{KerberosLogin, Keytab, Sasl, Security};
    use truemirror_domain::side::Side;
    use truemirror_kafka::cluster::{Cluster, ClusterOptions, Topics};
    use truemirror_kafka::network::dial::Secured;

    use super::{
        NEW_DATABASE, enter_realm, kerberos_cluster, login_module, start_kdc, start_realm,
    };
    use crate::eventually;
    use crate::support::daemon::{Daemon, config};
    use crate::support::fake_broker::FakeBroker;
    use crate::support::namespace::shell;
    use crate::support::operate::{check, text};
    use crate::support::producer::records;
    use crate::support::settings::Settings;
    use crate::support::steps::{arrives, produce};
    use crate::support::{HANG, poll_until, process};

    const LOGGED_IN: &str = "1 of 1 reachable";

    /// Accounts of TEST, each with a keytab of its name. `fewer` and `other` have only a key of
    /// AES-128 at the KDC. `lax` needs no pre-authentication.
    const ACCOUNTS: &str = "
        for type in aes256-sha2 aes128-sha2 camellia128-cts; do
            kadmin.local addprinc -randkey +requires_preauth $type/host
            kadmin.local ktadd -k $type -e $type $type/host
        done
        for name in fewer other; do kadmin.local addprinc -pw pw -e aes256-sha1 +requires_preauth $name/host; done
        kadmin.local addprinc -pw pw -e aes256-sha1 lax/host
        for name in fewer other lax; do
            kadmin.local ktadd -norandkey -k $name $name/host
            kadmin.local cpw -pw pw -e aes128-sha1 $name/host
            kadmin.local modprinc -kvno 1 $name/host
        done
        for name in fewer lax; do kadmin.local ktadd -norandkey -k $name $name/host; done
        kadmin.local addprinc -randkey kafka/127.1
        kadmin.local addprinc -pw trust krbtgt/TEST@NEAR.TEST";

    /// A client with a properties file, and with the keytab `account` of `account/host`.
    #[derive(Clone, Copy, Debug)]
    struct Client<'c> {
        directory: &'c Path,
        broker: &'c str,
        account: &'c str,
        krb5_conf: &'c str,
        beside_properties: &'c str,
    }

    impl Client<'_> {
        async fn assert_check_says(self, wanted: &str) {
            let write = |name: &str, text: &str| {
                let path = self.directory.join(name);
                std::fs::write(&path, text).unwrap();
                path
            };
            let keytab = format!("FILE:{}/{}", self.directory.display(), self.account);
            let module = login_module(Path::new(&keytab), &format!("{}/host", self.account));
            let properties =
                format!("security.protocol=SASL_PLAINTEXT\nsasl.jaas.config={module};");
            let properties = write("client.properties", &properties);
            let table = format!(
                "[destination.security]\nproperties_file = {properties:?}\n{}",
                self.beside_properties
            );
            let absent_source = format!("127.0.0.1:{}", process::free_port());
            let file = config(&absent_source, self.broker, &["orders"], &table);

            let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_truemirror"));
            command
                .args(["check", "--json", "--config"])
                .arg(write("client.toml", &file))
                .env("KRB5_CONFIG", write("client.conf", self.krb5_conf));
            let output = tokio::time::timeout(HANG, command.output()).await;
            let output = output.unwrap().unwrap();

            let printed = text(&[output.stdout, output.stderr].concat());
            assert!(printed.contains(wanted), "{self:?}: {wanted}: {printed}");
        }
    }

    fn count_logged(directory: &Path, words: &[&str]) -> usize {
        let log = std::fs::read_to_string(directory.join("log")).unwrap();
        let has_words = |line: &&str| words.iter().all(|word| line.contains(word));
        log.lines().filter(has_words).count()
    }

    async fn until_logged(directory: &Path, words: &[&str], times: usize) {
        eventually!(
            &format!("the KDC logs {words:?}"),
            [count = count_logged(directory, words)],
            count >= times
        );
    }

    async fn until_serving(directory: &Path) {
        until_logged(directory, &["commencing operation"], 1).await;
    }

    fn realm_entry(realm: &str, port: u16) -> String {
        format!("[realms]\n{realm} =\n{{\nkdc = \"127.0.0.1:{port}\"\n}}\n")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn kerberos_files_of_other_clients_work_or_check_reports_the_cause() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let port = process::free_port();
        let mut kdc = start_kdc(directory, port);
        shell(&format!("{}{ACCOUNTS}", enter_realm(directory)));
        let cluster = kerberos_cluster("kerberos-files", directory).await;

        let client = Client {
            directory,
            broker: &cluster.bootstrap(),
            account: "mirror",
            krb5_conf: &realm_entry("TEST", port),
            beside_properties: "",
        };
        try_key_types(client).await;
        try_kdc_locations(client, port).await;
        try_other_realms(client).await;
        try_an_outdated_replica(client, port).await;
        process::kill_and_reap(&mut kdc);
    }

    async fn try_key_types(client: Client<'_>) {
        for (account, wanted) in [
            ("fewer", LOGGED_IN),
            ("lax", LOGGED_IN),
            ("aes256-sha2", LOGGED_IN),
            ("aes128-sha2", LOGGED_IN),
            ("other", "wants a key of the type aes128-cts-hmac-sha1-96"),
            ("camellia128-cts", "needs a key of an AES type"),
        ] {
            let client = Client { account, ..client };
            client.assert_check_says(wanted).await;
        }
        assert_eq!(count_logged(client.directory, &["PREAUTH_FAILED"]), 0);
    }

    async fn try_kdc_locations(client: Client<'_>, port: u16) {
        let included = client.directory.join("conf.d");
        std::fs::create_dir(&included).unwrap();
        std::fs::write(included.join("test"), client.krb5_conf).unwrap();

        let includes = format!("includedir {}", included.display());
        let lacks = format!("{includes}/gone");
        let proxy = format!("[realms]\nTEST = {{\nkdc = https://127.0.0.1:{port}/\n}}");
        let kdcs = format!("kerberos_kdcs = ['127.0.0.1:{port}']");
        for (krb5_conf, beside_properties, wanted) in [
            (includes.as_str(), "", LOGGED_IN),
            (lacks.as_str(), "", "conf.d/gone cannot be read"),
            (lacks.as_str(), kdcs.as_str(), LOGGED_IN),
            (proxy.as_str(), "", "does not support KDC proxies"),
            ("", "", "does not ask DNS"),
        ] {
            let client = Client {
                krb5_conf,
                beside_properties,
                ..client
            };
            client.assert_check_says(wanted).await;
        }
    }

    /// TEST trusts NEAR.TEST, which trusts FAR.NEAR.TEST. Nobody trusts ALONE.
    async fn try_other_realms(client: Client<'_>) {
        let far_trust = "krbtgt/NEAR.TEST@FAR.NEAR.TEST";
        let near_trusts = format!("krbtgt/TEST {far_trust}");
        let mut realms = client.krb5_conf.to_owned();
        let mut kdcs = Vec::new();
        for (realm, account, trusts) in [
            ("NEAR.TEST", "near", near_trusts.as_str()),
            ("FAR.NEAR.TEST", "far", far_trust),
            ("ALONE", "alone", ""),
        ] {
            let setup = format!(
                "{NEW_DATABASE}
                for trust in {trusts}; do kadmin.local addprinc -pw trust $trust; done
                kadmin.local addprinc -randkey {account}/host
                kadmin.local ktadd -k ../{account} {account}/host"
            );
            let (directory, port) = (client.directory.join(realm), process::free_port());
            kdcs.push(start_realm(realm, &directory, port, &setup));
            until_serving(&directory).await;
            realms.push_str(&realm_entry(realm, port));
        }

        let mapped = "[domain_realm]\n127.0.0.1 = TEST";
        let way_over =
            |realm| format!("{mapped}\n[capaths]\nFAR.NEAR.TEST = {{\nTEST = {realm}\n}}");
        let (right_way, wrong_way) = (way_over("NEAR.TEST"), way_over("ALONE"));
        for (account, more, wanted) in [
            ("near", mapped, LOGGED_IN),
            ("near", "[libdefaults]\ndefault_realm = TEST", LOGGED_IN),
            ("near", "", "name its realm in [domain_realm]"),
            ("far", mapped, LOGGED_IN),
            ("far", right_way.as_str(), LOGGED_IN),
            ("far", wrong_way.as_str(), "does not know krbtgt/ALONE"),
            ("alone", mapped, "these realms have no trust"),
            ("mirror", "[domain_realm]\n127.0.0.1 = ALONE", LOGGED_IN),
        ] {
            let krb5_conf = &format!("{realms}{more}");
            let client = Client {
                account,
                krb5_conf,
                ..client
            };
            client.assert_check_says(wanted).await;
        }

        // Only a referral gives a ticket for this name. The broker has no key for it.
        let referred = Client {
            broker: &client.broker.replace("127.0.0.1", "127.1"),
            account: "near",
            krb5_conf: &realms,
            ..client
        };
        referred
            .assert_check_says("the broker rejected the ticket")
            .await;
        kdcs.iter_mut().for_each(process::kill_and_reap);
    }

    async fn try_an_outdated_replica(client: Client<'_>, primary_port: u16) {
        let (directory, port) = (client.directory.join("replica"), process::free_port());
        let mut replica = start_realm("TEST", &directory, port, "cp ../db* ../stash .");
        until_serving(&directory).await;
        let at_primary = enter_realm(client.directory);
        shell(&format!(
            "{at_primary}; kadmin.local ktadd -k mirror mirror/host"
        ));

        for (key, wanted) in [
            ("admin_server", "the key in the keytab does not match"),
            ("primary_kdc", LOGGED_IN),
            ("master_kdc", LOGGED_IN),
        ] {
            let krb5_conf = &format!(
                "[realms]\nTEST = {{\nkdc = 127.0.0.1:{port}\n{key} = 127.0.0.1:{primary_port}\n}}"
            );
            let client = Client {
                krb5_conf,
                ..client
            };
            client.assert_check_says(wanted).await;
        }
        process::kill_and_reap(&mut replica);
    }

    #[tokio::test]
    async fn a_ticket_is_renewed_without_waiting_for_the_next_connection() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let port = process::free_port();
        let mut kdc = start_kdc(directory, port);
        until_serving(directory).await;

        let login = KerberosLogin {
            principal: "mirror/host".to_owned(),
            keytab: Keytab {
                file: directory.join("mirror"),
                service: "kafka".to_owned(),
                kdcs: vec![format!("127.0.0.1:{port}")],
            },
        };
        let security = Security {
            tls: None,
            sasl: Some(Sasl::Kerberos(login)),
        };
        let broker = FakeBroker::start(Box::new(|_| None)).await;
        let cluster = Cluster::new(ClusterOptions {
            secured: Secured::for_command(&security, "source", HANG),
            ..ClusterOptions::new(Side::Source, vec![broker.address.to_string()])
        })
        .unwrap();

        // The fake broker does not support SASL, but the ticket is obtained before the handshake.
        cluster.refresh(Topics::All).await.unwrap_err();
        drop(broker);
        until_logged(directory, &["ISSUE", "for kafka/127.0.0.1"], 3).await;
        process::kill_and_reap(&mut kdc);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mirroring_survives_ticket_expiry_and_check_reports_kerberos_errors() {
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
        let alone = file.unset("mirror.source.security.properties_file");
        let with =
            |key: &str, value: &str| alone.set(&format!("destination.security.{key}"), value);
        for (checked, wanted) in [
            (alone.clone(), "1 of 1 reachable"),
            (
                with("kerberos_keytab_file", &path("old")),
                "the key in the keytab does not match",
            ),
            (
                with("kerberos_principal", "mirror/host@OTHER"),
                "no key of this name and realm",
            ),
            (
                with("kerberos_service_name", "other"),
                "does not know other/127.0.0.1@TEST",
            ),
        ] {
            std::fs::write(path("checked"), checked).unwrap();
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
            let count = daemon.log_lines_with(&["obtained a Kerberos ticket"]).len();
            (count >= 16).then_some(()).ok_or_else(|| count.to_string())
        })
        .await;
        daemon.assert_never_logged("GSSAPI authentication");
        process::kill_and_reap(&mut kdc);
    }
}
