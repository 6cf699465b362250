//! The *bystander*: a payroll application that shares the clusters with the mirrored applications.
//! None of their mirrors selects its topics. Its records, groups, configs, ACLs and quotas differ
//! between the clusters, and its administrators change them now and then.
//!
//! The law: nothing that truemirror does, and no command that it prints, changes the bystander's
//! data, configs or access, or gives anybody but truemirror new access to its topics. `view` has
//! what the law protects, and `printed` predicts the effect of printed commands.

mod printed;
mod view;

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tracing::info;
use truemirror_domain::access::acls::Operation::{All, Read, Write};
use truemirror_domain::access::acls::ResourceType::{Group, Topic, TransactionalId};
use truemirror_domain::access::acls::{AclRule, Permission};
use truemirror_domain::access::quotas::{QuotaEntity, QuotaValue};
use truemirror_domain::types::{Codec, TopicId, TopicPartition};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::Record;

pub(crate) use self::printed::change_acls_as_printed;
use self::view::{Grant, View};
use crate::kafka::{self, Configs, Kafka, State, TRUEMIRROR, allow, allow_prefix};

/// The name of a topic, of the group that reads it, and of the transactional ID that writes it.
/// They have ACLs on every cluster.
pub(crate) const PAYROLL: &str = "payroll";

/// A second topic and its group. They have ACLs only on closed clusters, so on an open one the
/// application depends on the default.
const PAYSLIPS: &str = "payslips";

pub(crate) const NAMES: [&str; 2] = [PAYROLL, PAYSLIPS];

/// The principal of the application.
pub(crate) const OWNER: &str = "User:payroll";

/// A member of the team, whose access the administrators grant and revoke.
pub(crate) const CLERK: &str = "User:clerk";

/// May use all topics that start with `pay`, on the closed clusters on which the application does
/// not run.
const TESTER: &str = "User:tester";

/// The quotas that apply to the application's users, including the default of all users.
fn quota_entities() -> [QuotaEntity; 3] {
    let entity =
        |kind: &str, name: Option<&str>| QuotaEntity([(kind.into(), name.map(Into::into))].into());
    [
        entity("user", Some(PAYROLL)),
        entity("client-id", Some(PAYROLL)),
        entity("user", None),
    ]
}

/// The use that the application makes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The application runs here.
    Production,
    /// The team has independent topics and groups of the same names here.
    Staging,
    /// Like `Staging`, but the team's own truemirror mirrors [`PAYROLL`] here from production.
    Standby,
}

#[derive(Debug)]
struct Site {
    cluster: Kafka,
    role: Role,
    /// The state after the last check.
    view: View,
}

#[derive(Debug)]
pub(crate) struct Bystander {
    sites: Vec<Site>,
    /// Its own random numbers, so that its choices do not shift those of the simulation.
    random: StdRng,
    /// All access that production has ever given. The team's own mirror may copy it.
    granted_in_production: BTreeSet<Grant>,
    violations: Vec<String>,
}

impl Bystander {
    /// Sets the application up on the clusters.
    pub(crate) fn new<'k>(
        clusters: impl IntoIterator<Item = (&'k Kafka, Role)>,
        seed: u64,
    ) -> Self {
        let mut bystander = Self {
            sites: Vec::new(),
            random: StdRng::seed_from_u64(!seed),
            granted_in_production: BTreeSet::new(),
            violations: Vec::new(),
        };
        for (cluster, role) in clusters {
            cluster.change(|state| move_in(state, role, &mut bystander.random));
            bystander.sites.push(Site {
                cluster: cluster.clone(),
                role,
                view: View::of(&cluster.state(), role),
            });
        }
        bystander.note_grants();
        bystander
    }

    /// Makes a change that is not truemirror's doing, and which the law therefore allows.
    pub(crate) fn administer(&mut self, cluster: &Kafka, change: impl FnOnce(&mut State)) {
        self.accept(cluster, |state, _, _| change(state));
    }

    /// Lets `disaster` destroy the application's resources on a cluster, and sets them up again.
    pub(crate) fn restore_after(&mut self, cluster: &Kafka, disaster: impl FnOnce(&mut State)) {
        self.accept(cluster, |state, role, random| {
            disaster(state);
            move_in(state, role, random);
        });
    }

    /// Sometimes lets the application or its administrators do something.
    pub(crate) fn work(&mut self) {
        if !self.random.random_ratio(1, 30) {
            return;
        }

        let site = &self.sites[self.random.random_range(0..self.sites.len())];
        self.accept(&site.cluster.clone(), |state, role, random| {
            let names = own_names(role);
            let name = names[random.random_range(0..names.len())];
            match random.random_range(0..6) {
                0 => configure(state, name, random),
                1 => set_quotas(state, random),
                2 | 3 if role != Role::Standby => toggle_acl(state, random),
                _ => process_record(state, name),
            }
        });
    }

    fn accept(&mut self, cluster: &Kafka, change: impl FnOnce(&mut State, Role, &mut StdRng)) {
        self.check();

        let mut sites = self.sites.iter_mut();
        let site = sites.find(|site| site.cluster.address() == cluster.address());
        let site = site.unwrap();
        cluster.change(|state| change(state, site.role, &mut self.random));
        site.view = View::of(&cluster.state(), site.role);
        self.note_grants();
    }

    fn note_grants(&mut self) {
        for site in &self.sites {
            if site.role == Role::Production {
                self.granted_in_production.extend(site.view.grants());
            }
        }
    }

