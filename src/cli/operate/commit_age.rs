//! The age of the groups' commits at the standby, for `truemirror status`. Must not measure it: the
//! process that copies the commits does.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use truemirror_domain::address::Address;
use truemirror_readiness::{Depth, Verdict};

use super::findings::request_report;
use super::server::ServerArgs;

/// The processes of the other site can be out of reach, and the status must not wait for them.
const AGE_TIMEOUT: Duration = Duration::from_millis(700);

/// Asks the other processes of a mirror for the age, unless the process at `listener` has given it.
pub(super) async fn add(verdict: &mut Verdict, listener: &ServerArgs) {
    if verdict.commit_age_seconds.is_some() {
        return;
    }

    let processes = verdict.processes.iter().flatten();
    let addresses = processes.filter_map(|process| process.listener.parse::<Address>().ok());
    let mut responses: FuturesUnordered<_> = addresses
        .filter(|address| *address != listener.server)
        .map(|server| {
            let other = ServerArgs {
                server,
                ..listener.clone()
            };
            request_age(other, verdict.mirror.clone())
        })
        .collect();

    while verdict.commit_age_seconds.is_none()
        && let Some(age) = responses.next().await
    {
        verdict.commit_age_seconds = age;
    }
}

async fn request_age(listener: ServerArgs, mirror: String) -> Option<f64> {
    let request = Depth::Names.request(Some(&mirror), AGE_TIMEOUT);
    let report = request_report(&listener, &request, AGE_TIMEOUT)
        .await
        .ok()?;

    let mut verdicts = report.mirrors.into_iter();
    verdicts
        .find(|verdict| verdict.mirror == mirror)?
        .commit_age_seconds
}

pub(super) fn in_words(verdict: &Verdict) -> String {
    let standby = &verdict.destination.name;
    match verdict.commit_age_seconds {
        Some(seconds) if seconds > 0.0 => {
            format!("are up to {seconds:.1} s old at {standby}; a failover repeats this work")
        }
        Some(_) => format!("are equal at {standby}, and no group is busy"),
        None => format!("have an unknown age at {standby}"),
    }
}
