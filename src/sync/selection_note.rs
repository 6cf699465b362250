//! Writes the include and exclude patterns of `mirror.topics` to the state topic. The processes of
//! the reverse mirror, at the other cluster, read them. That way they do not suggest a `start`
//! command that this mirror would reject.

use std::sync::Arc;
use std::time::Duration;

use truemirror_config::{NamePatterns, TopicFilter};
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::selection::SelectionNote;

use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::{Pause, Periodic, repeat};

/// The minimum time between two runs of the job.
const SPACING: Duration = Duration::from_millis(250);

/// Runs until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, filter: TopicFilter) {
    let texts = |patterns: &NamePatterns| patterns.texts().map(Arc::from).collect();
    let job = SelectionJob {
        context: context.clone(),
        selection: SelectionNote {
            include: texts(&filter.include),
            exclude: texts(&filter.exclude),
        },
    };
    repeat(&context, job).await;
}

struct SelectionJob {
    context: MirrorContext,
    selection: SelectionNote,
}

impl Periodic for SelectionJob {
    async fn round(&mut self) -> Pause {
        let MirrorContext { mirror, states, .. } = &self.context;
        let recorded = states.model().note(&NoteKind::Selection.of_mirror(mirror));
        let is_recorded = matches!(recorded, Some(Note::Selection(old)) if old == self.selection);

        if !is_recorded && states.coordinates(mirror) {
            let selection = self.selection.clone();
            let noting = states.decide(mirror, |draft, mirror| {
                draft.note_selection(mirror, selection)
            });
            if noting.await.is_err() {
                return Pause::For(SPACING);
            }
        }
        Pause::UntilChange(SPACING, None)
    }
}
