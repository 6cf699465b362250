//! What `check` and `plan` need to know about `read_only = "acl"`, where a Deny ACL keeps producers
//! from writing to the mirrored topics. truemirror must be a superuser to write despite that ACL.

use std::collections::BTreeSet;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::reasons::Code;
use truemirror_domain::topics::read_only::probe_group;
use truemirror_kafka::admin::acls::no_super_user;
use truemirror_readiness::Finding;

use super::{Connected, blocker};

const OR_DETECT: &str = "or set mirror.read_only = \"detect\"";

/// The ACLs of the destination, which must have an authorizer.
pub(crate) async fn acls(destination: &Connected) -> Result<BTreeSet<AclRule>, Finding> {
    destination.acls().await?.ok_or_else(|| {
        let name = destination.name();
        let text = format!("{name} has no authorizer: truemirror cannot deny Write");
        let remedy = format!("set authorizer.class.name on its brokers, {OR_DETECT}");
        blocker(Code::NotFenced, text, remedy)
    })
}

/// Fails if a broker proves that truemirror's principal is not a superuser. Only a test ACL could
/// prove that it is one, and no preview creates that.
pub(crate) async fn may_be_superuser(destination: &Connected) -> Result<(), Finding> {
    let group = probe_group(rand::random());

    for (broker, connection) in &destination.brokers {
        let proof = no_super_user(connection, &group, destination.time_limit).await;
        if let Some(proof) = proof.map_err(|error| destination.refused(&error, "Describe"))? {
            let text = format!(
                "truemirror's principal is not a superuser on broker {broker} ({proof}). The ACL \
                 would also block truemirror, so truemirror does not deny Write"
            );
            let remedy = format!(
                "add it to super.users on all brokers and controllers of {}, {OR_DETECT}",
                destination.name()
            );
            return Err(blocker(Code::NotFenced, text, remedy));
        }
    }
    Ok(())
}
