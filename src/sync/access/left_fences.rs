//! Removes leftover write fences from the cluster that a command has chosen. A switch can leave an ACL that denies Write to all
//! users on the old cluster. Normally the reverse mirror takes that ACL over by listing it in the
//! topic's state record, and removes it when mirroring of the topic is stopped. This file handles a
//! failover that sends the clients back before that has happened.
//!
//! Only the state records on the other cluster can tell a fence from an identical ACL of an
//! administrator, and that cluster may be down. A failover must make its topics writable, so the
//! ACL stays only if it is known to be an administrator's.

use std::sync::Arc;

use tracing::warn;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::names::abridged;
use truemirror_domain::topics::read_only::rule;
use truemirror_domain::topics::write_fence::is_taking_over;

use super::acl_error::AclError;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;

/// The maximum number of topics that a message names.
const NAMED: usize = 5;

/// Why stopped topics may still have a write fence. The text says what the operator must do.
#[derive(Debug, thiserror::Error)]
pub enum LiftError {
    #[error(
        "the topics are stopped, but truemirror cannot check for a write fence on {cluster}: \
         {error}; run the command again"
    )]
    Unread { cluster: String, error: String },
    #[error(
        "the topics are stopped, but truemirror cannot remove the write fence for {topics} on \
         {cluster}; try again, or run: {command}"
    )]
    NotRemoved {
        topics: String,
        cluster: String,
        command: String,
    },
    #[error(
        "the write fence on {cluster} stays, because a switch to {other} may still complete; start \
         truemirror at {other}, and run the command again"
    )]
    InUse { cluster: String, other: String },
}

/// Removes the leftover fences from these topics, whose mirroring has been stopped. Does nothing
/// for a mirror without a reverse mirror.
pub async fn lift(context: &MirrorContext, mut topics: Vec<Arc<str>>) -> Result<(), LiftError> {
    let mirror = &context.mirror;
    let Some(pairing) = context.states.pairing(mirror) else {
        return Ok(());
    };
    let destination = &pairing.names.destination;
    let denials = context.destination_denials();

    let existing = match denials.existing().await {
        Ok(existing) => existing,
        Err(AclError::NoAuthorizer(_)) => return Ok(()),
        // If truemirror is not permitted to read the ACLs of this cluster, it cannot have set a
        // fence there either.
        Err(AclError::Round(RoundError::Failed(_) | RoundError::AlreadyLogged(_))) => return Ok(()),
        Err(AclError::Round(RoundError::Unreached(error) | RoundError::Retriable(error))) => {
            return Err(LiftError::Unread {
                cluster: destination.to_string(),
                error,
            });
        }
    };

    // Skip the ACLs that the state records already account for. They are either removed when
    // mirroring of their topic stops, or were synced from the source.
    let model = context.states.model();
    let copied = model.copied_acls(mirror);
    topics.retain(|topic| {
        let record = model.topic(mirror, topic).unwrap_or_default();
        let is_recorded = record.write_denied || is_taking_over(&record);
        existing.contains(&rule(topic)) && !is_recorded && !copied.contains(&rule(topic))
    });
    if topics.is_empty() {
        return Ok(());
    }

    // If the reverse mirror's state records on the other cluster cannot be read, every remaining
    // ACL counts as a fence: the failover must make the topics writable. The warning below tells
    // the operator.
    if pairing.read_to_end().await {
        let fenced = pairing.their_fences();
        topics.retain(|topic| fenced.contains_key(topic));

        // Whether the command has overtaken a switch shows only once its record has been read.
        context.states.read_to_end(context.request_timeout).await;
        if let Some(switch) = pairing.records().their_running_switch()
            && topics.iter().any(|topic| switch.has(topic))
        {
            return Err(LiftError::InUse {
                cluster: destination.to_string(),
                other: pairing.names.source.clone(),
            });
        }
    }
    if topics.is_empty() {
        return Ok(());
    }

    let rules: Vec<AclRule> = topics.iter().map(rule).collect();
    let names = abridged(&topics, NAMED);
    if denials.remove(&rules).await.is_err() {
        return Err(LiftError::NotRemoved {
            topics: names,
            cluster: destination.to_string(),
            command: context.destination.tools().allow_writes_to_each(&topics),
        });
    }

    warn!(
        %mirror, topics = names,
        "the command removed an ACL that denied Write to all users on {destination}, because it \
         looked like the write fence of a switch. If an administrator had locked these topics, \
         recreate the ACL"
    );
    Ok(())
}
