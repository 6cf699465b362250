//! Builds all parts, binds ports, and starts and stops the parts in order.

pub use truemirror_app::AppError;
pub use truemirror_host::wall_clock_ms;

pub use crate::legacy::tasks::run_daemon as run;
