//! What a thread pays for many connections with little on each, by the way it receives and sends.
//!
//! A client on another CPU writes to every connection, then the server takes one turn for all of
//! them, as a shard at its limit does. The server only copies the requests and answers them. Time
//! is its thread's CPU time. `cargo bench --bench sockets` prints the table of kernel note 012;
//! under `cargo test --benches` a small size runs.

use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use io_uring::types::{BufRingEntry, Fd};
use io_uring::{IoUring, cqueue, opcode, squeue};
use nix::libc::{MSG_NOSIGNAL, POLLIN};
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::mman::{MapFlags, ProtFlags, mmap_anonymous};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::socket::{MsgFlags, recv, sendmsg};
use nix::time::ClockId;
use nix::unistd::Pid;

/// About the sizes of a produce request with one record of 100 bytes, and of its answer.
const REQUEST_BYTES: usize = 220;
const ANSWER_BYTES: usize = 56;
const REQUESTS_MAX: usize = 16;
static ANSWERS: [u8; REQUESTS_MAX * ANSWER_BYTES] = [7; REQUESTS_MAX * ANSWER_BYTES];

/// There are enough provided buffers for a turn, so that no receive has to be begun again.
const BUFFERS: u16 = 1024;
const BUFFER_BYTES: usize = 4096;
/// The group of those buffers. Each connection's number is the group of its bundles.
const RECEIVE_GROUP: u16 = u16::MAX;
/// Marks the completion of a send. The others carry the number of their connection.
const SENT: u64 = u64::MAX;

#[derive(Clone, Copy, PartialEq)]
enum Receives {
    Call,
    SingleShot,
    Multishot,
}

#[derive(Clone, Copy, PartialEq)]
enum Sends {
    Call,
    Ring,
    Bundle,
}

/// The first is the broker's way. It comes twice, which shows the noise.
const WAYS: [(&str, Receives, Sends); 7] = [
    ("poll, recv; sendmsg (the broker's way)", Receives::Call, Sends::Call),
    ("poll, recv; send in the ring", Receives::Call, Sends::Ring),
    ("single-shot receive; send in the ring", Receives::SingleShot, Sends::Ring),
    ("multishot receive; sendmsg", Receives::Multishot, Sends::Call),
    ("multishot receive; send in the ring", Receives::Multishot, Sends::Ring),
    ("multishot receive; bundled send", Receives::Multishot, Sends::Bundle),
    ("the broker's way again", Receives::Call, Sends::Call),
];

/// Zeroed pages that are never freed, because the kernel may use them after their ring is closed.
fn pages<T>(count: usize) -> io::Result<*mut T> {
    let bytes = (count * size_of::<T>()).try_into().expect("at least one is wanted");
    let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so no other memory is replaced.
    Ok(unsafe { mmap_anonymous(None, bytes, access, MapFlags::MAP_PRIVATE) }?.as_ptr().cast())
}

/// A queue of buffers from which the kernel takes the next one.
struct BufferRing {
    entries: *mut BufRingEntry,
    count: u16,
    tail: u16,
}

impl BufferRing {
    fn new(ring: &IoUring, group: u16, count: u16) -> io::Result<BufferRing> {
        let entries = pages::<BufRingEntry>(count.into())?;
        // SAFETY: the entries are never freed.
        unsafe { ring.submitter().register_buf_ring_with_flags(entries as u64, count, group, 0) }?;
        Ok(BufferRing { entries, count, tail: 0 })
    }

    fn provide(&mut self, buffer: *const u8, bytes: usize, id: u16) {
        // SAFETY: it is one of the entries, and the kernel reads it only once the tail has moved.
        let entry = unsafe { &mut *self.entries.add(usize::from(self.tail & (self.count - 1))) };
        entry.set_addr(buffer as u64);
        entry.set_len(bytes as u32);
        entry.set_bid(id);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the tail lies in the first entry, and only this thread writes it.
        let tail = unsafe { AtomicU16::from_ptr(BufRingEntry::tail(self.entries).cast_mut()) };
        tail.store(self.tail, Ordering::Release);
    }
}

/// One way, with a ring and connections of its own.
struct Server {
    receives: Receives,
    sends: Sends,
    ring: IoUring,
    sockets: Vec<TcpStream>,
    buffers: *mut u8,
    provided: Option<BufferRing>,
    bundles: Vec<BufferRing>,
    /// The requests of a turn. The broker, too, copies small frames out of the read buffer.
    inbox: Vec<u8>,
    sent_bytes: usize,
}

