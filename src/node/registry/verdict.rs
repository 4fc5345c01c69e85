//! Checks the records of a batch against the registry.

use std::sync::Arc;

use hutong_core::shard::boundary::schemas::{
    CheckDepth, FieldCheck, SchemaVerdict, UncheckedBatch,
};
use hutong_protocol::kafka::record_batch::{self, BatchError};
use hutong_protocol::kafka::unpack::{Record, UnpackError, Unpacked};
use hutong_protocol::limits::{FRAME_BYTES_MAX, PRODUCE_DECOMPRESSED_BYTES_MAX};
use hutong_schema::Schema;
use hutong_schema::registry::{Absence, Registry};
use hutong_schema::wire::{self, Name, Part};

/// A refusal is cut off after so many bytes. A field's path may have text from the record.
const REASON_BYTES_MAX: usize = 1000;

/// What it means if the registry lacks a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Knowledge {
    /// It may have been registered at another node just now.
    MaybeBehind,
    /// It didn't exist when the batch came.
    Current,
}

/// Checks the batches of one request.
pub(super) struct Judge<'a> {
    registry: &'a Registry,
    knowledge: Knowledge,
    /// How many bytes may still be decompressed.
    bytes_left: u64,
}

/// The check of the keys of a batch, or of its values.
struct FieldVerifier<'a> {
    part: Part,
    check: &'a FieldCheck,
    /// The version that the last record has named. Most batches name only one.
    last: Option<NamedVersion>,
}

struct NamedVersion {
    name: Name,
    id: u32,
    /// `None` if only the id is checked.
    schema: Option<Arc<Schema>>,
}

enum CheckFault {
    /// The text continues the words "the value of record 3".
    Bad(String),
    /// The registry may be behind.
    Unknown,
}

impl<'a> Judge<'a> {
    pub fn new(registry: &'a Registry, knowledge: Knowledge) -> Judge<'a> {
        Judge { registry, knowledge, bytes_left: PRODUCE_DECOMPRESSED_BYTES_MAX }
    }

    /// The verdict on a batch, which names its first bad record.
    pub fn batch(&mut self, batch: &UncheckedBatch) -> SchemaVerdict {
        self.read_and_check(batch).unwrap_or_else(SchemaVerdict::Unreadable)
    }

    fn read_and_check(&mut self, batch: &UncheckedBatch) -> Result<SchemaVerdict, BatchError> {
        let UncheckedBatch { bytes, checks } = batch;
        let claimed = record_batch::check(bytes, FRAME_BYTES_MAX, true)?.record_count;
        let bytes_max = self.bytes_left;
        let unpacked = Unpacked::new(bytes, &mut self.bytes_left).map_err(|error| match error {
            UnpackError::TooLarge => BatchError::TooLargeInside { bytes_max },
            UnpackError::Damaged => BatchError::BadRecord { claimed, found: 0 },
        })?;
        let mut fields = [(Part::Key, &checks.key), (Part::Value, &checks.value)]
            .map(|(part, check)| Some(FieldVerifier { part, check: check.as_ref()?, last: None }));
        for (record, index) in unpacked.records().zip(0..) {
            let record = record.map_err(|_| BatchError::BadRecord { claimed, found: index })?;
            for field in fields.iter_mut().flatten() {
                match self.check_field(field, &record) {
                    Ok(()) => {}
                    Err(CheckFault::Unknown) => return Ok(SchemaVerdict::Unknown),
                    Err(CheckFault::Bad(why)) => return Ok(mismatch(field.part, index, &why)),
                }
            }
        }
        // Some clients read records up to the end of the bytes, whatever the header's count says.
        match unpacked.has_only_its_records() {
            true => Ok(SchemaVerdict::Passed),
            false => Err(BatchError::MoreRecords { claimed }),
        }
    }

    fn check_field(
        &self,
        field: &mut FieldVerifier<'_>,
        record: &Record<'_>,
    ) -> Result<(), CheckFault> {
        let Some(bytes) = (if field.part == Part::Key { record.key } else { record.value }) else {
            return Ok(());
        };
        let header = field.part.header().as_bytes();
        let subject = &field.check.subject;
        let header = record.headers.filter(|(name, _)| *name == header).last();
        let Some((name, content)) = wire::split(header.and_then(|(_, value)| value), bytes) else {
            return Err(CheckFault::Bad(format!(
                "names no schema: write it with a serializer of the schema registry, for subject \
                 {subject}"
            )));
        };
        let version = match &mut field.last {
            Some(last) if last.name == name => last,
            other => other.insert(self.version(name, field.check)?),
        };
        let Some(schema) = &version.schema else { return Ok(()) };
        schema.check(&content).map_err(|mismatch| {
            CheckFault::Bad(format!(
                "doesn't fit schema {} of subject {subject}: {mismatch}",
                version.id
            ))
        })
    }

    fn version(
        &self,
        name: Name,
        FieldCheck { subject, depth }: &FieldCheck,
    ) -> Result<NamedVersion, CheckFault> {
        let stored = self.registry.live_version(subject, name).map_err(|absence| {
            let why = match absence {
                _ if self.knowledge == Knowledge::MaybeBehind => return CheckFault::Unknown,
                Absence::UnknownSchema => "which this cluster's registry doesn't have",
                Absence::OtherSubject => "which is no version of the topic's subject",
                Absence::Deleted => "which was deleted from the topic's subject",
            };
            let name = match name {
                Name::Id(id) => id.to_string(),
                Name::Guid(guid) => uuid::Uuid::from_bytes(guid).to_string(),
            };
            CheckFault::Bad(format!(
                "names schema {name}, {why}: register it under {subject}, or name another subject \
                 in the topic's settings"
            ))
        })?;
        let id = stored.id;
        let schema = (*depth == CheckDepth::Content).then(|| self.registry.parsed(&stored));
        let schema = schema.transpose().map_err(|invalid| {
            CheckFault::Bad(format!("can't be checked against schema {id}: {}", invalid.0))
        })?;
        Ok(NamedVersion { name, id, schema })
    }
}

fn mismatch(part: Part, index: i32, why: &str) -> SchemaVerdict {
    let field = if part == Part::Key { "key" } else { "value" };
    let why = &why[..why.floor_char_boundary(REASON_BYTES_MAX)];
    SchemaVerdict::Mismatch { index, why: format!("the {field} of record {index} {why}") }
}
