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
use super::mm2::{self, Cluster, Flow};
use super::security::Keys;
use super::text::Settings;

const LARGEST_BYTES: usize = 1 << 20;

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
    let topics = Selection::new(&args.topics, false).included();
    let Some(path) = &args.from else {
        let mirror = Requested {
            name: args.mirror.clone(),
            source: given(Side::Source, args),
            topics,
            settings: Settings::default(),
            prefix: None,
        };
        return Ok(Request {
            destination: given(Side::Destination, args),
            mirrors: vec![mirror],
            notes: Vec::new(),
            logins: None,
        });
    };
    let refused = |reason: String| InitError::Import(format!("{}: {reason}", path.display()));
    let bytes = refuse_pipe(path)
        .and_then(|()| read_limited(path, LARGEST_BYTES))
        .unwrap_or_default();
    let converted = decode(&bytes)
        .ok()
        .and_then(|text| convert(&text))
        .transpose()
        .map_err(refused)?;
    let logins = converted.as_ref().map(|converted| {
        (
            args.config.config.with_extension("logins.properties"),
            converted.properties(),
        )
    });
    let properties = match &logins {
        Some((_, text)) => Properties::parse(text.as_bytes()).map_err(refused)?,
        None => Properties::read(path).map_err(|error| InitError::Import(error.to_string()))?,
    };
    // The import needs only the names of security keys.
    let values = properties.iter().map(|(key, value)| {
        let is_secret = key.contains("ssl.") || key.contains("sasl.");
        (
            key,
            if is_secret {
                String::new()
            } else {
                resolved(value, &properties)
            },
        )
    });
    let values: Vec<(&str, String)> = values.collect();
    let file: mm2::File<'_> = values
        .iter()
        .map(|(key, value)| (*key, value.as_str()))
        .collect();
    let import = mm2::import(&file, args.target.as_deref(), &|key| {
        properties.line_of(key)
    })
    .map_err(refused)?;
    let is_for_one =
        args.mirror.is_some() || !args.source.is_empty() || !args.source_security.is_empty();
    if is_for_one && import.flows.len() > 1 {
        return Err(InitError::Usage(format!(
            "{} copies from several clusters to {}, but --mirror, --source and --source-security \
             are for one: remove them, and edit the written file",
            path.display(),
            import.target.alias
        )));
    }
    let has_logins = import
        .flows
        .iter()
        .map(|flow| &flow.source)
        .chain([&import.target])
        .any(|one| one.has_protocol);
    let login_file = logins.as_ref().map_or(path, |(file, _)| file);
    let mut unread = Vec::new();
    let mut end =
        |side, cluster: Cluster| {
            let mut given = given(side, args);
            unread.extend(converted.iter().flat_map(|converted| {
                add_login(side, &mut given, &cluster.alias, converted, path)
            }));
            completed(side, given, cluster, login_file).map_err(refused)
        };
    let mut mirrors = Vec::new();
    for Flow {
        name,
        source,
        topics: of_flow,
        settings,
        prefix,
    } in import.flows
    {
        let topics = if topics.is_empty() {
            of_flow.map_err(|reason| refused(format!("{reason}; name the topics with --topics")))?
        } else {
            topics.clone()
        };
        mirrors.push(Requested {
            name: args.mirror.clone().or(Some(name)),
            source: end(Side::Source, source)?,
            topics,
            settings,
            prefix,
        });
    }
    let destination = end(Side::Destination, import.target)?;
    if !unread.is_empty() {
        return Err(refused(format!(
            "truemirror cannot read these secrets. Save each, and run init again:\n  {}",
            unread.join("\n  ")
        )));
    }
    Ok(Request {
        destination,
        logins: logins.filter(|_| has_logins),
        mirrors,
        notes: import.notes,
    })
}

/// The arguments for one cluster.
fn given(side: Side, args: &InitArgs) -> Given {
    let (servers, keys) = match side {
        Side::Source => (&args.source, &args.source_security),
        Side::Destination => (&args.destination, &args.destination_security),
    };
    let servers = Servers::join(servers);
    let keys = Keys::new(keys);
    let of_file = || {
        let all = Properties::read(Path::new(
            keys.properties_file()
                .filter(|_| servers.addresses.is_empty() && args.from.is_none())?,
        ))
        .ok()?;
        let alias = keys
            .get("properties_prefix")
            .map(|alias| format!("{}.", alias.trim_end_matches('.')))
            .unwrap_or_default();
        Servers::parse(&resolved(
            all.get(&format!("{alias}bootstrap.servers"))?,
            &all,
        ))
        .ok()
    };
    Given {
        servers: of_file().unwrap_or(servers),
        keys,
    }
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
    let Some(login) = converted
        .logins
        .get(alias)
        .filter(|_| given.keys.properties_file().is_none())
    else {
        return Vec::new();
    };
    let mut keys = login.keys.clone();
    let mut unread = Vec::new();
    let is_given = |key: &str| {
        given
            .keys
            .get(key)
            .or_else(|| given.keys.get(&key.replace("_file", "_env")))
            .is_some()
    };
    for (key, secret) in login.secrets.iter().filter(|(key, _)| !is_given(key)) {
        let place = file
            .with_file_name(format!(
                "{}.{}",
                alias.replace('/', "_"),
                key.trim_end_matches("_file")
            ))
            .display()
            .to_string();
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
