//! Previews the repairs that `start`, `resume` or `recover` would trigger. This file requests the
//! preview from a running truemirror process, which compares the logs, and formats it. It then
//! sends permits for exactly the records that the operator was shown.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::failover::loss::UNNAMED_CLUSTERS;
use truemirror_domain::side::BySide;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, DescribeClusterMirrorsResponse, MirrorRemovals,
    PermitRepairsResponse, RemovalQuery, TopicRemoval,
};
use truemirror_wire::mirror_rpc::{PermitRepairsRequest, TopicLogEnds};

use super::connection::members::address_of;
use super::connection::server::{OperateError, Server, ServerArgs};

/// The maximum number of topics in one request.
const TOPICS_PER_REQUEST: usize = 50;

/// The time limit for the comparison of one request. A listener times out a request after 30 s.
const LONGEST_COMPARISON: Duration = Duration::from_secs(25);

/// The pauses before a comparison that has failed is repeated. They cover a leader election or a
/// broken connection, after which the topic would otherwise get no permit.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(2)];

/// A comparison that has taken longer than this is not repeated, because an operator is waiting.
const LONGEST_REPEATED: Duration = Duration::from_secs(10);

const NO_LOG_END: &str = "a leader has not reported its log end offset";

/// A connection to a process that runs the mirror and can preview its repairs. It exists only if
/// the mirror's policy may remove records.
pub(super) struct Previewer {
    listener: ServerArgs,
    server: Server,
    query: RemovalQuery,
    rescue: bool,
}

async fn send_query(
    server: &Server,
    query: RemovalQuery,
) -> Result<DescribeClusterMirrorsResponse, OperateError> {
    let request = DescribeClusterMirrorsRequest {
        mirror_names: vec![Arc::clone(&query.mirror_name)],
        removal_queries: vec![query],
        ..DescribeClusterMirrorsRequest::default()
    };
    server.describe(&request).await
}

impl Previewer {
    /// Finds a process that can preview the repairs; `None` if the mirror never removes records.
    /// `starts` is true if the command restarts mirroring of paused or stopped topics.
    pub(super) async fn find(
        args: &ServerArgs,
        mirror: &str,
        starts: bool,
    ) -> Result<Option<Self>, OperateError> {
        let limit = args.timeout.mul_f64(0.75).min(LONGEST_COMPARISON);
        let query = RemovalQuery {
            mirror_name: mirror.into(),
            topic_names: Vec::new(),
            starts,
            timeout_ms: i32::try_from(limit.as_millis()).unwrap_or(i32::MAX),
        };

        let mut listener = args.clone();
        let mut server = Server::connect(args).await?;
        let mut first = send_query(&server, query.clone()).await?;
        let mut policy = first.removals.pop();

        // A process previews only the mirrors of its own configuration.
        let others = first.members.iter();
        let mut others = others.filter(|member| first.answering.as_ref() != Some(&member.sidecar));
        while policy.is_none()
            && let Some(member) = others.next()
        {
            let args = ServerArgs {
                server: address_of(member),
                ..args.clone()
            };
            if let Ok(other) = Server::connect(&args).await
                && let Ok(mut response) = send_query(&other, query.clone()).await
            {
                listener = args;
                server = other;
                policy = response.removals.pop();
            }
        }

        let policy = policy.filter(|policy| policy.may_remove);
        Ok(policy.map(|policy| Self {
            listener,
            server,
            query,
            rescue: policy.rescue,
        }))
    }

    /// Previews the removals, together with the log end offsets that their permits would cover.
    /// These are read first, so that a permit covers only records that were shown. A topic whose
    /// end offsets are unknown can get no permit, so its removal is reported as unknown too.
    pub(super) async fn for_approval(
        &self,
        topics: &[Arc<str>],
    ) -> Result<(PermitRepairsResponse, MirrorRemovals), OperateError> {
        let mut pauses = RETRY_PAUSES.into_iter();
        loop {
            let to_approve = self.log_ends(topics).await?;
            let mut removals = self.removals(topics).await;

            let with_ends =
                BTreeSet::from_iter(to_approve.log_ends.iter().map(|ends| &ends.topic_name));
            let mut is_complete = true;
            for topic in &mut removals.topics {
                if to_approve.needs_permit(&topic.topic_name)
                    && is_known(topic)
                    && !with_ends.contains(&topic.topic_name)
                {
                    *topic = unknown_removal(&topic.topic_name, NO_LOG_END.into());
                    is_complete = false;
                }
            }

            match pauses.next() {
                Some(pause) if !is_complete => sleep(pause).await,
                Some(_) | None => return Ok((to_approve, removals)),
            }
        }
    }

