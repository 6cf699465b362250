//! The part of `truemirror check` that warns about configuration values that are taken literally
//! but were probably not meant that way: `${NAME}`, which is not expanded, and commas within a
//! single list entry.

use truemirror_config::{Mirror, split_list, variable_remedy};

use super::named_files::texts_in;
use super::report::CheckReport;

const CHECK: &str = "configuration";

/// Warns of each value in the file's `tables` that contains `${NAME}`. No row shows the value,
/// which might be a misplaced secret.
pub(super) fn variables(tables: &toml::Table, report: &mut CheckReport) {
    for (path, value) in texts_in(tables) {
        let key = path.rsplit('.').next().unwrap_or_default();
        if let Some(remedy) = variable_remedy(key, value) {
            let found = format!("{path} contains ${{...}}, which truemirror does not expand");
            report.warn(CHECK, found, remedy);
        }
    }
}

/// Warns of each pattern that looks like a list.
pub(super) fn commas(mirror: &Mirror, report: &mut CheckReport) {
    let topics = &mirror.topics;
    let groups = &mirror.groups.filter;
    let lists = [
        ("topics.include", &topics.filter.include),
        ("topics.exclude", &topics.filter.exclude),
        ("topics.config_exclude", &topics.config_exclude),
        ("groups.include", &groups.include),
        ("groups.exclude", &groups.exclude),
    ];

    for (key, patterns) in lists {
        for text in patterns
            .texts()
            .filter(|text| split_list(text).nth(1).is_some())
        {
            let entries = Vec::from_iter(split_list(text).filter(|entry| !entry.is_empty()));
            let found = format!(
                "mirror.{key}: {text:?} is one pattern, and matches only names with a comma"
            );
            let remedy =
                format!("write separate entries: {entries:?}; for a comma in a name write [,]");
            report
                .warn(CHECK, found, remedy)
                .label
                .clone_from(&mirror.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report_of(text: &str) -> CheckReport {
        let config = truemirror_config::Config::parse("f", text, None).unwrap();
        let mut report = CheckReport::new("m");
        variables(&text.parse().unwrap(), &mut report);
        commas(&config.mirrors[0], &mut report);
        report
    }

    #[test]
    fn variables_and_commas_get_a_warning_that_names_the_setting() {
        let text = r#"
[destination]
bootstrap_servers = "d:9092"
security = { protocol = "SASL_PLAINTEXT", username = "$ConnectionString", password_file = "${SECRET}" }

[[mirror]]
name = "m"
source.bootstrap_servers = "s:9092"
source.security = { protocol = "SASL_SSL", sasl_mechanism = "OAUTHBEARER", oauth_token_command = ["sh", "-c", "echo ${T}"] }
topics.include = ["orders,payments", "x{1,3}"]
groups.include = "a,b"
"#;
        let report = report_of(text);
        let rows = report.rows.iter();
        let rows: Vec<_> = rows.map(|row| (&*row.found, &*row.what_to_do)).collect();
        let wanted = [
            (
                "destination.security.password_file contains ${...}, which truemirror does not \
                 expand",
                "set password_env to the name of the variable, without ${}",
            ),
            (
                "mirror.topics.include: \"orders,payments\" is one pattern, and matches only \
                 names with a comma",
                "write separate entries: [\"orders\", \"payments\"]; for a comma in a name write \
                 [,]",
            ),
        ];
        assert_eq!(rows, wanted);
    }

    #[test]
    fn variables_in_a_principal_scope_or_audience_are_reported_by_setting() {
        let text = r#"
[destination]
bootstrap_servers = "d:9092"

[destination.security]
protocol = "SASL_PLAINTEXT"
sasl_mechanism = "GSSAPI"
kerberos_principal = "${USER}@EXAMPLE.ORG"
kerberos_keytab_file = "mirror.keytab"

[[mirror]]
name = "m"
topics.include = "orders"
source.bootstrap_servers = "s:9092"

[mirror.source.security]
protocol = "SASL_PLAINTEXT"
sasl_mechanism = "OAUTHBEARER"
oauth_token_url = "https://login.example.org/token"
oauth_client_id = "mirror"
oauth_client_secret_file = "secret"
oauth_scope = "${SCOPE}"
oauth_audience = "${AUDIENCE}"
"#;
        let report = report_of(text);

        let keys = report
            .rows
            .iter()
            .map(|row| row.found.split(' ').next().unwrap());
        assert_eq!(
            keys.collect::<Vec<_>>(),
            [
                "destination.security.kerberos_principal",
                "mirror.source.security.oauth_audience",
                "mirror.source.security.oauth_scope",
            ]
        );
    }
}