impl Server {
    fn new(receives: Receives, sends: Sends, sockets: Vec<TcpStream>) -> io::Result<Server> {
        let needs = |what: &str, error| io::Error::other(format!("it needs {what}: {error}"));
        // The broker's ring. A kernel with these flags has multishot receives as well.
        let mut builder = IoUring::builder();
        builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag().setup_cqsize(4096);
        let ring = builder.build(1024).map_err(|error| needs("io_uring of Linux 6.1", error))?;
        let buffer_ring = |group, count| {
            BufferRing::new(&ring, group, count)
                .map_err(|error| needs("locked memory for buffer rings (ulimit -l)", error))
        };
        let buffers = pages::<u8>(usize::from(BUFFERS) * BUFFER_BYTES)?;
        let mut provided = None;
        let mut bundles = Vec::new();
        if receives != Receives::Call {
            let provided = provided.insert(buffer_ring(RECEIVE_GROUP, BUFFERS)?);
            for id in 0..BUFFERS {
                let buffer = buffers.wrapping_add(usize::from(id) * BUFFER_BYTES);
                provided.provide(buffer, BUFFER_BYTES, id);
            }
        }
        if sends == Sends::Bundle {
            if !ring.params().is_feature_recvsend_bundle() {
                return Err(io::Error::other("it needs the bundles of Linux 6.10"));
            }
            for connection in 0..sockets.len() {
                bundles.push(buffer_ring(connection as u16, REQUESTS_MAX as u16)?);
            }
        }
        let inbox = Vec::new();
        let sent_bytes = 0;
        let mut server = Server {
            receives,
            sends,
            ring,
            sockets,
            buffers,
            provided,
            bundles,
            inbox,
            sent_bytes,
        };
        for connection in 0..server.sockets.len() {
            server.listen(connection)?;
        }
        server.ring.submit()?;
        Ok(server)
    }

    fn push(&mut self, entry: &squeue::Entry) -> io::Result<()> {
        // SAFETY: entries point only to `ANSWERS` and to `pages`, which are never freed.
        while unsafe { self.ring.submission().push(entry) }.is_err() {
            self.ring.submit()?;
        }
        Ok(())
    }

    /// Asks for the next bytes of a connection. In no way does an idle one hold a buffer.
    fn listen(&mut self, connection: usize) -> io::Result<()> {
        /// IORING_RECVSEND_POLL_FIRST: the socket was just emptied, so an attempt would be wasted.
        const POLL_FIRST: u16 = 1;
        let fd = Fd(self.sockets[connection].as_raw_fd());
        let entry = match self.receives {
            Receives::Call => opcode::PollAdd::new(fd, POLLIN as u32).build(),
            Receives::SingleShot => opcode::Recv::new(fd, std::ptr::null_mut(), 0)
                .buf_group(RECEIVE_GROUP)
                .ioprio(POLL_FIRST)
                .build()
                .flags(squeue::Flags::BUFFER_SELECT),
            Receives::Multishot => opcode::RecvMulti::new(fd, RECEIVE_GROUP).build(),
        };
        self.push(&entry.user_data(connection as u64))
    }

    fn receive(&mut self, connection: usize, result: usize, flags: u32) -> io::Result<()> {
        let id = cqueue::buffer_select(flags).unwrap_or(0);
        let start = self.buffers.wrapping_add(usize::from(id) * BUFFER_BYTES);
        // SAFETY: the kernel has handed this buffer back, or was never given any.
        let buffer = unsafe { std::slice::from_raw_parts_mut(start, BUFFER_BYTES) };
        let bytes = match self.receives {
            Receives::Call => {
                recv(self.sockets[connection].as_raw_fd(), buffer, MsgFlags::MSG_DONTWAIT)?
            }
            _ => result,
        };
        self.inbox.extend_from_slice(&buffer[..bytes]);
        if let Some(provided) = &mut self.provided {
            provided.provide(start, BUFFER_BYTES, id);
        }
        if cqueue::more(flags) { Ok(()) } else { self.listen(connection) }
    }

    fn answer(&mut self, connection: usize, answers: &'static [u8]) -> io::Result<()> {
        let fd = self.sockets[connection].as_raw_fd();
        let entry = match self.sends {
            Sends::Call => {
                let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;
                self.sent_bytes += sendmsg::<()>(fd, &[IoSlice::new(answers)], &[], flags, None)?;
                return Ok(());
            }
            Sends::Ring => opcode::Send::new(Fd(fd), answers.as_ptr(), answers.len() as u32)
                .flags(MSG_NOSIGNAL)
                .build(),
            Sends::Bundle => {
                for (id, answer) in (0..).zip(answers.chunks(ANSWER_BYTES)) {
                    self.bundles[connection].provide(answer.as_ptr(), answer.len(), id);
                }
                opcode::SendBundle::new(Fd(fd), connection as u16).flags(MSG_NOSIGNAL).build()
            }
        };
        self.push(&entry.user_data(SENT))
    }

    /// Submits, waits for a completion, and handles all that there are.
    fn complete(&mut self) -> io::Result<()> {
        self.ring.submit_and_wait(1)?;
        let completed: Vec<cqueue::Entry> = self.ring.completion().collect();
        for done in completed {
            let result = usize::try_from(done.result())
                .map_err(|_| io::Error::from_raw_os_error(-done.result()))?;
            match done.user_data() {
                SENT => self.sent_bytes += result,
                connection => self.receive(connection as usize, result, done.flags())?,
            }
        }
        Ok(())
    }

