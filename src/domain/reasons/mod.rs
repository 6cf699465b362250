//! Why a partition, a topic or a switch fails or waits: a code, the facts and a remedy.

mod code;
mod command;
pub mod rules;
mod value;

pub use self::code::Code;
pub use self::command::recover_command;
pub use self::value::{BlockedRepair, DivergenceRemedy, Label, Reason};
