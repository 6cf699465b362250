//! The questions of `truemirror init`. It inspects the clusters and asks the operator for whatever
//! the arguments have left open: cluster names, topics, ACL sync and controller access. The caller
//! writes the configuration.

use truemirror_config::CONFIG_EXCLUDE;
use truemirror_config::is_topic_name;
use truemirror_domain::topics::tiering::TIERING_PATTERNS;
use truemirror_terminal::selection::{Selection, topic_list};
use truemirror_terminal::stdin::StdinError;

use super::arguments::{InitArgs, Servers};
use super::cluster_input::{Given, detect};
use super::draft::{Detected, Draft, Settings, user_topics};
use super::files::Files;
use super::names::MIGRATION_NAMES;
use super::names::STANDBY_NAMES;
use super::prompt::Prompt;
use super::request::{Request, Requested};
use super::security::Keys;
use super::text::shortened;
use super::{InitError, old_copies, print, takeover};

const ALL_TOPICS: &str = ".*";

/// Asks whether this is a migration or a standby, for the names of the clusters (first, so that
/// later questions can use them), and whether failback is wanted. It is skipped if `--migration`,
/// `--pair` or `--from` has already decided this.
pub(super) fn name_clusters(request: &mut Request, prompt: &Prompt) -> Result<(), StdinError> {
    let ([mirror], None) = (
        request.mirrors.as_mut_slice(),
        &request.destination.name.chosen,
    ) else {
        return Ok(());
    };

    let is_migration = prompt.read(
        "Is this a migration or a standby?",
        Some("standby"),
        is_migration,
    )?;
    let (defaults, role) = if is_migration {
        (MIGRATION_NAMES, "new cluster")
    } else {
        (STANDBY_NAMES, "standby")
    };

    let question = "Name of the active cluster, which clients use now";
    let active = prompt.read(question, Some(defaults.source), checked_name)?;
    let question = format!("Name of the {role}, which the topics are mirrored to");
    let standby = prompt.read(&question, Some(defaults.destination), |name| {
        if name == active {
            return Err(format!(
                "{active} is the active cluster: enter a different name"
            ));
        }
        checked_name(name)
    })?;

    let question = format!(
        "Do you want to be able to fail back? truemirror then runs at both {active} and {standby}."
    );
    mirror.settings.is_pair = prompt.confirm(&question, if is_migration { "no" } else { "yes" })?;
    mirror.settings.is_migration = is_migration;
    mirror.source.name.chosen = Some(active);
    request.destination.name.chosen = Some(standby);
    Ok(())
}

fn is_migration(answer: &str) -> Result<bool, String> {
    match answer.to_lowercase().as_str() {
        "migration" | "m" => Ok(true),
        "standby" | "s" => Ok(false),
        _ => Err("type migration to move to a new cluster, or standby to keep both".to_owned()),
    }
}

fn checked_name(name: &str) -> Result<String, String> {
    if is_topic_name(name) {
        Ok(name.to_owned())
    } else {
        Err("allowed: 1 to 249 of the characters a-z A-Z 0-9 . _ -".to_owned())
    }
}

/// Decides whether copies get the prefix that MirrorMaker 2 gives them.
pub(super) fn choose_prefix(
    request: &mut Request,
    args: &InitArgs,
    prompt: Option<&Prompt>,
) -> Result<(), InitError> {
    let mut mirrors = request.mirrors.iter();
    let Some(prefix) = mirrors.find_map(|mirror| mirror.prefix.clone()) else {
        return Ok(());
    };

    let is_decided = args.keep_prefix || args.migration || args.pair.is_some();
    let keeps_prefix = match prompt {
        Some(prompt) if !is_decided => {
            let question =
                format!("MirrorMaker 2 renames orders to {prefix}orders. Keep this prefix?");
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
            "topics keep their names: orders is mirrored as orders, not as {prefix}orders. See \
             --keep-prefix"
        );
        request.notes.warn("replication.policy.class", &reason);
    }
    Ok(())
}

