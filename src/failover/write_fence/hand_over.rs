//! Warns if a pair cannot keep the write fence of a switch when it copies back: only a super user
//! writes behind that fence. Must not change an ACL.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::topics::write_fence::KEEP_FENCE;
use truemirror_kafka::admin::permissions::{ALTER_CONFIGS, CLUSTER_ACTION, CREATE, lacks};
use truemirror_sync::access::acl_error::AclError;

use super::WriteFence;

/// The time limit of the test for a super user. Producers wait meanwhile.
const EXEMPTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The kind of truemirror's user at the source, unless it is known to be a super user.
#[derive(Clone, Copy)]
enum User {
    Ordinary,
    Unknown,
}

impl WriteFence {
    /// The warning of a switch whose fence on these topics is in force.
    pub(crate) async fn hand_over_warning(&self, topics: &[Arc<str>]) -> Option<String> {
        self.context.states.pairing(&self.context.mirror)?;

        let is_exempt = self.denials().is_exempt(topics.first()?);
        match timeout(EXEMPTION_TIMEOUT, is_exempt).await {
            Ok(Ok(true)) => None,
            Ok(Ok(false)) => Some(self.warning_for(User::Ordinary)),
            Ok(Err(_)) | Err(_) => Some(self.warning_for(User::Unknown)),
        }
    }

    /// The warning of a dry run. A missing right proves an ordinary user, but only a fence that is
    /// in force tells a super user from a user with all rights.
    pub(crate) async fn hand_over_forecast(&self) -> Option<String> {
        self.context.states.pairing(&self.context.mirror)?;
        if let Err(AclError::NoAuthorizer(_)) = self.denials().existing().await {
            return None;
        }

        let operations = [ALTER_CONFIGS, CLUSTER_ACTION, CREATE];
        let user = match self.cluster_rights().await {
            Ok(rights) if operations.iter().any(|needed| lacks(rights, *needed)) => User::Ordinary,
            Ok(_) | Err(_) => User::Unknown,
        };
        Some(self.warning_for(user))
    }

    fn warning_for(&self, user: User) -> String {
        let source = self.context.source.name();
        let condition = match user {
            User::Ordinary => format!("truemirror is no super user at {source}, so"),
            User::Unknown => format!("unless truemirror is a super user at {source},"),
        };
        format!(
            "{condition} the write fence will deny each writer by name.\n  \
             That is enough, unless User:* may write, or a program such as Strimzi's User Operator \
             removes ACLs.\n  {KEEP_FENCE}"
        )
    }
}
