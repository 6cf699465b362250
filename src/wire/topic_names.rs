//! Finds the names of topics in the messages that a source gets and sends. Must not know why names
//! change.

use std::any::Any;
use std::sync::Arc;

use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeAclsResponse,
    DescribeConfigsRequest, DescribeConfigsResponse, DescribeShareGroupOffsetsResponse,
    DescribeTransactionsResponse, MetadataRequest, MetadataResponse, OffsetFetchResponse,
};
use kafka_protocol::protocol::StrBytes;
use truemirror_domain::access::acls::PatternType;
use truemirror_domain::topics::prefix::TopicPrefix;

use crate::api::admin::text;
use crate::api::fetch::{FetchRequest, FetchResponse};
use crate::api::leader_epoch::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use crate::api::list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
use crate::api::producers::{DescribeProducersRequest, DescribeProducersResponse};

/// The resource type of topics, in ACLs and in configs.
const TOPIC: i8 = 2;

/// A field with the name of a topic.
trait Name {
    fn change(&mut self, new: &dyn Fn(&str) -> Arc<str>);
}

impl Name for Arc<str> {
    fn change(&mut self, new: &dyn Fn(&str) -> Arc<str>) {
        // A Fetch by topic ids has no names.
        if !self.is_empty() {
            *self = new(self);
        }
    }
}

impl Name for StrBytes {
    fn change(&mut self, new: &dyn Fn(&str) -> Arc<str>) {
        *self = text(&new(self));
    }
}

/// The request with the names of the originals; `None` if it has no names. Requests for committed
/// offsets ask for all topics.
pub fn without_prefix(request: &dyn Any, prefix: &TopicPrefix) -> Option<Box<dyn Any>> {
    let new = |name: &str| prefix.at_source(name).into();
    macro_rules! requests {
        ($($message:ident: $kind:ty => $($names:expr),+;)+) => {$(
            if let Some(mut $message) = request.downcast_ref::<$kind>().cloned() {
                $($names.for_each(|name| name.change(&new));)+
                return Some(Box::new($message));
            }
        )+};
    }
    requests! {
        it: FetchRequest => it.topics.iter_mut().map(|one| &mut one.topic), it.forgotten_topics_data.iter_mut().map(|one| &mut one.topic);
        it: ListOffsetsRequest => it.topics.iter_mut().map(|one| &mut one.name);
        it: OffsetForLeaderEpochRequest => it.topics.iter_mut().map(|one| &mut one.topic);
        it: DescribeProducersRequest => it.topics.iter_mut().map(|one| &mut one.name);
        it: MetadataRequest => it.topics.iter_mut().flatten().flat_map(|one| &mut one.name).map(|name| &mut name.0);
        it: DescribeConfigsRequest => it.resources.iter_mut().filter(|one| one.resource_type == TOPIC).map(|one| &mut one.resource_name);
        it: CreateAclsRequest => it.creations.iter_mut().filter(|one| one.resource_type == TOPIC).map(|one| &mut one.resource_name);
        it: DescribeAclsRequest => it.resource_name_filter.iter_mut().filter(|_| it.resource_type_filter == TOPIC);
        it: DeleteAclsRequest =>
            it.filters.iter_mut().filter(|one| one.resource_type_filter == TOPIC).flat_map(|one| &mut one.resource_name_filter);
    }
    None
}

/// Gives a response the names of the copies.
pub fn add_prefix(response: &mut dyn Any, prefix: &TopicPrefix) {
    let new = |name: &str| prefix.copy(name);
    macro_rules! responses {
        ($($message:ident: $kind:ty => $($names:expr),+;)+) => {$(
            if let Some($message) = response.downcast_mut::<$kind>() {
                $($names.for_each(|name| name.change(&new));)+
            }
        )+};
    }
    responses! {
        it: FetchResponse => it.responses.iter_mut().map(|one| &mut one.topic);
        it: ListOffsetsResponse => it.topics.iter_mut().map(|one| &mut one.name);
        it: OffsetForLeaderEpochResponse => it.topics.iter_mut().map(|one| &mut one.topic);
        it: DescribeProducersResponse => it.topics.iter_mut().map(|one| &mut one.name);
        it: MetadataResponse => it.topics.iter_mut().flat_map(|one| &mut one.name).map(|name| &mut name.0);
        it: DescribeConfigsResponse => it.results.iter_mut().filter(|one| one.resource_type == TOPIC).map(|one| &mut one.resource_name);
        it: DescribeTransactionsResponse => it.transaction_states.iter_mut().flat_map(|one| &mut one.topics).map(|one| &mut one.topic.0);
        it: DescribeShareGroupOffsetsResponse => it.groups.iter_mut().flat_map(|one| &mut one.topics).map(|one| &mut one.topic_name.0);
        it: OffsetFetchResponse =>
            it.topics.iter_mut().map(|one| &mut one.name.0),
            it.groups.iter_mut().flat_map(|one| &mut one.topics).map(|one| &mut one.name.0);
    }
    let acls = response
        .downcast_mut::<DescribeAclsResponse>()
        .into_iter()
        .flat_map(|it| &mut it.resources);
    for one in acls.filter(|one| one.resource_type == TOPIC) {
        // A right on all topics of the source is no right on the destination's own topics.
        match one.resource_name.as_str() == "*" && one.pattern_type == PatternType::Literal.number()
        {
            true => {
                (one.resource_name, one.pattern_type) =
                    (text(prefix.text()), PatternType::Prefixed.number())
            }
            false => one.resource_name.change(&new),
        }
    }
}
