//! Reading and writing records: fetchers for the data path, readers for offset ranges, the producer
//! for the state topic, and a transactional producer. Comparing logs is the job of the `verify`
//! crate.

pub mod append;
pub mod cleaner;
pub mod fetch_session;
pub mod fetcher;
pub mod isolation;
pub mod log;
pub mod prefetch;
pub mod read_error;
pub mod reader;
pub mod replica;
pub mod scan;
pub mod tail;
pub mod transactional;
