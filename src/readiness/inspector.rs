//! `Inspector` is the entry point for all reports on a mirror: its verdict, its applications, and
//! whether `truemirror finish` can end its mirroring. Each report first reads facts from the
//! clusters, and then applies pure rules to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_config::{Config, Mirror, NamePatterns};
use truemirror_coordinator::{Handle, Pairing, ReadModel, Upstream};
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::migration::acls::ActiveTopics;
use truemirror_domain::side::BySide;
use truemirror_inventory::recreation::KnownLogs;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::contact::Contact;

use crate::applications::Applications;
use crate::depth::Depth;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::{Measured, Setup, Situation};
use crate::finish::{FinishReport, FinishScope};
use crate::read::connections::Connections;
use crate::read::details::DetailReader;
use crate::read::situation::topic_directions;
use crate::rules::conclusion::conclude;
use crate::rules::consumers::applications::describe_applications;
use crate::rules::finish::old_logs::unread_old_logs;
use crate::rules::finish::{finish_report, topics_to_finish};
use crate::rules::last_look::last_look;
use crate::rules::mirror::inspect;
use crate::rules::topics::TopicSurvey;
use crate::verdict::{Finding, Verdict};

/// The timeout of each request to a cluster for `truemirror finish`. Another truemirror process may
/// have forwarded the command to this one, so all these requests together must complete before that
/// process stops waiting for the response.
const FINISH_TIMEOUT: Duration = Duration::from_secs(3);

/// Inspects one mirror, and the reverse mirror if it is part of a pair.
pub struct Inspector {
    setup: Arc<Setup>,
    connections: Connections,
}

impl Inspector {
    /// `states` is the state topic on the destination, and `upstream` is the one on the source.
    pub fn new(
        config: &Config,
        mirror: &Mirror,
        clusters: BySide<&Cluster>,
        states: &ReadModel,
        upstream: &Upstream,
        pairing: Option<Arc<Pairing>>,
    ) -> Self {
        Self {
            setup: Arc::new(Setup::new(config, mirror)),
            connections: Connections {
                names: config.cluster_names(mirror),
                clusters: clusters.map(Cluster::clone),
                states: states.clone(),
                process_states: None,
                contacts: None,
                known_logs: KnownLogs::default(),
                upstream: upstream.clone(),
                pairing,
            },
        }
    }

    /// Marks this as the inspector of a running process. Its view of the state topics can be
    /// outdated, so an inspection first waits until the process has read them to their end.
    #[must_use]
    pub fn in_process(
        mut self,
        states: &Handle,
        contacts: BySide<Arc<Contact>>,
        known_logs: &KnownLogs,
    ) -> Self {
        self.connections.known_logs = known_logs.clone();
        self.connections.process_states = Some(states.clone());
        self.connections.contacts = Some(contacts);
        self
    }

    pub const fn cluster_names(&self) -> &BySide<String> {
        &self.connections.names
    }

    /// Returns, for each topic, the cluster that its clients use.
    pub fn directions(
        &self,
        mirror: &Arc<str>,
        plan: Option<&Plan>,
    ) -> BTreeMap<Arc<str>, Direction> {
        topic_directions(&self.connections.states, mirror, plan)
    }

    /// The time within which the sync jobs should resolve any difference between the clusters: two
    /// sync intervals, plus the time that the sync of a consumer offset usually waits at most for its
    /// records to be mirrored.
    pub fn grace_period(&self) -> Duration {
        const USUAL_WAIT: Duration = Duration::from_secs(60);

        let mirror = &self.setup.mirror;
        let round = mirror.groups.interval.max(mirror.metadata_refresh_interval);
        round
            .saturating_mul(2)
            .saturating_add(mirror.groups.max_wait.unwrap_or(USUAL_WAIT))
    }

