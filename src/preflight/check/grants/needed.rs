//! Works out which permissions a configuration needs on each cluster, by applying the permissions
//! table to its settings and patterns. It sends no requests and ignores which topics and groups
//! exist, because a principal without permissions cannot see any.

use truemirror_config::{Config, Mirror, Scope};
use truemirror_domain::address::Address;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::name::candidates;
use truemirror_domain::topics::drill;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_domain::topics::rescue::{JOURNAL_TOPIC, RESCUE_PREFIX, TRANSACTIONAL_PREFIX};
use truemirror_inventory::Endpoint;
use truemirror_kafka::admin::permission_set::Permissions;
use truemirror_kafka::admin::permissions::accepts_markers_with_alter;
use truemirror_kafka::cluster::grants::Kind;
use truemirror_kafka::cluster::tools::{Tools, quoted};
use truemirror_kafka::consumer_groups::configs::knows_group_configs;
use truemirror_kafka::network::connection::Connection;

use super::table::{PERMISSIONS, Resource, When};

/// A cluster's Kafka version, as far as it affects permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Version {
    /// WriteTxnMarkers needs ClusterAction.
    Before3_8,
    /// Groups have no configs, and `kafka-acls.sh` rejects a command that grants permissions on
    /// them.
    Before4,
    #[default]
    Current,
}

impl Version {
    pub(super) fn of_broker(connection: &Connection) -> Self {
        if knows_group_configs(connection) {
            Self::Current
        } else if accepts_markers_with_alter(connection) {
            Self::Before4
        } else {
            Self::Before3_8
        }
    }
}

/// Operations that need permissions beyond those for mirroring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Extras {
    pub(super) drill: bool,
    /// Mirroring in reverse, with the configuration that `truemirror reverse` prints, and then in
    /// the original direction again.
    pub(super) failback: bool,
    /// `truemirror switch --fence --raise-epochs`, including the later transfer of its Deny ACLs to
    /// the mirror in the opposite direction.
    pub(super) switch: bool,
    /// `truemirror replay`, which sends the records of a rescue topic to whichever cluster is
    /// active.
    pub(super) replay: bool,
    /// The mirror in the opposite direction has `[destination.takeover]`, so it may join its
    /// destination as a broker.
    pub(super) failback_takes_over: bool,
}

/// truemirror's principal on one cluster, and the permissions that it needs there.
pub(super) struct Account<'c> {
    pub(super) endpoint: Endpoint<'c>,
    pub(super) permissions: Permissions,
}

impl Account<'_> {
    pub(super) fn tools(&self) -> Tools {
        Tools::new(&self.endpoint.options())
    }

    /// The name of the cluster. Without one, its address tells several sources apart.
    pub(super) fn cluster(&self) -> String {
        let tools = self.tools();
        match self.endpoint.name {
            Some(name) => name.to_owned(),
            None => format!("{} {}", tools.name(), quoted(tools.server())),
        }
    }
}

/// The permissions on each source, followed by those on the destination. Mirrors with the same
/// source and credentials share an account.
pub(super) fn needed<'c>(
    config: &'c Config,
    extras: Extras,
    version_of: impl Fn(&[Address]) -> Version,
) -> Vec<Account<'c>> {
    let mut accounts = Vec::<Account<'c>>::new();
    let mut at_destination = Permissions::default();

    for mirror in &config.mirrors {
        let endpoint = Endpoint::source(config, mirror);
        let place = accounts
            .iter()
            .position(|account| account.endpoint.has_same_login(endpoint));
        let mut at_source = match place {
            Some(place) => accounts.remove(place).permissions,
            None => Permissions::default(),
        };

        let forth = Direction {
            config,
            mirror,
            extras,
            on_divergence: match mirror.policy.on_divergence {
                OnDivergence::Fail if extras.failback => OnDivergence::Recreate,
                policy => policy,
            },
            takes_over: config.destination.takeover.is_some(),
            source_version: version_of(endpoint.servers),
            destination_version: version_of(&config.destination.bootstrap_servers),
        };
        forth.add_permissions(Side::Source, &mut at_source);
        forth.add_permissions(Side::Destination, &mut at_destination);

        if extras.failback {
            let back = Direction {
                on_divergence: if extras.failback_takes_over {
                    OnDivergence::Truncate
                } else {
                    OnDivergence::Recreate
                },
                takes_over: extras.failback_takes_over,
                source_version: forth.destination_version,
                destination_version: forth.source_version,
                ..forth
            };
            back.add_permissions(Side::Source, &mut at_destination);
            back.add_permissions(Side::Destination, &mut at_source);
        }

        accounts.push(Account {
            endpoint,
            permissions: at_source,
        });
    }

    accounts.push(Account {
        endpoint: Endpoint::destination(config),
        permissions: at_destination,
    });
    accounts
}

