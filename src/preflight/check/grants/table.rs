//! The table of all ACL permissions that truemirror can need: for each feature, the operations on
//! each resource of the source and the destination. `check --grants` applies it to a configuration,
//! and `tests/repository/packaging/generated.rs` generates the tables in the manual and the Helm
//! chart from it.

use truemirror_domain::side::Side;
use truemirror_kafka::admin::permissions::{
    ALTER, ALTER_CONFIGS, CLUSTER_ACTION, COPY, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS,
    IDEMPOTENT_WRITE, ORIGINAL, Operation, READ, WRITE,
};

/// The operations that a mirror needs on a resource, on each of its clusters.
#[derive(Clone, Copy, Debug)]
pub struct Permission {
    pub when: When,
    pub on: Resource,
    pub source: &'static [Operation],
    pub destination: &'static [Operation],
}

impl Permission {
    pub(in crate::check) const fn at(&self, side: Side) -> &'static [Operation] {
        match side {
            Side::Source => self.source,
            Side::Destination => self.destination,
        }
    }
}

/// The operations of one cell of the table.
pub(in crate::check) fn required(when: When, on: Resource, side: Side) -> Vec<Operation> {
    let rows = PERMISSIONS
        .iter()
        .filter(|right| right.when == when && right.on == on);
    rows.flat_map(|right| right.at(side)).copied().collect()
}

/// The condition under which a permission is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    Always,
    /// Control records from Kafka 3.8 on.
    Markers,
    /// Control records before Kafka 3.8.
    OldMarkers,
    /// The source supports group configs.
    SourceGroupConfigs,
    /// Both clusters support group configs.
    GroupConfigs,
    /// The mirror creates ACLs.
    Acls,
    Quotas,
    /// The mirror has a topic prefix and syncs consumer offsets.
    CarriedCommits,
    Pair,
    /// The clients of a pair have one bootstrap address.
    SharedAddress,
    /// A diverged topic may be truncated or recreated, which any failback can require.
    Repair,
    Rescue,
    Recreation,
    /// The mirror removes the copies of deleted topics.
    KeepDeleted,
    Takeover,
    Switch,
    Replay,
    Drill,
    /// A drill of a mirror that syncs consumer offsets.
    DrillCommits,
}

/// Resources by their role. The configuration gives their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The mirrored topics, including the topic prefix on the destination.
    Topics,
    /// The mirrored topics without the prefix.
    Originals,
    StateTopic,
    RescueTopics,
    ReplayJournal,
    DrillTopics,
    AllTopics,
    /// The groups whose offsets are synced.
    Groups,
    /// The group of truemirror's processes.
    OwnGroup,
    DrillGroups,
    AllGroups,
    ReplayIds,
    AllTransactionalIds,
    Cluster,
}

/// The operations needed on a topic that truemirror creates for itself.
const OWN_TOPIC: &[Operation] = &[CREATE, WRITE, READ, DESCRIBE];

