//! The installed packages at work.

mod install;
