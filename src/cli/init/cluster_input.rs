//! Detects the security protocol of one cluster, and prompts for missing settings. Must send no other request than Metadata.

use std::sync::Arc;
use std::time::Duration;

use super::files::Files;
use super::missing::Missing;
use super::prompt::Prompt;
use super::security::{Keys, MissingSetting, missing_setting};
use super::text::Detected;
use super::{InitError, print};
use crate::config::Security;
use crate::domain::address::{Address, BadAddress};
use crate::domain::error_chain::chain;
use crate::kafka::cluster::{Cluster, ClusterError, ClusterOptions, Metadata, Side, Topics};
use crate::kafka::dial::Secured;

/// Time limit of a request for a token.
const TOKEN_LIMIT: Duration = Duration::from_secs(10);

/// Detects the security protocol of the cluster, and prompts for each missing key. `like` has the defaults of the prompts.
pub(super) async fn detect(
    side: Side,
    servers: &[Address],
    keys: &[(String, String)],
    like: &Keys,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<Detected, InitError> {
    let (mut servers, mut keys) = (servers.to_vec(), Keys::new(keys));
    let (flag, question) = match side {
        Side::Source => ("--source", "Source, the cluster to copy from"),
        Side::Destination => ("--destination", "Destination, the cluster to copy to"),
    };
    let question = format!("{question} (host:port, more with commas)");
    let security_flag = format!("{flag}-security");
    if servers.is_empty() {
        let prompt = prompt.ok_or(InitError::Missing { flag })?;
        servers = prompt.read(&question, None, addresses)?;
    }
    // The error of the first try, while TLS is a guess.
    let mut before_tls = None;
    loop {
        let security = keys.security(&security_flag)?;
        let error = match metadata(side, &servers, &security).await? {
            Ok(metadata) => {
                let found = Detected {
                    servers,
                    keys,
                    metadata,
                };
                print(&format!("{side}: {}\n", found.summary()))?;
                return Ok(found);
            }
            Err(error) => error,
        };
        let missing_setting = missing_setting(&error, &keys);
        if missing_setting == Some(MissingSetting::Tls) {
            keys.tls = true;
            before_tls = Some(error);
            continue;
        }
        let plain_error = before_tls.take().filter(|_| missing_setting.is_none());
        // TLS did not help either.
        keys.tls &= plain_error.is_none();
        if let Some(MissingSetting::Mechanism(name)) = missing_setting
            && keys.get("sasl_mechanism").is_none()
        {
            keys.set("sasl_mechanism", name);
            continue;
        }
        if let Some(MissingSetting::Login) = missing_setting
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
        let Some(prompt) = prompt else {
            let remedy =
                missing_setting.map(|missing_setting| missing_setting.remedy(&security_flag));
            let remedy = remedy.map(|remedy| format!("; try {remedy}"));
            return Err(InitError::Unreachable {
                reason,
                remedy: remedy.unwrap_or_default(),
            });
        };
        prompt.show(&format!("  {reason}"))?;
        match missing_setting {
            None => servers = prompt.read(&question, Some(&listed(&servers)), addresses)?,
            Some(missing_setting) => {
                let mut missing = Missing {
                    side,
                    like,
                    keys: &mut keys,
                    prompt,
                    files,
                };
                missing.prompt_for(missing_setting)?;
            }
        }
    }
}

/// Reads the brokers and topics of the cluster.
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
