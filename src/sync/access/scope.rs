//! Reads the facts from which `domain::sync_scope` decides which ACLs and quotas a mirror may
//! change.

use std::collections::BTreeSet;

use truemirror_config::AclFilter;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::sync_scope::{KnownTopics, Scope, ScopeFacts};
use truemirror_kafka::admin::acls::describe_acls;
use truemirror_kafka::cluster::{Lane, Topics};

use super::acl_error::{AclError, acl_error};
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;

/// Returns all ACLs of one cluster. If truemirror may not read them, the error suggests the grant
/// of `operation` on the cluster.
pub(super) async fn read_acls(
    context: &MirrorContext,
    side: Side,
    operation: &str,
) -> Result<BTreeSet<AclRule>, AclError> {
    let connection = context.clusters()[side].any(Lane::Control).await?;
    let acls = describe_acls(&connection, context.request_timeout).await;
    acls.map_err(|error| acl_error(&context.tools(side), &error, operation))
}

pub(super) struct ScopeReading {
    acls: BySide<BTreeSet<AclRule>>,
    topics: KnownTopics,
    logins: BySide<Option<String>>,
}

impl ScopeReading {
    /// Completes the ACLs of both clusters with the topics.
    pub(super) async fn with_topics(
        context: &MirrorContext,
        acls: BySide<BTreeSet<AclRule>>,
    ) -> Result<Self, RoundError> {
        let listing = context.destination.refresh(Topics::All).await;
        let listing = listing.map_err(RoundError::unreached)?;

        // A topic's state record is written before its copy is created. The records are looked up
        // after the listing, so that a new copy does not look like somebody else's topic.
        let topics = KnownTopics {
            recorded: context.states.model().recorded_topics(&context.mirror),
            listed: BySide {
                source: context.topics.borrow().topics.keys().cloned().collect(),
                destination: listing.topics.keys().cloned().collect(),
            },
        };
        Ok(Self {
            acls,
            topics,
            logins: BySide::from_fn(|side| context.tools(side).own_principal()),
        })
    }

    /// `copied` has the ACLs that this mirror or the opposite one has recorded.
    pub(super) fn scope<'r>(
        &'r self,
        context: &'r MirrorContext,
        filter: &'r AclFilter,
        copied: BTreeSet<AclRule>,
    ) -> Scope<'r> {
        Scope::new(ScopeFacts {
            selection: filter,
            acls: self.acls.as_ref(),
            topics: self.topics.clone(),
            copied,
            is_pair: context.states.pairing(&context.mirror).is_some(),
            state_topic: context.states.configured_topic(),
            logins: self.logins.as_ref().map(Option::as_deref),
        })
    }
}
