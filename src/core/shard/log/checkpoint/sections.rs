//! The body of a checkpoint. Each section is its tag as u32, its length as
//! u64, and its bytes. The sections are sorted by their tags. A new kind of state adds a tag, and
//! changes no other section.

use super::{Checkpoint, Content, Owner, put_sized, read_sized};
use crate::journal::cluster_tag::ClusterTag;
use crate::metadata::Catalog;
use crate::replica::Members;
use crate::shard::log::states::StateKind;
use hutong_protocol::model::codec::Reader;
use hutong_protocol::model::ids::RaftGroupId;

pub(super) const VERSION: u32 = 5;

// Each checkpoint has the sections `PARTITIONS` and `MEMBERS`. The tags of replicated states are
// the numbers of `StateKind`.
pub(super) const PARTITIONS: u32 = 1;
const MEMBERS: u32 = 2;
const CATALOG: u32 = 3;
const PARTITION_TRANSACTIONS: u32 = 4;
const OWNER: u32 = 5;

/// Appends the body. An empty store has no section.
pub(super) fn encode(content: &Content<'_>, out: &mut Vec<u8>) {
    put(out, PARTITIONS, |out| content.encode_partitions(out));
    encode_middle(content, out);
    encode_stores(content, &StateKind::ALL, out);
}

/// Appends the sections of a checkpoint that lie between the partitions and the replicated stores,
/// such as the group's members and the catalog.
pub(super) fn encode_middle(content: &Content<'_>, out: &mut Vec<u8>) {
    put(out, MEMBERS, |out| content.members.encode(out));
    if let Some(catalog) = content.catalog {
        put(out, CATALOG, |out| catalog.encode(out));
    }
    if content.with_transactions().next().is_some() {
        put(out, PARTITION_TRANSACTIONS, |out| content.encode_partition_transactions(out));
    }
    if let Some(Owner { group, cluster_tag }) = content.owner {
        put(out, OWNER, |out| out.extend([group.0, cluster_tag.0].map(u32::to_le_bytes).concat()));
    }
}

pub(super) fn encode_stores(content: &Content<'_>, kinds: &[StateKind], out: &mut Vec<u8>) {
    for &kind in kinds.iter().filter(|kind| !content.stores.of(**kind).is_empty()) {
        put(out, kind as u32, |out| content.stores.of(kind).encode(out));
    }
}

/// Begins a section of a checkpoint, whose length `end_sized` fills in later. Returns the index at
/// which its bytes begin.
pub(super) fn begin(out: &mut Vec<u8>, tag: u32) -> usize {
    put(out, tag, |_| {});
    out.len()
}

fn put(out: &mut Vec<u8>, tag: u32, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend(tag.to_le_bytes());
    put_sized(out, write);
}

pub(super) fn decode(mut body: Reader<'_>, into: &mut Checkpoint) -> Result<(), String> {
    let mut last = 0;
    while !body.rest.is_empty() || last < MEMBERS {
        let tag = body.u32().map_err(|_| "it ends too early")?;
        if tag <= last || (last < MEMBERS && tag != last + 1) {
            return Err(format!("its section {tag} is out of order"));
        }
        decode_section(tag, Reader::new(read_sized(&mut body)?), into)?;
        last = tag;
    }
    Ok(())
}

/// Reads the section with the owner, and decodes no other.
pub(super) fn find_owner(mut body: Reader<'_>) -> Option<Owner> {
    loop {
        let tag = body.u32().ok()?;
        let section = read_sized(&mut body).ok()?;
        if tag == OWNER {
            return read_owner(&mut Reader::new(section));
        }
    }
}

fn read_owner(section: &mut Reader<'_>) -> Option<Owner> {
    let group = RaftGroupId(section.u32().ok()?);
    Some(Owner { group, cluster_tag: ClusterTag(section.u32().ok()?) })
}

fn decode_section(tag: u32, mut section: Reader<'_>, into: &mut Checkpoint) -> Result<(), String> {
    match tag {
        PARTITIONS => into.decode_partitions(&mut section)?,
        MEMBERS => {
            into.members = Members::decode(&mut section.rest).map_err(|why| why.to_string())?;
        }
        CATALOG => {
            let catalog = Catalog::decode(std::mem::take(&mut section.rest));
            into.catalog = Some(catalog.map_err(|why| why.to_string())?);
        }
        PARTITION_TRANSACTIONS => into
            .decode_partition_transactions(&mut section)
            .map_err(|why| format!("its transactions can't be read: {why}"))?,
        OWNER => _ = read_owner(&mut section).ok_or("its owner can't be read")?,
        _ => {
            // An unknown section is an error, since a replica that skipped it would differ from the
            // others.
            let kind = StateKind::ALL.into_iter().find(|kind| *kind as u32 == tag);
            let kind =
                kind.ok_or_else(|| format!("only a later release knows its section {tag}"))?;
            let loaded = into.stores.of_mut(kind).load(std::mem::take(&mut section.rest));
            loaded.map_err(|why| format!("its {} can't be read: {why}", kind.name()))?;
        }
    }
    section.end().map_err(|why| format!("in its section {tag}, {why}"))
}

