//! Tests mirrors whose TLS settings and credentials come from Kafka's own file formats: client
//! properties, keystores and truststores.

use std::path::Path;

use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::process::Command;
use tokio::time::timeout;

use super::connections::{SecurePair, login_pair, tls_pair};
use crate::support::HANG;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::unique;
use crate::support::security::{Identity, PASSWORD};
use crate::support::steps::wait_mirroring;

/// Mirrors a topic with these settings in the two security tables. Returns the log lines about
/// ignored settings.
async fn mirror(pair: &SecurePair, source: &str, destination: &str) -> Vec<String> {
    let topic = unique("files");
    pair.source.create_topic(&topic, 1, 1, &[]).await;
    let tables =
        format!("[mirror.source.security]\n{source}\n[destination.security]\n{destination}\n");
    let from = pair.source.bootstrap();
    let to = pair.destination.bootstrap();
    let text = config(&from, &to, &[&topic], &tables);
    let mut daemon = Daemon::start_with(&text, &[("SECRET", PASSWORD), ("RUST_LOG", "debug")]);
    wait_mirroring(&mut [&mut daemon], 1).await;
    assert_eq!(daemon.terminate().await.code(), Some(0));
    let said = daemon.log_lines_with(&[PASSWORD]);
    assert!(said.is_empty(), "{said:#?}");
    daemon.log_lines_with(&["ignores these settings"])
}

/// Writes a properties file, and returns the setting that refers to it.
fn properties_file(directory: &Path, text: &str) -> String {
    let file = directory.join(unique("properties"));
    std::fs::write(&file, text).unwrap();
    format!("properties_file = {file:?}\n")
}

fn pkcs12(identity: &Identity) -> Vec<u8> {
    let key = PrivateKeyDer::from_pem_file(&identity.key_file).unwrap();
    let key = PrivateKey::from_der(key.secret_der()).unwrap();
    let certificate = CertificateDer::from_pem_file(&identity.cert_file).unwrap();
    let chain = PrivateKeyChain::new("1", key, [Certificate::from_der(&certificate).unwrap()]);
    let mut store = KeyStore::new();
    store.add_entry("mirror", KeyStoreEntry::PrivateKeyChain(chain));
    let writer = store.writer(PASSWORD).encryption_iterations(100);
    writer.mac_iterations(100).write().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_works_with_keystores_and_with_pem_inside_a_properties_file() {
    let pair = tls_pair().await;
    let dir = tempfile::tempdir().unwrap();
    let us = pair.test_ca.issue("truemirror", &[]);
    let truststore = dir.path().join("trust.jks");
    let keystore = dir.path().join("key.p12");
    std::fs::write(&keystore, pkcs12(&us)).unwrap();
    let mut keytool = Command::new("keytool");
    keytool.args([
        "-importcert",
        "-noprompt",
        "-storetype",
        "JKS",
        "-storepass",
        PASSWORD,
    ]);
    keytool.arg("-file").arg(pair.test_ca.ca_file());
    keytool.arg("-keystore").arg(&truststore);
    let output = timeout(HANG, keytool.output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
    let stores = format!(
        "protocol = \"SSL\"\ntruststore_file = {truststore:?}\ntruststore_password_env = \"SECRET\"\n\
         keystore_file = {keystore:?}\nkeystore_password_env = \"SECRET\"\n"
    );
    let pem = |file: &Path| {
        std::fs::read_to_string(file)
            .unwrap()
            .replace('\n', " \\\n")
    };
    let text = format!(
        "security.protocol=SSL\nssl.enabled.protocols=TLSv1.3\nssl.truststore.certificates={}\nssl.keystore.certificate.chain={}\nssl.keystore.key={}\n",
        pem(&pair.test_ca.ca_file()),
        pem(&us.cert_file),
        pem(&us.key_file)
    );
    let ignored = mirror(pair, &stores, &properties_file(dir.path(), &text)).await;
    assert!(ignored.is_empty(), "{ignored:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_come_from_properties_files_and_ignored_settings_are_logged_once() {
    let pair = login_pair().await;
    let dir = tempfile::tempdir().unwrap();
    let mirrormaker = "clusters = a, b\nsecurity.protocol = SASL_PLAINTEXT\na.sasl.mechanism = SCRAM-SHA-512\n\
                       a.sasl.jaas.config = org.apache.kafka.common.security.scram.ScramLoginModule required \\\n\
                       username=\"mirror\" password=\"${env:SECRET}\";\nb.sasl.mechanism = GSSAPI\n";
    let source = properties_file(dir.path(), mirrormaker) + "properties_prefix = \"a.\"";
    let librdkafka = format!(
        "security.protocol=sasl_plaintext\nsasl.mechanisms=SCRAM-SHA-256\nsasl.username=mirror\nsasl.password={PASSWORD}\n\
         acks=all\nlinger.ms=5\n"
    );
    let ignored = mirror(pair, &source, &properties_file(dir.path(), &librdkafka)).await;
    assert_eq!(ignored.len(), 1, "{ignored:#?}");
    assert!(ignored[0].contains("acks, linger.ms"), "{ignored:#?}");
}
