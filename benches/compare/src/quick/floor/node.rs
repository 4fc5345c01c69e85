//! One node of the floor. It receives straight into the buffer that the disk writes, reads each
//! byte once for a checksum, and answers when a majority has written.

use std::fs::File;
use std::hint::black_box;
use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::num::NonZero;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use anyhow::{Context, Result, ensure};
use io_uring::{IoUring, opcode, types};
use nix::libc::{O_DIRECT, O_DSYNC, O_TMPFILE};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::mman::{MapFlags, MmapAdvise, ProtFlags, madvise, mmap_anonymous};
use nix::sys::socket::{MsgFlags, recv};

use super::{MESSAGE_BYTES, connect, tune};

/// A journal has this many buffers for entries, and uses them in turn.
const SLOTS: usize = 16;
const SLOT_BYTES: usize = 4 << 20;
const FILE_BYTES: usize = 64 << 20;
const BLOCK_BYTES: usize = 4096;
/// One entry is under way at a time, unless this many bytes wait. Hutong has the same rule.
const ENTRY_BYTES_ENOUGH: usize = 64 << 10;
/// The tags of epoll's events. Those of producers are their indexes.
const PEER_TAGS: u64 = 1 << 32;
const RING_TAG: u64 = u64::MAX;

/// The arguments of a node.
#[derive(Clone, Debug, clap::Args)]
pub struct NodeArgs {
    nodes: usize,
    producers: usize,
    request_bytes: usize,
    /// The addresses of the nodes that were started before this one
    earlier: Vec<String>,
}

struct Entry {
    buffer: &'static mut [u8],
    bytes: usize,
    /// How many nodes have written the entry.
    copies: usize,
    producers: Vec<usize>,
}

struct Journal {
    file: File,
    position: usize,
    entries: Vec<Entry>,
}

struct FloorNode {
    /// This node's index, which is also that of the journal that it leads.
    own: usize,
    request_bytes: usize,
    /// The connection to each node but this one.
    peers: Vec<Option<TcpStream>>,
    producers: Vec<TcpStream>,
    journals: Vec<Journal>,
    /// The slot of the entry that takes new requests.
    open_slot: usize,
    uncommitted: usize,
    ring: IoUring,
}

/// Serves until the process is killed.
pub fn serve(args: &NodeArgs) -> Result<()> {
    let own = args.earlier.len();
    let journals = (0..args.nodes).map(|_| Journal::new()).collect::<Result<_>>()?;
    let mut peers = Vec::from_iter((0..args.nodes).map(|_| None));
    for (peer, address) in peers.iter_mut().zip(&args.earlier) {
        *peer = Some(connect(address, own)?);
    }
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("floor ready: {}", listener.local_addr()?);
    let own_producers = (own..args.producers).step_by(args.nodes).count();
    let mut producers = Vec::new();
    for stream in listener.incoming().take(args.nodes - 1 - own + own_producers) {
        let mut stream = stream?;
        let mut sender = [0];
        stream.read_exact(&mut sender)?;
        tune(&stream)?;
        match peers.get_mut(usize::from(sender[0])) {
            Some(peer) => *peer = Some(stream),
            None => producers.push(stream),
        }
    }
    let ring = IoUring::builder().setup_single_issuer().build(256).context("no io_uring")?;
    let request_bytes = args.request_bytes;
    FloorNode { own, request_bytes, peers, producers, journals, open_slot: 0, uncommitted: 0, ring }
        .run()
}