    /// The log end offsets that permits for these topics would cover. Empty if they need no
    /// permits.
    async fn log_ends(&self, topics: &[Arc<str>]) -> Result<PermitRepairsResponse, OperateError> {
        let request = PermitRepairsRequest {
            described_topics: topics.to_vec(),
            ..self.permit_request()
        };
        self.server.call_checked(&self.subject(), &request).await
    }

    /// Permits the repairs of the topics whose records the preview has `shown`.
    pub(super) async fn permit(
        &self,
        mut log_ends: Vec<TopicLogEnds>,
        shown: &MirrorRemovals,
    ) -> Result<(), OperateError> {
        let known = shown.topics.iter().filter(|topic| is_known(topic));
        let shown: BTreeSet<_> = known.map(|topic| &topic.topic_name).collect();
        log_ends.retain(|ends| shown.contains(&ends.topic_name));
        if log_ends.is_empty() {
            return Ok(());
        }

        let request = PermitRepairsRequest {
            permits: log_ends,
            ..self.permit_request()
        };
        // The listener may have closed the idle connection while the operator was reading.
        self.listener.call(&self.subject(), &request).await?;
        Ok(())
    }

    fn permit_request(&self) -> PermitRepairsRequest {
        PermitRepairsRequest {
            mirror_name: Arc::clone(&self.query.mirror_name),
            ..PermitRepairsRequest::default()
        }
    }

    fn subject(&self) -> String {
        format!("mirror {}", self.query.mirror_name)
    }

    /// The removals for these topics. If the comparison fails for every topic of a request, no more
    /// requests are sent.
    pub(super) async fn removals(&self, topics: &[Arc<str>]) -> MirrorRemovals {
        let mut removals = Vec::new();
        let mut failure: Option<Arc<str>> = None;
        for chunk in topics.chunks(TOPICS_PER_REQUEST) {
            let previews = match &failure {
                Some(reason) => Err(Arc::clone(reason)),
                None => self.preview_with_retries(chunk).await,
            };
            let previews = previews.unwrap_or_else(|reason| {
                let unknown = |name| unknown_removal(name, Arc::clone(&reason));
                chunk.iter().map(unknown).collect()
            });

            if previews.len() == chunk.len() && !previews.iter().any(is_known) {
                failure = previews.first().map(|topic| Arc::clone(&topic.reason));
            }
            removals.extend(previews);
        }

        MirrorRemovals {
            mirror_name: Arc::clone(&self.query.mirror_name),
            may_remove: true,
            rescue: self.rescue,
            topics: removals,
        }
    }

    async fn preview_with_retries(
        &self,
        topics: &[Arc<str>],
    ) -> Result<Vec<TopicRemoval>, Arc<str>> {
        let begun = Instant::now();
        let mut previews = self.preview(topics).await?;

        for pause in RETRY_PAUSES {
            if previews.iter().all(is_known) || begun.elapsed() > LONGEST_REPEATED {
                break;
            }
            sleep(pause).await;
            previews = self.preview(topics).await?;
        }
        Ok(previews)
    }

    async fn preview(&self, topics: &[Arc<str>]) -> Result<Vec<TopicRemoval>, Arc<str>> {
        let query = RemovalQuery {
            topic_names: topics.to_vec(),
            ..self.query.clone()
        };
        let response = send_query(&self.server, query).await;
        let mut response = response.map_err(|error| Arc::<str>::from(error.first_line()))?;
        let previews = response.removals.pop().map(|mirror| mirror.topics);
        previews.ok_or_else(|| "the process no longer has this mirror".into())
    }
}

fn unknown_removal(topic: &Arc<str>, reason: Arc<str>) -> TopicRemoval {
    TopicRemoval {
        topic_name: Arc::clone(topic),
        reason,
        ..TopicRemoval::default()
    }
}

/// False if the two logs could not be compared.
pub(super) fn is_known(topic: &TopicRemoval) -> bool {
    topic.records >= 0
}

/// The context that affects the wording of a preview.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wording<'w> {
    pub(super) names: BySide<&'w str>,
    pub(super) dry_run: bool,
    /// Tells which topics need a permit.
    pub(super) to_approve: &'w PermitRepairsResponse,
}

/// A paragraph for each topic; empty if nothing is removed.
pub(super) fn removal_text(removals: &MirrorRemovals, wording: Wording<'_>) -> String {
    let names = wording.names;
    let will = if wording.dry_run { "would" } else { "will" };
    let mut lines = Vec::new();
    for topic in &removals.topics {
        if is_known(topic) {
            lines.extend(known_removal_lines(topic, names, will, removals.rescue));
        } else {
            lines.extend(unknown_removal_lines(topic, wording, will));
        }
    }
    lines.iter().flat_map(|line| [line, "\n"]).collect()
}

