//! The part of `truemirror check` that covers `[destination.takeover]`. It tests whether truemirror
//! could join the cluster, without registering a broker.

use truemirror_config::Destination;
use truemirror_takeover::Takeover;

use super::DESTINATION;
use super::report::CheckReport;
use crate::survey::{Connected, Remedy};

const CHECK: &str = "takeover";

pub(super) async fn check(
    destination: &Destination,
    connected: &Connected,
    report: &mut CheckReport,
) {
    let Some(table) = &destination.takeover else {
        return;
    };

    let takeover = Takeover::new(connected.cluster.clone(), table, &destination.connection);
    match takeover.check().await {
        Ok(()) => {
            let found = format!(
                "truemirror can join the cluster as broker {}",
                table.broker_id
            );
            report.ok(CHECK, DESTINATION, found);
        }
        Err(error) => report.fail(CHECK, DESTINATION, error.to_string(), Remedy::in_finding()),
    }
}
