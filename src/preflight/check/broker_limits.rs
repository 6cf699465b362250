//! The part of `truemirror check` that warns about broker settings that are stricter on the
//! destination, such as `transaction.max.timeout.ms`, and could break clients after they move.
//! `domain::broker_limits` does the comparison.

use truemirror_config::Scope;
use truemirror_domain::broker_limits::{REMEDY, stricter_settings};
use truemirror_domain::side::BySide;
use truemirror_domain::topics::desired::Values;
use truemirror_kafka::admin::effective;
use truemirror_kafka::admin::permissions::DESCRIBE_CONFIGS;
use truemirror_kafka::cluster::grants::Kind;

use super::report::CheckReport;
use crate::survey::MirrorClusters;
use crate::survey::topics::{MirrorTopics, to_be_copied};

const CHECK: &str = "broker settings";

pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    // If no topic would be mirrored, no client would move to the destination.
    if to_be_copied(planned).is_empty() {
        return;
    }

    let label = clusters.mirror.name.as_str();
    let mut configs = BySide::from_fn(|_| Values::new());
    for connected in [clusters.source, clusters.destination] {
        match connected.reader().broker_configs().await {
            Ok(shown) => configs[connected.cluster.side()] = effective(&shown),
            Err(cause) => {
                let grant =
                    connected.missing_grant(&[DESCRIBE_CONFIGS], Kind::Cluster, &[Scope::All]);
                let grant = grant.await.ok().flatten().unwrap_or_default();
                let remedy = grant.or("compare limits such as transaction.max.timeout.ms manually");
                return report.warn(CHECK, label, format!("not compared: {cause}"), remedy);
            }
        }
    }

    let names = BySide {
        source: clusters.source.name(),
        destination: clusters.destination.name(),
    };
    let lines = stricter_settings(configs.as_ref(), names);
    if lines.is_empty() {
        let found = format!("no limit for clients is stricter on {}", names.destination);
        report.ok(CHECK, label, found);
    } else {
        report.warn(CHECK, label, lines.join("; "), REMEDY);
    }
}
