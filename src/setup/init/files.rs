//! Writes the files of `truemirror init`: the configuration, and the passwords that were typed at a
//! prompt. It replaces a file only if the caller has obtained consent, and removes new password
//! files again if `init` is aborted.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use crate::quoting::value;

/// Everybody may read the configuration, because it has no secrets.
const FOR_ALL: u32 = 0o644;
const FOR_THE_OWNER: u32 = 0o600;

/// The configuration file that `init` will write, and the password files beside it.
pub(super) struct Files {
    /// The configuration.
    pub(super) config: PathBuf,
    /// Password files that did not exist before.
    created: Vec<PathBuf>,
}

impl Files {
    /// Fails if no file can be created beside `config`.
    pub(super) fn beside(config: &Path) -> io::Result<Self> {
        // Replace the target of a link, not the link.
        let config = fs::canonicalize(config).or_else(|_| std::path::absolute(config))?;
        let files = Self {
            config,
            created: Vec::new(),
        };

        let trial = files.draft();
        create(&trial, FOR_THE_OWNER)?;
        fs::remove_file(trial)?;
        Ok(files)
    }

    /// A temporary file name next to the configuration, unique to this process.
    fn draft(&self) -> PathBuf {
        self.config
            .with_extension(format!("draft-{}", std::process::id()))
    }

    /// The path of a password file, such as `truemirror.source-password`.
    pub(super) fn password_path(&self, name: &str) -> PathBuf {
        self.config.with_extension(name)
    }

    /// True if the file exists and this run did not create it.
    pub(super) fn is_foreign(&self, place: &Path) -> bool {
        !self.created.iter().any(|created| created == place) && fs::symlink_metadata(place).is_ok()
    }

    /// Writes a password to a file that only its owner can read. The caller has asked if the file
    /// may be replaced.
    pub(super) fn write_password(&mut self, place: &Path, password: &str) -> io::Result<()> {
        let is_new = !self.is_foreign(place);
        write(&self.draft(), place, password, FOR_THE_OWNER)?;
        if is_new {
            self.created.push(place.to_owned());
        }
        Ok(())
    }

    /// Removes the new password files that the configuration `text` does not refer to. They are
    /// left from answers that the operator later changed.
    pub(super) fn remove_unused(&self, text: &str) -> io::Result<()> {
        for place in &self.created {
            if !text.contains(&value(&std::path::absolute(place)?.to_string_lossy())) {
                fs::remove_file(place)?;
            }
        }
        Ok(())
    }

    /// Writes the configuration, after which the password files are kept. Without `replace`, an
    /// existing file is an error.
    pub(super) fn write_config(&mut self, text: &str, replace: bool) -> io::Result<()> {
        if replace {
            write(&self.draft(), &self.config, text, FOR_ALL)?;
        } else {
            let mut file = create(&self.config, FOR_ALL)?;
            file.write_all(text.as_bytes()).inspect_err(|_| {
                fs::remove_file(&self.config).ok();
            })?;
        }

        self.created.clear();
        Ok(())
    }
}

impl Drop for Files {
    /// Removes the password files of a run that did not complete.
    fn drop(&mut self) {
        for password in &self.created {
            fs::remove_file(password).ok();
        }
    }
}

/// Creates a file that belongs to the owner of its directory, even when run as root, because the
/// service must be able to read its password.
fn create(path: &Path, mode: u32) -> io::Result<File> {
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)?;
    if let Some(owner) = path.parent().and_then(|place| fs::metadata(place).ok()) {
        // Only root may change the owner, so a failure is ignored.
        fchown(&file, Some(owner.uid()), Some(owner.gid())).ok();
    }
    Ok(file)
}

/// Writes to a temporary file and renames it, because a running truemirror reloads a changed file
/// and must not see it half written.
fn write(draft: &Path, path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let written = create(draft, mode)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .and_then(|()| fs::rename(draft, path));
    if written.is_err() {
        fs::remove_file(draft).ok();
    }
    written
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn password_files_that_the_configuration_does_not_use_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::beside(&dir.path().join("truemirror.toml")).unwrap();
        let [used, unused] = ["used", "unused"].map(|name| files.password_path(name));
        for place in [&used, &unused] {
            files.write_password(place, "secret").unwrap();
        }

        files.remove_unused(&format!("file = {used:?}")).unwrap();
        assert!(used.exists() && !unused.exists());
    }

    #[test]
    fn files_are_replaced_only_with_consent_and_an_abort_removes_new_passwords() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("truemirror.toml");
        let names = || {
            let entries = fs::read_dir(dir.path()).unwrap();
            let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
            let mut names: Vec<String> = names.collect();
            names.sort();
            names
        };

        let mut files = Files::beside(&config).unwrap();
        let place = files.password_path("source-password");
        files.write_password(&place, "first").unwrap();
        assert!(!files.is_foreign(&place));
        files.write_password(&place, "second").unwrap();
        assert_eq!(fs::read_to_string(&place).unwrap(), "second");
        let mode = fs::metadata(&place).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        drop(files);
        assert_eq!(names(), [""; 0]);

        let mut files = Files::beside(&config).unwrap();
        files.write_password(&place, "third").unwrap();
        files.write_config("old", false).unwrap();
        drop(files);
        assert_eq!(names(), ["truemirror.source-password", "truemirror.toml"]);

        let mut files = Files::beside(&config).unwrap();
        assert!(files.is_foreign(&place) && files.is_foreign(&config));
        files.write_password(&place, "fourth").unwrap();
        let refused = files.write_config("new", false).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&config).unwrap(), "old");
        files.write_config("new", true).unwrap();
        assert_eq!(fs::read_to_string(&config).unwrap(), "new");
        drop(files);
        assert_eq!(names(), ["truemirror.source-password", "truemirror.toml"]);
    }
}
