//! The command line, and the commands that need no crate of their own. Must not hold logic that the
//! daemon needs.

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
