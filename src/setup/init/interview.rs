//! Completes a request: looks at the clusters, and asks the operator for all that is still open.
//! Must not write the configuration.

use truemirror_config::is_topic_name;
use truemirror_domain::side::Side;
use truemirror_kafka::cluster::Metadata;
use truemirror_terminal::selection::{Selection, literal, topic_list};
use truemirror_terminal::stdin::StdinError;

use super::arguments::{InitArgs, Servers, cluster_names};
use super::cluster_input::{Given, detect};
use super::files::Files;
use super::prompt::Prompt;
use super::request::{Request, Requested};
use super::security::Keys;
use super::text::{Detected, Draft, Settings, shortened, user_topics};
use super::{InitError, old_copies, print};

/// The default name of the mirror.
const DEFAULT_NAME: &str = "source-to-destination";

const WAY_BACK: &str = "Do you want to switch back later? truemirror then runs at both clusters.";

/// Decides whether copies get the prefix that MirrorMaker 2 gives them.
pub(super) fn choose_names(
    request: &mut Request,
    args: &InitArgs,
    prompt: Option<&Prompt>,
) -> Result<(), InitError> {
    let mut mirrors = request.mirrors.iter();
    let Some(prefix) = mirrors.find_map(|mirror| mirror.prefix.clone()) else {
        return Ok(());
    };

    let is_decided = args.keep_prefix || args.pair.is_some();
    let keeps_prefix = match prompt {
        Some(prompt) if !is_decided => {
            let question =
                format!("MirrorMaker 2 calls the copy of orders {prefix}orders. Keep such names?");
            prompt.confirm(&question, "yes")?
        }
        _ => args.keep_prefix,
    };

    if keeps_prefix {
        for mirror in &mut request.mirrors {
            mirror.settings.prefix = mirror.prefix.take();
        }
    } else {
        let reason = format!(
            "topics keep their names; the copy of orders is orders, not {prefix}orders. See \
             --keep-prefix"
        );
        request.notes.warn("replication.policy.class", &reason);
    }
    Ok(())
}

/// Connects to the source of each mirror, and then to the destination. The keys of each cluster are
/// the defaults in the prompts for the next one.
pub(super) async fn detect_clusters(
    request: &Request,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<(Vec<Detected>, Detected), InitError> {
    let mut sources = Vec::new();
    let mut previous_keys = Keys::default();
    for mirror in &request.mirrors {
        let source = detect(Side::Source, &mirror.source, &previous_keys, prompt, files).await?;
        if let Some(why) = source.why_no_topics() {
            print(&format!("  {why}\n"))?;
        }
        previous_keys = source.keys.clone();
        sources.push(source);
    }

    let given = &request.destination;
    let mut destination = detect(Side::Destination, given, &previous_keys, prompt, files).await?;
    while let Some(id) = destination.metadata.cluster_id.clone()
        && sources
            .iter()
            .any(|source| source.metadata.cluster_id.as_ref() == Some(&id))
    {
        let error = InitError::SameCluster { id };
        let Some(prompt) = prompt else {
            return Err(error);
        };
        prompt.show(&format!("  {error}"))?;

        // Without addresses, `detect` asks for them.
        let given = Given {
            servers: Servers::default(),
            keys: given.keys.clone(),
        };
        destination = detect(
            Side::Destination,
            &given,
            &previous_keys,
            Some(prompt),
            files,
        )
        .await?;
    }

    Ok((sources, destination))
}

/// Decides the topics, the way back, the ACLs and the name of one mirror.
pub(super) fn draft(
    mirror: &Requested,
    source: Detected,
    destination: &Detected,
    args: &InitArgs,
    prompt: Option<&Prompt>,
) -> Result<Draft, InitError> {
    let topics = choose_topics(&mirror.topics, &source.metadata, prompt)?;
    let mut settings = Settings {
        pair: args.pair.clone(),
        copies_acls: args.copy_acls,
        ..mirror.settings.clone()
    };

    if let Some(prompt) = prompt {
        if settings.pair.is_none() && mirror.name.is_none() && prompt.confirm(WAY_BACK, "yes")? {
            let question = "Names of the source and the destination";
            settings.pair = Some(prompt.read(question, Some("main,backup"), cluster_names)?);
        }
        if !settings.copies_acls && source.may_hide_topics && destination.may_hide_topics {
            let question = "Copy the ACLs, so that applications can work at the destination?";
            settings.copies_acls = prompt.confirm(question, "yes")?;
        }
    }

    if settings.pair.is_some()
        && let Some(prefix) = &mirror.prefix
    {
        let patterns = old_copies::patterns(prefix, &source.metadata, &destination.metadata);
        if !patterns.is_empty() {
            print(&format!(
                "mirror.topics.exclude gets {}: a pair would copy MirrorMaker 2's copies back to \
                 the source\n",
                shortened(&patterns)
            ))?;
        }
        settings.exclude.extend(patterns);
    }

    let name = match (&mirror.name, &settings.pair) {
        (Some(name), _) => name.clone(),
        (None, Some(names)) => format!("{}-to-{}", names.source, names.destination),
        (None, None) => choose_mirror_name(prompt)?,
    };
    Ok(Draft {
        name,
        source,
        topics,
        settings,
        prefix: mirror.prefix.clone(),
    })
}

fn choose_mirror_name(prompt: Option<&Prompt>) -> Result<String, StdinError> {
    let Some(prompt) = prompt else {
        return Ok(DEFAULT_NAME.to_owned());
    };

    let question = "Name of the mirror, for commands and metrics";
    prompt.read(question, Some(DEFAULT_NAME), |name| {
        if is_topic_name(name) {
            Ok(name.to_owned())
        } else {
            Err("allowed: 1 to 249 of the characters a-z A-Z 0-9 . _ -".to_owned())
        }
    })
}

/// The expressions for `mirror.topics.include`.
fn choose_topics(
    given: &[String],
    source: &Metadata,
    prompt: Option<&Prompt>,
) -> Result<Vec<String>, InitError> {
    if !given.is_empty() {
        return Ok(given.to_vec());
    }

    let names: Vec<&str> = user_topics(source).into_keys().collect();
    let all_topics = || names.iter().map(|name| literal(name)).collect();
    let Some(prompt) = prompt else {
        return if names.is_empty() {
            Err(InitError::NoTopics)
        } else {
            Ok(all_topics())
        };
    };

    let default = (!names.is_empty()).then(|| format!("all {}", names.len()));
    if default.is_some() {
        prompt.show(&format!("  topics of the source: {}", shortened(&names)))?;
    } else {
        prompt.show("  .* includes all topics, also those of the future")?;
    }

    let chosen = prompt.read(
        "Topics to mirror: names or regular expressions, separated by commas",
        default.as_deref(),
        |answer| {
            if Some(answer) == default.as_deref() {
                return Ok(all_topics());
            }
            let list = topic_list(answer).map_err(|error| error.to_string())?;
            Ok(Selection::of(&[list]).included())
        },
    )?;
    Ok(chosen)
}
