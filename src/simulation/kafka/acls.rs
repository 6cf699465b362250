//! The ACL requests and the authorizer of the in-memory Kafka cluster. It enforces only the ACLs
//! that deny Write on a topic, and those that hide a topic or a group. Nobody is a superuser.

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
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use super::State;

/// The principal of all requests.
pub(crate) const TRUEMIRROR: &str = "User:truemirror";

/// The principal of the applications.
pub(crate) const APPLICATIONS: &str = "User:applications";

/// In an ACL filter, matches any resource type, pattern type, operation or permission.
const ANY: i8 = 1;

/// The controller rejects a request that would remove more ACLs.
const MAX_RECORDS_PER_USER_OP: usize = 10_000;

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
        let allow = |principal: &str, resource_type, name: &str, pattern_type| AclRule {
            resource_type,
            resource_name: name.into(),
            pattern_type,
            principal: principal.into(),
            host: "*".into(),
            operation: Operation::All,
            permission: Permission::Allow,
        };

        self.has_authorizer = true;
        self.acls.extend([
            allow(
                TRUEMIRROR,
                ResourceType::Cluster,
                "kafka-cluster",
                PatternType::Literal,
            ),
            allow(TRUEMIRROR, ResourceType::Topic, "*", PatternType::Literal),
            allow(
                APPLICATIONS,
                ResourceType::Topic,
                "t",
                PatternType::Prefixed,
            ),
        ]);
    }

    /// Denies truemirror all operations on a topic, so that it can neither list nor fetch the topic.
    pub(crate) fn hide(&mut self, topic: &str) {
        self.acls.insert(AclRule {
            resource_type: ResourceType::Topic,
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
    }

    pub(crate) fn denies_write(&self, topic: &str, principal: &str) -> bool {
        self.denies(Operation::Write, topic, principal)
    }

    fn denies(&self, operation: Operation, topic: &str, principal: &str) -> bool {
        self.acls.iter().any(|rule| {
            (rule.permission, rule.operation) == (Permission::Deny, operation)
                && [principal, "User:*"].contains(&&*rule.principal)
                && rule.is_about_topic(topic)
        })
    }

    pub(super) fn hides_group(&self, group: &str) -> bool {
        self.acls.iter().any(|rule| {
            (rule.permission, rule.operation) == (Permission::Deny, Operation::Describe)
                && (rule.resource_type, &*rule.resource_name) == (ResourceType::Group, group)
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
