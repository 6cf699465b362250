//! Encodes and decodes the state topic records about consumer groups. There are three record types:
//! the consumer offsets that truemirror has committed for a group (9), the log end offsets of a
//! topic that had consumer offsets before mirroring began (10), and the group configs that it has
//! synced (20). `domain` interprets them.

use std::sync::Arc;

use truemirror_domain::state_topic::group_records::{
    GroupKey, GroupValue, OffsetsByPartition, OwnCommits,
};

use super::bounded::{DecodeError, Reader, Writer};
use super::schema::{Field, Layout, wire_struct};

pub(super) const COMMITS: i16 = 9;
pub(super) const INHERITED: i16 = 10;
pub(super) const CONFIGS: i16 = 20;

wire_struct! {
    /// One offset of a partition.
    pub struct OffsetFields {
        partition: i32 [0..],
        offset: i64 [0..],
    }
}

wire_struct! {
    /// Value of type 9: the committed offsets of one group in one topic that truemirror may
    /// replace with lower ones.
    pub struct CommitsFields {
        /// The offsets that truemirror has committed, is about to commit, or has found there
        /// before mirroring began.
        offsets: Vec<OffsetFields> [0..],
        /// For each partition, the offset to which the group must be rewound, because the
        /// records that it read from there on are gone.
        limits: Vec<OffsetFields> [0..],
    }
}

wire_struct! {
    /// Value of type 10: the log end offsets of a topic that had consumer offsets before
    /// mirroring began.
    pub struct InheritedFields {
        ends: Vec<OffsetFields> [0..],
    }
}

wire_struct! {
    /// Value of type 20: the names of the group configs that truemirror has synced.
    pub struct ConfigsFields {
        keys: Vec<Arc<str>> [0..],
    }
}

/// Writes the type and the names of a key: mirror, topic, group.
pub(super) fn put_key(w: &mut Writer, layout: Layout, mirror: &Arc<str>, key: &GroupKey) {
    let (type_id, topic, group) = match key {
        GroupKey::Commits { topic, group } => (COMMITS, Some(topic), Some(group)),
        GroupKey::Inherited { topic } => (INHERITED, Some(topic), None),
        GroupKey::Configs { group } => (CONFIGS, None, Some(group)),
    };

    w.put_i16(type_id);
    for name in [Some(mirror), topic, group].into_iter().flatten() {
        name.encode(layout, w);
    }
}

/// Reads the mirror and the rest of a key of one of the three types.
pub(super) fn take_key(
    type_id: i16,
    layout: Layout,
    r: &mut Reader,
) -> Result<(Arc<str>, GroupKey), DecodeError> {
    let mut name = || <Arc<str>>::decode(layout, r);
    let mirror = name()?;
    let key = match type_id {
        COMMITS => GroupKey::Commits {
            topic: name()?,
            group: name()?,
        },
        INHERITED => GroupKey::Inherited { topic: name()? },
        _ => GroupKey::Configs { group: name()? },
    };
    Ok((mirror, key))
}

pub(super) fn to_fields(offsets: impl IntoIterator<Item = (i32, i64)>) -> Vec<OffsetFields> {
    let fields = |(partition, offset)| OffsetFields { partition, offset };
    offsets.into_iter().map(fields).collect()
}

pub(super) fn from_fields<T: FromIterator<(i32, i64)>>(fields: &[OffsetFields]) -> T {
    let pair = |entry: &OffsetFields| (entry.partition, entry.offset);
    fields.iter().map(pair).collect()
}

/// Writes the fields of a value.
pub(super) fn put_value(w: &mut Writer, layout: Layout, value: &GroupValue) {
    match value {
        GroupValue::Commits(own) => CommitsFields {
            offsets: to_fields(own.offsets.iter().copied()),
            limits: to_fields(own.limits.clone()),
        }
        .encode(layout, w),
        GroupValue::Inherited(ends) => InheritedFields {
            ends: to_fields(ends.clone()),
        }
        .encode(layout, w),
        GroupValue::Configs(keys) => ConfigsFields {
            keys: keys.iter().cloned().collect(),
        }
        .encode(layout, w),
    }
}

/// Reads the fields of a value of one of the three types.
pub(super) fn take_value(
    type_id: i16,
    layout: Layout,
    r: &mut Reader,
) -> Result<GroupValue, DecodeError> {
    Ok(match type_id {
        COMMITS => {
            let fields = CommitsFields::decode(layout, r)?;
            GroupValue::Commits(OwnCommits {
                offsets: from_fields(&fields.offsets),
                limits: from_fields(&fields.limits),
            })
        }
        INHERITED => {
            let ends: OffsetsByPartition = from_fields(&InheritedFields::decode(layout, r)?.ends);
            GroupValue::Inherited(ends)
        }
        _ => GroupValue::Configs(ConfigsFields::decode(layout, r)?.keys.into_iter().collect()),
    })
}

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::group_records::group_offsets_key;
    use truemirror_domain::state_topic::values::{StateKey, StateRecord, StateValue};

    use super::*;
    use crate::state_record::{decode, encode};

    #[test]
    fn the_stored_format_of_group_records_is_stable() {
        let (topic, group): (Arc<str>, Arc<str>) = ("t".into(), "g".into());
        let ends = OffsetsByPartition::from([(2, 5)]);
        let own = OwnCommits::inherited([(2, 7)], &ends);
        let offset = |offset| [0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, offset, 0];
        let consumer_offsets = [
            &[0, 0, 3][..],
            &offset(5),
            &offset(7),
            &[2],
            &offset(5),
            &[0],
        ];
        let cases = [
            (
                group_offsets_key(&topic, &group),
                GroupValue::Commits(own),
                &b"\0\x09\0\x01m\0\x01t\0\x01g"[..],
                consumer_offsets.concat(),
            ),
            (
                GroupKey::Inherited { topic },
                GroupValue::Inherited(ends),
                b"\0\x0a\0\x01m\0\x01t",
                [&[0, 0, 2][..], &offset(5), &[0]].concat(),
            ),
            (
                GroupKey::Configs { group },
                GroupValue::Configs(["k".into()].into()),
                b"\0\x14\0\x01m\0\x01g",
                vec![0, 0, 2, 2, b'k', 0],
            ),
        ];
        for (key, value, key_bytes, value_bytes) in cases {
            let mirror = "m".into();
            let record = StateRecord {
                key: StateKey::Group { mirror, key },
                value: Some(StateValue::Group(value)),
            };
            let (key, value) = encode(&record).unwrap();
            assert_eq!((&*key, value.as_deref()), (key_bytes, Some(&*value_bytes)));
            assert_eq!(decode(Some(&key), value.as_ref()).unwrap(), record);
        }
    }
}
