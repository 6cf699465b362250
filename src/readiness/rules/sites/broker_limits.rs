//! The readiness rule that warns, in `check` and before a switch, about broker settings that are
//! stricter on the destination. `status` omits it, because two clusters may differ like this for
//! years. `domain::broker_limits` compares the settings.

use truemirror_domain::broker_limits::{REMEDY, stricter_settings};
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::{BySide, Side};

use crate::depth::Depth;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::verdict::{Finding, Severity};

pub(crate) fn needs_broker_configs(facts: &MirrorFacts<'_>, moving: &TopicNames) -> bool {
    (facts.situation.depth == Depth::Switch || facts.measured.is_for_check)
        && facts.is_local
        && !moving.is_empty()
        && facts.source.listing.is_known()
}

pub(crate) fn broker_limits_finding(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
) -> Option<Finding> {
    if !needs_broker_configs(facts, moving) {
        return None;
    }

    let configs = &facts.details.broker_configs;
    for (side, configs) in configs.iter() {
        if let Seen::Unknown(cause) = configs {
            return Some(not_compared(facts, side, cause));
        }
    }

    let configs = BySide {
        source: configs.source.value()?,
        destination: configs.destination.value()?,
    };
    let lines = stricter_settings(configs, facts.names());
    let text = format!(
        "the brokers of {} are stricter than those of {}\n{}",
        facts.destination.name(),
        facts.source.name(),
        lines.join("\n")
    );
    (!lines.is_empty()).then(|| Finding::new(Severity::Note, Code::StricterBrokers, text, REMEDY))
}

fn not_compared(facts: &MirrorFacts<'_>, side: Side, cause: &Unread) -> Finding {
    const BY_HAND: &str = "compare limits such as transaction.max.timeout.ms manually";

    let text = format!("broker settings were not compared: {cause}");
    let finding = |remedy| Finding::new(Severity::Note, Code::NotChecked, text, remedy);
    if !matches!(cause, Unread::Blocked(_)) {
        return finding(BY_HAND.to_owned());
    }

    let tools = &facts.cluster(side).tools;
    let grant = tools.grant_denied(&["DescribeConfigs"], &["--cluster"]);
    finding(format!("{BY_HAND}, or {grant}")).granted_by(tools)
}