/// A mirror needs all rows that apply to it.
pub const PERMISSIONS: &[Permission] = &[
    Permission {
        when: When::Always,
        on: Resource::Topics,
        source: ORIGINAL,
        destination: COPY,
    },
    // The source may also be a destination, now or after a failback. Without this permission, its
    // state topic is invisible.
    Permission {
        when: When::Always,
        on: Resource::StateTopic,
        source: &[READ, DESCRIBE],
        destination: &[CREATE, WRITE, READ, DESCRIBE, DESCRIBE_CONFIGS],
    },
    Permission {
        when: When::Always,
        on: Resource::OwnGroup,
        source: &[],
        destination: &[READ],
    },
    Permission {
        when: When::Always,
        on: Resource::Groups,
        source: &[DESCRIBE],
        destination: &[READ],
    },
    // Describe shows the ACLs and the SCRAM users of applications. DescribeConfigs shows
    // allow.everyone.if.no.acl.found, on which the meaning of these ACLs depends.
    Permission {
        when: When::Always,
        on: Resource::Cluster,
        source: &[DESCRIBE, DESCRIBE_CONFIGS],
        destination: &[DESCRIBE_CONFIGS],
    },
    Permission {
        when: When::Markers,
        on: Resource::Cluster,
        source: &[],
        destination: &[ALTER],
    },
    // Brokers show ClusterAction only to a principal with Describe, which Alter implies.
    Permission {
        when: When::OldMarkers,
        on: Resource::Cluster,
        source: &[],
        destination: &[DESCRIBE, CLUSTER_ACTION],
    },
    Permission {
        when: When::SourceGroupConfigs,
        on: Resource::Groups,
        source: &[DESCRIBE_CONFIGS],
        destination: &[],
    },
    Permission {
        when: When::GroupConfigs,
        on: Resource::Groups,
        source: &[],
        destination: &[ALTER_CONFIGS, DESCRIBE_CONFIGS],
    },
    Permission {
        when: When::Acls,
        on: Resource::Cluster,
        source: &[],
        destination: &[ALTER],
    },
    Permission {
        when: When::Quotas,
        on: Resource::Cluster,
        source: &[DESCRIBE_CONFIGS],
        destination: &[ALTER_CONFIGS],
    },
    // Syncing an offset from a mirrored topic on the source back to the original topic needs Read
    // on the original. The other direction has its own configuration, usually with the same
    // patterns.
    Permission {
        when: When::CarriedCommits,
        on: Resource::Originals,
        source: &[],
        destination: &[READ],
    },
    // A pair removes the synced offsets of a deleted group.
    Permission {
        when: When::Pair,
        on: Resource::Groups,
        source: &[],
        destination: &[DELETE],
    },
    // Only InitProducerId shows the source's producer IDs. Alter is for the read fence and
    // elections.
    Permission {
        when: When::SharedAddress,
        on: Resource::Cluster,
        source: &[IDEMPOTENT_WRITE],
        destination: &[ALTER],
    },
    // After a repair truemirror moves every group that would skip records.
    Permission {
        when: When::Repair,
        on: Resource::AllGroups,
        source: &[],
        destination: &[READ],
    },
    // A repair waits for open transactions, and a coordinator lists only the transactional ids on
    // which truemirror has Describe.
    Permission {
        when: When::Repair,
        on: Resource::AllTransactionalIds,
        source: &[],
        destination: &[DESCRIBE],
    },
    Permission {
        when: When::Rescue,
        on: Resource::RescueTopics,
        source: &[],
        destination: OWN_TOPIC,
    },
    // Before deleting a topic, truemirror validates its replacement under such a name.
    Permission {
        when: When::Recreation,
        on: Resource::RescueTopics,
        source: &[],
        destination: &[CREATE],
    },
    // The old records of a recreated topic go to a rescue topic, which expires.
    Permission {
        when: When::KeepDeleted,
        on: Resource::RescueTopics,
        source: &[],
        destination: &[CREATE, WRITE, READ, DELETE, DESCRIBE],
    },
    // The copy of a deleted topic is kept while any group uses it.
    Permission {
        when: When::KeepDeleted,
        on: Resource::AllGroups,
        source: &[],
        destination: &[DESCRIBE],
    },
    Permission {
        when: When::Takeover,
        on: Resource::Cluster,
        source: &[],
        destination: &[DESCRIBE, ALTER, CLUSTER_ACTION, DESCRIBE_CONFIGS],
    },
    // The controller can place a new partition of any topic on truemirror, which must see it to
    // move it away.
    Permission {
        when: When::Takeover,
        on: Resource::AllTopics,
        source: &[],
        destination: &[DESCRIBE],
    },
    // A switch sets the write fence and raises leader epochs through elections. The failback
    // replaces the ACLs.
    Permission {
        when: When::Switch,
        on: Resource::Cluster,
        source: &[ALTER],
        destination: &[ALTER],
    },
    // A switch waits for the transactions that have no record yet.
    Permission {
        when: When::Switch,
        on: Resource::AllTransactionalIds,
        source: &[DESCRIBE],
        destination: &[],
    },
    Permission {
        when: When::Replay,
        on: Resource::Topics,
        source: &[WRITE],
        destination: &[],
    },
    // Rescue topics may be left from a time when the policy was different.
    Permission {
        when: When::Replay,
        on: Resource::RescueTopics,
        source: &[],
        destination: &[READ, DESCRIBE],
    },
    Permission {
        when: When::Replay,
        on: Resource::ReplayJournal,
        source: OWN_TOPIC,
        destination: OWN_TOPIC,
    },
    Permission {
        when: When::Replay,
        on: Resource::ReplayIds,
        source: &[WRITE],
        destination: &[WRITE],
    },
    Permission {
        when: When::Drill,
        on: Resource::DrillTopics,
        source: &[CREATE, WRITE, READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS],
        destination: COPY,
    },
    Permission {
        when: When::Drill,
        on: Resource::DrillGroups,
        source: &[],
        destination: &[READ],
    },
    Permission {
        when: When::DrillCommits,
        on: Resource::DrillGroups,
        source: &[READ],
        destination: &[],
    },
];
