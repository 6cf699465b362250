//! Finds the last switch or failover (a *command*) in the state topics, for the readiness report.
//! Each site timestamps the commands that made its cluster active, and the clocks of the two sites
//! are never compared. Instead, the command that counts is the last one at the site whose cluster
//! is active.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::commands::{Commands, PromotionCause, Scope};
use truemirror_domain::state_topic::switch::SwitchStep;

use crate::facts::mirror::MirrorFacts;
use crate::utc_time::utc_time;
use crate::verdict::{CommandKind, LastCommand};

pub(crate) fn last_command(facts: &MirrorFacts<'_>) -> Option<LastCommand> {
    let (Some(pairing), Some(pair_states)) = (facts.pairing, facts.pair_states) else {
        return last_stop(facts);
    };

    let active = active_side(facts)?;
    let records = BySide {
        source: pair_states.commands(&pairing.names.pair),
        destination: facts.states.commands(facts.mirror),
    };
    let (kind, time_ms) = last_command_at(active, &records)?;

    Some(LastCommand {
        kind,
        to: facts.cluster(active).name().to_owned(),
        time: utc_time(time_ms),
    })
}

/// Returns the cluster that has clients, for a pair. If both clusters have some, it is the source.
fn active_side(facts: &MirrorFacts<'_>) -> Option<Side> {
    if !facts.active_at_source.is_empty() || !facts.conflicts.is_empty() {
        return Some(Side::Source);
    }
    if !facts.active_at_destination.is_empty() {
        return Some(Side::Destination);
    }

    facts.plan?.new_topics.side()
}

/// Returns the last command of a one-way mirror, which does not record its commands. But when a
/// switch or failover completes, it starts monitoring the source for late writes, and the start of
/// that monitoring gives the time.
fn last_stop(facts: &MirrorFacts<'_>) -> Option<LastCommand> {
    let times = facts.states.pick_topics(facts.mirror, |record| {
        Some(record.source_watch.as_ref()?.began_ms)
    });
    let (topic, time_ms) = times.into_iter().max_by_key(|(_, time_ms)| *time_ms)?;

    Some(LastCommand {
        kind: kind_of_move(facts, &topic),
        to: facts.destination.name().to_owned(),
        time: utc_time(time_ms),
    })
}

/// Returns the kind of command that stopped mirroring a topic and sent its clients to the
/// destination.
pub(crate) fn kind_of_move(facts: &MirrorFacts<'_>, topic: &Arc<str>) -> CommandKind {
    if let Some(plan) = facts.plan {
        let command = plan
            .topics
            .get(topic)
            .and_then(|planned| planned.destination_command);
        return command.map_or(CommandKind::Unknown, |command| kind_of(command.cause));
    }

    if facts.states.is_switched(facts.mirror, topic) {
        return CommandKind::Switch;
    }

    let switch = facts.states.switch(facts.mirror);
    match switch
        .filter(|switch| switch.topics.contains(topic))
        .map(|switch| switch.step)
    {
        Some(SwitchStep::Stop | SwitchStep::Writable | SwitchStep::Restore) => CommandKind::Switch,
        // The state record of a completed switch remains even if the topic is later mirrored again
        // and then failed over. So it does not prove that the last command was a switch.
        Some(SwitchStep::Done) => CommandKind::Unknown,
        _ => CommandKind::Failover,
    }
}

/// Returns the kind and the time of the last command at `site`. The other site's state topic also
/// counts, because it has the times of the commands from `site` that it has seen. All of these
/// times therefore come from the clock of `site`.
fn last_command_at(
    site: Side,
    records: &BySide<BTreeMap<Scope, Commands>>,
) -> Option<(CommandKind, i64)> {
    let accepted = records[site.other()]
        .values()
        .filter_map(|commands| Some((CommandKind::Unknown, commands.seen_ms?)));
    let own = records[site]
        .values()
        .filter_map(|commands| commands.own)
        .map(|command| (kind_of(command.cause), command.time_ms));

    // On a tie, `max_by_key` returns the last element, whose kind is known.
    accepted.chain(own).max_by_key(|(_, time_ms)| *time_ms)
}

const fn kind_of(cause: PromotionCause) -> CommandKind {
    match cause {
        PromotionCause::Switch => CommandKind::Switch,
        PromotionCause::Failover | PromotionCause::NeedlessFailover => CommandKind::Failover,
        PromotionCause::Release => CommandKind::Release,
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::commands::Promotion;

    use super::*;

    #[test]
    fn the_time_of_the_last_switch_comes_only_from_the_clock_of_the_active_site() {
        use CommandKind::{Switch, Unknown};

        let site = |own_ms: Option<i64>, seen_ms| {
            let own = own_ms.map(|time_ms| Promotion {
                time_ms,
                cause: PromotionCause::Switch,
                later_turn: None,
            });
            let commands = Commands {
                own,
                seen_ms,
                ..Commands::default()
            };
            BTreeMap::from([(Scope::NewTopics, commands)])
        };
        let unread = BTreeMap::new;

        for (active, standby, expected) in [
            (site(None, None), site(None, None), None),
            (site(Some(5), None), site(None, Some(5)), Some((Switch, 5))),
            (
                site(Some(5), Some(9)),
                site(Some(9), None),
                Some((Switch, 5)),
            ),
            (site(Some(5), None), unread(), Some((Switch, 5))),
            (unread(), site(None, Some(5)), Some((Unknown, 5))),
        ] {
            let records = BySide {
                source: active,
                destination: standby,
            };
            assert_eq!(
                last_command_at(Side::Source, &records),
                expected,
                "{records:?}"
            );
        }
    }
}
