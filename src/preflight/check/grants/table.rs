//! The table of all rights. `check --grants` reads it, and `tests/repository/packaging/generated.rs`
//! writes the tables of the manual and of the Helm chart from it. Must not know a configuration.

use truemirror_domain::side::Side;
use truemirror_kafka::admin::permissions::{
    ALTER, ALTER_CONFIGS, CLUSTER_ACTION, COPY, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS,
    IDEMPOTENT_WRITE, ORIGINAL, Operation, READ, WRITE,
};

/// The operations that a mirror needs on a resource, at each of its clusters.
#[derive(Clone, Copy, Debug)]
pub struct Right {
    pub when: When,
    pub on: Resource,
    pub source: &'static [Operation],
    pub destination: &'static [Operation],
}

impl Right {
    pub(in crate::check) const fn at(&self, side: Side) -> &'static [Operation] {
        match side {
            Side::Source => self.source,
            Side::Destination => self.destination,
        }
    }
}

/// The operations of one cell of the table.
pub(in crate::check) fn required(when: When, on: Resource, side: Side) -> Vec<Operation> {
    let rows = RIGHTS
        .iter()
        .filter(|right| right.when == when && right.on == on);
    rows.flat_map(|right| right.at(side)).copied().collect()
}

/// The work that needs a right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    Always,
    /// Control records from Kafka 3.8 on.
    Markers,
    /// Control records before Kafka 3.8.
    OldMarkers,
    /// Groups have configs at the source.
    SourceGroupConfigs,
    /// Groups have configs at both clusters.
    GroupConfigs,
    /// The mirror creates ACLs.
    Acls,
    Quotas,
    /// The mirror has a prefix, and copies commits.
    CarriedCommits,
    Pair,
    /// The clients of a pair have one bootstrap address.
    SharedAddress,
    /// A truncation or a recreation. Each way back can need one.
    Repair,
    Rescue,
    Recreation,
    /// The mirror removes the copies of deleted topics.
    KeepDeleted,
    Takeover,
    Switch,
    Replay,
    Drill,
    /// The drill of a mirror that copies commits.
    DrillCommits,
}

/// Resources by their role. The configuration gives their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The mirrored topics, with the prefix at the destination.
    Topics,
    /// The mirrored topics without the prefix.
    Originals,
    StateTopic,
    RescueTopics,
    ReplayJournal,
    DrillTopics,
    AllTopics,
    /// The groups whose offsets are copied.
    Groups,
    /// The group of truemirror's processes.
    OwnGroup,
    DrillGroups,
    AllGroups,
    ReplayIds,
    AllTransactionalIds,
    Cluster,
}

/// On a topic that truemirror creates for itself.
const OWN_TOPIC: &[Operation] = &[CREATE, WRITE, READ, DESCRIBE];

