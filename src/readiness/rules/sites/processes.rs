//! The readiness rules for the truemirror processes of a mirror: none is running, one is too old,
//! or one cannot reach a broker or another process. The facts come from the processes' consumer
//! group, in which each member publishes its version, its mirrors and what it cannot reach.

use std::sync::Arc;

use truemirror_domain::address::Address;
use truemirror_domain::assign::offers::{Duty, Offer, Offers, Target};
use truemirror_domain::assign::paths::{blocked_listeners, unreached_owner};
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::reasons::Code;
use truemirror_domain::release::{OlderVersion, check_version};
use truemirror_domain::side::BySide;
use truemirror_kafka::membership::Identity;
use truemirror_kafka::membership::described::DescribedMember;

use crate::depth::Depth;
use crate::facts::mirror::MirrorFacts;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::describe_command;
use crate::verdict::Severity::{self, ActionNeeded, Blocker, Wait};
use crate::verdict::{Finding, Process, Verdict};

const OPEN_PORT: &str = "open this port between the two hosts and check [peers.security], or stop \
                         one of the two processes";

const CHECK_HOST: &str = "to find the cause, run on that host: truemirror check";

const PROCESSES: Check = Check {
    severity: Severity::Note,
    subject: "whether its processes are running",
};

pub(super) fn process_in_words(members: &[Identity], id: &str) -> String {
    match members.iter().find(|member| *member.sidecar_id == *id) {
        Some(member) => format!("process {id} ({})", member.advertised),
        None => format!("process {id}"),
    }
}

/// Explains why a switch or failover of the mirror could not complete now: one of its processes
/// cannot reach the listener of another. `None` if there is no such problem.
pub fn blocked_stop(members: &[Identity], offers: &Offers, mirror: &str) -> Option<String> {
    let (from, to) = blocked_listeners(offers, mirror).next()?;
    Some(format!(
        "{} cannot reach the listener of {}, so the command cannot complete. Try again in a \
         minute, after the processes have rebalanced; or {OPEN_PORT}",
        process_in_words(members, from),
        process_in_words(members, to)
    ))
}

/// Explains why the process `id` cannot forward a command to a process that runs the mirror; `None`
/// if it can.
pub fn blocked_command(
    members: &[Identity],
    offers: &Offers,
    id: &str,
    mirror: &str,
) -> Option<String> {
    let owner = unreached_owner(offers, id, mirror)?;
    Some(format!(
        "{} cannot reach the listener of {}, which runs the mirror. Try again with that address as \
         --server; or {OPEN_PORT}",
        process_in_words(members, id),
        process_in_words(members, owner)
    ))
}

/// The finding for a mirror whose only process runs on this host, but refuses connections. Kafka
/// still lists a stopped process as a group member until its session times out, so the group does
/// not show this.
pub fn stopped_process(verdict: &Verdict) -> Finding {
    let site = &verdict.destination.name;
    let text =
        format!("the truemirror process at {site} has just stopped, so nothing is being mirrored");
    let remedy = "check its log for the cause, and restart it on this host";
    Finding::new(Blocker, Code::NoProcess, text, remedy)
}

/// The finding for a process that cannot reach the destination, which other processes reach. It
/// cannot join their group, so the group does not show this.
pub fn cut_off_process(listener: &Address, destination: &str) -> Finding {
    let process = format!("the process at {listener}");
    broken_path(ActionNeeded, &process, destination, CHECK_HOST)
}

/// The processes that are configured with the mirror; `None` if they are unknown.
pub(crate) fn processes(facts: &MirrorFacts<'_>) -> Option<Vec<Process>> {
    let duty = Duty::Mirror(Arc::clone(facts.mirror));
    let has_mirror = |offer: &Offer| offer.takes(&duty) || offer.paths.withdrawn.contains(&duty);

    let members = facts.destination.members.value()?;
    let processes = members
        .iter()
        .filter(|member| member.offer.as_ref().is_none_or(has_mirror))
        .map(|member| Process {
            id: member.identity.sidecar_id.to_string(),
            host: member.host.clone(),
            listener: member.identity.advertised.to_string(),
            host_name: member.page.as_ref().map(|page| page.host_name.to_string()),
            page: member.page.as_ref().map(|page| page.url.to_string()),
        });
    Some(processes.collect())
}

pub(crate) fn process_findings(facts: &MirrorFacts<'_>, unchecked: &mut Unchecked) -> Vec<Finding> {
    if has_no_process(facts) {
        return Vec::from_iter(no_process(facts));
    }

    // The less thorough readiness check of `truemirror check` skips this, because that command
    // reports separately if the processes' group cannot be read.
    if facts.situation.depth >= Depth::Lag {
        unchecked.known(PROCESSES, facts.destination.members.require());
    }
    path_findings(facts)
}

