//! Tests the errors with which `truemirror init` explains why it cannot write a configuration file.

use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection};

use crate::support::security::TestCa;

/// Runs `init` in a directory with this `mm2.properties`: exit code and standard error. It must
/// write no file.
fn refused(properties: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("mm2.properties"), properties).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_truemirror"))
        .args(["init", "--config", "truemirror.toml"])
        .args(arguments)
        .current_dir(directory.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    (
        output.status.code(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

#[test]
fn invalid_arguments_and_mm2_properties_are_reported_before_connecting() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let flow = format!("clusters = a, b, c\nbootstrap.servers = {address}\na->b.enabled = true\n");
    let from = "--from mm2.properties";
    for (more, arguments, code, wanted) in [
        ("", "--from absent.properties", 1, "absent.properties"),
        ("", "--target b", 2, "--from"),
        (
            "clusters =",
            from,
            1,
            "mm2.properties: it has neither MirrorMaker 2's clusters setting",
        ),
        (
            "b->a.enabled = true",
            from,
            1,
            "add --target with one of a, b, or --pair a,b",
        ),
        (
            "c->b.enabled = true",
            "--from mm2.properties -m m",
            2,
            "several clusters to b",
        ),
        (
            "b.bootstrap.servers = b",
            from,
            1,
            "specify the addresses with --destination",
        ),
        (
            "topics = (?!x).*",
            from,
            1,
            "specify the topics with --topics",
        ),
        (
            "a.security.protocol = SASL_SSL\na.sasl.mechanism = NTLM",
            from,
            1,
            "NTLM",
        ),
        (
            "",
            &format!("--source PLAINTEXT://{address} --source-security protocol=SSL"),
            2,
            "--source: the PLAINTEXT:// prefix of an address contradicts the protocol SSL",
        ),
    ] {
        let arguments: Vec<&str> = arguments.split(' ').collect();
        let (found, said) = refused(&format!("{flow}{more}\n"), &arguments);
        assert_eq!(found, Some(code), "{more} {arguments:?}: {said}");
        assert!(said.contains(wanted), "{more} {arguments:?}: {said}");
    }
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
}

#[test]
fn a_self_signed_certificate_is_explained() {
    // As openssl req -x509 makes it, and as keytool does.
    for is_ca in [IsCa::Ca(BasicConstraints::Unconstrained), IsCa::NoCa] {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = is_ca;
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let config = ServerConfig::builder().with_no_client_auth();
        let config = config.with_single_cert(vec![certificate.der().clone()], key.into());
        let config = Arc::new(config.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("SSL://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut connection = ServerConnection::new(Arc::clone(&config)).unwrap();
                // The client ends the handshake.
                connection.complete_io(&mut stream.unwrap()).ok();
            }
        });
        let other = TestCa::new("another authority");
        let trusted = format!("ca_file={}", other.ca_file().display());
        let (code, said) = refused("", &["--source", &address, "--source-security", &trusted]);
        assert_eq!(code, Some(1), "{said}");
        for wanted in [
            "is self-signed",
            "must contain the certificate itself",
            "SHA-256 fingerprint",
            "ca_file=FILE",
        ] {
            assert!(said.contains(wanted), "{wanted}: {said}");
        }
    }
}

#[test]
fn a_strimzi_import_lists_the_secrets_that_must_be_provided() {
    let resource = "apiVersion: kafka.strimzi.io/v1\nkind: KafkaMirrorMaker2\nspec:
  target: {alias: us, bootstrapServers: 'localhost:1', tls: {trustedCertificates: [{secretName: us-ca, pattern: '*.crt'}]}}
  mirrors:
    - sourceConnector: {}
      source:
        alias: eu
        bootstrapServers: 'localhost:2'
        authentication: {type: scram-sha-512, username: u, passwordSecret: {secretName: eu-user, password: word}}\n";
    for text in [
        resource.to_owned(),
        format!("\u{feff}{}", resource.replace('\n', "\r\n")),
    ] {
        let (code, errors) = refused(&text, &["--from", "mm2.properties"]);
        assert_eq!(code, Some(1), "{errors}");
        for wanted in [
            "eu: word of Secret eu-user",
            "--source-security password_file=",
            "us: *.crt of Secret us-ca",
            "--destination-security ca_file=",
        ] {
            assert!(errors.contains(wanted), "{errors}");
        }
    }
}
