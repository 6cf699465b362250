//! Writes to the standard streams, and asks for confirmation. Must not make a text.

use std::io::Write;

use truemirror_host as host;
use truemirror_terminal::stdin::reads_yes;

use super::server::OperateError;

/// Writes and flushes `text` at standard output.
pub(super) fn print(text: &str) -> Result<(), OperateError> {
    write(host::stdout(), text)
}

/// Writes and flushes `text` at standard error.
pub(super) fn eprint(text: &str) -> Result<(), OperateError> {
    write(host::stderr(), text)
}

fn write(mut stream: impl Write, text: &str) -> Result<(), OperateError> {
    let written = stream
        .write_all(text.as_bytes())
        .and_then(|()| stream.flush());
    written.map_err(OperateError::Output)
}

/// Asks for the word "yes".
pub(super) fn confirm(question: &str) -> Result<(), OperateError> {
    eprint(question)?;
    if reads_yes() {
        Ok(())
    } else {
        Err(OperateError::Declined)
    }
}

/// The form of a command's standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    Text,
    Json,
}

impl Output {
    /// Prints text for people. Beside JSON it goes to standard error.
    pub(super) fn say(self, text: &str) -> Result<(), OperateError> {
        match self {
            Self::Text => print(text),
            Self::Json => eprint(text),
        }
    }
}
