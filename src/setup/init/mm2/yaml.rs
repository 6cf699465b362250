//! Parses the YAML files of a MirrorMaker 2 import, and explains common errors. The parser's own
//! message is never shown in full, because it quotes lines that may contain secrets.

use serde_json::Value;
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::granit_parser::ErrorKind;
use serde_saphyr::{Budget, Error, ExternalMessageSource};

pub(super) fn parse(text: &str) -> Result<Vec<Value>, String> {
    serde_saphyr::from_multiple(text).map_err(|error| refusal(text, error.without_snippet()))
}

fn refusal(text: &str, error: &Error) -> String {
    if let Some(limit) = exceeded_limit(error) {
        return format!("it exceeds the limit {limit}: keep only the resources of MirrorMaker 2");
    }
    let Some(number) = error.location().map(|place| place.line()) else {
        return "it is not valid YAML".to_owned();
    };

    let line = (1..).zip(text.lines()).find(|(at, _)| number == *at);
    let line = line.map_or("", |(_, line)| line);
    let place = format!("it is not valid YAML at line {number}");

    // Text copied from a web page can contain no-break spaces. The parser treats them as text, and
    // fails on a later line.
    let odd_space = (1..=number).zip(text.lines()).find(|(_, line)| {
        line.contains(":\u{a0}") || line.trim_start_matches([' ', '-']).starts_with('\u{a0}')
    });
    if let Some((at, _)) = odd_space {
        return format!("{place}: line {at} has a no-break space; use a plain space");
    }

    match (error, syntax_fault(error)) {
        _ if line.trim_start_matches(' ').starts_with('\t') => {
            format!("{place}: it is indented with a tab; use spaces")
        }
        _ if line.contains("{{") => {
            format!("{place}: it is a template; use the output of helm template")
        }
        (Error::DuplicateMappingKey { .. }, _) => {
            format!("{place}: duplicate key; separate two resources with a --- line")
        }
        (Error::UnknownAnchor { .. }, _) => {
            format!("{place}: * refers to an unknown anchor; put a pattern in quotes")
        }
        (_, Some(fault)) => format!("{place}: {fault}"),
        (_, None) => place,
    }
}

fn syntax_fault(error: &Error) -> Option<&ErrorKind> {
    let Error::ExternalMessage { source, .. } = error else {
        return None;
    };
    match &**source {
        ExternalMessageSource::Parser(error) => Some(error.kind()),
        _ => None,
    }
}

fn exceeded_limit(error: &Error) -> Option<String> {
    let budget = Budget::default();
    let depth = format!("of {} nested levels", budget.max_depth);
    let references = "for anchors and their references".to_owned();

    match error {
        Error::Budget { breach, .. } => Some(match breach {
            BudgetBreach::Depth { .. } => depth,
            BudgetBreach::Documents { .. } => format!("of {} documents", budget.max_documents),
            BudgetBreach::Nodes { .. } => format!("of {} keys and values", budget.max_nodes),
            // A file of the allowed size reaches the other limits only by expanding YAML anchors.
            _ => references,
        }),
        Error::AliasReplayLimitExceeded { .. }
        | Error::AliasExpansionLimitExceeded { .. }
        | Error::AliasReplayStackDepthExceeded { .. } => Some(references),
        Error::AliasError { error, .. } => exceeded_limit(error),
        _ => {
            matches!(syntax_fault(error), Some(ErrorKind::RecursionLimitExceeded)).then_some(depth)
        }
    }
}
