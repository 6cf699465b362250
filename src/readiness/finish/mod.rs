//! The verdict on `truemirror finish`: which cluster keeps each topic, what blocks the command, and
//! what remains afterwards. Must not record anything.

mod blockers;
mod leftovers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use truemirror_config::NamePatterns;
use truemirror_coordinator::ReadModel;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::failover::forgotten_producers::Successor;
use truemirror_domain::reasons::Code;
use truemirror_domain::reasons::rules::InFinish;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::finished::Finished;

use crate::situation::Situation;
use crate::verdict::{Finding, Severity, Verdict};
use crate::view::MirrorView;
use crate::{Depth, Inspector, Measured};

/// The time limit of each read. All reads must fit into a forwarded call.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);

/// The topics that the command names.
#[derive(Debug)]
pub struct FinishScope {
    pub names: BTreeSet<Arc<str>>,
    pub patterns: NamePatterns,
}

impl FinishScope {
    fn is_whole_mirror(&self) -> bool {
        self.names.is_empty() && self.patterns.texts().next().is_none()
    }

    fn has(&self, topic: &str) -> bool {
        self.is_whole_mirror() || self.names.contains(topic) || self.patterns.matches(topic)
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FinishReport {
    /// The selected topics, by the cluster that stays active.
    pub active: BTreeMap<String, Vec<String>>,
    /// An earlier command has recorded all of them.
    pub is_recorded: bool,
    pub blockers: Vec<Finding>,
    pub warnings: Vec<Finding>,
    /// The sites that have not completed the finish.
    pub pending_sites: Vec<String>,
    /// A shell script that removes truemirror's topics, groups and ACLs from both clusters. It is
    /// empty until the finish is complete.
    pub leftovers: String,
    /// The topics that the command records. They do not leave the process.
    #[serde(skip)]
    pub finished: Finished,
}

impl FinishReport {
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

impl Inspector {
    #[truemirror_host::boxed]
    pub async fn finish_report(&self, scope: &FinishScope) -> FinishReport {
        let situation = self.read_situation(Depth::Lag, CLUSTER_TIMEOUT).await;
        let verdicts = situation.verdicts(Depth::Lag, &Measured::default()).await;
        let view = situation.local();

        let finished = view.topics_to_finish(scope, &verdicts);
        let mut report = FinishReport {
            is_recorded: view.states.finished(view.mirror).includes(&finished),
            blockers: Vec::from_iter(view.unknown_topics(scope, &finished)),
            pending_sites: view.finishing_sites(),
            ..FinishReport::default()
        };
        for (topic, side) in &finished.topics {
            let cluster = view.cluster(*side).name().to_owned();
            report
                .active
                .entry(cluster)
                .or_default()
                .push(topic.to_string());
        }

        if !report.is_recorded {
            situation.sort_findings(verdicts, scope, &mut report).await;

            // A finding of the verdict has more details than a blocker with the same code.
            let mut own = view.finish_blockers(&finished).await;
            own.retain(|own| report.blockers.iter().all(|known| known.code != own.code));
            report.blockers.extend(own);
        } else if report.pending_sites.is_empty() {
            report.leftovers = view.leftovers(&finished).await;
        }
        FinishReport { finished, ..report }
    }
}

impl Situation<'_> {
    /// Adds the findings about the selected topics as blockers or warnings.
    async fn sort_findings(
        &self,
        mut verdicts: Vec<Verdict>,
        scope: &FinishScope,
        report: &mut FinishReport,
    ) {
        let local = self.local();
        // A mirror that does not name this one as its pair goes on, so its findings do not count.
        verdicts.retain(|verdict| verdict.is_local || local.link() != Some(Link::OneSided));

        let mut findings: Vec<_> = verdicts
            .into_iter()
            .flat_map(|verdict| verdict.findings)
            .collect();
        for view in [Some(local), self.pair()] {
            if let Some(view) = view.filter(|view| !view.is_migrating()) {
                findings.extend(view.left_group_findings().await);
            }
        }
        findings.retain(|finding| {
            finding.topics.is_empty() || finding.topics.iter().any(|topic| scope.has(topic))
        });
        report.warnings.extend(local.unchecked_source());

        for finding in findings {
            match finding.rules().in_finish {
                InFinish::Blocks => report.blockers.push(finding),
                InFinish::BlocksPair if local.pairing.is_some() => report.blockers.push(finding),
                InFinish::WarnsOfTask if finding.severity == Severity::Note => {}
                InFinish::BlocksPair | InFinish::WarnsOfTask | InFinish::Warns => {
                    report.warnings.push(finding)
                }
                InFinish::Omitted => {}
            }
        }
    }
}

impl MirrorView<'_> {
    fn link(&self) -> Option<Link> {
        self.plan.map(|plan| plan.link)
    }

    /// The selected topics with their active clusters, including those that are finished already.
    fn topics_to_finish(&self, scope: &FinishScope, verdicts: &[Verdict]) -> Finished {
        let new = verdicts
            .iter()
            .filter(|verdict| verdict.is_local)
            .flat_map(|verdict| &verdict.topics);
        let mut topics: BTreeMap<Arc<str>, _> = new
            .map(|name| (name.as_str().into(), Side::Source))
            .collect();

        if self.link() != Some(Link::OneSided) {
            topics.extend(
                self.active_at_source
                    .iter()
                    .map(|name| (Arc::clone(name), Side::Source)),
            );
        }
        for name in self.active_at_destination {
            if self.link() != Some(Link::OneSided) || self.states.topic(self.mirror, name).is_some()
            {
                topics.insert(Arc::clone(name), self.side_of_stopped(name));
            }
        }

        topics.extend(self.finished().topics);
        topics.retain(|name, _| scope.has(name));
        Finished {
            topics,
            is_whole_mirror: scope.is_whole_mirror(),
        }
    }

    /// A reverse mirror may have moved a stopped topic of a mirror without a pair back.
    fn side_of_stopped(&self, topic: &Arc<str>) -> Side {
        let cluster_id = self.destination.cluster.cluster_id();
        let upstream = &self.inspector.upstream;
        let has_returned = self.pairing.is_none()
            && upstream.successors(
                self.mirror,
                self.states,
                cluster_id.as_ref(),
                topic,
                self.topic_ids(topic),
                1,
            ) == [Successor::HasReturned];

        if has_returned {
            Side::Source
        } else {
            Side::Destination
        }
    }

    /// The sites that have not recorded or wound down all finished topics.
    fn finishing_sites(&self) -> Vec<String> {
        let finished = self.finished();
        let is_pending = |states: &ReadModel, mirror: &Arc<str>| {
            !states.finished(mirror).includes(&finished) || !states.winding_down(mirror).is_empty()
        };

        let mut sites = Vec::new();
        if let Some((pairing, states)) = self.pairing.zip(self.pair_states)
            && self.link() == Some(Link::Mutual)
            && is_pending(states, &pairing.names.pair)
        {
            sites.push(self.source.name().to_owned());
        }
        if is_pending(self.states, self.mirror) {
            sites.push(self.destination.name().to_owned());
        }
        sites
    }

    /// Only the verdict on this site's mirror has the finding.
    pub(crate) fn running_finish(&self) -> Option<Finding> {
        let sites = self.is_local.then(|| self.finishing_sites())?;
        let text = format!(
            "truemirror at {} is still completing the finish command",
            sites.first()?
        );
        let remedy = "keep truemirror running there, and do not delete the state topics yet";
        Some(Finding::new(Severity::Task, Code::FinishRuns, text, remedy))
    }
}
