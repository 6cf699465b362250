//! `start`, `resume` and `recover`: show the records that the mirror would then remove, ask for confirmation and send the call. Must not
//! decide what is allowed: the server does.

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;

use clap::Args;

use super::change::{Change, Order, Outcome, confirm};
use super::json;
use super::removals::{Previewer, in_words};
use super::server::OperateError;
use crate::cli::selection::Selection;
use crate::host;
use crate::wire::mirror_rpc::MirrorRemovals;

/// The options of commands that can lead to a deletion or a truncation.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct RemovalArgs {
    /// Do not ask for confirmation if records will be removed at the destination
    #[arg(long, short)]
    pub yes: bool,
    /// Print a JSON array instead of text
    #[arg(long)]
    pub json: bool,
}

impl Order<'_> {
    /// Starts topics; true if no topic was refused.
    pub(super) async fn start(
        &self,
        selection: &Selection,
        exclude: &[String],
        args: RemovalArgs,
    ) -> Result<bool, OperateError> {
        let dry = self.as_dry_run();
        let removals = self
            .announce(true, dry.send_start(selection, exclude), args)
            .await?;
        let outcome = self.send_start(selection, exclude).await?;
        match args.json {
            true => self.tell_json(&outcome, &removals),
            false => self.tell(outcome, "starting", "would be started", ""),
        }
    }

    /// Resumes or recovers topics; true if no topic was refused.
    pub(super) async fn go_on(
        &self,
        change: Change,
        selection: &Selection,
        args: RemovalArgs,
    ) -> Result<bool, OperateError> {
        let (resolved, _) = self.resolve(change, selection).await?;
        if resolved.topics.is_empty() {
            return match args.json && !resolved.left_out.is_empty() {
                true => self.tell_json(&Outcome::default(), &MirrorRemovals::default()),
                false => self.nothing_to_do(change, selection, &resolved),
            };
        }
        let dry = self.as_dry_run();
        let tried = dry.send(change, resolved.topics.clone(), Vec::new());
        let removals = self.announce(change == Change::Resume, tried, args).await?;
        let outcome = self.send(change, resolved.topics, Vec::new()).await?;
        match args.json {
            true => self.tell_json(&outcome, &removals),
            false => self.tell_change(change, outcome),
        }
    }

    fn as_dry_run(&self) -> Self {
        Self {
            dry_run: true,
            ..*self
        }
    }

    /// Prints the removals of the topics that `dry_run` accepts, and asks for confirmation at a terminal. Scripts go on without one. Does not
    /// send the dry run if the mirror removes nothing.
    async fn announce(
        &self,
        starts: bool,
        dry_run: impl Future<Output = Result<Outcome, OperateError>>,
        args: RemovalArgs,
    ) -> Result<MirrorRemovals, OperateError> {
        let Some(previewer) = Previewer::find(self.server, self.mirror, starts).await? else {
            return Ok(MirrorRemovals::default());
        };
        let accepted = dry_run.await?.topics.into_iter();
        let accepted = accepted.filter(|topic| topic.error_code.is_none());
        let names: Vec<Arc<str>> = accepted.map(|topic| topic.name).collect();
        let removals = previewer.removals(&names).await;
        let words = in_words(&removals, self.dry_run);
        if !words.is_empty() && !self.dry_run && !args.yes && io::stdin().is_terminal() {
            confirm(&format!("{words}\nType yes to go on: "))?;
        } else if !args.json {
            let written = host::stdout().write_all(words.as_bytes());
            written.map_err(OperateError::Output)?;
        }
        Ok(removals)
    }

    fn tell_json(
        &self,
        outcome: &Outcome,
        removals: &MirrorRemovals,
    ) -> Result<bool, OperateError> {
        self.accepted_as_a_whole(outcome)?;
        let shown = json::changes(self.mirror, self.dry_run, &outcome.topics, removals);
        let shown = shown.map_err(|error| OperateError::Output(error.into()))?;
        host::stdout()
            .write_all(&shown)
            .map_err(OperateError::Output)?;
        Ok(outcome
            .topics
            .iter()
            .all(|topic| topic.error_code.is_none()))
    }
}
