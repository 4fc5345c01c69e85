//! The cases with the requests of real clients. A count has all that one node does for one Produce
//! request, with the consumer's requests that go with it.

use hutong_protocol::kafka::record_batch::{CODEC_NONE, CODEC_ZSTD};

use crate::cluster::Cluster;
use crate::consumer::Consumer;
use crate::producer::{Batches, CODEC_LZ4, Producer};

/// Java's producer fills one batch of 16 KiB at a time with records that have no keys.
pub const FULL: Batches = Batches { count: 1, records: 15, record_bytes: 1024, codec: CODEC_NONE };
/// Such batches pile up while five requests are under way.
pub const PILED: Batches = Batches { count: 16, ..FULL };
/// Records with keys are spread over all partitions.
pub const SMALL: Batches = Batches { count: 100, records: 2, record_bytes: 100, ..FULL };

/// The load of a case.
#[derive(Clone, Copy)]
pub struct Clients(pub Batches, pub With);

/// Everything that takes part besides the producer.
#[derive(Clone, Copy)]
pub enum With {
    Nothing,
    Codec(u8),
    /// A consumer that commits after so many fetches.
    Consumer(usize),
    /// Two followers. The leader is counted.
    Followers,
    /// A leader and another follower. A follower is counted.
    Leader,
}

impl Clients {
    /// Its line in the table.
    pub fn name(self) -> String {
        let Clients(Batches { count, records, record_bytes, .. }, with) = self;
        let with = match with {
            With::Nothing => String::new(),
            With::Codec(CODEC_LZ4) => ", lz4".into(),
            With::Codec(CODEC_ZSTD) => ", zstd".into(),
            With::Codec(codec) => format!(", codec {codec}"),
            With::Consumer(fetches) => format!(", a fetch, 1 commit in {fetches}"),
            With::Followers => ", the leader of 3 nodes".into(),
            With::Leader => ", a follower of 3 nodes".into(),
        };
        format!("idempotent, {count} batches of {records} x {record_bytes} bytes{with}")
    }

    /// Sends so many requests to warm the nodes, and as many that are counted.
    pub fn run(self, requests: usize) {
        let Clients(batches, with) = self;
        let nodes = if matches!(with, With::Followers | With::Leader) { 3 } else { 1 };
        let codec = if let With::Codec(codec) = with { codec } else { CODEC_NONE };
        let mut cluster = Cluster::start(nodes);
        let mut producer = Producer::new(&mut cluster, Batches { codec, ..batches });
        let mut consumer = match with {
            With::Consumer(fetches) => Some((Consumer::join(&mut cluster, &producer), fetches)),
            _ => None,
        };
        let counted = (cluster.leader + usize::from(matches!(with, With::Leader))) % 3;
        for request in 0..2 * requests {
            cluster.counted = (request >= requests).then_some(counted);
            let Some((consumer, fetches)) = &mut consumer else {
                producer.produce(&mut cluster);
                continue;
            };
            consumer.fetch(&mut cluster, &mut producer);
            if request.is_multiple_of(*fetches) {
                consumer.commit(&mut cluster);
            }
        }
        cluster.finish(producer.ends.iter().sum());
    }
}