/// A mirror needs all rows that apply to it.
pub const RIGHTS: &[Right] = &[
    Right {
        when: When::Always,
        on: Resource::Topics,
        source: ORIGINAL,
        destination: COPY,
    },
    // The source may be a destination too, now or after a failback. Without this right it hides its
    // state topic.
    Right {
        when: When::Always,
        on: Resource::StateTopic,
        source: &[READ, DESCRIBE],
        destination: &[CREATE, WRITE, READ, DESCRIBE, DESCRIBE_CONFIGS],
    },
    Right {
        when: When::Always,
        on: Resource::OwnGroup,
        source: &[],
        destination: &[READ],
    },
    Right {
        when: When::Always,
        on: Resource::Groups,
        source: &[DESCRIBE],
        destination: &[READ],
    },
    // Describe shows the ACLs and the SCRAM users of applications. DescribeConfigs shows
    // allow.everyone.if.no.acl.found, on which the meaning of these ACLs depends.
    Right {
        when: When::Always,
        on: Resource::Cluster,
        source: &[DESCRIBE, DESCRIBE_CONFIGS],
        destination: &[DESCRIBE_CONFIGS],
    },
    Right {
        when: When::Markers,
        on: Resource::Cluster,
        source: &[],
        destination: &[ALTER],
    },
    // Brokers show ClusterAction only to a principal with Describe, which Alter implies.
    Right {
        when: When::OldMarkers,
        on: Resource::Cluster,
        source: &[],
        destination: &[DESCRIBE, CLUSTER_ACTION],
    },
    Right {
        when: When::SourceGroupConfigs,
        on: Resource::Groups,
        source: &[DESCRIBE_CONFIGS],
        destination: &[],
    },
    Right {
        when: When::GroupConfigs,
        on: Resource::Groups,
        source: &[],
        destination: &[ALTER_CONFIGS, DESCRIBE_CONFIGS],
    },
    Right {
        when: When::Acls,
        on: Resource::Cluster,
        source: &[],
        destination: &[ALTER],
    },
    Right {
        when: When::Quotas,
        on: Resource::Cluster,
        source: &[DESCRIBE_CONFIGS],
        destination: &[ALTER_CONFIGS],
    },
    // A commit that is carried from a copy at the source needs Read on its original. The other
    // direction has a configuration of its own, which mostly has the same patterns.
    Right {
        when: When::CarriedCommits,
        on: Resource::Originals,
        source: &[],
        destination: &[READ],
    },
    // A pair removes the copied commits of a deleted group.
    Right {
        when: When::Pair,
        on: Resource::Groups,
        source: &[],
        destination: &[DELETE],
    },
    // Only InitProducerId shows the source's producer IDs. Alter is for the read fence and
    // elections.
    Right {
        when: When::SharedAddress,
        on: Resource::Cluster,
        source: &[IDEMPOTENT_WRITE],
        destination: &[ALTER],
    },
    // After a repair truemirror moves every group that would skip records.
    Right {
        when: When::Repair,
        on: Resource::AllGroups,
        source: &[],
        destination: &[READ],
    },
    // A repair waits for open transactions, and a coordinator lists only the transactional ids on
    // which truemirror has Describe.
    Right {
        when: When::Repair,
        on: Resource::AllTransactionalIds,
        source: &[],
        destination: &[DESCRIBE],
    },
    Right {
        when: When::Rescue,
        on: Resource::RescueTopics,
        source: &[],
        destination: OWN_TOPIC,
    },
    // Before a deletion truemirror validates the new topic under such a name.
    Right {
        when: When::Recreation,
        on: Resource::RescueTopics,
        source: &[],
        destination: &[CREATE],
    },
    // The old records of a recreated topic go to a rescue topic, which expires.
    Right {
        when: When::KeepDeleted,
        on: Resource::RescueTopics,
        source: &[],
        destination: &[CREATE, WRITE, READ, DELETE, DESCRIBE],
    },
    // A copy stays while any group uses it.
    Right {
        when: When::KeepDeleted,
        on: Resource::AllGroups,
        source: &[],
        destination: &[DESCRIBE],
    },
    Right {
        when: When::Takeover,
        on: Resource::Cluster,
        source: &[],
        destination: &[DESCRIBE, ALTER, CLUSTER_ACTION, DESCRIBE_CONFIGS],
    },
    // The controller can place a new partition of any topic on truemirror, which must see it to
    // move it away.
    Right {
        when: When::Takeover,
        on: Resource::AllTopics,
        source: &[],
        destination: &[DESCRIBE],
    },
    // A switch sets the write fence and raises epochs by elections. Its way back replaces the ACLs.
    Right {
        when: When::Switch,
        on: Resource::Cluster,
        source: &[ALTER],
        destination: &[ALTER],
    },
    // A switch waits for the transactions that have no record yet.
    Right {
        when: When::Switch,
        on: Resource::AllTransactionalIds,
        source: &[DESCRIBE],
        destination: &[],
    },
    Right {
        when: When::Replay,
        on: Resource::Topics,
        source: &[WRITE],
        destination: &[],
    },
    // The rescue topics can be from a time with another policy.
    Right {
        when: When::Replay,
        on: Resource::RescueTopics,
        source: &[],
        destination: &[READ, DESCRIBE],
    },
    Right {
        when: When::Replay,
        on: Resource::ReplayJournal,
        source: OWN_TOPIC,
        destination: OWN_TOPIC,
    },
    Right {
        when: When::Replay,
        on: Resource::ReplayIds,
        source: &[WRITE],
        destination: &[WRITE],
    },
    Right {
        when: When::Drill,
        on: Resource::DrillTopics,
        source: &[CREATE, WRITE, READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS],
        destination: COPY,
    },
    Right {
        when: When::Drill,
        on: Resource::DrillGroups,
        source: &[],
        destination: &[READ],
    },
    Right {
        when: When::DrillCommits,
        on: Resource::DrillGroups,
        source: &[READ],
        destination: &[],
    },
];
