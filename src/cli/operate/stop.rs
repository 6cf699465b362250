//! `truemirror stop`: names the loss, asks for confirmation and sends the call. Must not decide what is allowed: the server does.

use std::io::{self, IsTerminal};
use std::sync::Arc;

use super::change::{Change, Order, confirm, say};
use super::forecast::{self, halted};
use super::server::OperateError;
use crate::cli::selection::Selection;
use crate::domain::failover::forecast::Count;
use crate::host;

impl Order<'_> {
    /// Stops topics; true if no topic was refused. The server gets the patterns too: only it finds the newest topics of the source.
    pub(super) async fn stop(
        &self,
        selection: &Selection,
        consent: bool,
    ) -> Result<bool, OperateError> {
        let asks = !self.dry_run && !consent;
        if asks && !io::stdin().is_terminal() {
            return Err(OperateError::NoConsent);
        }
        let (resolved, described) = self.resolve(Change::Stop, selection).await?;
        if asks {
            let (topics, loss) = self.foresee(selection, &resolved.topics).await;
            if topics.is_empty() {
                return self.nothing_to_do(Change::Stop, selection, &resolved);
            }
            self.confirm(&topics, &loss)?;
        } else if !self.dry_run {
            let topics = described.iter().flat_map(|mirror| &mirror.topics);
            let stopped = topics.filter(|topic| resolved.topics.contains(&topic.topic_name));
            for line in stopped.flat_map(|topic| halted(topic, |_| Count::UNKNOWN)) {
                say(&mut host::stderr(), &line)?;
            }
        }
        let patterns = selection.patterns.texts().map(Arc::from).collect();
        let sent = self.send(Change::Stop, resolved.topics.clone(), patterns);
        let mut outcome = sent.await?;
        let topics = &mut outcome.topics;
        topics.retain(|topic| resolved.left_out.binary_search(&topic.name).is_err());
        if outcome.code.is_none() && outcome.topics.is_empty() {
            return self.nothing_to_do(Change::Stop, selection, &resolved);
        }
        self.tell_change(Change::Stop, outcome)
    }

    /// The `known` topics with the newest topics of the source, and their loss in words.
    async fn foresee(&self, selection: &Selection, known: &[Arc<str>]) -> (Vec<Arc<str>>, String) {
        let mut topics = known.to_vec();
        let answers = forecast::ask(self.server, self.mirror).await;
        let loss = answers.and_then(|answers| {
            let losses = answers.losses(self.mirror, selection)?;
            topics.extend(losses.topics().cloned());
            Ok(losses.summary())
        });
        topics.sort();
        topics.dedup();
        let unknown = |error| format!("The loss is unknown: {error}");
        (topics, loss.unwrap_or_else(unknown))
    }

    fn confirm(&self, topics: &[Arc<str>], loss: &str) -> Result<(), OperateError> {
        let question = format!(
            "Stop is one-way: these topics become ordinary, writable topics. After a write there, they differ from their source.\n\
             (truemirror pause is reversible.)\n\n  mirror  {}\n  topics  {}\n\n{loss}\n\nType yes to stop them: ",
            self.mirror,
            topics.join(", ")
        );
        confirm(&question)
    }
}
