//! The body of a checkpoint in clusters below level 3: its parts in a fixed order, without tags.
//! Earlier releases read these bytes, so they never change.

use super::{Checkpoint, Content, put_sized, read_sized};
use crate::metadata::Catalog;
use crate::replica::Members;
use crate::replicated::Store;
use hutong_protocol::model::codec::{Reader, put_bytes};

pub(super) const VERSION: u32 = 3;
/// The checkpoint version of a group that has transactions. Release 0.1.0 can't read it.
pub(super) const VERSION_WITH_TRANSACTIONS: u32 = 4;

/// Appends the body, and returns its version.
pub(super) fn encode(content: &Content<'_>, out: &mut Vec<u8>) -> u32 {
    content.encode_partitions(out);
    put_sized(out, |out| content.stores.consumer_groups.encode(out));
    let store = &content.stores.transactions;
    let has_transactions = !store.is_empty() || content.with_transactions().next().is_some();
    if has_transactions {
        let mut records = Vec::new();
        store.encode(&mut records);
        put_bytes(out, &records);
        content.encode_partition_transactions(out);
    }
    content.members.encode(out);
    if let Some(catalog) = content.catalog {
        catalog.encode(out);
    }
    if has_transactions { VERSION_WITH_TRANSACTIONS } else { VERSION }
}

pub(super) fn decode(
    mut body: Reader<'_>,
    has_transactions: bool,
    into: &mut Checkpoint,
) -> Result<(), String> {
    into.decode_partitions(&mut body)?;
    into.stores.consumer_groups.load(read_sized(&mut body)?).map_err(|why| why.to_string())?;
    if has_transactions {
        let unreadable = |why| format!("its transactions can't be read: {why}");
        let records = body.bytes(usize::MAX).map_err(unreadable)?;
        into.stores.transactions.load(records).map_err(unreadable)?;
        into.decode_partition_transactions(&mut body).map_err(unreadable)?;
    }
    into.members = Members::decode(&mut body.rest).map_err(|why| why.to_string())?;
    if !body.rest.is_empty() {
        into.catalog = Some(Catalog::decode(body.rest).map_err(|why| why.to_string())?);
    }
    Ok(())
}
