//! Reads the MirrorMaker 2 files given to `truemirror init --from`, detects their format
//! (`mm2.properties`, connector properties, JSON or Strimzi YAML), and normalizes them into the
//! settings of a single `mm2.properties`.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;
use truemirror_config::{Properties, read_text, refuse_pipe, require_utf8_outside_comments};

use super::converted::Converted;
use super::documents::Found;
use super::file::File;
use super::left_out::{DAMAGED, FIX_LINE, is_plausible_key};
use super::strimzi::Login;
use super::{json, yaml};
use crate::init::arguments::InitArgs;
use crate::init::notes::Notes;

/// The maximum size of an imported file.
const MAX_FILE_BYTES: usize = 1 << 20;

const CLASS: &str = "connector.class";

/// The content of all files.
pub(in crate::init) struct Input {
    pub(in crate::init) file: File,
    /// The settings as the text of a properties file, if they were converted from connectors.
    pub(in crate::init) converted: Option<String>,
    /// The clusters whose secrets are in Kubernetes.
    pub(in crate::init) logins: Vec<Login>,
}

/// The content of one file.
enum Content {
    /// An `mm2.properties` for `connect-mirror-maker.sh`.
    Dedicated(Box<Properties>),
    Documents(Vec<Value>),
}

/// Reads all files of `--from`. An error starts with the name of the file that caused it.
pub(in crate::init) fn read(args: &InitArgs, notes: &mut Notes) -> Result<Input, String> {
    let mut found = Found::default();
    for path in &args.from {
        let name = path.display();
        let in_file = |reason: String| format!("{name}: {reason}");
        let text = refuse_pipe(path)
            .and_then(|()| read_text(path, MAX_FILE_BYTES))
            .map_err(|error| format!("{name} cannot be read: {error}"))?;

        match parse(path, &text, notes).map_err(in_file)? {
            Content::Documents(documents) => {
                for document in documents {
                    found.add(document, path, notes).map_err(in_file)?;
                }
            }
            Content::Dedicated(properties) if args.from.len() == 1 => {
                return Ok(Input {
                    file: File::new(&properties),
                    converted: None,
                    logins: Vec::new(),
                });
            }
            Content::Dedicated(_) => {
                return Err(format!(
                    "{name}: it has no {CLASS}, and only connectors can be combined; an \
                     mm2.properties must be the only --from"
                ));
            }
        }
    }

    join(found, notes).map_err(|reason| format!("{}: {reason}", args.imported_files()))
}

fn join(found: Found, notes: &mut Notes) -> Result<Input, String> {
    let converted = Converted::new(&found.connectors, notes)?;
    let text = converted.properties();
    let properties = Properties::parse(&text).map_err(|error| error.to_string())?;

    let mut logins: BTreeMap<String, Login> = BTreeMap::new();
    for login in found.logins {
        if let Some(earlier) = logins.get(&login.alias)
            && (earlier.keys != login.keys || earlier.secrets != login.secrets)
        {
            let subject = format!("tls and authentication of {}", login.alias);
            notes.warn(
                &subject,
                "they are defined twice for the cluster, and only the last definition is used",
            );
        }
        logins.insert(login.alias.clone(), login);
    }

    Ok(Input {
        file: File::from_connectors(&properties, &converted.disputed),
        converted: Some(text),
        logins: logins.into_values().collect(),
    })
}

fn parse(path: &Path, text: &str, notes: &mut Notes) -> Result<Content, String> {
    if text.trim().is_empty() {
        return Err("it is empty".to_owned());
    }

    // Almost any text parses as properties, so only the keys distinguish them from malformed JSON
    // or YAML.
    let properties = Properties::parse(text);
    let has_key = |key: &str| {
        properties
            .as_ref()
            .is_ok_and(|file| file.get(key).is_some())
    };
    let has_extension = |wanted: &str| path.extension().is_some_and(|end| end == wanted);
    let opens_json = |text: &str| text.trim_start().starts_with(['{', '[']);
    let opens_resource = |line: &str| {
        let line = line.trim_start_matches([' ', '\t', '-']);
        line.starts_with("apiVersion:") || line.starts_with("kind:")
    };

    let is_yaml = text.lines().any(opens_resource)
        || (!has_key("clusters") && (has_extension("yaml") || has_extension("yml")));
    let has_json = text.lines().any(opens_json) || text.contains("\"connector.class\"");
    let is_damaged_json = has_json && !is_yaml && !has_key("clusters") && !has_key(CLASS);

    let require_utf8 = || require_utf8_outside_comments(text).map_err(|error| error.to_string());
    if opens_json(text) || is_damaged_json {
        require_utf8()?;
        json::parse(text, notes).map(Content::Documents)
    } else if is_yaml {
        require_utf8()?;
        yaml::parse(text).map(Content::Documents)
    } else {
        content_of_properties(path, properties.map_err(|error| error.to_string())?, notes)
    }
}

fn content_of_properties(
    path: &Path,
    properties: Properties,
    notes: &mut Notes,
) -> Result<Content, String> {
    let is_connector = properties.get(CLASS).is_some() && properties.get("clusters").is_none();
    let place = |line: usize| format!("line {line} of {}", path.display());

    for (key, line) in properties.replaced() {
        if is_connector && (key == CLASS || key == "name") {
            return Err(format!(
                "it has {key} twice, but a properties file holds one connector: give each its own \
                 file and its own --from"
            ));
        }
        let shown = if is_plausible_key(key) {
            key
        } else {
            "the key"
        };
        let subject = format!("{shown} in {}", place(*line));
        notes.warn(&subject, "a later line has the same key and overrides it");
    }
    if !is_connector {
        return Ok(Content::Dedicated(Box::new(properties)));
    }

    // This is a connector's properties file for connect-standalone.sh. It has the same keys as the
    // JSON of a connector, so convert it to that.
    let mut config = serde_json::Map::new();
    for (key, value) in properties.iter() {
        if is_plausible_key(key) {
            config.insert(key.to_owned(), value.into());
        } else if let Some(line) = properties.line_of(key) {
            notes.warn(&format!("{} {DAMAGED}", place(line)), FIX_LINE);
        }
    }
    Ok(Content::Documents(vec![config.into()]))
}
