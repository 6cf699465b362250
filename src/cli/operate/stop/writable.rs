//! Waits until the topics of a failover or a switch are writable on the destination, says so, and
//! then waits until their remaining configs are restored. If that takes long, it tells the
//! operator which partitions are holding it up and why. It changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::failover::source_liveness::RECORDS;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_readiness::Depth;
use truemirror_terminal::output::counted;
use truemirror_wire::mirror_rpc::{
    DescribeStopsRequest, DescribeStopsResponse, DescribedMirror, DescribedMirrorPartition,
    DescribedMirrorTopic,
};

use crate::operate::connection::findings::request_report;
use crate::operate::connection::members::{find_mirror, gather};
use crate::operate::connection::server::{OperateError, Server, ServerArgs};
use crate::operate::output::causes::{by_cause, in_state};
use crate::operate::output::clusters::Clusters;
use crate::operate::output::console::{Output, eprint};
use crate::operate::output::show::state_of;

const PAUSE: Duration = Duration::from_millis(100);

/// After waiting this long, the command prints the causes of the delay.
const SHORT_WAIT: Duration = Duration::from_secs(5);

const SHOWN_CAUSES: usize = 5;

/// Why the topics are not writable yet.
struct Delay {
    causes: Vec<String>,
    /// Whether a partition may still be waiting for the source's last records.
    awaits_source: bool,
    /// Clients can write already, and only configs remain to be restored.
    is_writable: bool,
}

impl Delay {
    fn from_process(cause: String) -> Self {
        Self {
            causes: vec![cause],
            awaits_source: false,
            is_writable: false,
        }
    }

    fn from_topics(
        mirror: &DescribedMirror,
        names: &BTreeSet<Arc<str>>,
        restoring: &BTreeSet<Arc<str>>,
        source: &str,
    ) -> Option<Self> {
        let topics = mirror.topics.iter();
        let topics: Vec<_> = topics
            .filter(|topic| names.contains(&topic.topic_name))
            .collect();
        let mut states = topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(state_of);
        let awaits_source = states.any(|state| state == PartitionState::Stopping);

        let mut causes = Vec::new();
        for cause in by_cause(&topics, is_unstopped) {
            causes.push(match &cause.reason {
                Some(reason) => format!("{}: {reason}", cause.subject()),
                None if cause.state == PartitionState::Stopping.name() => format!(
                    "{}: waiting for the remaining records from {source}",
                    cause.subject()
                ),
                None => cause.subject(),
            });
        }

        // Configs and ACLs are restored only after the partitions have stopped.
        let held: Vec<_> = topics
            .iter()
            .filter(|topic| is_held(topic))
            .map(|topic| &topic.topic_name)
            .collect();
        let is_writable = causes.is_empty()
            && held.iter().all(|name| restoring.contains(*name))
            && shows_stop_of_all(mirror, names);
        if causes.is_empty() && !held.is_empty() {
            causes.push(in_state(
                &held,
                "waiting for the topic's configs and ACLs to be restored",
            ));
        }
        (!causes.is_empty()).then_some(Self {
            causes,
            awaits_source,
            is_writable,
        })
    }

    fn lines(&self) -> String {
        let shown = self.causes.iter().take(SHOWN_CAUSES);
        let mut text: String = shown.flat_map(|cause| ["  ", cause, "\n"]).collect();
        if let more @ 1.. = self.causes.len().saturating_sub(SHOWN_CAUSES) {
            text.push_str(&format!("  and {}\n", counted(more, "more cause")));
        }
        text
    }
}

/// True if an earlier command has stopped mirroring the topic, and it is not writable yet.
pub(crate) fn is_becoming_writable(topic: &DescribedMirrorTopic) -> bool {
    is_stop_accepted(topic) && (topic.partitions.iter().any(is_unstopped) || is_held(topic))
}

fn is_stop_accepted(topic: &DescribedMirrorTopic) -> bool {
    topic.desired_state == PartitionState::Stopped.number()
}

fn shows_stop_of_all(mirror: &DescribedMirror, names: &BTreeSet<Arc<str>>) -> bool {
    let stopped = mirror.topics.iter().filter(|topic| is_stop_accepted(topic));
    let stopped: BTreeSet<_> = stopped.map(|topic| &topic.topic_name).collect();
    names.iter().all(|name| stopped.contains(name))
}

fn is_unstopped(partition: &DescribedMirrorPartition) -> bool {
    state_of(partition) != PartitionState::Stopped
}

/// True while the topic still has the config overrides or the read-only ACL of a mirrored topic.
const fn is_held(topic: &DescribedMirrorTopic) -> bool {
    !topic.held_configs.is_empty() || topic.write_denied
}

pub(crate) struct WritableWait<'w> {
    /// Its timeout limits the whole wait.
    pub(crate) server: &'w ServerArgs,
    pub(crate) mirror: &'w str,
    pub(crate) clusters: &'w Clusters,
    pub(crate) topics: BTreeSet<Arc<str>>,
    /// The command line with which the operator can wait again.
    pub(crate) repeat_command: String,
    /// True for a failover that has no `--abandon-source` yet.
    pub(crate) may_abandon_source: bool,
    /// Printed as soon as clients can write.
    pub(crate) announcement: String,
    pub(crate) output: Output,
}

