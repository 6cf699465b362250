//! The exit codes of every command.

/// The command succeeded.
pub const DONE: u8 = 0;
/// The command was rejected or failed.
pub const FAILED: u8 = 1;
/// The command line is invalid (the same code that clap uses).
pub const USAGE: u8 = 2;
/// A failover now would lose more than --max-loss or --max-lag allow.
pub const ABOVE_LIMIT: u8 = 3;
/// `status`: a switch would work, but the operator needs to take action. `replay`: applications
/// wrote some keys while the command was resending older records with the same keys.
pub const ACTION_NEEDED: u8 = 4;
/// `stop --wait`: the topics are writable, but records below the last stable offset were left on a
/// source that is reachable.
pub const INCOMPLETE: u8 = 5;
/// The configuration is invalid (`EX_CONFIG` of sysexits.h).
pub const BAD_CONFIG: u8 = 78;

/// The exit code of a command that ran to completion.
pub const fn from_success(has_succeeded: bool) -> u8 {
    if has_succeeded { DONE } else { FAILED }
}
