//! Rereads the listener's users file periodically, and logs which users were added, changed or
//! removed. It logs only names, never credentials.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;
use truemirror_security::{Users, Watched};

use super::call_outcome::listed;

/// How often the users file is read, and so how soon a removed user loses access.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(super) async fn watch_users(file: Arc<Watched<Users>>, site: Option<Arc<str>>) {
    let mut known = file.last().unwrap_or_default();
    loop {
        sleep(RELOAD_INTERVAL).await;

        // `Watched` logs read errors itself.
        if let Ok(current) = file.current().await
            && current != known
        {
            log_changes(&known, &current, site.as_deref());
            known = current;
        }
    }
}

/// Writes the audit log line for `truemirror user`. That command only prints an entry for the users
/// file, so it is logged here, when the entry takes effect. The line names no caller, because the
/// process cannot know who edited the file.
fn log_changes(old: &Users, new: &Users, site: Option<&str>) {
    let added = new.names().filter(|name| old.get(name).is_none());
    let (changed, removed): (Vec<_>, Vec<_>) = old
        .names()
        .filter(|name| old.get(name) != new.get(name))
        .partition(|name| new.get(name).is_some());

    info!(
        command = "user",
        site,
        result = "done",
        added = listed(added),
        changed = listed(changed.into_iter()),
        removed = listed(removed.into_iter()),
        "the users file has changed"
    );
}
