//! The batches of the built-in schema registry. They use the same code as a mirror's batches, which
//! is a compare-and-append: a batch is only appended if the log ends where its sender expects.

use super::checks::Checked;
use super::{Produce, ProduceOptions};
use crate::metadata::PartitionPlacement;
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::request_queue::ProduceAnswer;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror::{self, CopiedRange, MIRROR_ACKS};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::{RECORD_BATCH_BYTES_MAX, SCHEMA_LOG_TIMEOUT_MS};
use hutong_protocol::model::time::Now;

impl Produce<'_> {
    /// Queues a batch for the registry's partition, on condition that its log ends at `end`. The
    /// outcome is later added to `registry_outcomes`, with `number`.
    ///
    /// # Errors
    /// The outcome, if the batch isn't queued.
    pub(crate) fn append_for_registry(
        &mut self,
        now: Now,
        number: u64,
        placement: &PartitionPlacement,
        end: i64,
        batch: &[u8],
    ) -> Result<(), ProduceOutcome> {
        let group = self.groups.index(placement.group).ok_or(ProduceOutcome::Elsewhere)?;
        let slot = self.groups.at(group).log.partitions.slot(placement.key);
        let slot = slot.ok_or(ProduceOutcome::Elsewhere)?;
        record_batch::check(batch, RECORD_BATCH_BYTES_MAX, true)
            .map_err(ProduceOutcome::BadBatch)?;
        let mut batch = batch.to_vec();
        record_batch::set_base_offset_and_epoch(&mut batch, end, -1);
        // The sender's clock may be wrong, and compaction goes by the timestamp.
        record_batch::set_append_time(&mut batch, now.wallclock.0);
        let mut copied_range = CopiedRange::new(end, batch.len());
        copied_range.add(&batch);
        let copied_range = copied_range.finish();
        mirror::check(&copied_range)
            .map_err(|why| ProduceOutcome::Refused(ErrorCode::INVALID_RECORD, why))?;
        let checked = Checked { is_mirrored: true, ..Checked::at(group, slot, placement) };
        let wanted = ProduceOptions { acks: MIRROR_ACKS, wait_ms: SCHEMA_LOG_TIMEOUT_MS };
        let answer = ProduceAnswer::Registry(number);
        self.enqueue(now.time, wanted, &copied_range, 0..copied_range.len(), checked, answer);
        Ok(())
    }
}
