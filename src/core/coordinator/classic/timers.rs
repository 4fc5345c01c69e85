//! The timeouts of classic groups: sessions, rebalances and unused member ids expire.

use std::rc::Rc;

use super::group::ClassicGroupState;
use super::{Classic, Context};

impl Classic<'_> {
    /// Handles the expired deadlines of a group, and sets its timer again.
    pub fn expire(&mut self, context: Context<'_>, id: &Rc<str>) {
        self.expire_group(context, id);
        self.groups.schedule(id);
        self.groups.finish_event(id);
    }

    fn expire_group(&mut self, context: Context<'_>, id: &Rc<str>) {
        let now = context.now.time;
        let group = self.at(id);
        let ids = group.pending().iter().filter(|(_, at)| **at <= now).map(|(id, _)| id.clone());
        let silent = group.members().iter().filter(|(_, m)| m.deadline.is_some_and(|at| at <= now));
        let gone: Vec<String> = ids.chain(silent.map(|(id, _)| id.clone())).collect();
        for member_id in gone {
            self.drop_member(context, id, &member_id);
        }
        let group = self.at(id);
        if group.join_deadline.is_some_and(|at| at <= now) {
            self.join_time_is_up(context, id);
        }
        self.drop_unsynced(context, id);
    }

    /// Removes members that have joined the generation but never asked for their assignment.
    fn drop_unsynced(&mut self, context: Context<'_>, id: &Rc<str>) {
        let group = self.at(id);
        if group.sync_deadline.is_none_or(|at| at > context.now.time) {
            return;
        }
        group.sync_deadline = None;
        if !matches!(
            group.state,
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable
        ) {
            return;
        }
        for member_id in std::mem::take(&mut group.unsynced) {
            self.drop_member(context, id, &member_id);
        }
    }
}
