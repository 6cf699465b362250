//! The sentences that explain what `truemirror init` has decided: the repair policy, the write
//! fence, ACL sync and the handling of new topics. The same text appears as comments in the
//! generated file and in the summary on the screen.

use std::collections::BTreeSet;

use truemirror_config::is_topic_name;
use truemirror_kafka::admin::acls::AclSupport;

use super::draft::{Detected, Draft, KEEP_DELETED};

/// The value of `on_divergence` at one site, and its effect.
pub(super) struct Repair {
    pub(super) policy: &'static str,
    pub(super) effect: String,
}

/// The repair policy for `standby` in a pair. These values are also the defaults for a pair.
pub(super) fn repair_in_pair(standby: &Detected) -> Repair {
    let name = &standby.name;
    let (policy, removal) = if standby.takeover.is_some() {
        ("truncate", "TRUNCATES the log")
    } else {
        ("recreate", "DELETES the topic and mirrors it again")
    };
    Repair {
        policy,
        effect: format!(
            "If {name} diverges while it is the standby, truemirror saves its extra records to a \
             rescue topic, then {removal}."
        ),
    }
}

pub(super) fn repair_without_pair(destination: &Detected) -> Repair {
    let name = &destination.name;
    Repair {
        policy: "fail",
        effect: format!(
            "If records exist only on {name}, their partition becomes FAILED, and truemirror \
             removes nothing."
        ),
    }
}

/// True if the standby gets a write fence. That is an ACL, so it needs an authorizer. In a
/// pair, either cluster can be the standby, so one authorizer is enough.
fn has_write_fence(draft: &Draft, destination: &Detected) -> bool {
    if draft.settings.is_pair {
        return draft.source.has_acls() || destination.has_acls();
    }
    destination.has_acls() && !destination.has_iam
}

pub(super) fn write_fence(draft: &Draft, destination: &Detected) -> String {
    if !draft.settings.is_pair {
        let name = &destination.name;
        return if has_write_fence(draft, destination) {
            format!(
                "A write fence (an ACL) keeps producers from writing to a topic on {name} until it \
                 is switched."
            )
        } else {
            format!(
                "There is no write fence: if a producer writes to a mirrored topic on {name}, that \
                 partition becomes FAILED."
            )
        };
    }
    if !has_write_fence(draft, destination) {
        return "There is no write fence, because the clusters have no authorizer: producers can \
         write to the standby."
            .to_owned();
    }

    let fence = "A write fence (an ACL) keeps producers from writing to the standby";
    let mut clusters = [&draft.source, destination].into_iter();
    match clusters.find(|cluster| !cluster.has_acls()) {
        Some(open) => format!("{fence}, except on {}, which has no authorizer.", open.name),
        None => format!("{fence}."),
    }
}

pub(super) fn acls(draft: &Draft, destination: &Detected) -> String {
    let name = &destination.name;
    if draft.settings.copies_acls {
        return format!("ACLs are synced, so applications have access on {name} after a switch.");
    }

    let source = &draft.source.name;
    let grant = format!("grant your applications access on {name}");
    match (draft.source.acl_support, destination.acl_support) {
        (_, AclSupport::NoAuthorizer) => {
            format!("ACLs are not synced, because {name} does not use them.")
        }
        (_, AclSupport::NoApi) => {
            format!("ACLs are not synced, because {name} does not support ACL requests: {grant}.")
        }
        (AclSupport::NoAuthorizer, AclSupport::Acls) => {
            format!("ACLs are not synced, because {source} has no authorizer: {grant}.")
        }
        (AclSupport::NoApi, AclSupport::Acls) => {
            format!("ACLs are not synced, because {source} does not support ACL requests: {grant}.")
        }
        (AclSupport::Acls, AclSupport::Acls) => {
            format!("ACLs are not synced: {grant}, or set mirror.acls.include.")
        }
    }
}

pub(super) fn new_topics(draft: &Draft) -> String {
    let name = &draft.source.name;
    let is_name = |pattern: &String| is_topic_name(&pattern.replace(r"\.", "."));
    if draft.topics.iter().all(is_name) {
        format!(
            "Topics are listed by name: a new topic on {name} is not mirrored until you add it to \
             mirror.topics.include."
        )
    } else {
        format!("A new topic on {name} is mirrored if it matches mirror.topics.include.")
    }
}

/// Returns a warning about the port on which truemirror serves the other brokers during a takeover.
/// `None` if takeovers are not configured, or if client certificates protect the port.
pub(super) fn takeover_port(cluster: &Detected) -> Option<String> {
    let name = &cluster.name;
    let keys = cluster.takeover.as_ref()?;
    if keys.allows_anonymous() {
        return Some(format!(
            "The takeover.bind port at {name} serves records without authentication: allow only \
             the brokers to reach it."
        ));
    }
    keys.has_login().then(|| {
        format!("The inter-broker password of {name} is not tested until the first takeover.")
    })
}

fn deleted_topics(draft: &Draft) -> Option<String> {
    draft.settings.sets_keep_deleted().then(|| {
        format!(
            "keep_deleted is \"{KEEP_DELETED}\":\n    The standby DELETES its copy of a deleted \
             topic after this time, unless the deletion looks like an accident."
        )
    })
}

/// Returns the summary of all decisions for the screen.
pub(super) fn summary(drafts: &[Draft], destination: &Detected) -> String {
    let repair_lines = |cluster: &Detected, Repair { policy, effect }| {
        format!(
            "On {}, on_divergence is \"{policy}\":\n    {effect}",
            cluster.name
        )
    };

    let mut lines = Vec::new();
    for draft in drafts {
        let clusters = [&draft.source, destination];
        if draft.settings.is_pair {
            lines.extend(clusters.map(|cluster| repair_lines(cluster, repair_in_pair(cluster))));
        } else {
            lines.push(
                "This configuration mirrors in one direction. For failback, run init with --pair."
                    .to_owned(),
            );
            lines.push(repair_lines(destination, repair_without_pair(destination)));
        }
        lines.extend(deleted_topics(draft));
        lines.extend([
            write_fence(draft, destination),
            acls(draft, destination),
            new_topics(draft),
        ]);
        lines.extend(clusters.into_iter().filter_map(takeover_port));
    }

    // Several mirrors share most lines.
    let mut seen = BTreeSet::new();
    lines.retain(|line| seen.insert(line.clone()));
    format!("  {}\n", lines.join("\n  "))
}
