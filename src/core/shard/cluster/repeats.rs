//! Retries the catalog commands of admin requests whose results were lost when group 0 changed its
//! leader. Such a command is *in doubt*.
//!
//! A lost answer doesn't say whether the command was committed. A blind retry could fail because
//! the first attempt has created the topic, or could bring a topic back after its deletion. So a
//! *probe* is proposed first: a no-op command that acts as a barrier. Once this shard has applied
//! the probe, the command in doubt is applied, too, or never will be.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::metadata::{Applied, Catalog, CatalogError, Command, TrashChange};

/// A no-op command: each release refuses it when it is applied, so it only takes a position in the
/// log of group 0.
pub(super) const PROBE: Command = Command::AllocateProducerIds { count: 0 };

/// How many commands with an unknown result may wait to be repeated. The clients of further ones
/// are told to ask again.
const DOUBTS_MAX: usize = 16_384;

type CommandResult = Result<Applied, CatalogError>;

/// This shard's commands that may be repeated, by their request numbers.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    watched: BTreeMap<u64, Watched>,
    by_bytes: BTreeMap<Rc<[u8]>, Vec<u64>>,
    doubts: BTreeMap<u64, Doubt>,
    /// The request number of the probe that is under way.
    probe: Option<u64>,
}

#[derive(Debug)]
struct Watched {
    bytes: Rc<[u8]>,
    /// The result of the first catalog command with the same bytes as the watched command, among
    /// those that this shard has applied since it proposed the watched one.
    seen: Option<CommandResult>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    NeedsProbe,
    /// The command's result is lost, and a probe (a catalog command that changes nothing) was
    /// proposed after that. The probe isn't applied yet.
    BehindProbe,
    /// A probe (a catalog command that changes nothing) was proposed after the command's result was
    /// lost, and is applied now. So the command is applied, too, or never will be.
    Cleared,
}

/// The next step for a command that was in doubt.
pub(super) enum Resolution {
    Done(CommandResult),
    Repeat(Command),
}

impl Repeats {
    /// Begins to watch whether a command with these bytes is applied, until `forget` is called for
    /// its request.
    pub(super) fn watch(&mut self, request: u64, bytes: Vec<u8>) {
        let bytes: Rc<[u8]> = bytes.into();
        self.by_bytes.entry(Rc::clone(&bytes)).or_default().push(request);
        self.watched.insert(request, Watched { bytes, seen: None });
    }

    pub(super) fn forget(&mut self, request: u64) {
        let Some(Watched { bytes, .. }) = self.watched.remove(&request) else { return };
        self.doubts.remove(&request);
        let requests = self.by_bytes.get_mut(&bytes).expect("it was watched");
        requests.retain(|other| *other != request);
        if requests.is_empty() {
            self.by_bytes.remove(&bytes);
        }
    }

    /// This shard has applied a command of any node.
    pub(super) fn on_applied(&mut self, command: &Command, result: &CommandResult) {
        if self.watched.is_empty() {
            return;
        }
        let mut as_proposed = command.clone();
        as_proposed.set_date(TrashChange::UNDATED);
        let mut bytes = Vec::new();
        as_proposed.encode(&mut bytes);
        for request in self.by_bytes.get(&bytes[..]).into_iter().flatten() {
            let watched = self.watched.get_mut(request).expect("it is watched");
            watched.seen.get_or_insert_with(|| result.clone());
        }
    }

    /// Notes that this shard has skipped commands by installing a snapshot of the catalog. The
    /// watched commands may be among them, so their results are unknown.
    pub(super) fn on_skipped(&mut self) {
        for watched in self.watched.values_mut() {
            watched.seen.get_or_insert(Err(CatalogError::NoLeader));
        }
    }

    /// Takes the result of a request. Returns true if the result is held back from its waiter,
    /// because the leader was lost and the command may still be committed.
    pub(super) fn holds_back(&mut self, request: u64, result: &CommandResult) -> bool {
        let is_lost = matches!(result, Err(CatalogError::NoLeader));
        if self.probe.take_if(|probe| *probe == request).is_some() {
            self.move_all(
                Doubt::BehindProbe,
                if is_lost { Doubt::NeedsProbe } else { Doubt::Cleared },
            );
        }
        let doubts =
            is_lost && self.watched.contains_key(&request) && self.doubts.len() < DOUBTS_MAX;
        if doubts {
            self.doubts.insert(request, Doubt::NeedsProbe);
        }
        doubts
    }

    /// The requests whose commands are in doubt.
    pub(super) fn in_doubt(&self) -> Vec<u64> {
        self.doubts.keys().copied().collect()
    }

    /// Decides whether a command whose result was lost is done or must be repeated. `None` until a
    /// probe behind it is applied.
    pub(super) fn judge(&mut self, request: u64, catalog: &Catalog) -> Option<Resolution> {
        self.doubts.get(&request).filter(|doubt| **doubt == Doubt::Cleared)?;
        self.doubts.remove(&request);
        let watched = self.watched.get_mut(&request)?;
        let command = Command::decode(&watched.bytes).expect("it was decoded when it was proposed");
        // An applied command with the same bytes may have come from another client, unless it has a
        // random id, as a new topic does. So any other command is proposed again if the catalog
        // still accepts it, which leads to the same state. But a change of the trash isn't: it
        // would undo a later restore or deletion.
        let is_final =
            matches!(command.unassigned(), Command::CreateTopic { .. } | Command::Trash(_))
                || catalog.check(&command).is_err();
        match watched.seen.take() {
            Some(result) if is_final => Some(Resolution::Done(result)),
            _ => Some(Resolution::Repeat(command)),
        }
    }

    /// Whether a probe must be proposed now: a catalog command that changes nothing, and shows
    /// whether the commands with lost results were committed. If so, the caller must propose it
    /// under the number `request`.
    pub(super) fn begins_probe(&mut self, request: u64) -> bool {
        let begins =
            self.probe.is_none() && self.doubts.values().any(|doubt| *doubt == Doubt::NeedsProbe);
        if begins {
            self.probe = Some(request);
            self.move_all(Doubt::NeedsProbe, Doubt::BehindProbe);
        }
        begins
    }

    fn move_all(&mut self, from: Doubt, to: Doubt) {
        self.doubts.values_mut().filter(|doubt| **doubt == from).for_each(|doubt| *doubt = to);
    }
}
