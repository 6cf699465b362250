//! The confirmation of a `switch` or a `failover`. Must not word its question.

use std::io::{self, IsTerminal};

use super::console::{confirm, eprint};
use super::server::OperateError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consent {
    /// The command has `--yes` or `--dry-run`.
    Waived,
    AtTerminal,
    /// Nobody can be asked. The command still shows its facts, and may find nothing to do.
    Impossible,
}

impl Consent {
    pub(super) fn unless(is_waived: bool) -> Self {
        if is_waived {
            Self::Waived
        } else if io::stdin().is_terminal() {
            Self::AtTerminal
        } else {
            Self::Impossible
        }
    }

    /// `act` completes the words "Type yes to".
    pub(super) fn obtain(self, act: &str) -> Result<(), OperateError> {
        match self {
            Self::Waived => Ok(()),
            Self::AtTerminal => confirm(&format!("\nType yes to {act}: ")),
            Self::Impossible => Err(OperateError::NoConsent),
        }
    }

    pub(super) fn ensure_possible(self) -> Result<(), OperateError> {
        if self == Self::Impossible {
            return Err(OperateError::NoConsent);
        }
        Ok(())
    }

    /// The error of a command that has failed before its question. Scripts rely on the exit code
    /// for a missing `--yes`, whatever else is wrong.
    pub(super) fn refusal(self, error: OperateError) -> OperateError {
        if self != Self::Impossible || error.is_usage() {
            return error;
        }
        eprint(&format!("{error}\n")).ok();
        OperateError::NoConsent
    }
}
