//! Translates topic names on connections to a source cluster. A mirror can add a prefix to its
//! destination topics, such as `east.orders` for `orders`. The code uses the copy's prefixed name
//! throughout, so requests to the source need the original's name, and responses need the prefix
//! again. For every request type, this file either translates the names or says why none need it.

use std::sync::Arc;

use kafka_protocol::messages as admin;
use kafka_protocol::protocol::StrBytes;
use truemirror_domain::access::acls::PatternType;
use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_domain::types::TopicPartition;

use crate::api::admin::text;
use crate::api::list_offsets::{EARLIEST, ListOffsetsRequest, ListOffsetsResponse};
use crate::api::{fetch, list_offsets, produce, sasl};
use crate::schema::{Request, Translation};

/// The resource type of topics, in ACLs and in configs.
const TOPIC: i8 = 2;

/// Declares that these requests and their responses need no translation.
macro_rules! untranslated {
    ($($request:ty,)+) => {$(
        impl Translation<<$request as Request>::Response> for $request {}
    )+};
}

// Neither these requests nor their responses have a field for the name of a topic.
untranslated! {
    admin::AlterClientQuotasRequest,
    admin::ApiVersionsRequest,
    admin::BrokerHeartbeatRequest,
    admin::BrokerRegistrationRequest,
    admin::DescribeClientQuotasRequest,
    admin::DescribeClusterRequest,
    admin::DescribeUserScramCredentialsRequest,
    admin::EndTxnRequest,
    admin::FindCoordinatorRequest,
    admin::HeartbeatRequest,
    admin::InitProducerIdRequest,
    admin::LeaveGroupRequest,
    admin::ListGroupsRequest,
    admin::ListTransactionsRequest,
    admin::UnregisterBrokerRequest,
    sasl::SaslAuthenticateRequest,
    sasl::SaslHandshakeRequest,
}

// These requests go to a source, but no topic name in them matters there. ListConfigResources asks
// only for groups. The topics in the assignments of DescribeGroups are read only at a destination.
untranslated! {
    admin::DescribeGroupsRequest,
    admin::ListConfigResourcesRequest,
}

// These requests are never sent on a connection that translates names. They go to the destination.
// The `drill` and `replay` commands also send some to a source, but without applying their mirror's
// prefix.
untranslated! {
    admin::AddPartitionsToTxnRequest,
    admin::AlterPartitionReassignmentsRequest,
    admin::AlterShareGroupOffsetsRequest,
    admin::ConsumerGroupDescribeRequest,
    admin::CreatePartitionsRequest,
    admin::CreateTopicsRequest,
    admin::DeleteRecordsRequest,
    admin::DeleteTopicsRequest,
    admin::DescribeTopicPartitionsRequest,
    admin::ElectLeadersRequest,
    admin::IncrementalAlterConfigsRequest,
    admin::JoinGroupRequest,
    admin::ListPartitionReassignmentsRequest,
    admin::OffsetCommitRequest,
    admin::OffsetDeleteRequest,
    admin::SyncGroupRequest,
    admin::WriteTxnMarkersRequest,
    list_offsets::ListReplicaOffsetsRequest,
    list_offsets::ListTieredOffsetsRequest,
    produce::ProduceRequest,
}

/// A field with the name of a topic.
trait Name {
    fn rename_to_original(&mut self, prefix: &TopicPrefix);
    fn rename_to_copy(&mut self, prefix: &TopicPrefix);
}

// In a Fetch by topic ids the names are empty, and they stay so without an allocation.
impl Name for Arc<str> {
    fn rename_to_original(&mut self, prefix: &TopicPrefix) {
        if !self.is_empty() {
            *self = prefix.at_source(self).into();
        }
    }

    fn rename_to_copy(&mut self, prefix: &TopicPrefix) {
        if !self.is_empty() {
            *self = prefix.copy(self);
        }
    }
}

impl Name for StrBytes {
    fn rename_to_original(&mut self, prefix: &TopicPrefix) {
        *self = text(prefix.at_source(self));
    }

    fn rename_to_copy(&mut self, prefix: &TopicPrefix) {
        *self = text(&prefix.copy(self));
    }
}

