//! Reads the pieces of Avro's binary encoding, and says in which field a record goes wrong.

use hutong_protocol::kafka::varint::take_signed;

use super::syntax::shorten;
use crate::limits::CONTENT_DEPTH_MAX;
use crate::terms::Mismatch;

/// A longer path loses its start.
const PATH_BYTES_MAX: usize = 200;
const INT_BYTES_MAX: usize = 5;
const LONG_BYTES_MAX: usize = 10;

/// The error is boxed, so that the result of a good value fits into a register.
pub type Result<T> = std::result::Result<T, Box<Mismatch>>;

#[cold]
pub fn mismatch<T>(why: impl Into<String>) -> Result<T> {
    Err(Box::new(Mismatch { path: String::new(), why: why.into() }))
}

/// A step from a value to one inside it.
#[derive(Clone, Copy)]
pub enum PathStep<'a> {
    /// A record's field, or a map's key.
    Name(&'a str),
    Index(u64),
}

/// Puts a step before the path of a mismatch, while the error is passed up.
#[cold]
pub fn within(step: PathStep<'_>, mut inner: Box<Mismatch>) -> Box<Mismatch> {
    let path = &inner.path;
    let dot = if path.is_empty() || path.starts_with('[') { "" } else { "." };
    inner.path = match step {
        _ if path.starts_with('…') => return inner,
        _ if path.len() > PATH_BYTES_MAX => format!("…{path}"),
        PathStep::Name(name) => format!("{}{dot}{path}", shorten(name)),
        PathStep::Index(index) => format!("[{index}]{dot}{path}"),
    };
    inner
}

/// The depth of the values inside a record, an array, a map or a union.
#[inline]
pub fn deeper(depth: usize) -> Result<usize> {
    if depth < CONTENT_DEPTH_MAX { Ok(depth + 1) } else { too_deep() }
}

#[cold]
pub fn too_deep<T>() -> Result<T> {
    mismatch(format!("the value is nested more than {CONTENT_DEPTH_MAX} levels deep"))
}

/// A run of the items of an array or a map.
pub struct ItemBlock {
    pub count: u64,
    /// The bytes that must be left after the items, if the block states its size.
    left_after: Option<usize>,
}

/// The bytes that aren't read yet.
pub struct Input<'a> {
    pub rest: &'a [u8],
}

impl<'a> Input<'a> {
    #[inline]
    pub fn take(&mut self, size: usize) -> Result<&'a [u8]> {
        match self.rest.split_off(..size) {
            Some(bytes) => Ok(bytes),
            None => self.too_short(size),
        }
    }

    #[cold]
    fn too_short<T>(&self, size: usize) -> Result<T> {
        let missing = size - self.rest.len();
        let bytes = if missing == 1 { "byte" } else { "bytes" };
        mismatch(format!("the content ends at least {missing} {bytes} too early"))
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N).map(|bytes| bytes.try_into().expect("as many bytes were taken"))
    }

    #[inline]
    pub fn boolean(&mut self) -> Result<bool> {
        match self.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            [other] => mismatch(format!("a boolean is the byte {other}, and not 0 or 1")),
        }
    }

    #[inline]
    pub fn long(&mut self) -> Result<i64> {
        let left = self.rest.len();
        match take_signed(&mut self.rest) {
            Some(number) => Ok(number),
            None if left < LONG_BYTES_MAX => self.too_short(1),
            None => mismatch("a number has more than 64 bits"),
        }
    }

    #[inline]
    pub fn int(&mut self) -> Result<i32> {
        let left = self.rest.len();
        match i32::try_from(self.long()?) {
            Ok(number) if left - self.rest.len() <= INT_BYTES_MAX => Ok(number),
            _ => mismatch("an int has more than 32 bits"),
        }
    }

    #[inline]
    fn size(&mut self) -> Result<usize> {
        usize::try_from(self.long()?).or_else(|_| mismatch("a length is negative"))
    }

    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8]> {
        self.size().and_then(|size| self.take(size))
    }

    #[inline]
    pub fn text(&mut self) -> Result<&'a str> {
        self.bytes().and_then(utf8)
    }

    /// Like `text`, but quicker for the usual short strings in ASCII.
    #[inline]
    pub fn skip_text(&mut self) -> Result<()> {
        let bytes = self.bytes()?;
        if bytes.is_ascii() { Ok(()) } else { utf8(bytes).map(drop) }
    }

    /// Reads the index of a union's branch or an enum's symbol. `what` is such a word.
    #[inline]
    pub fn choice(&mut self, count: usize, what: &str) -> Result<usize> {
        let index = self.int()?;
        match usize::try_from(index) {
            Ok(index) if index < count => Ok(index),
            _ => no_such_choice(index, count, what),
        }
    }

    /// Begins the next block of an array or a map, if there is one.
    #[inline]
    pub fn block(&mut self) -> Result<Option<ItemBlock>> {
        let count = self.long()?;
        // A negative count is followed by a size, with which readers skip the block.
        let left_after = match count {
            0 => return Ok(None),
            1.. => None,
            _ => {
                let size = self.size()?;
                Some(self.rest.len().checked_sub(size).map_or_else(|| self.too_short(size), Ok)?)
            }
        };
        Ok(Some(ItemBlock { count: count.unsigned_abs(), left_after }))
    }

    #[inline]
    pub fn end_block(&self, block: ItemBlock) -> Result<()> {
        match block.left_after {
            Some(left) if left != self.rest.len() => {
                mismatch("a block of items has another size than it states")
            }
            _ => Ok(()),
        }
    }

    /// Fails unless all bytes were read.
    pub fn end(&self) -> Result<()> {
        match self.rest.len() {
            0 => Ok(()),
            1 => mismatch("the content is 1 byte longer than the schema says"),
            left => mismatch(format!("the content is {left} bytes longer than the schema says")),
        }
    }
}

#[inline]
fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).or_else(|_| mismatch("a string isn't UTF-8"))
}

#[cold]
fn no_such_choice<T>(index: i32, count: usize, what: &str) -> Result<T> {
    mismatch(format!("the {what} has the index {index}, but the schema has only {count}, from 0"))
}
