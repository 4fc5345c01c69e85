//! Asks the shards of a cluster for their files, and for the entries at which a backup ends.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use anyhow::{Context, Error, Result, anyhow, ensure};

use crate::backup::cluster::own::OwnShard;
use crate::backup::source::{NodeFiles, OpenFile, without_time};
use crate::bucket::claims::Claim;
use crate::net::node_connection::{Dialer, NodeConnection};
use hutong_core::metadata::layout::Layout;
use hutong_core::shard::boundary::files::{FileIdentity, FileQuestion, GroupFile, Listing};
use hutong_core::shard::peers::backup_point::{BackupPoint, Indexes, Shards, leaderless};
use hutong_core::shard::peers::hello::Hello;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_core::shard::peers::wire::backup::{self, GroupPacks, GroupPoint};
use hutong_core::shard::peers::wire::{self, Request};
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId};

const WHEN_WELL: &str = "try again when 'hutong cluster status' finds nothing wrong";

/// A shard of the cluster that a backup can ask, in this process or over the network.
#[derive(Clone)]
pub(crate) struct AskedShard(Rc<NodeLink>);

struct NodeLink {
    /// The shard's description of itself and its cluster, from the first contact.
    hello: Hello,
    way: Way,
}

enum Way {
    /// A shard of another process is asked over a connection, which `dial` can open again.
    Far {
        dial: Box<dyn Fn() -> Result<NodeConnection>>,
        connection: RefCell<Option<NodeConnection>>,
    },
    /// A shard of this process is asked without a connection.
    Own(OwnShard),
}

/// The state of all Raft groups, as the shards of the cluster have reported it at one time.
pub(crate) struct Survey {
    answers: Vec<ReplicasReport>,
}

/// One shard's report on the Raft groups of which it has a replica.
struct ReplicasReport {
    shard: AskedShard,
    groups: Vec<GroupPoint>,
}

/// A shard that has a replica of a Raft group, with the state that it has reported for the group.
#[derive(Clone, Copy)]
pub(crate) struct ReportedReplica<'a> {
    pub shard: &'a AskedShard,
    pub state: GroupPoint,
}

/// A file that is read by asking its shard. Only a journal segment may change while it is read.
struct FarFile {
    shard: AskedShard,
    group: RaftGroupId,
    file: GroupFile,
    identity: FileIdentity,
}

impl AskedShard {
    /// Connects to a shard.
    pub fn open(dialer: &Dialer, host: &str, port: u16, timeout: Duration) -> Result<AskedShard> {
        let dialer = dialer.clone();
        let host = host.to_owned();
        let dial = Box::new(move || NodeConnection::open_by(&dialer, &host, port, "", timeout));
        let connection = dial()?;
        let hello = connection.hello.clone();
        let way = Way::Far { dial, connection: RefCell::new(Some(connection)) };
        Ok(AskedShard(Rc::new(NodeLink { hello, way })))
    }

    /// Reaches a shard of this process, without a connection.
    pub fn own(shard: OwnShard) -> Result<AskedShard> {
        Ok(AskedShard(Rc::new(NodeLink { hello: shard.facts()?.hello, way: Way::Own(shard) })))
    }

    pub fn hello(&self) -> &Hello {
        &self.0.hello
    }

    /// Checks that the cluster's feature level allows this release to back it up.
    pub fn check_level(&self) -> Result<()> {
        self.hello().levels.marked.check_floor().map_err(anyhow::Error::msg)
    }

    /// Asks the shard a question: with `ask_own` in this process, and otherwise with `ask`. If the
    /// kept connection fails, the question is repeated on a new one, since a node closes idle
    /// connections.
    fn with<T>(
        &self,
        ask_own: impl FnOnce(&OwnShard) -> Result<T>,
        ask: impl Fn(&mut NodeConnection) -> Result<T>,
    ) -> Result<T> {
        let (dial, mut kept) = match &self.0.way {
            Way::Own(own) => return ask_own(own),
            Way::Far { dial, connection } => (dial, connection.borrow_mut()),
        };
        if let Some(Ok(answer)) = kept.as_mut().map(&ask) {
            return Ok(answer);
        }
        *kept = None;
        let mut connection = dial()?;
        let is_same = connection.hello.incarnation == self.0.hello.incarnation;
        ensure!(is_same, "{self} has restarted");
        let answer = ask(&mut connection)?;
        *kept = Some(connection);
        Ok(answer)
    }

