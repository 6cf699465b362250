//! The requests that describe, create and delete ACLs (`AclRule`), and probes that find out what
//! truemirror's own principal is allowed to do. Each function sends its requests once to the given
//! broker. Retries are up to the caller.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::describe_acls_response::DescribeAclsResource;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_domain::access::deletions::Filter;
use truemirror_domain::topics::read_only::{denied_of_cluster, probe, probe_group};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use crate::admin::{
    AdminError, Refusal, describe_cluster, describe_group, ensure_accepted, left_out, outcome,
};
use crate::network::connection::Connection;

/// The maximum number of ACLs in one request. Controllers limit the number of metadata records that
/// one request may write (`max.records.per.user.op`).
pub const ACLS_AT_ONCE: usize = 200;

/// The filter value that matches every type or operation (`ANY` in each of Kafka's enums).
const ANY: i8 = 1;

/// ACLs with longer names are skipped. truemirror tracks the ACLs that it has created in records of
/// its internal state topic, and such names would not fit into one.
const LONGEST_NAME: usize = 16_384;

const SUBJECT: &str = "ACLs";

/// Reads the ACLs of a cluster. Skips ACLs with a type or operation code that this version does not
/// know.
///
/// # Errors
/// See [`AdminError`]; SECURITY_DISABLED from a cluster without an authorizer.
#[truemirror_host::boxed]
pub async fn describe_acls(
    connection: &Connection,
    timeout: Duration,
) -> Result<BTreeSet<AclRule>, AdminError> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_pattern_type_filter(ANY)
        .with_operation(ANY)
        .with_permission_type(ANY);
    describe(connection, &request, timeout).await
}

/// Reads the ACLs that equal `rule` and are in effect on the connected broker. With `of_any_name`,
/// the resource name may differ.
///
/// # Errors
/// As [`describe_acls`].
#[truemirror_host::boxed]
pub async fn describe_acls_like(
    connection: &Connection,
    rule: &AclRule,
    of_any_name: bool,
    timeout: Duration,
) -> Result<BTreeSet<AclRule>, AdminError> {
    let request = request_of_kind(rule)
        .with_resource_name_filter((!of_any_name).then(|| text(&rule.resource_name)))
        .with_principal_filter(Some(text(&rule.principal)));
    describe(connection, &request, timeout).await
}

/// Like [`describe_acls_like`], for any name of the resource and any principal.
pub async fn describe_acls_of_kind(
    connection: &Connection,
    rule: &AclRule,
    timeout: Duration,
) -> Result<BTreeSet<AclRule>, AdminError> {
    describe(connection, &request_of_kind(rule), timeout).await
}

fn request_of_kind(rule: &AclRule) -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(rule.resource_type.number())
        .with_resource_name_filter(None)
        .with_pattern_type_filter(rule.pattern_type.number())
        .with_principal_filter(None)
        .with_host_filter(Some(text(&rule.host)))
        .with_operation(rule.operation.number())
        .with_permission_type(rule.permission.number())
}

/// Whether a cluster manages access with ACLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclSupport {
    /// The cluster has an authorizer, or at least does not report that it has none.
    Acls,
    NoAuthorizer,
    /// The brokers do not offer the ACL requests. Their operator may restrict access in other ways.
    NoApi,
}

pub async fn acl_support(connection: &Connection, timeout: Duration) -> AclSupport {
    let probe_rule = probe(&probe_group(0));
    match describe_acls_like(connection, &probe_rule, false, timeout).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            AclSupport::NoAuthorizer
        }
        Err(error) if error.is_unsupported() => AclSupport::NoApi,
        _ if connection.version_of::<CreateAclsRequest>().is_err() => AclSupport::NoApi,
        _ => AclSupport::Acls,
    }
}

async fn describe(
    connection: &Connection,
    request: &DescribeAclsRequest,
    timeout: Duration,
) -> Result<BTreeSet<AclRule>, AdminError> {
    let response = connection.call(request, timeout).await?;
    let message = response.error_message.as_ref();
    ensure_accepted("DescribeAcls", SUBJECT, response.error_code, message)?;
    Ok(response.resources.into_iter().flat_map(rules).collect())
}

