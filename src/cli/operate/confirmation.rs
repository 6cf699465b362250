//! Runs `start`, `resume` and `recover`. These commands can make the mirror repair a standby, so
//! they first preview the removals and ask for confirmation. The running truemirror process, the
//! server, decides whether the request is allowed.

use std::sync::Arc;

use truemirror_wire::mirror_rpc::{MirrorRemovals, PermitRepairsResponse};

use super::arguments::RemovalFlags;
use super::change::{Change, ChangeResponse, TopicCommand};
use super::connection::server::OperateError;
use super::output::consent::Consent;
use super::output::console::{eprint, print};
use super::output::json;
use super::removals::{Previewer, Wording, removal_text};

impl TopicCommand<'_> {
    /// Starts, resumes or recovers topics. Returns true if no topic was rejected.
    pub(super) async fn run_confirmed(&self, flags: RemovalFlags) -> Result<bool, OperateError> {
        let (resolved, _) = self.resolve().await?;

        // The server resolves the patterns of `start`, so it is sent even without topic names.
        let has_work = self.change == Change::Start || !resolved.topics.is_empty();
        let (outcome, removals) = if has_work {
            let removals = self.confirm_removals(&resolved.topics, flags).await?;
            (self.send(&resolved.topics).await?, removals)
        } else if flags.json && !resolved.left_out.is_empty() {
            (ChangeResponse::default(), MirrorRemovals::default())
        } else {
            return self.print_nothing_to_do(&resolved);
        };

        if !flags.json {
            return self.print_outcome(&outcome);
        }

        let accepted = outcome.accepted_count(self.mirror)?;
        print(&json::changes(
            self.mirror,
            self.dry_run,
            &outcome.topics,
            &removals,
        ))?;
        Ok(accepted == outcome.topics.len())
    }

    /// Prints the records that would be removed from the topics that a dry run accepts, and asks
    /// for confirmation. In a pair, it then stores a permit for the repairs that it has shown. Sends
    /// no dry run if the mirror never removes records.
    async fn confirm_removals(
        &self,
        topics: &[Arc<str>],
        flags: RemovalFlags,
    ) -> Result<MirrorRemovals, OperateError> {
        let starts = self.change != Change::Recover;
        let Some(previewer) = Previewer::find(self.server, self.mirror, starts).await? else {
            return Ok(MirrorRemovals::default());
        };

        let outcome = self.send_dry_run(topics).await?;
        // If the whole dry run was rejected, fail now: the preview would be empty and hide the
        // removals.
        outcome.accepted_count(self.mirror)?;
        let accepted = outcome
            .topics
            .into_iter()
            .filter(|topic| topic.error_code.is_none());
        let accepted: Vec<Arc<str>> = accepted.map(|topic| topic.name).collect();

        // A user with the observer role may do a dry run, but may not request permits.
        let (to_approve, removals) = if self.dry_run {
            (
                PermitRepairsResponse::default(),
                previewer.removals(&accepted).await,
            )
        } else {
            Box::pin(previewer.for_approval(&accepted)).await?
        };

        let names = self.clusters.names();
        let wording = Wording {
            names,
            dry_run: self.dry_run,
            to_approve: &to_approve,
        };
        let mut text = removal_text(&removals, wording);
        if !text.is_empty() && self.clusters.is_pair() {
            text.push_str(&format!(
                "For these topics, {} stays active, and {} will be repaired and become the \
                 standby.\n",
                names.source, names.destination
            ));
        }

        let consent = Consent::unless(text.is_empty() || self.dry_run || flags.yes);
        if consent != Consent::Waived {
            eprint(&text)?;
        } else if !flags.json {
            print(&text)?;
        }
        let act = format!("remove these records from {}", names.destination);
        consent.obtain(&act).await?;

        previewer.permit(to_approve.log_ends, &removals).await?;
        Ok(removals)
    }
}
