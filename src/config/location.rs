//! Describes where a certificate, a private key or a secret is stored: in a file, in a
//! password-protected store, or under a key of a properties file. The configuration keeps only
//! these locations, never the secrets, so that they can be reread after rotation.

use std::fmt;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::jaas::Jaas;
use super::placeholders::resolve;
use super::properties::Properties;

/// The location of a secret. truemirror reads the secret when it needs it, and again after a
/// change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    /// A file. A trailing line break is not part of the secret.
    File(PathBuf),
    /// An environment variable of this process.
    Env(String),
    /// A value in the properties file of a Kafka client.
    Property(Property),
}

impl SecretSource {
    /// The file, if the secret is the whole content of one.
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::File(path) => Some(path),
            Self::Env(_) | Self::Property(_) => None,
        }
    }

    /// The files to watch for changes of the secret.
    pub fn files(&self) -> Vec<PathBuf> {
        match self {
            Self::File(path) => vec![path.clone()],
            Self::Env(_) => Vec::new(),
            Self::Property(property) => property.files(),
        }
    }
}

impl fmt::Display for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Env(name) => write!(f, "the environment variable {name}"),
            Self::Property(property) => write!(f, "{property}"),
        }
    }
}

/// The location of certificates or of a private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A PEM file, a directory of PEM files, or a store without a password.
    File(PathBuf),
    /// A trust store or a key store that has a password.
    Store {
        file: PathBuf,
        password: SecretSource,
    },
    /// PEM as a value in the properties file of a Kafka client.
    Property(Property),
}

impl Location {
    /// A store, with the location of its password if it has one.
    pub(crate) fn store(file: PathBuf, password: Option<SecretSource>) -> Self {
        match password {
            Some(password) => Self::Store { file, password },
            None => Self::File(file),
        }
    }

    /// The location of the store's password.
    pub const fn password(&self) -> Option<&SecretSource> {
        match self {
            Self::Store { password, .. } => Some(password),
            Self::File(_) | Self::Property(_) => None,
        }
    }

    /// The files to watch for changes of the content.
    pub fn files(&self) -> Vec<PathBuf> {
        match self {
            Self::File(file) => vec![file.clone()],
            Self::Store { file, password } => [vec![file.clone()], password.files()].concat(),
            Self::Property(property) => property.files(),
        }
    }
}

impl From<PathBuf> for Location {
    fn from(file: PathBuf) -> Self {
        Self::File(file)
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file) | Self::Store { file, .. } => write!(f, "{}", file.display()),
            Self::Property(property) => write!(f, "{property}"),
        }
    }
}

/// A value in a properties file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    pub file: PathBuf,
    pub key: String,
    /// An option of the login module, if the key is `sasl.jaas.config`.
    pub option: Option<String>,
    /// The files that placeholders in the value, such as `${file:PATH:KEY}`, refer to.
    pub other_files: Vec<PathBuf>,
}

/// Why a value in a properties file cannot be read again.
#[derive(Debug, thiserror::Error)]
pub enum PropertyError {
    #[error("{name}: is missing")]
    Missing { name: String },
    #[error("{name}: {cause}")]
    Unreadable { name: String, cause: String },
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.name(), self.file.display())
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

    fn files(&self) -> Vec<PathBuf> {
        [vec![self.file.clone()], self.other_files.clone()].concat()
    }

    /// Reads the current value.
    pub fn read(&self) -> Result<Zeroizing<String>, PropertyError> {
        let unreadable = |cause: String| PropertyError::Unreadable {
            name: self.name(),
            cause,
        };

        let properties =
            Properties::read(&self.file).map_err(|error| unreadable(error.to_string()))?;
        let value = self.clone().value_in(&properties).map_err(unreadable)?;
        if value.is_empty() {
            return Err(PropertyError::Missing { name: self.name() });
        }
        Ok(value)
    }

    /// The value with its placeholders resolved, or an empty string if it is missing. Records the
    /// files that the placeholders refer to.
    pub(super) fn value_in(
        &mut self,
        properties: &Properties,
    ) -> Result<Zeroizing<String>, String> {
        let resolved = resolve(properties.get(&self.key).unwrap_or_default(), properties)?;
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
    fn the_watched_files_of_a_key_store_include_those_that_hold_its_password() {
        let password = SecretSource::Property(Property {
            file: "client.properties".into(),
            key: "ssl.keystore.password".to_owned(),
            option: None,
            other_files: vec!["secrets".into()],
        });
        let store = Location::store("a \"b\".jks".into(), Some(password));
        assert_eq!(store.to_string(), "a \"b\".jks");
        let files = ["a \"b\".jks", "client.properties", "secrets"];
        assert_eq!(store.files(), files.map(PathBuf::from));
        let plain = Location::store("ca.pem".into(), None);
        assert_eq!(plain, Location::File("ca.pem".into()));
    }
}