/// Declares the fields with topic names in a request, in its response, or in both.
macro_rules! translated {
    ($($kind:ty {
        $(request($request:ident) => $originals:expr,)?
        $(response($response:ident) => $copies:expr,)?
    })+) => {$(
        impl Translation<<$kind as Request>::Response> for $kind {
            $(fn without_prefix(&self, prefix: &TopicPrefix) -> Option<Self> {
                let mut $request = self.clone();
                $originals.for_each(|name| name.rename_to_original(prefix));
                Some($request)
            })?

            $(fn add_prefix($response: &mut <Self as Request>::Response, prefix: &TopicPrefix) {
                $copies.for_each(|name| name.rename_to_copy(prefix));
            })?
        }
    )+};
}

translated! {
    admin::CreateAclsRequest {
        request(request) => request.creations.iter_mut()
            .filter(|acl| acl.resource_type == TOPIC)
            .map(|acl| &mut acl.resource_name),
    }
    admin::DeleteAclsRequest {
        request(request) => request.filters.iter_mut()
            .filter(|filter| filter.resource_type_filter == TOPIC)
            .flat_map(|filter| &mut filter.resource_name_filter),
        response(response) => response.filter_results.iter_mut()
            .flat_map(|result| &mut result.matching_acls)
            .filter(|acl| acl.resource_type == TOPIC)
            .map(|acl| &mut acl.resource_name),
    }
    admin::DescribeConfigsRequest {
        request(request) => request.resources.iter_mut()
            .filter(|resource| resource.resource_type == TOPIC)
            .map(|resource| &mut resource.resource_name),
        response(response) => response.results.iter_mut()
            .filter(|result| result.resource_type == TOPIC)
            .map(|result| &mut result.resource_name),
    }
    admin::DescribeLogDirsRequest {
        request(request) => request.topics.iter_mut().flatten().map(|topic| &mut topic.topic.0),
        response(response) => response.results.iter_mut()
            .flat_map(|directory| &mut directory.topics)
            .map(|topic| &mut topic.name.0),
    }
    admin::DescribeProducersRequest {
        request(request) => request.topics.iter_mut().map(|topic| &mut topic.name.0),
        response(response) => response.topics.iter_mut().map(|topic| &mut topic.name.0),
    }
    // truemirror always asks for all topics of a group.
    admin::DescribeShareGroupOffsetsRequest {
        response(response) => response.groups.iter_mut()
            .flat_map(|group| &mut group.topics)
            .map(|topic| &mut topic.topic_name.0),
    }
    admin::DescribeTransactionsRequest {
        response(response) => response.transaction_states.iter_mut()
            .flat_map(|transaction| &mut transaction.topics)
            .map(|topic| &mut topic.topic.0),
    }
    admin::MetadataRequest {
        request(request) => request.topics.iter_mut().flatten()
            .filter_map(|topic| Some(&mut topic.name.as_mut()?.0)),
        response(response) => response.topics.iter_mut()
            .filter_map(|topic| Some(&mut topic.name.as_mut()?.0)),
    }
    // truemirror always asks for all topics of a group. Version 7 answers for one group, and later
    // versions answer for a list of groups.
    admin::OffsetFetchRequest {
        response(response) => response.groups.iter_mut()
            .flat_map(|group| &mut group.topics)
            .map(|topic| &mut topic.name.0)
            .chain(response.topics.iter_mut().map(|topic| &mut topic.name.0)),
    }
    admin::OffsetForLeaderEpochRequest {
        request(request) => request.topics.iter_mut().map(|topic| &mut topic.topic.0),
        response(response) => response.topics.iter_mut().map(|topic| &mut topic.topic.0),
    }
    fetch::FetchRequest {
        request(request) => request.topics.iter_mut()
            .map(|fetched| &mut fetched.topic)
            .chain(request.forgotten_topics_data.iter_mut().map(|forgotten| &mut forgotten.topic)),
        response(response) => response.responses.iter_mut().map(|fetched| &mut fetched.topic),
    }
    list_offsets::ListMaxTimestampRequest {
        request(request) => request.topics.iter_mut().map(|topic| &mut topic.name),
        response(response) => response.topics.iter_mut().map(|topic| &mut topic.name),
    }
}

