//! Runs the user's command until it has succeeded for the latest choice of `truemirror follow`, and
//! publishes the generation that it has applied. It runs beside the polling loop, so a slow command
//! does not make the sites believe that the follower is gone.

use std::ffi::OsString;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};
use truemirror_domain::error_chain::chain;

use super::user_command::Announcement;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// `applied` is the last generation for which the command has succeeded in the state `active`. It is
/// `None` before that, and while the command is failing.
pub(super) async fn keep_announcing(
    command: &[OsString],
    mut latest: watch::Receiver<Option<Announcement>>,
    applied: watch::Sender<Option<i64>>,
) {
    let mut announced = None;
    let mut last_active_generation = None;

    loop {
        let due = latest.borrow_and_update().clone();
        let Some(due) = due.filter(|due| announced.as_ref() != Some(due)) else {
            if latest.changed().await.is_err() {
                return;
            }
            continue;
        };

        if announce(&due, command).await {
            if !due.is_moving {
                last_active_generation = Some(due.choice.generation);
            }
            applied.send_replace(last_active_generation);
            announced = Some(due);
        } else {
            // A failed command may have done part of its work. So it runs again, even if the choice
            // returns to the previous cluster.
            announced = None;
            applied.send_if_modified(|generation| generation.take().is_some());
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Runs the user's command once, and returns true if it has succeeded.
async fn announce(announcement: &Announcement, command: &[OsString]) -> bool {
    let state = announcement.state();
    let cluster = &announcement.choice.cluster;
    let generation = announcement.choice.generation;

    let outcome = announcement.run(command).await;
    match &outcome {
        Ok(()) => info!(state, cluster, generation, "the command has succeeded"),
        Err(error) => {
            warn!(state, cluster, error = %chain(error), "the command has failed, retrying");
        }
    }
    outcome.is_ok()
}