/// Returns a blocker if a process of this site, or of the other site of a pair, is too old. A site
/// that is down shows no members, so its version blocks nothing.
pub(crate) fn older_process(facts: &MirrorFacts<'_>) -> Option<Finding> {
    // Without a pair, a group of the same name on the source belongs to another deployment.
    let other_site = (facts.link() == Some(Link::Mutual)).then_some(facts.source);
    let mut sites = [facts.destination].into_iter().chain(other_site);

    let older = sites.find_map(|site| {
        site.members.value()?.iter().find_map(|member| {
            let process = format!("process {} at {}", member.identity.sidecar_id, site.name());
            check_version(process, &member.identity.version).err()
        })
    })?;
    Some(Finding::new(
        Blocker,
        Code::OlderVersion,
        older.fact,
        OlderVersion::REMEDY,
    ))
}

/// True if it is known that no running process is configured with the mirror.
pub(crate) fn has_no_process(facts: &MirrorFacts<'_>) -> bool {
    if let Some(processes) = processes(facts) {
        return processes.is_empty();
    }

    // The group could not be read, which is normal on a new cluster without a group coordinator.
    // But a running process would have created the state topic and saved its mirror there, so look
    // for that instead.
    match &facts.situation.pair {
        Some(pair) if !facts.is_local => {
            facts.destination.listing.is_known() && pair.local.plan.link == Link::NeverRan
        }
        Some(_) | None => {
            !facts.situation.is_in_process && facts.lacks_state_topic(facts.destination)
        }
    }
}

/// Says how to start the processes of the mirror.
pub(crate) fn run_step(facts: &MirrorFacts<'_>) -> String {
    match facts.pairing {
        Some(pairing) => pairing.names.run_step(),
        None => format!(
            "start truemirror on a host at {}, with mirror {} and group.id {}: truemirror run",
            facts.destination.name(),
            facts.mirror,
            facts.setup.group
        ),
    }
}

/// The advice for topics that are not being mirrored yet.
pub(crate) fn await_mirroring(facts: &MirrorFacts<'_>) -> String {
    if has_no_process(facts) {
        return run_step(facts);
    }
    if facts.is_local && facts.situation.is_in_process {
        return format!(
            "wait. To follow the progress, run: {}",
            describe_command(facts)
        );
    }

    // The process may in fact be dead. Kafka lists it as a group member until its session times
    // out, even across a broker restart.
    format!(
        "check again in a minute. If truemirror at {} has stopped, status will say so by then",
        facts.destination.name()
    )
}

fn no_process(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let (severity, effect) = if facts.leads() {
        (Blocker, "nothing is being mirrored")
    } else if facts.pairing.is_some() {
        (
            ActionNeeded,
            "nothing would be mirrored back after a switch",
        )
    } else {
        return None;
    };

    let site = facts.destination.name();
    let text = format!("truemirror is not running at {site}, so {effect}");
    let remedy = run_step(facts);
    Some(Finding::new(severity, Code::NoProcess, text, remedy))
}

fn path_findings(facts: &MirrorFacts<'_>) -> Vec<Finding> {
    let network = MirrorNetwork {
        mirror: facts.mirror,
        cluster_names: facts.names(),
        source_responds: facts.source.listing.is_known(),
    };

    // Kafka describes no members during a rebalance, which does not mend their broken paths.
    let Some(described) = facts.destination.members.value() else {
        return network.broken_paths(&facts.measured.members, &facts.measured.offers);
    };

    let members: Vec<_> = described
        .iter()
        .map(|member| member.identity.clone())
        .collect();
    let offer_of = |member: &DescribedMember| {
        Some((
            Arc::clone(&member.identity.sidecar_id),
            member.offer.clone()?,
        ))
    };
    let offers: Offers = described.iter().filter_map(offer_of).collect();
    network.broken_paths(&members, &offers)
}

/// What decides whether a broken path of a process matters to one mirror.
struct MirrorNetwork<'n> {
    mirror: &'n Arc<str>,
    cluster_names: BySide<&'n str>,
    /// True if the source has responded during this readiness check.
    source_responds: bool,
}

