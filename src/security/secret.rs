//! Reads passwords, keys and tokens from files, properties files and environment variables. A
//! `Secret` is wiped from memory when it is dropped, and never printed.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use truemirror_config::{SecretSource, read_value};
use zeroize::Zeroizing;

/// The size limit for a secret. It guards against an endless file, such as /dev/zero, that is
/// configured by mistake.
const LONGEST_BYTES: usize = 64 * 1024;

/// A string that is wiped from memory when it is dropped. Its debug output is `***`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// The text itself. Callers must not keep a copy.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// A clause to append to the error for a rejected password, or an empty text. A space at either
    /// end is invisible, and `echo` on Windows adds one. It may be intended, so it is not removed.
    pub fn stray_space(&self) -> &'static str {
        if self.0.ends_with(char::is_whitespace) {
            "; the password ends with a space"
        } else if self.0.starts_with(char::is_whitespace) {
            "; the password begins with a space"
        } else {
            ""
        }
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(Zeroizing::new(text))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Why a secret cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error("{} cannot be read", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    #[error("{} does not hold a secret: it is empty", .0.display())]
    Empty(PathBuf),
    /// The variable is not set, or is not text.
    #[error("the environment variable {name} is not set")]
    Env {
        /// Its name.
        name: String,
    },
    #[error("the secret was not read")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// Reads the secret at `source`, without a file's trailing line break. Uses blocking file I/O.
///
/// # Errors
/// See [`SecretError`].
pub fn read_secret(source: &SecretSource) -> Result<Secret, SecretError> {
    match source {
        SecretSource::Property(property) => {
            let unreadable = |error| SecretError::File {
                path: property.file.clone(),
                source: io::Error::other(error),
            };
            property.read().map(Secret).map_err(unreadable)
        }
        SecretSource::Env(name) => match std::env::var(name) {
            Ok(text) if !text.is_empty() => Ok(text.into()),
            _ => Err(SecretError::Env { name: name.clone() }),
        },
        SecretSource::File(path) => read_secret_file(path),
    }
}

/// Like [`read_secret`], without blocking the runtime.
pub async fn load_secret(source: &SecretSource) -> Result<Secret, SecretError> {
    let source = source.clone();
    tokio::task::spawn_blocking(move || read_secret(&source)).await?
}

fn read_secret_file(path: &Path) -> Result<Secret, SecretError> {
    let text = read_value(path, LONGEST_BYTES).map_err(|source| SecretError::File {
        path: path.to_owned(),
        source,
    })?;

    if text.is_empty() {
        return Err(SecretError::Empty(path.to_owned()));
    }
    Ok(Secret(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_file_is_read_without_its_trailing_newline_and_never_printed() {
        let dir = tempfile::tempdir().unwrap();
        for (content, wanted) in [
            ("hunter2\n", Some("hunter2")),
            ("hunter2", Some("hunter2")),
            ("hunter2\r\n", Some("hunter2")),
            (" two words \n", Some(" two words ")),
            ("\u{feff}hunter2\r\n", Some("hunter2")),
            ("", None),
            ("\n", None),
            ("hunter2\r\n\r\n", Some("hunter2")),
            ("\u{feff}\n", None),
            ("h\0u\0n\0t\0e\0r\0", None),
        ] {
            let path = dir.path().join("secret");
            std::fs::write(&path, content).unwrap();
            let found = read_secret(&SecretSource::File(path));
            assert_eq!(
                found.as_ref().ok().map(Secret::expose),
                wanted,
                "{content:?}"
            );
            assert!(!format!("{found:?}").contains("hunter2"));
        }
        let absent = read_secret(&SecretSource::File(dir.path().join("absent"))).unwrap_err();
        assert!(absent.to_string().contains("absent cannot be read"));
        let endless = read_secret(&SecretSource::File("/dev/zero".into())).unwrap_err();
        let cause = std::error::Error::source(&endless).unwrap();
        assert_eq!(cause.to_string(), "it is larger than 64 KiB");
        let unset = read_secret(&SecretSource::Env("TRUEMIRROR_NO_SUCH".into())).unwrap_err();
        assert!(unset.to_string().contains("TRUEMIRROR_NO_SUCH is not set"));
    }
}
