//! Looks up a Unix user and runs code as that user, so that `truemirror check`, when run as root,
//! can test which files the service will be able to read. The code runs on a separate thread, so
//! the caller keeps its own privileges.

use std::{fs, io, thread};

use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};

pub(super) struct Account {
    pub(super) name: String,
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl Account {
    /// The first matching entry of `/etc/passwd`.
    pub(super) fn find(fits: impl Fn(&Self) -> bool) -> Option<Self> {
        let entries = fs::read_to_string("/etc/passwd").ok()?;
        entries.lines().filter_map(Self::parse).find(fits)
    }

    fn parse(entry: &str) -> Option<Self> {
        let [name, _password, uid, gid, ..] = *Vec::from_iter(entry.split(':')) else {
            return None;
        };
        Some(Self {
            name: name.to_owned(),
            uid: uid.parse().ok()?,
            gid: gid.parse().ok()?,
        })
    }

    /// Runs `work` as this user, so that the kernel itself evaluates file modes, ACLs and symlinks.
    /// On Linux each thread has its own credentials. Requires root.
    pub(super) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let as_user = || {
            set_thread_groups(&self.supplementary_groups())?;
            set_thread_gid(Gid::from_raw(self.gid))?;
            set_thread_uid(Uid::from_raw(self.uid))?;
            Ok(work())
        };

        let ended = thread::scope(|scope| scope.spawn(as_user).join());
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn supplementary_groups(&self) -> Vec<Gid> {
        let own_group = |entry: &str| {
            let [_name, _password, gid, members] = *Vec::from_iter(entry.split(':')) else {
                return None;
            };
            let is_member = members.split(',').any(|member| member == self.name);
            gid.parse().ok().filter(|_| is_member).map(Gid::from_raw)
        };

        let entries = fs::read_to_string("/etc/group").unwrap_or_default();
        entries.lines().filter_map(own_group).collect()
    }
}
