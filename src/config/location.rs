//! Where a certificate, a key or a secret is: in a file, in a store with a password, or under a key
//! of a properties file. Must not hold the secret itself.
//!
//! The public types of the configuration have only a path for this, and another field would break
//! the programs that build them. So a location that is more than a file travels as a path that no
//! file can have: it begins with a NUL.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::jaas::Jaas;
use super::placeholders::resolve;
use super::properties::Properties;
use crate::Keytab;

/// The place of a certificate, a key or a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Location {
    File(PathBuf),
    /// An environment variable.
    Env(String),
    Property(Property),
    Keytab(Keytab),
    /// A trust store or a key store that has a password.
    Store {
        file: PathBuf,
        password: Box<Self>,
    },
}

/// A value in a properties file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Property {
    pub file: PathBuf,
    pub(super) key: String,
    /// An option of the login module, if the key is `sasl.jaas.config`.
    pub(super) option: Option<String>,
    /// The files that placeholders in the value name.
    pub(super) other_files: Vec<PathBuf>,
}

impl Location {
    /// The location that a path of the configuration stands for.
    pub fn of(path: &Path) -> Self {
        let packed = path.to_str().and_then(|text| text.strip_prefix('\0'));
        let location = packed.and_then(|packed| serde_json::from_str(packed).ok());
        location.unwrap_or_else(|| Self::File(path.to_owned()))
    }

    /// The reverse of [`Self::of`].
    pub(crate) fn into_path(self) -> PathBuf {
        match self {
            Self::File(path) => path,
            other => format!("\0{}", serde_json::to_string(&other).unwrap_or_default()).into(),
        }
    }

    /// A store, with the place of its password if it has one.
    pub(crate) fn store(file: PathBuf, password: Option<Self>) -> Self {
        match password.map(Box::new) {
            Some(password) => Self::Store { file, password },
            None => Self::File(file),
        }
    }

    /// The place of the password of a store.
    pub fn password(&self) -> Option<&Self> {
        match self {
            Self::Store { password, .. } => Some(password.as_ref()),
            _ => None,
        }
    }

    /// The files whose change can change the content.
    pub fn files(&self) -> Vec<PathBuf> {
        match self {
            Self::File(file) | Self::Keytab(Keytab { file, .. }) => vec![file.clone()],
            Self::Env(_) => Vec::new(),
            Self::Property(one) => [vec![one.file.clone()], one.other_files.clone()].concat(),
            Self::Store { file, password } => [vec![file.clone()], password.files()].concat(),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file) | Self::Store { file, .. } | Self::Keytab(Keytab { file, .. }) => {
                write!(f, "{}", file.display())
            }
            Self::Env(name) => write!(f, "the environment variable {name}"),
            Self::Property(one) => write!(f, "{} in {}", one.name(), one.file.display()),
        }
    }
}

impl Property {
    /// The key, with the option if there is one.
    pub(super) fn name(&self) -> String {
        match &self.option {
            Some(option) => format!("{} (option {option})", self.key),
            None => self.key.clone(),
        }
    }

    /// Reads the value as it is now.
    pub fn read(&self) -> Result<Zeroizing<String>, String> {
        let value = Properties::read(&self.file).map_err(|error| error.to_string());
        let value = value.and_then(|properties| self.clone().value_in(&properties));
        match value {
            Ok(value) if value.is_empty() => Err(format!("{}: is missing", self.name())),
            Ok(value) => Ok(value),
            Err(cause) => Err(format!("{}: {cause}", self.name())),
        }
    }

    /// The value with its placeholders resolved; empty if it is missing. Notes the files that they
    /// name.
    pub(super) fn value_in(&mut self, all: &Properties) -> Result<Zeroizing<String>, String> {
        let resolved = resolve(all.get(&self.key).unwrap_or_default(), all)?;
        self.other_files = resolved.files;
        let text = resolved.text.trim_ascii();
        match &self.option {
            Some(name) => Ok(Jaas::parse(text)?.options.remove(name).unwrap_or_default()),
            None => Ok(Zeroizing::new(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_survives_as_a_path_and_a_file_stays_its_own_path() {
        let password = Location::Property(Property {
            file: "client.properties".into(),
            key: "ssl.keystore.password".to_owned(),
            option: None,
            other_files: vec!["secrets".into()],
        });
        let store = Location::store("a \"b\".jks".into(), Some(password));
        assert_eq!(Location::of(&store.clone().into_path()), store);
        assert_eq!(store.to_string(), "a \"b\".jks");
        let files = ["a \"b\".jks", "client.properties", "secrets"];
        assert_eq!(store.files(), files.map(PathBuf::from));
        let plain = Location::store("ca.pem".into(), None);
        assert_eq!(plain.into_path(), Path::new("ca.pem"));
    }
}
