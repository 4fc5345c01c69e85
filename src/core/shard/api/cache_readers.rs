//! Tells the journal cache where the readers of this shard's partitions are.

use std::time::Duration;

use crate::partition::Partition;
use crate::shard::api::fetch::KnownReaders;
use crate::shard::clients::connections::Connections;
use crate::shard::storage::cache_needs::{ReaderNeeds, ShardReaders};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// The known readers, with the connections that show whether they are still there.
pub(crate) struct CacheReaders<'a> {
    pub known: &'a mut KnownReaders,
    pub connections: &'a Connections,
}

impl ShardReaders for CacheReaders<'_> {
    fn set_age(&mut self, age: Option<Duration>) {
        self.known.age = age;
    }

    fn review(&mut self, partition: &Partition, start: Position, now: Time) -> Option<ReaderNeeds> {
        self.known.review(partition, start, self.connections, now)
    }

    fn forget(&mut self, key: PartitionKey) {
        self.known.forget(key);
    }

    fn end_round(&mut self) {
        self.known.end_round(self.connections);
    }
}
