//! The readiness rule for the grant on the rescue topics. It asks for the grant long before a
//! repair has to wait for it.

use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::topics::rescue::RESCUE_PREFIX;
use truemirror_kafka::cluster::tools::PREFIXED;

use crate::facts::mirror::MirrorFacts;
use crate::verdict::{Finding, Severity};

/// True if this site's configuration can make truemirror create rescue topics on that cluster.
pub(crate) fn may_rescue_on(facts: &MirrorFacts<'_>, side: Side) -> bool {
    let policy = &facts.setup.mirror.policy;
    let rescues = policy.rescue && policy.on_divergence != OnDivergence::Fail;
    let has_both_sites = facts.setup.fences_standby.is_some();

    facts.is_local
        && (rescues || policy.keep_deleted.is_some())
        && (side == Side::Destination || has_both_sites)
}

pub(crate) fn rescue_grant_finding(facts: &MirrorFacts<'_>, side: Side) -> Option<Finding> {
    if facts.details.may_rescue[side].value() != Some(&false) {
        return None;
    }

    let mut operations = vec!["Create", "Write", "Read", "Describe"];
    operations.extend(facts.setup.mirror.policy.keep_deleted.map(|_| "Delete"));
    let cluster = facts.cluster(side);
    let resource = [["--topic", RESCUE_PREFIX], PREFIXED].concat();

    let text = format!(
        "{} denies truemirror access to the rescue topics, so a repair there would wait",
        cluster.name()
    );
    let remedy = cluster.tools.remedy(&operations, &resource);
    let finding = Finding::new(Severity::ActionNeeded, Code::RightsMissing, text, remedy);
    Some(finding.granted_by(&cluster.tools))
}
