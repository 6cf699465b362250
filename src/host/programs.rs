//! Checks whether a program can be started, without starting it.

use std::env;
use std::ffi::OsStr;
use std::path::Path;

use rustix::fs::{Access, access};

/// True if `program` is not a file that this user may execute. A name without a slash is looked up
/// in `PATH`. Without that variable, the C library chooses the directories, so the result is false.
pub fn is_missing(program: &OsStr) -> bool {
    let is_program = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    if program.as_encoded_bytes().contains(&b'/') {
        return !is_program(Path::new(program));
    }

    env::var_os("PATH").is_some_and(|directories| {
        !env::split_paths(&directories).any(|directory| is_program(&directory.join(program)))
    })
}
