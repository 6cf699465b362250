//! When `truemirror check` runs as root, it can read files that the truemirror service cannot. This
//! check tests the configuration's files as the service's user, and against the sandbox of the
//! systemd unit. It changes no files.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use truemirror_config::Config;
use truemirror_terminal::arguments::DEFAULT_CONFIG;

use super::account::Account;
use super::named_files::named_files;
use super::report::CheckReport;
use super::short::problems_text;

const CHECK: &str = "files of the service";
const LABEL: &str = "this host";

const ROOT: u32 = 0;
const NOBODY: u32 = 65_534;

/// `User=` of the systemd unit.
const UNIT_USER: &str = "truemirror";

/// The directories that `ProtectHome=` and `PrivateTmp=` hide from the unit.
const HIDDEN_FROM_UNIT: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

/// systemd gives the files of `LoadCredential=` to the user of the unit.
const CREDENTIALS: &str = "/run/credentials";

/// The findings of this check as `check` prints them; empty without any.
pub fn unreadable_for_service(config: &Config, file: &Path) -> String {
    problems_text(check(config, file).rows.iter().collect())
}

/// Returns a row for each file that the service could not read. It is empty unless root runs the
/// command.
pub(super) fn check(config: &Config, file: &Path) -> CheckReport {
    let mut report = CheckReport::new(LABEL);
    let is_root = fs::metadata("/proc/self").is_ok_and(|process| process.uid() == ROOT);
    // A pipe can be read only once, and no service reads it.
    if !is_root || !file.is_file() {
        return report;
    }
    let Some(service) = Service::of(file) else {
        return report;
    };

    // A file that does not exist is reported by other checks.
    let files: Vec<PathBuf> = named_files(config, file)
        .into_iter()
        .filter(|path| path.exists() && !path.starts_with(CREDENTIALS))
        .flat_map(with_entries)
        .collect();

    let user = &service.account.name;
    let directory = service.directory.display();
    let remedy = format!(
        "keep the file in {directory}, refer to it by its absolute path, and change its owner \
         with: chown {user} FILE"
    );
    match service.account.run(|| refusals(config, file, &files)) {
        Ok(refusals) => {
            for refusal in refusals {
                let found = format!("the user {user} cannot read {refusal}");
                if service.is_certain {
                    report.fail(CHECK, found, remedy.as_str());
                } else {
                    let remedy = format!("if truemirror runs as this user, {remedy}");
                    report.warn(CHECK, found, remedy);
                }
            }
        }
        Err(error) => {
            let found = format!("cannot test the files as the user {user}: {error}");
            report.warn(CHECK, found, "run truemirror check --offline as this user");
        }
    }

    if service.is_unit {
        for found in files.iter().filter_map(|path| hidden_from_unit(path)) {
            report.warn(CHECK, found, remedy.as_str());
        }
    }
    report
}

/// The service that will read a configuration.
struct Service {
    account: Account,
    directory: PathBuf,
    /// The directory belongs to the systemd unit's user, so the service surely runs as `account`.
    /// Any other owner of the directory may just be a person.
    is_certain: bool,
    /// The configuration file is the one that the systemd unit uses.
    is_unit: bool,
}

impl Service {
    /// `None` if nothing suggests that the service runs as a user other than root.
    fn of(file: &Path) -> Option<Self> {
        let file = std::path::absolute(file).ok()?;
        let directory = file.parent()?;
        let owner = fs::metadata(directory).ok()?;
        let is_unit =
            file == Path::new(DEFAULT_CONFIG) && Path::new("/run/systemd/system").is_dir();

        let account = match owner.uid() {
            ROOT if !is_unit => return None,
            // Without a passwd entry, `DynamicUser=` creates a user that owns no files.
            ROOT => Account::find(|account| account.name == UNIT_USER).unwrap_or_else(|| Account {
                name: UNIT_USER.to_owned(),
                uid: NOBODY,
                gid: NOBODY,
            }),
            uid => Account::find(|account| account.uid == uid).unwrap_or_else(|| Account {
                name: uid.to_string(),
                uid,
                gid: owner.gid(),
            }),
        };

        Some(Self {
            is_certain: account.name == UNIT_USER && account.uid == owner.uid(),
            account,
            directory: directory.to_owned(),
            is_unit,
        })
    }
}

/// `path` and the files in it, because `ca_file` can be a directory.
fn with_entries(path: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(&path).into_iter().flatten().flatten();
    let files = entries
        .map(|entry| entry.path())
        .filter(|path| path.is_file());
    std::iter::once(path).chain(files)
}

/// Each of `files` that the user of this thread cannot read, with the cause.
fn refusals(config: &Config, file: &Path, files: &[PathBuf]) -> Vec<String> {
    let refusal = |path: &PathBuf| {
        let error = access(path, Access::READ_OK).err()?;
        Some(format!("{}: {error}", path.display()))
    };
    let refusals: Vec<String> = files.iter().filter_map(refusal).collect();
    if !refusals.is_empty() {
        return refusals;
    }

    // A placeholder in a properties file can refer to yet another file, which is read only when the
    // configuration is loaded.
    let errors = Config::load(file, config.site.as_deref()).err();
    let faults = errors.into_iter().flat_map(|errors| errors.faults);
    faults
        .map(|fault| format!("a file referenced in {fault}"))
        .collect()
}

/// Why the systemd unit cannot see `path`, regardless of its owner.
fn hidden_from_unit(path: &Path) -> Option<String> {
    let shown = path.display();
    if path.is_relative() {
        return Some(format!(
            "the systemd unit runs in /, so it cannot read the relative path {shown}"
        ));
    }

    let target = fs::canonicalize(path).ok()?;
    let contains_file =
        |directory: &&str| path.starts_with(directory) || target.starts_with(directory);
    let directory = HIDDEN_FROM_UNIT.into_iter().find(contains_file)?;
    Some(format!(
        "the systemd unit has no access to {directory}, so it cannot read {shown}"
    ))
}
