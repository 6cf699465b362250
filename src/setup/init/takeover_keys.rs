//! The settings of `[destination.takeover]` that `truemirror init` collects for one cluster, and
//! their TOML form. They are the controller addresses, a broker ID, and the port that the other
//! brokers connect to.

use truemirror_config::{ConfigErrors, Takeover};
use truemirror_domain::address::Address;
use truemirror_takeover::probes::BrokerSecurity;

use super::security::Keys;
use crate::quoting::list;

/// The only setting of `--destination-takeover` and `--source-takeover` that is not written to the
/// file, because the daemon reads it from the brokers.
pub(super) const PROTOCOL_KEY: &str = "inter_broker_protocol";

pub(super) const PROTOCOLS: &str = "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";

#[derive(Clone, Debug, Default)]
pub(super) struct TakeoverKeys {
    pub(super) controllers: Vec<Address>,
    pub(super) broker_id: Option<i32>,
    /// `bind` and `advertised`.
    pub(super) port: Keys,
    pub(super) tls: Keys,
    pub(super) sasl: Keys,
    /// For connections to the controllers.
    pub(super) security: Keys,
    /// The value of [`PROTOCOL_KEY`].
    pub(super) stated_security: Option<BrokerSecurity>,
}

impl TakeoverKeys {
    /// Takes the `KEY=VALUE` pairs of such a command-line flag. Unknown keys are rejected only
    /// later, by [`Self::parsed`].
    pub(super) fn new(pairs: &[(String, String)]) -> Result<Self, String> {
        let mut keys = Self::default();
        let mut security = Vec::new();
        for (name, text) in pairs {
            match name.split_once('.') {
                Some(("tls", name)) => keys.tls.set(name, text),
                Some(("sasl", name)) => keys.sasl.set(name, text),
                Some(("security", name)) => security.push((name.to_owned(), text.clone())),
                _ if name == PROTOCOL_KEY => keys.stated_security = Some(broker_security(text)?),
                _ if name == "broker_id" => {
                    let id = text
                        .parse()
                        .map_err(|_| "broker_id must be a whole number")?;
                    keys.broker_id = Some(id);
                }
                _ => keys.port.set(name, text),
            }
        }

        keys.security = Keys::new(&security);
        Ok(keys)
    }

    pub(super) fn has_login(&self) -> bool {
        !self.sasl.is_empty()
    }

    /// True if the port accepts a peer with neither SASL credentials nor a client certificate.
    pub(super) fn allows_anonymous(&self) -> bool {
        !self.has_login() && self.tls.get("client_ca_file").is_none()
    }

    /// A line with a dotted key for each value. `prefix` is the path to the table.
    pub(super) fn lines(&self, prefix: &str) -> String {
        let mut lines = format!("{prefix}controllers = {}\n", list(&self.controllers));
        if let Some(id) = self.broker_id {
            lines.push_str(&format!(
                "{prefix}broker_id = {id}   # must not be the node.id of any broker or controller\n"
            ));
        }

        for (table, text) in [
            ("", self.port.entry_lines()),
            ("tls.", self.tls.entry_lines()),
            ("sasl.", self.sasl.entry_lines()),
            ("security.", self.security.lines()),
        ] {
            lines.extend(text.lines().map(|line| format!("{prefix}{table}{line}\n")));
        }
        lines
    }

    /// Parses the settings as the configuration loader would. `flag` names them in error messages.
    pub(super) fn parsed(&self, flag: &str) -> Result<Takeover, ConfigErrors> {
        truemirror_config::parse_takeover(flag, &self.lines(""))
    }
}

/// Reads Kafka's name of a security protocol.
pub(super) fn broker_security(protocol: &str) -> Result<BrokerSecurity, String> {
    match protocol.to_ascii_uppercase().as_str() {
        known @ ("PLAINTEXT" | "SSL" | "SASL_PLAINTEXT" | "SASL_SSL") => Ok(BrokerSecurity {
            has_tls: known.ends_with("SSL"),
            has_login: known.starts_with("SASL"),
        }),
        _ => Err(format!("the protocol must be {PROTOCOLS}")),
    }
}
