//! The types of the readiness report, whose JSON is the output of `status --json` and
//! `/api/v1/readiness`. A `Verdict` says whether one mirror is ready for a switch or failover, and
//! lists its problems as `Finding`s, each with a severity and a remedy. A pair has two verdicts.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use truemirror_domain::comparison::ClusterComparison;
use truemirror_domain::failover::forecast::Uncopied;
use truemirror_domain::failover::loss::{Loss, UNNAMED_CLUSTERS, Unknown};
use truemirror_domain::reasons::Code;
use truemirror_domain::reasons::rules::{InFailover, LossEffect, Rules};
use truemirror_domain::side::BySide;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::tools::{Grantee, Tools};

use crate::depth::Depth;
use crate::topic_losses::TopicLosses;
use crate::utc_time::utc_time;

/// The effect of a finding on a switch. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// A blocker: a switch is rejected.
    #[serde(rename = "obstacle")]
    Blocker,
    /// A switch waits until this is resolved.
    Wait,
    /// Action needed: a switch works, but an operator has something to do.
    #[serde(rename = "task")]
    ActionNeeded,
    /// Nobody needs to act.
    #[serde(other)]
    Note,
}

impl Severity {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Blocker => "obstacle",
            Self::Wait => "wait",
            Self::ActionNeeded => "task",
            Self::Note => "note",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub severity: Severity,
    /// The name of a [`Code`].
    pub code: String,
    /// Empty if the finding is about the whole mirror.
    pub topics: Vec<String>,
    /// What was found. Any further lines have the details.
    pub text: String,
    /// What the operator should do. Any command in it is at the end of a line.
    pub remedy: String,
    /// Set if the remedy grants a permission to truemirror itself. It is not serialized, because
    /// only `check` needs it, and `check` computes its own findings.
    #[serde(skip)]
    pub grantee: Option<Arc<Grantee>>,
    /// A switch retries the failed step itself, and completes only if that succeeds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_retried_by_switch: bool,
    /// The remedy deletes a topic. That is safe only until the applications move.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub advises_deletion: bool,
}

