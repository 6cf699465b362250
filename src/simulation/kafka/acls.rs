//! The ACL requests and the authorizer of the in-memory Kafka cluster. Nobody is a superuser.
//!
//! A cluster that is open by default decides as Kafka does who may see and write a topic, and who
//! may use a group. A closed cluster enforces only the ACLs that deny Write on a topic, and those
//! that hide a topic or a group, so that a test need not grant everything else.

use std::collections::BTreeSet;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use kafka_protocol::protocol::StrBytes;
use tracing::info;
use truemirror_domain::access::acls::ResourceType::{Cluster, Group, Topic};
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_domain::access::authorizer::CLUSTER_NAME;
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use super::State;
use super::authorizer::{Authorizer, Resource, allow, allow_prefix};

/// The principal of all requests.
pub(crate) const TRUEMIRROR: &str = "User:truemirror";

/// The principal of the applications.
pub(crate) const APPLICATIONS: &str = "User:applications";

/// In an ACL filter, matches any resource type, pattern type, operation or permission.
const ANY: i8 = 1;

/// The controller rejects a request that would remove more ACLs.
const MAX_RECORDS_PER_USER_OP: usize = 10_000;

/// A bit for each `AclOperation`.
pub(super) const ALL_OPERATIONS: i32 = 0x1ff8;

fn access_to_all_topics() -> AclRule {
    allow(TRUEMIRROR, Operation::All, (Topic, "*"))
}

fn rule(new: &AclCreation) -> AclRule {
    AclRule {
        resource_type: ResourceType::from_number(new.resource_type).unwrap(),
        resource_name: new.resource_name.as_str().into(),
        pattern_type: PatternType::from_number(new.resource_pattern_type).unwrap(),
        principal: new.principal.as_str().into(),
        host: new.host.as_str().into(),
        operation: Operation::from_number(new.operation).unwrap(),
        permission: Permission::from_number(new.permission_type).unwrap(),
    }
}

fn is_selected(rule: &AclRule, filter: &DeleteAclsFilter) -> bool {
    let number = |in_filter: i8, in_rule: i8| in_filter == ANY || in_filter == in_rule;
    let name = |in_filter: &Option<StrBytes>, in_rule: &str| {
        in_filter
            .as_ref()
            .is_none_or(|in_filter| in_filter.as_str() == in_rule)
    };
    number(filter.resource_type_filter, rule.resource_type.number())
        && name(&filter.resource_name_filter, &rule.resource_name)
        && number(filter.pattern_type_filter, rule.pattern_type.number())
        && name(&filter.principal_filter, &rule.principal)
        && name(&filter.host_filter, &rule.host)
        && number(filter.operation, rule.operation.number())
        && number(filter.permission_type, rule.permission.number())
}

impl State {
    /// Turns the authorizer on, and adds the ACLs that truemirror and the applications need.
    pub(crate) fn add_authorizer(&mut self) {
        self.has_authorizer = true;
        self.acls.extend([
            allow(TRUEMIRROR, Operation::All, (Cluster, CLUSTER_NAME)),
            allow_prefix(APPLICATIONS, Operation::All, (Topic, "t")),
        ]);
        self.acls.insert(if self.is_open {
            allow_prefix(TRUEMIRROR, Operation::All, (Topic, "t"))
        } else {
            access_to_all_topics()
        });
    }

    /// Makes the cluster open by default. truemirror gives up its ACL for all topics, which would
    /// lock out all other clients.
    pub(crate) fn open_by_default(&mut self) {
        self.is_open = true;
        self.acls.remove(&access_to_all_topics());
        self.add_authorizer();
    }

    /// Denies truemirror all operations on a topic, so that it can neither list nor fetch the topic.
    pub(crate) fn hide(&mut self, topic: &str) {
        self.acls.insert(AclRule {
            resource_type: Topic,
            resource_name: topic.into(),
            pattern_type: PatternType::Literal,
            principal: TRUEMIRROR.into(),
            host: "*".into(),
            operation: Operation::All,
            permission: Permission::Deny,
        });
    }

    pub(super) fn is_hidden(&self, topic: &str) -> bool {
        self.denies(Operation::All, topic, TRUEMIRROR)
            || self.locks_out(TRUEMIRROR, Operation::Describe, (Topic, topic))
    }

    pub(crate) fn denies_write(&self, topic: &str, principal: &str) -> bool {
        self.denies(Operation::Write, topic, principal)
            || self.locks_out(principal, Operation::Write, (Topic, topic))
    }

    /// Authorizes a request of truemirror.
    pub(super) fn authorize_group(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        let is_hidden = operation == Operation::Describe && self.hides_group(id);
        if is_hidden || self.locks_out(TRUEMIRROR, operation, (Group, id)) {
            return Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
        }
        Ok(())
    }

