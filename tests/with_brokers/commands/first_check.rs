//! Tests `check`, `plan` and `verify` on first use: with the configuration file of a pair that has
//! never run.

use tempfile::NamedTempFile;

use crate::security::connections::login_pair;
use crate::support::kafka::unique;
use crate::support::operate::offline;
use crate::support::process::free_port;
use crate::support::security::{PASSWORD, secret_file};

#[tokio::test(flavor = "multi_thread")]
async fn the_check_command_reports_each_setup_problem_once_and_prints_the_next_command() {
    let pair = login_pair().await;
    let name = unique("first-check");
    pair.source.create_topic(&name, 1, 1, &[]).await;
    let eu = pair.source.bootstrap();
    let us = pair.destination.bootstrap();
    let right = secret_file(pair.source.directory(), PASSWORD);
    let wrong = secret_file(pair.source.directory(), "wrong");

    let file = NamedTempFile::new().unwrap();
    let configure = |eu: &str, password| {
        let login = r#"protocol = "SASL_PLAINTEXT", username = "mirror""#;
        let text = format!(
            r#"
state.topic = "{name}-states"
group.id = "{name}"
[destination]
name = "us"
bootstrap_servers = "{us}"
security = {{ {login}, password_file = {right:?} }}
[[mirror]]
name = "eu-to-us"
topics.include = "{name}"
[mirror.source]
name = "eu"
bootstrap_servers = "{eu}"
security = {{ {login}, password_file = {password:?} }}
[site.eu]
[site.us]
"#
        );
        std::fs::write(&file, text).unwrap();
    };

    let dead = format!("127.0.0.1:{}", free_port());
    let refusal = format!(
        "eu is reachable at {eu}, but rejected the SCRAM-SHA-512 credentials of \"mirror\": if \
         this user exists, correct the password in {}\n",
        wrong.display()
    );
    for (address, cause) in [(&eu, &*refusal), (&dead, "cannot reach eu: cannot connect")] {
        configure(address, &wrong);
        for command in ["check", "plan", "verify"] {
            let (code, printed) = offline(command, file.path(), &[]).await;
            assert_eq!(code, Some(1), "{command}: {printed}");
            assert_eq!(printed.matches(cause).count(), 1, "{command}: {printed}");
        }
    }

    configure(&eu, &right);
    let (code, printed) = offline("check", file.path(), &[]).await;
    let run = format!("truemirror run --config {}", file.path().display());
    let end = format!("  at us: {run} --site us\n  at eu: {run} --site eu\n");
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.ends_with(&end), "{printed}");
    assert!(!printed.contains("WARN  pair"), "{printed}");
}
