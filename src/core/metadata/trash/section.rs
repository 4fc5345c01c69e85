//! The section of the encoded catalog that has the trash. `snapshot` shows its format.

use super::{Comeback, Trashed};
use crate::metadata::snapshot::{put_topic, read_topic};
use crate::metadata::{Catalog, legacy};
use hutong_protocol::limits::{PARTITIONS_MAX, TRASH_PARTITIONS_MAX};
use hutong_protocol::model::codec::{DecodeError, Reader, put_bytes, put_list, read_list};
use hutong_protocol::model::time::Wallclock;

impl Catalog {
    /// Whether the encoded catalog needs this section.
    pub(in crate::metadata) fn knows_trash(&self) -> bool {
        !self.trash.is_empty() || !self.trash.comebacks.is_empty()
    }

    pub(in crate::metadata) fn encode_trash(&self, out: &mut Vec<u8>) {
        let mut section = Vec::new();
        put_list(&mut section, self.trash.iter(), |out, trashed| {
            let Trashed { topic, since, at, floor, has_successor } = trashed;
            out.extend(since.to_le_bytes());
            out.extend(at.0.to_le_bytes());
            out.extend(floor.to_le_bytes());
            out.push(u8::from(*has_successor));
            put_topic(out, topic);
        });
        put_list(&mut section, &self.trash.comebacks, |out, (id, Comeback { foreign, epoch })| {
            out.extend(id.0);
            out.extend([foreign.start, foreign.end, *epoch].map(i32::to_le_bytes).as_flattened());
        });
        put_bytes(out, &section);
    }

    /// Reads the section with the trash. `rest` reads the catalog from the bytes that follow. That
    /// catalog is read first, since it has the defaults of the topics' settings.
    pub(in crate::metadata) fn decode_trash(
        bytes: &[u8],
        rest: impl FnOnce(&[u8]) -> Result<Catalog, DecodeError>,
    ) -> Result<Catalog, DecodeError> {
        let mut all = Reader::new(bytes);
        let mut reader = Reader::new(all.bytes(bytes.len())?);
        let mut catalog = rest(all.rest)?;
        let mut last = 0;
        for _ in 0..reader.count("topics in the trash", TRASH_PARTITIONS_MAX)? {
            let since = reader.u64()?;
            let at = Wallclock(reader.i64()?);
            let floor = reader.i32()?;
            let has_successor = reader.boolean()?;
            let topic = read_topic(&mut reader, catalog.for_all_topics())?;
            catalog.check_decoded(&topic)?;
            if since <= last || since > catalog.version {
                return Err(DecodeError::OutOfOrder("the topics in the trash"));
            }
            last = since;
            catalog.insert_trashed(Trashed { topic, since, at, floor, has_successor });
        }
        let comebacks: Vec<_> = read_list(&mut reader, PARTITIONS_MAX, |reader| {
            let id = reader.topic_id()?;
            Ok((id, Comeback { foreign: reader.i32()?..reader.i32()?, epoch: reader.i32()? }))
        })?;
        reader.end()?;
        let fits = legacy::has_trash(catalog.level)
            && comebacks.is_sorted_by(|(one, _), (next, _)| one < next)
            && comebacks.iter().all(|(id, _)| catalog.stored_topic(id).is_some())
            && catalog.trash.partition_count() <= TRASH_PARTITIONS_MAX;
        catalog.trash.comebacks = comebacks.into_iter().collect();
        match fits && catalog.knows_trash() {
            true => Ok(catalog),
            false => Err(DecodeError::Inconsistent("no commands lead to its trash".to_owned())),
        }
    }
}
