//! Removes the escapes of JSON strings, many bytes at a time.
//!
//! A record's value is often JSON itself, and then has an escape every few bytes. `serde_json`
//! takes several times as long for such a string as the rest of `hutong produce` for the record.

/// How many bytes are examined at once.
const BLOCK_BYTES: usize = u32::BITS as usize;

/// The room for strings without their escapes. It is reused, so a string costs no allocation.
#[derive(Default)]
pub struct Strings {
    room: Vec<u8>,
}

impl Strings {
    /// Reads the string with which `text` begins, and moves `text` behind it. Returns `None` if the
    /// string is invalid or has no end. The caller checks that the text is UTF-8.
    pub fn take(&mut self, text: &mut &[u8]) -> Option<&[u8]> {
        let mut rest = text.strip_prefix(b"\"")?;
        if self.room.len() < rest.len() + 2 * BLOCK_BYTES {
            self.room.resize(rest.len() + 2 * BLOCK_BYTES, 0);
        }
        let room = &mut self.room[..];
        let mut length = 0;
        loop {
            // Copying a block's size is faster than copying just the plain bytes. So the window has
            // that many bytes behind each byte of its first block.
            let short;
            let window: &[u8; 2 * BLOCK_BYTES] = match rest.first_chunk() {
                Some(window) => window,
                None => {
                    short = padded(rest);
                    &short
                }
            };
            let mut marks = specials(window);
            let mut from = 0;
            while from < BLOCK_BYTES {
                let at = (marks.trailing_zeros() as usize).min(BLOCK_BYTES);
                room[length..][..BLOCK_BYTES].copy_from_slice(&window[from..][..BLOCK_BYTES]);
                length += at - from;
                from = match window[at..] {
                    _ if at == BLOCK_BYTES => at,
                    [b'\\', b'u', ..] => {
                        let letter = numbered_letter(&window[at..])?;
                        length += letter.encode_utf8(&mut room[length..]).len();
                        at + 6 * letter.len_utf16()
                    }
                    [b'\\', letter, ..] => {
                        room[length] = escaped(letter)?;
                        length += 1;
                        at + 2
                    }
                    [b'"', ..] => {
                        *text = &rest[at + 1..];
                        return Some(&room[..length]);
                    }
                    _ => return None,
                };
                marks &= u64::MAX << from;
            }
            rest = &rest[from..];
        }
    }
}

/// The last bytes of a text, and zeros behind them. A zero is invalid in a string, which ends it.
#[cold]
fn padded(rest: &[u8]) -> [u8; 2 * BLOCK_BYTES] {
    std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0))
}

/// A bit for each quote, backslash and control character in a window's first block.
fn specials(window: &[u8; 2 * BLOCK_BYTES]) -> u64 {
    // The compiler turns this into a few vector instructions.
    let flags: [u8; BLOCK_BYTES] = std::array::from_fn(|at| {
        u8::from((window[at] == b'"') | (window[at] == b'\\') | (window[at] < b' '))
    });
    // The product has the flags of eight bytes in its highest byte.
    let gathered = |flags| u64::from_le_bytes(flags).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    flags.as_chunks().0.iter().rev().fold(0, |marks, eight| marks << 8 | gathered(*eight))
}

/// The byte that a backslash and this letter stand for.
fn escaped(letter: u8) -> Option<u8> {
    match letter {
        b'"' | b'\\' | b'/' => Some(letter),
        b'b' => Some(0x08),
        b'f' => Some(0x0c),
        b'n' => Some(b'\n'),
        b'r' => Some(b'\r'),
        b't' => Some(b'\t'),
        _ => None,
    }
}

/// Reads an escape such as `\u00e9`, or two of them that are one letter in UTF-16.
fn numbered_letter(text: &[u8]) -> Option<char> {
    let units = text.chunks_exact(6).map_while(|escape| {
        let mut digits = escape.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
    });
    char::decode_utf16(units).next()?.ok()
}
