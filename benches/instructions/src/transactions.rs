//! Transactions in version 2 of the protocol: each has a Produce with one record for each of its
//! partitions, and an EndTxn. All requests are written before the count begins.

use bytes::Bytes;
use hutong_core::shard::output::ResponseSlice;
use hutong_protocol::kafka::crc::crc32c;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};

use crate::cluster::bytes_of;
use crate::support::frames::{TOPIC, frame, header, put_string};
use crate::support::rig::{Load, Rig};

/// Ends each part of a flexible request.
const NO_TAGS: u8 = 0;

/// Producers that share one connection, and the reads that are still to come from them.
pub struct Transactions {
    rig: Rig,
    reads: std::vec::IntoIter<Bytes>,
    /// The responses to the last read.
    heard: Vec<ResponseSlice>,
    /// What they are when the last transaction of each producer has committed.
    expected: Vec<u8>,
}

impl Transactions {
    /// Prepares so many rounds for `load.per_read` producers, which write to all partitions.
    pub fn new(mut rig: Rig, load: Load, rounds: usize) -> Transactions {
        let mut producers: Vec<(String, BatchProducer)> =
            (0..load.per_read).map(|number| init(&mut rig, format!("bench-{number}"))).collect();
        let mut reads: Vec<Bytes> = Vec::new();
        for _ in 0..rounds {
            let all = || producers.iter();
            reads.push(all().flat_map(|(id, it)| produce(id, *it, load.partitions)).collect());
            reads.push(all().flat_map(|(id, it)| commit(id, *it)).collect());
            producers.iter_mut().for_each(|(_, producer)| producer.epoch += 1);
        }
        let expected = producers.iter().flat_map(|(_, it)| committed(*it)).collect();
        Transactions { rig, reads: reads.into_iter(), heard: Vec::new(), expected }
    }

    /// As many times: one transaction of each producer.
    pub fn rounds(&mut self, count: usize) {
        for read in self.reads.by_ref().take(2 * count) {
            self.heard = self.rig.ask(read);
        }
    }

    /// Checks the responses after the last round.
    ///
    /// # Panics
    /// If a transaction has failed. Each commit raises the epoch, so the last one vouches for all.
    pub fn finish(self) {
        assert_eq!(bytes_of(&self.heard), self.expected, "every transaction has committed");
    }
}

/// Asks InitProducerId in version 0.
fn init(rig: &mut Rig, id: String) -> (String, BatchProducer) {
    let mut body = header(22, 0);
    put_string(&mut body, &id);
    body.extend(60_000i32.to_be_bytes());
    let answer = bytes_of(&rig.ask(frame(&body).into()));
    assert_eq!(answer[12..14], [0, 0], "it has no error");
    let producer_id = i64::from_be_bytes(answer[14..22].try_into().expect("eight bytes"));
    let epoch = i16::from_be_bytes([answer[22], answer[23]]);
    (id, BatchProducer { id: producer_id, epoch, base_sequence: 0 })
}

/// Produce in version 12.
fn produce(id: &str, producer: BatchProducer, partitions: i32) -> Vec<u8> {
    let mut batch = build_batch(&[(None, &[b'x'; 100])], 1_700_000_000_000, producer);
    // The attributes say that it is transactional, and the crc covers them.
    batch[22] |= 0x10;
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    let mut body = begin(0, 12, id);
    body.extend((-1i16).to_be_bytes());
    body.extend(30_000i32.to_be_bytes());
    put_length(&mut body, 1);
    put_bytes(&mut body, TOPIC.as_bytes());
    put_length(&mut body, partitions as usize);
    for partition in 0..partitions {
        body.extend(partition.to_be_bytes());
        put_bytes(&mut body, &batch);
        body.push(NO_TAGS);
    }
    body.extend([NO_TAGS; 2]);
    frame(&body)
}

/// EndTxn in version 5.
fn commit(id: &str, producer: BatchProducer) -> Vec<u8> {
    let mut body = begin(26, 5, id);
    body.extend(producer.id.to_be_bytes());
    body.extend(producer.epoch.to_be_bytes());
    body.extend([1, NO_TAGS]);
    frame(&body)
}

/// Its response. The header, the throttle time and the error code are all zeros.
fn committed(next: BatchProducer) -> Vec<u8> {
    frame(&[&[0; 11][..], &next.id.to_be_bytes(), &next.epoch.to_be_bytes(), &[NO_TAGS]].concat())
}

/// The header of a flexible request, and its transactional id.
fn begin(key: i16, version: i16, id: &str) -> Vec<u8> {
    let mut body = header(key, version);
    body.push(NO_TAGS);
    put_bytes(&mut body, id.as_bytes());
    body
}

fn put_bytes(body: &mut Vec<u8>, bytes: &[u8]) {
    put_length(body, bytes.len());
    body.extend(bytes);
}

fn put_length(body: &mut Vec<u8>, length: usize) {
    let mut rest = length + 1;
    while rest >= 0x80 {
        body.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    body.push(rest as u8);
}
