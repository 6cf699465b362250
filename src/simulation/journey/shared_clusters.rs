//! Decides how the mirrored applications of a journey share their clusters with the bystander:
//! which clusters are open by default, which ACLs are synced, and whether the bystander has a pair
//! of its own. `crate::bystander` has the application and its law.

use std::cell::RefCell;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tracing::info;
use truemirror_config::APPLICATION_ACLS;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::acls::Operation::{All, Read};
use truemirror_domain::access::acls::ResourceType::{Group, Topic};

use super::applications::GROUPS;
use super::deployment::{Deployment, Settings};
use super::secret::{self, Secrecy};
use super::story::Story;
use crate::bystander::{Bystander, OWNER, PAYROLL, Role};
use crate::kafka::{APPLICATIONS, Kafka, State, TRUEMIRROR, allow, allow_prefix};

/// Reads all topics of one cluster, both the mirrored ones and the bystander's.
const AUDITOR: &str = "User:auditor";

#[derive(Debug)]
pub(super) struct SharedClusters {
    bystander: Bystander,
    /// The bystander's own mirrors, if it has a pair.
    pair: Vec<Deployment>,
    /// The ACLs that every cluster has from the start, besides those of the bystander.
    common_acls: Vec<AclRule>,
    /// `None` if the clusters have no authorizer.
    secrecy: Option<Secrecy>,
    clusters: Vec<Kafka>,
    /// The length of the story up to which its commands have been checked.
    checked_length: usize,
}

impl SharedClusters {
    /// Adds the bystander to the clusters, and adjusts the `mirrors` of the other applications. The
    /// choices have their own random numbers, so that they do not shift those of the journey.
    pub(super) fn new(clusters: &[Kafka], mirrors: &[RefCell<Deployment>], seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed.rotate_left(32) + 1);
        let has_acls = clusters[0].state().has_authorizer;
        let production = random.random_range(0..clusters.len());
        let has_pair = mirrors[0].borrow().settings().has_pair && random.random_ratio(1, 4);
        let has_open_clusters = has_acls && random.random_ratio(1, 3);
        let syncs_all_acls = has_acls && random.random_ratio(3, 4);
        // The sync takes all groups of such a principal for those of the mirrored application, and
        // would block a switch until an open cluster has their ACLs too.
        let shares_principal = random.random_ratio(1, 3) && syncs_all_acls && !has_open_clusters;
        let has_auditor = syncs_all_acls && random.random_ratio(1, 2);

        // With an ACL sync, an open cluster would need the first cluster's prefixed ACLs.
        let secrecy = has_acls.then_some(if has_open_clusters && !syncs_all_acls {
            Secrecy::NoGrant
        } else {
            Secrecy::Denial
        });

        let mut common_acls = Vec::new();
        if has_open_clusters {
            common_acls.extend(acls_beside_open_clusters(has_pair));
        }
        for (index, cluster) in clusters.iter().enumerate() {
            let mut state = cluster.state();
            if has_open_clusters && random.random_ratio(2, 3) {
                state.open_by_default();
            }
            state.acls.extend(common_acls.clone());
            if let Some(secrecy) = secrecy {
                secrecy.set_up(&mut state, index == 0);
            }
        }

        if shares_principal {
            let reads_mirrored_topics = allow_prefix(OWNER, Read, (Topic, "t"));
            clusters[0].state().acls.insert(reads_mirrored_topics);
        }
        let audited = &clusters[random.random_range(0..clusters.len())];
        if has_auditor && !audited.state().is_open {
            let reads_all_topics = allow(AUDITOR, Read, (Topic, "*"));
            audited.state().acls.insert(reads_all_topics);
        }
        if syncs_all_acls {
            for mirror in mirrors {
                mirror.borrow_mut().acls = Some(APPLICATION_ACLS);
            }
        }