impl Translation<ListOffsetsResponse> for ListOffsetsRequest {
    fn without_prefix(&self, prefix: &TopicPrefix) -> Option<Self> {
        let mut request = self.clone();
        for topic in &mut request.topics {
            topic.name.rename_to_original(prefix);
        }
        Some(request)
    }

    fn add_prefix(response: &mut ListOffsetsResponse, prefix: &TopicPrefix) {
        for topic in &mut response.topics {
            topic.name.rename_to_copy(prefix);
        }
    }

    /// Checks only the first partition: truemirror never mixes log start offsets with other lookups
    /// in one request.
    fn asks_for_log_starts(&self) -> bool {
        let first_partition = self
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        first_partition.is_some_and(|partition| partition.timestamp == EARLIEST)
    }

    fn raise_log_starts(
        response: &mut ListOffsetsResponse,
        first_offset: &dyn Fn(&TopicPartition) -> i64,
    ) {
        for topic in &mut response.topics {
            for listed in &mut topic.partitions {
                // A negative offset means that the broker has given none.
                if listed.offset >= 0 {
                    let partition = TopicPartition::of(&topic.name, listed.partition_index);
                    listed.offset = listed.offset.max(first_offset(&partition));
                }
            }
        }
    }
}

impl Translation<admin::DescribeAclsResponse> for admin::DescribeAclsRequest {
    fn without_prefix(&self, prefix: &TopicPrefix) -> Option<Self> {
        let mut request = self.clone();
        if request.resource_type_filter == TOPIC
            && let Some(name) = &mut request.resource_name_filter
        {
            name.rename_to_original(prefix);
        }
        Some(request)
    }

