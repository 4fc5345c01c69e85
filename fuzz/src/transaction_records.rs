//! Any bytes as what a journal, a checkpoint and another node say about transactions.

use hutong_core::transactions::{Envelope, TransactionRecord, TransactionStore};
use hutong_protocol::kafka::control_batch::Marker;

/// Reads `data` as records, as a store, as messages and as a marker. Whatever is read must come out
/// the same when it is written and read again.
pub fn transaction_records(data: &[u8]) {
    let mut applied = TransactionStore::default();
    for record in TransactionRecord::decode_all(data).flatten() {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(Vec::from_iter(TransactionRecord::decode_all(&bytes)), [Ok(record.clone())]);
        applied.apply(record);
    }
    for store in TransactionStore::decode(data).into_iter().chain([applied]) {
        let mut bytes = Vec::new();
        store.encode(&mut bytes);
        assert_eq!(TransactionStore::decode(&bytes), Ok(store));
    }
    for envelope in Envelope::decode_all(data).flatten() {
        let mut bytes = Vec::new();
        envelope.encode(&mut bytes);
        assert_eq!(Vec::from_iter(Envelope::decode_all(&bytes)), [Ok(envelope)]);
    }
    if let Some(marker) = Marker::read(data) {
        assert_eq!(Marker::read(&marker.encode(0)), Some(marker));
    }
}
