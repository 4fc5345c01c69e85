//! Decompresses the records of a batch as a stream, within a limit, and compresses them again.
//!
//! Batches are stored and sent as they arrived. So this is only needed to check what producers
//! send, for lookups and for compaction. The data was compressed by strangers. Apart from fixed
//! block sizes and a limited window, no decoder here allocates memory by a number in the data. The
//! output counts against the caller's budget.

use std::cell::Cell;
use std::io::{self, Error, ErrorKind, Read, Write};

use flate2::bufread::GzDecoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, ResetDirective, get_error_name};

use super::record_batch::{CODEC_GZIP, CODEC_NONE, CODEC_ZSTD};

const CODEC_SNAPPY: u8 = 2;
pub(super) const CODEC_LZ4: u8 = 3;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The beginning of a frame of LZ4, and the flags in the byte behind it.
const LZ4_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const LZ4_INDEPENDENT_BLOCKS: u8 = 0x20;
const LZ4_BLOCK_CHECKSUMS: u8 = 0x10;
const LZ4_CONTENT_SIZE: u8 = 0x08;
const LZ4_CONTENT_CHECKSUM: u8 = 0x04;
const LZ4_DICTIONARY: u8 = 0x01;
/// The first bytes of an LZ4 frame in the legacy format.
const LZ4_LEGACY: [u8; 4] = [0x02, 0x21, 0x4c, 0x18];

/// The bytes that Java's snappy writes before its blocks: magic, version, and compatible version.
const XERIAL_MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
const XERIAL_HEADER_BYTES: usize = 16;
const XERIAL_VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
const XERIAL_BLOCK_BYTES: usize = 32 << 10;

/// Snappy's densest element turns 3 bytes into 64. A block that claims more is invalid.
const SNAPPY_RATIO_MAX: usize = 22;

/// zstd copies from up to 2^27 bytes (128 MiB) of its earlier output. Level 22 uses that much if it
/// doesn't know the size of the input, and Kafka's clients don't tell it. By default its library
/// doesn't accept more, so consumers couldn't read more either. The memory is only touched as
/// output fills it. So it is limited by how much output the caller accepts.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// A zstd decoder up to this size is kept for the next batch. That is enough for the 2 MiB window
/// of the default compression level.
const ZSTD_KEPT_BYTES_MAX: usize = 3 << 20;

thread_local! {
    /// The zstd decoder of this thread's last batch. It is reused because a new one asks the CPU
    /// for its features, which is slow in a virtual machine, and allocates its tables and its
    /// window.
    static ZSTD_CONTEXT: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

/// How much is decompressed at a time.
pub(super) const DECOMPRESSED_PIECE_BYTES: usize = 16 << 10;

/// A reader for the decompressed form of `bytes`. It counts `bytes_left` down. At zero, reading
/// fails with `FileTooLarge`. `None` if the codec is unknown or the beginning is invalid.
pub fn reader<'a>(
    codec: u8,
    bytes: &'a [u8],
    bytes_left: &'a mut u64,
) -> Option<impl Read + use<'a>> {
    let input: Box<dyn Read + 'a> = match codec {
        CODEC_NONE => Box::new(bytes),
        CODEC_GZIP => Box::new(Gzip(GzDecoder::new(bytes))),
        CODEC_SNAPPY => Box::new(Snappy::new(bytes, *bytes_left)),
        CODEC_LZ4 => Box::new(lz4_flex::frame::FrameDecoder::new(bytes)),
        CODEC_ZSTD => Box::new(Zstd::new(bytes)?),
        _ => return None,
    };
    Some(Bounded { input, bytes_left })
}

