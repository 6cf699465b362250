//! The requests that describe and alter client quotas, and that list the SCRAM users of a cluster.
//! Each function sends one request. Retries are up to the caller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
};
use kafka_protocol::protocol::StrBytes;
use truemirror_domain::access::quotas::{QuotaChange, QuotaEntity, QuotaValue, Quotas};
use truemirror_wire::api::admin::text;

use crate::admin::{AdminError, Refusal, ensure_accepted, outcome};
use crate::network::connection::{Connection, RequestError};

/// Reads all client quotas of a cluster.
///
/// # Errors
/// See [`AdminError`].
pub async fn describe_quotas(
    connection: &Connection,
    timeout: Duration,
) -> Result<Quotas, AdminError> {
    let request = DescribeClientQuotasRequest::default();
    let response = connection.call(&request, timeout).await?;
    ensure_accepted(
        "DescribeClientQuotas",
        "the cluster",
        response.error_code,
        response.error_message.as_ref(),
    )?;

    let entries = response.entries.unwrap_or_default().into_iter();
    let quotas = entries.map(|entry| {
        let values = entry.values.into_iter();
        let values = values.map(|quota| (quota.key.as_str().into(), QuotaValue(quota.value)));
        let parts = entry.entity.iter();
        let parts = parts.map(|part| (&part.entity_type, &part.entity_name));
        (entity(parts), values.collect())
    });
    Ok(quotas.collect())
}

fn entity<'p>(parts: impl Iterator<Item = (&'p StrBytes, &'p Option<StrBytes>)>) -> QuotaEntity {
    let named = parts.map(|(kind, name)| {
        let name = name.as_ref().map(|name| name.as_str().into());
        (kind.as_str().into(), name)
    });
    QuotaEntity(named.collect())
}

/// Sets quotas. Returns a result for each entity, because the broker may reject some and set
/// others.
///
/// # Errors
/// [`RequestError`] if the broker does not respond. The quotas may still have been set.
pub async fn alter_quotas(
    connection: &Connection,
    changes: &[QuotaChange],
    timeout: Duration,
) -> Result<Vec<(QuotaEntity, Result<(), Refusal>)>, RequestError> {
    let mut entries: BTreeMap<&QuotaEntity, Vec<OpData>> = BTreeMap::new();
    for change in changes {
        let operation = OpData::default().with_key(text(&change.key));
        let operations = entries.entry(&change.entity).or_default();
        operations.push(operation.with_value(change.to.0));
    }

    let entries = entries.into_iter().map(|(entity, operations)| {
        let parts = entity.0.iter().map(|(kind, name)| {
            EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name.as_deref().map(text))
        });
        let entry = EntryData::default().with_entity(parts.collect());
        entry.with_ops(operations)
    });
    let request = AlterClientQuotasRequest::default().with_entries(entries.collect());

    let response = connection.call(&request, timeout).await?;
    let altered = response.entries.iter().map(|entry| {
        let parts = entry.entity.iter();
        let parts = parts.map(|part| (&part.entity_type, &part.entity_name));
        let outcome = outcome(entry.error_code, entry.error_message.as_ref());
        (entity(parts), outcome)
    });
    Ok(altered.collect())
}

/// Lists the users with SCRAM credentials in a cluster, and the names of their mechanisms. Brokers
/// never show the credentials.
///
/// # Errors
/// See [`AdminError`].
pub async fn describe_scram_users(
    connection: &Connection,
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Vec<&'static str>>, AdminError> {
    // Send an empty list, not null. A broker that rejects a request with a null list fails while
    // building the response, and sends nothing.
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(Vec::new()));
    let response = connection.call(&request, timeout).await?;
    ensure_accepted(
        "DescribeUserScramCredentials",
        "all users",
        response.error_code,
        response.error_message.as_ref(),
    )?;

    let users = response.results.into_iter().map(|user| {
        let mechanisms = user.credential_infos.iter();
        let mechanisms = mechanisms.filter_map(|info| mechanism(info.mechanism));
        let mut mechanisms: Vec<&str> = mechanisms.collect();
        mechanisms.sort_unstable();
        (user.user.as_str().into(), mechanisms)
    });
    Ok(users.collect())
}

/// The name of a mechanism by its number (`ScramMechanism`).
fn mechanism(number: i8) -> Option<&'static str> {
    match number {
        1 => Some("SCRAM-SHA-256"),
        2 => Some("SCRAM-SHA-512"),
        _ => None,
    }
}