impl Finding {
    pub fn new(
        severity: Severity,
        code: Code,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            severity,
            code: code.name().to_owned(),
            topics: Vec::new(),
            text: text.into(),
            remedy: remedy.into(),
            grantee: None,
            is_retried_by_switch: false,
            advises_deletion: false,
        }
    }

    pub fn about(self, topics: impl IntoIterator<Item: ToString>) -> Self {
        Self {
            topics: topics.into_iter().map(|topic| topic.to_string()).collect(),
            ..self
        }
    }

    /// Marks the remedy as a grant to truemirror on the cluster of `tools`.
    pub fn granted_by(self, tools: &Tools) -> Self {
        Self {
            grantee: tools.grantee(),
            ..self
        }
    }

    /// The text and the remedy for a log or an error.
    pub fn in_one_line(&self) -> String {
        let lines = self.text.lines().chain(self.remedy.lines());
        Vec::from_iter(lines).join("; ")
    }

    pub fn is(&self, code: Code) -> bool {
        self.code == code.name()
    }

    pub fn is_blocker(&self) -> bool {
        self.severity == Severity::Blocker
    }

    /// Returns the severity for a switch in this mirror's direction. Permissions that were revoked
    /// on the old cluster after a migration block only a switch back to it. They do not make the
    /// pair as a whole unready, because a migration does not plan to fail back.
    pub fn severity_for_switch(&self) -> Severity {
        if self.is(Code::AccessRevoked) {
            Severity::Blocker
        } else {
            self.severity
        }
    }

    pub fn rules(&self) -> Rules {
        Code::from_name(&self.code).map_or(Rules::BY_SEVERITY, Code::rules)
    }

    pub fn needs_attention(&self) -> bool {
        self.severity <= Severity::ActionNeeded
    }

    /// True if a switch would be rejected, or would have to wait.
    pub fn blocks_switch(&self) -> bool {
        self.severity <= Severity::Wait
    }

    /// True if a switch started now would be rejected, or would wait for this finding to clear.
    pub fn stalls_switch(&self) -> bool {
        self.is_blocker() || (self.blocks_switch() && self.rules().stalls_switch)
    }

    /// True if the source has topics that no failover moves, and whose records nobody counts.
    pub fn leaves_topics_out(&self) -> bool {
        self.blocks_switch() && self.rules().loss == LossEffect::LeavesTopicsOut
    }

    /// True if the actual loss may be higher than what was counted in the mirrored topics.
    pub fn leaves_loss_unknown(&self) -> bool {
        self.leaves_topics_out() || self.rules().loss == LossEffect::Unknown
    }

    pub fn is_warning_of_failover(&self) -> bool {
        match self.rules().in_failover {
            InFailover::Omitted => false,
            InFailover::WarnsIfSwitchIsBlocked => self.blocks_switch(),
            InFailover::Warns => true,
        }
    }

    /// True if the finding will have cleared by the time a switch completes, so it needs no
    /// warning.
    pub fn is_awaited_by_switch(&self) -> bool {
        self.is_retried_by_switch
            || (self.severity == Severity::Wait && self.rules().is_awaited_by_switch)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterState {
    pub name: String,
    /// The addresses in truemirror's configuration.
    pub bootstrap_servers: Vec<String>,
    /// `None` if the cluster has never responded or was replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Whether the cluster responded; `None` if it was not asked.
    pub answers: Option<bool>,
    /// A broker is up, but authentication, TLS or a quota blocks the connection.
    pub is_hindered: bool,
    /// The number of the mirror's topics that clients use here.
    pub active_topics: usize,
    /// The number of topics that stay here and are no longer mirrored, because `truemirror finish`
    /// has ended their mirroring.
    #[serde(skip_serializing_if = "is_zero")]
    pub finished_topics: usize,
    /// The rescue topics that the cluster has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rescue_topics: Vec<String>,
    /// The rescue topics that the state topic names but that the cluster no longer has. Only
    /// [`Depth::Contact`] asks for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_rescue_topics: Vec<String>,
}

const fn is_zero(count: &usize) -> bool {
    *count == 0
}

impl ClusterState {
    /// `None` if the cluster has no configured name, and is identified by its address.
    pub fn given_name(&self) -> Option<&str> {
        (!self.name.is_empty() && !self.name.contains(':')).then_some(&self.name)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Process {
    pub id: String,
    pub host: String,
    /// The address at which the process accepts requests.
    pub listener: String,
    /// The name that the host reports for itself. `None` if the group does not show it.
    pub host_name: Option<String>,
    /// The URL of its status page, if the process names one.
    pub page: Option<String>,
}

/// The partitions of the topics that a mirror replicates, or is about to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionCounts {
    /// The number of partitions by the name of their state. A partition that is not in the state
    /// topic yet is UNKNOWN.
    pub by_state: BTreeMap<String, usize>,
    /// The FAILED partitions that are being repaired automatically.
    pub under_repair: usize,
}

/// The way in which an operator has made a cluster active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandKind {
    Switch,
    Failover,
    /// The topics were made writable manually, without a truemirror process.
    Release,
    /// The state topics that could be read have the time of the command, but not its kind.
    #[serde(other, rename = "move")]
    Unknown,
}

impl CommandKind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Switch => "switch",
            Self::Failover => "failover",
            Self::Release => "release",
            Self::Unknown => "switch or failover",
        }
    }
}

/// The last switch or failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastCommand {
    pub kind: CommandKind,
    /// The name of the cluster that it has made active.
    pub to: String,
    /// RFC 3339 in UTC, by the clock of that cluster's site.
    pub time: String,
}

/// A [`Loss`] in JSON. A bound that is unknown is null.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LossReport {
    pub least_records: i64,
    pub most_records: Option<i64>,
    /// All missing records reached the source within this many seconds.
    pub most_seconds: Option<f64>,
    /// Why `most_records` is unknown.
    pub unknown: Option<String>,
    /// All of this in words, to end a sentence such as "A failover would lose ...".
    pub text: String,
}

impl LossReport {
    fn of(loss: Loss, clusters: BySide<&str>) -> Self {
        let mut phrases = vec![loss.in_words(clusters)];
        phrases.extend(last_complete_copy(loss, clusters));

        Self {
            least_records: loss.records().least,
            most_records: loss.records().most,
            most_seconds: loss.time().map(|time| time.as_secs_f64()),
            unknown: loss.why_unknown().map(|reason| reason.in_words(clusters)),
            text: phrases.join("; "),
        }
    }
}

/// States the time of a loss as a moment, which does not move while an operator thinks. It is rounded
/// down to the second. `None` if nothing is missing, or if the time is unknown.
pub fn last_complete_copy(loss: Loss, clusters: BySide<&str>) -> Option<String> {
    Some(format!(
        "{} has everything that {} had acknowledged at {}",
        clusters.destination,
        clusters.source,
        utc_time(loss.complete_at_ms()?)
    ))
}

