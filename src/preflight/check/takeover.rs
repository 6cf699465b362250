//! Checks `[destination.takeover]`: whether truemirror could join the brokers. Must not register a
//! broker.

use truemirror_config::Destination;
use truemirror_takeover::Takeover;

use super::report::CheckReport;
use crate::survey::Connected;

const WHAT: &str = "takeover";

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
                "truemirror can join the brokers as broker {}",
                table.broker_id
            );
            report.ok(WHAT, "destination", found);
        }
        Err(last_error) => report.fail(
            WHAT,
            "destination",
            last_error.to_string(),
            super::SEE_FOUND,
        ),
    }
}
