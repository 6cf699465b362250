//! Collects the [compaction](truemirror_domain::records::compaction) notes of a topic from the
//! state topics of both clusters. These state records say in which offset ranges log compaction may
//! have removed records, so that a comparison of the two logs can tolerate missing offsets there.

use std::sync::Arc;

use truemirror_domain::records::compaction::CompactionNotes;
use truemirror_domain::side::BySide;
use truemirror_domain::types::TopicId;

use super::{Earlier, ReadModel};

/// Returns the compaction notes about the source and destination topics with these `ids`: that of
/// `mirror` itself, and those of all other mirrors. `here` is the state topic of its destination,
/// `there` that of its source.
pub fn compaction_notes(
    mirror: &Arc<str>,
    here: &ReadModel,
    there: Option<&ReadModel>,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
) -> CompactionNotes {
    let noted_in = |model: &ReadModel| {
        let mut notes = model.compactions(topic);
        notes.retain(|_, note| note.is_about(ids));
        notes
    };

    let mut at_destination = noted_in(here);
    let at_source = there.map(noted_in).unwrap_or_default();

    let own = at_destination.remove(mirror);
    let others = at_destination.into_values().chain(at_source.into_values());
    CompactionNotes {
        own,
        others: others.collect(),
    }
}

impl Earlier<'_> {
    /// See [`compaction_notes`].
    pub fn compaction_notes(&self, topic: &Arc<str>, ids: BySide<TopicId>) -> CompactionNotes {
        let there = self.there.map(|(model, _)| model);
        compaction_notes(self.mirror, self.here, there, topic, ids)
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::shard::{Draft, Shard};
    use truemirror_domain::state_topic::compaction::Compaction;
    use truemirror_domain::state_topic::notes::Note;

    use super::*;

    const A: TopicId = TopicId([1; 16]);
    const B: TopicId = TopicId([2; 16]);
    const OTHER: TopicId = TopicId([3; 16]);

    /// A state topic with these notes, each with its mirror and its topic.
    fn model(notes: &[(&str, &str, &Compaction)]) -> ReadModel {
        let shard = Shard::default();
        let mut draft = Draft::new(&shard);
        for (mirror, topic, compaction) in notes {
            let note = Note::Compacted((*compaction).clone());
            draft.set_note(&(*mirror).into(), &(*topic).into(), note);
        }

        let model = ReadModel::default();
        model.begin(1);
        let records = (0..).zip(draft.finish()).collect();
        model.apply_records(0, records, 9, true);
        model
    }

    #[test]
    fn collects_the_notes_about_either_topic_id_from_all_mirrors_on_both_clusters() {
        let ids = |source, destination| BySide {
            source,
            destination,
        };
        let own = Compaction::open(ids(A, B));
        let earlier = Compaction::closed([(0, 5)].into(), ids(A, B));
        let reverse = Compaction::closed([(0, 7)].into(), ids(B, A));
        let unrelated = Compaction::open(ids(OTHER, OTHER));
        let here = model(&[
            ("a", "s", &own),
            ("m", "s", &earlier),
            ("m", "t", &own),
            ("m2", "t", &earlier),
            ("z", "t", &unrelated),
        ]);
        let there = model(&[("m", "t", &reverse)]);

        let found = compaction_notes(
            &"m".into(),
            &here,
            Some(&there),
            &"t".into(),
            BySide {
                source: A,
                destination: B,
            },
        );
        assert_eq!(found.own, Some(own));
        assert_eq!(found.others, [earlier, reverse]);
    }
}
