//! The part of `truemirror check` that warns about configuration values that are taken literally
//! but were probably not meant that way: `${NAME}`, which is not expanded, and commas within a
//! single list entry. It reads no files.

use std::path::Path;

use truemirror_config::{
    CloudProvider, Config, Identity, Location, Mirror, Sasl, SecretSource, Security, ServerTls,
    TokenOrigin, split_list, variable_remedy,
};

use super::report::CheckReport;

const CHECK: &str = "configuration";

/// Adds a warning for each value that contains `${NAME}` or such a comma.
pub(super) fn check(config: &Config, report: &mut CheckReport) {
    let destination = &config.destination;
    let listener = &config.listener;
    let group = &config.group;
    let mut rows = Rows {
        side: "all",
        report,
    };

    rows.text(
        "destination",
        "client_id",
        &destination.connection.client_id,
    );
    rows.security("destination.security", &destination.security);
    if let Some(takeover) = &destination.takeover {
        rows.security("destination.takeover.security", &takeover.security);
        rows.server_tls("destination.takeover.tls", takeover.tls.as_ref());
        if let Some(login) = &takeover.sasl {
            rows.text("destination.takeover.sasl", "username", &login.username);
            rows.secret("destination.takeover.sasl", "password", &login.password);
        }
    }

    rows.server_tls("listener.tls", listener.tls.as_ref());
    rows.path(
        "listener.sasl",
        "users_file",
        listener.users_file.as_deref(),
    );
    rows.server_tls("http.tls", config.http.tls.as_ref());
    if let Some(token) = &config.http.token {
        rows.secret("http", "token", token);
    }

    rows.text("group", "id", &group.id);
    rows.text(
        "group",
        "member_id",
        group.member_id.as_deref().unwrap_or_default(),
    );
    rows.security("peers.security", &config.peers);

    for mirror in &config.mirrors {
        let source = &mirror.source;
        rows.side = &mirror.name;
        rows.text(
            "mirror.source",
            "cluster_id",
            source.cluster_id.as_deref().unwrap_or_default(),
        );
        rows.security("mirror.source.security", &source.security);
        rows.commas(mirror);
    }
}

/// Adds the rows for one mirror, or for the other sections.
struct Rows<'a> {
    side: &'a str,
    report: &'a mut CheckReport,
}

impl Rows<'_> {
    /// Warns if `value` contains a variable. The row does not show the value, which might be a
    /// misplaced secret.
    fn text(&mut self, table: &str, key: &str, value: &str) {
        if let Some(remedy) = variable_remedy(key, value) {
            let found =
                format!("{table}.{key} contains ${{...}}, which truemirror does not expand");
            self.report.warn(CHECK, self.side, found, remedy);
        }
    }

    fn path(&mut self, table: &str, key: &str, path: Option<&Path>) {
        if let Some(path) = path {
            self.text(table, key, &path.to_string_lossy());
        }
    }

    fn location(&mut self, table: &str, key: &str, location: Option<&Location>) {
        match location {
            Some(Location::File(file)) => self.path(table, key, Some(file)),
            Some(Location::Store { file, password }) => {
                let stem = if key.ends_with("ca_file") {
                    "truststore"
                } else {
                    "keystore"
                };
                self.path(table, &format!("{stem}_file"), Some(file));
                self.secret(table, &format!("{stem}_password"), password);
            }
            Some(Location::Property(_)) | None => {}
        }
    }

    fn secret(&mut self, table: &str, stem: &str, source: &SecretSource) {
        match source {
            SecretSource::File(file) => self.path(table, &format!("{stem}_file"), Some(file)),
            SecretSource::Env(name) => self.text(table, &format!("{stem}_env"), name),
            SecretSource::Property(_) => {}
        }
    }

    fn identity(&mut self, table: &str, identity: &Identity) {
        self.location(table, "cert_file", Some(&identity.cert_file));
        if identity.key_file != identity.cert_file {
            self.location(table, "key_file", Some(&identity.key_file));
        }
        if let Some(password) = &identity.key_password {
            self.secret(table, "key_password", password);
        }
    }

    fn server_tls(&mut self, table: &str, tls: Option<&ServerTls>) {
        if let Some(tls) = tls {
            self.identity(table, &tls.identity);
            self.location(table, "client_ca_file", tls.client_ca_file.as_ref());
        }
    }

    fn security(&mut self, table: &str, security: &Security) {
        if let Some(tls) = &security.tls {
            self.location(table, "ca_file", tls.ca_file.as_ref());
            if let Some(identity) = &tls.identity {
                self.identity(table, identity);
            }
        }

        match &security.sasl {
            Some(Sasl::Plain(login) | Sasl::ScramSha256(login) | Sasl::ScramSha512(login)) => {
                self.text(table, "username", &login.username);
                self.secret(table, "password", &login.password);
            }
            Some(Sasl::Kerberos(login)) => {
                self.text(table, "kerberos_principal", &login.principal);
                self.path(table, "kerberos_keytab_file", Some(&login.keytab.file));
            }
            Some(Sasl::OauthBearer(oauth)) => {
                for (_, value) in &oauth.extensions {
                    self.text(table, "oauth_extensions", value);
                }
                self.token(table, &oauth.token);
            }
            _ => {}
        }
    }

    fn token(&mut self, table: &str, origin: &TokenOrigin) {
        match origin {
            TokenOrigin::Endpoint(client) => {
                self.text(table, "oauth_token_url", &client.token_url);
                self.text(table, "oauth_client_id", &client.client_id);
                self.secret(table, "oauth_client_secret", &client.client_secret);
                for (field, value) in client.fields() {
                    self.text(table, &format!("oauth_{field}"), value);
                }
                self.location(table, "oauth_ca_file", client.ca_file.as_ref());
            }
            TokenOrigin::File(path) => self.path(table, "oauth_token_file", Some(path)),
            TokenOrigin::Cloud(CloudProvider::Aws(login)) => {
                for (key, value) in [
                    ("aws_profile", &login.profile),
                    ("aws_role_arn", &login.role_arn),
                ] {
                    self.text(table, key, value.as_deref().unwrap_or_default());
                }
            }
            // A shell does expand the variables after its `-c`.
            TokenOrigin::Command(words) => {
                for word in words.iter().take_while(|word| *word != "-c") {
                    self.text(table, "oauth_token_command", word);
                }
            }
            _ => {}
        }
    }

    fn commas(&mut self, mirror: &Mirror) {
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
            for text in patterns.texts() {
                if split_list(text).nth(1).is_none() {
                    continue;
                }

                let entries = split_list(text).filter(|entry| !entry.is_empty());
                let entries: Vec<&str> = entries.collect();
                self.report.warn(
                    CHECK,
                    self.side,
                    format!(
                        "mirror.{key}: {text:?} is one pattern, and matches only names with a \
                         comma"
                    ),
                    format!("write separate entries: {entries:?}; for a comma in a name write [,]"),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let mut report = CheckReport::default();
        check(&Config::parse("f", text, None).unwrap(), &mut report);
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
        let mut report = CheckReport::default();
        check(&Config::parse("f", text, None).unwrap(), &mut report);

        let keys = report
            .rows
            .iter()
            .map(|row| row.found.split(' ').next().unwrap());
        assert_eq!(
            keys.collect::<Vec<_>>(),
            [
                "destination.security.kerberos_principal",
                "mirror.source.security.oauth_scope",
                "mirror.source.security.oauth_audience",
            ]
        );
    }
}
