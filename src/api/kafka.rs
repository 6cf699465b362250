//! Released Rust API: the Kafka client, with connections, authentication, leader lookup and
//! requests.
//!
//! This file only re-exports items under their released paths. An `as` restores the released name
//! of an item that has been renamed, and items from `legacy` are frozen copies or aliases.

pub mod acls {
    pub use truemirror_kafka::admin::acls::{
        ACLS_AT_ONCE, create_acls, delete_acls, describe_acls, describe_acls_like,
        may_describe_group, no_super_user,
    };
}

pub mod admin {
    pub use truemirror_kafka::admin::{
        AdminError, ConfigEntry, ConfigSource, Configs, Creatable, NewTopic, Refusal,
        alter_topic_configs, creatable_topic, create_partitions, create_topic, delete_topic,
        describe_broker_configs, describe_cluster, describe_configs, describe_group,
        describe_groups, describe_some_configs, effective, is_retriable_admin_error as passes,
        to_be_copied, topic_configs,
    };

    pub use crate::legacy::admin::incremental_alter_configs;
}

pub mod append {
    pub use truemirror_kafka::records::append::{
        Appended, LogAppender, Standing, classify, entry_of,
    };
}

pub mod backoff {
    pub use truemirror_kafka::network::backoff::Backoff;
}

pub mod cluster {
    pub use truemirror_domain::side::Side;
    pub use truemirror_kafka::cluster::leaders::{
        Leaders, Metadata, Node, PartitionMetadata, TopicMetadata,
    };
    pub use truemirror_kafka::cluster::{
        Cluster, ClusterError, ClusterOptions, Lane, Topics, cluster_id_of,
    };
}

pub mod committed {
    pub use truemirror_kafka::consumer_groups::committed::{Committed, GroupOffsets};
}

pub mod compacted {
    pub use truemirror_verify::compacted::Missing;
}

pub mod comparer {
    pub use truemirror_verify::comparer::{Comparer, Mismatch};
}

pub mod connect {
    pub use truemirror_domain::address::{Address, BadAddress};
    pub use truemirror_kafka::network::connect::{
        BoxStream, ByteStream, Connect, Resolve, TcpConnector,
    };
    pub use truemirror_kafka::network::errors::ConnectError;
}

pub mod connection {
    pub use truemirror_kafka::network::connection::{
        Connection, ConnectionOptions, Pending, Throttling,
    };
    pub use truemirror_kafka::network::errors::{LostReason, RequestError, UnsupportedVersion};
}

pub mod contact {
    pub use truemirror_kafka::cluster::contact::{Contact, ContactView};
}

pub mod cursor {
    pub use crate::legacy::logs::Cursor;
}

pub mod dial {
    pub use truemirror_kafka::network::dial::Secured;
}

pub mod errors {
    pub use truemirror_kafka::network::errors::{
        ConnectError, LoginError, LostReason, RequestError, TokenError, UnsupportedVersion,
    };
}

pub mod fetch_session {
    pub use truemirror_kafka::records::fetch_session::{FetchLimits, FetchSession, Wanted};
}

pub mod fetcher {
    pub use truemirror_kafka::records::fetcher::{FetchError, FetchOutcome, Fetched, Fetcher};

    pub use crate::legacy::renamed::FetchFault;
}

pub mod group {
    pub use truemirror_kafka::membership::{
        GroupError, GroupHandle, GroupMember, GroupOptions, Identity, Lease, Membership,
        StateTopicName, Wanted, boot_time,
    };
}

pub mod group_offsets {
    pub use truemirror_kafka::consumer_groups::committed::{Committed, GroupOffsets};
    pub use truemirror_kafka::consumer_groups::offsets::{
        BrokerGroups, GroupCallError, Logs, commit_offsets, coordinators, fetch_offsets,
        list_groups, logs, read_groups, read_offsets, read_offsets_at,
    };
}

pub mod leaders {
    pub use truemirror_kafka::cluster::leaders::{
        Leaders, Metadata, Node, PartitionMetadata, TopicMetadata,
    };
}

pub mod login {
    pub use truemirror_kafka::network::errors::LoginError;

    pub use crate::legacy::security::Login;
}

pub mod oauth {
    pub use truemirror_kafka::network::errors::TokenError;
}

pub mod offsets {
    pub use truemirror_kafka::offsets::{
        ListedOffset, OffsetKind, PartitionError, PerPartition,
        delete_records_unchecked as delete_records, describe_producers, list_offsets,
    };

    pub use crate::legacy::renamed::PartitionFault;
}

pub mod peer {
    pub use truemirror_kafka::network::peer::{PeerError, Peers, connect};
}

pub mod quotas {
    pub use truemirror_kafka::admin::quotas::{
        alter_quotas, describe_quotas, describe_scram_users,
    };
}

pub mod read_error {
    pub use truemirror_kafka::records::read_error::{ReadError, TransientError};
    pub use truemirror_kafka::records::reader::is_retriable_leader_error as may_pass;

    pub use crate::legacy::renamed::ReadTrouble as Trouble;
}

pub mod reader {
    pub use truemirror_kafka::records::read_error::{ReadError, TransientError};
    pub use truemirror_kafka::records::reader::{
        ReadOptions, VisibleBatch, VisibleReader, is_retriable_leader_error as may_pass,
    };
}

pub mod record_format {
    pub use truemirror_kafka::record_format::{describe, differing_parts, hide_records, same};
}

pub mod request_error {
    pub use truemirror_kafka::network::errors::{LostReason, RequestError, UnsupportedVersion};
}

pub mod share_offsets {
    pub use truemirror_kafka::consumer_groups::share_offsets::{
        alter_share_offsets, fetch_share_offsets, knows_share_groups,
    };
}

pub mod tail {
    pub use truemirror_kafka::records::tail::{Tail, content_bytes, proof_start};

    pub use crate::legacy::logs::tail;
}

pub mod visible {
    pub use truemirror_kafka::record_format::{describe, same};
    pub use truemirror_kafka::records::read_error::{ReadError, TransientError};
    pub use truemirror_kafka::records::reader::{
        ReadOptions, VisibleBatch, VisibleReader, is_retriable_leader_error as may_pass,
    };
    pub use truemirror_kafka::records::tail::{Tail, content_bytes};

    pub use crate::legacy::logs::tail;
    pub use crate::legacy::renamed::ReadTrouble as Trouble;
}

pub mod words {
    pub use truemirror_kafka::record_format::{describe, differing_parts, hide_records, same};
}
