//! When the output goes to the systemd journal, prefixes each line with its syslog priority, such
//! as `<3>`, which the journal then strips. Output that goes anywhere else is left unchanged.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Writes an error message. A closed stream is ignored, since the exit code still reports the
/// failure.
pub(crate) fn write_error(stream: impl Write + AsFd, text: &str) {
    let prefix = is_journal(&stream).then(|| prefix_of(Level::ERROR));
    let lines = format!("{text}\n");
    Lines { stream, prefix }.write_all(lines.as_bytes()).ok();
}

/// Standard error, for the log.
pub(super) struct LogStream {
    is_journal: bool,
}

impl LogStream {
    pub(super) fn new() -> Self {
        Self {
            is_journal: is_journal(&io::stderr()),
        }
    }

    fn lines(&self, level: Level) -> Lines<io::Stderr> {
        Lines {
            stream: io::stderr(),
            prefix: self.is_journal.then(|| prefix_of(level)),
        }
    }
}

impl MakeWriter<'_> for LogStream {
    type Writer = Lines<io::Stderr>;

    fn make_writer(&self) -> Self::Writer {
        self.lines(Level::INFO)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self::Writer {
        self.lines(*event.level())
    }
}

/// A writer for whole lines. Each call makes a single write, so that the lines of two threads do
/// not interleave.
pub(super) struct Lines<W> {
    stream: W,
    prefix: Option<&'static str>,
}

impl<W: Write> Write for Lines<W> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        match self.prefix {
            Some(prefix) => {
                let lines = text.split_inclusive(|byte| *byte == b'\n');
                let parts: Vec<_> = lines.flat_map(|line| [prefix.as_bytes(), line]).collect();
                self.stream.write_all(&parts.concat())?;
            }
            None => self.stream.write_all(text)?,
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// The priorities of syslog, as in sd-daemon(3).
fn prefix_of(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// A process with redirected output also inherits `JOURNAL_STREAM`, so the device and inode in the
/// variable must match those of the stream.
fn is_journal(stream: &impl AsFd) -> bool {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else {
        return false;
    };

    let copy = stream.as_fd().try_clone_to_owned();
    let metadata = copy.and_then(|copy| File::from(copy).metadata());
    metadata.is_ok_and(|stream| journal == format!("{}:{}", stream.dev(), stream.ino()))
}
