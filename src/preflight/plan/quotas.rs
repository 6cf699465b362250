//! The part of `truemirror plan` that lists the client quotas that `run` would set on the
//! destination. `domain::job_steps` chooses them.

use truemirror_coordinator::Pairing;
use truemirror_domain::access::quotas::{QuotaChange, Quotas};
use truemirror_domain::job_steps::quota_step;
use truemirror_domain::side::BySide;
use truemirror_domain::sync_scope::Selection;
use truemirror_readiness::Finding;

use super::rows::{Action, Row};
use crate::survey::MirrorClusters;
use crate::survey::acls::scope;

const WHAT: &str = "client quota";

/// One row for each quota to set.
pub(super) async fn rows(clusters: &MirrorClusters<'_>, pairing: Option<&Pairing>) -> Vec<Row> {
    let (source, destination) =
        tokio::join!(clusters.source.quotas(), clusters.destination.quotas());
    let note = |action, remark: &str| vec![clusters.note(WHAT, action, remark)];

    match (source, destination) {
        (Ok(Some(source)), Ok(Some(destination))) => {
            let source = match in_scope(clusters, pairing, source).await {
                Ok(source) => source,
                Err(error) => return vec![clusters.unknown(WHAT, &error)],
            };
            let client_id = &clusters.config.destination.connection.client_id;
            let references_of_others = clusters
                .states
                .quota_references(&clusters.mirror.name.as_str().into());
            let quotas = BySide {
                source,
                destination,
            };
            let changes = quota_step(quotas, &references_of_others, client_id);
            changes.iter().map(|change| row(clusters, change)).collect()
        }
        (Ok(None), _) => note(
            Action::Leave,
            &format!(
                "{} is older than Kafka 2.6 and cannot list its quotas",
                clusters.source.name()
            ),
        ),
        (_, Ok(None)) => note(
            Action::Refused,
            &format!(
                "{} is older than Kafka 2.6, so truemirror cannot set quotas there: set \
                 mirror.quotas.sync = false",
                clusters.destination.name()
            ),
        ),
        (Err(error), _) | (_, Err(error)) => vec![clusters.unknown(WHAT, &error)],
    }
}

/// Returns those of the source's `quotas` that the mirror syncs, or a row that says why this is
/// unknown.
async fn in_scope(
    clusters: &MirrorClusters<'_>,
    pairing: Option<&Pairing>,
    mut quotas: Quotas,
) -> Result<Quotas, Finding> {
    if clusters.mirror.acls.filter.selects_all_topics() {
        return Ok(quotas);
    }

    let Some(source) = clusters.source.acls().await? else {
        return Ok(quotas);
    };
    let acls = BySide {
        source,
        destination: clusters.destination.acls().await?.unwrap_or_default(),
    };

    let logins = BySide::default();
    let scope = scope(clusters, pairing, &acls, &logins);
    quotas.retain(|entity, _| scope.governs_quota(entity));
    Ok(quotas)
}

fn row(clusters: &MirrorClusters<'_>, change: &QuotaChange) -> Row {
    let name = format!("{} {}", change.entity, change.key);
    let row = clusters
        .row(WHAT, name, Action::Set)
        .to(change.to.to_string());
    Row {
        from: change.from.map(|from| from.to_string()),
        ..row
    }
}
