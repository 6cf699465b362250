//! Generates the types and functions that list every kind of note, from the table in `notes`.

/// How notes are stored. Only `wire` knows that.
pub trait NoteFormat {
    type Stored;
    type EncodeError;
    type DecodeError;
}

/// Converts the values of one type. A row of the table does not compile without its codec.
pub trait NoteCodec<Value>: NoteFormat {
    fn encode(value: &Value) -> Result<Self::Stored, Self::EncodeError>;

    /// `None` if the type cannot hold the stored value. The note then counts as removed.
    fn decode(type_id: i16, stored: &Self::Stored) -> Result<Option<Value>, Self::DecodeError>;
}

/// The value type of a row. That of a note without a value is `()`.
macro_rules! value_type {
    () => {
        ()
    };
    ($value:ty) => {
        $value
    };
}

/// Expands to `$name`. Mentioning `$value` lets a repetition appear only in rows with a value.
macro_rules! if_row_has {
    ($value:ty, $name:ident) => {
        $name
    };
}

macro_rules! notes {
    ($($(#[$doc:meta])* $kind:ident $(($value:ty))? = $type_id:literal, $lifetime:ident;)*) => {
        /// A topic has at most one note of each kind in each mirror.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Note {
            $($(#[$doc])* $kind $(($value))?,)*
        }

        /// A [`Note`] without its value.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum NoteKind {
            $($kind,)*
        }

        /// Each kind as a type, to read its value: `note.value::<kinds::Stop>()`.
        pub mod kinds {
            $(
                #[derive(Debug)]
                pub struct $kind;
            )*
        }

        $(
            impl NoteType for kinds::$kind {
                const KIND: NoteKind = NoteKind::$kind;
                type Value = value_type!($($value)?);

                fn value_of(note: &Note) -> Option<&Self::Value> {
                    // A row with a value shadows this.
                    let _value = &();
                    match note {
                        Note::$kind $((if_row_has!($value, _value)))? => Some(_value),
                        _ => None,
                    }
                }
            }
        )*

        impl Note {
            pub const fn kind(&self) -> NoteKind {
                match self {
                    $(Self::$kind { .. } => NoteKind::$kind,)*
                }
            }

            pub fn encode<C>(&self) -> Result<C::Stored, C::EncodeError>
            where
                C: NoteFormat $(+ NoteCodec<value_type!($($value)?)>)*,
            {
                // A row with a value shadows this.
                let value = &();
                match self {
                    $(Self::$kind $((if_row_has!($value, value)))? => C::encode(value),)*
                }
            }

            pub fn decode<C>(
                kind: NoteKind,
                stored: &C::Stored,
            ) -> Result<Option<Self>, C::DecodeError>
            where
                C: NoteFormat $(+ NoteCodec<value_type!($($value)?)>)*,
            {
                Ok(match kind {
                    $(NoteKind::$kind => {
                        let value: Option<value_type!($($value)?)> = C::decode($type_id, stored)?;
                        value.map(|_value| Self::$kind $((if_row_has!($value, _value)))?)
                    })*
                })
            }
        }

        impl NoteKind {
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// The record type in the state topic.
            pub const fn type_id(self) -> i16 {
                match self {
                    $(Self::$kind => $type_id,)*
                }
            }

            /// Does not compile if two rows have the same number.
            #[deny(unreachable_patterns)]
            pub const fn from_type_id(type_id: i16) -> Option<Self> {
                match type_id {
                    $($type_id => Some(Self::$kind),)*
                    _ => None,
                }
            }

            pub const fn lifetime(self) -> NoteLifetime {
                match self {
                    $(Self::$kind => NoteLifetime::$lifetime,)*
                }
            }
        }
    };
}

pub(super) use {if_row_has, notes, value_type};
