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
            "consumer offsets on {} are ahead of the mirrored records of {}\n\
             after a failover, an application that writes there may skip work",
            self.destination.name(),
            in_words(&topics)
        );
        let remedy = format!(
            "let mirroring catch up. Offset sync waits for the records only up to max_wait in \
             [mirror.groups]\n\
             to see why it is lagging, run: {}",
            self.describe_command()
        );
        Some(Finding::new(Severity::Note, Code::CommitsAhead, text, remedy).about(topics))
    }

    fn after_failover(&self, topics: Vec<Arc<str>>) -> Option<Finding> {
        if topics.is_empty() {
            return None;
        }

        let text = format!(
            "consumer groups on {} may have committed input whose output is missing from {}\n\
             an application that writes there may skip work",
            self.destination.name(),
            in_words(&topics)
        );
        let remedy = format!(
            "before you start the application, rewind its group with kafka-consumer-groups.sh \
             --reset-offsets\n\
             {}",
            self.dismissal(&topics)
        );
        Some(Finding::new(Severity::Task, Code::CommitsAhead, text, remedy).about(topics))
    }
}
