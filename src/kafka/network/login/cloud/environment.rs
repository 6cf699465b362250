//! The inputs for authenticating with AWS or Google Cloud: environment variables, Google's
//! well-known addresses, and credential files. Test builds get neither variables nor addresses, so
//! tests cannot use a real cloud's credentials.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use tokio::task::spawn_blocking;
use truemirror_config::{read_text, require_utf8_outside_comments};
use truemirror_security::Secret;

use crate::network::endpoint_guard::are_real_endpoints_allowed;
use crate::network::errors::TokenError;

/// The size limit for a file with profiles, a key or a token.
const LARGEST_FILE_BYTES: usize = 1024 * 1024;

/// The longest possible file name (`NAME_MAX`). Tokens and encoded keys are longer, which tells
/// them apart from paths.
const LONGEST_FILE_NAME: usize = 255;

/// The variables and addresses for cloud authentication.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Environment {
    pub(super) variables: BTreeMap<String, Secret>,
    pub(super) endpoints: Endpoints,
}

/// The URLs that apply if no variable names another.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Endpoints {
    /// Google's metadata server.
    pub(super) google_metadata: String,
    /// Google's token endpoint.
    pub(super) google_token: String,
}

impl Environment {
    /// The variables of this process, and the real addresses. A test gets neither.
    pub(super) fn from_process_env() -> Self {
        const PREFIXES: [&str; 5] = ["AWS_", "CLOUDSDK_", "GCE_", "GOOGLE_", "HOME"];
        if !are_real_endpoints_allowed() {
            return Self::default();
        }

        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok()?;
            let value = Secret::from(value.into_string().ok()?);
            let is_wanted = PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            is_wanted.then_some((name, value))
        });

        Self {
            variables: variables.collect(),
            endpoints: Endpoints {
                google_metadata: "http://metadata.google.internal".to_owned(),
                google_token: "https://oauth2.googleapis.com/token".to_owned(),
            },
        }
    }

    /// The value of a variable. An empty variable counts as not set.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let value = self.variables.get(name)?.expose().trim();
        (!value.is_empty()).then_some(value)
    }

    /// The path in a variable that names a file with a secret. Fails if the variable seems to hold
    /// the secret itself, because later errors would show it as a path.
    pub(super) fn secret_file(&self, variable: &str) -> Result<Option<PathBuf>, String> {
        let value = self.get(variable);
        let is_content = |value: &str| {
            value.contains('"') || value.split('/').any(|name| name.len() > LONGEST_FILE_NAME)
        };
        if value.is_some_and(is_content) {
            return Err(format!(
                "{variable} must be the path of a file, not its content"
            ));
        }
        Ok(value.map(PathBuf::from))
    }

    /// The path in a variable, else the path `in_home` below the home directory.
    pub(super) fn path(&self, variable: &str, in_home: &str) -> Option<PathBuf> {
        let home = || Some(Path::new(self.get("HOME")?).join(in_home));
        self.get(variable).map(PathBuf::from).or_else(home)
    }
}

/// The path, if a file exists there. A service often has no access to the home directory, which
/// counts as no file.
pub(super) async fn existing(path: Option<PathBuf>) -> Option<PathBuf> {
    let path = path?;
    let exists = tokio::fs::metadata(&path).await.is_ok();
    exists.then_some(path)
}

/// Reads a text file that can hold secrets.
pub(super) async fn read_file(path: &Path) -> Result<Secret, TokenError> {
    let file = path.to_owned();
    let reading = spawn_blocking(move || {
        let text = read_text(&file, LARGEST_FILE_BYTES)?;
        require_utf8_outside_comments(&text).map_err(io::Error::other)?;
        io::Result::Ok(Secret::from(text.to_string()))
    });

    let read = reading.await.unwrap_or_else(|error| Err(error.into()));
    read.map_err(|why| TokenError::Cloud(format!("{} cannot be read: {why}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_larger_than_one_mib_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        assert_eq!(existing(Some(path.clone())).await, None);
        for (size, is_read) in [(0, true), (1 << 20, true), ((1 << 20) + 1, false)] {
            std::fs::write(&path, vec![b'a'; size]).unwrap();
            assert_eq!(read_file(&path).await.is_ok(), is_read, "{size}");
        }
    }
}