impl FloorNode {
    fn run(mut self) -> Result<()> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let readable = |tag| EpollEvent::new(EpollFlags::EPOLLIN, tag);
        // SAFETY: the ring is open while its descriptor is borrowed.
        epoll.add(unsafe { BorrowedFd::borrow_raw(self.ring.as_raw_fd()) }, readable(RING_TAG))?;
        for (tag, producer) in (0..).zip(&self.producers) {
            epoll.add(producer, readable(tag))?;
        }
        for (tag, peer) in (PEER_TAGS..).zip(&self.peers) {
            peer.iter().try_for_each(|peer| epoll.add(peer, readable(tag)))?;
        }
        let mut events = [EpollEvent::empty(); 256];
        loop {
            // The ring's completions interrupt the wait.
            let ready = epoll.wait(&mut events, EpollTimeout::NONE).unwrap_or(0);
            for event in events[..ready].iter().rev() {
                match event.data() {
                    RING_TAG => {}
                    tag @ PEER_TAGS.. => self.on_message((tag - PEER_TAGS) as usize)?,
                    producer => self.on_request(producer as usize)?,
                }
            }
            while let Some(done) = { self.ring.completion().next() } {
                ensure!(done.result() > 0, "a write has failed with {}", done.result());
                let key = done.user_data() as usize;
                match &self.peers[key / SLOTS] {
                    Some(leader) => send(leader, key % SLOTS, &[])?,
                    None => self.on_copy(key % SLOTS)?,
                }
            }
            self.seal()?;
            if !self.ring.submission().is_empty() {
                self.ring.submit()?;
            }
        }
    }

    fn on_request(&mut self, producer: usize) -> io::Result<()> {
        let entry = &mut self.journals[self.own].entries[self.open_slot];
        // If the buffer is full, the request waits in its socket.
        let room = entry.buffer[entry.bytes..].get_mut(..self.request_bytes);
        let Some(room) = room else { return Ok(()) };
        receive_checked(&self.producers[producer], room)?;
        entry.bytes += self.request_bytes;
        entry.producers.push(producer);
        Ok(())
    }

    /// Handles an entry of another node, or a message without bytes, which confirms a write.
    fn on_message(&mut self, from: usize) -> io::Result<()> {
        let peer = self.peers[from].as_ref().expect("only other nodes send messages");
        let mut header = [0; MESSAGE_BYTES];
        receive(peer, &mut header)?;
        let field = |index: usize| u32::from_ne_bytes(header.as_chunks().0[index]) as usize;
        let slot = field(0);
        let bytes = field(1);
        if bytes == 0 {
            return self.on_copy(slot);
        }
        receive_checked(peer, &mut self.journals[from].entries[slot].buffer[..bytes])?;
        self.write(from, slot, bytes);
        Ok(())
    }

    /// Notes that one more node has written an entry of this node's journal.
    fn on_copy(&mut self, slot: usize) -> io::Result<()> {
        let nodes = self.peers.len();
        let entry = &mut self.journals[self.own].entries[slot];
        entry.copies += 1;
        if entry.copies == nodes / 2 + 1 {
            for producer in entry.producers.drain(..) {
                (&self.producers[producer]).write_all(&[0; MESSAGE_BYTES])?;
            }
            self.uncommitted -= 1;
        }
        if entry.copies == nodes {
            entry.copies = 0;
            entry.bytes = 0;
        }
        Ok(())
    }

    /// Writes and replicates the open entry, if it is due.
    fn seal(&mut self) -> io::Result<()> {
        let entries = &self.journals[self.own].entries;
        let slot = self.open_slot;
        let next_slot = (slot + 1) % SLOTS;
        let bytes = entries[slot].bytes;
        let is_due = bytes >= ENTRY_BYTES_ENOUGH || (bytes > 0 && self.uncommitted == 0);
        if !is_due || entries[next_slot].bytes > 0 {
            return Ok(());
        }
        for peer in self.peers.iter().flatten() {
            send(peer, slot, &entries[slot].buffer[..bytes])?;
        }
        self.write(self.own, slot, bytes);
        self.uncommitted += 1;
        self.open_slot = next_slot;
        Ok(())
    }

    fn write(&mut self, leader: usize, slot: usize, bytes: usize) {
        let journal = &mut self.journals[leader];
        let padded = bytes.next_multiple_of(BLOCK_BYTES);
        if journal.position + padded > FILE_BYTES {
            journal.position = 0;
        }
        let from = journal.entries[slot].buffer.as_ptr();
        let write = opcode::Write::new(types::Fd(journal.file.as_raw_fd()), from, padded as u32);
        let write = write.offset(journal.position as u64).build();
        journal.position += padded;
        let write = write.user_data((leader * SLOTS + slot) as u64);
        // SAFETY: the buffer and the file live as long as the process.
        unsafe { self.ring.submission().push(&write) }.expect("the ring has room for all slots");
    }
}

impl Journal {
    /// A journal in a file without a name, all of whose blocks are written.
    fn new() -> Result<Journal> {
        let bytes = NonZero::new(SLOTS * SLOT_BYTES).expect("a journal has buffers");
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: the mapping is new, begins as zeros, and is never unmapped.
        let memory = unsafe {
            let start = mmap_anonymous(None, bytes, access, MapFlags::MAP_PRIVATE)?;
            madvise(start, bytes.get(), MmapAdvise::MADV_HUGEPAGE)?;
            std::slice::from_raw_parts_mut(start.as_ptr().cast::<u8>(), bytes.get())
        };
        let flags = O_TMPFILE | O_DIRECT | O_DSYNC;
        let file = File::options().write(true).custom_flags(flags).open(".");
        let file = file.context("can't make a file for direct I/O: set TMPDIR to a real disk")?;
        memory.chunks_mut(SLOT_BYTES).for_each(|buffer| buffer[0] = 1);
        fastrand::fill(&mut memory[..SLOT_BYTES]);
        for at in (0..FILE_BYTES).step_by(SLOT_BYTES) {
            file.write_all_at(&memory[..SLOT_BYTES], at as u64)?;
        }
        let entry = |buffer| Entry { buffer, bytes: 0, copies: 0, producers: Vec::new() };
        let entries = memory.chunks_mut(SLOT_BYTES).map(entry).collect();
        Ok(Journal { file, position: 0, entries })
    }
}

fn send(mut to: &TcpStream, slot: usize, entry: &[u8]) -> io::Result<()> {
    let header = [slot as u32, entry.len() as u32, 0].map(u32::to_ne_bytes);
    let sent = to.write_vectored(&[IoSlice::new(header.as_flattened()), IoSlice::new(entry)])?;
    if sent == MESSAGE_BYTES + entry.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
}

/// Fills the buffer, with one system call unless a completion of the ring interrupts it.
fn receive(from: &TcpStream, mut into: &mut [u8]) -> io::Result<()> {
    while !into.is_empty() {
        match recv(from.as_raw_fd(), into, MsgFlags::MSG_WAITALL) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(received) => into = &mut into[received..],
            Err(nix::Error::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn receive_checked(from: &TcpStream, into: &mut [u8]) -> io::Result<()> {
    receive(from, into)?;
    black_box(crc32c::crc32c(into));
    Ok(())
}
