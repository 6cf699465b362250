//! The findings that only `finish` has. Must not record anything.

use std::sync::Arc;

use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::topics::read_only;

use super::FinishScope;
use crate::verdict::{Finding, Severity};
use crate::view::MirrorView;
use crate::words::{for_command, in_words};

/// The released versions that do not know a finish, and would take its stop for a failover.
const OLDER_VERSIONS: [&str; 4] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0"];

const REPEAT: &str =
    "wait a minute, resolve any issues reported by truemirror status, and try again";

/// A blocker about these topics, unless there are none.
fn blocker(code: Code, topics: &[Arc<str>], fact: &str, remedy: &str) -> Option<Finding> {
    let text = format!("{}: {fact}", in_words(topics));
    (!topics.is_empty()).then(|| Finding::new(Severity::Obstacle, code, text, remedy).about(topics))
}

impl MirrorView<'_> {
    pub(super) fn unknown_topics(
        &self,
        scope: &FinishScope,
        finished: &Finished,
    ) -> Option<Finding> {
        let unknown = scope
            .names
            .iter()
            .filter(|name| !finished.topics.contains_key(*name));
        blocker(
            Code::TopicAbsent,
            &Vec::from_iter(unknown.cloned()),
            "the topic is not in this mirror, or does not have exactly one active cluster",
            "list the topics: truemirror describe --groups",
        )
    }

    /// The source of a mirror whose topics have all moved may be shut down already.
    pub(super) fn unchecked_source(&self) -> Option<Finding> {
        let source = self.source.name();
        let text = format!(
            "{source} is unreachable, so truemirror cannot tell whether it has received late writes"
        );
        let remedy = format!("if {source} still exists, make it reachable before you finish");
        (self.source.listing.is_unknown() && self.pairing.is_none() && !self.leads())
            .then(|| Finding::new(Severity::Note, Code::NotChecked, text, remedy))
    }

    #[truemirror_host::boxed]
    pub(super) async fn finish_blockers(&self, finished: &Finished) -> Vec<Finding> {
        let mut due = finished.clone();
        due.topics
            .retain(|topic, _| !self.states.is_finished(self.mirror, topic));

        let mut findings = Vec::new();
        for side in Side::BOTH {
            findings.extend(self.older_version(side));
            findings.extend(self.unwritable_topics(side, &due));
            findings.extend(self.waiting_rescue_topics(side, &due).await);
        }
        if self.pairing.is_none() {
            findings.extend(self.topics_of_reverse_mirror(&due));
            findings.extend(self.unchecked_records(&due).await);
        }
        findings
    }

    fn older_version(&self, side: Side) -> Option<Finding> {
        let site = self.cluster(side);
        let has_processes = side == Side::Destination || self.link() == Some(Link::Mutual);
        if !has_processes || site.listing.is_unknown() {
            return None;
        }

        let Some(members) = site.members.value() else {
            let text = format!("the truemirror version at {} is unknown", site.name());
            return Some(Finding::new(
                Severity::Obstacle,
                Code::NotChecked,
                text,
                REPEAT,
            ));
        };
        let mut identities = members.iter().map(|member| &member.identity);
        let older = identities.find(|identity| OLDER_VERSIONS.contains(&&*identity.version))?;

        let text = format!(
            "process {} at {} runs the older version {}",
            older.sidecar_id,
            site.name(),
            older.version
        );
        Some(Finding::new(
            Severity::Obstacle,
            Code::OlderVersion,
            text,
            "upgrade all processes first",
        ))
    }

    /// The topics that are to stay on this cluster, and that applications cannot write to there.
    fn unwritable_topics(&self, side: Side, due: &Finished) -> Vec<Finding> {
        let active = self.cluster(side);
        let acls = active
            .access
            .value()
            .and_then(|access| access.acls.as_ref());
        let is_copy = |topic: &Arc<str>| {
            match side {
                Side::Source => self.pair_record(topic),
                Side::Destination => self.states.topic(self.mirror, topic),
            }
            .is_some_and(|record| record.is_unfinished())
        };

        let (unready, mut fenced): (Vec<_>, Vec<_>) = due
            .active_on(side)
            .cloned()
            .partition(|topic| active.lacks_topic(topic) || is_copy(topic));
        fenced.retain(|topic| acls.is_some_and(|acls| acls.contains(&read_only::rule(topic))));

        let name = active.name();
        let unfence = active
            .cluster
            .tools()
            .allow_writes_to_each(for_command(&fenced));
        let findings = [
            blocker(
                Code::NotWritable,
                &unready,
                &format!("{name} is active, but the topic is not writable there"),
                REPEAT,
            ),
            blocker(
                Code::NotWritable,
                &fenced,
                &format!("{name} is active, but denies Write to all users"),
                &format!("remove this ACL: {unfence}"),
            ),
        ];
        findings.into_iter().flatten().collect()
    }

    async fn waiting_rescue_topics(&self, side: Side, due: &Finished) -> Option<Finding> {
        let waiting = self
            .rescue_topics_on(side, |topic| due.topics.contains_key(topic))
            .await
            .waiting();
        blocker(
            Code::RescueTopic,
            &waiting,
            &format!(
                "rescued records on {} have not been replayed yet",
                self.cluster(side).name()
            ),
            "replay or dismiss them with the commands from: truemirror status",
        )
    }

    fn topics_of_reverse_mirror(&self, due: &Finished) -> Option<Finding> {
        let source_states = self.inspector.upstream.model()?;
        let cluster_id = self.destination.cluster.cluster_id()?;
        let copied = due
            .topics
            .keys()
            .filter(|topic| !source_states.mirrors_from(&cluster_id, topic).is_empty());

        blocker(
            Code::MirroredElsewhere,
            &Vec::from_iter(copied.cloned()),
            &format!(
                "a reverse mirror is still mirroring to {}",
                self.source.name()
            ),
            "finish that mirror first, with its own configuration file",
        )
    }

    /// The watch for forgotten producers looks only once in each refresh interval, and ends with the
    /// finish. It can also have found records since the verdict was made.
    async fn unchecked_records(&self, due: &Finished) -> Option<Finding> {
        let mut moved: Vec<_> = due.active_on(Side::Destination).cloned().collect();
        let ends = self.source.high_watermarks(&moved).await;

        moved.retain(|topic| {
            let watch = self
                .states
                .topic(self.mirror, topic)
                .and_then(|record| record.source_watch);
            let watch = watch.filter(|watch| !watch.is_over);
            watch.zip(ends.get(topic)).is_some_and(|(watch, ends)| {
                let mut watched = watch.partitions.iter().zip(ends.values());
                watch.late_writes().is_some()
                    || watched.any(|(partition, end)| partition.end < *end)
            })
        });
        let fact = format!(
            "{} has received writes since the switch or failover",
            self.source.name()
        );
        blocker(Code::WritesAfterStop, &moved, &fact, REPEAT)
    }
}
