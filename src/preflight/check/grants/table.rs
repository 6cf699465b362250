//! The table of all ACL permissions that truemirror can need: for each feature, the operations on
//! each resource of the source and the destination. `check --grants` applies it to a configuration,
//! and `tests/repository/packaging/generated.rs` generates the tables in the manual and the Helm
//! chart from it.

use truemirror_domain::side::Side;
use truemirror_kafka::admin::permissions::{
    ALTER, ALTER_CONFIGS, CLUSTER_ACTION, COPY, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS,
    IDEMPOTENT_WRITE, ORIGINAL, OWN_STATE_TOPIC, Operation, READ, WRITE,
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

/// Returns the operations that the table requires for this condition, resource and cluster.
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
    /// The destination runs Kafka 3.8 or later, where writing control records needs Alter.
    Markers,
    /// The destination is older than Kafka 3.8, so writing control records needs ClusterAction.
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
    /// The mirror syncs consumer offsets.
    Commits,
    /// The mirror has no topic prefix, so running clients can follow a move.
    SameNames,
    /// A diverged topic may be truncated or recreated, which any failback can require.
    Repair,
    /// A repair first saves the records that it removes to a rescue topic.
    Rescue,
    /// A repair deletes and recreates the topic.
    Recreation,
    /// The mirror removes the copies of deleted topics.
    KeepDeleted,
    /// Takeovers are configured for the destination.
    Takeover,
    /// `truemirror switch`.
    Switch,
    /// `truemirror replay`, which sends the records of a rescue topic to the active cluster.
    Replay,
    /// `truemirror drill`, which rehearses a failover on topics and groups of its own.
    Drill,
    /// A drill of a mirror that syncs consumer offsets.
    DrillCommits,
}

/// Resources by their role. Their actual names come from the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The mirrored topics, including the topic prefix on the destination.
    Topics,
    /// The mirrored topics without the prefix.
    Originals,
    StateTopic,
    RescueTopics,
    /// The topic in which `truemirror replay` stores its progress.
    ReplayJournal,
    DrillTopics,
    AllTopics,
    /// The groups whose offsets are synced.
    Groups,
    /// The group of truemirror's processes.
    OwnGroup,
    DrillGroups,
    AllGroups,
    /// The transactional ids of `truemirror replay`.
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
    // The source may also be a destination, now or after a failback, and then has a state topic
    // too. Without this permission, truemirror could not see it.
    Permission {
        when: When::Always,
        on: Resource::StateTopic,
        source: &[READ, DESCRIBE],
        destination: OWN_STATE_TOPIC,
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
        destination: &[DESCRIBE, DESCRIBE_CONFIGS],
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
    // The ACLs tell which quotas belong to the selected topics.
    Permission {
        when: When::Quotas,
        on: Resource::Cluster,
        source: &[DESCRIBE_CONFIGS],
        destination: &[DESCRIBE, ALTER_CONFIGS],
    },
    // With a topic prefix, a group may consume the prefixed copy of a topic on the source whose
    // original is on the destination. Committing its offset for the original needs Read on that
    // topic. The originals are selected by the other direction's configuration, which usually has
    // the same patterns as this one.
    Permission {
        when: When::CarriedCommits,
        on: Resource::Originals,
        source: &[],
        destination: &[READ],
    },
    // When a group is deleted on the source, its synced offsets are removed on the destination.
    Permission {
        when: When::Commits,
        on: Resource::Groups,
        source: &[],
        destination: &[DELETE],
    },
    // Only InitProducerId reveals which producer IDs the source hands out. Alter is needed for
    // leader elections.
    Permission {
        when: When::SameNames,
        on: Resource::Cluster,
        source: &[IDEMPOTENT_WRITE],
        destination: &[ALTER],
    },
    // After a repair, truemirror resets the offsets of every group that would otherwise skip
    // records.
    Permission {
        when: When::Repair,
        on: Resource::AllGroups,
        source: &[],
        destination: &[READ],
    },
    // A repair waits for open transactions, and a transaction coordinator lists only the
    // transactional ids on which truemirror has Describe.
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
    // Before deleting a topic, truemirror validates the creation of its replacement. The real name
    // is still taken, so it uses the name of a rescue topic for that.
    Permission {
        when: When::Recreation,
        on: Resource::RescueTopics,
        source: &[],
        destination: &[CREATE],
    },
    // When a source topic is recreated, the records of its old copy are saved to a rescue topic,
    // which is deleted when it expires.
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
    // While truemirror is registered as a broker, the controller can assign it a new partition of
    // any topic. truemirror must see that partition to move it away.
    Permission {
        when: When::Takeover,
        on: Resource::AllTopics,
        source: &[],
        destination: &[DESCRIBE],
    },
    // A switch creates ACLs that deny Write, and raises leader epochs through elections. A failback
    // replaces those ACLs.
    Permission {
        when: When::Switch,
        on: Resource::Cluster,
        source: &[ALTER],
        destination: &[ALTER],
    },
    // A switch waits for open transactions, including those that have not written a record yet and
    // so can only be found by listing them.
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
    // A replay reads rescue topics even if the current policy creates none, because they may be
    // left from an earlier policy.
    Permission {
        when: When::Replay,
        on: Resource::RescueTopics,
        source: &[],
        destination: &[READ, DELETE, DESCRIBE],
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
