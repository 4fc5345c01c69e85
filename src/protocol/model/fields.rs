//! Reads little-endian fields from the front of bytes that can't be trusted.

use std::marker::PhantomData;

use crate::model::ids::TopicId;

/// Why the fields can't be read. Each codec turns it into an error of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadEnd {
    /// The bytes end in the middle of a field.
    Truncated,
    /// This many bytes are left after the last field.
    LeftOver(usize),
}

/// Reads the fields of a codec whose error is `E`. A codec adds methods for what only it has.
#[derive(Clone, Debug)]
pub struct Fields<'a, E> {
    /// The bytes that haven't been read yet.
    pub rest: &'a [u8],
    error: PhantomData<E>,
}

impl<'a, E: From<BadEnd>> Fields<'a, E> {
    /// Starts at the first of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Fields<'a, E> {
        Fields { rest: bytes, error: PhantomData }
    }

    /// Reads this many bytes.
    ///
    /// # Errors
    /// If fewer are left. The same is true for all other reads.
    pub fn take(&mut self, bytes: usize) -> Result<&'a [u8], E> {
        let (head, rest) = self.rest.split_at_checked(bytes).ok_or(BadEnd::Truncated)?;
        self.rest = rest;
        Ok(head)
    }

    /// Reads the next `N` bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], E> {
        let (head, rest) = self.rest.split_first_chunk().ok_or(BadEnd::Truncated)?;
        self.rest = rest;
        Ok(*head)
    }

    /// Reads a topic's id.
    pub fn topic_id(&mut self) -> Result<TopicId, E> {
        Ok(TopicId(self.array()?))
    }

    /// Checks that no bytes are left.
    ///
    /// # Errors
    /// If something is.
    pub fn end(&self) -> Result<(), E> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(BadEnd::LeftOver(left).into()),
        }
    }
}

macro_rules! numbers {
    ($($number:ident),*) => {
        impl<E: From<BadEnd>> Fields<'_, E> {$(
            #[doc = concat!("A number of type `", stringify!($number), "`.")]
            pub fn $number(&mut self) -> Result<$number, E> {
                Ok($number::from_le_bytes(self.array()?))
            }
        )*}
    };
}

numbers!(u8, u16, u32, u64, i16, i32, i64);