    pub fn admin_call(&self, call: &AdminCall) -> Result<Vec<u8>> {
        let answer =
            self.with(|own| own.admin_call(call).map(Ok), |node| node.admin_call(call.clone()))?;
        answer.map_err(|why| anyhow!("{self}: {why}"))
    }

    fn backup_point(&self, hold_ms: u32) -> Result<Vec<GroupPoint>> {
        Ok(GroupPoint::decode_all(&self.admin_call(&AdminCall::BackupPoint { hold_ms })?)?)
    }

    fn read(
        &self,
        group: RaftGroupId,
        file: GroupFile,
        at: u64,
        into: &mut [u8],
    ) -> io::Result<(FileIdentity, usize)> {
        let question = FileQuestion::Read { file, at, bytes: into.len() as u32 };
        let answer = self.admin_call(&AdminCall::Files { group, question });
        let answer = answer.map_err(|why| io::Error::other(format!("{why:#}")))?;
        if answer.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let (identity, bytes) = backup::file_part(&answer).map_err(io::Error::other)?;
        into.get_mut(..bytes.len()).ok_or(io::ErrorKind::InvalidData)?.copy_from_slice(bytes);
        Ok((identity, bytes.len()))
    }
}

impl fmt::Display for AskedShard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.node())
    }
}

impl NodeFiles for AskedShard {
    fn node(&self) -> NodeId {
        self.hello().node
    }

    fn list(&self, group: RaftGroupId) -> Result<Listing> {
        Ok(backup::listing(
            &self.admin_call(&AdminCall::Files { group, question: FileQuestion::List })?,
        )?)
    }

    fn open(&self, group: RaftGroupId, file: GroupFile) -> io::Result<Box<dyn OpenFile>> {
        let (identity, _) = self.read(group, file, 0, &mut [])?;
        Ok(Box::new(FarFile { shard: self.clone(), group, file, identity }))
    }
}

impl OpenFile for FarFile {
    fn identity(&self) -> io::Result<FileIdentity> {
        self.read_at(&mut [], 0).map(|_| self.identity)
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize> {
        let (identity, read) = self.shard.read(self.group, self.file, at, into)?;
        let is_same = match self.file {
            GroupFile::Segment(_) => true,
            // A dense file must not be replaced while a backup reads it. The new file's blocks
            // wouldn't fit the list of blocks that was read from the old one.
            GroupFile::Dense(_) => without_time(&identity) == without_time(&self.identity),
            GroupFile::Checkpoint => identity == self.identity,
        };
        match is_same {
            true => Ok(read),
            false => Err(io::Error::other("it was replaced while it was read")),
        }
    }
}

impl Survey {
    /// Asks these shards in their order, and leaves out those that don't answer.
    ///
    /// # Errors
    /// If no shard answers.
    pub fn of(shards: impl IntoIterator<Item = Result<AskedShard>>) -> Result<Survey> {
        let mut answers = Vec::new();
        let mut problem = Error::msg("no node answers");
        for shard in shards {
            match shard
                .and_then(|shard| Ok(ReplicasReport { groups: shard.backup_point(0)?, shard }))
            {
                Ok(answer) => answers.push(answer),
                Err(error) => problem = error,
            }
        }
        if answers.is_empty() { Err(problem) } else { Ok(Survey { answers }) }
    }

    /// Asks the shards that have answered this survey again for the state of their Raft groups.
    pub fn again(&self) -> Result<Survey> {
        Survey::of(self.shards().cloned().map(Ok))
    }

    pub fn shards(&self) -> impl Iterator<Item = &AskedShard> {
        self.answers.iter().map(|answer| &answer.shard)
    }

    /// The replicas of a group that have answered.
    fn replicas(&self, group: RaftGroupId) -> impl Iterator<Item = ReportedReplica<'_>> {
        let all = self.answers.iter().flat_map(|ReplicasReport { shard, groups }| {
            groups.iter().map(move |&state| ReportedReplica { shard, state })
        });
        all.filter(move |replica| replica.state.group == group)
    }

    /// The shards whose replica of a Raft group is a voter, and keeps up with the leader.
    pub fn in_sync(&self, group: RaftGroupId) -> impl Iterator<Item = &AskedShard> {
        self.replicas(group).filter(|replica| replica.state.counts).map(|replica| replica.shard)
    }

