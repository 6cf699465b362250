//! Merges the arguments of `truemirror init` with an imported MirrorMaker 2 configuration into a
//! `Request`, which holds everything that is known before any connection or prompt. Arguments
//! override imported settings.

use std::path::{Path, PathBuf};

use truemirror_config::{Properties, resolved};
use truemirror_domain::side::Side;
use truemirror_terminal::selection::Selection;

use super::InitError;
use super::arguments::{InitArgs, Servers};
use super::cluster_input::Given;
use super::draft::Settings;
use super::mm2::cluster::Cluster;
use super::mm2::strimzi::Login;
use super::mm2::{self, input};
use super::names::MIGRATION_NAMES;
use super::names::{ClusterName, flag};
use super::notes::Notes;
use super::security::Keys;

/// All that is known before the first connection.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) destination: Given,
    /// The mirrors to configure. There is at least one.
    pub(super) mirrors: Vec<Requested>,
    /// Settings of MirrorMaker 2 without an equivalent.
    pub(super) notes: Notes,
    /// The path and content of the properties file that will hold the credentials of imported
    /// connectors.
    pub(super) logins: Option<(PathBuf, String)>,
}

/// One mirror. `init` prompts for a missing name and for missing topics.
#[derive(Debug)]
pub(super) struct Requested {
    pub(super) name: Option<String>,
    pub(super) source: Given,
    /// The regular expressions for `mirror.topics.include`.
    pub(super) topics: Vec<String>,
    pub(super) settings: Settings,
    /// The prefix that MirrorMaker 2 gives its replicated topics.
    pub(super) prefix: Option<String>,
}

pub(super) fn request(args: &InitArgs) -> Result<Request, InitError> {
    let topics = Selection::of(&args.topics).included();
    match args.from.first() {
        Some(path) => request_from_import(args, path, &topics),
        None => Ok(request_from_arguments(args, topics)),
    }
}

fn request_from_arguments(args: &InitArgs, topics: Vec<String>) -> Request {
    let mirror = Requested {
        name: args.mirror.clone(),
        source: given(Side::Source, args),
        topics,
        settings: Settings {
            is_pair: args.pair.is_some(),
            is_migration: args.migration,
            ..Settings::default()
        },
        prefix: None,
    };
    Request {
        destination: given(Side::Destination, args),
        mirrors: vec![mirror],
        notes: Notes::default(),
        logins: None,
    }
}

/// Builds the request from the MirrorMaker 2 files. `path` is the first of them, and `topics` are
/// the patterns of `--topics`.
fn request_from_import(
    args: &InitArgs,
    path: &Path,
    topics: &[String],
) -> Result<Request, InitError> {
    let files = args.imported_files();
    let refused = |reason: String| InitError::Import(format!("{files}: {reason}"));

    let mut notes = Notes::default();
    let input = input::read(args, &mut notes).map_err(InitError::Import)?;
    let import = mm2::import(&input.file, args, &mut notes).map_err(refused)?;
    if describes_one_source(args) && import.flows.len() > 1 {
        return Err(InitError::Usage(format!(
            "{files} replicates from several clusters to {}, but --mirror, --source and \
             --source-security apply to only one: remove them, and edit the generated file",
            import.target.alias
        )));
    }

    // The configuration can refer only to a properties file for imported credentials, so the
    // settings of connectors are written to such a file next to it.
    let has_logins =
        import.target.has_protocol() || import.flows.iter().any(|flow| flow.source.has_protocol());
    let place = args.config.config.with_extension("logins.properties");
    let logins = input
        .converted
        .filter(|_| has_logins)
        .map(|text| (place, text));

    let login_file = logins.as_ref().map_or(path, |(file, _)| file);
    let mut unread = Vec::new();
    let mut join_cluster = |side, cluster: Cluster| {
        let mut given = given(side, args);
        let name = given.name.chosen.get_or_insert_with(|| cluster.name());
        if *name != cluster.name() {
            notes.mention(&cluster.alias, &format!("--pair calls this cluster {name}"));
        }

        if let Some(login) = input
            .logins
            .iter()
            .find(|login| login.alias == cluster.alias)
        {
            unread.extend(add_login(side, &mut given, login));
        }
        add_security(&mut given, &cluster, login_file, &mut notes);

        if given.servers.addresses.is_empty() {
            let remedy = |why| refused(format!("{why}; specify the addresses with {}", flag(side)));
            given.servers.addresses = cluster.servers.map_err(remedy)?;
        } else if let Some(key) = &cluster.servers_key {
            notes.replaced(key, flag(side));
        }
        Ok::<_, InitError>(given)
    };

    let mut mirrors = Vec::new();
    for flow in import.flows {
        let topics = if topics.is_empty() {
            let with_remedy =
                |reason| refused(format!("{reason}; specify the topics with --topics"));
            flow.topics.map_err(with_remedy)?
        } else {
            topics.to_vec()
        };
        let name = format!("{}-to-{}", flow.source.name(), import.target.name());
        mirrors.push(Requested {
            name: args.mirror.clone().or(Some(name)),
            source: join_cluster(Side::Source, flow.source)?,
            topics,
            settings: Settings {
                is_pair: args.pair.is_some(),
                is_migration: args.migration,
                is_imported: true,
                ..flow.settings
            },
            prefix: flow.prefix,
        });
    }
    let destination = join_cluster(Side::Destination, import.target)?;

    if !unread.is_empty() {
        return Err(refused(format!(
            "truemirror cannot read these secrets. Save each, and run init again:\n  {}",
            unread.join("\n  ")
        )));
    }

    Ok(Request {
        destination,
        logins,
        mirrors,
        notes,
    })
}