impl WritableWait<'_> {
    /// Waits, and returns true if the topics are writable and restored in time. Errors do not end the wait,
    /// because a process may restart meanwhile.
    pub(crate) async fn run(&self) -> Result<bool, OperateError> {
        let started_at = Instant::now();
        let mut has_explained = false;
        let mut is_writable = false;
        loop {
            // Describing thousands of partitions would take CPU time away from stopping them, so
            // that is done only if the cheaper request shows progress, or for an explanation.
            let progress = self.request_progress().await.unwrap_or_default();
            let has_ours = |names: &[Arc<str>]| names.iter().any(|name| self.topics.contains(name));
            let is_busy = has_ours(&progress.becoming_writable)
                || (is_writable && has_ours(&progress.awaiting_restore));
            let next_message = if has_explained {
                self.server.timeout
            } else {
                SHORT_WAIT.min(self.server.timeout)
            };
            if is_busy && started_at.elapsed() < next_message {
                sleep(PAUSE).await;
                continue;
            }

            let restoring = BTreeSet::from_iter(progress.awaiting_restore);
            let delay = match self.request_delay(&restoring).await {
                Ok(None) if is_writable => return Ok(true),
                Ok(None) => return self.output.say(&self.announcement).map(|()| true),
                Ok(Some(delay)) => delay,
                Err(error) => Delay::from_process(error.first_line()),
            };
            if delay.is_writable && !is_writable {
                self.output.say(&self.announcement)?;
                is_writable = true;
            }
            let delay = Delay {
                is_writable,
                ..delay
            };

            let waited = started_at.elapsed();
            if waited >= self.server.timeout {
                let time = format!("after {}", humantime::format_duration(self.server.timeout));
                let advice = format!(
                    "truemirror continues in the background. To wait again, run: {}",
                    self.repeat_command
                );
                self.explain(&delay, &time, advice)?;
                return Ok(false);
            }
            if waited >= SHORT_WAIT && !has_explained {
                let advice = "Still waiting. To see what you can do, run: truemirror status";
                self.explain(&delay, "yet", advice.to_owned())?;
                has_explained = true;
            }
            sleep(PAUSE).await;
        }
    }

    /// Says why the topics of an earlier command are not writable yet; `None` if no cause is known.
    pub(crate) async fn unfinished_text(&self) -> Option<String> {
        let progress = self.request_progress().await.unwrap_or_default();
        let restoring = BTreeSet::from_iter(progress.awaiting_restore);
        let delay = self.request_delay(&restoring).await.ok()??;
        if delay.is_writable {
            return None;
        }
        Some(format!(
            "{}an earlier command has not made {} writable yet, so do not start clients there:\n{}",
            self.clusters.prefix(),
            self.clusters.names().destination,
            delay.lines()
        ))
    }

    /// `restoring` are the writable topics whose configs are not restored yet.
    async fn request_delay(
        &self,
        restoring: &BTreeSet<Arc<str>>,
    ) -> Result<Option<Delay>, OperateError> {
        let Self { server, mirror, .. } = *self;
        let source = self.clusters.names().source;
        let first = gather(server, Some(mirror)).await?;
        let first = find_mirror(&first, mirror)?;
        if let Some(delay) = Delay::from_topics(first, &self.topics, restoring, source) {
            return Ok(Some(delay));
        }

        // A process that has just started describes no topics at all, which looks like success. So
        // only a description from after it has loaded its state counts.
        let request = Depth::Names.request(Some(mirror), server.timeout);
        let report = request_report(server, &request, server.timeout).await?;
        if report.is_loading {
            let cause = "the process is still reading the state topic";
            return Ok(Some(Delay::from_process(cause.to_owned())));
        }

        // A process that has not read the stop yet leaves out new topics and those that were no
        // longer mirrored, which looks like success too. But so does a topic that had nothing to
        // stop. Only a process that has caught up with the state topic can tell them apart.
        if !shows_stop_of_all(first, &self.topics) {
            self.request_progress().await?;
        }

        let second = gather(server, Some(mirror)).await?;
        let second = find_mirror(&second, mirror)?;
        Ok(Delay::from_topics(second, &self.topics, restoring, source))
    }

    /// The process reads the state topic to its end before it responds.
    async fn request_progress(&self) -> Result<DescribeStopsResponse, OperateError> {
        let request = DescribeStopsRequest {
            mirror_name: self.mirror.into(),
            only_progress: true,
        };
        let what = format!("mirror {}", self.mirror);

        let server = Server::connect(self.server).await?;
        server.call_checked(&what, &request).await
    }

    /// Prints the causes of the delay. `advice` is used unless `--abandon-source` can end the
    /// delay.
    fn explain(&self, delay: &Delay, time: &str, advice: String) -> Result<(), OperateError> {
        let BySide {
            source,
            destination,
        } = self.clusters.names();
        let advice = if delay.awaits_source && self.may_abandon_source {
            format!(
                "The failover is in progress, and waits up to {} s for each response from \
                 {source}.\n\
                 To stop waiting and leave the remaining records on {source}, run: {} \
                 --abandon-source",
                RECORDS.as_secs(),
                self.repeat_command
            )
        } else {
            advice
        };

        let state = if delay.is_writable {
            format!("is writable, but its topic configs are not restored {time}")
        } else {
            format!("is not writable {time}, so do not start clients there")
        };
        eprint(&format!(
            "{}{destination} {state}:\n{}{advice}\n",
            self.clusters.prefix(),
            delay.lines()
        ))
    }
}
