//! Keeps log targets stable. Users filter the log by targets such as `truemirror::kafka`, but
//! `tracing` uses module paths such as `truemirror_kafka::network`. This file translates filters
//! from targets to module paths, and log lines from module paths to targets. The targets of
//! dependencies are left unchanged.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Pairs of a module path prefix and the target prefix that replaces it. The first matching row
/// applies.
#[rustfmt::skip]
const TARGETS: &[(&str, &str)] = &[
    ("truemirror_failover", "truemirror::sync"),
    ("truemirror_http::endpoint", "truemirror::http"),
    ("truemirror_kafka::cluster::contact", "truemirror::kafka::contact"),
    ("truemirror_kafka::membership", "truemirror::kafka::group"),
    ("truemirror_kafka::network", "truemirror::kafka"),
    ("truemirror_kafka::records", "truemirror::kafka"),
    ("truemirror_mirror::partition::missing_records", "truemirror::mirror::partition::shortfall"),
    ("truemirror_mirror::takeovers", "truemirror::mirror::turns"),
    ("truemirror_server::command_log", "truemirror::server::dispatch"),
    ("truemirror_sync::access", "truemirror::sync"),
    ("truemirror_sync::configs::bulk_fill", "truemirror::sync::fill_configs"),
    ("truemirror_sync::groups::configs", "truemirror::sync::group_configs"),
    ("truemirror_sync::groups::invalid_offsets", "truemirror::sync::groups::invalid_commits"),
    ("truemirror_sync::groups::round", "truemirror::sync::groups"),
    ("truemirror_sync::groups::stop_round", "truemirror::sync::groups"),
    ("truemirror_cli::logging", "truemirror"),
    ("truemirror_cli::program", "truemirror"),
    ("truemirror_", "truemirror::"),
];

fn target_of(module: &str) -> Option<String> {
    TARGETS
        .iter()
        .find_map(|(path, target)| Some(format!("{target}{}", module.strip_prefix(path)?)))
}

/// Translates the directives of `RUST_LOG` or `log.level` from targets to module paths.
pub(super) fn directives_for_modules(directives: &str) -> String {
    let mut own_directives: Vec<(&str, &str)> = directives
        .split(',')
        .map(str::trim)
        .map(split_after_target)
        .filter(|(requested, _)| requested.starts_with("truemirror::"))
        .collect();
    // If two directives have the same path, the later one applies, so the longest target goes last.
    own_directives.sort_by_key(|(requested, _)| requested.len());

    let mut translated = vec![directives.to_owned()];
    for (requested, level) in own_directives {
        for (path, target) in TARGETS {
            // A directive names either a module below the row's target, or a parent of the target.
            let submodule = requested
                .strip_prefix(target)
                .or_else(|| target.starts_with(requested).then_some(""));
            translated.extend(submodule.map(|submodule| format!("{path}{submodule}{level}")));
        }
    }
    translated.join(",")
}

/// The target of a directive, and the rest with its span and level.
fn split_after_target(directive: &str) -> (&str, &str) {
    let target_end = directive.find(['=', '[']).unwrap_or(directive.len());
    directive.split_at(target_end)
}

/// A format whose lines have the target in place of the module path.
pub(super) struct ReleasedTargets<F> {
    format: F,
    /// The text just before the module path. In JSON, the event's fields come first, and one of
    /// them could contain the path too.
    key: &'static str,
}

impl<F> ReleasedTargets<F> {
    pub(super) fn text(format: F) -> Self {
        Self { format, key: "" }
    }

    pub(super) fn json(format: F) -> Self {
        Self {
            format,
            key: r#""target":""#,
        }
    }
}

impl<S, N, F> FormatEvent<S, N> for ReleasedTargets<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let key = self.key;
        let module = event.metadata().target();
        let mut line = String::new();
        self.format
            .format_event(context, Writer::new(&mut line), event)?;

        if let Some(target) = target_of(module) {
            line = line.replacen(&format!("{key}{module}"), &format!("{key}{target}"), 1);
        }
        writer.write_str(&line)
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn a_filter_written_with_stable_log_targets_selects_the_corresponding_modules() {
        let modules = [
            ("truemirror_app", "truemirror::app"),
            ("truemirror_cli::program", "truemirror"),
            ("truemirror_kafka::cluster", "truemirror::kafka::cluster"),
            (
                "truemirror_kafka::network::login::oauth",
                "truemirror::kafka::login::oauth",
            ),
            (
                "truemirror_kafka::membership::calls",
                "truemirror::kafka::group::calls",
            ),
            (
                "truemirror_failover::switch::run",
                "truemirror::sync::switch::run",
            ),
            (
                "truemirror_server::command_log",
                "truemirror::server::dispatch",
            ),
            ("truemirror_sync::access::acls", "truemirror::sync::acls"),
            ("truemirror_sync::topics", "truemirror::sync::topics"),
            (
                "truemirror_sync::groups::invalid_offsets",
                "truemirror::sync::groups::invalid_commits",
            ),
        ];
        for directives in [
            "info",
            "truemirror=debug",
            "info,truemirror::kafka=debug",
            "debug,truemirror::kafka::login=warn",
            "truemirror::kafka::group=debug,truemirror::kafka=warn",
            "warn,truemirror::sync=debug,truemirror::sync::switch=off",
            "truemirror::sync::acls",
            "warn,truemirror::server::dispatch=info",
        ] {
            let released: Targets = directives.parse().unwrap();
            let now: Targets = directives_for_modules(directives).parse().unwrap();
            for (module, target) in modules {
                assert_eq!(target_of(module).unwrap(), target);
                for level in [Level::WARN, Level::INFO, Level::DEBUG] {
                    assert_eq!(
                        now.would_enable(module, &level),
                        released.would_enable(target, &level),
                        "{directives}: {module} at {level}"
                    );
                }
            }
        }
    }
}