    fn add_prefix(response: &mut admin::DescribeAclsResponse, prefix: &TopicPrefix) {
        for resource in &mut response.resources {
            if resource.resource_type != TOPIC {
                continue;
            }

            let is_for_all_topics = resource.resource_name.as_str() == "*"
                && resource.pattern_type == PatternType::Literal.number();
            if is_for_all_topics {
                // An ACL on all topics of the source must not apply to the destination's own
                // topics.
                resource.resource_name = text(prefix.text());
                resource.pattern_type = PatternType::Prefixed.number();
            } else {
                resource.resource_name.rename_to_copy(prefix);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use kafka_protocol::messages::*;

    use super::{PatternType, Request, TOPIC, TopicPrefix, Translation, text};
    use crate::api::{fetch, list_offsets};

    const ORIGINAL: &str = "orders";
    const COPY: &str = "east.orders";
    const GROUP: i8 = 3;

    fn prefix() -> TopicPrefix {
        TopicPrefix::new("east.", "__mirror_state", None)
    }

    /// A message with these fields, and defaults in the others.
    macro_rules! with {
        ($kind:ty, $($field:ident = $value:expr),*) => {{
            let mut message = <$kind>::default();
            $(message.$field = $value;)*
            message
        }};
    }

    fn request_gets_original<R: Request + PartialEq + Debug>(naming: impl Fn(&str) -> R) {
        assert_ne!(naming(COPY), naming(ORIGINAL));
        assert_eq!(
            naming(COPY).without_prefix(&prefix()),
            Some(naming(ORIGINAL))
        );
    }

    fn response_gets_copy<R: Request<Response: PartialEq + Debug>>(
        naming: impl Fn(&str) -> R::Response,
    ) {
        let mut response = naming(ORIGINAL);
        R::add_prefix(&mut response, &prefix());
        assert_ne!(response, naming(ORIGINAL));
        assert_eq!(response, naming(COPY));
    }

    // The consumer groups in these tests are named like topics, and their names must not be
    // translated.
    #[test]
    fn the_topic_prefix_is_removed_from_requests_to_the_source() {
        request_gets_original(|name| {
            let by_name = with!(fetch::FetchTopic, topic = name.into());
            let by_id = fetch::FetchTopic::default();
            let forgotten = with!(fetch::ForgottenTopic, topic = name.into());
            with!(
                fetch::FetchRequest,
                topics = vec![by_name, by_id],
                forgotten_topics_data = vec![forgotten]
            )
        });
        request_gets_original(|name| {
            let topic = with!(list_offsets::ListOffsetsTopic, name = name.into());
            with!(list_offsets::ListOffsetsRequest, topics = vec![topic])
        });
        request_gets_original(|name| {
            let topic = with!(list_offsets::ListOffsetsTopic, name = name.into());
            with!(list_offsets::ListMaxTimestampRequest, topics = vec![topic])
        });
        request_gets_original(|name| {
            let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default();
            OffsetForLeaderEpochRequest::default().with_topics(vec![topic.with_topic(text(name))])
        });
        request_gets_original(|name| {
            let topic = with!(describe_producers_request::TopicRequest, name = text(name));
            with!(DescribeProducersRequest, topics = vec![topic])
        });
        request_gets_original(|name| {
            let topic = metadata_request::MetadataRequestTopic::default();
            MetadataRequest::default().with_topics(Some(vec![topic.with_name(Some(text(name)))]))
        });
        request_gets_original(|name| {
            let resource = |kind, name| {
                describe_configs_request::DescribeConfigsResource::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(name))
            };
            DescribeConfigsRequest::default()
                .with_resources(vec![resource(TOPIC, name), resource(GROUP, COPY)])
        });
        request_gets_original(|name| {
            let creation = |kind, name| {
                create_acls_request::AclCreation::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(name))
            };
            CreateAclsRequest::default()
                .with_creations(vec![creation(TOPIC, name), creation(GROUP, COPY)])
        });
        request_gets_original(|name| {
            let filter = |kind, name| {
                delete_acls_request::DeleteAclsFilter::default()
                    .with_resource_type_filter(kind)
                    .with_resource_name_filter(Some(text(name)))
            };
            DeleteAclsRequest::default()
                .with_filters(vec![filter(TOPIC, name), filter(GROUP, COPY)])
        });

        let describe_acls = |kind, name: &str| {
            DescribeAclsRequest::default()
                .with_resource_type_filter(kind)
                .with_resource_name_filter(Some(text(name)))
        };
        request_gets_original(|name| describe_acls(TOPIC, name));
        let of_group = describe_acls(GROUP, COPY);
        assert_eq!(of_group.without_prefix(&prefix()), Some(of_group));
    }

    #[test]
    fn the_topic_prefix_is_added_to_responses_from_the_source() {
        response_gets_copy::<fetch::FetchRequest>(|name| {
            let by_name = with!(fetch::FetchableTopicResponse, topic = name.into());
            let by_id = fetch::FetchableTopicResponse::default();
            with!(fetch::FetchResponse, responses = vec![by_name, by_id])
        });
        response_gets_copy::<list_offsets::ListOffsetsRequest>(|name| {
            let topic = with!(list_offsets::ListOffsetsTopicResponse, name = name.into());
            with!(list_offsets::ListOffsetsResponse, topics = vec![topic])
        });
        response_gets_copy::<list_offsets::ListMaxTimestampRequest>(|name| {
            let topic = with!(list_offsets::ListOffsetsTopicResponse, name = name.into());
            with!(list_offsets::ListMaxTimestampResponse, topics = vec![topic])
        });
        response_gets_copy::<OffsetForLeaderEpochRequest>(|name| {
            let topic = offset_for_leader_epoch_response::OffsetForLeaderTopicResult::default();
            OffsetForLeaderEpochResponse::default().with_topics(vec![topic.with_topic(text(name))])
        });
        response_gets_copy::<DescribeProducersRequest>(|name| {
            let topic = with!(
                describe_producers_response::TopicResponse,
                name = text(name)
            );
            with!(DescribeProducersResponse, topics = vec![topic])
        });
        response_gets_copy::<MetadataRequest>(|name| {
            let topic = metadata_response::MetadataResponseTopic::default();
            MetadataResponse::default().with_topics(vec![topic.with_name(Some(text(name)))])
        });
        response_gets_copy::<DescribeConfigsRequest>(|name| {
            let result = |kind, name| {
                describe_configs_response::DescribeConfigsResult::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(name))
            };
            DescribeConfigsResponse::default()
                .with_results(vec![result(TOPIC, name), result(GROUP, ORIGINAL)])
        });
        response_gets_copy::<DescribeAclsRequest>(|name| {
            DescribeAclsResponse::default().with_resources(vec![
                acl_resource(TOPIC, name, PatternType::Literal),
                acl_resource(TOPIC, name, PatternType::Prefixed),
                acl_resource(GROUP, ORIGINAL, PatternType::Literal),
            ])
        });
        response_gets_copy::<DescribeTransactionsRequest>(|name| {
            use describe_transactions_response::{TopicData, TransactionState};
            let topic = TopicData::default().with_topic(text(name));
            let transaction = TransactionState::default().with_topics(vec![topic]);
            DescribeTransactionsResponse::default().with_transaction_states(vec![transaction])
        });
        response_gets_copy::<DescribeShareGroupOffsetsRequest>(|name| {
            use describe_share_group_offsets_response::*;
            let topic = with!(
                DescribeShareGroupOffsetsResponseTopic,
                topic_name = text(name)
            );
            let group = with!(DescribeShareGroupOffsetsResponseGroup, topics = vec![topic]);
            with!(DescribeShareGroupOffsetsResponse, groups = vec![group])
        });
        response_gets_copy::<OffsetFetchRequest>(|name| {
            use offset_fetch_response::{
                OffsetFetchResponseGroup, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
            };
            let topic = OffsetFetchResponseTopic::default().with_name(text(name));
            let topic_of_group = OffsetFetchResponseTopics::default().with_name(text(name));
            let group = OffsetFetchResponseGroup::default().with_topics(vec![topic_of_group]);
            OffsetFetchResponse::default()
                .with_topics(vec![topic])
                .with_groups(vec![group])
        });
    }

