//! How far a move's source has tiered and compacted the partition. The batches don't show that, and
//! the target must do the same with its own copy of them.

use hutong_protocol::model::codec::{DecodeError, Reader};
use hutong_protocol::model::position::Offset;

/// How far the source has tiered and compacted a moving partition. An offset of 0 means that the
/// target has nothing to catch up on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceEnds {
    /// The source has had the records before this offset in the bucket. So the target uploads them,
    /// even if the topic's uploads are off.
    pub packed: Offset,
    /// Before this offset, the copy may have values that the source has since compacted away to
    /// meet `max.compaction.lag.ms`. So no replica of the target serves these records until it has
    /// compacted them.
    pub compacted: Offset,
}

impl SourceEnds {
    /// Whether both offsets are 0.
    pub fn is_empty(self) -> bool {
        self == SourceEnds::default()
    }

    /// The higher value of each offset. The source's messages may arrive out of order, and neither
    /// offset may fall.
    pub(crate) fn merged(self, other: SourceEnds) -> SourceEnds {
        SourceEnds {
            packed: self.packed.max(other.packed),
            compacted: self.compacted.max(other.compacted),
        }
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend([self.packed.0, self.compacted.0].map(i64::to_le_bytes).as_flattened());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<SourceEnds, DecodeError> {
        Ok(SourceEnds { packed: Offset(reader.i64()?), compacted: Offset(reader.i64()?) })
    }
}
