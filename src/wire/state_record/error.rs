//! The errors of decoding a record of the state topic. Most of them mean that a newer version wrote
//! the record.

use thiserror::Error;

use super::fields::VERSION;
use crate::bounded::DecodeError;

/// Why a record cannot be decoded. No such error stops the process that manages the state topic: it
/// leaves unknown records in place.
#[derive(Debug, Error)]
pub enum StateRecordError {
    /// A record type that only a later version of truemirror knows.
    #[error("record of type {0}, which this version does not know")]
    UnknownType(i16),
    /// A value in the format of a later version of truemirror.
    #[error("record of type {type_id} with a value of version {version}, newer than {VERSION}")]
    NewerVersion {
        /// The type.
        type_id: i16,
        /// Its version.
        version: i16,
    },
    /// An unknown state number.
    #[error("record with the state number {0}, which no state has")]
    State(i8),
    /// An unknown number in an ACL.
    #[error(
        "record of an access rule with numbers that this version does not know: resource type \
         {resource_type}, pattern type {pattern_type}, operation {operation}, permission \
         {permission_type}"
    )]
    Acl {
        /// The resource type.
        resource_type: i8,
        /// The pattern type.
        pattern_type: i8,
        /// The operation.
        operation: i8,
        /// The permission.
        permission_type: i8,
    },
    /// The record has no key. truemirror never writes such a record.
    #[error("record without a key")]
    NoKey,
    /// The bytes do not follow the layout.
    #[error("record that cannot be read")]
    Malformed(#[from] DecodeError),
}
