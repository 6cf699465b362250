//! Waits until stopped topics are writable (`stop --wait`). Must not change anything.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_readiness::Depth;
use truemirror_terminal::output::counted;
use truemirror_wire::mirror_rpc::{DescribedMirror, DescribedMirrorTopic};

use super::console::{Output, eprint};
use super::findings::request_report;
use super::members::{find_mirror, gather};
use super::server::{OperateError, ServerArgs};
use super::show::state_of;

const PAUSE: Duration = Duration::from_millis(100);

/// Why one of the sorted `topics` is not writable yet.
fn first_obstacle(mirror: &DescribedMirror, topics: &[Arc<str>]) -> Option<String> {
    mirror
        .topics
        .iter()
        .filter(|topic| topics.binary_search(&topic.topic_name).is_ok())
        .find_map(obstacle)
}

fn obstacle(topic: &DescribedMirrorTopic) -> Option<String> {
    let name = &topic.topic_name;
    for partition in &topic.partitions {
        if state_of(partition) != PartitionState::Stopped {
            let index = partition.partition_index;
            let state = &partition.state_value;
            return Some(match &partition.error_message {
                Some(reason) => format!("{name}-{index} is {state}: {reason}"),
                None => format!("{name}-{index} is {state}"),
            });
        }
    }

    let is_held = !topic.held_configs.is_empty() || topic.write_denied;
    is_held.then(|| format!("topic {name} does not have its own configs yet"))
}

/// Asks the processes why one of the sorted `topics` is not writable yet.
async fn request_obstacle(
    server: &ServerArgs,
    mirror: &str,
    topics: &[Arc<str>],
) -> Result<Option<String>, OperateError> {
    let describe = async || {
        let gathered = gather(server, Some(mirror)).await?;
        Ok::<_, OperateError>(first_obstacle(find_mirror(&gathered, mirror)?, topics))
    };
    if let Some(reason) = describe().await? {
        return Ok(Some(reason));
    }

    // A process that has just started describes no topic at all. So only a description after its
    // loading counts.
    let request = Depth::Names.request(Some(mirror), server.timeout);
    let report = request_report(server, &request, server.timeout).await?;
    if report.is_loading {
        return Ok(Some(
            "the process is still reading the state topic".to_owned(),
        ));
    }
    describe().await
}

/// True if the topics become writable within `--timeout`. A process may restart meanwhile.
pub(super) async fn until_writable(
    server: &ServerArgs,
    mirror: &str,
    topics: &[Arc<str>],
    output: Output,
) -> Result<bool, OperateError> {
    let mut topics = topics.to_vec();
    topics.sort();
    topics.dedup();

    let started_at = Instant::now();
    loop {
        let reason = match request_obstacle(server, mirror, &topics).await {
            Ok(None) => {
                let writable = counted(topics.len(), "topic");
                output.say(&format!("mirror {mirror}: {writable} writable\n"))?;
                return Ok(true);
            }
            Ok(Some(reason)) => reason,
            Err(error) => error.first_line(),
        };

        if started_at.elapsed() >= server.timeout {
            let text = format!(
                "mirror {mirror}: not writable after {}: {reason}\nThe stop goes on. Repeat the \
                 command to wait longer.\n",
                humantime::format_duration(server.timeout)
            );
            eprint(&text)?;
            return Ok(false);
        }
        sleep(PAUSE).await;
    }
}
