//! Warns if the write fence of a switch would stop working once the reverse mirror starts. Only a
//! superuser can write through an ACL that denies Write to all users, so a mirror with any other
//! principal replaces it with one deny ACL per producer, which is not always possible. This file
//! changes no ACLs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::topics::write_fence::{FenceWeakness, KEEP_FENCE};
use truemirror_sync::access::acl_error::AclError;

use super::WriteFence;

/// The timeout of each check, because producers are waiting during a switch.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl WriteFence {
    /// Returns the warning for a real switch, whose fence on these topics is in force. There is
    /// none if the fence does not apply to truemirror, which shows that it is a superuser.
    pub(crate) async fn hand_over_warning(&self, topics: &[Arc<str>]) -> Option<String> {
        let warning = self.hand_over_forecast(topics).await?;

        let exemption = timeout(CHECK_TIMEOUT, self.denials().is_exempt(topics.first()?)).await;
        let is_superuser = matches!(exemption, Ok(Ok(true)));
        (!is_superuser).then_some(warning)
    }

    /// Returns the warning for a dry run. Without a fence in force, truemirror cannot test whether
    /// it is a superuser, so the warning is worded as a condition.
    pub(crate) async fn hand_over_forecast(&self, topics: &[Arc<str>]) -> Option<String> {
        self.context.states.pairing(&self.context.mirror)?;

        let source = &self.context.source;
        let acls = match timeout(CHECK_TIMEOUT, self.denials().all_acls()).await {
            Ok(Ok(acls)) => Some(acls),
            Ok(Err(AclError::NoAuthorizer(_))) => return None,
            Ok(Err(_)) | Err(_) => None,
        };

        let cause = match FenceWeakness::find(acls.as_ref(), topics, source.tools().server())? {
            FenceWeakness::UnknownAcls => "its ACLs could not be checked".to_owned(),
            FenceWeakness::WildcardWriter => {
                "an ACL allows User:* to write. Allow Write only to named principals".to_owned()
            }
            FenceWeakness::Strimzi => format!("Strimzi removes its ACLs.\n  {KEEP_FENCE}"),
        };
        Some(format!(
            "unless truemirror is a superuser on {}, the write fence may not last: {cause}",
            source.name()
        ))
    }
}
