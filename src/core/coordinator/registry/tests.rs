//! Tests that the leader always has the state that the store will have once all records are
//! applied, whatever members of both protocols do to a group, and that it forgets groups without
//! members.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::coordinator::classic::{Answer, Caller, Context, Fault, Join};
use crate::coordinator::live::Coordinator;
use crate::coordinator::modern::{Env, ErrorKind, Heartbeat, ModernState, PartitionSet};
use crate::coordinator::record::Record;
use crate::coordinator::tests::{
    Callers, GROUP, Host, apply, joining, member_of, subscribing, syncing,
};

/// A subscription to topic "a", as a consumer of the classic protocol states it.
const SUBSCRIPTION: &[u8] = &[0, 0, 0, 0, 0, 1, 0, 1, b'a'];

/// A member, as it knows itself. Its epoch is the generation if it uses the classic protocol.
#[derive(Clone, Debug, Default)]
struct ModelMember {
    id: String,
    epoch: i32,
}

/// A coordinator with one group. Records wait until [`RegistryRig::apply`] is called.
#[derive(Default)]
struct RegistryRig {
    host: Host,
    members: BTreeMap<&'static str, ModelMember>,
    callers: Callers<&'static str>,
    /// The last errors, by member.
    refused: BTreeMap<&'static str, String>,
}

impl RegistryRig {
    /// The catalog has one topic, "a", with four partitions.
    fn new() -> RegistryRig {
        let mut rig = RegistryRig::default();
        rig.host.catalog.set("a", 1, 4);
        rig
    }

    fn ask(
        &mut self,
        name: &'static str,
        ask: impl FnOnce(&mut Coordinator, Context<'_>, &Env<'_>, Caller),
    ) {
        let caller = self.callers.add(name);
        self.refused.remove(name);
        self.host.with(|coordinator, context, env| ask(coordinator, context, env, caller));
        self.take();
    }

    fn take(&mut self) {
        self.host.take_batches();
        for (caller, answer) in self.host.coordinator.take_answers() {
            let name = self.callers.waiting.remove(&caller).expect("nobody is answered twice");
            self.told(name, answer);
        }
    }

    fn told(&mut self, name: &'static str, answer: Answer) {
        let member = self.members.entry(name).or_default();
        let refused = match answer {
            Answer::Join(joined) => {
                (member.id, member.epoch) = (joined.member_id, joined.generation);
                joined.fault.filter(|fault| *fault != Fault::MemberIdRequired).map(debug)
            }
            Answer::Heartbeat(Ok(beaten)) => {
                member.epoch = beaten.member_epoch.max(0);
                None
            }
            Answer::Heartbeat(Err(error)) => Some(debug(error.kind)),
            Answer::Sync(synced) => synced.err().map(debug),
            Answer::Left(left) => left.into_iter().find_map(Result::err).map(debug),
            Answer::Done => None,
        };
        if let Some(refused) = refused {
            *member = ModelMember::default();
            self.refused.insert(name, refused);
        }
    }

    /// Applies this many of the batches that wait.
    fn apply(&mut self, batches: usize) {
        let count = batches.min(self.host.unapplied.len());
        for batch in self.host.unapplied.drain(..count).collect::<Vec<_>>() {
            self.host.apply(&batch);
            self.take();
        }
    }

    fn apply_all(&mut self) {
        while !self.host.unapplied.is_empty() {
            self.apply(1);
        }
    }

    fn wait(&mut self, seconds: u64) {
        self.host.advance_to(self.host.now + Duration::from_secs(seconds));
        self.take();
    }

    /// A member of the new protocol joins, stays, or leaves.
    fn beat(&mut self, name: &'static str, epoch: i32) {
        self.send(name, &subscribing(name, epoch, "a"));
    }

    fn send(&mut self, name: &'static str, request: &Heartbeat<'_>) {
        self.ask(name, |coordinator, context, env, caller| {
            coordinator.consumer_heartbeat(context, env, caller, GROUP, request);
        });
    }

    /// A member of the classic protocol joins. If it has no id, it may have to ask for one first.
    fn join(&mut self, name: &'static str, takes_id_first: bool) {
        let member_id = self.members.entry(name).or_default().id.clone();
        let new_member_id = format!("{name}-{}", self.callers.count);
        self.ask(name, |coordinator, context, env, caller| {
            let join = Join {
                session_timeout: Duration::from_secs(10),
                rebalance_timeout: Duration::from_secs(20),
                takes_id_first,
                new_member_id,
                ..joining(caller, &member_id, Bytes::from_static(SUBSCRIPTION))
            };
            coordinator.join(context, env, join);
        });
    }

