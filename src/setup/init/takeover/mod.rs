//! The step of `truemirror init` that completes `[destination.takeover]` for one cluster, if the
//! operator names its controllers. No broker is registered here.

mod controllers;
mod port;

use truemirror_domain::types::BrokerId;
use truemirror_takeover::probes::Support;

use super::InitError;
use super::arguments::TakeoverArgs;
use super::draft::Detected;
use super::files::Files;
use super::names::flag;
use super::prompt::Prompt;
use super::takeover_keys::TakeoverKeys;

/// The first broker id to try for truemirror. It is far from the ids that brokers and controllers
/// usually have.
const FIRST_BROKER_ID: i32 = 900;

pub(super) const BENEFIT: &str = "With controller access, a repair truncates the log instead of \
                                  mirroring the topic again, and old or transactional topics sync \
                                  faster.";

/// Collects the takeover settings. Returns `None` if truemirror is to work without the controllers
/// of this cluster.
pub(super) async fn choose(
    cluster: &Detected,
    args: &TakeoverArgs,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<Option<TakeoverKeys>, InitError> {
    let name = &cluster.name;
    let servers = args.controllers(name.side);
    if let Support::Impossible { cause } = &cluster.takeover_support {
        let reason = format!("truemirror cannot use the controllers of {name}: {cause}");
        if servers.is_some() {
            let remedy = format!("\n  run init without {}-controllers", flag(name.side));
            return Err(InitError::Unreachable { reason, remedy });
        }
        if let Some(prompt) = prompt {
            prompt.show(&format!("  {reason}"))?;
        }
        return Ok(None);
    }

    let refused = |reason: String| InitError::Usage(format!("{}: {reason}", name.takeover_flag()));
    let mut keys = TakeoverKeys::new(args.keys(name.side)).map_err(refused)?;
    let is_free = |id: &i32| !cluster.metadata.brokers.contains_key(&BrokerId(*id));
    match keys.broker_id {
        Some(id) if !is_free(&id) => {
            return Err(refused(format!(
                "a broker of {name} has the id {id}: choose another broker_id"
            )));
        }
        Some(_) => {}
        None => keys.broker_id = (FIRST_BROKER_ID..i32::MAX).find(is_free),
    }

    let chosen = controllers::choose(cluster, servers, &keys.security, prompt, files).await?;
    let Some(controllers) = chosen else {
        return Ok(None);
    };
    (keys.controllers, keys.security) = controllers;

    match prompt {
        Some(prompt) => port::ask(cluster, keys, prompt, files).await,
        None => port::require(cluster, keys).await.map(Some),
    }
}
