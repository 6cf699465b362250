//! Encodes newer security settings as a `PathBuf`, so that they fit into the configuration types of
//! the released Rust API, which have only a path for them. These settings are a key store with its
//! password, a value in a properties file, a Kerberos keytab, and the requirement for TLS 1.3.
//!
//! A packed path is a NUL character followed by JSON. It cannot be confused with a real path: no
//! file has such a name, and the configuration parser rejects a NUL in a path.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use truemirror_config::{Keytab, Location, Property, SecretSource};

#[derive(Serialize, Deserialize)]
enum Packed {
    File(PathBuf),
    Env(String),
    Property(#[serde(with = "PropertyFields")] Property),
    Keytab(#[serde(with = "KeytabFields")] Keytab),
    Store { file: PathBuf, password: Box<Self> },
    OnlyTls13 { ca_file: Option<PathBuf> },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Property")]
struct PropertyFields {
    file: PathBuf,
    key: String,
    option: Option<String>,
    other_files: Vec<PathBuf>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Keytab")]
struct KeytabFields {
    file: PathBuf,
    service: String,
    kdcs: Vec<String>,
}

impl Packed {
    fn of_path(path: &Path) -> Self {
        let json = path.to_str().and_then(|text| text.strip_prefix('\0'));
        let packed = json.and_then(|json| serde_json::from_str(json).ok());
        packed.unwrap_or_else(|| Self::File(path.to_owned()))
    }

    fn into_path(self) -> PathBuf {
        match self {
            Self::File(path) => path,
            other => format!("\0{}", serde_json::to_string(&other).unwrap_or_default()).into(),
        }
    }

    fn of_secret(secret: SecretSource) -> Self {
        match secret {
            SecretSource::File(path) => Self::File(path),
            SecretSource::Env(name) => Self::Env(name),
            SecretSource::Property(property) => Self::Property(property),
        }
    }

    fn into_secret(self) -> SecretSource {
        match self {
            Self::File(file) | Self::Store { file, .. } => SecretSource::File(file),
            Self::Env(name) => SecretSource::Env(name),
            Self::Property(property) => SecretSource::Property(property),
            // A keytab must never be sent as a password. Leave it packed, so that opening it fails.
            Self::Keytab(_) | Self::OnlyTls13 { .. } => SecretSource::File(self.into_path()),
        }
    }
}

pub(super) fn is_packed(path: &Path) -> bool {
    !matches!(Packed::of_path(path), Packed::File(_))
}

pub(super) fn pack_location(location: Location) -> PathBuf {
    let packed = match location {
        Location::File(file) => Packed::File(file),
        Location::Property(property) => Packed::Property(property),
        Location::Store { file, password } => Packed::Store {
            file,
            password: Box::new(Packed::of_secret(password)),
        },
    };
    packed.into_path()
}

pub(super) fn unpack_location(path: PathBuf) -> Location {
    match Packed::of_path(&path) {
        Packed::Property(property) => Location::Property(property),
        Packed::Store { file, password } => Location::Store {
            file,
            password: password.into_secret(),
        },
        Packed::File(_) | Packed::Env(_) | Packed::Keytab(_) | Packed::OnlyTls13 { .. } => {
            Location::File(path)
        }
    }
}

/// The settings that are packed into a client's `ca_file`.
pub(super) struct Trust {
    pub(super) ca_file: Option<Location>,
    pub(super) offers_tls_1_2: bool,
}

pub(super) fn pack_trust(trust: Trust) -> Option<PathBuf> {
    let ca_file = trust.ca_file.map(pack_location);
    if trust.offers_tls_1_2 {
        return ca_file;
    }
    Some(Packed::OnlyTls13 { ca_file }.into_path())
}

pub(super) fn unpack_trust(path: Option<PathBuf>) -> Trust {
    let (ca_file, offers_tls_1_2) = match path.as_deref().map(Packed::of_path) {
        Some(Packed::OnlyTls13 { ca_file }) => (ca_file, false),
        _ => (path, true),
    };
    Trust {
        ca_file: ca_file.map(unpack_location),
        offers_tls_1_2,
    }
}

pub(super) fn pack_property(property: Property) -> PathBuf {
    Packed::Property(property).into_path()
}

pub(super) fn unpack_secret(path: &Path) -> SecretSource {
    Packed::of_path(path).into_secret()
}

pub(super) fn pack_keytab(keytab: Keytab) -> PathBuf {
    Packed::Keytab(keytab).into_path()
}

pub(super) fn unpack_keytab(path: &Path) -> Option<Keytab> {
    match Packed::of_path(path) {
        Packed::Keytab(keytab) => Some(keytab),
        _ => None,
    }
}
