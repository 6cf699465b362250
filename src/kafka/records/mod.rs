//! Reads and appends the records of logs. Must not compare logs.

pub mod append;
pub mod cleaner;
pub mod fetch_session;
pub mod fetcher;
pub mod isolation;
pub mod log;
pub mod read_error;
pub mod reader;
pub mod replica;
pub mod scan;
pub mod tail;
pub mod transactional;
