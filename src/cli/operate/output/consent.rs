//! Asks the operator to confirm a command such as `switch` or `failover`. The confirmation is
//! skipped with `--yes` or `--dry-run`, and is impossible without a terminal. Callers say what is
//! being confirmed.

use truemirror_host::is_stdin_terminal;

use super::console::{confirm, eprint};
use crate::operate::connection::server::OperateError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    /// The command has `--yes` or `--dry-run`.
    Waived,
    AtTerminal,
    /// There is no terminal. The command still prints its findings, and may have nothing to do.
    Impossible,
}

impl Consent {
    pub(crate) fn unless(is_waived: bool) -> Self {
        if is_waived {
            Self::Waived
        } else if is_stdin_terminal() {
            Self::AtTerminal
        } else {
            Self::Impossible
        }
    }

    /// Asks for confirmation unless it is waived. `act` completes the words "Type yes to".
    pub(crate) async fn obtain(self, act: &str) -> Result<(), OperateError> {
        match self {
            Self::Waived => Ok(()),
            Self::AtTerminal => confirm(&format!("\nType yes to {act}: ")).await,
            Self::Impossible => Err(OperateError::NoConsent),
        }
    }

    pub(crate) fn ensure_possible(self) -> Result<(), OperateError> {
        if self == Self::Impossible {
            return Err(OperateError::NoConsent);
        }
        Ok(())
    }

    /// The error for a command that failed before it could ask. Scripts rely on the exit code for a
    /// missing `--yes`, so that error takes precedence and the other one is only printed.
    pub(crate) fn refusal(self, error: OperateError) -> OperateError {
        if self != Self::Impossible || error.is_usage() {
            return error;
        }
        eprint(&format!("{error}\n")).ok();
        OperateError::NoConsent
    }
}
