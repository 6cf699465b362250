//! Released Rust API: reads and writes the state topic. This file only re-exports items.

pub use truemirror_coordinator::{
    CoordinatorParts, Coordinators, Deletion, Earlier, Handle, MirrorWork, ReadModel, ReadResponse,
    Sharing, StateTopic, StateTopicError, Unavailable, WriteResponse, read_elsewhere,
};

pub use crate::legacy::renamed::{ReadAnswer, WriteAnswer};

pub mod messages {
    pub use truemirror_coordinator::messages::{
        read_result, refused, unavailable, write_of, write_result,
    };
}
