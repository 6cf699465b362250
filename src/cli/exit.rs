//! The exit codes of every command.

/// Done.
pub const DONE: u8 = 0;
/// Refused or failed.
pub const FAILED: u8 = 1;
/// The command line is wrong (clap's own number).
pub const USAGE: u8 = 2;
/// A failover now would lose more than --max-loss or --max-lag allow.
pub const ABOVE_LIMIT: u8 = 3;
/// `status`: a switch would work, but an operator has tasks. `replay`: keys have raced.
pub const HAS_TASKS: u8 = 4;
/// `stop --wait`: the topics are writable, but decided records stay at a source that answers.
pub const INCOMPLETE: u8 = 5;
/// The configuration is wrong (`EX_CONFIG` of sysexits.h).
pub const BAD_CONFIG: u8 = 78;

/// The code of a command that has run to its end.
pub const fn of_success(has_succeeded: bool) -> u8 {
    if has_succeeded { DONE } else { FAILED }
}