    /// Receives so many requests from each connection, and answers them.
    fn turn(&mut self, requests: usize) -> io::Result<()> {
        let all = self.sockets.len() * requests;
        self.inbox.clear();
        self.sent_bytes = 0;
        while self.inbox.len() < all * REQUEST_BYTES {
            self.complete()?;
        }
        // Here the broker submits its journal write, and with it the waits for further requests.
        self.ring.submit()?;
        for connection in 0..self.sockets.len() {
            self.answer(connection, &ANSWERS[..requests * ANSWER_BYTES])?;
        }
        while self.sent_bytes < all * ANSWER_BYTES {
            self.complete()?;
        }
        Ok(())
    }
}

/// A server, and the thread of its clients.
struct Trial {
    name: &'static str,
    server: Server,
    ask: Sender<usize>,
    asked: Receiver<()>,
}

impl Trial {
    fn new(
        way: (&'static str, Receives, Sends),
        connections: usize,
        cpu: usize,
    ) -> io::Result<Trial> {
        let (name, receives, sends) = way;
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let mut clients = Vec::new();
        let mut sockets = Vec::new();
        for _ in 0..connections {
            let client = TcpStream::connect(listener.local_addr()?)?;
            let socket = listener.accept()?.0;
            client.set_nodelay(true)?;
            socket.set_nodelay(true)?;
            socket.set_nonblocking(true)?;
            clients.push(client);
            sockets.push(socket);
        }
        let server = Server::new(receives, sends, sockets)?;
        let (ask, wanted) = channel();
        let (written, asked) = channel();
        std::thread::spawn(move || {
            pin(cpu);
            let burst = [1; REQUESTS_MAX * REQUEST_BYTES];
            let mut answers = Vec::new();
            for requests in wanted {
                for client in &mut clients {
                    client.read_exact(&mut answers).expect("the last turn's answers come");
                    assert_eq!(answers, ANSWERS[..answers.len()]);
                    client.write_all(&burst[..requests * REQUEST_BYTES]).expect("it is connected");
                }
                answers = vec![0; requests * ANSWER_BYTES];
                written.send(()).expect("the server waits");
            }
        });
        Ok(Trial { name, server, ask, asked })
    }

    /// Nanoseconds a request. A turn that isn't counted comes first and warms the caches.
    fn round(&mut self, requests: usize, turns: usize) -> io::Result<f64> {
        let mut spent = Duration::ZERO;
        for turn in 0..=turns {
            self.ask.send(requests).expect("the client runs");
            self.asked.recv().expect("the client runs");
            let began = ClockId::CLOCK_THREAD_CPUTIME_ID.now()?;
            self.server.turn(requests)?;
            if turn > 0 {
                spent += Duration::from(ClockId::CLOCK_THREAD_CPUTIME_ID.now()? - began);
            }
        }
        Ok(spent.as_nanos() as f64 / (turns * requests * self.server.sockets.len()) as f64)
    }
}

fn pin(cpu: usize) {
    let mut set = CpuSet::new();
    set.set(cpu).expect("it came from such a set");
    sched_setaffinity(Pid::from_raw(0), &set).expect("the CPU is allowed");
}

fn quartiles(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| values[values.len() * quarter / 4])
}

fn main() -> io::Result<()> {
    let full = std::env::args().any(|argument| argument == "--bench");
    let (connections, rounds, turns) = if full { (1000, 21, 2) } else { (10, 2, 1) };
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files, files)?;
    let allowed = sched_getaffinity(Pid::from_raw(0))?;
    let cpus: Vec<_> =
        (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true)).collect();
    pin(cpus[0]);
    let mut trials = Vec::new();
    for way in WAYS {
        match Trial::new(way, connections, cpus[1 % cpus.len()]) {
            Ok(trial) => trials.push(trial),
            Err(error) => println!("\"{}\" is left out: {error}.", way.0),
        }
        if trials.is_empty() {
            println!("Without it there is nothing to compare with.");
            return Ok(());
        }
    }
    for requests in [REQUESTS_MAX, 1] {
        let mut times = vec![Vec::new(); trials.len()];
        for round in 0..rounds {
            for step in 0..trials.len() {
                let way = if round % 2 == 0 { step } else { trials.len() - 1 - step };
                times[way].push(trials[way].round(requests, turns)?);
            }
        }
        println!(
            "\n{connections} connections with {requests} in flight, medians of {rounds} rounds"
        );
        println!("{:<40} {:>12}  saved in the same round (quartiles)", "", "ns a request");
        for (trial, own) in trials.iter().zip(&times) {
            let saved = times[0].iter().zip(own).map(|(first, own)| first - own).collect();
            let [_, median, _] = quartiles(own.clone());
            let [low, saved, high] = quartiles(saved);
            println!("{:<40} {median:>12.0} {saved:>6.0} ({low:.0} to {high:.0})", trial.name);
        }
    }
    Ok(())
}
