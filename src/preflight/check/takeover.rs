//! The part of `truemirror check` that covers `[destination.takeover]`. It tests whether truemirror
//! could join the cluster, without registering a broker.

use truemirror_config::{Config, Mirror};
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_takeover::Takeover;

use super::report::CheckReport;
use crate::survey::Connected;

const CHECK: &str = "takeover";

pub(super) async fn check(config: &Config, connected: &Connected, report: &mut CheckReport) {
    let destination = &config.destination;
    let Some(table) = &destination.takeover else {
        return;
    };

    let truncates = |mirror: &Mirror| mirror.policy.on_divergence == OnDivergence::Truncate;
    let takeover = Takeover::new(connected.cluster.clone(), table, &destination.connection);
    match takeover.check().await {
        Ok(()) => {
            let found = format!(
                "truemirror can join the cluster as broker {}",
                table.broker_id
            );
            report.ok(CHECK, found);
        }
        // Only truncations need a takeover then.
        Err(error) if takeover.is_untested() && !config.mirrors.iter().any(truncates) => {
            report.warn(CHECK, error.to_string(), "");
        }
        Err(error) => {
            report.fail(CHECK, error.to_string(), "");
        }
    }
}
