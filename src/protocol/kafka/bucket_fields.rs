//! The tagged fields in which DescribeLogDirs tells of the bucket, in the notation of
//! `model::codec`. Kafka's clients skip tags that they don't know.

use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult,
};

use crate::model::codec::{Reader, put_list, put_option, put_text, read_list};

/// The tag of the fields about the bucket. It is far above Kafka's own tags, which begin at 0.
const TAG: i32 = 10_000;

/// The size of a partition that uses tiered storage. Kafka's own field only has its size on the
/// disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieredSize {
    /// The size of the partition's batches in the bucket. `None` on a follower, and until a new
    /// leader has read the bucket's indexes.
    pub packed_bytes: Option<u64>,
    /// The size of the batches that aren't in the bucket yet.
    pub unpacked_bytes: u64,
}

impl TieredSize {
    /// Adds these sizes to the description of their partition, as a tagged field.
    pub fn tag(self, partition: DescribeLogDirsPartition) -> DescribeLogDirsPartition {
        let mut out = Vec::new();
        put_option(&mut out, self.packed_bytes, |out, bytes| out.extend(bytes.to_le_bytes()));
        out.extend(self.unpacked_bytes.to_le_bytes());
        partition.with_unknown_tagged_field(TAG, out.into())
    }

    /// Reads the sizes from a partition's description. `None` if the partition has no records in a
    /// bucket.
    pub fn of(partition: &DescribeLogDirsPartition) -> Option<TieredSize> {
        let mut reader = Reader::new(partition.unknown_tagged_fields.get(&TAG)?);
        let packed_bytes = reader.option(Reader::u64).ok()?;
        Some(TieredSize { packed_bytes, unpacked_bytes: reader.u64().ok()? })
    }
}

/// The state of the bucket, as a broker sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketHealth {
    /// The bucket's address. It is empty if the node has no bucket, and on all shards but the
    /// first.
    pub address: String,
    /// When the newest backup was made, in milliseconds since 1970, or 0 if there is none. `None`
    /// if backups are off.
    pub backed_up_at_ms: Option<i64>,
    /// The ids of other owners of objects in the bucket, whose garbage this cluster doesn't
    /// collect. Copies of this cluster that are still running are left out.
    pub silent_owners: Vec<u64>,
    /// A sentence for each problem that an operator must fix.
    pub problems: Vec<String>,
}

impl BucketHealth {
    /// Adds the bucket's state to the description of a directory as a tagged field, unless there is
    /// nothing to tell.
    pub fn tag(&self, directory: DescribeLogDirsResult) -> DescribeLogDirsResult {
        if *self == BucketHealth::default() {
            return directory;
        }
        let mut out = Vec::new();
        put_text(&mut out, &self.address);
        put_option(&mut out, self.backed_up_at_ms, |out, ms| out.extend(ms.to_le_bytes()));
        put_list(&mut out, &self.silent_owners, |out, owner| out.extend(owner.to_le_bytes()));
        put_list(&mut out, &self.problems, |out, problem| put_text(out, problem));
        directory.with_unknown_tagged_field(TAG, out.into())
    }

    /// Reads the bucket's state from a directory's description. `None` if the broker has added
    /// none.
    pub fn of(directory: &DescribeLogDirsResult) -> Option<BucketHealth> {
        let bytes = directory.unknown_tagged_fields.get(&TAG)?;
        let mut reader = Reader::new(bytes);
        let most = bytes.len();
        Some(BucketHealth {
            address: reader.text(most).ok()?.into(),
            backed_up_at_ms: reader.option(Reader::i64).ok()?,
            silent_owners: read_list(&mut reader, most, Reader::u64).ok()?,
            problems: read_list(&mut reader, most, |reader| reader.text(most).map(String::from))
                .ok()?,
        })
    }
}