    fn acl_resource(
        kind: i8,
        name: &str,
        pattern: PatternType,
    ) -> describe_acls_response::DescribeAclsResource {
        describe_acls_response::DescribeAclsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_pattern_type(pattern.number())
    }

    #[test]
    fn a_source_acl_on_all_topics_becomes_an_acl_on_the_mirrors_topic_prefix() {
        let on_all_groups = acl_resource(GROUP, "*", PatternType::Literal);
        let on_all_topics = acl_resource(TOPIC, "*", PatternType::Literal);
        let mut response = DescribeAclsResponse::default()
            .with_resources(vec![on_all_topics, on_all_groups.clone()]);

        DescribeAclsRequest::add_prefix(&mut response, &prefix());

        let on_prefix = acl_resource(TOPIC, "east.", PatternType::Prefixed);
        assert_eq!(response.resources, [on_prefix, on_all_groups]);
    }

    #[test]
    fn a_log_start_offset_is_raised_to_where_mirroring_starts_only_if_the_broker_returned_one() {
        use list_offsets::{
            EARLIEST, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest,
            ListOffsetsResponse, ListOffsetsTopic, ListOffsetsTopicResponse,
        };

        for (timestamp, is_for_starts) in [(EARLIEST, true), (-1, false), (1_000, false)] {
            let partition = with!(ListOffsetsPartition, timestamp = timestamp);
            let topic = with!(ListOffsetsTopic, partitions = vec![partition]);
            let request = with!(ListOffsetsRequest, topics = vec![topic]);
            assert_eq!(request.asks_for_log_starts(), is_for_starts);
        }

        let response = |offsets: [i64; 3]| {
            let listed = offsets.map(|offset| with!(ListOffsetsPartitionResponse, offset = offset));
            let topic = with!(ListOffsetsTopicResponse, partitions = listed.to_vec());
            with!(ListOffsetsResponse, topics = vec![topic])
        };
        let mut starts = response([-1, 3, 70]);
        ListOffsetsRequest::raise_log_starts(&mut starts, &|_| 50);
        assert_eq!(starts, response([-1, 50, 70]));
    }
}
