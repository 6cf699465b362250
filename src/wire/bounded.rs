//! Bounds-checked reading and writing of the Kafka protocol's primitive types (Kafka protocol
//! guide, "Protocol Primitive Types"). The reader never trusts a count or length: it compares it
//! with the remaining bytes before it allocates anything. Messages are built on top of this in
//! `schema`.

use std::num::TryFromIntError;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The maximum number of array elements to preallocate, whatever the count says. The array grows as
/// more are decoded.
const RESERVED_ELEMENTS: usize = 1024;

/// Slices shorter than this are copied into the writer's buffer: one more segment would cost more
/// than the copy.
const COPIED_BELOW_BYTES: usize = 256;

/// An error in the bytes of a message. Offsets count from the start of the reader's bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end inside a value.
    #[error("{field}: needs {needed} bytes at byte {at}, only {left} are left")]
    Truncated {
        /// The field that was being read.
        field: &'static str,
        /// The byte position.
        at: usize,
        /// Bytes the value takes.
        needed: usize,
        /// Bytes there are.
        left: usize,
    },
    /// An array says it has more elements than the bytes left can hold.
    #[error(
        "{field}: an array of {count} elements at byte {at} cannot fit into the {left} bytes left"
    )]
    Count {
        /// The field that was being read.
        field: &'static str,
        /// The byte position.
        at: usize,
        /// The elements it declares.
        count: i64,
        /// Bytes there are.
        left: usize,
    },
    /// A length or count below -1.
    #[error("{field}: negative length {length} at byte {at}")]
    NegativeLength {
        /// The field that was being read.
        field: &'static str,
        /// The byte position.
        at: usize,
        /// The length.
        length: i64,
    },
    /// Null where the schema has no null.
    #[error("{field}: null at byte {at}, where a value is required")]
    Null {
        /// The field that was being read.
        field: &'static str,
        /// The byte position.
        at: usize,
    },
    /// A variable-length integer of more than 32 bits.
    #[error("{field}: variable-length integer at byte {at} is longer than 32 bits")]
    Varint {
        /// The field that was being read.
        field: &'static str,
        /// The byte position.
        at: usize,
    },
    /// A string that is not UTF-8.
    #[error("{field}: string at byte {at} is not UTF-8")]
    NotUtf8 {
        /// The field that was being read.
        field: &'static str,
        /// The byte position.
        at: usize,
    },
    /// Bytes are left over after the message.
    #[error("{left} bytes are left over after {field}")]
    Trailing {
        /// The last field that was read.
        field: &'static str,
        /// Bytes left over.
        left: usize,
    },
    /// A version that truemirror does not support.
    #[error("version {version} is not supported, only {min} to {max}")]
    Version {
        /// The requested version.
        version: i16,
        /// The lowest supported version.
        min: i16,
        /// The highest supported version.
        max: i16,
    },
    /// An error of the crate kafka-protocol.
    #[error("{message}: {reason}, at byte {at}")]
    Other {
        /// The message that was being read.
        message: &'static str,
        /// The byte position.
        at: usize,
        /// The error.
        reason: Arc<str>,
    },
}

/// A value that the wire format cannot carry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// A length that does not fit its length field.
    #[error("a {what} of {length} bytes or elements does not fit its length field")]
    TooLong {
        /// String, bytes, array or frame.
        what: &'static str,
        /// Its length.
        length: usize,
    },
    /// An error of the crate kafka-protocol.
    #[error("{0}")]
    Other(Arc<str>),
}

/// How a length or a count is written.
#[derive(Clone, Copy)]
enum LengthFormat {
    /// An UNSIGNED_VARINT of the length plus one, in flexible versions (KIP-482).
    Compact,
    Int16,
    Int32,
}

impl LengthFormat {
    fn for_string(compact: bool) -> Self {
        if compact { Self::Compact } else { Self::Int16 }
    }

    fn for_bytes_or_array(compact: bool) -> Self {
        if compact { Self::Compact } else { Self::Int32 }
    }
}

/// Reads values from one message. Byte fields are slices of the message, not copies.
#[derive(Clone, Debug)]
pub struct Reader {
    /// The bytes that are not read yet.
    bytes: Bytes,
    /// The length of the whole message.
    total: usize,
    /// The name of the field that is being read, for errors.
    field: &'static str,
}

