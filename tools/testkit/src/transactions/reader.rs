//! A consumer. It leaves out aborted records in the way that the Java client does.

use std::collections::BTreeSet;

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;

use super::layouts::Partition;
use crate::cluster::Cluster;
use crate::requests::fetch_from;
use hutong_protocol::kafka::record_batch::batches;
use hutong_protocol::kafka::unpack::Unpacked;

/// How a reader of uncommitted records shows the marker of a commit.
pub const COMMIT: &str = "<commit>";
/// The same for an abort.
pub const ABORT: &str = "<abort>";
/// No records, to compare with.
pub const NOTHING: [&str; 0] = [];

/// The isolation level of a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    Uncommitted,
    Committed,
}

/// A fetch of up to 1 MiB that doesn't wait. It is for version 12.
pub fn fetch_request(of: Partition, from: i64, isolation: Isolation) -> FetchRequest {
    fetch_from(of.0, &[(of.1, from)]).with_isolation_level(isolation as i8)
}

/// The values that a reader takes from an answer, and the offset of its next fetch.
pub fn values_in(answer: &PartitionData, from: i64, isolation: Isolation) -> (Vec<String>, i64) {
    let bytes = answer.records.clone().unwrap_or_default();
    let mut listed = answer.aborted_transactions.clone().unwrap_or_default();
    let mut values = Vec::new();
    let mut next = from;
    let mut aborted = BTreeSet::new();
    for (range, header) in batches(&bytes) {
        next = header.last_offset() + 1;
        let begun = listed.extract_if(.., |it| it.first_offset < next);
        aborted.extend(begun.map(|it| it.producer_id.0));
        let batch = Unpacked::new(&bytes[range], &mut (1 << 30)).expect("a whole batch");
        for record in batch.records().map(|record| record.expect("a record")) {
            if header.is_control() {
                let is_abort = record.key == Some(&[0; 4][..]);
                if is_abort {
                    aborted.remove(&header.producer_id);
                }
                if isolation == Isolation::Uncommitted {
                    values.push(if is_abort { ABORT } else { COMMIT }.to_string());
                }
            } else if record.offset >= from
                && !(header.is_transactional() && aborted.contains(&header.producer_id))
            {
                values.push(String::from_utf8_lossy(record.value.unwrap_or(b"<null>")).into());
            }
        }
    }
    (values, next)
}

impl Cluster {
    /// The answer of a partition's leader to one fetch.
    pub fn fetch_once(&mut self, of: Partition, from: i64, isolation: Isolation) -> PartitionData {
        let node = self.leader_of(of);
        let mut answer = self.call(node, 12, &fetch_request(of, from, isolation));
        answer.responses.remove(0).partitions.remove(0)
    }

    /// The values of all records from an offset on.
    pub fn read(&mut self, of: Partition, mut from: i64, isolation: Isolation) -> Vec<String> {
        let mut all = Vec::new();
        loop {
            let answer = self.fetch_once(of, from, isolation);
            assert_eq!(answer.error_code, 0, "a fetch of {of:?} from {from}");
            let (values, next) = values_in(&answer, from, isolation);
            if next == from {
                return all;
            }
            all.extend(values);
            from = next;
        }
    }

    /// The values that a reader of committed records sees.
    pub fn committed(&mut self, of: Partition) -> Vec<String> {
        self.read(of, 0, Isolation::Committed)
    }

    /// All values of a partition, with [`COMMIT`] and [`ABORT`] for its markers.
    pub fn written(&mut self, of: Partition) -> Vec<String> {
        self.read(of, 0, Isolation::Uncommitted)
    }

    /// The last stable offset and the high watermark of a partition that still has offset 0.
    pub fn ends(&mut self, of: Partition) -> (i64, i64) {
        let answer = self.fetch_once(of, 0, Isolation::Committed);
        assert_eq!(answer.error_code, 0, "a fetch of {of:?}");
        (answer.last_stable_offset, answer.high_watermark)
    }
}
