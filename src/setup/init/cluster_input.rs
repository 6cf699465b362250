//! The step of `truemirror init` that connects to one cluster. It detects the security protocol by
//! trial, prompts for any missing address or credentials, and reads the cluster's metadata. It
//! changes nothing on the cluster.

use std::path::Path;
use std::time::Duration;

use truemirror_config::{Security, properties_file_warning};
use truemirror_domain::address::{Address, BadAddress};
use truemirror_kafka::admin::acls::{AclSupport, acl_support};
use truemirror_kafka::admin::tiering::TieredStorage;
use truemirror_kafka::cluster::{Cluster, ClusterError, ClusterOptions, Lane, Topics};
use truemirror_kafka::network::dial::Secured;
use truemirror_takeover::probes::probe_brokers;

use super::arguments::Servers;
use super::draft::Detected;
use super::files::Files;
use super::names::{ClusterName, flag};
use super::negotiation::{Negotiation, Next};
use super::prompt::Prompt;
use super::security::Keys;
use super::{InitError, print};

/// Time limit of a request for a token, ACLs or configs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of one cluster before any prompt.
#[derive(Clone, Debug)]
pub(super) struct Given {
    pub(super) name: ClusterName,
    pub(super) servers: Servers,
    pub(super) keys: Keys,
}

/// Detects the cluster's security protocol, and prompts for each missing setting. `previous_keys`
/// supplies the defaults for the prompts.
pub(super) async fn detect(
    given: &Given,
    previous_keys: &Keys,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<Detected, InitError> {
    let name = &given.name;
    let flag = flag(name.side);
    let question = format!("Brokers of {name} (host:port, comma-separated)");
    let (mut servers, keys) = if given.servers.addresses.is_empty() {
        let prompt = prompt.ok_or(InitError::Missing { flag })?;
        prompt.read(&question, None, |answer| typed_servers(answer, &given.keys))?
    } else {
        given_servers(&given.servers, &given.keys, flag)?
    };

    let properties_file = keys.properties_file().map(Path::new);
    if let Some(warning) = properties_file.and_then(properties_file_warning) {
        print(&format!("WARNING: {warning}\n"))?;
    }

    let mut negotiation = Negotiation::new(name.brokers(), keys, previous_keys);
    loop {
        let security = negotiation.security()?;
        let error = match probe(name, &servers, &negotiation.keys, &security).await? {
            Ok(detected) => {
                print(&format!("{}: {}\n", name.word(), detected.summary()))?;
                return Ok(detected);
            }
            Err(error) => error,
        };

        if let Next::OtherAddress { reason } = negotiation.after_failure(error, prompt, files)? {
            let remedy = String::new();
            let prompt = prompt.ok_or(InitError::Unreachable { reason, remedy })?;
            let known = listed(&servers);
            (servers, negotiation.keys) = prompt.read(&question, Some(&known), |answer| {
                typed_servers(answer, &negotiation.keys)
            })?;
        }
    }
}

/// Reads the cluster's brokers and topics, and finds out whether an authorizer may hide topics. The
/// inner error is a failed connection, which other security settings may fix. The outer error is an
/// invalid address.
async fn probe(
    name: &ClusterName,
    servers: &[Address],
    keys: &Keys,
    security: &Security,
) -> Result<Result<Detected, ClusterError>, BadAddress> {
    let addresses = servers.iter().map(Address::to_string).collect();
    let cluster = Cluster::new(ClusterOptions {
        secured: Secured::for_command(security, &name.word(), REQUEST_TIMEOUT),
        ..ClusterOptions::new(name.side, addresses)
    })?;

    let answer = match cluster.refresh(Topics::All).await {
        Ok(metadata) => Ok(Detected {
            name: name.clone(),
            servers: servers.to_vec(),
            keys: keys.clone(),
            metadata,
            protocol: security.protocol(),
            principal: security.principal(),
            acl_support: probe_acls(&cluster).await,
            has_iam: cluster.tools().has_iam(),
            has_tiered_storage: TieredStorage::of(&cluster).is_enabled().await == Some(true),
            takeover_support: probe_brokers(&cluster, REQUEST_TIMEOUT).await,
            takeover: None,
        }),
        Err(error) => Err(error),
    };
    cluster.close().await;
    Ok(answer)
}

async fn probe_acls(cluster: &Cluster) -> AclSupport {
    match cluster.any(Lane::Control).await {
        Ok(connection) => acl_support(&connection, REQUEST_TIMEOUT).await,
        Err(_) => AclSupport::Acls,
    }
}

/// The addresses given with `flag`, and the security settings adjusted to their protocol prefixes.
pub(super) fn given_servers(
    servers: &Servers,
    keys: &Keys,
    flag: &str,
) -> Result<(Vec<Address>, Keys), InitError> {
    let keys = keys.with_schemes(&servers.schemes);
    let keys = keys.map_err(|reason| InitError::Usage(format!("{flag}: {reason}")))?;
    Ok((servers.addresses.clone(), keys))
}

/// The addresses typed at a prompt, and the security settings adjusted to their protocol prefixes.
pub(super) fn typed_servers(answer: &str, keys: &Keys) -> Result<(Vec<Address>, Keys), String> {
    let servers = Servers::parse(answer).map_err(|error| error.to_string())?;
    Ok((servers.addresses, keys.with_schemes(&servers.schemes)?))
}

fn listed(servers: &[Address]) -> String {
    let texts: Vec<String> = servers.iter().map(Address::to_string).collect();
    texts.join(",")
}