/// A mirror in one direction.
#[derive(Clone, Copy)]
struct Direction<'c> {
    config: &'c Config,
    mirror: &'c Mirror,
    extras: Extras,
    on_divergence: OnDivergence,
    takes_over: bool,
    source_version: Version,
    destination_version: Version,
}

impl Direction<'_> {
    fn add_permissions(&self, side: Side, permissions: &mut Permissions) {
        for right in PERMISSIONS.iter().filter(|right| self.needs(right.when)) {
            let (kind, scopes) = self.resolve(right.on, side);
            permissions.add(kind, &scopes, right.at(side));
        }
    }

    /// True if this mirror needs the permissions with the condition `when`. The Helm chart has the
    /// same conditions in `_rights.tpl`.
    fn needs(&self, when: When) -> bool {
        let mirror = self.mirror;
        let repairs = self.on_divergence != OnDivergence::Fail;
        let older_version = self.source_version.min(self.destination_version);

        match when {
            When::Always => true,
            When::Markers => self.destination_version > Version::Before3_8,
            When::OldMarkers => self.destination_version == Version::Before3_8,
            When::SourceGroupConfigs => self.source_version == Version::Current,
            When::GroupConfigs => older_version == Version::Current,
            When::Acls => {
                !mirror.acls.filter.is_empty()
                    || mirror.read_only == ReadOnlyPolicy::Acl
                    || mirror.policy.fence_standby
            }
            When::Quotas => mirror.quotas.sync,
            When::CarriedCommits => mirror.groups.sync && !mirror.topics.filter.prefix.is_empty(),
            When::Commits => mirror.groups.sync,
            When::SameNames => mirror.topics.filter.prefix.is_empty(),
            When::Repair => repairs,
            When::Rescue => repairs && mirror.policy.rescue,
            When::Recreation => self.on_divergence == OnDivergence::Recreate,
            When::KeepDeleted => mirror.policy.keep_deleted.is_some(),
            When::Takeover => self.takes_over,
            When::Switch => self.extras.switch,
            When::Replay => self.extras.replay,
            When::Drill => self.extras.drill,
            When::DrillCommits => self.extras.drill && mirror.groups.sync,
        }
    }

    fn resolve(&self, resource: Resource, side: Side) -> (Kind, Vec<Scope>) {
        let name = |name: &str| vec![Scope::Name(name.to_owned())];
        let prefix = |prefix: &str| vec![Scope::Prefix(prefix.to_owned())];

        match resource {
            Resource::Topics => (Kind::Topic, self.topics(side)),
            Resource::Originals => (Kind::Topic, self.topics(Side::Source)),
            Resource::StateTopic => {
                let names = candidates(&self.config.state.topic).into_iter();
                (Kind::Topic, names.flat_map(name).collect())
            }
            Resource::RescueTopics => (Kind::Topic, prefix(RESCUE_PREFIX)),
            Resource::ReplayJournal => (Kind::Topic, name(JOURNAL_TOPIC)),
            Resource::DrillTopics => (Kind::Topic, prefix(drill::PREFIX)),
            Resource::AllTopics => (Kind::Topic, vec![Scope::All]),
            Resource::Groups => (Kind::Group, self.groups()),
            Resource::OwnGroup => (Kind::Group, name(&self.config.group.id)),
            Resource::DrillGroups => (Kind::Group, prefix(drill::PREFIX)),
            Resource::AllGroups => (Kind::Group, vec![Scope::All]),
            Resource::ReplayIds => (Kind::TransactionalId, prefix(TRANSACTIONAL_PREFIX)),
            Resource::AllTransactionalIds => (Kind::TransactionalId, vec![Scope::All]),
            Resource::Cluster => (Kind::Cluster, vec![Scope::All]),
        }
    }

    fn topics(&self, side: Side) -> Vec<Scope> {
        let filter = &self.mirror.topics.filter;
        let prefix = match side {
            Side::Source => "",
            Side::Destination => filter.prefix.text(),
        };
        let originals = Scope::of_all(&filter.include).into_iter();
        originals.map(|scope| scope.with_prefix(prefix)).collect()
    }

    /// The groups whose offsets are copied.
    fn groups(&self) -> Vec<Scope> {
        if !self.mirror.groups.sync {
            return Vec::new();
        }
        Scope::of_all(&self.mirror.groups.filter.include)
    }
}

#[cfg(test)]
mod tests {
    use truemirror_kafka::admin::permissions::OPERATIONS;
    use truemirror_kafka::cluster::grants::Guarded;

    use super::*;

    const START: &str =
        "kafka-acls.sh --bootstrap-server b:9092 --add --allow-principal User:ANONYMOUS ";
    const CONFIG: &str = "[destination]\nbootstrap_servers = [\"d:9092\"]\n[[mirror]]\nname = \
                          \"m\"\n[mirror.source]\nbootstrap_servers = \
                          [\"s:9092\"]\n[mirror.topics]\n";
    const NO_GROUPS: &str = "include = [\"t\"]\n[mirror.groups]\nsync = false\n";

