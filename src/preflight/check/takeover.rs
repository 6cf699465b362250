//! The part of `truemirror check` that covers `[destination.takeover]`. It tests whether truemirror
//! could join the cluster, without registering a broker.

use truemirror_config::Destination;
use truemirror_takeover::Takeover;

use super::report::CheckReport;
use crate::survey::Connected;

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
            report.ok(CHECK, found);
        }
        Err(error) => {
            report.fail(CHECK, error.to_string(), "");
        }
    }
}
