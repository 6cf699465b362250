//! Reads lines from standard input, including passwords without echo. The buffers for passwords are
//! wiped after use. Callers validate what was entered.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::{AsFd, OwnedFd};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

/// Why a line cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum StdinError {
    /// Reading failed.
    #[error("cannot read standard input: {0}")]
    Read(#[source] io::Error),
    /// The input ended too early.
    #[error("standard input ended before the last answer")]
    Ended,
    /// The echo of the terminal cannot be switched off.
    #[error("cannot hide the password on this terminal: {0}")]
    Echo(#[source] io::Error),
    /// The line exceeds `MAX_LINE_BYTES`, the limit for a password.
    #[error("the line has more than {MAX_LINE_BYTES} bytes")]
    TooLong,
    /// The line is not valid UTF-8.
    #[error("the line is not UTF-8")]
    NotText,
    /// The prompt cannot be shown.
    #[error("cannot write the prompt to standard error: {0}")]
    Prompt(#[source] io::Error),
}

/// The maximum length of a line. A password must fit into a SASL message, for which truemirror
/// accepts sixteen times as many bytes.
const MAX_LINE_BYTES: usize = 1024;

/// Standard input, read directly. The buffer of [`io::stdin`] is never wiped, so it would keep
/// passwords in memory.
pub struct Input {
    file: File,
    /// True if standard input is a terminal.
    pub is_terminal: bool,
}

impl Input {
    pub fn open() -> Result<Self, StdinError> {
        let input = io::stdin();
        let file = input.as_fd().try_clone_to_owned().map(File::from);
        Ok(Self {
            file: file.map_err(StdinError::Read)?,
            is_terminal: input.is_terminal(),
        })
    }

    /// One line without its line break; `None` at the end of the input.
    pub fn line(&self) -> Result<Option<Zeroizing<String>>, StdinError> {
        read_line(&self.file)
    }

    /// Switches off the echo until the result is dropped.
    pub fn hide(&self) -> Result<EchoGuard, StdinError> {
        let echo = |error: rustix::io::Errno| StdinError::Echo(error.into());
        let terminal = self.file.as_fd().try_clone_to_owned();
        let terminal = terminal.map_err(StdinError::Echo)?;
        let before = tcgetattr(&terminal).map_err(echo)?;

        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        // Echo the line break, so that the next prompt starts a new line.
        hidden.local_modes.insert(LocalModes::ECHONL);
        tcsetattr(&terminal, OptionalActions::Flush, &hidden).map_err(echo)?;
        Ok(EchoGuard { terminal, before })
    }
}

/// Writes the prompt to standard error, because standard output is for the command's result.
pub fn write_prompt(text: &str) -> Result<(), StdinError> {
    io::stderr()
        .write_all(text.as_bytes())
        .map_err(StdinError::Prompt)
}

/// Reads a line. True only for the word "yes": a stray return key must not confirm.
pub async fn reads_yes() -> bool {
    let answer = truemirror_host::read_line().await;
    answer.is_ok_and(|answer| answer.trim().eq_ignore_ascii_case("yes"))
}

fn read_line(mut input: impl Read) -> Result<Option<Zeroizing<String>>, StdinError> {
    // Full capacity from the start: a growing buffer would leave copies of a password in memory.
    // The line break can have two bytes.
    let longest = MAX_LINE_BYTES.saturating_add(2);
    let mut line = Zeroizing::new(Vec::with_capacity(longest));

    // One byte at a time: the input after the line belongs to other readers.
    let mut byte = Zeroizing::new([0]);
    loop {
        match input.read(&mut *byte) {
            Ok(0) if line.is_empty() => return Ok(None),
            Ok(0) => break,
            Ok(_) if byte.contains(&b'\n') => break,
            Ok(_) if line.len() >= longest => return Err(StdinError::TooLong),
            Ok(_) => line.extend_from_slice(&*byte),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(StdinError::Read(error)),
        }
    }

    let text = std::str::from_utf8(&line).map_err(|_| StdinError::NotText)?;
    let text = text.strip_suffix('\r').unwrap_or(text);
    if text.len() > MAX_LINE_BYTES {
        return Err(StdinError::TooLong);
    }
    Ok(Some(Zeroizing::new(text.to_owned())))
}

/// Switches off the echo of a terminal until it is dropped. After an interrupt the shell restores
/// the echo.
pub struct EchoGuard {
    terminal: OwnedFd,
    before: Termios,
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        // There is no remedy for an error here.
        tcsetattr(&self.terminal, OptionalActions::Now, &self.before).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read_up_to_its_end_and_no_further() {
        for (input, wanted) in [
            ("hunter2\n", Some("hunter2")),
            ("hunter2", Some("hunter2")),
            ("hunter2\r\nmore", Some("hunter2")),
            (" two words \n", Some(" two words ")),
            ("\n", Some("")),
            ("", None),
        ] {
            let found = read_line(input.as_bytes()).unwrap();
            assert_eq!(found.as_ref().map(|text| text.as_str()), wanted);
        }
        let longest = "x".repeat(MAX_LINE_BYTES);
        assert!(read_line(format!("{longest}\r\n").as_bytes()).is_ok());
        for (input, wanted) in [
            (format!("{longest}x\n").into_bytes(), "more than 1024"),
            ("x".repeat(1 << 20).into_bytes(), "more than 1024"),
            (b"\xff\n".to_vec(), "not UTF-8"),
        ] {
            let error = read_line(input.as_slice()).unwrap_err().to_string();
            assert!(error.contains(wanted), "{error}");
        }
    }
}
