//! Finds out for `truemirror status` how far the consumer offsets on the standby are behind. Only
//! the process that syncs the offsets measures their age, so this file asks the mirror's processes.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use truemirror_readiness::{Depth, Verdict};

use crate::operate::connection::findings::request_report;
use crate::operate::connection::server::ServerArgs;
use crate::operate::routing::route::member_listeners;

/// Short, because the processes at the other site may be unreachable and `status` must not wait for
/// them.
const AGE_TIMEOUT: Duration = Duration::from_millis(700);

/// Adds the age to `verdict`. If the process at `listener` did not provide it, asks the mirror's
/// other processes.
pub(crate) async fn add(verdict: &mut Verdict, listener: &ServerArgs) {
    if verdict.commit_age_seconds.is_some() {
        return;
    }

    let mut responses: FuturesUnordered<_> = member_listeners(verdict, listener)
        .into_iter()
        .filter(|other| other.server != listener.server)
        .map(|other| request_verdict(other, verdict.mirror.clone()))
        .collect();

    while verdict.commit_age_seconds.is_none()
        && let Some(response) = responses.next().await
    {
        if let Some(other) = response {
            verdict.commit_age_seconds = other.commit_age_seconds;
            verdict.copies_commits = verdict.copies_commits.or(other.copies_commits);
        }
    }
}

async fn request_verdict(listener: ServerArgs, mirror: String) -> Option<Verdict> {
    let request = Depth::Names.request(Some(&mirror), AGE_TIMEOUT);
    let report = request_report(&listener, &request, AGE_TIMEOUT)
        .await
        .ok()?;

    let mut verdicts = report.mirrors.into_iter();
    verdicts.find(|verdict| verdict.mirror == mirror)
}