    fn sync(&mut self, name: &'static str) {
        let member = self.members.entry(name).or_default();
        let member = member_of(GROUP, &member.id, member.epoch);
        self.ask(name, |coordinator, context, env, caller| {
            coordinator.sync(context, env, syncing(caller, member, Vec::new()));
        });
    }

    fn leave(&mut self, name: &'static str) {
        let id = self.members.remove(name).unwrap_or_default().id;
        self.ask(name, |coordinator, context, env, caller| {
            coordinator.leave(context, env, caller, GROUP, &[(&id, None)]);
        });
    }

    /// Deletes the group, unless it has members or doesn't exist.
    fn delete(&mut self) {
        self.ask("nobody", |coordinator, context, _, caller| {
            let _ = coordinator.delete_group(context, caller, GROUP.to_owned());
        });
    }

    fn live(&self) -> Option<&LiveGroup> {
        self.host.coordinator.groups.get(GROUP)
    }

    fn modern(&self) -> &ModernState {
        self.host.coordinator.groups.modern(GROUP).expect("it uses the new protocol").state()
    }

    /// The store, once all records so far are applied.
    fn future(&self) -> Store {
        let mut store = self.host.store.clone();
        self.host.unapplied.iter().for_each(|batch| apply(&mut store, batch));
        store
    }

    /// Checks that the leader has the state that the store will have.
    fn check(&self) {
        let future = self.future();
        let future = future.group(GROUP);
        let modern = future.and_then(|group| group.modern()).cloned().unwrap_or_default();
        match self.live() {
            Some(LiveGroup::Modern(group)) => assert_eq!(*group.state(), modern),
            Some(LiveGroup::Classic(group)) => {
                assert_eq!(group.past.as_deref().cloned().unwrap_or_default(), modern);
                let classic = future.and_then(|group| group.classic());
                if group.state == crate::coordinator::classic::ClassicGroupState::Empty {
                    let generation = classic.map_or(0, |state| state.generation);
                    assert_eq!(group.generation, generation);
                    assert!(classic.is_none_or(|state| state.members.is_empty()));
                }
            }
            None => {
                let now = self.host.store.group(GROUP).map(|group| &group.members);
                assert_eq!(now, future.map(|group| &group.members), "nothing is on its way");
            }
        }
    }

    fn assert_forgotten(&self) {
        let groups = &self.host.coordinator.groups;
        assert!(self.live().is_none(), "{groups:?}");
        assert!(groups.groups.is_empty() && groups.ids.is_empty(), "{groups:?}");
        assert!(groups.timers.is_empty() && groups.emptied.is_empty(), "{groups:?}");
        assert_eq!(groups.held_bytes(), 0);
    }
}

fn debug(what: impl std::fmt::Debug) -> String {
    format!("{what:?}")
}

/// A group whose only member of the new protocol has left in epoch 2. That is applied.
fn left() -> RegistryRig {
    let mut rig = RegistryRig::new();
    rig.beat("new", 0);
    rig.beat("new", -1);
    rig.apply_all();
    rig.assert_forgotten();
    assert_eq!(
        rig.host.store.group(GROUP).and_then(|g| g.modern()).map(ModernState::epoch),
        Some(2)
    );
    rig
}

#[test]
fn a_group_continues_with_the_epoch_that_it_had() {
    let mut rig = left();
    rig.beat("new", 0);
    assert_eq!(rig.modern().epoch(), 3);
    rig.check();
}

#[test]
fn after_a_classic_group_the_epochs_begin_anew() {
    let mut rig = left();
    rig.join("old", false);
    rig.sync("old");
    rig.apply_all();
    rig.leave("old");
    rig.apply_all();
    rig.assert_forgotten();
    rig.beat("new", 0);
    assert_eq!(rig.modern().epoch(), 1);
    rig.check();
}

#[test]
fn members_that_have_left_both_protocols_do_not_return() {
    let mut rig = RegistryRig::new();
    rig.beat("new", 0);
    rig.join("old", false);
    rig.apply_all();
    assert_eq!(rig.modern().members().len(), 2);
    // The group becomes a classic one, and then an empty one. The store knows neither yet.
    rig.beat("new", -1);
    rig.leave("old");
    rig.beat("another", 0);
    let members: Vec<&str> = rig.modern().members().keys().map(|id| &**id).collect();
    assert_eq!((members, rig.modern().epoch()), (vec!["another"], 1));
    rig.check();
}

