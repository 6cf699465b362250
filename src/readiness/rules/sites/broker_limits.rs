//! The readiness rule that warns, before a switch, about broker settings that are stricter on the
//! destination. `status` omits it, because two clusters may differ like this for years.
//! `domain::broker_limits` compares the settings.

use truemirror_domain::broker_limits::{REMEDY, stricter_settings};
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Seen;
use truemirror_domain::side::BySide;

use crate::depth::Depth;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::verdict::{Finding, Severity};

pub(crate) fn needs_broker_configs(facts: &MirrorFacts<'_>, moving: &TopicNames) -> bool {
    facts.situation.depth == Depth::Switch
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

    let configs = match facts.details.broker_configs.as_ref() {
        BySide {
            source: Seen::Is(source),
            destination: Seen::Is(destination),
        } => BySide {
            source,
            destination,
        },
        BySide {
            source: Seen::Unknown(cause),
            ..
        }
        | BySide {
            destination: Seen::Unknown(cause),
            ..
        } => {
            let text = format!("broker settings were not compared: {cause}");
            let remedy = "compare limits such as transaction.max.timeout.ms manually";
            return Some(Finding::new(Severity::Note, Code::NotChecked, text, remedy));
        }
        BySide { .. } => return None,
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
