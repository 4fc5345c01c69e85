//! Reads and prints sizes such as `128MiB`.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

use hutong_protocol::model::units;

/// A number of bytes, written as `134217728`, `128MiB`, `128M` or `128MB` (all powers of 1024).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<ByteSize, String> {
        units::size(text).map(ByteSize)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (shift, unit) in [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")] {
            if self.0 > 0 && self.0.trailing_zeros() >= shift {
                return write!(f, "{}{unit}", self.0 >> shift);
            }
        }
        write!(f, "{}", self.0)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<ByteSize, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a size, such as \"128MiB\"")]
        enum WrittenSize {
            Number(u64),
            Text(String),
        }
        match WrittenSize::deserialize(deserializer)? {
            WrittenSize::Number(bytes) => Ok(ByteSize(bytes)),
            WrittenSize::Text(text) => text.parse().map_err(serde::de::Error::custom),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_as_people_write_them() {
        for (text, bytes) in [("128MiB", 128 << 20), ("1g", 1 << 30), ("4096", 4096)] {
            assert_eq!(text.parse::<ByteSize>().unwrap().0, bytes);
        }
        assert!("12 parsecs".parse::<ByteSize>().is_err());
        assert!("99999999999T".parse::<ByteSize>().is_err());
        assert_eq!(ByteSize(128 << 20).to_string(), "128MiB");
    }
}