/// Whether Java's client can read the framing of these LZ4 bytes. Hutong's own decoder is more
/// lenient, because stored batches may have linked blocks, the legacy format, several frames or no
/// end mark.
#[inline(never)]
pub(super) fn is_portable_lz4(bytes: &[u8]) -> bool {
    let Some([flags, _block_size, rest @ ..]) = bytes.strip_prefix(&LZ4_MAGIC) else {
        return false;
    };
    if flags & (LZ4_INDEPENDENT_BLOCKS | LZ4_DICTIONARY) != LZ4_INDEPENDENT_BLOCKS {
        return false;
    }
    let bytes_if = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    // The header ends with a checksum of one byte.
    let mut rest = rest.get(bytes_if(LZ4_CONTENT_SIZE, 8) + 1..);
    // Java stops at the first empty block, so no records may follow one.
    let mut was_empty = false;
    while let Some((size, behind)) = rest.and_then(<[u8]>::split_first_chunk::<4>) {
        let size = u32::from_le_bytes(*size);
        if size == 0 {
            let next = behind.get(bytes_if(LZ4_CONTENT_CHECKSUM, 4)..);
            let is_frame =
                |next: &[u8]| next.starts_with(&LZ4_MAGIC) || next.starts_with(&LZ4_LEGACY);
            return next.is_some_and(|next| !is_frame(next));
        }
        // The highest bit marks a block that isn't compressed.
        let block_bytes = (size & (u32::MAX >> 1)) as usize;
        if std::mem::replace(&mut was_empty, block_bytes == 0) {
            return false;
        }
        rest = behind.get(block_bytes + bytes_if(LZ4_BLOCK_CHECKSUMS, 4)..);
    }
    false
}

/// Appends the compressed form of `records` to `out`. Framing and level are those of Kafka's own
/// brokers, since every client must be able to read these.
pub fn compress(codec: u8, records: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    match codec {
        CODEC_GZIP => {
            let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::default());
            encoder.write_all(records)?;
            encoder.finish()?;
        }
        CODEC_SNAPPY => {
            out.extend_from_slice(&XERIAL_MAGIC);
            out.extend_from_slice(&XERIAL_VERSIONS);
            let mut encoder = snap::raw::Encoder::new();
            for block in records.chunks(XERIAL_BLOCK_BYTES) {
                let at = out.len() + 4;
                out.resize(at + snap::raw::max_compress_len(block.len()), 0);
                let length = encoder.compress(block, &mut out[at..]).map_err(Error::other)?;
                out[at - 4..at].copy_from_slice(&(length as u32).to_be_bytes());
                out.truncate(at + length);
            }
        }
        CODEC_LZ4 => {
            // Java's client refuses blocks that refer to earlier ones.
            let info =
                FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
            let mut encoder = FrameEncoder::with_frame_info(info, out);
            encoder.write_all(records)?;
            encoder.finish().map_err(Error::other)?;
        }
        // A frame that is made in one go states its size, which clients would have to guess.
        CODEC_ZSTD => out.extend(zstd::bulk::compress(records, zstd::DEFAULT_COMPRESSION_LEVEL)?),
        _ => return Err(broken("a codec that doesn't compress")),
    }
    Ok(())
}

/// Counts the bytes that are read against a budget.
struct Bounded<'a> {
    input: Box<dyn Read + 'a>,
    bytes_left: &'a mut u64,
}

impl Read for Bounded<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if *self.bytes_left == 0 {
            return match self.input.read(&mut [0])? {
                0 => Ok(0),
                _ => Err(too_large()),
            };
        }
        let room = usize::try_from(*self.bytes_left).unwrap_or(usize::MAX).min(into.len());
        let read = self.input.read(&mut into[..room])?;
        *self.bytes_left -= read as u64;
        Ok(read)
    }
}

/// Decodes one gzip member, or several in a row. Like Java's decoder, it ignores other bytes behind
/// them.
struct Gzip<'a>(GzDecoder<&'a [u8]>);

impl Read for Gzip<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.0.read(into)?;
            let rest = *self.0.get_ref();
            if read > 0 || into.is_empty() || !rest.starts_with(&GZIP_MAGIC) {
                return Ok(read);
            }
            self.0.reset(rest);
        }
    }
}

/// Decodes one zstd frame, or several in a row.
struct Zstd<'a> {
    /// Always `Some`, until `drop` hands the decoder back for reuse.
    context: Option<DCtx<'static>>,
    input: InBuffer<'a>,
    is_in_frame: bool,
}

impl<'a> Zstd<'a> {
    fn new(bytes: &'a [u8]) -> Option<Zstd<'a>> {
        let mut context = ZSTD_CONTEXT.take().or_else(DCtx::try_create)?;
        context.reset(ResetDirective::SessionOnly).ok()?;
        context.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX)).ok()?;
        Some(Zstd { context: Some(context), input: InBuffer::around(bytes), is_in_frame: true })
    }

    fn is_used_up(&self) -> bool {
        self.input.pos() == self.input.src.len()
    }
}

