//! Tests `truemirror check --grants`, which prints the `kafka-acls.sh` commands for the permissions
//! that truemirror needs, while both clusters are unreachable. Nothing proves then that a
//! cluster is closed, so all commands are comments. They must be correctly quoted, whatever the
//! names contain.

use std::process::{Command, Output};

use rcgen::{CertificateParams, DnType, KeyPair};

use crate::support::operate::text;
use crate::support::process::free_port;

/// Runs `check --grants` for two clusters that refuse connections. `security` has the source's
/// security settings.
fn grants(security: &str, groups: &str, arguments: &[&str]) -> Output {
    let source = free_port();
    let destination = free_port();
    let config = format!(
        "[destination]\nbootstrap_servers = [\"127.0.0.1:{destination}\"]\n[[mirror]]\nname = \"m\"\n\
         [mirror.source]\nbootstrap_servers = [\"127.0.0.1:{source}\"]\n[mirror.source.security]\n{security}\n\
         [mirror.topics]\ninclude = [\"orders\"]\n[mirror.groups]\ninclude = [{groups:?}]\n"
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command.args(["check", "--grants", "--config"]);
    command.arg(file.path()).args(arguments).output().unwrap()
}

/// Uncomments the printed commands, and runs them with a tool that prints each argument in brackets.
fn pasted(output: &Output) -> Output {
    assert!(output.status.success(), "{output:?}");
    let script = text(&output.stdout).replace("# kafka-acls.sh ", "printf '[%s]' ");
    let mut shell = Command::new("sh");
    shell.args(["-euc", &script]).env_remove("KAFKA_USER");
    shell.output().unwrap()
}

#[test]
fn the_grants_script_has_only_comments_and_quotes_all_names() {
    let login =
        "protocol = \"SASL_PLAINTEXT\"\nusername = \"o'hara $HOME\"\npassword_env = \"PATH\"";
    let output = grants(login, "a b;c", &["--for", "drill"]);
    let script = text(&output.stdout);
    let scripts: Vec<&str> = script.split("\n\n").collect();
    assert_eq!(scripts.len(), 2, "{script}");
    for (script, is_secured) in scripts.iter().zip([true, false]) {
        let (warning, commands) = script.split_once("clients:\n").unwrap();
        assert!(warning.contains("allow.everyone.if.no.acl.found=true"));
        for line in commands.lines() {
            assert!(
                line.starts_with("# kafka-acls.sh --bootstrap-server "),
                "{line}"
            );
            let has_file = line.contains("--command-config admin-127.0.0.1-");
            assert_eq!(has_file, is_secured, "{line}");
        }
    }
    assert!(text(&output.stderr).contains("assume that the source"));
    let words = text(&pasted(&output).stdout);
    for word in ["[User:o'hara $HOME]", "[a b;c]", "[truemirror-drill-]"] {
        assert!(words.contains(word), "{word} in {words}");
    }
}

#[test]
fn the_principal_of_a_certificate_is_its_subject() {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    let subject = &mut params.distinguished_name;
    subject.push(DnType::OrganizationName, "Acme");
    subject.push(DnType::CommonName, "true mirror");
    let key = KeyPair::generate().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let [cert_file, key_file] = ["cert", "key"].map(|name| directory.path().join(name));
    std::fs::write(&cert_file, params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(&key_file, key.serialize_pem()).unwrap();
    let security = format!(
        "protocol = \"SSL\"\nca_file = {cert_file:?}\ncert_file = {cert_file:?}\nkey_file = {key_file:?}"
    );
    let words = text(&pasted(&grants(&security, "g", &[])).stdout);
    assert!(words.contains("[User:CN=true mirror,O=Acme]"), "{words}");
}

#[test]
fn the_grants_script_fails_until_an_unknown_principal_is_specified() {
    let token = "protocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"OAUTHBEARER\"\noauth_token_file = \"token\"";
    let ran = pasted(&grants(token, "g", &["--side", "source"]));
    assert!(!ran.status.success() && ran.stdout.is_empty(), "{ran:?}");
    assert!(text(&ran.stderr).contains("KAFKA_USER"), "{ran:?}");

    let named = "--side source --principal User:me --admin-config eu.properties";
    let named: Vec<&str> = named.split(' ').collect();
    let words = text(&pasted(&grants(token, "g", &named)).stdout);
    let start = "[--command-config][eu.properties][--add][--allow-principal][User:me]";
    assert_eq!(words.matches(start).count(), 4, "{words}");
    assert_eq!(words.matches("[--add]").count(), 4, "{words}");

    for wrong in [
        &["--principal", "me"][..],
        &["--admin-config", "eu.properties"],
        &["--json"],
    ] {
        assert_eq!(
            grants(token, "g", wrong).status.code(),
            Some(2),
            "{wrong:?}"
        );
    }
}

#[test]
fn strimzi_output_has_one_document_per_cluster_and_quotes_all_names() {
    let group = "a\": #b";
    let yaml = text(&grants("", group, &["--strimzi"]).stdout);
    let users: Vec<serde_json::Value> = serde_saphyr::from_multiple(&yaml).unwrap();

    assert_eq!(users.len(), 2, "{yaml}");
    for user in users {
        let acls = user["spec"]["authorization"]["acls"].as_array().unwrap();
        assert!(
            acls.iter().any(|acl| acl["resource"]["name"] == group),
            "{yaml}"
        );
    }
}
