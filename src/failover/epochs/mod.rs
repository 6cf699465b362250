//! `stop --raise-epochs`: records the leader epochs of the source, and raises those of stopped topics above them. Must not choose an
//! election: `domain::failover::epochs` does. Must not decide when a topic has its last records: `sync::topics` records that.

mod elections;
mod forecast;
mod raise;
mod source;
mod survey;

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::debug;
use truemirror_domain::state_topic::values::Raise;
use truemirror_sync::jobs::context::MirrorContext;

pub use self::forecast::forecast;
pub(crate) use self::survey::missing_right;

/// The pause after a change of the state topic: topics that stop together then share their requests.
const GATHERING: Duration = Duration::from_millis(50);

/// The pause before a retry, if the state topic was unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The pause between two attempts to set a replica order back.
const SET_BACK_PAUSE: Duration = Duration::from_secs(30);

/// Runs until the mirror stops. Works while this process coordinates the mirror.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext) {
    tokio::select! {
        biased;
        () = context.stop.cancelled() => {}
        () = Box::pin(raise_when_due(&context)) => {}
        () = source::record(&context) => {}
    }
}

/// True if the epochs of a topic are due. With `with_origins` also if a topic waits for its replica order.
fn has_work(context: &MirrorContext, with_origins: bool) -> bool {
    if !context.states.coordinates(&context.mirror) {
        return false;
    }
    let records = context.states.model().topics(&context.mirror);
    records.values().any(|record| {
        let epochs = &record.leader_epochs;
        epochs.raise == Raise::Due || (with_origins && !epochs.origins.is_empty())
    })
}

async fn raise_when_due(context: &MirrorContext) {
    let mut changes = context.states.model().watch();
    let mut loaded = context.states.watch_loaded();
    loop {
        let works = has_work(context, true);
        if works && let Err(error) = raise::raise(context).await {
            debug!(mirror = %context.mirror, %error, "leader epochs wait for the state topic");
            sleep(RETRY_PAUSE).await;
            continue;
        }
        let more_work = async {
            loop {
                tokio::select! {
                    biased;
                    Ok(()) = changes.changed() => {}
                    Ok(()) = loaded.changed() => {}
                    else => std::future::pending::<()>().await,
                }
                sleep(GATHERING).await;
                if has_work(context, !works) {
                    break;
                }
            }
        };
        if works {
            // The end of the pause retries the partitions that are not set back.
            timeout(SET_BACK_PAUSE, more_work).await.ok();
        } else {
            more_work.await;
        }
    }
}
