//! Reads the body of a checkpoint from below feature level 3: its parts in a fixed order, without
//! tags.

use super::{Checkpoint, read_sized};
use crate::metadata::Catalog;
use crate::replica::Members;
use crate::replicated::Store;
use hutong_protocol::model::codec::Reader;

pub(super) const VERSION: u32 = 3;
/// The checkpoint version of a group that has transactions.
pub(super) const VERSION_WITH_TRANSACTIONS: u32 = 4;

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