impl From<Loss> for LossReport {
    fn from(loss: Loss) -> Self {
        Self::of(loss, UNNAMED_CLUSTERS)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    pub mirror: String,
    /// The name of the reverse mirror, if this one is part of a pair.
    pub pair: Option<String>,
    /// False for the mirror at the other site of a pair.
    pub is_local: bool,
    /// `truemirror finish` has ended the whole mirror.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_finished: bool,
    pub source: ClusterState,
    pub destination: ClusterState,
    /// The topics that a switch of all topics must move.
    pub topics: Vec<String>,
    /// The topics that were deleted on the source, and whose copies the destination keeps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_topics: Vec<String>,
    /// The maximum number of records that a failover would lose, which is `most_records` of `loss`.
    pub lag: Option<i64>,
    /// The loss of a failover if the source died now. `None` if it was not asked for.
    pub loss: Option<LossReport>,
    /// The same loss by topic, in the reports that `failover` requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_losses: Option<TopicLosses>,
    /// The counted partitions at [`Depth::Records`]. Not part of the JSON.
    #[serde(skip)]
    pub uncopied: BTreeMap<TopicPartition, Uncopied>,
    /// The age of the synced consumer offsets, which is how much work a failover would repeat. Only
    /// the process that syncs them knows it.
    pub commit_age_seconds: Option<f64>,
    /// The value of `mirror.groups.sync`; `None` for the mirror at the other site.
    pub copies_commits: Option<bool>,
    /// Groups of this mirror or its pair have newer offsets for a moved topic on its old cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_offsets_left_behind: bool,
    /// The sum of the end offsets of all mirrored partitions. Its growth is the mirroring rate.
    pub copied: Option<i64>,
    /// `None` if the states of the partitions are unknown, or were not asked for.
    pub partitions: Option<PartitionCounts>,
    /// The running processes that are configured with the mirror; `None` if they are unknown.
    pub processes: Option<Vec<Process>>,
    /// The command that has made a cluster active. Both verdicts of a pair have the same one,
    /// unless both clusters have clients: then each has the command for its source.
    pub last_command: Option<LastCommand>,
    /// Whether the pair denies writes at the source once that is the standby; `None` if unknown.
    pub fences_source: Option<bool>,
    /// The value of `mirror.policy.shared_address` at the site of the reporting process.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_shared_address: bool,
    /// The value of `mirror.topics.prefix`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub topic_prefix: String,
    /// For each sync job, the age of its last read of both clusters. Only the process that
    /// coordinates the mirror knows it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub read_age_seconds: BTreeMap<String, u64>,
    pub findings: Vec<Finding>,
    /// All current differences between the clusters, including temporary ones. Not part of the
    /// JSON.
    #[serde(skip)]
    pub comparison: Option<ClusterComparison>,
}

impl Verdict {
    /// The total needs the offsets of all logs. The list of topics can be long, so it is left out of
    /// the reports that `status` and the status page request.
    pub(crate) fn report_losses(&mut self, losses: TopicLosses, depth: Depth) {
        if depth >= Depth::Lag {
            self.set_loss(losses.total());
        }
        if matches!(depth, Depth::Findings | Depth::Records) {
            self.topic_losses = Some(losses);
        }
    }

    fn set_loss(&mut self, loss: Loss) {
        let clusters = BySide {
            source: self.source.name.as_str(),
            destination: self.destination.name.as_str(),
        };
        self.loss = Some(LossReport::of(loss, clusters));
        self.lag = loss.records().most;
    }

    /// Replaces the findings with a single blocker, and marks the loss as unknown. This is for a
    /// verdict that was computed although the state topic could not be read, and that therefore
    /// describes a mirror without any state. The blocker has the code `not-checked`, which scripts
    /// rely on.
    pub fn withdraw(&mut self, state_topic: &str) {
        let text = format!(
            "cannot read {state_topic} on {}, so the topic states are unknown",
            self.destination.name
        );
        let remedy = "to find the cause, run: truemirror check";
        let blocker = Finding::new(Severity::Blocker, Code::NotChecked, text, remedy);
        self.findings = vec![blocker];

        if self.loss.is_some() {
            self.set_loss(Loss::unknown(Unknown::StatesUnread));
        }
    }

    /// True if a switch would work now.
    pub fn is_ready(&self) -> bool {
        !self.findings.iter().any(Finding::blocks_switch)
    }

    /// True if the mirror has no topics, because clients use its destination.
    pub fn stands_by(&self) -> bool {
        self.source.active_topics == 0 && self.destination.active_topics > 0
    }

    /// True if a switch would use this mirror.
    pub fn leads(&self) -> bool {
        let awaits_topics =
            self.destination.active_topics == 0 && self.is_local && !self.is_finished;
        self.source.active_topics > 0 || awaits_topics
    }

    /// True if `truemirror finish` has ended the mirroring of all topics, so that neither cluster
    /// is a standby.
    pub fn has_only_finished(&self) -> bool {
        let clusters = [&self.source, &self.destination];
        let is_idle =
            self.topics.is_empty() && clusters.iter().all(|cluster| cluster.active_topics == 0);
        self.is_finished || (is_idle && clusters.iter().any(|cluster| cluster.finished_topics > 0))
    }

