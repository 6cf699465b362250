//! The transaction coordinator of the in-memory Kafka cluster. It derives open transactions from
//! the logs, from their first record to their first marker, and every broker can respond for it.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_transactions_response::{self as described, TopicData};
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse, ProducerId, TransactionalId,
};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use super::State;

/// Returns the transactional id of a producer. Every simulated producer has one.
fn transactional_id(producer: ProducerId) -> TransactionalId {
    text(&format!("application-{}", producer.0))
}

impl State {
    /// The partitions in which each producer has a transaction open.
    fn open_transactions(&self) -> BTreeMap<ProducerId, Vec<TopicData>> {
        let mut by_producer = BTreeMap::<_, Vec<_>>::new();
        for (name, topic) in &self.topics {
            for (index, partition) in (0..).zip(&topic.partitions) {
                let producers = partition.log.producers().iter();
                let ongoing =
                    producers.filter(|(_, known)| known.open_from.is_some() && !known.is_hanging);
                for (id, _) in ongoing {
                    let added = TopicData::default()
                        .with_topic(text(name))
                        .with_partitions(vec![index]);
                    by_producer.entry(ProducerId(id.0)).or_default().push(added);
                }
            }
        }
        by_producer
    }

    /// Lists the producers in the filter, or without a filter those with an open transaction.
    pub(super) fn list_transactions(
        &self,
        request: ListTransactionsRequest,
    ) -> ListTransactionsResponse {
        let by_producer = self.open_transactions();
        let mut producers = request.producer_id_filters;
        if producers.is_empty() {
            producers.extend(by_producer.keys());
        }

        let states = producers.into_iter().map(|id| {
            let state = if by_producer.contains_key(&id) {
                "Ongoing"
            } else {
                "CompleteCommit"
            };
            TransactionState::default()
                .with_transactional_id(transactional_id(id))
                .with_producer_id(id)
                .with_transaction_state(state.into())
        });
        ListTransactionsResponse::default().with_transaction_states(states.collect())
    }

    pub(super) fn describe_transactions(
        &self,
        request: DescribeTransactionsRequest,
    ) -> DescribeTransactionsResponse {
        let by_producer = self.open_transactions();
        let states = request.transactional_ids.into_iter().map(|name| {
            let ongoing = by_producer
                .iter()
                .find(|(id, _)| transactional_id(**id) == name);
            let state = described::TransactionState::default().with_transactional_id(name);
            match ongoing {
                Some((id, topics)) => state
                    .with_producer_id(*id)
                    .with_transaction_state("Ongoing".into())
                    .with_topics(topics.clone()),
                None => state.with_error_code(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND.0),
            }
        });
        DescribeTransactionsResponse::default().with_transaction_states(states.collect())
    }
}
