//! The `Config` type of the released Rust API is frozen, so it has no fields for settings that were
//! added later. These tests check that such settings still survive its conversion to the current
//! type (`plain::Config`).

use truemirror::config::{AclFilter, Config, NamePatterns, Sasl, SecretSource, Security};
use truemirror::security::read_secret;
use truemirror_config as plain;

const KERBEROS: &str = r#"
protocol = "SASL_SSL"
sasl_mechanism = "GSSAPI"
kerberos_principal = "mirror/host@TEST"
kerberos_keytab_file = "/etc/mirror.keytab"
kerberos_kdcs = ["kdc:88"]
truststore_file = "trust.jks"
truststore_password_env = "TRUST"
"#;

const OAUTH: &str = r#"
protocol = "SASL_PLAINTEXT"
sasl_mechanism = "OAUTHBEARER"
oauth_token_url = "https://login.example.org/token"
oauth_client_id = "mirror"
oauth_client_secret_file = "secret"
oauth_audience = "kafka"
"#;

const PAIR: &str = r#"
[destination]
name = "us"
bootstrap_servers = ["d:1"]

[[mirror]]
name = "eu-to-us"
source = { name = "eu", bootstrap_servers = ["s:1"] }
topics.include = ["orders"]
policy.fence_standby = true

[site.eu]
"#;

fn file_with_later_keys() -> String {
    format!(
        r#"
[destination]
name = "us"
bootstrap_servers = ["d:1"]

[destination.security]
{KERBEROS}

[[mirror]]
name = "eu-to-us"
acls = {{ include = ["*"], ignore_principals = ["User:admin"] }}
groups = {{ interval = "10s", max_wait = "0s" }}

[mirror.topics]
include = ["orders"]
join_exclude = ["orders"]
prefix = "eu."
start = "latest"

[mirror.source]
name = "eu"
bootstrap_servers = ["s:1"]

[mirror.source.security]
{OAUTH}
"#
    )
}

fn parse_both(text: &str) -> (Config, plain::Config) {
    let released = Config::parse("f", text).unwrap();
    (released, plain::Config::parse("f", text, None).unwrap())
}

#[test]
fn converting_the_released_config_keeps_all_newer_settings() {
    for text in [&file_with_later_keys(), PAIR] {
        let (released, expected) = parse_both(text);
        assert_eq!(plain::Config::from(released), expected);
    }
}

#[test]
fn newer_settings_survive_changes_to_the_fields_of_the_released_config() {
    let (mut released, mut expected) = parse_both(&file_with_later_keys());
    released.mirrors[0].name = "renamed".to_owned();
    expected.mirrors[0].name = "renamed".to_owned();
    released.mirrors[0]
        .topics
        .filter
        .include
        .push("stock")
        .unwrap();
    expected.mirrors[0]
        .topics
        .filter
        .include
        .push("stock")
        .unwrap();
    assert!(released.mirrors[0].topics.filter.matches("eu.stock"));
    assert!(!released.mirrors[0].topics.filter.matches("stock"));

    let mut with_other_acls = (released.clone(), expected.clone());
    with_other_acls.0.mirrors[0].acls = AclFilter::default();
    with_other_acls.1.mirrors[0].acls.filter = plain::AclFilter::default();
    assert_eq!(plain::Config::from(with_other_acls.0), with_other_acls.1);

    released.mirrors[0].topics.config_exclude = NamePatterns::default();
    expected.mirrors[0].topics.config_exclude = plain::NamePatterns::default();
    assert_eq!(plain::Config::from(released), expected);
}

#[test]
fn converting_the_released_security_type_keeps_all_authentication_settings() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let properties = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=u\n\
                      sasl.password=p\nssl.ca.pem=x\nssl.keystore.location=k.p12\n\
                      ssl.keystore.password=p";
    let with_scope = format!("{OAUTH}oauth_scope = 's'");

    for text in [KERBEROS, OAUTH, &with_scope, properties] {
        std::fs::write(&file, text).unwrap();
        let released = Security::load(file.path()).unwrap();
        let expected = plain::Security::load(file.path(), None).unwrap();

        assert_eq!(released.principal(), expected.principal());
        assert_eq!(plain::Security::from(released), expected);
    }
}

#[test]
fn a_keytab_is_not_read_as_a_password() {
    let Some(Sasl::Plain(login)) = Security::parse("f", KERBEROS).unwrap().sasl else {
        panic!("the released type shows Kerberos as PLAIN");
    };

    assert_eq!(SecretSource::file(&login.password), None);
    assert_eq!(
        read_secret(&login.password).unwrap_err().to_string(),
        "/etc/mirror.keytab does not hold a secret: it is a keytab"
    );
}

#[test]
fn the_released_config_fingerprint_covers_the_topic_prefix_but_not_the_start_position() {
    let text = file_with_later_keys();
    let fingerprint = |text: &str| Config::parse("f", text).unwrap().fingerprint();

    assert_eq!(
        fingerprint(&text),
        fingerprint(&text.replace("latest", "earliest"))
    );
    assert_ne!(
        fingerprint(&text),
        fingerprint(&text.replace("\"eu.\"", "\"ap.\""))
    );
}

#[test]
fn topic_patterns_added_in_code_match_the_prefixed_names() {
    let text = r#"
destination.bootstrap_servers = ["d:1"]

[[mirror]]
name = "m"
source.bootstrap_servers = ["s:1"]
topics = { include = [".*"], prefix = "eu." }
"#;
    let mut filter = Config::parse("f", text)
        .unwrap()
        .mirrors
        .remove(0)
        .topics
        .filter;
    filter.exclude = NamePatterns::default();
    filter.exclude.push(r"eu\.secret").unwrap();

    assert!(filter.matches("eu.orders"));
    assert!(!filter.matches("eu.secret"));
}
