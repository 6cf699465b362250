//! The findings about topics whose copies can lack the results of work that groups have committed.
//! Must not decide which topics these are: the job that copies the commits records them.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::NoteKind;

use crate::verdict::{Finding, Severity};
use crate::view::MirrorView;
use crate::words::in_words;

impl MirrorView<'_> {
    pub(crate) fn commits_ahead(&self) -> Vec<Finding> {
        let noted = self
            .states
            .noted_topics(NoteKind::CommitsAhead, self.mirror);
        if noted.is_empty() {
            return Vec::new();
        }

        let mirrored = self.states.unstopped_topics(self.mirror);

        // A stop that has left no record at the source has brought all results too.
        let mut incomplete: BTreeSet<_> = self.unsettled_results().into_keys().collect();
        incomplete.extend(self.states.running_stops(self.mirror).into_keys());

        let before = self.before_failover(Vec::from_iter(&noted & &mirrored));
        let after = self.after_failover(Vec::from_iter(&noted & &incomplete));
        before.into_iter().chain(after).collect()
    }

    fn before_failover(&self, topics: Vec<Arc<str>>) -> Option<Finding> {
        if topics.is_empty() {
            return None;
        }

        let text = format!(
            "the commits of groups at {} have not waited for the copy of {}\n\
             after a failover, an application that writes there can skip work",
            self.destination.name(),
            in_words(&topics)
        );
        let remedy = format!(
            "let the copy catch up: commits wait for at most max_wait in [mirror.groups]\n\
             see why it is behind: {}",
            self.describe_command()
        );
        Some(Finding::new(Severity::Note, Code::CommitsAhead, text, remedy).about(topics))
    }

    fn after_failover(&self, topics: Vec<Arc<str>>) -> Option<Finding> {
        if topics.is_empty() {
            return None;
        }

        let text = format!(
            "groups at {} can have committed input whose results are missing from {}\n\
             an application that writes there can skip work",
            self.destination.name(),
            in_words(&topics)
        );
        let remedy = format!(
            "before it starts, move its group in front of that input with \
             kafka-consumer-groups.sh --reset-offsets\n{}",
            self.dismissal(&topics)
        );
        Some(Finding::new(Severity::Task, Code::CommitsAhead, text, remedy).about(topics))
    }
}