fn rules(resource: DescribeAclsResource) -> impl Iterator<Item = AclRule> {
    let is_short = |name: &str| name.len() <= LONGEST_NAME;
    let acls = resource.acls.into_iter();
    acls.filter_map(move |acl| {
        let names = [&resource.resource_name, &acl.principal, &acl.host];
        if !names.iter().all(|name| is_short(name)) {
            return None;
        }

        let [resource_name, principal, host] = names.map(|name| name.as_str().into());
        Some(AclRule {
            resource_type: ResourceType::from_number(resource.resource_type)?,
            resource_name,
            pattern_type: PatternType::from_number(resource.pattern_type)?,
            principal,
            host,
            operation: Operation::from_number(acl.operation)?,
            permission: Permission::from_number(acl.permission_type)?,
        })
    })
}

/// Creates ACLs. Returns a result for each, in the order of `rules`. An ACL that already exists
/// counts as created.
///
/// # Errors
/// If there is no usable response to the request. The ACLs may still have been created.
pub async fn create_acls(
    connection: &Connection,
    rules: &[AclRule],
    timeout: Duration,
) -> Result<Vec<Result<(), Refusal>>, AdminError> {
    let creations = rules.iter().map(|rule| {
        AclCreation::default()
            .with_resource_type(rule.resource_type.number())
            .with_resource_name(text(&rule.resource_name))
            .with_resource_pattern_type(rule.pattern_type.number())
            .with_principal(text(&rule.principal))
            .with_host(text(&rule.host))
            .with_operation(rule.operation.number())
            .with_permission_type(rule.permission.number())
    });
    let request = CreateAclsRequest::default().with_creations(creations.collect());

    let response = connection.call(&request, timeout).await?;
    if response.results.len() != rules.len() {
        return Err(left_out("CreateAcls", SUBJECT));
    }

    let results = response.results.into_iter();
    Ok(results
        .map(|result| outcome(result.error_code, result.error_message.as_ref()))
        .collect())
}

/// Deletes exactly these ACLs. Returns a result for each, in the order of `rules`. An ACL that does
/// not exist counts as deleted.
///
/// # Errors
/// If there is no usable response to the request, in which case the ACLs may still have been
/// deleted. SECURITY_DISABLED from a cluster without an authorizer.
pub async fn delete_acls(
    connection: &Connection,
    rules: &[AclRule],
    timeout: Duration,
) -> Result<Vec<Result<(), Refusal>>, AdminError> {
    let filters = rules.iter().map(exact_filter).collect();
    let results = delete(connection, filters, timeout).await?;
    Ok(results.iter().map(filter_outcome).collect())
}

/// What a DeleteAcls request has done.
#[derive(Debug)]
pub struct Deleted {
    pub rules: BTreeSet<AclRule>,
    /// Why some ACLs may have stayed.
    pub refusal: Option<Refusal>,
}

/// Deletes the ACLs that differ from `example` at most in topic and principal, and that one of
/// `filters` matches.
///
/// # Errors
/// As [`delete_acls`].
pub async fn delete_matching_acls(
    connection: &Connection,
    example: &AclRule,
    filters: &[Filter],
    timeout: Duration,
) -> Result<Deleted, AdminError> {
    let filters = filters.iter().map(|filter| {
        exact_filter(example)
            .with_resource_name_filter(filter.topic.as_deref().map(text))
            .with_principal_filter(filter.principal.as_deref().map(text))
    });
    let results = delete(connection, filters.collect(), timeout).await?;

    let matching = results.iter().flat_map(|result| &result.matching_acls);
    let deleted = matching.filter(|acl| acl.error_code == ErrorCode::NONE.0);
    let rules = deleted.map(|acl| AclRule {
        resource_name: acl.resource_name.as_str().into(),
        principal: acl.principal.as_str().into(),
        ..example.clone()
    });
    Ok(Deleted {
        rules: rules.collect(),
        refusal: results
            .iter()
            .find_map(|result| filter_outcome(result).err()),
    })
}

