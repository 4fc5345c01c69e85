//! How journals and checkpoints hold what isn't a record: fields of fixed width, little-endian,
//! with a length in front of whatever has none.
//!
//! Reading doesn't trust the bytes. Every length and count is checked against its limit, and
//! against the bytes that are left, before memory is allocated for it.

use super::fields::{BadEnd, Fields};

/// Why bytes can't be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end too early.
    #[error("the bytes end in the middle of a field")]
    Truncated,
    /// This many bytes are left after the last field.
    #[error("{0} bytes are left over after the last field")]
    LeftOver(usize),
    /// A later version of Hutong wrote them.
    #[error("format version {0} is not known to this version of Hutong")]
    UnknownVersion(u8),
    /// A tag without a meaning.
    #[error("tag {tag} stands for no {what}")]
    UnknownTag {
        /// The name of the kind of value whose tag byte is unknown, for the error message.
        what: &'static str,
        /// The tag's value.
        tag: u8,
    },
    /// A length or count above its limit.
    #[error("{found} {what}, where at most {max} are allowed")]
    TooMany {
        /// The name of the things of which there are too many, for the error message.
        what: &'static str,
        /// The count found.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// A string that isn't UTF-8.
    #[error("a string is not UTF-8")]
    NotText,
    /// Items that must be in strictly ascending order, but aren't.
    #[error("{0} are out of order")]
    OutOfOrder(&'static str),
    /// Fields that contradict each other or a rule.
    #[error("{0}")]
    Inconsistent(String),
}

impl From<BadEnd> for DecodeError {
    fn from(bad: BadEnd) -> DecodeError {
        match bad {
            BadEnd::Truncated => DecodeError::Truncated,
            BadEnd::LeftOver(left) => DecodeError::LeftOver(left),
        }
    }
}

/// Reads fields from the front of a byte string.
pub type Reader<'a> = Fields<'a, DecodeError>;

impl<'a> Reader<'a> {
    /// Reads a count of items. There may be at most `max`, and each takes at least one byte.
    ///
    /// # Errors
    /// If there are more, or fewer bytes are left.
    pub fn count(&mut self, what: &'static str, max: usize) -> Result<usize, DecodeError> {
        let found = self.u32()? as usize;
        if found > max {
            return Err(DecodeError::TooMany { what, found, max });
        }
        if found > self.rest.len() {
            return Err(DecodeError::Truncated);
        }
        Ok(found)
    }

    /// Reads a length of at most `max`, and the bytes behind it.
    ///
    /// # Errors
    /// If it is longer, or fewer bytes are left.
    pub fn bytes(&mut self, max: usize) -> Result<&'a [u8], DecodeError> {
        let length = self.count("bytes", max)?;
        self.take(length)
    }

    /// Reads a string of at most `max` bytes.
    ///
    /// # Errors
    /// As for [`Reader::bytes`], or if it isn't UTF-8.
    pub fn text(&mut self, max: usize) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.bytes(max)?).map_err(|_| DecodeError::NotText)
    }

    /// Reads `true` or `false`.
    ///
    /// # Errors
    /// If it is neither.
    pub fn boolean(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(DecodeError::UnknownTag { what: "boolean", tag }),
        }
    }

    /// Reads an optional value: whether it is there, and then the value.
    ///
    /// # Errors
    /// The errors of `read`, or a byte that says neither "present" nor "absent".
    pub fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        if self.boolean()? { read(self).map(Some) } else { Ok(None) }
    }
}

/// Appends a count or length. One that doesn't fit becomes the largest number, which is refused
/// when it is read.
pub fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend_from_slice(&u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes());
}

/// Appends a length, and the bytes behind it.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends a string.
pub fn put_text(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, text.as_bytes());
}

/// Reads what [`put_text`] has written, whatever its length.
pub fn read_text(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    reader.text(usize::MAX).map(str::to_owned)
}

/// Appends an optional value.
pub fn put_option<T>(out: &mut Vec<u8>, value: Option<T>, put: impl FnOnce(&mut Vec<u8>, T)) {
    out.push(u8::from(value.is_some()));
    if let Some(value) = value {
        put(out, value);
    }
}

/// Appends the count of items, and then each of them.
pub fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    put: impl Fn(&mut Vec<u8>, T),
) {
    let items = items.into_iter();
    put_count(out, items.len());
    items.for_each(|item| put(out, item));
}

/// Reads what [`put_list`] has written, if that is at most `max` items.
///
/// # Errors
/// The count is too large, or an item can't be read.
pub fn read_list<'a, T, All: FromIterator<T>>(
    reader: &mut Reader<'a>,
    max: usize,
    read: impl Fn(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<All, DecodeError> {
    (0..reader.count("items", max)?).map(|_| read(reader)).collect()
}

/// Reads items up to the end of the bytes, or up to the first error.
pub fn read_all<'a, T>(
    bytes: &'a [u8],
    read: impl Fn(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> impl Iterator<Item = Result<T, DecodeError>> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(move || {
        (!reader.rest.is_empty()).then(|| read(&mut reader).inspect_err(|_| reader.rest = &[]))
    })
}
