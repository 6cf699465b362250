//! Tests security settings that refer to a Kafka client properties file, a keystore or a
//! truststore.

use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::io::AsyncReadExt as _;
use truemirror_config::{Sasl, Security};
use truemirror_security::{TlsClient, read_secret};

const CLIENT: &str = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n\
                      sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\\n  \
                      username=\"mirror\" password=\"grün\";\n";

fn table(file: &Path, more: &str) -> Result<Security, String> {
    let text = format!("properties_file = {file:?}\n{more}");
    Security::parse("t", &text).map_err(|faults| faults.to_string())
}

/// The user and the password, as they are now.
fn login(security: &Security) -> String {
    let Some(Sasl::Plain(login)) = &security.sasl else {
        panic!("{security:?}");
    };
    assert_eq!(login.password.file(), None);
    let password = read_secret(&login.password).unwrap();
    format!("{} {}", login.username, password.expose())
}

#[test]
fn a_properties_file_is_read_the_same_in_any_unicode_encoding_and_line_ending() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("client.conf");
    let utf16 = format!("\u{feff}{CLIENT}");
    for bytes in [
        CLIENT.as_bytes().to_vec(),
        format!("\u{feff}{}", CLIENT.replace('\n', " \r\n")).into_bytes(),
        CLIENT.replace('\n', "\r").into_bytes(),
        CLIENT.replacen('=', " : ", 3).into_bytes(),
        CLIENT.replace('ü', "\\u00fc").into_bytes(),
        utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ] {
        std::fs::write(&file, &bytes).unwrap();
        let security = Security::load(&file, None).unwrap();
        assert_eq!(security.protocol(), "SASL_SSL");
        assert_eq!(login(&security), "mirror grün", "{bytes:?}");
        assert_eq!(table(&file, ""), Ok(security));
    }
}

#[test]
fn a_password_in_latin_1_is_rejected_with_its_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let bytes = CLIENT.chars().map(|c| u8::try_from(c).unwrap());
    std::fs::write(file.path(), Vec::from_iter(bytes)).unwrap();

    let said = Security::load(file.path(), None).unwrap_err().to_string();
    assert!(said.contains("line 4 is not UTF-8 text"), "{said}");
}

#[test]
fn a_toml_file_with_a_dotted_key_never_falls_back_to_plaintext() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let load = |text: &str| {
        std::fs::write(file.path(), format!("protocol = 'SSL'\n{text}")).unwrap();
        Security::load(file.path(), None).map(|security| security.protocol())
    };
    assert_eq!(load("ca_file = '''\nca.pem\n'''"), Ok("SSL"));
    let said = load("ssl.ca.location = 'ca.pem'").unwrap_err().to_string();
    assert!(
        said.contains("has protocol, which is not a Kafka setting"),
        "{said}"
    );
}

#[test]
fn a_pipe_is_rejected_because_the_password_must_be_readable_again() {
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(CLIENT.as_bytes()).unwrap();
    drop(writer);
    let pipe = PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd()));
    for said in [
        table(&pipe, "").unwrap_err(),
        Security::load(&pipe, None).unwrap_err().to_string(),
    ] {
        assert!(said.contains("it is a pipe"), "{said}");
    }
}

#[test]
fn a_changed_password_is_read_without_a_reload() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("mm2");
    let secrets = dir.path().join("secrets");
    let placeholder = format!("${{file:{}:password}}", secrets.display());
    let client = CLIENT.replace("grün", &placeholder);
    std::fs::write(&file, client.replace("sasl.", "a.sasl.")).unwrap();
    std::fs::write(&secrets, "password=first").unwrap();
    let security = table(&file, "properties_prefix = \"a\"").unwrap();
    assert_eq!(login(&security), "mirror first");
    std::fs::write(&secrets, "password=second").unwrap();
    assert_eq!(login(&security), "mirror second");
}

#[test]
fn errors_name_the_config_position_the_properties_file_and_the_setting() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("client.properties");
    let start = format!("t:1:19: properties_file: {}", file.display());
    let said = table(&file, "").unwrap_err();
    assert!(
        said.starts_with(&format!("{start} cannot be read")),
        "{said}"
    );
    std::fs::write(&file, format!("{CLIENT}ssl.cipher.suites=x")).unwrap();
    let said = table(&file, "username = \"x\"").unwrap_err();
    let lines: Vec<_> = said.lines().collect();
    assert_eq!(lines.len(), 2, "{said}");
    assert!(
        lines[0].starts_with(&format!("{start}: ssl.cipher.suites: ")),
        "{said}"
    );
    assert!(
        lines[1].contains("username: properties_file is also set"),
        "{said}"
    );
    for (keys, wanted) in [
        ("ca_file = \"\\u0000{}\"", "ca_file: has a NUL"),
        (
            "properties_prefix = \"a.\"",
            "has no effect without properties_file",
        ),
        (
            "truststore_password_env = \"P\"",
            "has no effect without truststore_file",
        ),
        (
            "truststore_file = \"t\"\nca_file = \"c\"",
            "ca_file: truststore_file is also set",
        ),
        (
            "keystore_file = \"k\"\nkey_file = \"k\"",
            "key_file: keystore_file is also set",
        ),
    ] {
        let faults = Security::parse("t", &format!("protocol = \"SSL\"\n{keys}")).unwrap_err();
        assert_eq!(faults.faults.len(), 1, "{faults}");
        assert!(faults.to_string().contains(wanted), "{faults}");
    }
}

#[tokio::test]
async fn a_file_that_enables_only_tls_1_3_offers_no_other_version() {
    // The extension supported_versions of a ClientHello.
    const ONLY_1_3: &[u8] = &[0, 43, 0, 3, 2, 3, 4];
    const BOTH: &[u8] = &[0, 43, 0, 5, 4, 3, 4, 3, 3];

    let hardened = include_str!("../../data/imports/tls13-only.properties");
    let test_ca = crate::support::security::TestCa::new("brokers");
    let file = test_ca.directory().join("client.properties");

    for (text, versions) in [(hardened, ONLY_1_3), ("security.protocol=SSL\n", BOTH)] {
        let trust = test_ca.ca_file();
        std::fs::write(
            &file,
            format!("{text}ssl.truststore.location={}", trust.display()),
        )
        .unwrap();
        let tls = table(&file, "").unwrap().tls.unwrap();

        let client = TlsClient::new("test", &tls, Arc::new(|_| {}));
        let (ours, mut theirs) = tokio::io::duplex(1 << 16);
        let mut hello = Vec::with_capacity(1 << 16);
        tokio::select! {
            connected = client.connect("broker", ours) => panic!("{:?}", connected.err()),
            read = theirs.read_buf(&mut hello) => read.unwrap(),
        };
        assert!(
            hello.windows(versions.len()).any(|bytes| bytes == versions),
            "{text}"
        );
    }
}