impl Reader {
    /// Reads from the start of `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self {
            total: bytes.len(),
            bytes,
            field: "message",
        }
    }

    /// Names the field that is read next, for errors.
    pub fn at(&mut self, field: &'static str) {
        self.field = field;
    }

    /// Bytes that are left.
    pub fn left(&self) -> usize {
        self.bytes.len()
    }

    /// Bytes that were read.
    pub fn position(&self) -> usize {
        self.total.saturating_sub(self.bytes.len())
    }

    /// Fails if bytes are left over.
    pub fn finish(&self) -> Result<(), DecodeError> {
        match self.left() {
            0 => Ok(()),
            left => Err(DecodeError::Trailing {
                field: self.field,
                left,
            }),
        }
    }

    /// All bytes that are left, as one slice.
    pub fn rest(self) -> Bytes {
        self.bytes
    }

    fn truncated(&self, needed: usize) -> DecodeError {
        DecodeError::Truncated {
            field: self.field,
            at: self.position(),
            needed,
            left: self.left(),
        }
    }

    fn null(&self) -> DecodeError {
        DecodeError::Null {
            field: self.field,
            at: self.position(),
        }
    }

    /// BOOLEAN: zero is false, anything else true.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        self.i8().map(|byte| byte != 0)
    }

    /// INT8.
    pub fn i8(&mut self) -> Result<i8, DecodeError> {
        self.bytes.try_get_i8().map_err(|_| self.truncated(1))
    }

    /// INT16.
    pub fn i16(&mut self) -> Result<i16, DecodeError> {
        self.bytes.try_get_i16().map_err(|_| self.truncated(2))
    }

    /// INT32.
    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        self.bytes.try_get_i32().map_err(|_| self.truncated(4))
    }

    /// INT64.
    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        self.bytes.try_get_i64().map_err(|_| self.truncated(8))
    }

    /// UUID: 16 bytes.
    pub fn uuid(&mut self) -> Result<[u8; 16], DecodeError> {
        let mut uuid = [0; 16];
        self.bytes
            .try_copy_to_slice(&mut uuid)
            .map_err(|_| self.truncated(16))?;
        Ok(uuid)
    }

    /// UNSIGNED_VARINT of at most 32 bits.
    pub fn uvarint(&mut self) -> Result<u32, DecodeError> {
        let at = self.position();
        let mut value = 0_u32;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.bytes.try_get_u8().map_err(|_| self.truncated(1))?;
            // The fifth byte has room for four bits. Higher bits would be lost without an error.
            if shift == 28 && byte > 0x0f {
                break;
            }

            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::Varint {
            field: self.field,
            at,
        })
    }

    /// Reads a length or a count; `None` is null.
    fn length(&mut self, format: LengthFormat) -> Result<Option<usize>, DecodeError> {
        let at = self.position();
        let length = match format {
            LengthFormat::Compact => i64::from(self.uvarint()?) - 1,
            LengthFormat::Int16 => i64::from(self.i16()?),
            LengthFormat::Int32 => i64::from(self.i32()?),
        };
        if length == -1 {
            return Ok(None);
        }

        let field = self.field;
        usize::try_from(length)
            .map(Some)
            .map_err(|_| DecodeError::NegativeLength { field, at, length })
    }

    /// `count` bytes as a slice of the message.
    pub fn take(&mut self, count: usize) -> Result<Bytes, DecodeError> {
        if count > self.left() {
            return Err(self.truncated(count));
        }
        Ok(self.bytes.split_to(count))
    }

    /// (COMPACT_)NULLABLE_STRING.
    pub fn nullable_string(&mut self, compact: bool) -> Result<Option<Arc<str>>, DecodeError> {
        let Some(length) = self.length(LengthFormat::for_string(compact))? else {
            return Ok(None);
        };

        let at = self.position();
        let bytes = self
            .bytes
            .get(..length)
            .ok_or_else(|| self.truncated(length))?;
        let text = std::str::from_utf8(bytes).map_err(|_| DecodeError::NotUtf8 {
            field: self.field,
            at,
        })?;

        let text = Arc::from(text);
        self.bytes.advance(length);
        Ok(Some(text))
    }

    /// (COMPACT_)STRING.
    pub fn string(&mut self, compact: bool) -> Result<Arc<str>, DecodeError> {
        self.nullable_string(compact)?.ok_or_else(|| self.null())
    }

    /// (COMPACT_)NULLABLE_BYTES and (COMPACT_)RECORDS, as a slice of the message.
    pub fn nullable_bytes(&mut self, compact: bool) -> Result<Option<Bytes>, DecodeError> {
        match self.length(LengthFormat::for_bytes_or_array(compact))? {
            None => Ok(None),
            Some(length) => self.take(length).map(Some),
        }
    }

    /// (COMPACT_)BYTES, as a slice of the message.
    pub fn bytes(&mut self, compact: bool) -> Result<Bytes, DecodeError> {
        self.nullable_bytes(compact)?.ok_or_else(|| self.null())
    }

    /// (COMPACT_)ARRAY that may be null; `min_bytes` is the least that one element takes on the
    /// wire (at least 1).
    pub fn nullable_array<T>(
        &mut self,
        compact: bool,
        min_bytes: usize,
        mut element: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<Vec<T>>, DecodeError> {
        let at = self.position();
        let field = self.field;
        let Some(count) = self.length(LengthFormat::for_bytes_or_array(compact))? else {
            return Ok(None);
        };

        if count > self.left() / min_bytes.max(1) {
            return Err(DecodeError::Count {
                field,
                at,
                count: i64::try_from(count).unwrap_or(i64::MAX),
                left: self.left(),
            });
        }

        let mut elements = Vec::with_capacity(count.min(RESERVED_ELEMENTS));
        for _ in 0..count {
            // Decoding the previous element has changed the field name that errors report, so
            // restore it.
            self.field = field;
            elements.push(element(self)?);
        }
        Ok(Some(elements))
    }

    /// (COMPACT_)ARRAY.
    pub fn array<T>(
        &mut self,
        compact: bool,
        min_bytes: usize,
        element: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        self.nullable_array(compact, min_bytes, element)?
            .ok_or_else(|| self.null())
    }

    /// Reads with the decoder of the crate kafka-protocol, which may leave bytes.
    pub fn read_with<T, E: ToString>(
        &mut self,
        read: impl FnOnce(&mut Bytes) -> Result<T, E>,
    ) -> Result<T, DecodeError> {
        read(&mut self.bytes).map_err(|error| DecodeError::Other {
            message: self.field,
            at: self.position(),
            reason: error.to_string().into(),
        })
    }

    /// The next field of a tag section (KIP-482): its tag, and a reader of exactly its bytes.
    pub fn tagged(&mut self) -> Result<(u32, Self), DecodeError> {
        let tag = self.uvarint()?;
        let size = self.uvarint()?;
        let size = usize::try_from(size).map_err(|_| self.truncated(usize::MAX))?;

        let mut value = Self::new(self.take(size)?);
        value.field = self.field;
        Ok((tag, value))
    }

    /// Skips a whole tag section.
    pub fn skip_tagged(&mut self) -> Result<(), DecodeError> {
        for _ in 0..self.uvarint()? {
            let (_tag, value) = self.tagged()?;
            value.skip();
        }
        Ok(())
    }

    /// Leaves the rest unread: an unknown tagged field.
    pub fn skip(self) {}
}

