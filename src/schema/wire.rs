//! How a record names its schema, as Confluent's serializers write it.
//!
//! A zero precedes an id of 4 bytes, and a one a GUID of 16. These bytes are the value of a header,
//! or else the start of the key or the value. For Protobuf, the message's indexes follow them.

use std::borrow::Cow;

const BEFORE_ID: u8 = 0;
const BEFORE_GUID: u8 = 1;

/// A part of a record that may have a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub const BOTH: [Part; 2] = [Part::Key, Part::Value];

    /// The header that may name the schema of this part.
    pub fn header(self) -> &'static str {
        match self {
            Part::Key => "__key_schema_id",
            Part::Value => "__value_schema_id",
        }
    }

    /// The part's word in messages, and at the end of a topic's subject.
    pub fn word(self) -> &'static str {
        match self {
            Part::Key => "key",
            Part::Value => "value",
        }
    }
}

/// What a record calls its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Name {
    Id(u32),
    Guid([u8; 16]),
}

/// Returns the name of a field's schema and the field's content, or `None` if it names no schema.
///
/// `header` is the value of the last header that is called `Part::header`. If there is one,
/// it alone counts. Protobuf's indexes are then in the header, and are put before the content.
pub fn split<'a>(header: Option<&'a [u8]>, field: &'a [u8]) -> Option<(Name, Cow<'a, [u8]>)> {
    let (name, rest) = take_name(header.unwrap_or(field))?;
    let content = match (header, rest) {
        (None, content) => Cow::Borrowed(content),
        (Some(_), []) => Cow::Borrowed(field),
        (Some(_), indexes) => Cow::Owned([indexes, field].concat()),
    };
    Some((name, content))
}

/// Makes a key or a value that begins with the id of its schema.
pub fn frame(id: u32, content: &[u8]) -> Vec<u8> {
    [&[BEFORE_ID][..], &id.to_be_bytes(), content].concat()
}

fn take_name(bytes: &[u8]) -> Option<(Name, &[u8])> {
    match bytes.split_first()? {
        (&BEFORE_ID, rest) => {
            rest.split_first_chunk().map(|(id, rest)| (Name::Id(u32::from_be_bytes(*id)), rest))
        }
        (&BEFORE_GUID, rest) => {
            rest.split_first_chunk().map(|(guid, rest)| (Name::Guid(*guid), rest))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(header: Option<&[u8]>, field: &[u8]) -> Option<(Name, Vec<u8>)> {
        split(header, field).map(|(name, content)| (name, content.into_owned()))
    }

    #[test]
    fn a_field_begins_with_an_id_or_a_guid() {
        assert_eq!(frame(258, b"abc"), b"\0\0\0\x01\x02abc");
        assert_eq!(found(None, &frame(258, b"abc")), Some((Name::Id(258), b"abc".into())));
        assert_eq!(found(None, &frame(7, b"")), Some((Name::Id(7), vec![])));
        assert_eq!(found(None, &[1; 18]), Some((Name::Guid([1; 16]), vec![1])));
        for field in [&[][..], &[0; 4], &[1; 16], &[2; 20], b"{\"id\": 1}"] {
            assert_eq!(found(None, field), None, "{field:?}");
        }
    }

    #[test]
    fn a_header_alone_counts_and_has_the_indexes() {
        let field = frame(7, b"abc");
        assert_eq!(found(Some(&[1; 17]), &field), Some((Name::Guid([1; 16]), field.clone())));
        let with_indexes = frame(9, &[2, 4]);
        assert_eq!(found(Some(&with_indexes), b"a"), Some((Name::Id(9), vec![2, 4, b'a'])));
        assert_eq!(found(Some(b""), &field), None);
        assert_eq!(found(Some(b"seven"), &field), None);
    }
}
