//! Waits until stopped topics are writable (`stop --wait`). Must not change anything.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_host as host;
use truemirror_readiness::Depth;
use truemirror_terminal::output::counted;
use truemirror_wire::mirror_rpc::DescribedMirror;

use super::change::write;
use super::findings::report;
use super::members::{find, gather};
use super::server::{OperateError, ServerArgs};
use super::show::state_of;

const PAUSE: Duration = Duration::from_millis(100);

/// Why one of the sorted `topics` is not writable yet.
fn unwritable(mirror: &DescribedMirror, topics: &[Arc<str>]) -> Option<String> {
    let mut meant = mirror.topics.iter();
    meant.find_map(|topic| {
        let name = &topic.topic_name;
        topics.binary_search(name).ok()?;
        let mut partitions = topic.partitions.iter();
        if let Some(open) = partitions.find(|one| state_of(one) != PartitionState::Stopped) {
            let reason = open
                .error_message
                .as_ref()
                .map(|reason| format!(": {reason}"));
            let index = open.partition_index;
            let state = &open.state_value;
            return Some(format!(
                "{name}-{index} is {state}{}",
                reason.unwrap_or_default()
            ));
        }
        let is_held = !topic.held_configs.is_empty() || topic.write_denied;
        is_held.then(|| format!("topic {name} does not have its own configs yet"))
    })
}

/// The same by the state topic as it is now.
async fn ask(
    server: &ServerArgs,
    mirror: &str,
    topics: &[Arc<str>],
) -> Result<Option<String>, OperateError> {
    let describe = async || {
        let all = gather(server, Some(mirror)).await?;
        Ok::<_, OperateError>(unwritable(find(&all, mirror)?, topics))
    };
    if let Some(reason) = describe().await? {
        return Ok(Some(reason));
    }

    // A process that has just started describes no topic at all. So only a description after its
    // loading counts.
    let request = Depth::Names.request(Some(mirror), server.timeout);
    if report(server, &request, server.timeout).await?.is_loading {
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
    mut topics: Vec<Arc<str>>,
) -> Result<bool, OperateError> {
    topics.sort();
    topics.dedup();
    let begun = Instant::now();
    loop {
        let reason = match ask(server, mirror, &topics).await {
            Ok(None) => {
                let line = format!(
                    "mirror {mirror}: {} writable\n",
                    counted(topics.len(), "topic")
                );
                return write(host::stdout(), &line).map(|()| true);
            }
            Ok(Some(reason)) => reason,
            Err(error) => error.first_line(),
        };
        if begun.elapsed() >= server.timeout {
            let text = format!(
                "mirror {mirror}: not writable after {}: {reason}\nThe stop goes on. Repeat the \
                 command to wait longer.\n",
                humantime::format_duration(server.timeout)
            );
            return write(host::stderr(), &text).map(|()| false);
        }
        sleep(PAUSE).await;
    }
}
