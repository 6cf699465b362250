//! The group configs of the in-memory Kafka cluster. As in Kafka, they do not depend on whether the
//! group exists.

use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use truemirror_domain::access::acls::Operation;
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use super::State;
use super::defaults::SET;

/// `ConfigResource.Type.GROUP`.
pub(super) const GROUP: i8 = 32;

/// `ConfigSource.DYNAMIC_GROUP_CONFIG`.
const SET_FOR_GROUP: i8 = 8;

impl State {
    pub(super) fn list_config_resources(
        &self,
        request: ListConfigResourcesRequest,
    ) -> ListConfigResourcesResponse {
        assert_eq!(request.resource_types, [GROUP], "only groups are simulated");

        let resources = self.group_configs.keys().map(|group| {
            ConfigResource::default()
                .with_resource_type(GROUP)
                .with_resource_name(text(group))
        });
        ListConfigResourcesResponse::default().with_config_resources(resources.collect())
    }

    /// Completes `result`, which names the group.
    pub(super) fn describe_group_configs(
        &self,
        result: DescribeConfigsResult,
    ) -> DescribeConfigsResult {
        let group = result.resource_name.as_str();
        if let Err(code) = self.authorize_group(Operation::DescribeConfigs, group) {
            return result.with_error_code(code.0);
        }

        let configs = self.group_configs.get(group).into_iter().flatten();
        let configs = configs.map(|(key, value)| {
            DescribeConfigsResourceResult::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
                .with_config_source(SET_FOR_GROUP)
        });
        result.with_configs(configs.collect())
    }

    pub(super) fn alter_group_configs(
        &mut self,
        resource: &AlterConfigsResource,
        validate_only: bool,
    ) -> Result<(), ErrorCode> {
        let group = resource.resource_name.as_str();
        self.authorize_group(Operation::AlterConfigs, group)?;
        if validate_only {
            return Ok(());
        }

        let configs = self.group_configs.entry(group.into()).or_default();
        for config in &resource.configs {
            let key = config.name.to_string();
            match &config.value {
                Some(value) if config.config_operation == SET => {
                    configs.insert(key, value.to_string())
                }
                Some(_) | None => configs.remove(&key),
            };
        }
        self.group_configs.retain(|_, configs| !configs.is_empty());
        Ok(())
    }
}
