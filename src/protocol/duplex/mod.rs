//! The duplex frame. It lets both sides of a connection send requests at any time.
//!
//! Neither side waits for the answers to its earlier requests. An answer has the serial of its
//! request, so answers may come at any time and in any order. This is a frame:
//!
//! ```text
//! byte  0        4        8                    4 + length
//!       +--------+--------+---------- - - - ---+
//!       | length | serial | payload            |
//!       +--------+--------+---------- - - - ---+
//!
//! length   u32, big-endian: the bytes behind it, so at least 4, those of the serial
//! serial   u32, big-endian:
//!          bit 31      0 a request, 1 an answer
//!          bits 0-30   the request's number. Each side counts its own requests from 0, one by
//!                      one; behind 2^31 - 1 comes 0. An answer has its request's number
//! payload  length - 4 bytes, which mean what the two sides have agreed on; may be empty
//! ```
//!
//! The length counts everything behind it, as in a Kafka frame. So a reader can cut frames without
//! knowing anything else about them.
//!
//! The top bit of the *serial* tells whether a frame is a request or an answer. Both sides number
//! their requests independently, so a number is meaningless without its owner. The bit names the
//! owner: the sender if it is 0, the receiver if it is 1. The length remains a plain number that
//! one comparison can check. 31 bits are enough, since a number can be reused once its answer has
//! arrived.
//!
//! Each side of a connection keeps two things. [`Outstanding`] has its requests that wait for an
//! answer. [`Incoming`] has the number that the next request of the other side must have. With
//! these, any frame is either valid or an error. [`Frames`] cuts the received bytes into frames.

mod frame;
mod outstanding;
mod serial;

pub use frame::{Frame, FrameError, FrameKind, Frames, HEAD_BYTES, head, put};
pub use outstanding::Outstanding;
pub use serial::{Incoming, Serial, SerialError};

#[cfg(test)]
mod tests;