    /// The bits of the operations that truemirror may perform on a resource.
    pub(super) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let operations = Operation::ALL.iter();
        let denied =
            operations.filter(|operation| self.locks_out(TRUEMIRROR, **operation, resource));
        denied.fold(ALL_OPERATIONS, |bits, operation| {
            bits & !(1 << operation.number())
        })
    }

    /// True if the cluster is open by default, and the ACLs of the resource keep the principal out.
    fn locks_out(&self, principal: &str, operation: Operation, resource: Resource<'_>) -> bool {
        let authorizer = Authorizer {
            acls: &self.acls,
            is_open: true,
        };
        self.is_open && !authorizer.allows(principal, operation, resource)
    }

    fn denies(&self, operation: Operation, topic: &str, principal: &str) -> bool {
        self.acls.iter().any(|rule| {
            (rule.permission, rule.operation) == (Permission::Deny, operation)
                && [principal, "User:*"].contains(&&*rule.principal)
                && rule.is_about_topic(topic)
        })
    }

    fn hides_group(&self, group: &str) -> bool {
        self.acls.iter().any(|rule| {
            (rule.permission, rule.operation) == (Permission::Deny, Operation::Describe)
                && (rule.resource_type, &*rule.resource_name) == (Group, group)
                && [TRUEMIRROR, "User:*"].contains(&&*rule.principal)
        })
    }

    fn acl_error_code(&self) -> i16 {
        if self.has_authorizer {
            ErrorCode::NONE.0
        } else {
            ErrorCode::SECURITY_DISABLED.0
        }
    }

    pub(super) fn describe_acls(&self, request: DescribeAclsRequest) -> DescribeAclsResponse {
        let filter = DeleteAclsFilter::default()
            .with_resource_type_filter(request.resource_type_filter)
            .with_resource_name_filter(request.resource_name_filter)
            .with_pattern_type_filter(request.pattern_type_filter)
            .with_principal_filter(request.principal_filter)
            .with_host_filter(request.host_filter)
            .with_operation(request.operation)
            .with_permission_type(request.permission_type);

        let shown = self.acls.difference(&self.unshown_acls);
        let selected = shown.filter(|rule| is_selected(rule, &filter));
        let resources = selected.map(|rule| {
            let acl = AclDescription::default()
                .with_principal(text(&rule.principal))
                .with_host(text(&rule.host))
                .with_operation(rule.operation.number())
                .with_permission_type(rule.permission.number());
            DescribeAclsResource::default()
                .with_resource_type(rule.resource_type.number())
                .with_resource_name(text(&rule.resource_name))
                .with_pattern_type(rule.pattern_type.number())
                .with_acls(vec![acl])
        });

        DescribeAclsResponse::default()
            .with_error_code(self.acl_error_code())
            .with_resources(resources.collect())
    }

    /// The cluster has no SCRAM user.
    pub(super) fn describe_scram_users(
        &self,
        _: DescribeUserScramCredentialsRequest,
    ) -> DescribeUserScramCredentialsResponse {
        DescribeUserScramCredentialsResponse::default()
    }

    pub(super) fn create_acls(&mut self, request: CreateAclsRequest) -> CreateAclsResponse {
        for rule in request.creations.iter().map(rule) {
            if self.has_authorizer && self.acls.insert(rule.clone()) {
                info!(cluster = self.name, %rule, "an ACL is created");
            }
        }

        let result = AclCreationResult::default().with_error_code(self.acl_error_code());
        CreateAclsResponse::default().with_results(vec![result; request.creations.len()])
    }

    pub(super) fn delete_acls(&mut self, request: DeleteAclsRequest) -> DeleteAclsResponse {
        let mut doomed = BTreeSet::new();
        let mut results = Vec::new();
        for filter in &request.filters {
            let selected =
                Vec::from_iter(self.acls.iter().filter(|rule| is_selected(rule, filter)));
            let result = DeleteAclsFilterResult::default()
                .with_error_code(self.acl_error_code())
                .with_matching_acls(selected.iter().copied().map(matching_acl).collect());
            results.push(result);
            doomed.extend(selected.into_iter().cloned());
        }
        self.deletion_filters += request.filters.len();

        if doomed.len() > MAX_RECORDS_PER_USER_OP {
            let rejection = DeleteAclsFilterResult::default();
            results.fill(rejection.with_error_code(ErrorCode::INVALID_REQUEST.0));
        } else if self.has_authorizer {
            for rule in doomed {
                info!(cluster = self.name, %rule, "an ACL is deleted");
                self.acls.remove(&rule);
            }
        }
        DeleteAclsResponse::default().with_filter_results(results)
    }
}

fn matching_acl(rule: &AclRule) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_resource_type(rule.resource_type.number())
        .with_resource_name(text(&rule.resource_name))
        .with_pattern_type(rule.pattern_type.number())
        .with_principal(text(&rule.principal))
        .with_host(text(&rule.host))
        .with_operation(rule.operation.number())
        .with_permission_type(rule.permission.number())
}
