//! `Watched` holds a value that is built from files, such as a TLS configuration, and rebuilds it
//! when the files change. It checks the files' metadata on each read. While the new files are
//! invalid, the old value stays in use, so certificates and secrets can be rotated without a
//! restart.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fmt, io};

use parking_lot::{Mutex, RwLock};
use tracing::{info, warn};
use truemirror_domain::error_chain::chain;

/// Why a set of files cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct FileError {
    /// The message: which file, what was found, and what is expected.
    pub message: Arc<str>,
}

impl FileError {
    /// Builds the message from an error and its causes.
    pub fn new(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::of(chain(error).to_string())
    }

    pub fn of(message: impl Into<Arc<str>>) -> Self {
        Self {
            message: message.into(),
        }
    }
}

/// Metadata that shows that a file changed, without reading the file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Stamp {
    modified: Option<SystemTime>,
    /// When the contents, the owner or the permissions changed, in seconds and nanoseconds.
    changed: (i64, i64),
    length: u64,
    inode: u64,
}

fn stamp(path: &PathBuf) -> Result<Stamp, io::ErrorKind> {
    use std::os::unix::fs::MetadataExt as _;
    let metadata = std::fs::metadata(path).map_err(|error| error.kind())?;
    Ok(Stamp {
        modified: metadata.modified().ok(),
        changed: (metadata.ctime(), metadata.ctime_nsec()),
        length: metadata.len(),
        inode: metadata.ino(),
    })
}

type Stamps = Vec<Result<Stamp, io::ErrorKind>>;
type Build<T> = Box<dyn Fn() -> Result<T, FileError> + Send + Sync>;

#[derive(Default)]
struct LastBuild {
    /// The stamps of the files at that time; `None` before the first build.
    stamps: Option<Stamps>,
    fault: Option<FileError>,
}

/// A value that is built again when its files change.
pub struct Watched<T> {
    what: Arc<str>,
    files: Vec<PathBuf>,
    build: Build<T>,
    /// A caller keeps this locked while it reads the files.
    last_build: Mutex<LastBuild>,
    built: RwLock<Option<Arc<T>>>,
}

impl<T> fmt::Debug for Watched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watched")
            .field("what", &self.what)
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> Watched<T> {
    /// `build` reads `files` and makes a value of them. `what` names the files in the log.
    pub fn new(
        what: &str,
        files: Vec<PathBuf>,
        build: impl Fn() -> Result<T, FileError> + Send + Sync + 'static,
    ) -> Self {
        Self {
            what: what.into(),
            files,
            build: Box::new(build),
            last_build: Mutex::default(),
            built: RwLock::new(None),
        }
    }

    /// Like `new`, but reads the files at once and fails if they cannot be used.
    ///
    /// # Errors
    /// If the files cannot be used.
    pub fn open(
        what: &str,
        files: Vec<PathBuf>,
        build: impl Fn() -> Result<T, FileError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, FileError> {
        let watched = Self::new(what, files, build);
        watched.read()?;
        Ok(Arc::new(watched))
    }

    /// The value for the current files, or the last good value if they cannot be used. Uses
    /// blocking file I/O: see [`Self::current`].
    ///
    /// # Errors
    /// The error of the files, if there is no good value yet.
    pub fn read(&self) -> Result<Arc<T>, FileError> {
        let mut last_build = self.last_build.lock();
        let stamps: Stamps = self.files.iter().map(stamp).collect();

        // After an error, rebuild even if the files are unchanged. The cause may be elsewhere, for
        // example too many open files.
        if last_build.stamps.as_ref() != Some(&stamps) || last_build.fault.is_some() {
            let fault = self.build_again(&last_build).err();
            *last_build = LastBuild {
                stamps: Some(stamps),
                fault,
            };
        }

        let fault = || {
            last_build
                .fault
                .clone()
                .unwrap_or_else(|| FileError::of("never read"))
        };
        self.last().ok_or_else(fault)
    }

    /// Replaces the value if the files can be used. Logs what differs from `last_build`.
    fn build_again(&self, last_build: &LastBuild) -> Result<(), FileError> {
        let value = (self.build)().inspect_err(|fault| {
            let last_message = last_build.fault.as_ref().map(|last| &last.message);
            if last_message != Some(&fault.message) && self.last().is_some() {
                warn!(
                    what = %self.what, %fault,
                    "files have changed, but truemirror cannot use them: the old content stays in \
                     use"
                );
            }
        })?;

        if last_build.stamps.is_some() {
            info!(what = %self.what, "files have changed: truemirror uses the new content");
        }
        *self.built.write() = Some(Arc::new(value));
        Ok(())
    }

    /// The last good value, without checking the files. `None` if there is none yet.
    pub fn last(&self) -> Option<Arc<T>> {
        let built = self.built.read();
        built.clone()
    }

    /// Like `read`, but reads on another thread, so that the task does not block.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub async fn current(self: &Arc<Self>) -> Result<Arc<T>, FileError> {
        let this = Arc::clone(self);
        tokio::task::spawn_blocking(move || this.read())
            .await
            .unwrap_or_else(|error| Err(FileError::new(&error)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_file_keeps_the_previous_value_and_a_valid_one_replaces_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("number");
        let file = path.clone();
        let watched = Watched::new("a number", vec![path.clone()], move || {
            let text = std::fs::read_to_string(&file).map_err(|error| FileError::new(&error))?;
            text.trim()
                .parse::<u32>()
                .map_err(|error| FileError::new(&error))
        });
        assert!(watched.read().is_err());
        std::fs::write(&path, "1").unwrap();
        assert_eq!(*watched.read().unwrap(), 1);
        let first = watched.read().unwrap();
        assert!(
            Arc::ptr_eq(&first, &watched.read().unwrap()),
            "not read anew"
        );
        std::fs::write(&path, "half").unwrap();
        assert_eq!(*watched.read().unwrap(), 1);
        std::fs::write(&path, "22").unwrap();
        assert_eq!(*watched.read().unwrap(), 22);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(*watched.read().unwrap(), 22);
    }

    #[test]
    fn a_failed_load_is_retried_even_if_the_files_have_not_changed() {
        let tries = std::sync::atomic::AtomicU32::new(0);
        let watched = Watched::new("a number", Vec::new(), move || {
            match tries.fetch_add(1, std::sync::atomic::Ordering::Relaxed) {
                0 => Err(FileError::new(&io::Error::other("too many open files"))),
                tries => Ok(tries),
            }
        });
        assert!(watched.read().is_err());
        assert_eq!(*watched.read().unwrap(), 1);
        assert_eq!(*watched.read().unwrap(), 1, "and not again once it is well");
    }

    #[test]
    fn a_change_of_file_permissions_is_detected_as_a_file_change() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        std::fs::write(&path, "secret").unwrap();
        let set = |mode| {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        };
        set(0o000);
        let before = stamp(&path).unwrap();
        set(0o400);
        assert_ne!(stamp(&path).unwrap(), before);
    }
}