#[cfg(test)]
mod tests {
    use super::super::{HEADER_BYTES, decode};
    use super::*;
    use crate::coordinator::Record;
    use crate::journal::format::checksum;
    use crate::partition::Partition;
    use crate::partition::index::RunPlace;
    use crate::transactions::{self, Opened, Producer};
    use hutong_protocol::model::ids::{NodeId, PartitionKey, RaftGroupId};
    use hutong_protocol::model::position::{Offset, Position, Term};
    use hutong_protocol::model::release::FeatureLevel;
    use hutong_protocol::model::time::Wallclock;

    /// A checkpoint with enough state to need several sections.
    fn whole() -> Checkpoint {
        let mut checkpoint = Checkpoint::before_all(Members::formed(vec![NodeId(1)]));
        checkpoint.catalog = Some(Catalog::new(1, &[NodeId(1)], FeatureLevel::NEWEST));
        let mut partition = Partition::new(PartitionKey(4));
        let offset = Offset(0);
        let entry = Position(4096);
        let base_offset = offset;
        let last_offset = offset;
        let run = RunPlace { base_offset, last_offset, entry, at: 0, bytes: 70, max_timestamp: 0 };
        partition.append(Term(1), run);
        partition.begin_transaction(7, offset);
        partition.commit(Offset(1));
        checkpoint.partitions.insert(partition);
        let state = Record::Modern { group: "g".into(), records: Vec::new() };
        checkpoint.stores.consumer_groups.apply(state);
        checkpoint.stores.transactions.apply(transactions::TransactionRecord::Opened(Opened {
            id: "a".into(),
            coordinator: RaftGroupId(0),
            producer: Producer { id: 7, epoch: 0 },
            number: 1,
            since: Wallclock(0),
            timeout_ms: 1,
        }));
        checkpoint
    }

    fn sections_of(file: &[u8]) -> Vec<(u32, Vec<u8>)> {
        let mut body = Reader::new(&file[HEADER_BYTES..]);
        std::iter::from_fn(|| Some((body.u32().ok()?, read_sized(&mut body).ok()?.to_vec())))
            .collect()
    }

    /// The error for a checkpoint whose sections were altered by `change`, but whose checksum is
    /// right.
    fn refusal(change: impl FnOnce(&mut Vec<(u32, Vec<u8>)>)) -> String {
        let mut file = whole().encode();
        let mut sections = sections_of(&file);
        change(&mut sections);
        file.truncate(HEADER_BYTES);
        sections.iter().for_each(|(tag, bytes)| put(&mut file, *tag, |out| out.extend(bytes)));
        let crc = checksum(&file[8..]);
        file[4..8].copy_from_slice(&crc.to_le_bytes());
        decode(&file).expect_err("it is refused")
    }

    #[test]
    fn a_checkpoint_has_the_sections_that_it_needs() {
        let tagged = whole().encode();
        let tags = |file: &[u8]| Vec::from_iter(sections_of(file).into_iter().map(|(tag, _)| tag));
        assert_eq!(tags(&tagged), [1, 2, 3, 4, 16, 17]);
        assert_eq!(tags(&Checkpoint::before_all(Members::default()).encode()), [1, 2]);
        assert_eq!(decode(&tagged).unwrap().encode(), tagged);
    }

    #[test]
    fn a_section_that_is_unknown_missing_doubled_or_too_long_is_refused() {
        let later = refusal(|all| all.push((99, Vec::new())));
        assert_eq!(later, "only a later release knows its section 99");
        assert_eq!(refusal(|all| drop(all.remove(1))), "its section 3 is out of order");
        assert_eq!(refusal(|all| all.truncate(1)), "it ends too early");
        assert_eq!(refusal(|all| all.push(all[5].clone())), "its section 17 is out of order");
        for section in 0..6 {
            refusal(|all| all[section].1.push(0));
        }
    }
}
