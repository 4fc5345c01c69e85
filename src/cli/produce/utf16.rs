//! Reads a stream of UTF-16, as Windows saves and pipes text, as UTF-8.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding};

const DECODED_BYTES: usize = 16 << 10;

/// Decodes a stream that begins with a byte-order mark of UTF-16. Any other stays as it is.
pub fn decoded_if_marked<'a>(mut input: Box<dyn Read + 'a>) -> io::Result<Box<dyn Read + 'a>> {
    // UTF-16 input is recognized by its byte-order mark of two bytes. A typed line may have only
    // one byte, so a second byte is only waited for if the first may begin such a mark.
    let mut front = Vec::new();
    input.by_ref().take(1).read_to_end(&mut front)?;
    match front[..] {
        [] => return Ok(Box::new(io::empty())),
        [0xfe | 0xff] => _ = input.by_ref().take(1).read_to_end(&mut front)?,
        _ => {}
    }
    let Some((encoding, _)) = Encoding::for_bom(&front) else {
        return Ok(Box::new(Cursor::new(front).chain(input)));
    };
    Ok(Box::new(Decoded {
        input: BufReader::new(input),
        decoder: encoding.new_decoder_without_bom_handling(),
        ready: Cursor::default(),
        has_ended: false,
        is_malformed: false,
    }))
}

struct Decoded<'a> {
    input: BufReader<Box<dyn Read + 'a>>,
    decoder: Decoder,
    ready: Cursor<Vec<u8>>,
    has_ended: bool,
    /// Whether the input has invalid UTF-16. The error is returned only after the text before it is
    /// read, so that it names the right line.
    is_malformed: bool,
}

impl Read for Decoded<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.ready.fill_buf()?.is_empty() {
            if self.is_malformed {
                return Err(io::Error::other("its UTF-16 is broken: save the text as UTF-8"));
            }
            if self.has_ended {
                break;
            }
            let bytes = self.input.fill_buf()?;
            let mut text = vec![0; DECODED_BYTES];
            self.has_ended = bytes.is_empty();
            let (outcome, read, written) =
                self.decoder.decode_to_utf8_without_replacement(bytes, &mut text, self.has_ended);
            self.is_malformed = matches!(outcome, DecoderResult::Malformed(..));
            self.input.consume(read);
            text.truncate(written);
            self.ready = Cursor::new(text);
        }
        self.ready.read(into)
    }
}
