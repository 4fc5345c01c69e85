//! Encodes and decodes one frame.

use thiserror::Error;

use crate::duplex::serial::Serial;

/// The size of a frame's head, which holds the length and the serial.
pub const HEAD_BYTES: usize = LENGTH_BYTES + SERIAL_BYTES;

const LENGTH_BYTES: usize = 4;
const SERIAL_BYTES: usize = 4;

/// This bit of the serial's word marks an answer.
const ANSWER: u32 = Serial::COUNT;

/// Whether a frame is a request or an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// A request, which its sender has numbered.
    Request,
    /// An answer, which has the number of the request that it answers.
    Answer,
}

/// A complete frame within the received bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Whether the frame is a request or an answer.
    pub kind: FrameKind,
    /// The number of the request.
    pub serial: Serial,
    /// The content of the frame.
    pub payload: &'a [u8],
}

/// Why the received bytes can't be cut into frames. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The length is too small to include the serial.
    #[error("a frame of {0} bytes was announced; it must have at least {SERIAL_BYTES}")]
    TooShort(u32),
    /// The length exceeds the limit.
    #[error("a frame of {bytes} bytes was announced; no more than {bytes_max} are taken")]
    TooLong {
        /// The length.
        bytes: u32,
        /// The limit.
        bytes_max: usize,
    },
}

/// Cuts received bytes into frames, without copying them.
#[derive(Clone, Debug)]
pub struct Frames<'a> {
    rest: &'a [u8],
    payload_bytes_max: usize,
}

/// The head of a frame whose payload is stored elsewhere and sent right behind it.
///
/// # Panics
/// If the length of the payload doesn't fit a u32.
pub fn head(kind: FrameKind, serial: Serial, payload_bytes: usize) -> [u8; HEAD_BYTES] {
    let length = u32::try_from(SERIAL_BYTES + payload_bytes).expect("a payload is below 4 GiB");
    let serial = match kind {
        FrameKind::Request => serial.number(),
        FrameKind::Answer => serial.number() | ANSWER,
    };
    // The length comes first, so it is the high half. This needs only one store.
    (u64::from(length) << 32 | u64::from(serial)).to_be_bytes()
}

/// Appends a whole frame to `out`.
///
/// # Panics
/// If the length of the payload doesn't fit a u32.
pub fn put(out: &mut Vec<u8>, kind: FrameKind, serial: Serial, payload: &[u8]) {
    out.extend_from_slice(&head(kind, serial, payload.len()));
    out.extend_from_slice(payload);
}

impl<'a> Frames<'a> {
    /// Cuts `received`, and refuses payloads larger than `payload_bytes_max`.
    pub fn new(received: &'a [u8], payload_bytes_max: usize) -> Frames<'a> {
        Frames { rest: received, payload_bytes_max }
    }

    /// The next frame, or `None` if the remaining bytes aren't a complete one.
    ///
    /// An invalid length is an error as soon as it has arrived. So nobody waits or allocates memory
    /// for bytes that would be refused.
    pub fn cut(&mut self) -> Result<Option<Frame<'a>>, FrameError> {
        let Some((length, behind)) = self.rest.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length);
        let Some(payload_bytes) = (length as usize).checked_sub(SERIAL_BYTES) else {
            return Err(FrameError::TooShort(length));
        };
        if payload_bytes > self.payload_bytes_max {
            let bytes_max = SERIAL_BYTES + self.payload_bytes_max;
            return Err(FrameError::TooLong { bytes: length, bytes_max });
        }
        let Some((serial, behind)) = behind.split_first_chunk::<SERIAL_BYTES>() else {
            return Ok(None);
        };
        let Some((payload, rest)) = behind.split_at_checked(payload_bytes) else {
            return Ok(None);
        };
        self.rest = rest;
        let serial = u32::from_be_bytes(*serial);
        let kind = if serial & ANSWER == 0 { FrameKind::Request } else { FrameKind::Answer };
        Ok(Some(Frame { kind, serial: Serial::new(serial), payload }))
    }

    /// The remaining bytes, which are the beginning of an incomplete frame.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }
}
