//! The client quotas that `run` would set. Must not choose them: `domain::job_steps` does.

use truemirror_domain::access::quotas::QuotaChange;
use truemirror_domain::job_steps::quota_step;
use truemirror_domain::side::BySide;

use super::rows::{Action, Row};
use crate::survey::Pair;

const WHAT: &str = "client quota";

/// One row for each quota to set.
pub(super) async fn rows(pair: &Pair<'_>) -> Vec<Row> {
    let (source, destination) = tokio::join!(pair.source.quotas(), pair.destination.quotas());
    let note = |action, remark: &str| vec![pair.note(WHAT, action, remark)];

    match (source, destination) {
        (Ok(Some(source)), Ok(Some(destination))) => {
            let client_id = &pair.config.destination.connection.client_id;
            let claims_of_others = pair.states.quota_claims(&pair.mirror.name.as_str().into());
            let quotas = BySide {
                source,
                destination,
            };
            let changes = quota_step(quotas, &claims_of_others, client_id);
            changes.iter().map(|change| row(pair, change)).collect()
        }
        (Ok(None), _) => note(
            Action::Leave,
            &format!(
                "{} is older than Kafka 2.6 and cannot list its quotas",
                pair.source.name()
            ),
        ),
        (_, Ok(None)) => note(
            Action::Refused,
            &format!(
                "{} is older than Kafka 2.6, so truemirror cannot set quotas there: set \
                 mirror.quotas.sync = false",
                pair.destination.name()
            ),
        ),
        (Err(error), _) => vec![pair.unknown_at(pair.source, WHAT, &error)],
        (_, Err(error)) => vec![pair.unknown_at(pair.destination, WHAT, &error)],
    }
}

fn row(pair: &Pair<'_>, change: &QuotaChange) -> Row {
    let name = format!("{} {}", change.entity, change.key);
    let row = pair.row(WHAT, name, Action::Set).to(change.to.to_string());
    Row {
        from: change.from.map(|from| from.to_string()),
        ..row
    }
}
