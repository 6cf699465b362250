//! Puts the verdict on one mirror together, with the findings about its clusters, its pair and its
//! lag.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::copies::KEEP_PREFIX;
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::failback::snapshot::{Direction as Side, Link};
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::group_records::Ends;
use truemirror_domain::topics::desired::another_source;
use truemirror_kafka::offsets::OffsetKind;

use crate::Severity::{Note as Unchecked, Obstacle, Task, Wait};
use crate::clusters::Seen;
use crate::direction::{Direction, in_words, sum};
use crate::{ClusterState, Depth, Finding, Verdict};

impl Direction<'_> {
    #[truemirror_host::boxed]
    pub(crate) async fn verdict(&self, depth: Depth) -> Verdict {
        let state = |seen: &Seen<'_>, active_topics| ClusterState {
            name: seen.name.to_owned(),
            answers: seen.answer.as_ref().map(Result::is_ok),
            active_topics,
        };
        let mut verdict = Verdict {
            mirror: self.mirror.to_string(),
            pair: self.pairing.map(|pairing| pairing.names.pair.to_string()),
            is_local: self.is_local,
            source: state(self.source, self.active.len() + self.conflicts.len()),
            destination: state(self.destination, self.moved + self.conflicts.len()),
            processes: self.processes(),
            ..Verdict::default()
        };
        if depth < Depth::Findings {
            return verdict;
        }
        let mut findings = self.of_clusters(&verdict);
        findings.extend(self.of_processes());
        findings.extend(self.of_conflict().await);
        if let Some(finding) = self.other_prefix() {
            findings.push(finding);
        } else if self.destination.listing.is_some() && self.other_source().is_none() {
            // The records of a silent destination would be old.
            let (of_topics, used) = self.of_topics().await;
            findings.extend(of_topics);
            findings.extend(self.of_lag(&used, depth, &mut verdict).await);
            findings.extend(self.of_rights(&used).await);
            findings.extend(self.of_tasks().await);
            findings.extend(self.of_late_start(&used).await);
            verdict.topics = used.iter().map(ToString::to_string).collect();
        }
        findings.sort_by_key(|finding| finding.severity);
        Verdict {
            findings,
            ..verdict
        }
    }

    fn other_prefix(&self) -> Option<Finding> {
        let text = self.states.other_prefix(
            self.mirror,
            self.source.cluster.view().prefix(),
            self.source.listing.as_ref()?,
        )?;
        Some(Finding::new(
            Obstacle,
            Code::PrefixChanged,
            text,
            KEEP_PREFIX,
        ))
    }

    fn other_source(&self) -> Option<String> {
        let found = self
            .source
            .listing
            .as_ref()?
            .cluster_id
            .as_deref()
            .filter(|_| self.is_local)?;
        let begun_with = self
            .states
            .mirror(self.mirror)
            .map(|record| record.source_cluster_id)
            .filter(|id| !id.is_empty());
        another_source(
            found,
            self.inspector.mirror.source.cluster_id.as_deref(),
            begun_with.as_deref(),
        )
    }

    fn of_clusters(&self, verdict: &Verdict) -> Vec<Finding> {
        const ACCEPT: &str = "if the cluster was built anew, fail its topics over first, and then \
                              set its cluster_id";
        let mut findings = Vec::from_iter(self.other_source().map(|text| {
            let id = self.source.cluster.cluster_id().unwrap_or_default();
            Finding::new(
                Obstacle,
                Code::OtherSourceCluster,
                text,
                format!("{ACCEPT} = \"{id}\""),
            )
        }));
        let source = self.source.name;
        let destination = self.destination.name;
        for (seen, remedy) in [
            (
                self.source,
                format!(
                    "bring {source} back, or move the clients without its last records: \
                     truemirror failover {}",
                    verdict.flags_for_all()
                ),
            ),
            (
                self.destination,
                format!(
                    "bring {destination} back; until then the clients of {source} have no standby"
                ),
            ),
        ] {
            if let Some(Err(error)) = seen.answer.as_ref().filter(|_| {
                if seen.cluster.is_replaced() {
                    self.is_local
                } else {
                    self.leads()
                }
            }) {
                findings.push(match seen.cluster.is_replaced() {
                    true => Finding::new(
                        Obstacle,
                        Code::OtherSourceCluster,
                        format!("another cluster answers in place of {}: {error}", seen.name),
                        ACCEPT,
                    ),
                    false => Finding::new(
                        Obstacle,
                        Code::ClusterSilent,
                        format!("{} does not answer: {error}", seen.name),
                        remedy,
                    ),
                });
            }
        }
        if let Some(pairing) = self
            .pairing
            .filter(|_| self.is_local && self.source.listing.is_some())
        {
            let link = pairing.link();
            let policy = self.inspector.mirror.policy.on_divergence;
            // Without the other state topic, the clients can have moved to the source unnoticed.
            let severity = if link == Link::Unreadable && !self.leads() {
                Obstacle
            } else {
                Task
            };
            findings.extend(
                pairing
                    .names
                    .fault(link)
                    .map(|(text, remedy)| Finding::new(severity, Code::PairBroken, text, remedy)),
            );
            let settings = self.plan.map(Plan::cluster_settings);
            if settings == Some(Side::Open) && !self.active.is_empty() && self.moved > 0 {
                findings.push(Finding::new(
                    Unchecked,
                    Code::PairBroken,
                    "both clusters have had clients since the first start, so neither mirror \
                     copies quotas and configs of groups",
                    "change them at both clusters, until a switch of all topics names the active \
                     cluster",
                ));
            }
            if link == Link::Mutual && policy == OnDivergence::Fail {
                let text = format!(
                    "mirror {} does not repair {destination} after an unplanned failover",
                    self.mirror
                );
                findings.push(Finding::new(
                    Unchecked,
                    Code::PairBroken,
                    text,
                    "set on_divergence = \"recreate\" or \"truncate\" in its [mirror.policy]",
                ));
            }
        }
        if let Some(words) = self
            .states
            .switch(self.mirror)
            .and_then(|switch| switch.words())
        {
            findings.push(Finding::new(
                Wait,
                Code::SwitchRuns,
                words,
                "wait for its end, and start no client at the destination before",
            ));
        }
        findings
    }

    /// Sets the lag, and finds the copies that have foreign records, or lack records from before
    /// their start.
    async fn of_lag(
        &self,
        used: &BTreeSet<Arc<str>>,
        depth: Depth,
        verdict: &mut Verdict,
    ) -> Vec<Finding> {
        let mut first_ends = self.states.first_ends(self.mirror);
        let topics: Vec<_> = used
            .iter()
            .filter(|name| depth == Depth::Lag || first_ends.contains_key(*name))
            .cloned()
            .collect();
        let copies = self
            .destination
            .ends(&topics, OffsetKind::HighWatermark, self.patience)
            .await;
        let originals = self
            .source
            .ends(&topics, OffsetKind::HighWatermark, self.patience)
            .await;
        let behind = |name: &Arc<str>, ends: &Ends| {
            let copy = copies.get(name).filter(|_| self.active.contains(name));
            let each = ends.iter().map(|(index, end)| {
                end.saturating_sub(copy.and_then(|copy| copy.get(index)).copied().unwrap_or(0))
                    .max(0)
            });
            each.fold(0, i64::saturating_add)
        };
        if depth == Depth::Lag && self.source.listing.is_some() {
            verdict.lag = topics.iter().try_fold(0_i64, |lag, name| {
                Some(lag.saturating_add(behind(name, originals.get(name)?)))
            });
            verdict.copied = Some(copies.values().map(sum).fold(0, i64::saturating_add));
        }
        // A source that has lost its tail ends below its first ends.
        first_ends.retain(|name, ends| {
            copies.contains_key(name)
                && behind(name, ends) > 0
                && originals.get(name).is_none_or(|now| behind(name, now) > 0)
        });
        let missing = first_ends
            .iter()
            .map(|(name, ends)| behind(name, ends))
            .fold(0, i64::saturating_add);
        let topics: Vec<_> = first_ends.into_keys().collect();
        let text = format!(
            "the first copy of {} still lacks {missing} offsets, and a stop now can lose their \
             records",
            in_words(&topics)
        );
        let mut findings = self.of_foreign_writes(&originals, &copies).await;
        findings.extend((missing > 0).then(|| {
            Finding::new(
                Wait,
                Code::FirstCopy,
                text,
                "wait for the copy; truemirror describe shows its progress",
            )
            .about(topics)
        }));
        findings
    }
}
