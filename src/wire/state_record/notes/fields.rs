//! Names the stored fields of each value type that a note can have.

use std::sync::Arc;

use truemirror_domain::state_topic::config_mismatch::ConfigMismatch;
use truemirror_domain::state_topic::differences::NotedDifferences;
use truemirror_domain::state_topic::early_rescue::EarlyRescue;
use truemirror_domain::state_topic::failover::FailoverNote;
use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::state_topic::selection::SelectionNote;
use truemirror_domain::state_topic::unmirrored::{
    KeptCopy, LeftFence, OldRecords, Unmirrored, Wipe,
};

use super::numbers::Packed;
use crate::configs_record::{MismatchesFields, RetentionFields};
use crate::differences_record::DifferencesFields;
use crate::failover_record::StopFields;
use crate::group_record::{InheritedFields, from_fields, to_fields};
use crate::rescue_record::EarlyRescueFields;
use crate::schema::Field;
use crate::selection_record::SelectionFields;
use crate::shared_address_record::{EpochsNotRaisedFields, ReadFenceFields};
use crate::unmirrored_record::{
    FenceFields, KeptCopyFields, OldRecordsFields, UnmirroredFields, WipedFields,
};

pub(super) trait NoteValue: Sized {
    type Fields: Field;

    fn to_fields(&self) -> Self::Fields;

    /// `None` if a field is out of range.
    fn from_fields(fields: Self::Fields) -> Option<Self>;
}

impl<Value: Packed> NoteValue for Value {
    type Fields = InheritedFields;

    fn to_fields(&self) -> Self::Fields {
        let ends = to_fields(self.pack());
        InheritedFields { ends }
    }

    fn from_fields(fields: Self::Fields) -> Option<Self> {
        Self::unpack(from_fields(&fields.ends))
    }
}

/// Each type of fields converts with its own functions `of` and `into_note`.
macro_rules! stored_as {
    ($($value:ty => $fields:ty,)*) => {$(
        impl NoteValue for $value {
            type Fields = $fields;

            fn to_fields(&self) -> Self::Fields {
                <$fields>::of(self)
            }

            fn from_fields(fields: Self::Fields) -> Option<Self> {
                Some(fields.into_note())
            }
        }
    )*};
}

stored_as! {
    FailoverNote => StopFields,
    SelectionNote => SelectionFields,
    NotedDifferences => DifferencesFields,
    Retention => RetentionFields,
    Vec<ConfigMismatch> => MismatchesFields,
    EarlyRescue => EarlyRescueFields,
    Unmirrored => UnmirroredFields,
    KeptCopy => KeptCopyFields,
    OldRecords => OldRecordsFields,
    LeftFence => FenceFields,
    Wipe => WipedFields,
    Vec<Arc<str>> => ReadFenceFields,
    Arc<str> => EpochsNotRaisedFields,
}