impl Read for Zstd<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut out = OutBuffer::around(into);
        while out.pos() == 0 && out.capacity() > 0 && (self.is_in_frame || !self.is_used_up()) {
            let context = self.context.as_mut().expect("it isn't dropped");
            let wanted = context.decompress_stream(&mut out, &mut self.input);
            self.is_in_frame = wanted.map_err(|code| broken(get_error_name(code)))? > 0;
            if self.is_in_frame && out.pos() == 0 && self.is_used_up() {
                return Err(broken("a cut off frame"));
            }
        }
        Ok(out.pos())
    }
}

impl Drop for Zstd<'_> {
    fn drop(&mut self) {
        ZSTD_CONTEXT
            .set(self.context.take().filter(|context| context.sizeof() <= ZSTD_KEPT_BYTES_MAX));
    }
}

/// Snappy in the two forms that Kafka's clients send: one raw block, or xerial's sequence of blocks
/// that each follow their length.
struct Snappy<'a> {
    rest: &'a [u8],
    framed: bool,
    bytes_max: u64,
    decoder: snap::raw::Decoder,
    block: Vec<u8>,
    /// How many bytes of `block` were read.
    read: usize,
}

impl<'a> Snappy<'a> {
    fn new(bytes: &'a [u8], bytes_max: u64) -> Snappy<'a> {
        let framed = bytes.len() >= XERIAL_HEADER_BYTES && bytes.starts_with(&XERIAL_MAGIC);
        Snappy {
            rest: if framed { &bytes[XERIAL_HEADER_BYTES..] } else { bytes },
            framed,
            bytes_max,
            decoder: snap::raw::Decoder::new(),
            block: Vec::new(),
            read: 0,
        }
    }

    /// The compressed bytes of the next block. `None` at the end.
    fn next_compressed(&mut self) -> io::Result<Option<&'a [u8]>> {
        if !self.framed {
            let whole = std::mem::take(&mut self.rest);
            return Ok((!whole.is_empty()).then_some(whole));
        }
        // There may be several streams, one after the other.
        while self.rest.len() >= XERIAL_HEADER_BYTES && self.rest.starts_with(&XERIAL_MAGIC) {
            let (header, rest) = self.rest.split_at(XERIAL_HEADER_BYTES);
            if i32::from_be_bytes([header[8], header[9], header[10], header[11]]) < 1 {
                return Err(broken("a further stream of a version that Java refuses"));
            }
            self.rest = rest;
        }
        if self.rest.is_empty() {
            return Ok(None);
        }
        let (length, rest) =
            self.rest.split_first_chunk::<4>().ok_or_else(|| broken("a cut off length"))?;
        let length = u32::from_be_bytes(*length) as usize;
        let (block, rest) =
            rest.split_at_checked(length).ok_or_else(|| broken("a cut off block"))?;
        self.rest = rest;
        Ok(Some(block))
    }

    fn decompress(&mut self, compressed: &[u8]) -> io::Result<()> {
        let length = snap::raw::decompress_len(compressed).map_err(Error::other)?;
        let possible = length <= compressed.len().saturating_mul(SNAPPY_RATIO_MAX);
        if !possible {
            return Err(broken("a block that can't hold what it claims"));
        }
        if length as u64 > self.bytes_max {
            return Err(too_large());
        }
        self.block.resize(length, 0);
        self.read = 0;
        let length = self.decoder.decompress(compressed, &mut self.block).map_err(Error::other)?;
        self.block.truncate(length);
        Ok(())
    }
}

impl Read for Snappy<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.read == self.block.len() {
            let Some(compressed) = self.next_compressed()? else { return Ok(0) };
            self.decompress(compressed)?;
        }
        let read = (&self.block[self.read..]).read(into)?;
        self.read += read;
        Ok(read)
    }
}

/// The error for data that decompresses to more than its limit. Its kind tells it apart from
/// invalid data.
fn too_large() -> Error {
    Error::new(ErrorKind::FileTooLarge, "more comes out than is allowed")
}

fn broken(what: &'static str) -> Error {
    Error::new(ErrorKind::InvalidData, what)
}