/// Writes values into a list of segments. Small values gather in the writer's own buffers. Long
/// byte fields stay the slices that they are, so that record bytes are never copied.
#[derive(Debug, Default)]
pub struct Writer {
    /// The first segment, once a long slice has ended it.
    head: Option<BytesMut>,
    /// The finished segments after `head`.
    middle: Vec<Bytes>,
    /// The segment that takes the next value.
    tail: BytesMut,
    /// The bytes in `head` and `middle`.
    finished_bytes: usize,
    /// The first value that did not fit the format.
    error: Option<EncodeError>,
}

impl Writer {
    /// An empty writer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Bytes written so far.
    pub fn len(&self) -> usize {
        self.finished_bytes.saturating_add(self.tail.len())
    }

    /// True if nothing was written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The segments in order, or the first value that did not fit the format. The first segment is
    /// writable, so that a frame's length can be filled in.
    pub fn finish(mut self) -> Result<(BytesMut, Vec<Bytes>), EncodeError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let Some(head) = self.head else {
            return Ok((self.tail, self.middle));
        };

        if !self.tail.is_empty() {
            self.middle.push(self.tail.freeze());
        }
        Ok((head, self.middle))
    }

    /// Everything as one piece (copies if there are several segments).
    pub fn into_bytes(self) -> Result<Bytes, EncodeError> {
        let (mut head, rest) = self.finish()?;
        for segment in rest {
            head.extend_from_slice(&segment);
        }
        Ok(head.freeze())
    }

    /// BOOLEAN.
    pub fn put_bool(&mut self, value: bool) {
        self.tail.put_u8(u8::from(value));
    }

    /// INT8.
    pub fn put_i8(&mut self, value: i8) {
        self.tail.put_i8(value);
    }

    /// INT16.
    pub fn put_i16(&mut self, value: i16) {
        self.tail.put_i16(value);
    }

    /// INT32.
    pub fn put_i32(&mut self, value: i32) {
        self.tail.put_i32(value);
    }

    /// INT64.
    pub fn put_i64(&mut self, value: i64) {
        self.tail.put_i64(value);
    }

    /// UUID.
    pub fn put_uuid(&mut self, value: [u8; 16]) {
        self.tail.put_slice(&value);
    }

    /// UNSIGNED_VARINT.
    pub fn put_uvarint(&mut self, mut value: u32) {
        while value >= 0x80 {
            let [low, ..] = value.to_le_bytes();
            self.tail.put_u8(low | 0x80);
            value >>= 7;
        }
        let [low, ..] = value.to_le_bytes();
        self.tail.put_u8(low);
    }

    /// Keeps the first error for [`Self::finish`].
    fn fail(&mut self, error: EncodeError) {
        self.error.get_or_insert(error);
    }

    /// Writes a length or a count; `None` is null. `what` names the value in the error.
    fn put_length(&mut self, length: Option<usize>, format: LengthFormat, what: &'static str) {
        if self.try_put_length(length, format).is_err() {
            let length = length.unwrap_or_default();
            self.fail(EncodeError::TooLong { what, length });
        }
    }

    fn try_put_length(
        &mut self,
        length: Option<usize>,
        format: LengthFormat,
    ) -> Result<(), TryFromIntError> {
        let number = length.map_or(Ok(-1), i64::try_from)?;
        match format {
            LengthFormat::Compact => self.put_uvarint(u32::try_from(number + 1)?),
            LengthFormat::Int16 => self.put_i16(i16::try_from(number)?),
            LengthFormat::Int32 => self.put_i32(i32::try_from(number)?),
        }
        Ok(())
    }

    /// (COMPACT_)NULLABLE_STRING.
    pub fn put_nullable_string(&mut self, compact: bool, value: Option<&str>) {
        self.put_length(
            value.map(str::len),
            LengthFormat::for_string(compact),
            "string",
        );
        self.tail.put_slice(value.unwrap_or_default().as_bytes());
    }

    /// (COMPACT_)NULLABLE_BYTES and (COMPACT_)RECORDS. `slices` are one value in several pieces;
    /// `None` is null.
    pub fn put_nullable_bytes(&mut self, compact: bool, slices: Option<&[Bytes]>) {
        let length = slices.map(|slices| slices.iter().map(Bytes::len).sum());
        self.put_length(
            length,
            LengthFormat::for_bytes_or_array(compact),
            "bytes field",
        );
        for slice in slices.unwrap_or_default() {
            self.put_slice(slice);
        }
    }

    /// Copies a short slice, and makes a long one a segment of its own.
    fn put_slice(&mut self, slice: &Bytes) {
        if slice.len() < COPIED_BELOW_BYTES {
            self.tail.put_slice(slice);
            return;
        }

        let preceding = self.tail.split();
        self.finished_bytes = self
            .finished_bytes
            .saturating_add(preceding.len())
            .saturating_add(slice.len());

        if self.head.is_none() {
            self.head = Some(preceding);
        } else if !preceding.is_empty() {
            self.middle.push(preceding.freeze());
        }
        self.middle.push(slice.clone());
    }

    /// (COMPACT_)ARRAY; `None` is null.
    pub fn put_nullable_array<T>(
        &mut self,
        compact: bool,
        elements: Option<&[T]>,
        mut element: impl FnMut(&mut Self, &T),
    ) {
        let count = elements.map(<[T]>::len);
        self.put_length(count, LengthFormat::for_bytes_or_array(compact), "array");
        for value in elements.unwrap_or_default() {
            element(self, value);
        }
    }

    /// Writes with the encoder of the crate kafka-protocol.
    pub fn put_with<E: ToString>(&mut self, put: impl FnOnce(&mut BytesMut) -> Result<(), E>) {
        if let Err(error) = put(&mut self.tail) {
            self.fail(EncodeError::Other(error.to_string().into()));
        }
    }

    /// A tag section (KIP-482) with these fields, which must be in ascending tag order.
    pub fn put_tagged(&mut self, fields: Vec<(u32, Self)>) {
        self.put_uvarint(u32::try_from(fields.len()).unwrap_or(u32::MAX));
        for (tag, value) in fields {
            let length = value.len();
            match (value.into_bytes(), u32::try_from(length)) {
                (Ok(bytes), Ok(size)) => {
                    self.put_uvarint(tag);
                    self.put_uvarint(size);
                    self.tail.put_slice(&bytes);
                }
                (Err(error), _) => self.fail(error),
                (Ok(_), Err(_)) => self.fail(EncodeError::TooLong {
                    what: "tagged field",
                    length,
                }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(write: impl FnOnce(&mut Writer)) -> Bytes {
        let mut writer = Writer::new();
        write(&mut writer);
        writer.into_bytes().unwrap()
    }

    #[test]
    fn variable_length_integers_round_trip_at_every_width() {
        let values = [
            0,
            1,
            127,
            128,
            16_383,
            16_384,
            2_097_152,
            268_435_456,
            u32::MAX,
        ];
        for value in values {
            let bytes = written(|w| w.put_uvarint(value));
            assert_eq!(Reader::new(bytes).uvarint(), Ok(value));
        }
    }

    #[test]
    fn an_overlong_varint_is_rejected() {
        for bytes in [&[0xff, 0xff, 0xff, 0xff, 0x1f][..], &[0x80; 6], &[0xff; 10]] {
            let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
            assert!(matches!(reader.uvarint(), Err(DecodeError::Varint { .. })));
        }
    }

    #[test]
    fn an_array_count_beyond_the_remaining_bytes_is_rejected_before_allocating() {
        let hostile = [
            (false, &[0x7f, 0xff, 0xff, 0xff, 0, 0][..]),
            (true, &[0xff, 0xff, 0xff, 0xff, 0x0f, 0]),
            (true, &[0x04, 0, 0]),
        ];
        for (compact, bytes) in hostile {
            let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
            let response = reader.array(compact, 1, Reader::i8);
            assert!(
                matches!(response, Err(DecodeError::Count { .. })),
                "{response:?}"
            );
        }
    }

    #[test]
    fn null_negative_and_broken_strings_are_distinguished() {
        let cases: [(bool, &[u8], bool); 5] = [
            (true, &[0], true),
            (false, &[0xff, 0xff], true),
            (false, &[0xff, 0xfe], false),
            (true, &[3, 0xc3, 0x28], false),
            (true, &[9, b'a'], false),
        ];
        for (compact, bytes, null) in cases {
            let read = Reader::new(Bytes::copy_from_slice(bytes)).nullable_string(compact);
            if null {
                assert_eq!(read, Ok(None));
                let read = Reader::new(Bytes::copy_from_slice(bytes)).string(compact);
                assert!(matches!(read, Err(DecodeError::Null { .. })));
            } else {
                assert!(read.is_err(), "{bytes:?}");
            }
        }
    }

    #[test]
    fn long_slices_are_not_copied_but_short_ones_are_inlined() {
        let long = Bytes::from(vec![7; COPIED_BELOW_BYTES]);
        let short = Bytes::from_static(b"short");
        let mut writer = Writer::new();
        writer.put_i32(0);
        writer.put_nullable_bytes(true, Some(&[short.clone(), long.clone(), short]));
        writer.put_i8(1);
        let length = writer.len();
        let (head, rest) = writer.finish().unwrap();
        assert_eq!(
            head.len() + rest.iter().map(Bytes::len).sum::<usize>(),
            length
        );
        assert_eq!(rest.len(), 2);
        assert_eq!(rest[0].as_ptr(), long.as_ptr(), "not copied");
        assert_eq!(&rest[1][..], b"short\x01");
    }

    #[test]
    fn a_string_too_long_for_its_length_field_is_an_error_not_a_broken_frame() {
        let mut writer = Writer::new();
        writer.put_nullable_string(false, Some(&"x".repeat(40_000)));
        let what = "string";
        let length = 40_000;
        assert_eq!(writer.finish(), Err(EncodeError::TooLong { what, length }));
    }
}
