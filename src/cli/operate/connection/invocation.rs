//! Tracks what happened during one run of an operator's command, such as whether it sent a change
//! request. `command_report` uses this to give the command exactly one line in the daemon's log.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use truemirror_wire::mirror_rpc::{ChangeResults, MirrorRequest};

/// The facts that all connections of one command share.
#[derive(Debug, Default)]
pub struct Invocation {
    /// The name of the command, as it was typed.
    pub(crate) name: String,
    /// Whether the command has sent a change request that was not a dry run.
    has_sent_change: AtomicBool,
    /// Whether a switch was already running when the command asked for one.
    has_found_running_switch: AtomicBool,
    /// Why the command did not proceed.
    refusal: OnceLock<String>,
}

impl Invocation {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    pub(crate) fn note_request(&self, request: &impl MirrorRequest) {
        if request.change().is_some_and(|change| !change.dry_run) {
            self.has_sent_change.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn note_results(&self, results: ChangeResults<'_>) {
        let ChangeResults::Switch(switch) = results else {
            return;
        };
        self.has_found_running_switch
            .store(switch.was_running, Ordering::Relaxed);
        if let Some(obstacle) = &switch.obstacle {
            self.note_refusal(obstacle);
        }
    }

    /// Records why the command did not proceed. Only the first cause is kept.
    pub(crate) fn note_refusal(&self, cause: &str) {
        self.refusal.get_or_init(|| cause.to_owned());
    }

    pub(crate) fn has_sent_change(&self) -> bool {
        self.has_sent_change.load(Ordering::Relaxed)
    }

    pub(crate) fn has_found_running_switch(&self) -> bool {
        self.has_found_running_switch.load(Ordering::Relaxed)
    }

    pub(crate) fn refusal(&self) -> Option<String> {
        self.refusal.get().cloned()
    }
}
