//! Reads passwords, keys and tokens from files, properties files and environment variables. A
//! `Secret` is wiped from memory when it is dropped, and never printed.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use truemirror_config::{SecretSource, decode};
use zeroize::Zeroizing;

/// The size limit for a secret. It guards against an endless file, such as /dev/zero, that is
/// configured by mistake.
const LONGEST_BYTES: u64 = 64 * 1024;

/// A string that is wiped from memory when it is dropped. Its debug output is `***`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// The text itself. Callers must not keep a copy.
    pub fn expose(&self) -> &str {
        &self.0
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
    /// The file is empty, too large or not text.
    #[error("{} does not hold a secret: {what}", path.display())]
    NotASecret {
        /// The file.
        path: PathBuf,
        /// The reason why the content is invalid.
        what: &'static str,
    },
    /// The variable is not set, or is not text.
    #[error("the environment variable {name} is not set")]
    Env {
        /// Its name.
        name: String,
    },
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

fn read_secret_file(path: &Path) -> Result<Secret, SecretError> {
    let not_a_secret = |what| SecretError::NotASecret {
        path: path.to_owned(),
        what,
    };

    let bytes = read_file(path).map_err(|source| SecretError::File {
        path: path.to_owned(),
        source,
    })?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length > LONGEST_BYTES) {
        return Err(not_a_secret("it is larger than 64 KiB"));
    }

    // As a `Secret`, the decoded copy is wiped too.
    let content = Secret::from(decode(&bytes).map_err(not_a_secret)?.into_owned());
    let text = content.expose();
    let text = text.strip_suffix('\n').unwrap_or(text);
    let text = text.strip_suffix('\r').unwrap_or(text);
    if text.is_empty() {
        return Err(not_a_secret("it is empty"));
    }
    Ok(text.to_owned().into())
}

/// Reads a file that may hold a secret. Stops one byte above the limit, so that the caller can tell
/// that the file is too large.
pub(super) fn read_file(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    // Reserve all memory first: a growing buffer would leave a copy of the secret in memory.
    let capacity = usize::try_from(LONGEST_BYTES + 1).unwrap_or(0);
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));
    File::open(path)?
        .take(LONGEST_BYTES + 1)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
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
        assert!(endless.to_string().contains("larger than 64 KiB"));
        let unset = read_secret(&SecretSource::Env("TRUEMIRROR_NO_SUCH".into())).unwrap_err();
        assert!(unset.to_string().contains("TRUEMIRROR_NO_SUCH is not set"));
    }
}
