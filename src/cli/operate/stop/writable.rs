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

use truemirror_terminal::output::counted;
use truemirror_wire::mirror_rpc::{
    DescribeStopsRequest, DescribedMirrorPartition, DescribedMirrorTopic,
};

use crate::operate::connection::members::{find_mirror, gather};
use crate::operate::connection::server::{OperateError, ServerArgs};
use crate::operate::output::causes::{by_cause, in_state};
use crate::operate::output::clusters::Clusters;
use crate::operate::output::console::{Output, eprint};
use crate::operate::output::show::state_of;

const PAUSE: Duration = Duration::from_millis(100);

/// After waiting this long, the command prints the causes of the delay.
const SHORT_WAIT: Duration = Duration::from_secs(5);

const SHOWN_CAUSES: usize = 5;

/// The timeout for one request, after which a process that hangs or restarts is asked again.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How far the stops of the topics have come, as the process reports it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Stopping,
    /// Clients can write already, and only configs remain to be restored.
    Writable,
    Restored,
}

/// Why the stops are not complete.
struct Delay {
    causes: Vec<String>,
    /// Whether a partition may still be waiting for the source's last records.
    awaits_source: bool,
}

impl Delay {
    fn of_error(error: &OperateError) -> Self {
        Self {
            causes: vec![error.first_line()],
            awaits_source: false,
        }
    }

    fn of_topics(topics: &[&DescribedMirrorTopic], source: &str) -> Self {
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let awaits_source =
            partitions.any(|partition| state_of(partition) == PartitionState::Stopping);

        let mut causes = Vec::new();
        for cause in by_cause(topics, is_unstopped) {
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
        let held = topics.iter().filter(|topic| is_held(topic));
        let held: Vec<_> = held.map(|topic| &topic.topic_name).collect();
        if causes.is_empty() && !held.is_empty() {
            causes.push(in_state(
                &held,
                "waiting for the topic's configs and ACLs to be restored",
            ));
        }
        Self {
            causes,
            awaits_source,
        }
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
    topic.desired_state == PartitionState::Stopped.number()
        && (topic.partitions.iter().any(is_unstopped) || is_held(topic))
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
            let progress = self.request_progress().await;
            if !is_writable && matches!(progress, Ok(Progress::Writable | Progress::Restored)) {
                self.output.say(&self.announcement)?;
                is_writable = true;
            }
            if matches!(progress, Ok(Progress::Restored)) {
                return Ok(true);
            }

            let waited = started_at.elapsed();
            if waited >= self.server.timeout {
                let time = format!("after {}", humantime::format_duration(self.server.timeout));
                let advice = format!(
                    "truemirror continues in the background. To wait again, run: {}",
                    self.repeat_command
                );
                self.explain(
                    &self.request_delay(progress).await,
                    is_writable,
                    &time,
                    advice,
                )?;
                return Ok(false);
            }
            if waited >= SHORT_WAIT && !has_explained {
                let advice = "Still waiting. To see what you can do, run: truemirror status";
                self.explain(
                    &self.request_delay(progress).await,
                    is_writable,
                    "yet",
                    advice.to_owned(),
                )?;
                has_explained = true;
            }
            sleep(PAUSE).await;
        }
    }

    /// Says why the topics of an earlier command are not writable yet; `None` if they are.
    pub(crate) async fn unfinished_text(&self) -> Option<String> {
        let progress = self.request_progress().await;
        if matches!(progress, Ok(Progress::Writable | Progress::Restored)) {
            return None;
        }
        Some(format!(
            "{}an earlier command has not made {} writable yet, so do not start clients there:\n{}",
            self.clusters.prefix(),
            self.clusters.names().destination,
            self.request_delay(progress).await.lines()
        ))
    }

    fn listener(&self) -> ServerArgs {
        let timeout = self.server.timeout.min(CALL_TIMEOUT);
        self.server.with_timeout(timeout)
    }

    /// The process reads the state topic to its end before it responds.
    async fn request_progress(&self) -> Result<Progress, OperateError> {
        let request = DescribeStopsRequest {
            mirror_name: self.mirror.into(),
            only_progress: true,
        };
        let what = format!("mirror {}", self.mirror);
        let response = self.listener().call(&what, &request).await?;

        let has_ours = |names: &[Arc<str>]| names.iter().any(|name| self.topics.contains(name));
        Ok(if has_ours(&response.becoming_writable) {
            Progress::Stopping
        } else if has_ours(&response.awaiting_restore) {
            Progress::Writable
        } else {
            Progress::Restored
        })
    }

    /// Describing thousands of partitions takes CPU time away from stopping them, so it is done only
    /// for a message.
    async fn request_delay(&self, progress: Result<Progress, OperateError>) -> Delay {
        let describing = async {
            progress?;
            let gathered = gather(&self.listener(), Some(self.mirror)).await?;
            let mut topics = Vec::from_iter(&find_mirror(&gathered.mirrors, self.mirror)?.topics);
            topics.retain(|topic| self.topics.contains(&topic.topic_name));
            Ok(Delay::of_topics(&topics, self.clusters.names().source))
        };
        describing
            .await
            .unwrap_or_else(|error| Delay::of_error(&error))
    }

    /// Prints the causes of the delay. `advice` is used unless `--abandon-source` can end the
    /// delay.
    fn explain(
        &self,
        delay: &Delay,
        is_writable: bool,
        time: &str,
        advice: String,
    ) -> Result<(), OperateError> {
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

        let state = if is_writable {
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
