//! Parses `[destination.takeover]`. This table says how to reach the controllers, and how the other
//! brokers reach truemirror.

use std::net::SocketAddr;

use truemirror_domain::address::Address;

use super::address::read_advertised;
use super::document::Section;
use super::security::{Login, Security, ServerTls};
use super::security_keys::{read_secret_source, read_security, read_server_tls};
use super::servers::read_servers;

/// `[destination.takeover]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takeover {
    /// The controllers of the destination. At least one.
    pub controllers: Vec<Address>,
    /// The `node.id` of truemirror while it is a broker.
    pub broker_id: i32,
    /// Where the other brokers reach this process.
    pub bind: SocketAddr,
    /// The address that is advertised to the other brokers. Default: the address of `bind`.
    pub advertised: Address,
    /// TLS and authentication for the controllers.
    pub security: Security,
    /// Our certificate, if the inter-broker listener uses TLS.
    pub tls: Option<ServerTls>,
    /// The credentials for inter-broker authentication.
    pub sasl: Option<Login>,
}

impl Takeover {
    /// True if the port demands a password or a certificate before it serves records.
    pub fn has_authentication(&self) -> bool {
        self.sasl.is_some()
            || self
                .tls
                .as_ref()
                .is_some_and(|tls| tls.client_ca_file.is_some())
    }
}

/// The environment variable with this host's address, used if `bind` is a wildcard address. A pod
/// learns its address only when it starts.
const HOST: &str = "TRUEMIRROR_HOST";

/// Reads the table, if it is there.
pub(super) fn read_takeover(section: &Section<'_>) -> Option<Takeover> {
    const BROKER_ID: &str = "a node.id that no broker or controller uses, a whole number from 0";

    let security = section.read("security", read_security);
    let tls = section.read("tls", read_server_tls);
    let sasl = section.read("sasl", read_login);
    if !section.is_there() {
        return None;
    }

    let example = "[\"controller-1.example.org:9093\"]";
    let controllers = read_servers(section, "controllers", example, &security);
    let controllers = controllers
        .into_iter()
        .map(|server| server.address)
        .collect();

    section.require("broker_id", "900");
    let broker_id = section.integer("broker_id", 0, 0..=i32::MAX, BROKER_ID);
    let advertised = read_advertised(section);
    let host = std::env::var(HOST).ok().filter(|host| !host.is_empty());
    let bind = read_bind(section, advertised.is_some() || host.is_some())?;
    let advertised = advertised.unwrap_or_else(|| default_advertised(bind, host));

    Some(Takeover {
        controllers,
        broker_id,
        bind,
        advertised,
        security,
        tls,
        sasl,
    })
}

/// Reads `bind`. Brokers cannot connect to 0.0.0.0, so a wildcard address is accepted only if this
/// host's name is configured separately (`has_host_name`).
fn read_bind(section: &Section<'_>, has_host_name: bool) -> Option<SocketAddr> {
    const EXAMPLE: &str = "\"10.0.0.5:9095\"";
    let text = section.required_text("bind", EXAMPLE)?;

    let is_reachable =
        |bind: &SocketAddr| bind.port() > 0 && (has_host_name || !bind.ip().is_unspecified());
    let bind = text.text.parse().ok().filter(is_reachable);
    if bind.is_none() {
        let message = format!(
            "found {:?}, allowed: an IP address of this host that the brokers can reach, with a \
             port, such as {EXAMPLE}; or 0.0.0.0 with a port, if the advertised setting or the \
             variable {HOST} names this host",
            text.text
        );
        section.report("bind", text.at, &message);
    }
    bind
}

fn default_advertised(bind: SocketAddr, host: Option<String>) -> Address {
    let host = match host {
        Some(host) if bind.ip().is_unspecified() => host,
        _ => bind.ip().to_string(),
    };
    Address {
        host: host.into(),
        port: bind.port(),
    }
}

fn read_login(section: &Section<'_>) -> Option<Login> {
    let username = section.optional_text("username");
    let password = read_secret_source(section, "password_file", "password_env");

    if section.is_there() {
        section.require("username", "\"kafka\"");
        let example = "\"/etc/truemirror/broker-password\"";
        if password.is_none() {
            section.require("password_file", example);
        }
    }

    Some(Login {
        username: username?.text,
        password: password?,
    })
}
