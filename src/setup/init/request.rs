//! Joins the arguments of `init` and the configuration of MirrorMaker 2; the arguments win. Must
//! not connect or prompt.

use std::path::{Path, PathBuf};

use truemirror_config::{Properties, decode, read_limited, refuse_pipe, resolved};
use truemirror_domain::side::Side;
use truemirror_terminal::selection::Selection;

use super::InitError;
use super::arguments::{InitArgs, Servers};
use super::cluster_input::{Given, flag};
use super::mm2::converted::Converted;
use super::mm2::documents::convert;
use super::mm2::{self, Cluster, Import};
use super::security::Keys;
use super::text::Settings;

/// The most bytes that are read of a file of MirrorMaker 2.
const MAX_FILE_BYTES: usize = 1 << 20;

/// All that is known before the first connection.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) destination: Given,
    /// At least one.
    pub(super) mirrors: Vec<Requested>,
    /// Settings of MirrorMaker 2 without an equivalent.
    pub(super) notes: Vec<String>,
    /// The properties file that gets the logins of connectors, and its text.
    pub(super) logins: Option<(PathBuf, String)>,
}

/// One mirror. `init` prompts for a missing name and for missing topics.
#[derive(Debug)]
pub(super) struct Requested {
    pub(super) name: Option<String>,
    pub(super) source: Given,
    /// Patterns.
    pub(super) topics: Vec<String>,
    pub(super) settings: Settings,
    /// The text in front of the names of MirrorMaker 2's copies.
    pub(super) prefix: Option<String>,
}

pub(super) fn request(args: &InitArgs) -> Result<Request, InitError> {
    let topics = Selection::of(&args.topics).included();
    match &args.from {
        Some(path) => request_of_import(args, path, &topics),
        None => Ok(request_of_arguments(args, topics)),
    }
}

fn request_of_arguments(args: &InitArgs, topics: Vec<String>) -> Request {
    let mirror = Requested {
        name: args.mirror.clone(),
        source: given(Side::Source, args),
        topics,
        settings: Settings::default(),
        prefix: None,
    };
    Request {
        destination: given(Side::Destination, args),
        mirrors: vec![mirror],
        notes: Vec::new(),
        logins: None,
    }
}

/// `path` is the file of MirrorMaker 2, and `topics` are the patterns of `--topics`.
fn request_of_import(
    args: &InitArgs,
    path: &Path,
    topics: &[String],
) -> Result<Request, InitError> {
    let refused = |reason: String| InitError::Import(format!("{}: {reason}", path.display()));

    // JSON and YAML are converted to the text of a properties file. The configuration can only
    // point at such a file for its logins, so the text gets a place beside it.
    let converted = convert_file(path).map_err(refused)?;
    let logins = converted.as_ref().map(|converted| {
        let place = args.config.config.with_extension("logins.properties");
        (place, converted.properties())
    });
    let properties = match &logins {
        Some((_, text)) => {
            Properties::parse(text.as_bytes()).map_err(|error| refused(error.to_string()))?
        }
        None => Properties::read(path).map_err(|error| InitError::Import(error.to_string()))?,
    };

    let import = import_properties(&properties, args.target.as_deref()).map_err(refused)?;
    if describes_one_source(args) && import.flows.len() > 1 {
        return Err(InitError::Usage(format!(
            "{} copies from several clusters to {}, but --mirror, --source and --source-security \
             are for one: remove them, and edit the written file",
            path.display(),
            import.target.alias
        )));
    }
    let has_logins =
        import.target.has_protocol || import.flows.iter().any(|flow| flow.source.has_protocol);

    let login_file = logins.as_ref().map_or(path, |(file, _)| file);
    let mut unread = Vec::new();
    let mut join_cluster = |side, cluster: Cluster| {
        let mut given = given(side, args);
        if let Some(converted) = &converted {
            unread.extend(add_login(side, &mut given, &cluster.alias, converted, path));
        }
        completed(side, given, cluster, login_file).map_err(refused)
    };

    let mut mirrors = Vec::new();
    for flow in import.flows {
        let topics = if topics.is_empty() {
            let with_remedy = |reason| refused(format!("{reason}; name the topics with --topics"));
            flow.topics.map_err(with_remedy)?
        } else {
            topics.to_vec()
        };
        mirrors.push(Requested {
            name: args.mirror.clone().or(Some(flow.name)),
            source: join_cluster(Side::Source, flow.source)?,
            topics,
            settings: flow.settings,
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
        logins: if has_logins { logins } else { None },
        mirrors,
        notes: import.notes,
    })
}

/// `None` unless the file is JSON or YAML. The reader of properties reports a file that cannot be
/// read.
fn convert_file(path: &Path) -> Result<Option<Converted>, String> {
    let bytes = refuse_pipe(path)
        .and_then(|()| read_limited(path, MAX_FILE_BYTES))
        .unwrap_or_default();
    let text = decode(&bytes).ok();
    text.and_then(|text| convert(&text)).transpose()
}

/// The import needs only the names of security keys, so it does not get their values.
fn import_properties(properties: &Properties, target: Option<&str>) -> Result<Import, String> {
    let mut values: Vec<(&str, String)> = Vec::new();
    for (key, value) in properties.iter() {
        let is_secret = key.contains("ssl.") || key.contains("sasl.");
        let value = if is_secret {
            String::new()
        } else {
            resolved(value, properties)
        };
        values.push((key, value));
    }

    let file: mm2::File<'_> = values
        .iter()
        .map(|(key, value)| (*key, value.as_str()))
        .collect();
    mm2::import(&file, target, &|key| properties.line_of(key))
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

    if servers.addresses.is_empty() && args.from.is_none() {
        servers = servers_of_properties_file(&keys).unwrap_or(servers);
    }
    Given { servers, keys }
}

/// The `bootstrap.servers` of the client's file that the keys name.
fn servers_of_properties_file(keys: &Keys) -> Option<Servers> {
    let properties = Properties::read(Path::new(keys.properties_file()?)).ok()?;
    let key = match keys.get("properties_prefix") {
        Some(alias) => format!("{}.bootstrap.servers", alias.trim_end_matches('.')),
        None => "bootstrap.servers".to_owned(),
    };
    Servers::parse(&resolved(properties.get(&key)?, &properties)).ok()
}

/// Takes from `file` the addresses and the security that the arguments lack.
fn completed(side: Side, mut given: Given, cluster: Cluster, file: &Path) -> Result<Given, String> {
    if given.servers.addresses.is_empty() {
        let remedy = |reason| format!("{reason}; give the addresses with {}", flag(side));
        given.servers.addresses = cluster.servers.map_err(remedy)?;
    }

    if given.keys.is_empty() && cluster.has_protocol {
        given.keys.set("properties_file", &file.to_string_lossy());
        if let Some(prefix) = &cluster.prefix {
            given.keys.set("properties_prefix", prefix);
        }
    }
    Ok(given)
}

/// Adds the login of a cluster of Strimzi. Returns a line for each secret that is neither in the
/// arguments nor in a file beside `file`.
fn add_login(
    side: Side,
    given: &mut Given,
    alias: &str,
    converted: &Converted,
    file: &Path,
) -> Vec<String> {
    if given.keys.properties_file().is_some() {
        return Vec::new();
    }
    let Some(login) = converted.logins.get(alias) else {
        return Vec::new();
    };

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
