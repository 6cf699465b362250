//! Checks the files that secure the ports of this process. Must not open a port.

use std::sync::Arc;

use super::report::CheckReport;
use crate::config::{Config, ServerTls};
use crate::domain::error_chain::chain;
use crate::security::{TlsServer, Users, read_secret};

const SIDE: &str = "this process";

/// Checks the certificates, the users file and the token file.
pub(super) fn check(config: &Config, report: &mut CheckReport) {
    for (check, tls) in [
        ("listener.tls", &config.listener.tls),
        ("http.tls", &config.http.tls),
    ] {
        if let Some(tls) = tls {
            certificate(check, tls, report);
        }
    }
    if let Some(path) = &config.listener.users_file {
        let check = "listener.sasl.users_file";
        match Users::load(path) {
            Ok(users) => report.ok(check, SIDE, format!("{} users", users.count())),
            Err(error) => report.fail(
                check,
                SIDE,
                chain(&error).to_string(),
                "correct the file; truemirror user NAME --role ROLE creates an entry",
            ),
        }
    }
    if let Some(source) = &config.http.token {
        let check = "http.token_file";
        match read_secret(source) {
            Ok(_) => report.ok(check, SIDE, "readable"),
            Err(error) => report.fail(
                check,
                SIDE,
                chain(&error).to_string(),
                "write a token to the file, such as the output of: openssl rand -hex 32",
            ),
        }
    }
}

fn certificate(check: &str, tls: &ServerTls, report: &mut CheckReport) {
    match TlsServer::new(check, tls, Arc::new(|_| {})) {
        Ok(_) => report.ok(check, SIDE, tls.identity.cert_file.display().to_string()),
        Err(error) => report.fail(
            check,
            SIDE,
            error.to_string(),
            "correct cert_file, key_file, key_password_file or client_ca_file; run does not start before",
        ),
    }
}