/// Connects to the source of each mirror, and then to the destination. Each cluster's security
/// settings are the defaults in the prompts for the next one.
pub(super) async fn detect_clusters(
    request: &Request,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<(Vec<Detected>, Detected), InitError> {
    let mut sources = Vec::new();
    let mut previous_keys = Keys::default();
    for mirror in &request.mirrors {
        let source = detect(&mirror.source, &previous_keys, prompt, files).await?;
        if let Some(note) = source.no_topics_note() {
            print(&format!("  {note}\n"))?;
        }
        previous_keys = source.keys.clone();
        sources.push(source);
    }

    let given = &request.destination;
    let mut destination = detect(given, &previous_keys, prompt, files).await?;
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
            ..given.clone()
        };
        destination = detect(&given, &previous_keys, Some(prompt), files).await?;
    }

    Ok((sources, destination))
}

/// Decides the topics, the ACLs and the name of one mirror.
pub(super) fn draft(
    mirror: &Requested,
    source: Detected,
    destination: &Detected,
    args: &InitArgs,
    prompt: Option<&Prompt>,
) -> Result<Draft, InitError> {
    let topics = choose_topics(mirror, &source, prompt)?;
    let both_have_acls = source.has_acls() && destination.has_acls();
    let mut settings = Settings {
        copies_acls: both_have_acls && (args.copy_acls || args.migration),
        ..mirror.settings.clone()
    };

    if settings.config_exclude.is_empty()
        && source.has_tiered_storage
        && destination.has_tiered_storage
    {
        let excluded = CONFIG_EXCLUDE
            .iter()
            .filter(|pattern| !TIERING_PATTERNS.contains(pattern));
        settings.config_exclude = excluded.map(ToString::to_string).collect();
        print("Both clusters have tiered storage, so tiered topics stay tiered when mirrored.\n")?;
    }

    if let Some(prompt) = prompt
        && !settings.copies_acls
        && both_have_acls
    {
        let question = format!(
            "Sync the ACLs, so that applications have access on {}?",
            destination.name
        );
        settings.copies_acls = prompt.confirm(&question, "yes")?;
    }

    if settings.is_pair
        && let Some(prefix) = &mirror.prefix
    {
        let patterns = old_copies::patterns(prefix, &source.metadata, &destination.metadata);
        if !patterns.is_empty() {
            print(&format!(
                "adding {} to mirror.topics.exclude: a pair would mirror MirrorMaker 2's copies \
                 back to {}\n",
                shortened(&patterns),
                source.name
            ))?;
        }
        settings.exclude.extend(patterns);
    }

    let direction = format!("{}-to-{}", source.name.word(), destination.name.word());
    Ok(Draft {
        name: mirror.name.clone().unwrap_or(direction),
        source,
        topics,
        settings,
        prefix: mirror.prefix.clone(),
    })
}

/// Decides, for each cluster that can be the standby, whether truemirror gets access to its KRaft
/// controllers, which takeovers need.
pub(super) async fn choose_controllers(
    drafts: &mut [Draft],
    destination: &mut Detected,
    args: &InitArgs,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<(), InitError> {
    if let Some(prompt) = prompt {
        prompt.show(takeover::BENEFIT)?;
    }

    if let [draft] = drafts
        && draft.settings.is_pair
    {
        draft.source.takeover =
            takeover::choose(&draft.source, &args.takeover, prompt, files).await?;
    }
    destination.takeover = takeover::choose(destination, &args.takeover, prompt, files).await?;
    Ok(())
}

/// Chooses the regular expressions for `mirror.topics.include`.
fn choose_topics(
    mirror: &Requested,
    source: &Detected,
    prompt: Option<&Prompt>,
) -> Result<Vec<String>, InitError> {
    if !mirror.topics.is_empty() {
        return Ok(mirror.topics.clone());
    }

    // A list of today's topics would leave out new topics, and topics that an authorizer hides.
    let Some(prompt) = prompt else {
        return Ok(vec![ALL_TOPICS.to_owned()]);
    };

    let names: Vec<&str> = user_topics(&source.metadata).into_keys().collect();
    if !names.is_empty() {
        let visible = if source.may_have_authorizer() {
            " visible"
        } else {
            ""
        };
        prompt.show(&format!(
            "  topics{visible} on {}: {}",
            source.name,
            shortened(&names)
        ))?;
    }
    prompt.show("  .* matches all topics, including future ones")?;

    let chosen = prompt.read(
        "Topics to mirror: names or regular expressions, separated by commas",
        Some(ALL_TOPICS),
        |answer| {
            let list = topic_list(answer).map_err(|error| error.to_string())?;
            Ok(Selection::of(&[list]).included())
        },
    )?;
    Ok(chosen)
}