    /// Records each change since the last check that the law forbids.
    pub(crate) fn check(&mut self) {
        for site in &mut self.sites {
            let state = site.cluster.state();
            let view = View::of(&state, site.role);
            let harms = site.view.harms(&view, &self.granted_in_production);

            let located = |harm| format!("on {}, {harm}", state.name);
            self.violations.extend(harms.into_iter().map(located));
            site.view = view;
        }
    }

    /// Records what the commands in a text would do to the application, without running them.
    pub(crate) fn check_printed(&mut self, text: &str) {
        self.check();

        let commands = printed::commands_in(text);
        for site in &self.sites {
            let servers = site.cluster.bootstrap_servers();
            let mut before = site.view.clone();
            for command in commands.iter().filter(|command| command.is_for(&servers)) {
                let mut after = before.clone();
                command.change_acls(&mut after.acls);

                let mut harms = before.harms(&after, &self.granted_in_production);
                let changed = own_names(site.role)
                    .iter()
                    .filter(|name| command.changes(name));
                harms.extend(changed.map(|name| format!("{name} is changed")));
                let blamed = |harm| format!("after `{command}`, {harm}");
                self.violations.extend(harms.into_iter().map(blamed));
                before = after;
            }
        }
    }

    /// Fails if the law was ever broken.
    pub(crate) fn assert_unharmed(&mut self) {
        self.check();
        assert!(
            self.violations.is_empty(),
            "the bystander is harmed: {}",
            self.violations.join(" | ")
        );
    }
}

/// The topics and groups of a cluster that no truemirror writes, not even the team's own.
fn own_names(role: Role) -> &'static [&'static str] {
    match role {
        Role::Production | Role::Staging => &NAMES,
        Role::Standby => &[PAYSLIPS],
    }
}

fn move_in(state: &mut State, role: Role, random: &mut StdRng) {
    for name in own_names(role) {
        let topic = kafka::Topic {
            id: TopicId(random.random()),
            configs: Configs::new(),
            partitions: Vec::new(),
        };
        state.topics.insert((*name).into(), topic);
        state.add_partitions_up_to(name, 1);

        let group = state.group(name);
        group.has_consumers = role == Role::Production;
        group.subscription = vec![(*name).into()];
        configure(state, name, random);
        for _ in 0..random.random_range(1..5) {
            process_record(state, name);
        }
    }
    set_quotas(state, random);

    if state.has_authorizer {
        state.acls.extend(first_acls(role, state.is_open));
    }
}

fn first_acls(role: Role, is_open: bool) -> Vec<AclRule> {
    let mut acls = vec![
        allow(OWNER, All, (Topic, PAYROLL)),
        allow(OWNER, Read, (Group, PAYROLL)),
        allow(OWNER, Write, (TransactionalId, PAYROLL)),
    ];
    if role == Role::Production {
        acls.push(allow(CLERK, Write, (Topic, PAYROLL)));
    }

    if is_open {
        // A mirror reads the offsets of all groups by default.
        acls.push(allow(TRUEMIRROR, All, (Group, PAYROLL)));
        return acls;
    }
    acls.push(allow(OWNER, All, (Topic, PAYSLIPS)));
    acls.push(allow(OWNER, Read, (Group, PAYSLIPS)));
    if role != Role::Production {
        acls.push(allow_prefix(TESTER, All, (Topic, "pay")));
    }
    acls
}

/// Writes a record, and lets the group of the same name consume it.
fn process_record(state: &mut State, name: &str) {
    let record = Record {
        offset: 0,
        timestamp: state.now_ms(),
        key: None,
        value: Some(format!("written on {}", state.name).into()),
        headers: Vec::new(),
    };
    let log = &mut state.partition(name, 0).unwrap().log;
    log.append(&encode_batch(&[record], 0, &BatchOptions::plain(Codec::None)).unwrap());

    let end = log.end();
    let offsets = &mut state.group(name).offsets;
    offsets
        .entry(TopicPartition::new(name, 0))
        .or_default()
        .offset = end;
}

/// Sets a config of a topic, and one of the group of the same name.
fn configure(state: &mut State, name: &str, random: &mut StdRng) {
    let retention_ms: u32 = random.random_range(800_000_000..900_000_000);
    let topic = state.topics.get_mut(name).unwrap();
    topic
        .configs
        .insert("retention.ms".into(), retention_ms.to_string());

    let timeout_ms: u32 = random.random_range(45_000..60_000);
    let group = state.group_configs.entry(name.into()).or_default();
    group.insert("consumer.session.timeout.ms".into(), timeout_ms.to_string());
}

fn set_quotas(state: &mut State, random: &mut StdRng) {
    for entity in quota_entities() {
        let rate = QuotaValue(f64::from(random.random_range(100..999)) * 1e6);
        let quotas = state.quotas.entry(entity).or_default();
        quotas.insert("producer_byte_rate".into(), rate);
    }
}

/// Grants or revokes some access of the clerk. The denial looks like a write fence of truemirror.
fn toggle_acl(state: &mut State, random: &mut StdRng) {
    let may_write = allow(CLERK, Write, (Topic, PAYROLL));
    let rule = match random.random_range(0..5) {
        0 => may_write,
        1 => AclRule {
            permission: Permission::Deny,
            ..may_write
        },
        2 => allow(CLERK, Read, (Topic, PAYROLL)),
        3 => allow(CLERK, Read, (Group, PAYROLL)),
        _ => allow(CLERK, Write, (TransactionalId, PAYROLL)),
    };

    if state.has_authorizer {
        let exists = !state.acls.remove(&rule) && state.acls.insert(rule.clone());
        info!(cluster = state.name, %rule, exists, "the bystander changes an ACL");
    }
}