    /// The commands of each cluster, without their common start.
    fn commands(text: &str, extras: Extras, version: Version) -> Vec<Vec<String>> {
        let config = Config::parse("f", text, None).unwrap();
        let of_account = |account: &Account<'_>| -> Vec<String> {
            let tools = Tools::example(account.endpoint.side);
            let all = account.permissions.commands(&tools, &Guarded::everything());
            all.iter()
                .map(|command| command.replace(START, ""))
                .collect()
        };
        let accounts = needed(&config, extras, |_| version);
        accounts.iter().map(of_account).collect()
    }

    /// Like `commands`, but abbreviated. `more` continues the `[mirror.topics]` section.
    fn short(more: &str, extras: Extras, version: Version) -> Vec<Vec<String>> {
        let mut all = commands(&format!("{CONFIG}{more}"), extras, version);
        for command in all.iter_mut().flatten() {
            let copy = "Create Write Read Delete Describe Alter AlterConfigs DescribeConfigs";
            *command = command
                .replace("--operation ", "")
                .replace("--resource-pattern-type ", "")
                .replace(copy, "COPY");
        }
        all
    }

    #[test]
    fn every_operation_of_the_table_can_be_printed() {
        for row in PERMISSIONS {
            for operation in [row.source, row.destination].concat() {
                assert!(OPERATIONS.contains(&operation), "{operation:?}");
            }
        }
    }

    #[test]
    fn the_documented_script_matches_a_minimal_configuration() {
        let page = std::fs::read_to_string("../../docs/reference/permissions.md").unwrap();
        let documented = ["$SOURCE", "$DESTINATION"].map(|server| {
            let start = format!(
                "kafka-acls.sh --bootstrap-server {server} --add --allow-principal \
                 User:truemirror "
            );
            let lines = page.lines().filter_map(|line| line.strip_prefix(&start));
            lines.map(str::to_owned).collect::<Vec<_>>()
        });
        let text = format!("{CONFIG}include = [\"orders\"]\n");
        let found = commands(&text, Extras::default(), Version::Current);
        assert_eq!(found, documented);
    }

    #[test]
    fn a_wildcard_pattern_also_grants_access_to_truemirrors_own_topics_and_groups() {
        let more = "include = [\".*\", \"t\"]\n[mirror.policy]\non_divergence = \"recreate\"\n";
        let drill = Extras {
            drill: true,
            ..Extras::default()
        };
        let source = vec![
            "Create Write Read Delete Describe DescribeConfigs --topic truemirror-drill- prefixed",
            "Read Describe DescribeConfigs --topic '*'",
            "Describe DescribeConfigs --group '*'",
            "Read --group truemirror-drill- prefixed",
            "Describe DescribeConfigs IdempotentWrite --cluster",
        ];
        let destination = vec![
            "COPY --topic '*'",
            "Read Delete AlterConfigs DescribeConfigs --group '*'",
            "Describe --transactional-id '*'",
            "Describe Alter DescribeConfigs --cluster",
        ];
        assert_eq!(short(more, drill, Version::Current), [source, destination]);
    }

    #[test]
    fn failback_grants_mirroring_and_rescue_topic_permissions_on_both_clusters() {
        let more = "include = [\"t\", \"p-.*\"]\n[mirror.groups]\ninclude = [\"g-.*\"]\n";
        let failback = Extras {
            failback: true,
            ..Extras::default()
        };
        let each = vec![
            "COPY --topic t",
            "COPY --topic p- prefixed",
            "Create Write Read Describe DescribeConfigs --topic __mirror_state \
             --topic __truemirror_state",
            "Create Write Read Describe --topic '__truemirror_rescue.' prefixed",
            "Read Delete Describe AlterConfigs DescribeConfigs --group g- prefixed",
            "Read --group '*'",
            "Describe --transactional-id '*'",
            "Describe Alter DescribeConfigs IdempotentWrite --cluster",
        ];
        let found = short(more, failback, Version::Current);
        assert_eq!(found, [each.clone(), each]);
    }

    #[test]
    fn a_switch_needs_to_alter_acls_and_read_the_state_topic_on_both_clusters() {
        let switch = Extras {
            switch: true,
            ..Extras::default()
        };
        let source = vec![
            "Read Describe DescribeConfigs --topic t",
            "Read Describe --topic __mirror_state --topic __truemirror_state",
            "Describe --transactional-id '*'",
            "Describe Alter DescribeConfigs IdempotentWrite --cluster",
        ];
        let destination = vec![
            "COPY --topic t",
            "Create Write Read Describe DescribeConfigs --topic __mirror_state \
             --topic __truemirror_state",
            "Read --group truemirror",
            "Describe Alter ClusterAction DescribeConfigs --cluster",
        ];
        let found = short(NO_GROUPS, switch, Version::Before3_8);
        assert_eq!(found, [source, destination]);
    }

    #[test]
    fn the_replay_command_needs_transactional_write_permissions_on_both_clusters() {
        let replay = Extras {
            replay: true,
            ..Extras::default()
        };
        let source = vec![
            "Write Read Describe DescribeConfigs --topic t",
            "Create Write Read Describe --topic __truemirror_replays",
            "Write --transactional-id truemirror-replay- prefixed",
        ];
        let destination = vec![
            "Read Delete Describe --topic '__truemirror_rescue.' prefixed",
            "Create Write Read Describe --topic __truemirror_replays",
            "Write --transactional-id truemirror-replay- prefixed",
        ];

        let base = short(NO_GROUPS, Extras::default(), Version::Current).concat();
        let mut found = short(NO_GROUPS, replay, Version::Current);
        for commands in &mut found {
            commands.retain(|command| !base.contains(command));
        }
        assert_eq!(found, [source, destination]);
    }

    #[test]
    fn each_setting_and_version_adds_only_its_own_permissions() {
        use Version::{Before3_8, Before4, Current};
        let base = short(NO_GROUPS, Extras::default(), Current).concat();
        let groups = "include = [\"t\"]\n[mirror.groups]\ninclude = [\"g\"]\n";
        let with = |more: &str| format!("{NO_GROUPS}{more}");
        let takeover = "[mirror.policy]\non_divergence = \"truncate\"\nrescue = \
                        false\n[destination.takeover]\ncontrollers = [\"c:9093\"]\nbroker_id = \
                        900\nbind = \"10.0.0.5:9095\"\n";
        for (more, version, wanted) in [
            (
                with(""),
                Before3_8,
                vec!["Describe Alter ClusterAction DescribeConfigs --cluster"],
            ),
            (
                groups.to_owned(),
                Before4,
                vec!["Describe --group g", "Read Delete --group g"],
            ),
            (with("[mirror.acls]\ninclude = [\"*\"]\n"), Current, vec![]),
            (
                with("[mirror.quotas]\nsync = true\n"),
                Current,
                vec!["Describe Alter AlterConfigs DescribeConfigs --cluster"],
            ),
            (
                with("[mirror.policy]\non_divergence = \"recreate\"\nrescue = false\n"),
                Current,
                vec![
                    "Create --topic '__truemirror_rescue.' prefixed",
                    "Read --group '*'",
                    "Describe --transactional-id '*'",
                ],
            ),
            (
                with(takeover),
                Current,
                vec![
                    "Describe --topic '*'",
                    "Read --group '*'",
                    "Describe --transactional-id '*'",
                    "Describe Alter ClusterAction DescribeConfigs --cluster",
                ],
            ),
        ] {
            let mut found = short(&more, Extras::default(), version).concat();
            found.retain(|command| !base.contains(command));
            assert_eq!(found, wanted, "{more}");
        }
    }

    #[test]
    fn offset_sync_with_a_topic_prefix_needs_read_on_the_unprefixed_topics() {
        let has_permission = |groups: &str| {
            let more = format!("include = [\"t\"]\nprefix = \"a.\"\n[mirror.groups]\n{groups}");
            let scripts = short(&more, Extras::default(), Version::Current);
            scripts[1].contains(&"Read --topic t".to_owned())
        };
        assert!(has_permission("sync = true") && !has_permission("sync = false"));
    }

    #[test]
    fn mirrors_with_the_same_source_share_one_acl_script() {
        let mirror = |name: &str, server: &str| {
            format!(
                "[[mirror]]\nname = \"{name}\"\n[mirror.source]\nbootstrap_servers = \
                 [\"{server}\"]\n[mirror.topics]\ninclude = [\"{name}\"]\n"
            )
        };
        let same = mirror("u", "s:9092");
        let other = mirror("v", "o:9092");
        let more = format!("{NO_GROUPS}{same}{other}");
        let found = short(&more, Extras::default(), Version::Current);
        let first: Vec<&str> = found.iter().map(|script| script[0].as_str()).collect();
        let wanted = [
            "Read Describe DescribeConfigs --topic t --topic u",
            "Read Describe DescribeConfigs --topic v",
            "COPY --topic t --topic u --topic v",
        ];
        assert_eq!(first, wanted);
    }

    #[test]
    fn a_pattern_that_no_topic_can_match_gets_no_permissions() {
        let odd = NO_GROUPS.replace("\"t\"", "\"t\", \"[*]\", \"a b.*\"");
        let [found, wanted] =
            [odd.as_str(), NO_GROUPS].map(|more| short(more, Extras::default(), Version::Current));
        assert_eq!(found, wanted);
    }
}
