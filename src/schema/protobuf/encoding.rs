//! The binary encoding, without a schema: <https://protobuf.dev/programming-guides/encoding/>.

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

/// One occurrence of a field. It has a number in `bits`, or else `bytes`.
#[derive(Clone, Copy, Debug)]
pub struct Raw<'a> {
    pub number: u32,
    pub wire_type: WireType,
    pub bits: u64,
    /// A string, a message, packed numbers, or the fields of a group.
    pub bytes: &'a [u8],
}

impl<'a> Raw<'a> {
    /// A field with zero, or without bytes.
    pub fn empty(number: u32, wire_type: WireType) -> Raw<'a> {
        Raw { number, wire_type, bits: 0, bytes: &[] }
    }

    /// Takes a field from the start of `rest`. Returns `None` if no whole field is there.
    #[inline]
    pub fn take(rest: &mut &'a [u8]) -> Option<Raw<'a>> {
        match decode_key(rest).ok()? {
            (number, WireType::StartGroup) => take_group(number, rest),
            (number, wire_type) => Raw::take_value(number, wire_type, rest),
        }
    }

    /// Takes what follows a field's key, which is also how packed numbers are stored.
    #[inline]
    pub fn take_value(number: u32, wire_type: WireType, rest: &mut &'a [u8]) -> Option<Raw<'a>> {
        let mut raw = Raw::empty(number, wire_type);
        match wire_type {
            WireType::Varint => raw.bits = decode_varint(rest).ok()?,
            WireType::SixtyFourBit => {
                raw.bits = u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?);
            }
            WireType::ThirtyTwoBit => {
                raw.bits = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?).into();
            }
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
                raw.bytes = rest.split_off(..length)?;
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        }
        Some(raw)
    }

    pub fn is_empty(&self) -> bool {
        self.bits == 0 && self.bytes.is_empty()
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        encode_key(self.number, self.wire_type, out);
        self.encode_value(out);
    }

    pub fn encode_value(&self, out: &mut Vec<u8>) {
        match self.wire_type {
            WireType::Varint => encode_varint(self.bits, out),
            WireType::SixtyFourBit => out.extend(self.bits.to_le_bytes()),
            WireType::ThirtyTwoBit => out.extend((self.bits as u32).to_le_bytes()),
            WireType::LengthDelimited => {
                encode_varint(self.bytes.len() as u64, out);
                out.extend(self.bytes);
            }
            WireType::StartGroup | WireType::EndGroup => {
                out.extend(self.bytes);
                encode_key(self.number, WireType::EndGroup, out);
            }
        }
    }
}

/// Finds the end of a group. Inner groups are only counted, and checked when they are taken.
fn take_group<'a>(number: u32, rest: &mut &'a [u8]) -> Option<Raw<'a>> {
    let start = *rest;
    let mut inner_groups = 0_usize;
    loop {
        let bytes = &start[..start.len() - rest.len()];
        match decode_key(rest).ok()? {
            (_, WireType::StartGroup) => inner_groups += 1,
            (end, WireType::EndGroup) if inner_groups == 0 => {
                let group = Raw { bytes, ..Raw::empty(number, WireType::StartGroup) };
                return (end == number).then_some(group);
            }
            (_, WireType::EndGroup) => inner_groups -= 1,
            (inner, wire_type) => _ = Raw::take_value(inner, wire_type, rest)?,
        }
    }
}

/// The fields of a message, up to the first one that is damaged.
pub fn raw_fields(mut message: &[u8]) -> impl Iterator<Item = Raw<'_>> {
    std::iter::from_fn(move || Raw::take(&mut message)).fuse()
}

pub fn to_zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

pub fn from_zigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}