    /// The leader of a Raft group. If several replicas say that they lead, the highest term wins.
    pub fn leader(&self, group: RaftGroupId) -> Result<ReportedReplica<'_>> {
        let leaders = self.replicas(group).filter(|replica| replica.state.leads);
        leaders
            .max_by_key(|replica| replica.state.term)
            .with_context(|| format!("{}: {WHEN_WELL}", leaderless(group)))
    }

    /// The state of each of these Raft groups, as its leader has reported it.
    pub fn leaders(&self, groups: &[RaftGroupId]) -> Result<BTreeMap<RaftGroupId, GroupPoint>> {
        groups.iter().map(|group| Ok((*group, self.leader(*group)?.state))).collect()
    }

    fn layout(&self) -> Result<Layout> {
        let controller = self.leader(CATALOG_GROUP)?.shard;
        let layout = controller.with(
            |own| Ok(Some(own.facts()?.layout)),
            |node| Ok(wire::layout(&node.ask(&Request::Layout)?)?),
        )?;
        layout.with_context(|| format!("{controller} was just started: try again"))
    }

    /// Asks which groups the cluster has.
    pub fn groups(&self) -> Result<Vec<RaftGroupId>> {
        let layout = self.layout()?;
        Ok(layout.group_ids().filter(|group| !layout.is_given_up(*group)).collect())
    }

    /// Asks the leader of each Raft group for the group's live objects in the bucket, and its last
    /// journal entry.
    pub fn packs(&self) -> Result<BTreeMap<RaftGroupId, GroupPacks>> {
        let mut all = BTreeMap::new();
        for ReplicasReport { shard, groups } in &self.answers {
            if !groups.iter().any(|group| group.leads) {
                continue;
            }
            for packs in GroupPacks::decode_all(&shard.admin_call(&AdminCall::Packs)?)? {
                let leader = self.leader(packs.group);
                if leader.is_ok_and(|leader| Rc::ptr_eq(&leader.shard.0, &shard.0)) {
                    all.insert(packs.group, packs);
                }
            }
        }
        Ok(all)
    }

    /// Builds a claim that protects all packs which the cluster has or may still add. Also returns
    /// the cluster's owner number in the bucket, if the cluster has one.
    pub fn claim(&self) -> Result<(Option<u64>, Claim)> {
        let layout = self.layout()?;
        let packs = self.packs()?;
        let mut claim = Claim::default();
        let mut next = BTreeMap::new();
        for group in layout.group_ids() {
            let told = packs.get(&group);
            ensure!(
                told.is_some() || layout.is_given_up(group),
                "{}: {WHEN_WELL}",
                leaderless(group)
            );
            claim.hold(group, told.iter().flat_map(|told| told.spans.clone()));
            next.insert(group.0, told.map_or(u32::MAX, |told| told.next));
        }
        claim.next = Some(next);
        Ok((packs.get(&CATALOG_GROUP).and_then(|catalog| catalog.owner), claim))
    }

    /// Agrees with the leaders on the entry at which a backup ends each of these groups' journals.
    /// `appended` asks for the last entry of each leader.
    pub fn backup_point(
        &self,
        groups: &[RaftGroupId],
        appended: &dyn Fn() -> Result<Indexes>,
    ) -> Result<BackupPoint> {
        let mut asking = Asking { found: self, appended, began: Instant::now() };
        BackupPoint::make(&mut asking, groups).map_err(|why| anyhow!("{why}: {WHEN_WELL}"))
    }
}

/// Lets `BackupPoint::make` ask the shards of a survey where the backup's journals are to end.
struct Asking<'a> {
    found: &'a Survey,
    appended: &'a dyn Fn() -> Result<Indexes>,
    began: Instant,
}

impl Shards for Asking<'_> {
    fn count(&self) -> usize {
        self.found.answers.len()
    }

    fn ask(&mut self, shard: usize, hold_ms: u32) -> Option<Vec<GroupPoint>> {
        self.found.answers[shard].shard.backup_point(hold_ms).ok()
    }

    fn ask_for_schemas(&mut self, shard: usize) -> Option<Vec<GroupPoint>> {
        let answer = self.found.answers[shard].shard.admin_call(&AdminCall::SchemasPoint).ok()?;
        GroupPoint::decode_all(&answer).ok()
    }

    fn appended(&mut self) -> Result<Indexes, String> {
        (self.appended)().map_err(|why| format!("{why:#}"))
    }

    fn time_after(&mut self, pause: Duration) -> Duration {
        std::thread::sleep(pause);
        self.began.elapsed()
    }
}
