//! The part of `truemirror check` that loads the certificates, users file and token that secure
//! this process's listener and HTTP endpoint, and warns of an open listener. It binds no ports.

use std::sync::Arc;

use truemirror_config::Config;
use truemirror_domain::error_chain::chain;
use truemirror_security::{TlsServer, Users, read_secret};

use super::report::CheckReport;

/// Checks the certificates, the users file and the token file.
pub(super) fn check(config: &Config) -> CheckReport {
    let mut report = CheckReport::new("this process");
    if config.listener.is_open_to_other_hosts() {
        let found = format!(
            "{} accepts commands from other hosts without authentication, including failovers",
            config.listener.bind
        );
        let remedy = "configure [listener.tls] with a client_ca_file or with [listener.sasl], or \
                      make sure that a firewall or network policy protects the port";
        report.warn("listener.insecure", found, remedy);
    }

    let mut row = |check: &str, outcome: Result<String, String>, remedy: &str| match outcome {
        Ok(found) => report.ok(check, found),
        Err(found) => {
            report.fail(check, found, remedy);
        }
    };

    for (check, tls) in [
        ("listener.tls", &config.listener.tls),
        ("http.tls", &config.http.tls),
    ] {
        let Some(tls) = tls else { continue };
        let server = TlsServer::new(check, tls, Arc::new(|_| {}));
        let file = server.map(|_| tls.identity.cert_file.to_string());
        let remedy = "correct cert_file, key_file, key_password_file or client_ca_file; truemirror \
                      will not start until you do";
        row(check, file.map_err(|error| error.to_string()), remedy);
    }

    if let Some(path) = &config.listener.users_file {
        let users = Users::load(path).map_err(|error| chain(&error).to_string());
        let count = users.map(|users| format!("{} users", users.count()));
        let remedy = "correct the file; truemirror user NAME --role ROLE creates an entry";
        row("listener.sasl.users_file", count, remedy);
    }

    if let Some(source) = &config.http.token {
        let token = read_secret(source).map_err(|error| chain(&error).to_string());
        let remedy = "write a token to the file, such as the output of: openssl rand -hex 32";
        row("http.token_file", token.map(|_| "readable".into()), remedy);
    }
    report
}
