//! Runs the switch of a mirror in the process that coordinates the mirror, from its record in the state topic. Must not begin a switch:
//! the listener does.

mod context;
mod dry_run;
mod logs;
mod losses;
mod run;

use std::time::Duration;

use tokio::time::sleep;
use tracing::{debug, warn};
use truemirror_domain::state_topic::switch::SwitchStep;

pub use self::context::Switcher;
use self::run::{Clock, Interrupted, Run};

/// The pause before a switch begins again from its record.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Switcher {
    /// Runs switches until the mirror stops.
    #[truemirror_host::boxed]
    pub async fn run(self) {
        tokio::select! {
            biased;
            () = self.context().stop.cancelled() => {}
            () = self.follow_record() => {}
        }
    }

    async fn follow_record(&self) {
        let (states, mirror) = (&self.context().states, &self.context().mirror);
        let (mut changes, mut loaded) = (states.model().watch(), states.watch_loaded());
        let (mut clock, mut warned) = (None, 0);
        loop {
            let may_run = states.coordinates(mirror) && states.model().is_loaded();
            let switch = states.model().switch(mirror);
            let Some(switch) = switch.filter(|switch| may_run && !switch.step.is_over()) else {
                tokio::select! {
                    biased;
                    Ok(()) = changes.changed() => {}
                    Ok(()) = loaded.changed() => {}
                    else => return std::future::pending().await,
                }
                continue;
            };
            let moved =
                async { while states.coordinates(mirror) && loaded.changed().await.is_ok() {} };
            let outcome = tokio::select! {
                biased;
                () = moved => None,
                outcome = self.resume(&mut clock) => Some(outcome),
            };
            debug!(%mirror, ?outcome, "a switch has left this process");
            // Another coordinator may have decided the stop, so the fence must stay.
            if matches!(outcome, None | Some(Err(Interrupted::Unavailable(_))))
                && switch.options.fence
                && switch.step != SwitchStep::Writable
                && std::mem::replace(&mut warned, switch.id) != switch.id
            {
                warn!(
                    %mirror,
                    "this process cannot record the switch, and the source may deny writes. The next coordinator goes on with the switch, \
                     or lifts the write fence. If the destination is lost, remove the ACLs that deny Write by hand: {} --list shows them",
                    self.context().source.tools().command("kafka-acls.sh")
                );
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// `clock` outlives an interruption, so that its time counts too.
    async fn resume(&self, clock: &mut Option<Clock>) -> Result<(), Interrupted> {
        let context = self.context();
        let Some(value) = context.states.switch_here(&context.mirror).await? else {
            return Ok(());
        };
        let known = clock.filter(|known| known.id == value.id);
        let mut run = Run {
            losses: Vec::new(),
            switcher: self,
            clock: *clock.insert(known.unwrap_or_else(|| Clock::of(&value))),
            value,
        };
        run.finish().await
    }
}
