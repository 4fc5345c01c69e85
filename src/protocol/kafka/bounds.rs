//! Checks a request's bytes before the crate's decoders see them, without trusting any of them.
//!
//! The crate allocates as many elements as an array's count says. So twelve bytes from anybody
//! could abort the process. This check compares every count with the bytes that are left and steps
//! over every element. The crate must end at the same place. Any bytes behind that place are
//! ignored, as in Kafka, since librdkafka 2.16 asks for all topics with three bytes too many.
//!
//! A request that passes takes memory in proportion to its bytes, which `SMALL_FRAME_BYTES_MAX`
//! limits. The worst factor is about forty: an empty topic name in Metadata v9 takes 2 bytes here
//! and 72 when it is decoded.
//!
//! Some requests may be longer. The metadata of a consumer group's members consists mostly of
//! strings and bytes, which stay in the frame. So it hardly adds elements. Requests that name all
//! partitions of a consumer may also be longer. There, each element counts for at least as much as
//! a fetched partition, so there can't be more short ones than in a small frame.

use std::ops::Range;

use super::decode_error::DecodeError;
use super::request_schemas::{self, FieldKind, Struct, VersionedField};
use super::wire::{KafkaFields, put_string};
use crate::limits::{
    FETCHED_PARTITION_BYTES, GROUP_FRAME_BYTES_MAX, PARTITIONS_FRAME_BYTES_MAX,
    SMALL_FRAME_BYTES_MAX,
};

/// The most tagged fields in one request. Clients send few or none. The crate keeps a tree for each
/// struct that has any, which takes about 500 bytes.
const TAGGED_FIELDS_MAX: u32 = 1024;

const FETCH_KEY: i16 = 1;
const LIST_OFFSETS_KEY: i16 = 2;
const OFFSET_COMMIT_KEY: i16 = 8;
const JOIN_GROUP_KEY: i16 = 11;
const SYNC_GROUP_KEY: i16 = 14;
const DELETE_RECORDS_KEY: i16 = 21;
const OFFSET_FOR_LEADER_EPOCH_KEY: i16 = 23;
const TXN_OFFSET_COMMIT_KEY: i16 = 28;

/// Whether a request of this API lists all partitions of its client.
fn names_partitions(api_key: i16) -> bool {
    matches!(
        api_key,
        FETCH_KEY
            | LIST_OFFSETS_KEY
            | DELETE_RECORDS_KEY
            | OFFSET_FOR_LEADER_EPOCH_KEY
            | super::share::FETCH_KEY
            | super::share::ACKNOWLEDGE_KEY
    )
}

/// The longest body of a request.
fn body_bytes_max(api_key: i16) -> usize {
    match api_key {
        JOIN_GROUP_KEY | SYNC_GROUP_KEY | OFFSET_COMMIT_KEY | TXN_OFFSET_COMMIT_KEY => {
            GROUP_FRAME_BYTES_MAX
        }
        key if names_partitions(key) => PARTITIONS_FRAME_BYTES_MAX,
        _ => SMALL_FRAME_BYTES_MAX,
    }
}

/// How many bytes the elements of all arrays may take, if each is as short as possible.
fn element_bytes_max(api_key: i16) -> usize {
    match api_key {
        // A commit may include all partitions of a topic.
        OFFSET_COMMIT_KEY | TXN_OFFSET_COMMIT_KEY => 2 * SMALL_FRAME_BYTES_MAX,
        key if names_partitions(key) => PARTITIONS_FRAME_BYTES_MAX,
        _ => SMALL_FRAME_BYTES_MAX,
    }
}

/// How many bytes an element counts for at least, even if it is shorter.
fn element_bytes_min(api_key: i16) -> usize {
    if names_partitions(api_key) { FETCHED_PARTITION_BYTES } else { 0 }
}

/// Checks the body of a request against the schema of its API. Returns how many bytes the request
/// takes.
///
/// The version must be offered. Produce isn't checked here, since `produce` reads it.
pub fn walk(api_key: i16, version: i16, body: &[u8]) -> Result<usize, DecodeError> {
    let schema = request_schemas::of(api_key).ok_or(DecodeError::UnknownApi(api_key))?;
    if body.len() > body_bytes_max(api_key) {
        return Err(DecodeError::Bounds("the request is longer than its kind may be"));
    }
    let mut walk = BoundsWalk::new(api_key, version, body);
    walk.structure(schema)?;
    Ok(walk.reader.at())
}

