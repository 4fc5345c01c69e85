//! Keeps a promotion from deleting the old records that the source keeps on purpose.

use anyhow::Result;

use super::differences::Differences;
use super::differences::Effect::Blocks;
use super::positions::AllEnds;
use hutong_client::group::reset::topic_names;
use hutong_client::mirror::expiry::{Queued, holds_retention, kept_from, spares_restored};
use hutong_client::mirror::survey::Pair;

/// Adds a difference for each topic whose retention is suspended at the source, by a hold or after
/// a restore, and would delete records at the target.
pub fn compare(pair: &mut Pair, ends: &AllEnds, found: &mut Differences) -> Result<()> {
    let is_suspended = holds_retention(&mut pair.source)? || spares_restored(&mut pair.source);
    if !is_suspended || holds_retention(&mut pair.target)? {
        return Ok(());
    }
    let copied = ends.iter().map(|(key, ends)| (key.clone(), ends.start..ends.end)).collect();
    let mut kept = kept_from(&mut pair.target, &topic_names(ends.keys()), &copied, &Queued::new())?;
    kept.retain(|key, first| *first > ends[key].start);
    for name in topic_names(kept.keys()) {
        let text = format!(
            "the source spares old records of topic {name} that its retention may delete after the \
             promotion: raise that retention at the source, or run 'hutong cluster config set \
             hutong.retention.hold=true' at the target"
        );
        found.add(Blocks, Some(&name), text);
    }
    Ok(())
}
