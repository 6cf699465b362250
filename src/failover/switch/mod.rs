//! Runs the switch of a mirror in the process that coordinates the mirror, from its record in the
//! state topic. Must not begin a switch: the listener does.

mod context;
mod dry_run;
mod logs;
mod losses;
mod run;

use std::time::Duration;

use tracing::{debug, warn};
use truemirror_domain::state_topic::switch::SwitchStep;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};

pub use self::context::Switcher;
use self::run::{Clock, Interrupted, Run};

/// The pause before a switch begins again from its record.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Switcher {
    /// Runs switches until the mirror stops.
    #[truemirror_host::boxed]
    pub async fn run(self) {
        repeat(self.context(), Switching(&self, None, 0)).await;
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

/// With the clock of the last switch, and the id of the last switch that has got a warning.
struct Switching<'s>(&'s Switcher, Option<Clock>, i32);

impl Periodic for Switching<'_> {
    async fn round(&mut self) -> Pause {
        let Self(switcher, clock, warned) = self;
        let states = &switcher.context().states;
        let mirror = &switcher.context().mirror;
        let mut loaded = states.watch_loaded();
        let may_run = states.coordinates(mirror) && states.model().is_loaded();
        let switch = states.model().switch(mirror);
        let Some(switch) = switch.filter(|switch| may_run && !switch.step.is_over()) else {
            return Pause::UntilChange(Duration::ZERO, None);
        };
        let moved = async { while states.coordinates(mirror) && loaded.changed().await.is_ok() {} };
        let outcome = tokio::select! {
            biased;
            () = moved => None,
            outcome = switcher.resume(clock) => Some(outcome),
        };
        debug!(%mirror, ?outcome, "a switch has left this process");
        // Another coordinator may have decided the stop, so the fence must stay.
        if matches!(outcome, None | Some(Err(Interrupted::Unavailable(_))))
            && switch.options.fence
            && switch.step != SwitchStep::Writable
            && std::mem::replace(warned, switch.id) != switch.id
        {
            warn!(
                %mirror,
                "this process cannot record the switch, and the source may deny writes. The next coordinator goes on with the switch, \
                 or lifts the write fence. If the destination is lost, remove the ACLs that deny Write by hand: {} --list shows them",
                switcher.context().source.tools().command("kafka-acls.sh")
            );
        }
        Pause::For(RETRY_PAUSE)
    }
}