fn describes_one_source(args: &InitArgs) -> bool {
    let has_addresses = args.source.iter().any(|list| !list.addresses.is_empty());
    args.mirror.is_some() || has_addresses || !args.source_security.is_empty()
}

/// The arguments for one cluster.
fn given(side: Side, args: &InitArgs) -> Given {
    let (servers, keys) = match side {
        Side::Source => (&args.source, &args.source_security),
        Side::Destination => (&args.destination, &args.destination_security),
    };
    let mut servers = Servers::join(servers);
    let keys = Keys::new(keys);

    if servers.addresses.is_empty() && args.from.is_empty() {
        servers = servers_of_properties_file(&keys).unwrap_or(servers);
    }

    let chosen = match &args.pair {
        Some(names) => Some(names[side].clone()),
        None => (args.migration && args.from.is_empty()).then(|| MIGRATION_NAMES[side].to_owned()),
    };
    Given {
        name: ClusterName { side, chosen },
        servers,
        keys,
    }
}

/// The `bootstrap.servers` from the `client.properties` that the security settings refer to.
fn servers_of_properties_file(keys: &Keys) -> Option<Servers> {
    let properties = Properties::read(Path::new(keys.properties_file()?)).ok()?;
    let key = match keys.get("properties_prefix") {
        Some(alias) => format!("{}.bootstrap.servers", alias.trim_end_matches('.')),
        None => "bootstrap.servers".to_owned(),
    };
    Servers::parse(&resolved(properties.get(&key)?, &properties)).ok()
}

/// Makes the cluster's security settings refer to the properties file `file`. If they come from
/// elsewhere or are not needed, warns that those in the file are unused.
fn add_security(given: &mut Given, cluster: &Cluster, file: &Path, notes: &mut Notes) {
    let cause = if !given.keys.is_empty() {
        "its security settings come from an argument or a Strimzi field"
    } else if !cluster.has_protocol() {
        "it has no security.protocol"
    } else {
        given.keys.set("properties_file", &file.to_string_lossy());
        if let Some(prefix) = &cluster.prefix {
            given.keys.set("properties_prefix", prefix);
        }
        return;
    };

    for key in &cluster.security_keys {
        notes.warn(
            key,
            &format!("not used for {}, because {cause}", cluster.alias),
        );
    }
}

/// Adds the credentials of a Strimzi cluster. Returns a line for each secret that is neither in the
/// arguments nor in a file next to the resource.
fn add_login(side: Side, given: &mut Given, login: &Login) -> Vec<String> {
    if given.keys.properties_file().is_some() {
        return Vec::new();
    }

    let Login { alias, file, .. } = login;
    let is_given = |key: &str| {
        let variable_key = key.replace("_file", "_env");
        given.keys.get(key).is_some() || given.keys.get(&variable_key).is_some()
    };
    let mut keys = login.keys.clone();
    let mut unread = Vec::new();
    for reference in login.secrets.iter().filter(|secret| !is_given(secret.key)) {
        let key = &reference.key;
        let secret = &reference.description;
        let file_name = format!(
            "{}.{}",
            alias.replace('/', "_"),
            key.trim_end_matches("_file")
        );
        let place = file.with_file_name(file_name).display().to_string();
        if !Path::new(&place).exists() {
            unread.push(format!(
                "{alias}: {secret}: as {place}, or add {}-security {key}=FILE",
                flag(side)
            ));
        }
        keys.push(((*key).to_owned(), place));
    }

    given.keys = given.keys.with_defaults(&keys);
    unread
}