/// A copy of a valid request body in which U+FFFD replaces the bytes of its strings that aren't
/// UTF-8, which is how Kafka reads them. `None` if there are no such bytes.
#[cold]
pub(super) fn with_valid_strings(api_key: i16, version: i16, body: &[u8]) -> Option<Vec<u8>> {
    let mut walk =
        BoundsWalk { invalid: Some(Vec::new()), ..BoundsWalk::new(api_key, version, body) };
    walk.structure(request_schemas::of(api_key)?).ok()?;
    let mut valid = Vec::new();
    let mut copied = 0;
    for (field, string) in walk.invalid.filter(|invalid| !invalid.is_empty())? {
        let string = String::from_utf8_lossy(string);
        if string.len() > i16::MAX as usize {
            return None;
        }
        valid.extend_from_slice(&body[copied..field.start]);
        put_string(&mut valid, walk.flexible, string.as_bytes());
        copied = field.end;
    }
    valid.extend_from_slice(&body[copied..]);
    Some(valid)
}

/// The places of all counts and lengths of arrays in a valid body, for tests that falsify them.
#[cfg(test)]
pub(super) fn counts(api_key: i16, version: i16, body: &[u8]) -> Vec<usize> {
    let mut walk = BoundsWalk::new(api_key, version, body);
    walk.structure(request_schemas::of(api_key).expect("an API that is walked"))
        .expect("a valid body");
    walk.counts
}

/// Panics if this version has an array whose elements take no bytes.
#[cfg(test)]
pub(super) fn assert_elements_take_bytes(api_key: i16, version: i16, schema: &Struct) {
    let walk = BoundsWalk::new(api_key, version, &[]);
    for field in schema.fields {
        match field.kind {
            FieldKind::Structs { element, .. } => {
                assert!(walk.bytes_min(element) > 0, "API {api_key} v{version}");
                assert_elements_take_bytes(api_key, version, element);
            }
            FieldKind::OptionalStruct(inner) | FieldKind::Inline(inner) => {
                assert_elements_take_bytes(api_key, version, inner);
            }
            _ => {}
        }
    }
}

struct BoundsWalk<'a> {
    reader: KafkaFields<'a>,
    version: i16,
    flexible: bool,
    tagged_fields_left: u32,
    /// How many bytes the remaining elements may take, if each is as short as possible.
    element_bytes_left: usize,
    element_bytes_min: usize,
    /// The strings that aren't UTF-8, each with the range of its field in the body. `None` if they
    /// aren't collected.
    invalid: Option<Vec<(Range<usize>, &'a [u8])>>,
    #[cfg(test)]
    counts: Vec<usize>,
}

