//! Reads the journals of another, running node over the peer protocol. It blocks until each answer
//! has arrived. It is for tools, and for a shard that can't start without the answers.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::node_connection::NodeConnection;
use hutong_core::metadata::layout::Layout;
use hutong_core::shard::peers::hello::Hello;
use hutong_core::shard::peers::wire::repair::{
    self, JournalPlace, JournalQuestion, NoSums, NotHeld, Sums,
};
use hutong_core::shard::peers::wire::{self, Request};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId, shard_of_group};
use hutong_protocol::model::position::Term;
use hutong_tls::dialer::Dialer;

/// How long to wait for a connection or an answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// If a node is too busy to answer, it is asked again after this pause.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// How often a busy node is asked.
const BUSY_TRIES: u32 = 100;

/// A client of one node, with a connection to each shard that was asked.
pub struct JournalClient {
    dialer: Dialer,
    address: String,
    host: String,
    /// The port of the node's shard 0.
    port: u16,
    hello: Hello,
    connections: BTreeMap<ShardId, NodeConnection>,
}

impl JournalClient {
    /// Connects to any shard of a node, with all streams from `dialer`. The node must belong to the
    /// cluster with this id, unless the id is empty.
    ///
    /// # Errors
    /// A message that names the address.
    pub fn connect_by(
        dialer: &Dialer,
        host: &str,
        port: u16,
        cluster_id: &str,
    ) -> Result<JournalClient> {
        let connection = NodeConnection::open_by(dialer, host, port, cluster_id, TIMEOUT)?;
        let address = connection.address().to_owned();
        let hello = connection.hello.clone();
        let shard = hello.shard;
        let first = port.checked_sub(shard.0).with_context(|| {
            format!("{address} says that it is shard {shard}, which can't be on that port")
        })?;
        let connections = BTreeMap::from([(shard, connection)]);
        let host = host.to_owned();
        Ok(JournalClient { dialer: dialer.clone(), address, host, port: first, hello, connections })
    }

    /// The address as it was given.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// How the node has introduced itself.
    pub fn hello(&self) -> &Hello {
        &self.hello
    }

    /// Checks that the node's positions have the same meaning as here.
    ///
    /// # Errors
    /// A message, if they don't.
    pub fn check_shape(&self, segment_bytes: u64) -> Result<()> {
        match self.hello.segment_bytes == segment_bytes {
            true => Ok(()),
            false => bail!(
                "{} has segments of {} bytes, and here they have {segment_bytes}: the two were not \
                 made for one cluster",
                self.address,
                self.hello.segment_bytes
            ),
        }
    }

    /// The layout that the node follows, if it knows one.
    ///
    /// # Errors
    /// A message, if the node can't be asked.
    pub fn layout(&mut self) -> Result<Option<Layout>> {
        let address = self.address.clone();
        let answer = self.connection(RaftGroupId(0))?.ask(&Request::Layout)?;
        wire::layout(&answer).with_context(|| format!("{address} says nonsense"))
    }

    /// The checksums of the journal entries that follow a position. `None` if the node has no
    /// replica of the Raft group.
    ///
    /// # Errors
    /// A message, if the node can't be asked.
    pub fn sums(&mut self, place: JournalPlace) -> Result<Option<Sums>> {
        for _ in 0..BUSY_TRIES {
            let address = self.address.clone();
            let question = Request::Journal(JournalQuestion::Sums(place));
            let answer = self.connection(place.group)?.ask(&question)?;
            match repair::sums(&answer).with_context(|| format!("{address} says nonsense"))? {
                Ok(sums) => return Ok(Some(sums)),
                Err(NoSums::NotHere) => return Ok(None),
                Err(NoSums::Busy) => std::thread::sleep(BUSY_PAUSE),
            }
        }
        bail!("{} has had too much to do to answer: try again later", self.address)
    }

    /// The journal entry that follows a position, if the node knows it to be committed. A node that
    /// leads the Raft group in this term or a later one also gives an uncommitted entry. `None` if
    /// there is none.
    ///
    /// # Errors
    /// A message, if the node can't be asked.
    pub fn led(&mut self, place: JournalPlace, term: Term) -> Result<Option<Vec<u8>>> {
        let question = Request::Journal(JournalQuestion::Led(place, term));
        let answer = self.connection(place.group)?.ask(&question)?;
        Ok(Some(answer).filter(|answer| !answer.is_empty()))
    }

    /// The journal entry that follows a position, whether or not it is known to be committed.
    ///
    /// # Errors
    /// A message, if the node can't be asked.
    pub fn held(&mut self, place: JournalPlace) -> Result<Result<Vec<u8>, NotHeld>> {
        let address = self.address.clone();
        let question = Request::Journal(JournalQuestion::Held(place));
        let answer = self.connection(place.group)?.ask(&question)?;
        repair::held(&answer).with_context(|| format!("{address} says nonsense"))
    }

    /// The positions at which the other node's journal of a Raft group is damaged, and for which no
    /// running node has the entry.
    ///
    /// # Errors
    /// A message, if the node can't be asked.
    pub fn damaged(&mut self, group: RaftGroupId) -> Result<Vec<JournalPlace>> {
        let address = self.address.clone();
        let answer = self.connection(group)?.ask(&Request::Damaged { group })?;
        repair::damaged(&answer).with_context(|| format!("{address} says nonsense"))
    }

    /// Sends the other node an entry that is damaged in its journal, committed or not. `node` is
    /// the sender.
    ///
    /// # Errors
    /// A message, if it can't be given.
    pub fn give(&mut self, node: NodeId, place: JournalPlace, entry: &[u8]) -> Result<()> {
        self.connection(place.group)?.ask(&Request::Give { node, place, entry })?;
        Ok(())
    }

    fn connection(&mut self, group: RaftGroupId) -> Result<&mut NodeConnection> {
        let shard = shard_of_group(group, self.hello.shards);
        if !self.connections.contains_key(&shard) {
            let port = self.port + shard.0;
            let cluster_id = &self.hello.cluster_id;
            let connection =
                NodeConnection::open_by(&self.dialer, &self.host, port, cluster_id, TIMEOUT)?;
            self.connections.insert(shard, connection);
        }
        Ok(self.connections.get_mut(&shard).expect("it was just put there"))
    }
}
