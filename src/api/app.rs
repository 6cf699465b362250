//! Released Rust API: runs the truemirror daemon, which binds its ports and then starts and stops
//! its components in order. This file only re-exports items.

pub use truemirror_app::AppError;
pub use truemirror_host::wall_clock_ms;

pub use crate::legacy::tasks::run_daemon as run;
