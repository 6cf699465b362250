//! The step of `truemirror init` that connects to a cluster's KRaft controllers, which truemirror
//! needs for a takeover. It detects their security settings, and rejects addresses of brokers or of
//! another cluster. It changes nothing on the cluster.

use std::time::Duration;

use truemirror_config::Security;
use truemirror_domain::address::Address;
use truemirror_kafka::cluster::ClusterError;
use truemirror_kafka::network::connect::ConnectError;
use truemirror_takeover::probes::{Node, probe_controller};

use crate::init::arguments::Servers;
use crate::init::cluster_input::{given_servers, typed_servers};
use crate::init::draft::Detected;
use crate::init::files::Files;
use crate::init::names::flag;
use crate::init::negotiation::{Negotiation, Next};
use crate::init::prompt::Prompt;
use crate::init::security::Keys;
use crate::init::{InitError, print};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Tests the `given` controllers, or asks for some. `None` if the operator names none.
pub(super) async fn choose(
    cluster: &Detected,
    mut given: Option<&Servers>,
    given_keys: &Keys,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<Option<(Vec<Address>, Keys)>, InitError> {
    let name = &cluster.name;
    let flag = format!("{}-controllers", flag(name.side));
    let question = format!("Controllers of {name} (host:port, comma-separated)");

    loop {
        let named = match (given.take(), prompt) {
            (Some(servers), _) => Some(given_servers(servers, given_keys, &flag)?),
            (None, Some(prompt)) => {
                prompt.optional(&question, |answer| typed_servers(answer, given_keys))?
            }
            (None, None) => None,
        };
        let Some((addresses, keys)) = named else {
            return Ok(None);
        };

        let mut negotiation = Negotiation::new(name.controllers(), keys, &cluster.keys);
        let contact = connect(cluster, &addresses, &mut negotiation, prompt, files).await?;
        match (contact, prompt) {
            (Contact::Made, _) => {
                let protocol = negotiation.security()?.protocol();
                print(&format!("controllers of {name}: {protocol}\n"))?;
            }
            (Contact::Refused { .. }, Some(_)) => continue,
            (Contact::Refused { reason }, None) => {
                let remedy = format!("\n  correct {flag}");
                return Err(InitError::Unreachable { reason, remedy });
            }
            (Contact::OutOfReach { reason }, _) => {
                if !keeps_untested(cluster, reason, &mut negotiation, prompt)? {
                    continue;
                }
                print(&format!(
                    "WARNING: this host cannot reach the controllers of {name}. To test them, run \
                     truemirror check at {name}\n"
                ))?;
            }
        }

        return Ok(Some((addresses, negotiation.keys)));
    }
}

/// The outcome of connecting. In a terminal, the operator has already seen each reason.
enum Contact {
    Made,
    Refused { reason: String },
    OutOfReach { reason: String },
}

async fn connect(
    cluster: &Detected,
    addresses: &[Address],
    negotiation: &mut Negotiation<'_>,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<Contact, InitError> {
    loop {
        let error = match find_wrong_server(cluster, addresses, &negotiation.security()?).await {
            Ok(None) => return Ok(Contact::Made),
            Ok(Some(reason)) => {
                if let Some(prompt) = prompt {
                    prompt.show(&format!("  {reason}"))?;
                }
                return Ok(Contact::Refused { reason });
            }
            Err(error) => error,
        };

        let is_out_of_reach = is_out_of_reach(&error);
        match negotiation.after_failure(error, prompt, files)? {
            Next::TryAgain => {}
            Next::OtherAddress { reason } if is_out_of_reach => {
                return Ok(Contact::OutOfReach { reason });
            }
            Next::OtherAddress { reason } => return Ok(Contact::Refused { reason }),
        }
    }
}

/// Describes the first server that is not a controller of this cluster. Some controllers may be
/// down, but at least one must respond.
async fn find_wrong_server(
    cluster: &Detected,
    addresses: &[Address],
    security: &Security,
) -> Result<Option<String>, ClusterError> {
    let name = &cluster.name;
    let own_id = cluster.metadata.cluster_id.as_deref();
    let mut has_answer = false;
    let mut last_error = None;

    for address in addresses {
        match probe_controller(address, security, TIMEOUT).await {
            Ok(Node::Broker) => {
                return Ok(Some(format!(
                    "{address} is a broker. The controllers are in its controller.quorum.voters or \
                     controller.quorum.bootstrap.servers"
                )));
            }
            Ok(Node::Controller {
                cluster_id: Some(id),
            }) if own_id != Some(&id) => {
                return Ok(Some(format!(
                    "{address} is a controller, but not of {name}"
                )));
            }
            Ok(Node::Controller { .. }) => has_answer = true,
            Err(error) if is_out_of_reach(&error) => last_error = Some(error),
            Err(error) => return Err(error),
        }
    }

    match last_error {
        Some(error) if !has_answer => Err(error),
        _ => Ok(None),
    }
}

const fn is_out_of_reach(error: &ClusterError) -> bool {
    use ConnectError::{NoAddress, Resolve, Tcp, TimedOut};

    matches!(
        error,
        ClusterError::Connect {
            source: Resolve { .. } | NoAddress { .. } | Tcp { .. } | TimedOut { .. },
            ..
        }
    )
}

/// Decides whether to keep controller addresses that this host cannot reach. Often only hosts near
/// a cluster can reach its controllers. The operator must then state their security settings,
/// because they cannot be detected without a connection.
fn keeps_untested(
    cluster: &Detected,
    reason: String,
    negotiation: &mut Negotiation<'_>,
    prompt: Option<&Prompt>,
) -> Result<bool, InitError> {
    let name = &cluster.name;
    let is_stated = !negotiation.keys.is_protocol_unknown();
    let Some(prompt) = prompt else {
        if is_stated {
            return Ok(true);
        }
        let remedy = format!(
            "\n  if the address is correct and only hosts at {name} can reach it, add \
             {}protocol=PROTOCOL",
            name.controllers().key_prefix
        );
        return Err(InitError::Unreachable { reason, remedy });
    };

    let question =
        format!("Keep the addresses anyway, because only hosts at {name} can reach them?");
    let keeps = prompt.confirm(&question, "no")?;
    if keeps && !is_stated {
        prompt
            .show("  controllers that use TLS or authentication need a file with these settings")?;
        negotiation.ask_for_properties_file(prompt)?;
    }
    Ok(keeps)
}
