//! Detects the security protocol of one cluster, and prompts for missing settings. Must not change
//! the cluster.

use std::sync::Arc;
use std::time::Duration;

use truemirror_config::{ConfigErrors, Security};
use truemirror_domain::address::{Address, BadAddress};
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_kafka::admin::acls::has_no_authorizer;
use truemirror_kafka::cluster::{Cluster, ClusterError, ClusterOptions, Lane, Metadata, Topics};
use truemirror_kafka::network::dial::Secured;

use super::arguments::Servers;
use super::files::Files;
use super::missing::Missing;
use super::prompt::Prompt;
use super::security::{Keys, MissingSetting, missing_setting};
use super::text::Detected;
use super::{InitError, print};

/// Time limit of a request for a token or for ACLs.
const LIMIT: Duration = Duration::from_secs(10);

/// The settings of one cluster before any prompt.
#[derive(Debug, Default)]
pub(super) struct Given {
    pub(super) servers: Servers,
    pub(super) keys: Keys,
}

/// The argument with the addresses of a cluster.
pub(super) const fn flag(side: Side) -> &'static str {
    match side {
        Side::Source => "--source",
        Side::Destination => "--destination",
    }
}

/// Detects the security protocol of the cluster, and prompts for each missing key. `like` has the
/// defaults of the prompts.
pub(super) async fn detect(
    side: Side,
    given: &Given,
    like: &Keys,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<Detected, InitError> {
    let flag = flag(side);
    let question = match side {
        Side::Source => "Source, the cluster to copy from",
        Side::Destination => "Destination, the cluster to copy to",
    };
    let question = format!("{question} (host:port, more with commas)");
    let security_flag = format!("{flag}-security");
    let (mut servers, mut keys) = if given.servers.addresses.is_empty() {
        let prompt = prompt.ok_or(InitError::Missing { flag })?;
        prompt.read(&question, None, |answer| typed(answer, &given.keys))?
    } else {
        let keys = given.keys.with_schemes(&given.servers.schemes);
        let keys = keys.map_err(|reason| InitError::Usage(format!("{flag}: {reason}")))?;
        (given.servers.addresses.clone(), keys)
    };
    // The error of the first try, while TLS is a guess.
    let mut before_tls = None;
    loop {
        let security = keys
            .security(&security_flag)
            .map_err(|errors| unusable(side, &keys, errors))?;
        let error = match metadata(side, &servers, &security).await? {
            Ok((metadata, may_hide_topics)) => {
                let found = Detected {
                    servers,
                    keys,
                    metadata,
                    protocol: security.protocol(),
                    principal: security.principal(),
                    may_hide_topics,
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
        let reason = match keys.properties_file() {
            Some(file) => format!("{reason}; the security settings of the {side} are in {file}"),
            None => reason,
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
        if missing_setting.is_some() && keys.is_empty() || keys.properties_file().is_some() {
            let read = |file: &str| match file {
                "none" => Ok(None),
                file => {
                    let found = Keys::new(&[("properties_file".to_owned(), file.to_owned())]);
                    found
                        .security(file)
                        .map(|_| Some(found))
                        .map_err(|errors| errors.to_string())
                }
            };
            if let Some(found) = prompt.read(
                &format!("A client.properties for the {side}"),
                Some("none"),
                read,
            )? {
                keys = found;
                continue;
            }
        }
        match missing_setting {
            None => {
                let known = listed(&servers);
                (servers, keys) =
                    prompt.read(&question, Some(&known), |answer| typed(answer, &keys))?;
            }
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

/// Reads the brokers and topics of the cluster, and finds out if an authorizer may hide topics.
async fn metadata(
    side: Side,
    servers: &[Address],
    security: &Security,
) -> Result<Result<(Arc<Metadata>, bool), ClusterError>, BadAddress> {
    let servers = servers.iter().map(Address::to_string).collect();
    let cluster = Cluster::new(ClusterOptions {
        secured: Secured::for_command(security, &side.to_string(), LIMIT),
        ..ClusterOptions::new(side, servers)
    })?;
    let answer = match cluster.refresh(Topics::All).await {
        Ok(metadata) => Ok((metadata, !lacks_authorizer(&cluster).await)),
        Err(error) => Err(error),
    };
    cluster.close().await;
    Ok(answer)
}

/// The faults of a properties file have no place among the arguments.
fn unusable(side: Side, keys: &Keys, errors: ConfigErrors) -> InitError {
    if keys.properties_file().is_none() {
        return errors.into();
    }
    let faults = errors.faults.iter();
    let lines =
        faults.map(|fault| format!("security of the {side}: {}: {}", fault.key, fault.message));
    InitError::Import(lines.collect::<Vec<_>>().join("\n"))
}

/// True if the cluster says that it has no authorizer.
async fn lacks_authorizer(cluster: &Cluster) -> bool {
    let Ok(connection) = cluster.any(Lane::Control).await else {
        return false;
    };
    has_no_authorizer(&connection, LIMIT).await
}

/// Typed addresses, and the keys for them.
fn typed(answer: &str, keys: &Keys) -> Result<(Vec<Address>, Keys), String> {
    let servers = Servers::parse(answer).map_err(|error| error.to_string())?;
    Ok((servers.addresses, keys.with_schemes(&servers.schemes)?))
}

fn listed(servers: &[Address]) -> String {
    let texts: Vec<String> = servers.iter().map(Address::to_string).collect();
    texts.join(",")
}
