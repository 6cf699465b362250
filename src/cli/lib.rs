//! The command line of `truemirror`: argument parsing, logging, exit codes, and the commands that
//! are too small for a crate of their own. Logic that the daemon needs belongs in other crates.

pub mod call;
mod command_line;
pub mod drill;
pub mod exit;
pub mod follow;
pub mod help;
mod logging;
mod move_states;
pub mod operate;
pub mod program;
mod progress;
pub mod replay;
pub mod user;
pub mod verify;

pub use self::command_line::{CheckArgs, Command, CommandLine, MoveStatesArgs, PlanArgs};
