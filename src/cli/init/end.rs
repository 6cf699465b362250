//! Finds out how one cluster speaks, and asks for what it wants. Must send no other request than Metadata.

use std::sync::Arc;
use std::time::Duration;

use super::files::Files;
use super::missing::Missing;
use super::person::Person;
use super::security::{Keys, Lack, lack};
use super::text::Found;
use super::{InitError, say};
use crate::config::Security;
use crate::domain::address::{Address, BadAddress};
use crate::domain::error_chain::chain;
use crate::kafka::cluster::{Cluster, ClusterError, ClusterOptions, Metadata, Side, Topics};
use crate::kafka::dial::Secured;

/// Time limit of a request for a token.
const TOKEN_LIMIT: Duration = Duration::from_secs(10);

/// One of the two clusters before it is found.
pub(super) struct End {
    pub(super) side: Side,
    /// The argument for its addresses.
    pub(super) flag: &'static str,
    /// The argument for its security keys.
    pub(super) security: &'static str,
    /// Keys whose values are the usual answers.
    pub(super) like: Keys,
    pub(super) question: &'static str,
}

impl End {
    /// Finds out how the cluster speaks, and asks for each key that it wants.
    pub(super) async fn find(
        &self,
        servers: &[Address],
        mut keys: Keys,
        person: Option<&Person>,
        files: &mut Files,
    ) -> Result<Found, InitError> {
        let mut servers = match (servers, person) {
            ([], Some(person)) => person.ask(self.question, None, addresses)?,
            ([], None) => return Err(InitError::Missing { flag: self.flag }),
            (servers, _) => servers.to_vec(),
        };
        // The error of the first try, while TLS is a guess.
        let mut before_tls = None;
        loop {
            let security = keys.security(self.security)?;
            let error = match metadata(self.side, &servers, &security).await? {
                Ok(metadata) => {
                    let found = Found {
                        servers,
                        keys,
                        metadata,
                    };
                    say(&format!("{}: {}\n", self.side, found.summary()))?;
                    return Ok(found);
                }
                Err(error) => error,
            };
            let mut lack = lack(&error, &keys);
            if lack == Some(Lack::Tls) {
                keys.tls = true;
                before_tls = Some(error);
                continue;
            }
            let plain_error = before_tls.take().filter(|_| lack.is_none());
            // TLS did not help either.
            keys.tls &= plain_error.is_none();
            if let Some(Lack::Mechanism(name)) = lack
                && keys.get("sasl_mechanism").is_none()
            {
                keys.set("sasl_mechanism", name);
                continue;
            }
            if let Some(Lack::Login) = lack
                && keys.is_open()
                && !keys.login
            {
                keys.login = true;
                // The keys may be there, with another protocol in mind.
                if keys.get("username").is_some() {
                    continue;
                }
            }
            let reason = match (error, plain_error) {
                (ClusterError::ClosedAtOnce { side, .. }, _) => {
                    format!("the {side} asks for a login")
                }
                (error, Some(plain)) => format!(
                    "{}; a second try with TLS failed too: {}",
                    chain(&plain),
                    chain(&error)
                ),
                (error, None) => chain(&error).to_string(),
            };
            let Some(person) = person else {
                let remedy = lack.take().map(|lack| lack.remedy(self.security));
                let remedy = remedy.map(|remedy| format!("; try {remedy}"));
                return Err(InitError::Unreachable {
                    reason,
                    remedy: remedy.unwrap_or_default(),
                });
            };
            person.tell(&format!("  {reason}"))?;
            match lack {
                None => servers = person.ask(self.question, Some(&listed(&servers)), addresses)?,
                Some(lack) => {
                    let mut missing = Missing {
                        side: self.side,
                        like: &self.like,
                        keys: &mut keys,
                        person,
                        files,
                    };
                    missing.ask_for(lack)?;
                }
            }
        }
    }
}

/// Asks the cluster for its brokers and topics.
async fn metadata(
    side: Side,
    servers: &[Address],
    security: &Security,
) -> Result<Result<Arc<Metadata>, ClusterError>, BadAddress> {
    let servers = servers.iter().map(Address::to_string).collect();
    let cluster = Cluster::new(ClusterOptions {
        secured: Secured::for_command(security, &side.to_string(), TOKEN_LIMIT),
        ..ClusterOptions::new(side, servers)
    })?;
    let answer = cluster.refresh(Topics::All).await;
    cluster.close().await;
    Ok(answer)
}

fn addresses(answer: &str) -> Result<Vec<Address>, String> {
    let parts = answer.split(',').map(str::trim);
    let parsed: Result<_, BadAddress> = parts.map(str::parse).collect();
    parsed.map_err(|error| error.to_string())
}

fn listed(servers: &[Address]) -> String {
    let texts: Vec<String> = servers.iter().map(Address::to_string).collect();
    texts.join(",")
}