        let open = Vec::from_iter(clusters.iter().map(|cluster| cluster.state().is_open));
        info!(
            production,
            has_pair,
            ?open,
            syncs_all_acls,
            shares_principal,
            has_auditor,
            ?secrecy,
            "a bystander shares the clusters"
        );

        let role_of = |index| match index {
            _ if index == production => Role::Production,
            _ if has_pair => Role::Standby,
            _ => Role::Staging,
        };
        let roles = clusters.iter().zip((0..).map(role_of));
        let pair = has_pair.then(|| own_pair(&clusters[production], &clusters[1 - production]));
        Self {
            bystander: Bystander::new(roles, seed),
            pair: pair.into_iter().flatten().collect(),
            common_acls,
            secrecy,
            clusters: clusters.to_vec(),
            checked_length: 0,
        }
    }

    pub(super) fn has_pair(&self) -> bool {
        !self.pair.is_empty()
    }

    /// Lets the bystander work, and starts its processes.
    pub(super) fn work(&mut self) {
        self.bystander.work();
        self.pair.iter_mut().for_each(Deployment::supervise);
    }

    /// Checks the bystander's law on the clusters and for the commands that were logged, and the
    /// law of the secret topic.
    pub(super) fn assert_unharmed(&mut self, story: &Story) {
        let logged = story.since(self.checked_length);
        self.checked_length = story.len();

        self.bystander.check_printed(&logged);
        self.bystander.assert_unharmed();

        for cluster in self.clusters.iter().filter(|_| self.secrecy.is_some()) {
            secret::assert_kept(&cluster.state());
        }
    }

    pub(super) fn check_printed(&mut self, text: &str) {
        self.bystander.check_printed(text);
    }

    /// Lets `disaster` destroy the content of a cluster, and sets the bystander up again. It gives
    /// up its pair, which would need an operator now.
    pub(super) fn restore_after(&mut self, cluster: &Kafka, disaster: impl FnOnce(&mut State)) {
        self.pair.clear();
        let is_first = cluster.address() == self.clusters[0].address();
        self.bystander.restore_after(cluster, |state| {
            disaster(state);
            state.acls.extend(self.common_acls.clone());
            if let Some(secrecy) = self.secrecy {
                secrecy.set_up(state, is_first);
            }
        });
    }
}

/// The ACLs with which the mirrored applications and truemirror have the same access on open and
/// on closed clusters.
fn acls_beside_open_clusters(bystander_has_pair: bool) -> Vec<AclRule> {
    let mut acls = vec![
        allow_prefix(TRUEMIRROR, All, (Topic, "t")),
        // The brokers map truemirror's name, so only this ACL tells it which principal it has.
        allow(TRUEMIRROR, All, (Topic, "__mirror_state")),
        // A mirror reads the offsets of all groups by default.
        allow(TRUEMIRROR, All, (Group, PAYROLL)),
    ];
    for principal in [APPLICATIONS, TRUEMIRROR] {
        acls.extend(GROUPS.map(|group| allow(principal, All, (Group, group))));
        acls.push(allow_prefix(principal, All, (Group, "t")));
    }
    if bystander_has_pair {
        acls.push(allow(TRUEMIRROR, All, (Topic, PAYROLL)));
    }
    acls
}

/// A pair with the settings of `init --copy-acls`, and its own group and state topic.
fn own_pair(production: &Kafka, standby: &Kafka) -> [Deployment; 2] {
    let settings = Settings {
        include: PAYROLL,
        on_divergence: "fail",
        rescue: true,
        has_pair: true,
    };
    let directions = [(production, standby, 7_200), (standby, production, 7_210)];
    directions.map(|(source, destination, port)| {
        let mut mirror = Deployment::new(source, destination, settings, port);
        mirror.team = Some(PAYROLL);
        mirror.acls = Some(APPLICATION_ACLS);

        mirror.first_active = Some(production.bootstrap_servers().remove(0));
        mirror.is_installed = true;
        mirror
    })
}
