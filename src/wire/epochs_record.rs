//! The stored format of the leader epochs in a topic's state record. With `--raise-epochs`, a
//! switch or failover raises the destination's leader epochs above those of the source. These
//! fields hold the source's epochs, the progress of the raise, and the original leaders and
//! replicas to restore afterwards.

use truemirror_domain::state_topic::leader_epochs::{LeaderEpochs, Origin, Raise};
use truemirror_domain::types::{BrokerId, LeaderEpoch};

use super::schema::wire_struct;

wire_struct! {
    /// The fields of [`LeaderEpochs`].
    pub struct LeaderEpochsFields {
        /// The epochs of the source, by partition.
        source: Vec<LeaderEpoch> [0..],
        /// The progress of the raise. 0: not requested, 1: requested, but the last records may not
        /// be mirrored yet, 2: the leader elections can run now, 3: done.
        raise: i8 [0..],
        /// The partitions whose leader and replicas must be restored.
        origins: Vec<OriginFields> [0..],
    }
}

wire_struct! {
    /// The fields of [`Origin`].
    pub struct OriginFields {
        /// The partition's index.
        partition: i32 [0..],
        /// Its leader.
        leader: BrokerId [0..] = BrokerId(-1),
        /// Its replicas, in their order.
        replicas: Vec<BrokerId> [0..],
    }
}

impl From<&LeaderEpochs> for LeaderEpochsFields {
    fn from(value: &LeaderEpochs) -> Self {
        let origins = value.origins.iter().map(|origin| OriginFields {
            partition: origin.partition,
            leader: origin.leader,
            replicas: origin.replicas.clone(),
        });
        Self {
            source: value.source.to_vec(),
            raise: match value.raise {
                Raise::Off => 0,
                Raise::Wanted => 1,
                Raise::Due => 2,
                Raise::Done => 3,
            },
            origins: origins.collect(),
        }
    }
}

impl From<LeaderEpochsFields> for LeaderEpochs {
    fn from(fields: LeaderEpochsFields) -> Self {
        let origins = fields.origins.into_iter().map(|origin| Origin {
            partition: origin.partition,
            leader: origin.leader,
            replicas: origin.replicas,
        });
        Self {
            source: fields.source.into(),
            raise: match fields.raise {
                1 => Raise::Wanted,
                2 => Raise::Due,
                3 => Raise::Done,
                _ => Raise::Off,
            },
            origins: origins.collect(),
        }
    }
}
