//! The findings about the processes of a mirror: none runs, or a path is broken.

use std::sync::Arc;

use truemirror_domain::assign::offers::{Duty, Offer, Offers, Target};
use truemirror_domain::assign::paths::{blocked_listeners, unreached_owner};
use truemirror_domain::reasons::Code;
use truemirror_kafka::membership::Identity;
use truemirror_kafka::membership::described::DescribedMember;

use crate::Severity::{Obstacle, Task, Wait};
use crate::direction::Direction;
use crate::{Finding, Process};

const OPEN_PORT: &str =
    "open this port between both hosts, and check [peers.security]; or end one of both processes";

fn named(members: &[Identity], id: &str) -> String {
    let found = members.iter().find(|one| *one.sidecar_id == *id);
    found.map_or_else(
        || format!("process {id}"),
        |one| format!("process {id} ({})", one.advertised),
    )
}

/// Why a stop of the mirror could not end now.
pub fn blocked_stop(members: &[Identity], offers: &Offers, mirror: &str) -> Option<String> {
    let (from, to) = blocked_listeners(offers, mirror).next()?;
    Some(format!(
        "{} cannot reach the listener of {}, so the stop could not end. Repeat the command when \
         the processes have moved their work, within a minute; or {OPEN_PORT}",
        named(members, from),
        named(members, to)
    ))
}

/// Why the process `id` cannot forward a command for the mirror.
pub fn blocked_command(
    members: &[Identity],
    offers: &Offers,
    id: &str,
    mirror: &str,
) -> Option<String> {
    let owner = unreached_owner(offers, id, mirror)?;
    Some(format!(
        "{} cannot reach the listener of {}, which has the mirror. Repeat the command with that \
         address as --server; or {OPEN_PORT}",
        named(members, id),
        named(members, owner)
    ))
}

impl Direction<'_> {
    pub(crate) fn processes(&self) -> Option<Vec<Process>> {
        let duty = Duty::Mirror(Arc::clone(self.mirror));
        let has_mirror = |offer: &Offer| {
            offer.takes(&duty)
                || offer
                    .paths
                    .as_ref()
                    .is_some_and(|paths| paths.withdrawn.contains(&duty))
        };
        let members = self
            .destination
            .members
            .as_ref()?
            .iter()
            .filter(|one| one.offer.as_ref().is_none_or(has_mirror));
        let process = |one: &DescribedMember| Process {
            id: one.identity.sidecar_id.to_string(),
            host: one.host.clone(),
            listener: one.identity.advertised.to_string(),
        };
        Some(members.map(process).collect())
    }

    pub(crate) fn of_processes(&self) -> Vec<Finding> {
        let mirror = self.mirror;
        let source = self.source.name;
        let destination = self.destination.name;
        if self.processes().is_some_and(|all| all.is_empty())
            && (self.leads() || self.pairing.is_some())
        {
            let (severity, effect) = if self.leads() {
                (Obstacle, "nothing is copied")
            } else {
                (Task, "nothing would be copied back after a switch")
            };
            let text = format!(
                "no process of mirror {mirror} runs in group {} at {destination}, so {effect}",
                self.inspector.group
            );
            return vec![Finding::new(
                severity,
                Code::NoProcess,
                text,
                format!("start truemirror beside {destination}, with this group.id"),
            )];
        }
        let described = self.destination.members.iter().flatten();
        let members: Vec<_> = described.clone().map(|one| one.identity.clone()).collect();
        let offers: Offers = described
            .filter_map(|one| Some((Arc::clone(&one.identity.sidecar_id), one.offer.clone()?)))
            .collect();
        let mut findings = Vec::new();
        for (id, offer) in &offers {
            for target in offer.broken() {
                let mut severity = if offer.mirrors.contains_key(mirror) {
                    Wait
                } else {
                    Task
                };
                let mut remedy = "run truemirror check on that host";
                let end = match target {
                    Target::Source(name) if name == mirror && self.source.listing.is_some() => {
                        source.to_owned()
                    }
                    Target::SourceBroker(name, broker) if name == mirror => {
                        format!("broker {broker} of {source}")
                    }
                    Target::DestinationBroker(broker) => {
                        format!("broker {broker} of {destination}")
                    }
                    Target::Listener(other) if offers.contains_key(other) => {
                        let blocks =
                            blocked_listeners(&offers, mirror).any(|path| path == (id, other));
                        severity = if blocks { Obstacle } else { Task };
                        remedy = OPEN_PORT;
                        format!("the listener of {}", named(&members, other))
                    }
                    _ => continue,
                };
                let moved = if severity == Task {
                    "; the work goes on without this path"
                } else {
                    ""
                };
                findings.push(Finding::new(
                    severity,
                    Code::PathBroken,
                    format!("{} cannot reach {end}{moved}", named(&members, id)),
                    remedy,
                ));
            }
        }
        findings
    }
}