impl MirrorNetwork<'_> {
    fn broken_paths(&self, members: &[Identity], offers: &Offers) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (id, offer) in offers {
            let process = process_in_words(members, id);
            for target in offer.broken() {
                if let Target::Listener(other) = target
                    && offers.contains_key(other)
                {
                    let blocks_stop =
                        blocked_listeners(offers, self.mirror).any(|path| path == (id, other));
                    let severity = if blocks_stop { Blocker } else { ActionNeeded };
                    let listener = format!("the listener of {}", process_in_words(members, other));
                    findings.push(broken_path(severity, &process, &listener, OPEN_PORT));
                } else if let Some(broker) = self.broker_in_words(target) {
                    let offers_mirror = offer.mirrors.contains_key(self.mirror);
                    let severity = if offers_mirror { Wait } else { ActionNeeded };
                    findings.push(broken_path(severity, &process, &broker, CHECK_HOST));
                }
            }
        }
        findings
    }

    /// Describes `target` if it is a cluster or a broker of this mirror. It is also `None` for a
    /// source that this readiness check cannot reach either, because that has its own finding.
    fn broker_in_words(&self, target: &Target) -> Option<String> {
        let BySide {
            source,
            destination,
        } = self.cluster_names;
        match target {
            Target::Source(mirror) if mirror == self.mirror && self.source_responds => {
                Some(source.to_owned())
            }
            Target::SourceBroker(mirror, broker) if mirror == self.mirror => {
                Some(format!("broker {broker} of {source}"))
            }
            Target::DestinationBroker(broker) => Some(format!("broker {broker} of {destination}")),
            _ => None,
        }
    }
}

fn broken_path(severity: Severity, process: &str, target: &str, remedy: &str) -> Finding {
    let mut text = format!("{process} cannot reach {target}");
    if severity == ActionNeeded {
        text.push_str("; mirroring continues without this connection");
    }
    Finding::new(severity, Code::PathBroken, text, remedy)
}

#[cfg(test)]
mod tests {
    use truemirror_domain::assign::offers::Paths;
    use truemirror_domain::types::BrokerId;

    use super::*;

    /// Process `a` has these mirrors and a broken path. Process `b` has the mirror `m`.
    fn group(mirrors: &[&str], broken: Target) -> Offers {
        let offer = |mirrors: &[&str]| Offer::new("states", 1, mirrors.iter().copied());
        let paths = Paths {
            broken: [broken].into_iter().collect(),
            ..Paths::default()
        };
        let impaired = Offer {
            paths,
            ..offer(mirrors)
        };
        Offers::from([("a".into(), impaired), ("b".into(), offer(&["m"]))])
    }

    fn listener(id: &str) -> Target {
        Target::Listener(id.into())
    }

    #[test]
    fn a_broken_connection_blocks_a_switch_only_if_the_mirror_needs_it() {
        let source = |mirror: &str| Target::Source(mirror.into());
        let source_broker = |mirror: &str| Target::SourceBroker(mirror.into(), BrokerId(1));
        let destination_broker = || Target::DestinationBroker(BrokerId(1));

        // The second column says whether the source responds to the readiness check.
        let cases = [
            (group(&["m"], listener("b")), true, Some(Blocker)),
            (group(&["other"], listener("b")), true, Some(ActionNeeded)),
            (group(&["m"], listener("gone")), true, None),
            (group(&["m"], source("m")), true, Some(Wait)),
            (group(&["m"], source("m")), false, None),
            (group(&["m"], source("other")), true, None),
            (group(&["m"], source_broker("m")), false, Some(Wait)),
            (group(&["m"], source_broker("other")), true, None),
            (group(&["m"], destination_broker()), true, Some(Wait)),
            (
                group(&["other"], destination_broker()),
                true,
                Some(ActionNeeded),
            ),
        ];
        for (row, (offers, source_responds, expected)) in cases.into_iter().enumerate() {
            let network = MirrorNetwork {
                mirror: &"m".into(),
                cluster_names: BySide {
                    source: "east",
                    destination: "west",
                },
                source_responds,
            };
            let findings = network.broken_paths(&[], &offers);
            let severities: Vec<_> = findings.iter().map(|finding| finding.severity).collect();
            assert_eq!(severities, Vec::from_iter(expected), "row {row}");
        }
    }

    #[test]
    fn a_switch_or_failover_is_blocked_if_two_processes_of_its_mirror_cannot_connect() {
        let cases = [
            (group(&["m"], listener("b")), true),
            (group(&["other"], listener("b")), false),
            (group(&["m"], listener("gone")), false),
        ];
        for (row, (offers, expected)) in cases.iter().enumerate() {
            assert_eq!(
                blocked_stop(&[], offers, "m").is_some(),
                *expected,
                "row {row}"
            );
        }
    }

    #[test]
    fn a_command_is_blocked_if_it_cannot_be_forwarded_to_the_mirrors_process() {
        let cases = [
            (group(&["other"], listener("b")), true),
            (group(&["m"], listener("b")), false),
            (group(&["other"], listener("gone")), false),
        ];
        for (row, (offers, expected)) in cases.iter().enumerate() {
            assert_eq!(
                blocked_command(&[], offers, "a", "m").is_some(),
                *expected,
                "row {row}"
            );
        }
    }
}