    /// True if the verdict is about `mirror`, or about the mirror in the opposite direction.
    pub fn is_in_pair_of(&self, mirror: &str) -> bool {
        self.mirror == mirror || self.pair.as_deref() == Some(mirror)
    }

    pub fn has(&self, code: Code) -> bool {
        self.findings.iter().any(|finding| finding.is(code))
    }

    /// The names of the clusters, with "the source" or "the destination" for one that has none.
    pub fn cluster_words(&self) -> BySide<&str> {
        BySide {
            source: self.source.given_name().unwrap_or(UNNAMED_CLUSTERS.source),
            destination: self
                .destination
                .given_name()
                .unwrap_or(UNNAMED_CLUSTERS.destination),
        }
    }

    /// Returns the flags for a `switch` or `failover` of all topics. `--to` works only for a pair,
    /// and needs a cluster name, not an address.
    pub fn flags_for_all(&self) -> String {
        if self.pair.is_none() || self.destination.given_name().is_none() {
            format!("--mirror {} --all", self.mirror)
        } else {
            format!("--to {}", self.destination.name)
        }
    }
}

/// The verdicts of one process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub mirrors: Vec<Verdict>,
    /// The process has a connectivity problem, or has lost contact with its group. Another process
    /// may serve commands better.
    pub is_impaired: bool,
    /// The process has not read the state topic to its end, so it may describe old states or none.
    pub is_loading: bool,
    /// The mirrors for which this process is the coordinating one. It serves their commands without
    /// forwarding them.
    pub coordinates: Vec<String>,
    /// The addresses at which the other processes accept requests.
    pub peers: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_findings_that_block_or_delay_a_switch_make_a_mirror_not_ready() {
        use Severity::{ActionNeeded, Blocker, Note, Wait};

        let cases: [(&[_], _); 4] = [
            (&[], true),
            (&[ActionNeeded, Note], true),
            (&[ActionNeeded, Wait], false),
            (&[Blocker], false),
        ];
        for (severities, expected) in cases {
            let finding = |severity: &Severity| Finding::new(*severity, Code::NotCopied, "", "");
            let verdict = Verdict {
                findings: severities.iter().map(finding).collect(),
                ..Verdict::default()
            };
            assert_eq!(verdict.is_ready(), expected, "{severities:?}");
        }
    }

    #[test]
    fn a_report_made_without_the_state_topic_shows_not_checked_and_an_unknown_loss() {
        let mut verdict = Verdict {
            findings: vec![Finding::new(
                Severity::ActionNeeded,
                Code::NotCopied,
                "",
                "",
            )],
            ..Verdict::default()
        };
        verdict.set_loss(Loss::NONE);

        verdict.withdraw("__mirror_state");

        let codes: Vec<_> = verdict.findings.iter().map(|one| &one.code).collect();
        assert_eq!(codes, ["not-checked"]);
        assert!(!verdict.is_ready());
        assert_eq!(verdict.lag, None);
    }

    #[test]
    fn an_unknown_finding_code_from_a_newer_version_is_handled_by_its_severity() {
        let finding = |severity| Finding {
            code: "from-the-future".to_owned(),
            ..Finding::new(severity, Code::NotCopied, "", "")
        };

        assert!(finding(Severity::Blocker).is_warning_of_failover());
        assert!(!finding(Severity::ActionNeeded).is_warning_of_failover());
        assert!(!finding(Severity::Wait).is_awaited_by_switch());
    }

    #[test]
    fn the_loss_message_for_a_wrong_source_cluster_names_both_clusters() {
        let mut verdict = Verdict::default();
        verdict.source.name = "eu".to_owned();
        verdict.destination.name = "us".to_owned();

        verdict.set_loss(Loss::unknown(Unknown::OtherSource));

        assert_eq!(
            verdict.loss.unwrap().text,
            "an unknown number of records (eu is not the cluster that was mirrored to us)"
        );
    }

    #[test]
    fn a_switch_uses_the_mirror_whose_source_has_clients() {
        // Each case has the number of active topics on each cluster, whether the mirror runs at
        // this site, and its expected role.
        let cases = [
            (2, 0, false, "leads"),
            (1, 1, false, "leads"),
            (0, 2, true, "stands by"),
            (0, 0, true, "leads"),
            (0, 0, false, "neither"),
        ];
        for (at_source, at_destination, is_local, expected) in cases {
            let mut verdict = Verdict {
                is_local,
                ..Verdict::default()
            };
            verdict.source.active_topics = at_source;
            verdict.destination.active_topics = at_destination;

            assert_eq!(verdict.leads(), expected == "leads", "{verdict:?}");
            assert_eq!(verdict.stands_by(), expected == "stands by", "{verdict:?}");
        }
    }
}
