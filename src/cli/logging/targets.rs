//! Users see log targets such as `truemirror::kafka`, but `tracing` uses module paths such as
//! `truemirror_kafka`. This file translates filters from targets to module paths, and log lines
//! from module paths to targets. The targets of dependencies are left unchanged.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

const MODULE_PREFIX: &str = "truemirror_";
const TARGET_PREFIX: &str = "truemirror::";

fn target_of(module: &str) -> Option<String> {
    let path = module.strip_prefix(MODULE_PREFIX)?;
    Some(format!("{TARGET_PREFIX}{path}"))
}

/// Translates the directives of `RUST_LOG` or `log.level` from targets to module paths.
pub(super) fn directives_for_modules(directives: &str) -> String {
    directives.replace(TARGET_PREFIX, MODULE_PREFIX)
}

/// A format whose lines have the target in place of the module path.
pub(super) struct WithTargets<F> {
    format: F,
    /// The text just before the module path. In JSON, the event's fields come first, and one of
    /// them could contain the path too.
    key: &'static str,
}

impl<F> WithTargets<F> {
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

impl<S, N, F> FormatEvent<S, N> for WithTargets<F>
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
    fn a_filter_written_with_log_targets_selects_the_corresponding_modules() {
        let modules = [
            ("truemirror_app", "truemirror::app"),
            ("truemirror_kafka::cluster", "truemirror::kafka::cluster"),
            (
                "truemirror_kafka::network::login",
                "truemirror::kafka::network::login",
            ),
            ("truemirror_sync::topics", "truemirror::sync::topics"),
        ];
        for directives in [
            "info",
            "truemirror=debug",
            "info,truemirror::kafka=debug",
            "debug,truemirror::kafka::network=warn",
            "truemirror::kafka::cluster=debug,truemirror::kafka=warn",
            "truemirror::sync",
        ] {
            let of_targets: Targets = directives.parse().unwrap();
            let of_modules: Targets = directives_for_modules(directives).parse().unwrap();
            for (module, target) in modules {
                assert_eq!(target_of(module).unwrap(), target);
                for level in [Level::WARN, Level::INFO, Level::DEBUG] {
                    assert_eq!(
                        of_modules.would_enable(module, &level),
                        of_targets.would_enable(target, &level),
                        "{directives}: {module} at {level}"
                    );
                }
            }
        }
    }
}
