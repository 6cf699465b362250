//! The terminal prompts of `truemirror init`: free text with a default, yes or no, and hidden
//! passwords. The callers choose the questions.

use truemirror_terminal::stdin::{Input, StdinError, write_prompt};
use zeroize::Zeroizing;

/// The answer that leaves out something optional.
pub(super) const NONE: &str = "none";

/// An interactive terminal.
pub(super) struct Prompt(Input);

impl Prompt {
    /// `None` if standard input is not a terminal.
    pub(super) fn open() -> Result<Option<Self>, StdinError> {
        let input = Input::open()?;
        Ok(input.is_terminal.then_some(Self(input)))
    }

    /// Shows a line.
    pub(super) fn show(&self, line: &str) -> Result<(), StdinError> {
        write_prompt(&format!("{line}\n"))
    }

    /// Prompts until `parse` accepts the input. An empty input means `default`, if there is one.
    pub(super) fn read<T>(
        &self,
        question: &str,
        default: Option<&str>,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, StdinError> {
        loop {
            match default {
                Some(default) => write_prompt(&format!("{question} [{default}]: "))?,
                None => write_prompt(&format!("{question}: "))?,
            }

            let line = self.line()?;
            let answer = match (line.trim(), default) {
                ("", Some(default)) => default,
                (answer, _) => answer,
            };

            match parse(answer) {
                Ok(value) => return Ok(value),
                Err(error) => self.show(&format!("  {error}"))?,
            }
        }
    }

    /// Like [`Self::read`], with [`NONE`] as the default.
    pub(super) fn optional<T>(
        &self,
        question: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, StdinError> {
        self.read(question, Some(NONE), |answer| {
            (answer != NONE).then(|| parse(answer)).transpose()
        })
    }

    /// Prompts for yes or no. An empty input means `default`.
    pub(super) fn confirm(&self, question: &str, default: &str) -> Result<bool, StdinError> {
        self.read(question, Some(default), |answer| {
            match answer.to_ascii_lowercase().as_str() {
                "y" | "yes" => Ok(true),
                "n" | "no" => Ok(false),
                _ => Err("type yes or no".to_owned()),
            }
        })
    }

    /// Prompts for a password, which the terminal does not show.
    pub(super) fn password(&self, question: &str) -> Result<Zeroizing<String>, StdinError> {
        let _echo_guard = self.0.hide()?;
        loop {
            write_prompt(&format!("{question}: "))?;
            let password = self.line()?;
            if !password.is_empty() {
                return Ok(password);
            }
        }
    }

    fn line(&self) -> Result<Zeroizing<String>, StdinError> {
        self.0.line()?.ok_or(StdinError::Ended)
    }
}
