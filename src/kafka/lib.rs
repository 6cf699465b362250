//! truemirror's Kafka client: connections and authentication, cluster metadata, admin requests,
//! offsets, records, and group membership. It contains no mirroring logic.

pub mod admin;
pub mod cluster;
pub mod consumer_groups;
pub mod membership;
pub mod network;
pub mod offsets;
pub mod record_format;
pub mod records;