fn exact_filter(rule: &AclRule) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(rule.resource_type.number())
        .with_resource_name_filter(Some(text(&rule.resource_name)))
        .with_pattern_type_filter(rule.pattern_type.number())
        .with_principal_filter(Some(text(&rule.principal)))
        .with_host_filter(Some(text(&rule.host)))
        .with_operation(rule.operation.number())
        .with_permission_type(rule.permission.number())
}

async fn delete(
    connection: &Connection,
    filters: Vec<DeleteAclsFilter>,
    timeout: Duration,
) -> Result<Vec<DeleteAclsFilterResult>, AdminError> {
    let request = DeleteAclsRequest::default().with_filters(filters);
    let response = connection.call(&request, timeout).await?;
    if response.filter_results.len() != request.filters.len() {
        return Err(left_out("DeleteAcls", SUBJECT));
    }

    // The response has no error code for the whole request: each filter has the code instead.
    if let Some(first) = response.filter_results.first()
        && first.error_code == ErrorCode::SECURITY_DISABLED.0
    {
        let message = first.error_message.as_ref();
        ensure_accepted("DeleteAcls", SUBJECT, first.error_code, message)?;
    }
    Ok(response.filter_results)
}

fn filter_outcome(result: &DeleteAclsFilterResult) -> Result<(), Refusal> {
    outcome(result.error_code, result.error_message.as_ref())?;
    let mut matching = result.matching_acls.iter();
    matching.try_for_each(|acl| outcome(acl.error_code, acl.error_message.as_ref()))
}

/// True if the connected broker lets us describe this group. Any broker can tell, not only the
/// group's coordinator. An ACL that this broker lists ([`describe_acls_like`]) also applies to this
/// check.
///
/// # Errors
/// See [`AdminError`]. Other errors do not tell whether we may describe the group.
pub async fn may_describe_group(
    connection: &Connection,
    group: &Arc<str>,
    timeout: Duration,
) -> Result<bool, AdminError> {
    match describe_group(connection, group, timeout).await {
        Ok(_) => Ok(true),
        Err(error) => match error.code() {
            Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => Ok(false),
            // The broker sends these codes only for groups that we may describe.
            Some(code) if code.is_coordinator_error() => Ok(true),
            _ => Err(error),
        },
    }
}

/// Returns evidence that we are not a superuser on the connected broker. `None` does not prove that
/// we are one, because ACLs may allow us everything. `group` must be a group that no ACL names.
///
/// # Errors
/// See [`AdminError`].
#[truemirror_host::boxed]
pub async fn no_super_user(
    connection: &Connection,
    group: &Arc<str>,
    timeout: Duration,
) -> Result<Option<String>, AdminError> {
    let cluster = describe_cluster(connection, timeout).await?;
    let denied = denied_of_cluster(cluster.cluster_authorized_operations);
    if !denied.is_empty() {
        let names: Vec<&str> = denied.iter().map(|operation| operation.name()).collect();
        return Ok(Some(format!(
            "it is missing the cluster permissions {}",
            names.join(", ")
        )));
    }

    let may_describe = may_describe_group(connection, group, timeout).await?;
    Ok((!may_describe).then(|| "it is not authorized to describe every group".to_owned()))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_acls_response::AclDescription;
    use truemirror_domain::access::acls::example_rule as rule;

    use super::*;

    #[test]
    fn acls_with_unknown_codes_or_overlong_names_are_skipped() {
        let acl = AclDescription::default()
            .with_principal("User:u".into())
            .with_host("*".into())
            .with_operation(3)
            .with_permission_type(3);
        let resource = |resource_type, name: &str, acls| {
            DescribeAclsResource::default()
                .with_resource_type(resource_type)
                .with_resource_name(text(name))
                .with_pattern_type(3)
                .with_acls(acls)
        };
        let unknown = acl.clone().with_operation(99);
        let known = resource(2, "t", vec![acl.clone(), unknown]);
        assert_eq!(rules(known).collect::<Vec<_>>(), [rule("t")]);
        // KIP-1279's CLUSTER_MIRROR.
        assert_eq!(rules(resource(8, "m", vec![acl.clone()])).count(), 0);
        let long = "t".repeat(LONGEST_NAME + 1);
        assert_eq!(rules(resource(2, &long, vec![acl])).count(), 0);
    }
}
