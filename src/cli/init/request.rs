//! Joins the arguments of `init` and the configuration of MirrorMaker 2; the arguments win. Must not connect or prompt.

use std::path::Path;

use truemirror_config::{Properties, resolved};
use truemirror_kafka::cluster::Side;

use super::InitError;
use super::arguments::{InitArgs, InitFlags, Servers};
use super::cluster_input::{Given, flag};
use super::mm2::{self, Cluster, Flow};
use super::security::Keys;
use super::text::Settings;
use crate::selection::Selection;

/// All that is known before the first connection.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) destination: Given,
    /// At least one.
    pub(super) mirrors: Vec<Requested>,
    /// Settings of MirrorMaker 2 without an equivalent.
    pub(super) notes: Vec<String>,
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

pub(super) fn request(args: &InitArgs, flags: &InitFlags) -> Result<Request, InitError> {
    let topics = Selection::new(&args.topics, false).included();
    let Some(path) = &flags.from else {
        let mirror = Requested {
            name: args.mirror.clone(),
            source: given(Side::Source, args, flags),
            topics,
            settings: Settings::default(),
            prefix: None,
        };
        return Ok(Request {
            destination: given(Side::Destination, args, flags),
            mirrors: vec![mirror],
            notes: Vec::new(),
        });
    };
    let properties =
        Properties::read(path).map_err(|error| InitError::Import(error.to_string()))?;
    let refused = |reason: String| InitError::Import(format!("{}: {reason}", path.display()));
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
    let import = mm2::import(&file, flags.target.as_deref()).map_err(refused)?;
    let is_for_one =
        args.mirror.is_some() || !args.source.is_empty() || !args.source_security.is_empty();
    if is_for_one && import.flows.len() > 1 {
        return Err(InitError::Usage(format!(
            "{} copies from several clusters to {}, but --mirror, --source and --source-security are for one: remove them, and edit \
             the written file",
            path.display(),
            import.target.alias
        )));
    }
    let end =
        |side, cluster| completed(side, given(side, args, flags), cluster, path).map_err(refused);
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
    Ok(Request {
        destination: end(Side::Destination, import.target)?,
        mirrors,
        notes: import.notes,
    })
}

/// The arguments for one cluster.
fn given(side: Side, args: &InitArgs, flags: &InitFlags) -> Given {
    let (addresses, schemes, keys) = match side {
        Side::Source => (&args.source, &flags.source_schemes, &args.source_security),
        Side::Destination => (
            &args.destination,
            &flags.destination_schemes,
            &args.destination_security,
        ),
    };
    Given {
        servers: Servers {
            addresses: addresses.clone(),
            schemes: schemes.clone(),
        },
        keys: Keys::new(keys),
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
