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
use truemirror_terminal::stdin::StdinError;

use super::arguments::Servers;
use super::files::Files;
use super::missing::Missing;
use super::prompt::Prompt;
use super::security::{Keys, MissingSetting, missing_setting};
use super::text::Detected;
use super::{InitError, print};

/// Time limit of a request for a token or for ACLs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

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

/// Detects the security protocol of the cluster, and prompts for each missing key. `previous_keys`
/// has the defaults of the prompts.
pub(super) async fn detect(
    side: Side,
    given: &Given,
    previous_keys: &Keys,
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
        prompt.read(&question, None, |answer| typed_servers(answer, &given.keys))?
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
        let error = match probe(side, &servers, &security).await? {
            Ok(probe) => {
                let detected = Detected {
                    servers,
                    keys,
                    metadata: probe.metadata,
                    protocol: security.protocol(),
                    principal: security.principal(),
                    may_hide_topics: probe.may_hide_topics,
                };
                print(&format!("{side}: {}\n", detected.summary()))?;
                return Ok(detected);
            }
            Err(error) => error,
        };

        // Try what needs no answer of the operator.
        let missing_setting = missing_setting(&error, &keys);
        if missing_setting == Some(MissingSetting::Tls) {
            keys.tls = true;
            before_tls = Some(error);
            continue;
        }
        let mut plain_error = before_tls.take();
        if missing_setting.is_some() {
            // The broker has understood the try with TLS, so the guess was right.
            plain_error = None;
        } else if plain_error.is_some() {
            // TLS did not help either.
            keys.tls = false;
        }
        if adapt_login(&mut keys, missing_setting) {
            continue;
        }

        let reason = failure_text(side, &error, plain_error.as_ref(), &keys);
        let Some(prompt) = prompt else {
            let remedy = match missing_setting {
                Some(setting) => format!("; try {}", setting.remedy(&security_flag)),
                None => String::new(),
            };
            return Err(InitError::Unreachable { reason, remedy });
        };
        prompt.show(&format!("  {reason}"))?;

        let may_use_file =
            (missing_setting.is_some() && keys.is_empty()) || keys.properties_file().is_some();
        if may_use_file && let Some(keys_of_file) = prompt_for_properties_file(side, prompt)? {
            keys = keys_of_file;
        } else if let Some(setting) = missing_setting {
            let mut missing = Missing {
                side,
                previous_keys,
                keys: &mut keys,
                prompt,
                files,
            };
            missing.prompt_for(setting)?;
        } else {
            let known = listed(&servers);
            (servers, keys) = prompt.read(&question, Some(&known), |answer| {
                typed_servers(answer, &keys)
            })?;
        }
    }
}

/// Takes the login or the mechanism that the broker asks for. True if the keys are then worth
/// another try without a prompt.
fn adapt_login(keys: &mut Keys, missing_setting: Option<MissingSetting>) -> bool {
    match missing_setting {
        Some(MissingSetting::Mechanism(name)) if keys.get("sasl_mechanism").is_none() => {
            keys.set("sasl_mechanism", name);
            true
        }
        Some(MissingSetting::Login) if keys.is_protocol_unknown() && !keys.login => {
            keys.login = true;
            // The keys may be there, with another protocol in mind.
            keys.get("username").is_some()
        }
        _ => false,
    }
}

/// `plain_error` is the error of an earlier try without TLS.
fn failure_text(
    side: Side,
    error: &ClusterError,
    plain_error: Option<&ClusterError>,
    keys: &Keys,
) -> String {
    let reason = match (error, plain_error) {
        (ClusterError::ClosedAtOnce { side, .. }, _) => format!("the {side} asks for a login"),
        (error, Some(plain)) => format!(
            "{}; a second try with TLS failed too: {}",
            chain(plain),
            chain(error)
        ),
        (error, None) => chain(error).to_string(),
    };

    match keys.properties_file() {
        Some(file) => format!("{reason}; the security settings of the {side} are in {file}"),
        None => reason,
    }
}

/// Keys that point at a valid file of a client; `None` if the operator has no such file.
fn prompt_for_properties_file(side: Side, prompt: &Prompt) -> Result<Option<Keys>, StdinError> {
    let question = format!("A client.properties for the {side}");
    prompt.read(&question, Some("none"), |file| {
        if file == "none" {
            return Ok(None);
        }

        let keys = Keys::new(&[("properties_file".to_owned(), file.to_owned())]);
        keys.security(file).map_err(|errors| errors.to_string())?;
        Ok(Some(keys))
    })
}

/// What a cluster shows at a good connection.
struct Probe {
    metadata: Arc<Metadata>,
    may_hide_topics: bool,
}

/// Reads the brokers and topics of the cluster, and finds out if an authorizer may hide topics.
/// Other keys can mend the inner error, but not the outer one.
async fn probe(
    side: Side,
    servers: &[Address],
    security: &Security,
) -> Result<Result<Probe, ClusterError>, BadAddress> {
    let servers = servers.iter().map(Address::to_string).collect();
    let cluster = Cluster::new(ClusterOptions {
        secured: Secured::for_command(security, &side.to_string(), REQUEST_TIMEOUT),
        ..ClusterOptions::new(side, servers)
    })?;

    let answer = match cluster.refresh(Topics::All).await {
        Ok(metadata) => Ok(Probe {
            metadata,
            may_hide_topics: !lacks_authorizer(&cluster).await,
        }),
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
    has_no_authorizer(&connection, REQUEST_TIMEOUT).await
}

/// Typed addresses, and the keys for them.
fn typed_servers(answer: &str, keys: &Keys) -> Result<(Vec<Address>, Keys), String> {
    let servers = Servers::parse(answer).map_err(|error| error.to_string())?;
    Ok((servers.addresses, keys.with_schemes(&servers.schemes)?))
}

fn listed(servers: &[Address]) -> String {
    let texts: Vec<String> = servers.iter().map(Address::to_string).collect();
    texts.join(",")
}
