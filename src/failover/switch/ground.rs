//! Checks that a running switch is still wanted, and that its write fence is still in place. An
//! operator may have acted at either site since the confirmation. A failover at this site needs no
//! check here, because it stops the topics, which `states` finds.

use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::Event;
use truemirror_domain::state_topic::switch::{SwitchStep, SwitchValue};

use super::context::Switcher;

impl Switcher {
    /// Returns when a command has cancelled the switch `id`.
    pub(super) async fn until_cancelled(&self, id: i32) {
        let context = self.context();
        let model = context.states.model();
        let is_cancelled = || {
            let switch = model.switch(&context.mirror);
            switch.is_some_and(|switch| (switch.id, switch.step) == (id, SwitchStep::GivingUp))
        };
        model.until(is_cancelled).await;
    }

    /// Fails if the source's site has a newer command, as far as this process has read.
    pub(super) fn check_commands(&self, switch: &SwitchValue) -> Result<(), Event> {
        let context = self.context();
        let Some(pairing) = context.states.pairing(&context.mirror) else {
            return Ok(());
        };

        if switch.is_overtaken_by(&pairing.records().their_commands()) {
            let reason = format!("a later command has chosen {}", self.source_name());
            return Err(Event::Blocker(reason.into()));
        }
        Ok(())
    }

    /// The last check before the stop, which relies on nothing that was read earlier.
    #[truemirror_host::boxed]
    pub(super) async fn check_ground(&self, switch: &SwitchValue) -> Result<(), Event> {
        let (is_read, fence) = tokio::join!(self.read_other_site(), self.check_fence(switch));
        if !is_read {
            return Err(Event::Waiting(format!(
                "cannot read the state topic on {}, which may have a later command",
                self.source_name()
            )));
        }

        self.check_commands(switch)?;
        fence
    }

    async fn read_other_site(&self) -> bool {
        let context = self.context();
        match context.states.pairing(&context.mirror) {
            Some(pairing) => pairing.read_to_end().await,
            None => true,
        }
    }

    async fn check_fence(&self, switch: &SwitchValue) -> Result<(), Event> {
        // Setting the fence again would fight whoever has removed it, perhaps to stay on the source.
        match self
            .fence
            .first_unfenced(&switch.topics, switch.options.fence)
            .await
        {
            Ok(None) => Ok(()),
            Ok(Some(topic)) => Err(Event::Blocker(
                format!(
                    "somebody has removed the write fence of {topic} on {}",
                    self.source_name()
                )
                .into(),
            )),
            Err(error) => Err(Event::Waiting(chain(&error).to_string())),
        }
    }
}
