//! The listener for operators and other processes.

mod connections;
mod frames;
mod login;
