//! Decides who may send offsets within a transaction, for groups of both protocols.

use super::classic::{Answer, Caller, Context, Fault, MemberRef};
use super::live::Coordinator;
use super::modern::TopicPartition;
use super::outbox::GroupFollowUp;
use super::record::Record;
use super::registry::LiveGroup;

impl Coordinator {
    /// Whether a producer may send offsets of these partitions in its transaction, on behalf of
    /// this member of a consumer group.
    ///
    /// # Errors
    /// The reason why the member may not send offsets in a transaction. A rebalance is no reason,
    /// because a partition's next owner waits for the end of the transaction.
    pub(crate) fn may_stage(
        &self,
        context: Context<'_>,
        member: &MemberRef,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), Fault> {
        let MemberRef { group, member_id, instance_id, generation } = member;
        // Older clients can't name a member. Only the transactional id fences them.
        if *generation < 0 && member_id.is_empty() && instance_id.is_none() {
            return Ok(());
        }
        match self.groups.get(group) {
            Some(LiveGroup::Classic(live)) if !live.members().is_empty() => {
                live.check_generation(member)
            }
            Some(LiveGroup::Modern(live)) if !live.state().members().is_empty() => {
                let state = live.state();
                match state.check_commit(member_id, *generation, None).map_err(Fault::from) {
                    Err(Fault::StaleEpoch)
                        if state.has_kept(member_id, *generation, partitions) =>
                    {
                        Ok(())
                    }
                    // Producers don't know the errors of the new protocol.
                    Err(Fault::StaleEpoch) => Err(Fault::IllegalGeneration),
                    checked => checked,
                }
            }
            _ if *generation < 0 => Ok(()),
            _ if context.store.group(group).is_some() => Err(Fault::UnknownMember),
            _ => Err(Fault::IllegalGeneration),
        }
    }

    /// Records offsets that wait for the end of a transaction, and answers the caller once the
    /// record is applied. `may_stage` must have allowed them.
    ///
    /// # Errors
    /// If there are too many groups or staged offsets already.
    pub fn stage(
        &mut self,
        context: Context<'_>,
        caller: Caller,
        record: Record,
    ) -> Result<(), Fault> {
        self.check_count(context, record.group())?;
        if context.store.staged_bytes() + self.unapplied_bytes()
            >= context.settings.staged_bytes_max
        {
            return Err(Fault::Loading);
        }
        self.outbox.propose(record, GroupFollowUp::Answer(caller, Answer::Done));
        Ok(())
    }
}
