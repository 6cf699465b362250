//! Puts the verdict on one mirror together, with the findings about its clusters, its pair and its
//! first copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::copies::KEEP_PREFIX;
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::failback::snapshot::{Direction, Link};
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::Side;
use truemirror_domain::topics::desired::another_source;
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_inventory::{ClusterInventory, TopicEnds};

use crate::Severity::{Note, Obstacle, Task, Wait};
use crate::first_copy::CopyProgress;
use crate::view::MirrorView;
use crate::words::in_words;
use crate::{ClusterState, Depth, Finding, Verdict};

/// A verdict before the doubts that concern both mirrors of a pair.
pub(crate) struct Inspection {
    pub(crate) verdict: Verdict,
    /// `None` unless the depth asks for it.
    pub(crate) loss: Option<Loss>,
}

impl MirrorView<'_> {
    #[truemirror_host::boxed]
    pub(crate) async fn inspect(&self, depth: Depth) -> Inspection {
        let mut verdict = Verdict {
            mirror: self.mirror.to_string(),
            pair: self.pairing.map(|pairing| pairing.names.pair.to_string()),
            is_local: self.is_local,
            source: self.cluster_state(self.source, self.active_at_source),
            destination: self.cluster_state(self.destination, self.active_at_destination),
            copies_commits: self.is_local.then_some(self.inspector.mirror.groups.sync),
            processes: self.processes(),
            fences_source: self.fences_source(),
            last_command: self.last_command(),
            read_age_seconds: self.read_ages(),
            topic_prefix: self.inspector.mirror.topics.filter.prefix.text().to_owned(),
            ..Verdict::default()
        };

        let finished = self.finished();
        verdict.is_finished = finished.is_whole_mirror;
        verdict.source.finished_topics = finished.active_on(Side::Source).count();
        verdict.destination.finished_topics = finished.active_on(Side::Destination).count();
        verdict.findings.extend(self.running_finish());
        if depth < Depth::Findings || finished.is_whole_mirror {
            return Inspection {
                verdict,
                loss: None,
            };
        }

        let mut findings = self.cluster_findings(&verdict);
        findings.extend(self.pair_findings());
        findings.extend(self.running_switch());
        findings.extend(self.process_findings());
        findings.extend(self.conflict_finding().await);

        let loss = if let Some(finding) = self.changed_prefix() {
            findings.push(finding);
            Some(Loss::unknown(Unknown::OtherPrefix))
        } else if self.other_source().is_some() {
            Some(Loss::unknown(Unknown::OtherSource))
        } else if self.destination.listing.is_unknown() {
            // The records of a silent destination would be old.
            Some(Loss::unknown(Unknown::DestinationSilent))
        } else {
            self.inspect_topics(depth, &mut verdict, &mut findings)
                .await
        };

        replace_futile_waits(&mut findings);
        findings.retain(|finding| {
            finding.topics.is_empty() || !finding.topics.iter().all(|topic| finished.has(topic))
        });
        verdict.findings.extend(findings);
        Inspection {
            verdict,
            loss: if depth == Depth::Lag { loss } else { None },
        }
    }

    fn cluster_state(
        &self,
        inventory: &ClusterInventory,
        active: &BTreeSet<Arc<str>>,
    ) -> ClusterState {
        // Only a response to a request by name has topics that do not exist.
        let deleted_rescue_topics = inventory.contact.value().into_iter().flat_map(|response| {
            let names = response.topics.keys();
            names.filter(|name| is_rescue_topic(name) && response.id_of(name).is_none())
        });

        ClusterState {
            name: inventory.name().to_owned(),
            bootstrap_servers: inventory.cluster.options().bootstrap_servers.clone(),
            answers: match &inventory.contact {
                Seen::Unknown(Unread::NotAsked) => None,
                contact => Some(contact.is_known()),
            },
            is_hindered: matches!(inventory.contact, Seen::Unknown(Unread::Blocked(_))),
            active_topics: active.len() + self.conflicts.len(),
            finished_topics: 0,
            deleted_rescue_topics: deleted_rescue_topics.map(ToString::to_string).collect(),
        }
    }

    /// Rounded up, so that no age is understated.
    fn read_ages(&self) -> BTreeMap<String, u64> {
        let ages = self.measured.jobs.iter().flat_map(|jobs| &jobs.ages);
        ages.map(|(job, age)| (job.name().to_owned(), age.as_secs().saturating_add(1)))
            .collect()
    }

    fn fences_source(&self) -> Option<bool> {
        let has_authorizer = self.source.access.value()?.acls.is_some();
        if has_authorizer {
            self.inspector.fences_standby
        } else {
            Some(false)
        }
    }

    fn changed_prefix(&self) -> Option<Finding> {
        let listing = self.source.listing.value()?;
        let prefix_view = self.source.cluster.view();
        let text = self
            .states
            .other_prefix(self.mirror, prefix_view.prefix(), listing)?;
        let finding = Finding::new(Obstacle, Code::PrefixChanged, text, KEEP_PREFIX);
        Some(finding)
    }

    /// Says why the source is not the cluster that this site's mirror expects.
    fn other_source(&self) -> Option<String> {
        if !self.is_local {
            return None;
        }

        let cluster_id = self.source.listing.value()?.cluster_id.as_deref()?;
        let configured_id = self.inspector.mirror.source.cluster_id.as_deref();
        let recorded_id = self
            .states
            .mirror(self.mirror)
            .map(|record| record.source_cluster_id);
        let recorded_id = recorded_id.as_deref().filter(|id| !id.is_empty());
        another_source(cluster_id, configured_id, recorded_id)
    }

    fn cluster_findings(&self, verdict: &Verdict) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Some(text) = self.other_source() {
            let id = self.source.cluster.cluster_id().unwrap_or_default();
            let remedy = format!("{} = \"{id}\"", accept_new_cluster(self.source.name()));
            findings.push(Finding::new(
                Obstacle,
                Code::OtherSourceCluster,
                text,
                remedy,
            ));
        }

        let source = self.source.name();
        let destination = self.destination.name();
        let remedy = if self.destination.listing.is_known() {
            format!(
                "bring {source} back online, or fail over without its most recent records: \
                 truemirror failover {}",
                verdict.flags_for_all()
            )
        } else {
            format!("bring {source} back online")
        };
        findings.extend(self.unanswered(self.source, remedy));

        let remedy =
            format!("bring {destination} back online; until then, {source} has no standby");
        findings.extend(self.unanswered(self.destination, remedy));
        findings
    }

    /// The finding about a cluster that has not answered. Only one verdict of a pair has it.
    fn unanswered(&self, facts: &ClusterInventory, remedy: String) -> Option<Finding> {
        let Seen::Unknown(error) = &facts.contact else {
            return None;
        };
        let name = facts.name();

        if facts.cluster.is_replaced() {
            let text = format!("the address of {name} leads to a different cluster: {error}");
            let finding = Finding::new(
                Obstacle,
                Code::OtherSourceCluster,
                text,
                accept_new_cluster(name),
            );
            return self.is_local.then_some(finding);
        }

        let (text, remedy) = if matches!(error, Unread::Blocked(_)) {
            let text = format!("{name} is up, but truemirror cannot access it\n{error}");
            (
                text,
                "fix the cause, then test the connection: truemirror check".to_owned(),
            )
        } else {
            (format!("{name} is unreachable\n{error}"), remedy)
        };
        let finding = Finding::new(Obstacle, Code::ClusterSilent, text, remedy);
        self.leads().then_some(finding)
    }

    fn pair_findings(&self) -> Vec<Finding> {
        let pairing = match self.pairing {
            Some(pairing) if self.is_local && self.source.listing.is_known() => pairing,
            _ => return Vec::new(),
        };
        let mut findings = Vec::new();

        let link = pairing.link();
        // The verdict on the pair says that no process runs there, with the same remedy.
        let is_not_started =
            link == Link::NeverRan && self.source.members.value().is_none_or(Vec::is_empty);
        if !is_not_started && let Some((text, remedy)) = pairing.names.fault(link) {
            // Without the other state topic, the clients can have moved to the source unnoticed.
            let may_have_moved = link == Link::Unreadable && !self.leads();
            let severity = if may_have_moved { Obstacle } else { Task };
            findings.push(Finding::new(severity, Code::PairBroken, text, remedy));
        }

        let both_have_clients =
            !self.active_at_source.is_empty() && !self.active_at_destination.is_empty();
        if both_have_clients {
            findings.extend(self.place_of_new_topics());
        }
        if both_have_clients && self.plan.map(Plan::cluster_settings) == Some(Direction::Open) {
            let text = "both clusters have had clients from the start, so quotas and group configs \
                        are not synced";
            let remedy = "change them on both clusters until you switch all topics to one cluster";
            findings.push(Finding::new(Note, Code::PairBroken, text, remedy));
        }

        let policy = self.inspector.mirror.policy.on_divergence;
        if link == Link::Mutual && policy == OnDivergence::Fail {
            let site = self.destination.name();
            let text =
                format!("truemirror will not repair {site} when it comes back after a failover");
            let remedy = format!(
                "set on_divergence = \"recreate\" or \"truncate\" in the mirror.policy of {site}"
            );
            findings.push(Finding::new(Note, Code::PairBroken, text, remedy));
        }
        findings
    }

    /// Says where new topics belong while both clusters have active topics.
    fn place_of_new_topics(&self) -> Option<Finding> {
        let side = match self.plan?.new_topics {
            Direction::Source => Side::Source,
            Direction::Destination => Side::Destination,
            Direction::Conflict | Direction::Open => return None,
        };
        let default = self.cluster(side).name();
        let other = self.cluster(side.other()).name();

        let text = format!(
            "both clusters have active topics; new topics are active on {default} by default"
        );
        let remedy = format!(
            "for an application on {other}, create its topic only there, or switch the topic to \
             {other} before the application starts"
        );
        Some(Finding::new(Note, Code::NewTopics, text, remedy))
    }

    fn running_switch(&self) -> Option<Finding> {
        let text = self.states.switch(self.mirror)?.words()?;
        let remedy = self.await_move();
        Some(Finding::new(Wait, Code::SwitchRuns, text, remedy))
    }

    /// Adds the topics and their findings. Returns their loss, if the `depth` asks for it.
    async fn inspect_topics(
        &self,
        depth: Depth,
        verdict: &mut Verdict,
        findings: &mut Vec<Finding>,
    ) -> Option<Loss> {
        let (topic_findings, moving) = self.topic_findings().await;
        findings.extend(topic_findings);
        verdict.topics = moving.iter().map(ToString::to_string).collect();

        // The groups come before the logs, so that each offset lies within its log.
        let noted = self.states.differences(self.mirror);
        let groups = self.read_suspect_groups(&noted).await;

        let noted_topics: BTreeSet<_> = noted.keys().flat_map(|subject| &subject.topic).collect();
        let first_ends = self.states.first_ends(self.mirror);
        let needs_ends = |name: &&Arc<str>| {
            depth == Depth::Lag
                || noted_topics.contains(name)
                || first_ends.contains_key(*name)
                || self.may_have_been_writable(name)
        };
        let topics: Vec<_> = moving.iter().filter(needs_ends).cloned().collect();
        let logs = self.read_logs(&topics).await;
        let progress = CopyProgress {
            ends: self.high_watermarks(&logs),
            active_at_source: self.active_at_source,
        };

        findings.extend(self.foreign_write_findings(&progress.ends).await);
        findings.extend(self.first_copy_finding(&progress, first_ends));

        let comparison =
            self.compare_clusters(unexplained_topics(&moving, findings), &logs, &groups);
        findings.extend(self.difference_findings(&comparison, &noted));
        findings.extend(self.uncompared_groups(&comparison, &groups));
        verdict.comparison = Some(comparison);

        findings.extend(self.rights_findings(&moving).await);
        findings.extend(self.kept_acls_finding());
        findings.extend(self.task_findings().await);
        findings.extend(self.late_start_finding(&moving).await);
        findings.extend(self.size_limit_findings().await);
        findings.extend(self.config_mismatch_findings());
        findings.extend(self.durability_findings(&moving).await);

        // The measurement of the loss looks only at the ends of the logs.
        let standby_start = self.standby_start_finding(&logs).await;
        let missing_beginning = standby_start
            .is_some()
            .then(|| Loss::unknown(Unknown::StandbyStartsLate));
        findings.extend(standby_start);

        let selected_only_there = self.selected_only_there(&moving);
        let has_excluded = findings.iter().any(|finding| finding.is(Code::NotMirrored));
        let left_out = (selected_only_there.is_some() || has_excluded)
            .then(|| Loss::unknown(Unknown::TopicsLeftOut));
        findings.extend(selected_only_there);
        if depth < Depth::Lag {
            return None;
        }

        if self.is_migrating() {
            findings.extend(self.left_group_findings().await);
        }
        if self.source.listing.is_known() {
            verdict.copied = Some(progress.copied());
        }
        verdict.partitions = self.count_partitions(&verdict.topics);

        let loss = self.loss(&moving, &logs).await;
        Some(
            [left_out, missing_beginning, Some(loss)]
                .into_iter()
                .flatten()
                .sum(),
        )
    }

    fn first_copy_finding(
        &self,
        progress: &CopyProgress<'_>,
        first_ends: TopicEnds,
    ) -> Option<Finding> {
        let mut topics = Vec::new();
        let mut missing = 0_i64;
        for (topic, ends) in first_ends {
            let rest = progress.rest_of_first_copy(&topic, &ends);
            if rest > 0 {
                missing = missing.saturating_add(rest);
                topics.push(topic);
            }
        }
        if topics.is_empty() {
            return None;
        }

        let text = format!(
            "the initial sync of {} has {missing} offsets to go, and a failover now may lose their \
             records",
            in_words(&topics)
        );
        let remedy = format!(
            "wait for it to complete. To follow it, run: {}",
            self.describe_command()
        );
        Some(Finding::new(Wait, Code::FirstCopy, text, remedy).about(topics))
    }
}

/// The `moving` topics without a finding that blocks their switch. Such a finding, like a pause or
/// a first copy, explains all differences of its topics.
fn unexplained_topics(moving: &BTreeSet<Arc<str>>, findings: &[Finding]) -> BTreeSet<Arc<str>> {
    let mut topics = moving.clone();
    let blocking = findings.iter().filter(|finding| finding.blocks_switch());
    for explained in blocking.flat_map(|finding| &finding.topics) {
        topics.remove(explained.as_str());
    }
    topics
}

fn accept_new_cluster(name: &str) -> String {
    format!("if {name} was rebuilt, fail over its topics first, and then update its cluster_id")
}

/// Without a process no wait ends, so these findings get the remedy that starts one.
fn replace_futile_waits(findings: &mut [Finding]) {
    let Some(no_process) = findings.iter().find(|finding| finding.is(Code::NoProcess)) else {
        return;
    };
    let start = no_process.remedy.clone();

    for finding in findings {
        if finding.rules().needs_process {
            finding.remedy.clone_from(&start);
        }
    }
}
