//! Creates the registry's topic, and appends to it. Both run on the caller's thread.

use std::time::Instant;

use bytes::Bytes;

use super::link::{ShardMailboxes, pause_after};
use super::{Appended, Failure, Ownership, Schemas, TIMEOUT, View};
use hutong_core::shard::boundary::schemas::{LogAnswer, LogRequest, RegistryTopic, Writer};
use hutong_protocol::kafka::record_batch::{
    self, BATCH_HEADER_BYTES, BatchProducer, NewRecord, build_timed_batch,
};
use hutong_protocol::model::schemas::SCHEMAS_TOPIC;
use hutong_schema::registry::RecordToAppend;

impl Schemas {
    /// Like [`Schemas::sync`], for a caller that is about to write. A missing topic is created.
    ///
    /// # Errors
    /// As for `sync`, or if the registry may not write.
    pub fn prepare(&self) -> Result<View, Failure> {
        let until = Instant::now() + TIMEOUT;
        loop {
            let view = self.sync()?;
            if view.topic == Ownership::Own {
                return Ok(view);
            }
            // The topic's leader may not have heard of an adoption yet, so the catalog's is asked.
            match self.0.link.find(true, until)?.map(|topic| topic.writer) {
                Some(Writer::Mirror) => return Err(is_mirrored()),
                Some(Writer::Clients) => return Err(is_foreign()),
                _ => pause_after(LogAnswer::Retry("its leader is behind".into()), until)?,
            }
        }
    }

    /// Appends the records as one durable batch, if the topic of `view` still ends at `end`.
    ///
    /// # Errors
    /// If the registry may not write, the disk is full, or no leader answers in time.
    pub fn append(
        &self,
        view: &View,
        end: i64,
        records: &[RecordToAppend],
    ) -> Result<Appended, Failure> {
        let Some(lineage) = view.lineage else { return Ok(Appended::Overtaken) };
        let records = Vec::from_iter(records.iter().map(|record| NewRecord {
            key: Some(&record.key),
            value: record.value.as_deref(),
            timestamp_delta_ms: 0,
        }));
        // The leader gives the batch its time.
        let batch = build_timed_batch(&records, 0, BatchProducer::NONE).into();
        let appended = append_batch(&self.0.link, lineage.0, end, &batch)?;
        if appended == Appended::Done {
            self.sync()?;
        }
        Ok(appended)
    }
}

/// Repeats an append until its fate is known. That is harmless, since only one batch can begin at
/// `end`.
fn append_batch(
    link: &ShardMailboxes,
    mut topic: RegistryTopic,
    end: i64,
    batch: &Bytes,
) -> Result<Appended, Failure> {
    let id = topic.id;
    let until = Instant::now() + TIMEOUT;
    let mut is_in_doubt = false;
    loop {
        let request = LogRequest::Append { topic: id, end, batch: batch.clone() };
        let answer = match link.ask(topic.group, request, until) {
            LogAnswer::Appended => return Ok(Appended::Done),
            LogAnswer::Overtaken if !is_in_doubt => return Ok(Appended::Overtaken),
            // The batch that came first may be that of an earlier attempt.
            LogAnswer::Overtaken => {
                match link.ask(topic.group, LogRequest::Read { topic: id, from: end }, until) {
                    LogAnswer::Read(part) if begins_with(&part.batches, end, batch) => {
                        return Ok(Appended::Done);
                    }
                    LogAnswer::Read(part) if part.end != end => return Ok(Appended::Overtaken),
                    answer => answer,
                }
            }
            answer => answer,
        };
        is_in_doubt = true;
        match link.find_again(topic, answer, until)? {
            Some(found) if found.id == id => topic = found,
            _ => return Ok(Appended::Overtaken),
        }
    }
}

/// Whether the first of these batches stands at `offset`, and has the records of `batch`.
fn begins_with(batches: &[u8], offset: i64, batch: &[u8]) -> bool {
    record_batch::batches(batches).next().is_some_and(|(place, header)| {
        header.base_offset == offset
            && batches[place][BATCH_HEADER_BYTES..] == batch[BATCH_HEADER_BYTES..]
    })
}

fn is_mirrored() -> Failure {
    Failure::Refused(format!(
        "topic {SCHEMAS_TOPIC} is a mirror's copy, so this registry only reads: make the change at \
         the source, or run 'hutong mirror promote --from SOURCE {SCHEMAS_TOPIC}'"
    ))
}

fn is_foreign() -> Failure {
    Failure::Refused(format!(
        "topic {SCHEMAS_TOPIC} wasn't made by this registry, so it only reads: stop any other \
         registry that writes there, and run 'hutong schema adopt'"
    ))
}
