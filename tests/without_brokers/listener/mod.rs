//! Tests the listener.

mod connections;
mod frames;
mod login;
