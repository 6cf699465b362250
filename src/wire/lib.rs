//! Encoding and decoding of Kafka messages, record batches, and the records of truemirror's state
//! topic. The crate is pure, with no sockets or tasks. It never allocates on the strength of an
//! unchecked length in the input, except for the messages of [`api::admin`].

pub mod api;
pub mod batch;
pub mod bounded;
pub mod configs_record;
pub mod consumer_protocol;
mod crc;
mod decompress;
pub mod differences_record;
pub mod empties;
pub mod encode;
pub mod epochs_record;
pub mod error_code;
pub mod failover_record;
pub mod fillers;
pub mod frame;
pub mod group_record;
pub mod history_record;
mod inflater;
pub mod join;
pub mod member_page;
pub mod mirror_rpc;
pub mod optional;
pub mod paths;
mod reason_text;
pub mod recode;
pub mod records;
pub mod rescue_record;
pub mod sasl;
pub mod schema;
pub mod selection_record;
pub mod shared_address_record;
pub mod state_record;
pub mod switch_record;
mod topic_names;
pub mod unmirrored_record;
pub mod watch_record;
