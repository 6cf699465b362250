//! The job that runs a switch. The `switch` command only writes a switch record to the state topic.
//! The mirror's coordinator picks it up here and carries it out, so another process can resume the
//! switch after a crash.

mod active_clients;
mod config_watch;
mod context;
mod dry_run;
mod ends;
mod final_configs;
mod ground;
mod implied_fence;
mod last_rounds;
mod late_records;
mod losses;
mod partitions;
mod preparations;
mod preparer;
mod prerequisites;
mod run;
mod settings;
mod share_groups;
mod states;

use std::time::Duration;

use tracing::{debug, warn};
use truemirror_domain::state_topic::switch::{SwitchStep, SwitchValue};
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};

pub use self::context::Switcher;
pub use self::preparations::Preparations;
use self::run::{Interrupted, SwitchRun};

/// The pause before an interrupted switch resumes from its switch record.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Switcher {
    /// Runs each requested switch, until the mirror shuts down.
    #[truemirror_host::boxed]
    pub async fn run(self) {
        let job = SwitchJob {
            switcher: &self,

            warned_switch_id: 0,
        };
        repeat(self.context(), job).await;
    }
}

/// Runs the recorded switch of a mirror whenever this process coordinates the mirror.
struct SwitchJob<'s> {
    switcher: &'s Switcher,
    /// The ID of the last switch for which `warn_of_fence` has logged its warning. IDs start at 1.
    warned_switch_id: i32,
}

impl SwitchJob<'_> {
    /// Resumes the switch from its record, and runs it to the end.
    async fn resume(&self) -> Result<(), Interrupted> {
        let context = self.switcher.context();
        let Some(switch) = context.states.switch_here(&context.mirror).await? else {
            return Ok(());
        };

        SwitchRun::new(self.switcher, switch).finish().await
    }

    /// Called when this process can no longer update the switch record. Warns, once for each
    /// switch, that the write fence may still be in place. This process must not remove it: another
    /// process may have continued the switch and made the destination writable.
    fn warn_of_fence(&mut self, switch: &SwitchValue) {
        let may_have_fence = switch.options.fence.is_on()
            && !matches!(switch.step, SwitchStep::Writable | SwitchStep::Restore);
        if !may_have_fence || self.warned_switch_id == switch.id {
            return;
        }
        self.warned_switch_id = switch.id;

        let context = self.switcher.context();
        let mirror = &context.mirror;
        warn!(
            %mirror,
            "this process cannot record the switch, and the source may still deny writes. The next \
             coordinator will resume the switch or remove the write fence. If the destination is \
             lost, manually remove the ACLs that deny Write: {} --list shows them",
            context.source.tools().command("kafka-acls.sh")
        );
    }
}

impl Periodic for SwitchJob<'_> {
    async fn round(&mut self) -> Pause {
        let context = self.switcher.context();
        let states = &context.states;
        let mirror = &context.mirror;
        let mut loaded = states.watch_loaded();

        let may_run = states.coordinates(mirror) && states.model().is_loaded();
        let switch = match states.model().switch(mirror) {
            Some(switch) if may_run && !switch.step.is_over() => switch,
            _ => return Pause::UntilChange(Duration::ZERO, None),
        };

        let coordinator_moved =
            async { while states.coordinates(mirror) && loaded.changed().await.is_ok() {} };
        let outcome = tokio::select! {
            biased;
            () = coordinator_moved => None,
            outcome = self.resume() => Some(outcome),
        };
        debug!(%mirror, ?outcome, "this process no longer coordinates the switch");

        let cannot_record = matches!(outcome, None | Some(Err(Interrupted::Unavailable(_))));
        if cannot_record {
            self.warn_of_fence(&switch);
        }
        Pause::For(RETRY_PAUSE)
    }
}
