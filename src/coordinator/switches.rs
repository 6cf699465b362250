//! Reads and changes the record of a switch. Must not choose its steps.

use std::sync::Arc;

use tokio::time::Instant;
use truemirror_domain::shard::{Selected, StopOptions};
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep, SwitchValue};

use super::handle::{Handle, Unavailable};
use super::model::ReadModel;

impl ReadModel {
    /// The running or the last switch of a mirror.
    pub fn switch(&self, mirror: &Arc<str>) -> Option<Arc<SwitchValue>> {
        self.mirror(mirror)?.switch
    }
}

impl Handle {
    /// Names a member of the group whose version does not end its appends at a stop without a control record.
    pub fn late_appender(&self) -> Option<String> {
        let membership = self.membership.borrow();
        let old = membership
            .members
            .iter()
            .find(|member| &*member.version == "0.1.0")?;
        Some(format!(
            "process {} has version 0.1.0 and can append after a stop; upgrade it or end it",
            old.sidecar_id
        ))
    }

    /// The current record. The response gives the right to decide by it.
    pub async fn switch_here(&self, mirror: &Arc<str>) -> Result<Option<SwitchValue>, Unavailable> {
        self.decide(mirror, |draft, mirror| draft.switch(mirror).cloned())
            .await
    }

    /// See `Draft::begin_switch`.
    pub async fn begin_switch(
        &self,
        mirror: &Arc<str>,
        options: SwitchOptions,
        is_meant: impl Fn(&Arc<str>) -> bool + Send + 'static,
        dry_run: bool,
    ) -> Result<Result<Selected, String>, Unavailable> {
        self.decide(mirror, move |draft, mirror| {
            draft.begin_switch(mirror, options, is_meant, dry_run)
        })
        .await
    }

    /// See `Draft::advance_switch`.
    pub async fn advance_switch(
        &self,
        mirror: &Arc<str>,
        from: SwitchStep,
        value: SwitchValue,
    ) -> Result<bool, Unavailable> {
        self.decide(mirror, move |draft, mirror| {
            draft.advance_switch(mirror, from, value)
        })
        .await
    }

    /// See `Draft::stop_switch`. Also false after `until`: a process that was frozen must compare the logs again.
    pub async fn stop_switch(
        &self,
        mirror: &Arc<str>,
        (from, value): (SwitchStep, SwitchValue),
        options: StopOptions,
        until: Instant,
    ) -> Result<bool, Unavailable> {
        self.decide(mirror, move |draft, mirror| {
            Instant::now() <= until && draft.stop_switch(mirror, from, value, options)
        })
        .await
    }
}
