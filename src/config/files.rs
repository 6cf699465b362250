//! Reads the files that a configuration names. Each has a size limit, because a mistaken path such
//! as /dev/zero is endless.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use bytesize::ByteSize;
use zeroize::Zeroizing;

use super::text::{decode, require_utf8};

/// Rejects a pipe, which can be read only once and can block forever when it is opened.
pub fn refuse_pipe(path: &Path) -> io::Result<()> {
    if path.metadata()?.file_type().is_fifo() {
        let message = "it is a pipe, and truemirror reads it more than once; use a regular file";
        return Err(io::Error::other(message));
    }
    Ok(())
}

/// Reads a file that may hold secrets. A file above `largest_bytes` is an error.
pub fn read_limited(path: &Path, largest_bytes: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    let file = File::open(path)?;
    // Reserve all memory first: a growing buffer would leave a copy of the secrets in memory.
    let length = usize::try_from(file.metadata()?.len()).unwrap_or(largest_bytes);
    let capacity = length.min(largest_bytes).saturating_add(1);
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));

    let most = u64::try_from(largest_bytes.saturating_add(1)).unwrap_or(u64::MAX);
    if file.take(most).read_to_end(&mut bytes)? > largest_bytes {
        let limit = ByteSize(most - 1);
        return Err(io::Error::other(format!("it is larger than {limit:.0}")));
    }
    Ok(bytes)
}

/// Reads any text file, with [`decode`]. The caller requires UTF-8 where its format needs it.
pub fn read_text(path: &Path, largest_bytes: usize) -> io::Result<Zeroizing<String>> {
    Ok(decode(&read_limited(path, largest_bytes)?))
}

/// Reads a file that is one value, such as a password, without its trailing line break.
pub fn read_value(path: &Path, largest_bytes: usize) -> io::Result<Zeroizing<String>> {
    let mut text = read_text(path, largest_bytes)?;
    require_utf8(&text, 1).map_err(io::Error::other)?;

    let length = text.trim_end_matches(['\r', '\n']).len();
    text.truncate(length);
    Ok(text)
}
