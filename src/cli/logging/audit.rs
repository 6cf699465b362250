//! Exempts the daemon's audit lines from the log level, so that a quiet log still shows who has
//! changed what. An audit line has the field `site`, and either `command` or `mirror`. Those with
//! only the latter report the outcome of a command, a change of role or a repair.

use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::{Context, Layer};

/// The most verbose level that an audit line has.
const AUDIT_LEVEL: Level = Level::INFO;

/// Enables the audit lines, and all that the inner filter enables.
pub(super) struct WithAuditLines(pub(super) EnvFilter);

fn is_audit_line(metadata: &Metadata<'_>) -> bool {
    let has = |field| metadata.fields().field(field).is_some();
    *metadata.level() <= AUDIT_LEVEL && has("site") && (has("command") || has("mirror"))
}

impl<S: Subscriber> Layer<S> for WithAuditLines {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_audit_line(metadata) {
            return Interest::always();
        }
        Layer::<S>::register_callsite(&self.0, metadata)
    }

    fn enabled(&self, metadata: &Metadata<'_>, context: Context<'_, S>) -> bool {
        is_audit_line(metadata) || self.0.enabled(metadata, context)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.0.max_level_hint()?.max(AUDIT_LEVEL.into()))
    }

    // Directives can name the spans of dependencies, so the inner filter must follow them.

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        self.0.on_new_span(attributes, id, context);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        self.0.on_record(id, values, context);
    }

    fn on_enter(&self, id: &Id, context: Context<'_, S>) {
        self.0.on_enter(id, context);
    }

    fn on_exit(&self, id: &Id, context: Context<'_, S>) {
        self.0.on_exit(id, context);
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        self.0.on_close(id, context);
    }
}
