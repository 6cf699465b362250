//! The configs that every broker and topic of the model shows. Must not depend on the state of a cluster.

use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

pub(super) fn configs(body: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let results = body.resources.into_iter().map(|resource| {
        let config = |name: &'static str, value: &'static str| {
            let config = DescribeConfigsResourceResult::default().with_name(name.into());
            config.with_value(Some(value.into()))
        };
        DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_configs(vec![
                config("producer.id.expiration.ms", "86400000"),
                config("cleanup.policy", "delete"),
            ])
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}