impl<'a> BoundsWalk<'a> {
    fn new(api_key: i16, version: i16, body: &'a [u8]) -> BoundsWalk<'a> {
        BoundsWalk {
            reader: KafkaFields::new(body, 0),
            version,
            flexible: super::api::is_flexible(api_key, version),
            tagged_fields_left: TAGGED_FIELDS_MAX,
            element_bytes_left: element_bytes_max(api_key),
            element_bytes_min: element_bytes_min(api_key),
            invalid: None,
            #[cfg(test)]
            counts: Vec::new(),
        }
    }

    fn structure(&mut self, schema: &Struct) -> Result<(), DecodeError> {
        for field in schema.fields {
            self.field(field)?;
        }
        if self.flexible { self.tagged_fields(schema.tagged) } else { Ok(()) }
    }

    fn field(&mut self, field: &VersionedField) -> Result<(), DecodeError> {
        if !field.is_in(self.version) {
            return Ok(());
        }
        match field.kind {
            FieldKind::Fixed(bytes) => self.reader.take(bytes).map(drop),
            FieldKind::String { nullable } => self.string(nullable),
            FieldKind::Strings { nullable } => {
                let bytes_min = if self.flexible { 1 } else { 2 };
                let count = self.elements(nullable, bytes_min)?;
                (0..count).try_for_each(|_| self.string(false))
            }
            kind @ (FieldKind::Integers(bytes) | FieldKind::NullableIntegers(bytes)) => {
                let count = self.array(matches!(kind, FieldKind::NullableIntegers(_)), bytes)?;
                self.reader.take(count * bytes).map(drop)
            }
            FieldKind::Bytes => {
                let count = self.array(false, 1)?;
                self.reader.take(count).map(drop)
            }
            FieldKind::Structs { element, nullable } => {
                let bytes_min = self.bytes_min(element);
                let count = self.elements(nullable, bytes_min)?;
                (0..count).try_for_each(|_| self.structure(element))
            }
            FieldKind::OptionalStruct(inner) => match self.reader.i8()? {
                -1 => Ok(()),
                1 => self.structure(inner),
                _ => Err(DecodeError::Malformed("a struct is neither there nor null")),
            },
            FieldKind::Inline(inner) => self.structure(inner),
        }
    }

    fn string(&mut self, nullable: bool) -> Result<(), DecodeError> {
        let start = self.reader.at();
        match self.reader.nullable_string(self.flexible)? {
            Some(string) if self.invalid.is_some() && str::from_utf8(string).is_err() => {
                let field = start..self.reader.at();
                self.invalid.get_or_insert_default().push((field, string));
                Ok(())
            }
            None if !nullable => Err(DecodeError::Malformed("a string is null that may not be")),
            _ => Ok(()),
        }
    }

    /// Reads the count of an array whose elements take memory of their own when they are decoded.
    fn elements(&mut self, nullable: bool, bytes_min: usize) -> Result<usize, DecodeError> {
        let count = self.array(nullable, bytes_min)?;
        self.element_bytes_left = self
            .element_bytes_left
            .checked_sub(count * bytes_min.max(self.element_bytes_min))
            .ok_or(DecodeError::Bounds("the request has too many elements"))?;
        Ok(count)
    }

    /// Reads the count of an array. A null counts as 0 where it is allowed. The count can safely be
    /// multiplied by `bytes_min`.
    fn array(&mut self, nullable: bool, bytes_min: usize) -> Result<usize, DecodeError> {
        #[cfg(test)]
        self.counts.push(self.reader.at());
        let mut ahead = self.reader;
        if nullable && ahead.count(self.flexible)? == -1 {
            self.reader = ahead;
            return Ok(0);
        }
        self.reader.array(self.flexible, bytes_min)
    }

    /// The smallest size of a struct in this version. It is never zero, since each struct in the
    /// schemas has a field that takes some bytes. A test checks that.
    fn bytes_min(&self, schema: &Struct) -> usize {
        let length = |fixed| if self.flexible { 1 } else { fixed };
        let field_bytes_min = |field: &VersionedField| match field.kind {
            FieldKind::Fixed(bytes) => bytes,
            FieldKind::String { .. } => length(2),
            FieldKind::OptionalStruct(_) => 1,
            FieldKind::Strings { .. }
            | FieldKind::Integers(_)
            | FieldKind::NullableIntegers(_)
            | FieldKind::Bytes
            | FieldKind::Structs { .. } => length(4),
            // This never appears as the element of an array.
            FieldKind::Inline(_) => 0,
        };
        let fields = schema.fields.iter().filter(|field| field.is_in(self.version));
        fields.map(field_bytes_min).sum::<usize>() + usize::from(self.flexible)
    }

    fn tagged_fields(&mut self, known: &[(u32, VersionedField)]) -> Result<(), DecodeError> {
        let count = self.reader.unsigned_varint()?;
        if count == 0 {
            return Ok(());
        }
        self.reader.check_tagged_field_count(count)?;
        self.tagged_fields_left = self
            .tagged_fields_left
            .checked_sub(count)
            .ok_or(DecodeError::Bounds("the request has too many tagged fields"))?;
        for _ in 0..count {
            let tag = self.reader.unsigned_varint()?;
            let bytes = self.reader.unsigned_varint()? as usize;
            let start = self.reader.at();
            // The crate ignores the stated size when it decodes tags that it knows. So the size
            // must be what the value really takes.
            match known.iter().find(|(known, field)| *known == tag && field.is_in(self.version)) {
                Some((_, field)) => {
                    self.field(field)?;
                    if self.reader.at() - start != bytes {
                        return Err(DecodeError::Malformed("a tagged field's size is wrong"));
                    }
                }
                None => drop(self.reader.take(bytes)?),
            }
        }
        Ok(())
    }
}
