//! The fourth tier: reads the records that are only in the bucket. `pack_cache` requests their
//! blocks, and keeps them.

pub(crate) mod pack_cache;

use crate::shard::read::dense::blocks::BlockOf;
use crate::shard::read::dense::has_enough;
use crate::shard::read::progress::{ByteBudget, FetchPartition, Reads};
use crate::shard::read::source::RecordSource;
use crate::shard::replication::RaftGroup;
use pack_cache::Cached;

impl RecordSource {
    /// Lets a partition of a fetch take its next block from the bucket, if that block is cached.
    /// Returns whether it goes on reading.
    #[cold]
    pub(crate) fn take_packed(
        &mut self,
        part: &mut FetchPartition,
        group: &RaftGroup,
        budget: Option<ByteBudget>,
        response_bytes_max: usize,
        taken: &mut usize,
        reads: &mut Reads,
    ) -> bool {
        let key = part.asked.key;
        let packed = &group.log.settled.packed;
        let reader = part.reader.as_mut().expect("it has begun");
        reads.has_packed = true;
        if reader.skips_older(|offset, timestamp| packed.search_from(key, offset, timestamp)) {
            return true;
        }
        let Some(&block) =
            packed.list.as_ref().and_then(|list| list.find(key, reader.next_offset()))
        else {
            let mut lacking = packed.list.iter().flat_map(|list| &list.lacking);
            match packed.list.is_none() || lacking.any(|index| !packed.lost.contains_key(index)) {
                true => part.is_cold = true,
                false => part.lacks_block(),
            }
            return false;
        };
        let of = BlockOf { group: group.log.id, key, block };
        match self.packs.get(&of) {
            _ if reader.skips(&block) => return true,
            _ if has_enough(budget, *taken, reads, reader, &block, response_bytes_max) => {}
            None | Some(Cached::Reading) => part.is_cold = true,
            Some(Cached::Lost) => part.lacks_block(),
            Some(Cached::Intact(buffer)) => {
                let before = reader.bytes;
                let goes_on = reader.take_block(buffer, &block);
                *taken += reader.bytes - before;
                reads.bytes += block.read_bytes();
                reads.has_blocks |= reader.bytes > before;
                if reader.next_offset() >= block.next {
                    self.packs.on_taken(&of, !reader.is_search());
                }
                return goes_on;
            }
        }
        false
    }
}
