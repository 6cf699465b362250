//! Terminal I/O for the operator's commands: writes to standard output and standard error, and asks
//! for confirmation. Callers provide the texts.

use std::io::Write;

use truemirror_host as host;
use truemirror_terminal::stdin::reads_yes;

use crate::operate::connection::server::OperateError;

/// Writes `text` to standard output and flushes it.
pub(crate) fn print(text: &str) -> Result<(), OperateError> {
    write(host::stdout(), text)
}

/// Writes `text` to standard error and flushes it.
pub(crate) fn eprint(text: &str) -> Result<(), OperateError> {
    write(host::stderr(), text)
}

fn write(mut stream: impl Write, text: &str) -> Result<(), OperateError> {
    let written = stream
        .write_all(text.as_bytes())
        .and_then(|()| stream.flush());
    written.map_err(OperateError::Output)
}

/// Asks for the word "yes".
pub(crate) async fn confirm(question: &str) -> Result<(), OperateError> {
    eprint(question)?;
    if reads_yes().await {
        Ok(())
    } else {
        Err(OperateError::Declined)
    }
}

/// The form of a command's standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Text,
    Json,
}

impl Output {
    pub(crate) const fn from_json_flag(json: bool) -> Self {
        if json { Self::Json } else { Self::Text }
    }

    /// Prints human-readable text. In JSON mode, it goes to standard error.
    pub(crate) fn say(self, text: &str) -> Result<(), OperateError> {
        match self {
            Self::Text => print(text),
            Self::Json => eprint(text),
        }
    }
}