fn unknown_removal_lines(topic: &TopicRemoval, wording: Wording<'_>, will: &str) -> [String; 3] {
    let name = &topic.topic_name;
    let (source, destination) = (wording.names.source, wording.names.destination);
    let cause = format!("  the comparison failed: {}", topic.reason);

    if wording.to_approve.needs_permit(name) {
        let effect = format!(
            "{name}: truemirror cannot show the records that exist only on {destination}, so this \
             command does not approve their removal"
        );
        let advice = "  if the topic becomes FAILED, run truemirror recover for it";
        return [effect, cause, advice.to_owned()];
    }

    let effect = format!(
        "{name}: truemirror {will} DELETE an unknown number of records on {destination} if the \
         topic has diverged from {source}"
    );
    let advice = "  to compare without a timeout, run: truemirror plan";
    [effect, cause, advice.to_owned()]
}

fn known_removal_lines(
    topic: &TopicRemoval,
    names: BySide<&str>,
    will: &str,
    rescue: bool,
) -> Vec<String> {
    let records = |count: i64| format!("{count} record{}", if count == 1 { "" } else { "s" });
    let name = &topic.topic_name;
    let cluster = names.destination;

    let at_most = if topic.is_exact { "" } else { "at most " };
    let amount = format!("{at_most}{}", records(topic.records));
    let effect = if topic.cuts.is_empty() {
        format!("DELETE the topic on {cluster} ({amount}) and mirror it again")
    } else {
        format!("TRUNCATE the topic on {cluster}, removing {amount}")
    };
    let mut lines = vec![
        format!("{name}: truemirror {will} {effect}"),
        format!("  {}", topic.reason),
    ];
    // `reason` speaks of "the source" and "the destination". The names of these clusters get a
    // line of their own.
    if names != UNNAMED_CLUSTERS {
        lines.push(format!(
            "  (the source is {} and the destination is {cluster})",
            names.source
        ));
    }

    for cut in &topic.cuts {
        let from = cut.from_offset;
        let last = cut.end_offset.saturating_sub(1);
        lines.push(format!(
            "  partition {}: {} from offset {from} to {last}",
            cut.partition_index,
            records(cut.records)
        ));
    }

    let only_here = records(topic.only_at_destination);
    lines.push(if topic.only_at_destination == 0 {
        format!("  no records exist only on {cluster}")
    } else if rescue {
        format!("  only on {cluster}: {only_here}, which will be saved to a rescue topic first")
    } else {
        format!("  only on {cluster}: {only_here}, LOST (rescue = false)")
    });

    for obstacle in &topic.obstacles {
        lines.push(format!(
            "  nothing is removed until this is resolved: {obstacle}"
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use truemirror_wire::mirror_rpc::PartitionCut;

    use super::*;

    #[test]
    fn the_text_shows_truncations_deletions_and_failed_comparisons() {
        let topic = |name: &str, records, is_exact| TopicRemoval {
            topic_name: name.into(),
            reason: "the reason".into(),
            records,
            is_exact,
            only_at_destination: 1,
            ..TopicRemoval::default()
        };
        let cut = TopicRemoval {
            cuts: vec![PartitionCut {
                partition_index: 2,
                from_offset: 10,
                end_offset: 13,
                records: 3,
            }],
            obstacles: vec!["a right".into()],
            ..topic("a", 3, true)
        };
        let removals = MirrorRemovals {
            topics: vec![cut, topic("b", 900, false), topic("c", -1, false)],
            ..MirrorRemovals::default()
        };
        let wanted = "a: truemirror would TRUNCATE the topic on us, removing 3 records
  the reason
  (the source is eu and the destination is us)
  partition 2: 3 records from offset 10 to 12
  only on us: 1 record, LOST (rescue = false)
  nothing is removed until this is resolved: a right
b: truemirror would DELETE the topic on us (at most 900 records) and mirror it again
  the reason
  (the source is eu and the destination is us)
  only on us: 1 record, LOST (rescue = false)
c: truemirror would DELETE an unknown number of records on us if the topic has diverged from eu
  the comparison failed: the reason
  to compare without a timeout, run: truemirror plan
";
        let names = BySide {
            source: "eu",
            destination: "us",
        };
        let wording = Wording {
            names,
            dry_run: true,
            to_approve: &PermitRepairsResponse::default(),
        };
        assert_eq!(removal_text(&removals, wording), wanted);
    }
}