    /// Returns the verdict on the mirror, followed by the verdict on the opposite mirror if there
    /// is one. Each step waits at most `time_limit` for a cluster.
    #[truemirror_host::boxed]
    pub async fn inspect(
        &self,
        depth: Depth,
        time_limit: Duration,
        measured: &Measured,
    ) -> Vec<Verdict> {
        let situation = self.situation(depth, time_limit).await;
        self.verdicts(&situation, time_limit, measured).await
    }

    /// The last check of a switch, after it has compared the logs of `topics` and synced their
    /// consumer offsets. Returns the worst reason why it must not yet stop mirroring them and make
    /// them writable.
    #[truemirror_host::boxed]
    pub async fn check_before_stop(
        &self,
        topics: &[Arc<str>],
        time_limit: Duration,
        measured: &Measured,
    ) -> Option<Finding> {
        let situation = self.situation(Depth::Switch, time_limit).await;
        let facts = MirrorFacts {
            measured,
            ..MirrorFacts::local(&situation)
        };
        let survey = TopicSurvey {
            moving: topics.iter().cloned().collect(),
            ..TopicSurvey::default()
        };

        let details = self.reader(facts, time_limit).for_last_look(&survey).await;
        last_look(&facts.with(&details), &survey).into_iter().next()
    }

    #[truemirror_host::boxed]
    pub async fn applications(&self, time_limit: Duration) -> Applications {
        let mut situation = self.situation(Depth::Findings, time_limit).await;
        let finished = MirrorFacts::local(&situation).finished();
        situation.active = ActiveTopics::new(situation.active, finished.topics).by_side;

        let facts = MirrorFacts::local(&situation);
        let details = self.reader(facts, time_limit).for_applications().await;
        describe_applications(&facts.with(&details))
    }

    #[truemirror_host::boxed]
    pub async fn finish_report(&self, scope: &FinishScope) -> FinishReport {
        let situation = self.situation(Depth::Finish, FINISH_TIMEOUT).await;
        let verdicts = self
            .verdicts(&situation, FINISH_TIMEOUT, &Measured::default())
            .await;

        let facts = MirrorFacts::local(&situation);
        let finished = topics_to_finish(&facts, scope, &verdicts);
        let details = self
            .reader(facts, FINISH_TIMEOUT)
            .for_finish(&finished)
            .await;
        finish_report(&facts.with(&details), scope, finished, verdicts)
    }

    /// Returns the topics among `names` for which `truemirror finish` currently cannot read the end
    /// offsets on the cluster that the clients have left.
    #[truemirror_host::boxed]
    pub async fn unread_for_finish(&self, names: BTreeSet<Arc<str>>) -> Vec<Arc<str>> {
        let situation = self.situation(Depth::Findings, FINISH_TIMEOUT).await;
        let facts = MirrorFacts::local(&situation);
        let scope = FinishScope {
            names,
            patterns: NamePatterns::default(),
        };

        let finished = topics_to_finish(&facts, &scope, &[]);
        let details = self
            .reader(facts, FINISH_TIMEOUT)
            .for_finish(&finished)
            .await;
        unread_old_logs(&facts.with(&details), &finished)
            .into_keys()
            .collect()
    }

    async fn situation(&self, depth: Depth, time_limit: Duration) -> Situation {
        self.connections
            .read_situation(&self.setup, depth, time_limit)
            .await
    }

    fn reader<'r>(&'r self, facts: MirrorFacts<'r>, time_limit: Duration) -> DetailReader<'r> {
        DetailReader::new(&self.connections, facts, time_limit)
    }

    async fn verdicts(
        &self,
        situation: &Situation,
        time_limit: Duration,
        measured: &Measured,
    ) -> Vec<Verdict> {
        let mut mirrors = vec![MirrorFacts {
            measured,
            ..MirrorFacts::local(situation)
        }];
        mirrors.extend(MirrorFacts::remote(situation));

        let mut inspections = Vec::new();
        for facts in mirrors {
            let (survey, details) = self.reader(facts, time_limit).for_verdict().await;
            inspections.push(inspect(&facts.with(&details), &survey));
        }
        conclude(inspections, situation.depth, &situation.unread)
    }
}