#[test]
fn a_deleted_group_begins_anew_at_once() {
    let mut rig = left();
    rig.delete();
    rig.beat("new", 5);
    assert_eq!(rig.refused["new"], debug(ErrorKind::GroupIdNotFound));
    rig.beat("new", 0);
    assert_eq!(rig.modern().epoch(), 1);
    rig.check();

    let mut rig = left();
    rig.delete();
    rig.apply_all();
    rig.assert_forgotten();
    assert!(rig.host.store.is_empty());
}

#[test]
fn who_only_asks_for_a_classic_id_changes_nothing() {
    for applied in [0, 1, 2] {
        let mut rig = RegistryRig::new();
        rig.beat("new", 0);
        rig.beat("new", -1);
        rig.apply(applied);
        rig.join("old", true);
        assert!(matches!(rig.live(), Some(LiveGroup::Classic(_))));
        rig.check();
        rig.beat("new", 0);
        assert_eq!(rig.modern().epoch(), 3);
        rig.check();

        rig.beat("new", -1);
        rig.join("old", true);
        rig.wait(10);
        rig.check();
        rig.apply_all();
        rig.assert_forgotten();
    }
}

#[test]
fn a_member_that_is_refused_changes_nothing() {
    let mut rig = RegistryRig::new();
    rig.join("old", false);
    rig.leave("old");
    let regex = Some("(");
    let wrong = Heartbeat {
        member_id: "new",
        rebalance_timeout_ms: Some(1000),
        subscribed_topic_regex: regex,
        owned: Some(PartitionSet::EMPTY),
        ..Heartbeat::default()
    };
    rig.send("new", &wrong);
    assert_eq!(rig.refused["new"], debug(ErrorKind::InvalidRegularExpression));
    rig.check();
    rig.join("old", false);
    assert_eq!(rig.members["old"].epoch, 3, "generation 2 was the empty one");
    rig.leave("old");
    rig.apply_all();
    rig.send("new", &wrong);
    rig.assert_forgotten();
}

#[derive(Clone, Debug)]
enum RegistryAction {
    Beat(&'static str),
    Depart(&'static str),
    Join(&'static str, bool),
    Sync(&'static str),
    Leave(&'static str),
    Delete,
    Expire,
    Wait(u64),
    Apply(usize),
}

fn step() -> impl Strategy<Value = RegistryAction> {
    let new = || prop::sample::select(vec!["new 1", "new 2"]);
    let old = || prop::sample::select(vec!["old 1", "old 2"]);
    prop_oneof![
        4 => new().prop_map(RegistryAction::Beat),
        3 => new().prop_map(RegistryAction::Depart),
        4 => (old(), any::<bool>()).prop_map(|(name, asks)| RegistryAction::Join(name, asks)),
        3 => old().prop_map(RegistryAction::Sync),
        3 => old().prop_map(RegistryAction::Leave),
        2 => Just(RegistryAction::Delete),
        1 => Just(RegistryAction::Expire),
        1 => (0..30u64).prop_map(RegistryAction::Wait),
        3 => (1..4usize).prop_map(RegistryAction::Apply),
    ]
}

impl RegistryRig {
    fn step(&mut self, step: RegistryAction) {
        match step {
            RegistryAction::Beat(name) => {
                let epoch = self.members.get(name).map_or(0, |member| member.epoch);
                self.beat(name, epoch);
            }
            RegistryAction::Depart(name) => {
                self.members.remove(name);
                self.beat(name, -1);
            }
            RegistryAction::Join(name, takes_id_first) => self.join(name, takes_id_first),
            RegistryAction::Sync(name) => self.sync(name),
            RegistryAction::Leave(name) => self.leave(name),
            RegistryAction::Delete => self.delete(),
            RegistryAction::Expire => {
                let is_unused = self.host.store.group(GROUP).is_some_and(|group| group.is_unused());
                if is_unused && self.host.coordinator.group(GROUP).is_none() {
                    let record =
                        Record::OffsetsExpired { group: GROUP.to_owned(), offsets: Vec::new() };
                    self.host.coordinator.expire_offsets(record);
                    self.take();
                    // Until this is applied, a group without members may have its old state.
                    self.apply_all();
                }
            }
            RegistryAction::Wait(seconds) => self.wait(seconds),
            RegistryAction::Apply(batches) => self.apply(batches),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1024))]
    #[test]
    fn the_leader_has_what_the_store_will_have(steps in prop::collection::vec(step(), 1..60)) {
        let mut rig = RegistryRig::new();
        for step in steps {
            rig.step(step);
            rig.check();
        }
        // All members fall silent.
        for _ in 0..20 {
            rig.wait(60);
            rig.apply_all();
            rig.check();
        }
        rig.assert_forgotten();
    }
}
