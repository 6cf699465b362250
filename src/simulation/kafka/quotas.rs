//! The client quotas of the in-memory Kafka cluster. It stores them, and throttles nobody.

use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_response as altered,
};
use truemirror_domain::access::quotas::{QuotaEntity, QuotaValue};
use truemirror_wire::api::admin::text;

use super::State;

impl State {
    pub(super) fn describe_quotas(
        &self,
        request: DescribeClientQuotasRequest,
    ) -> DescribeClientQuotasResponse {
        assert!(request.components.is_empty(), "filters are not simulated");

        let entries = self.quotas.iter().map(|(entity, values)| {
            let parts = entity.0.iter().map(|(kind, name)| {
                EntityData::default()
                    .with_entity_type(text(kind))
                    .with_entity_name(name.as_deref().map(text))
            });
            let values = values
                .iter()
                .map(|(key, value)| ValueData::default().with_key(text(key)).with_value(value.0));
            EntryData::default()
                .with_entity(parts.collect())
                .with_values(values.collect())
        });
        DescribeClientQuotasResponse::default().with_entries(Some(entries.collect()))
    }

    pub(super) fn alter_quotas(
        &mut self,
        request: AlterClientQuotasRequest,
    ) -> AlterClientQuotasResponse {
        let mut results = Vec::new();
        for entry in request.entries {
            let mut entity = QuotaEntity::default();
            let mut result = altered::EntryData::default();
            for part in entry.entity {
                let name = part.entity_name.as_deref().map(Into::into);
                entity.0.insert(part.entity_type.as_str().into(), name);
                result.entity.push(
                    altered::EntityData::default()
                        .with_entity_type(part.entity_type)
                        .with_entity_name(part.entity_name),
                );
            }
            results.push(result);

            if request.validate_only {
                continue;
            }
            let values = self.quotas.entry(entity).or_default();
            for operation in entry.ops {
                if operation.remove {
                    values.remove(operation.key.as_str());
                } else {
                    values.insert(operation.key.as_str().into(), QuotaValue(operation.value));
                }
            }
        }

        self.quotas.retain(|_, values| !values.is_empty());
        AlterClientQuotasResponse::default().with_entries(results)
    }
}
