//! Runs a broker for a test: finds free ports, makes a data directory, and shows the broker's
//! output if the test fails.

use std::fs;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, sockopt};
use nix::unistd::Pid;

use crate::network::Namespace;
use crate::program::HUTONG;
use crate::raw::RawClient;
use crate::waiting::wait_until;
use hutong_testkit::server::{self, Log, Server};

/// Another program may take a free port first. Then other ports are tried.
pub const PORT_TRIES: usize = 20;

/// A broker's data directory, ports and flags, which outlive a process that is killed.
pub struct Broker {
    host: IpAddr,
    port: u16,
    /// The network namespace of its process, or `None` for that of the test.
    namespace: Option<Namespace>,
    /// The file `cgroup.procs` of the control group for its process, if that isn't the test's.
    cgroup: Option<PathBuf>,
    /// With 0, the broker decides.
    shards: u16,
    /// `{port}` stands for the port, so that `--listeners` can name it.
    flags: Vec<String>,
    dir: Scratch,
    /// The timeouts and intervals that are shortened, as `src/node/config/timings.rs` reads them.
    timings: &'static str,
    /// Another build of `hutong` than the one under test.
    pub program: Option<PathBuf>,
    child: Option<Server>,
    log: Log,
}

impl Broker {
    /// Starts a broker with a new data directory. Its shards aren't pinned to CPUs.
    pub fn start(shards: u16, flags: &[&str]) -> Broker {
        Broker::start_placed(shards, &[flags, &["--no-pin"]].concat())
    }

    /// Like `start`, with the smallest segments.
    pub fn small(shards: u16, flags: &[&str]) -> Broker {
        Broker::start(shards, &[&["--segment-bytes", "32MiB"], flags].concat())
    }

    /// Like `start`, but `flags` say which CPUs the shards use.
    pub fn start_placed(shards: u16, flags: &[&str]) -> Broker {
        Broker::start_in(Scratch::new(), shards, flags)
    }

    /// Like `start_placed`, with the data below an existing directory.
    pub fn start_in(dir: Scratch, shards: u16, flags: &[&str]) -> Broker {
        let flags = flags.iter().map(|flag| (*flag).to_string()).collect();
        let mut broker = Broker::new(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0), dir, flags);
        broker.shards = shards;
        for _ in 0..PORT_TRIES {
            broker.port = free_ports(shards);
            match broker.try_start() {
                Ok(_) => return broker,
                Err(said) if said.contains("the port is in use") => {}
                Err(said) => panic!("the broker did not start: {said}"),
            }
        }
        panic!("found no free ports");
    }

    /// Starts a broker in a control group. The group's limit or `flags` must leave it one shard,
    /// since the next port belongs to another test.
    pub fn start_in_cgroup(cgroup: &Path, flags: &[&str]) -> Broker {
        let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), free_ports(1));
        let mut broker = Broker::new(address, Scratch::new(), Vec::new()).with_flags(flags);
        (broker.cgroup, broker.shards) = (Some(cgroup.join("cgroup.procs")), 0);
        broker.restart();
        assert!(broker.said().contains(", 1 shard at "), "{}", broker.said());
        broker
    }

    /// Restarts it in the control group of the test.
    pub fn restart_without_cgroup(&mut self) -> Duration {
        self.cgroup = None;
        self.restart()
    }

    /// Starts the broker again after it was killed or stopped. Returns how long it took until it
    /// was ready.
    pub fn restart(&mut self) -> Duration {
        assert!(self.child.is_none(), "it runs");
        self.try_start().unwrap_or_else(|said| panic!("the broker did not restart: {said}"))
    }

    /// Kills it and starts it again. Returns how long it took until it was ready.
    pub fn kill_and_restart(&mut self) -> Duration {
        self.kill();
        self.restart()
    }

    /// The same after a clean stop.
    pub fn stop_and_restart(&mut self) -> Duration {
        self.stop_cleanly();
        self.restart()
    }

    /// Restarts it with another number of shards.
    pub fn restart_with(&mut self, shards: u16) -> Duration {
        self.shards = shards;
        self.restart()
    }

    /// Restarts it with other flags.
    pub fn restart_with_flags(&mut self, flags: &[&str]) -> Duration {
        self.flags = flags.iter().map(|flag| (*flag).to_string()).collect();
        self.restart()
    }

    /// Restarts it with other timeouts and intervals.
    pub fn with_timings(mut self, timings: &'static str) -> Broker {
        self.timings = timings;
        self.stop_and_restart();
        self
    }

    fn new(listen: SocketAddr, dir: Scratch, flags: Vec<String>) -> Broker {
        let host = listen.ip();
        let port = listen.port();
        let namespace = None;
        let cgroup = None;
        let child = None;
        let log = Log::default();
        let timings = "retention=1000";
        Broker {
            host,
            port,
            namespace,
            cgroup,
            shards: 1,
            flags,
            dir,
            timings,
            program: None,
            child,
            log,
        }
    }

    /// A node of a cluster, not started yet. The node at index `number` listens on the port at that
    /// index.
    pub fn member(number: usize, ports: &[u16]) -> Broker {
        let address = |port: &u16| SocketAddr::new(Ipv4Addr::LOCALHOST.into(), *port);
        Broker::member_at(number, &ports.iter().map(address).collect::<Vec<_>>())
    }

    /// Like `member`, but the nodes may have different IP addresses.
    pub fn member_at(number: usize, addresses: &[SocketAddr]) -> Broker {
        let peers: Vec<String> =
            (1..).zip(addresses).map(|(node, address)| format!("{node}@{address}")).collect();
        let node = (number + 1).to_string();
        let flags = ["--no-pin", "--segment-bytes", "32MiB", "--cluster-id", "test", "--node-id"];
        let mut flags: Vec<String> = flags.map(str::to_string).to_vec();
        flags.extend([node, "--peers".to_string(), peers.join(",")]);
        flags.extend((!addresses[number].ip().is_loopback()).then(|| "--insecure".to_string()));
        Broker::new(addresses[number], Scratch::new(), flags)
    }

    /// Its process will have so many shards.
    pub fn with_shards(mut self, shards: u16) -> Broker {
        self.shards = shards;
        self
    }

    /// Its process will run in this network namespace.
    pub fn in_namespace(mut self, namespace: Namespace) -> Broker {
        self.namespace = Some(namespace);
        self
    }

    /// Adds flags.
    pub fn with_flags(mut self, flags: &[&str]) -> Broker {
        self.flags.extend(flags.iter().map(|flag| (*flag).to_string()));
        self
    }

    /// Gives an option this value from the next start on.
    pub fn set_flag(&mut self, name: &str, value: &str) {
        match self.flags.iter().position(|flag| flag == name) {
            Some(at) => self.flags[at + 1] = value.to_string(),
            None => self.flags.extend([name, value].map(str::to_string)),
        }
    }

    /// Starts the process without waiting until it is ready: it may need other nodes for that.
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "it runs");
        self.begin();
    }

    /// Gives a node that was killed another data directory.
    pub fn lose_disk(&mut self, dir: Scratch) {
        assert!(self.child.is_none(), "it runs");
        self.dir = dir;
    }

    /// Gives a node that was stopped another port. The other nodes aren't told.
    pub fn move_to(&mut self, port: u16) {
        assert!(self.child.is_none(), "it runs");
        let before = self.address();
        self.port = port;
        let now = self.address();
        self.flags.iter_mut().for_each(|flag| *flag = flag.replace(&before, &now));
    }

    /// Whether it runs.
    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Like `restart`, but returns its last words if it refuses to start.
    pub fn try_start(&mut self) -> Result<Duration, String> {
        let began = Instant::now();
        self.begin().ready().inspect_err(|_| self.kill())?;
        Ok(began.elapsed())
    }

    fn begin(&mut self) -> &Server {
        let listen = SocketAddr::new(self.host, self.port);
        let listen = (!self.flags.iter().any(|flag| flag == "--listeners")).then_some(listen);
        let mut command = serve_at(&self.data_dir(), listen, self.shards);
        if let Some(program) = &self.program {
            let mut other = Command::new(program);
            other.args(command.get_args());
            command = other;
        }
        command.env("HUTONG_TEST_TIMINGS", self.timings);
        // Brokers of different tests would compete for the web UI's default port.
        let decides_page =
            |it: &String| matches!(it.split('=').next(), Some("--page" | "--no-page"));
        if !self.flags.iter().any(decides_page) {
            command.arg("--no-page");
        }
        if let Some(namespace) = self.namespace.clone() {
            // SAFETY: between fork and exec only one system call is made.
            unsafe {
                command.pre_exec(move || namespace.enter());
            }
        }
        if let Some(path) = &self.cgroup {
            let mut members = fs::File::options().write(true).open(path).unwrap();
            // SAFETY: as above. 0 stands for the process that writes it.
            unsafe {
                command.pre_exec(move || members.write_all(b"0"));
            }
        }
        let flags = self.flags.iter().map(|flag| flag.replace("{port}", &self.port.to_string()));
        self.child.insert(Server::spawn(command.args(flags), &self.log))
    }

    /// Kills it as `kill -9` does.
    pub fn kill(&mut self) {
        self.child = None;
    }

    /// Sends it a signal, for example to pause it and to let it go on.
    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.pid() as i32), signal).unwrap();
    }

    /// The exit status, if it has ended by itself.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.child.try_wait().unwrap()
    }

    /// Asks it to stop. Returns its exit status and how long the stop took.
    pub fn stop(&mut self) -> (ExitStatus, Duration) {
        let began = Instant::now();
        self.signal(Signal::SIGTERM);
        (self.child.take().expect("it runs").wait(), began.elapsed())
    }

    /// Stops it. It must end with success.
    #[track_caller]
    pub fn stop_cleanly(&mut self) {
        assert!(self.stop().0.success(), "{}", self.said());
    }

    /// A new connection to shard 0.
    pub fn client(&self) -> RawClient {
        RawClient::connect(&self.address())
    }

    /// Makes a topic. Returns the connection that was used for it.
    pub fn with_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> RawClient {
        let mut client = self.client();
        client.create_topic(name, partitions, configs);
        client
    }

    /// Waits until it has printed these words.
    pub fn wait_for_line(&self, words: &str, timeout: Duration) {
        wait_until(words, timeout, || self.said().contains(words));
    }

    /// The address of shard 0.
    pub fn address(&self) -> String {
        self.shard_address(0)
    }

    /// The address of a shard.
    pub fn shard_address(&self, shard: u16) -> String {
        SocketAddr::new(self.host, self.port + shard).to_string()
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.path.join("data")
    }

    /// Everything that it has printed so far, over all starts.
    pub fn said(&self) -> String {
        self.log.all()
    }

    /// Its resident memory in bytes.
    pub fn rss(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// The same without the program's own code, whose size depends on the build.
    pub fn rss_of_data(&self) -> u64 {
        self.memory("RssAnon:")
    }

    fn memory(&self, name: &str) -> u64 {
        let status = self.proc("status");
        let line = status.lines().find(|line| line.starts_with(name)).expect("it runs");
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
    }

    /// The number of its open files.
    pub fn open_files(&self) -> usize {
        fs::read_dir(format!("/proc/{}/fd", self.pid())).unwrap().count()
    }

    /// The CPU time that all its threads have used.
    pub fn cpu_time(&self) -> Duration {
        let stat = self.proc("stat");
        // The process name, in parentheses, may contain spaces. User and system time are fields 14
        // and 15 of the line.
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
        let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
        // The kernel counts in hundredths of a second.
        Duration::from_millis(ticks * 10)
    }

    /// The id of its process.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").child.id()
    }

    fn proc(&self, file: &str) -> String {
        fs::read_to_string(format!("/proc/{}/{file}", self.pid())).unwrap()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the broker's last words:\n{}", self.log.last_words());
        }
        self.kill();
    }
}

/// The command `hutong serve`, for a test that changes the process or expects a refusal.
pub fn serve(data_dir: &Path, port: u16, shards: u16) -> Command {
    let listen = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
    let mut command = serve_at(data_dir, Some(listen), shards);
    command.arg("--no-page");
    command
}

fn serve_at(data_dir: &Path, listen: Option<SocketAddr>, shards: u16) -> Command {
    let mut command = server::serve(HUTONG, data_dir);
    command.args(listen.map(|listen| format!("--listen={listen}")));
    command.args((shards > 0).then(|| format!("--shards={shards}")));
    command
}

/// A directory that is removed when this is dropped.
pub struct Scratch {
    pub path: PathBuf,
}

impl Scratch {
    /// Makes a directory where temporary files go.
    pub fn new() -> Scratch {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("hutong-process-{}-{number}", std::process::id());
        Scratch::at(std::env::temp_dir().join(name))
    }

    /// Makes a directory below an existing one.
    pub fn below(dir: &Path) -> Scratch {
        Scratch::at(dir.join("broker"))
    }

    fn at(path: PathBuf) -> Scratch {
        fs::create_dir(&path).unwrap();
        Scratch { path }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Finds neighbouring free ports and returns the first. No other test gets them, also while their
/// broker is down. They lie below those of the scripts, and below those that the kernel takes for
/// outgoing connections. Otherwise a client that keeps trying to reach a stopped broker would
/// sooner or later be connected to itself.
pub fn free_ports(count: u16) -> u16 {
    const BLOCK: u16 = 500;
    /// The blocks of this process, each with its unused ports. A UDP socket on the first port of a
    /// block keeps other processes away.
    static BLOCKS: Mutex<Vec<(UdpSocket, Range<u16>)>> = Mutex::new(Vec::new());
    let is_free = |port: u16| probe(port).is_ok();
    let mut blocks = BLOCKS.lock().unwrap();
    loop {
        match blocks.last_mut() {
            Some((_, unused)) if unused.len() >= count.into() => {
                let first = unused.start;
                unused.start += count;
                if (first..unused.start).all(is_free) {
                    return first;
                }
            }
            last => {
                let from = last.map_or(10_000, |(_, unused)| unused.end);
                let block = (from..21_000).step_by(BLOCK.into()).find_map(|first| {
                    let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?;
                    Some((claim, first..first + BLOCK))
                });
                blocks.push(block.expect("all blocks of ports are taken"));
            }
        }
    }
}

/// Binds a socket to a port, which fails if a program listens there. The socket itself doesn't
/// listen, because a child that another test has just forked keeps it open until its `exec`.
fn probe(port: u16) -> nix::Result<OwnedFd> {
    let fd = socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    socket::setsockopt(&fd, sockopt::ReuseAddr, &true)?;
    socket::bind(fd.as_raw_fd(), &SockaddrIn::new(127, 0, 0, 1, port))?;
    Ok(fd)
}

#[test]
fn a_probe_finds_a_listener_and_keeps_none_from_its_port() {
    let port = free_ports(1);
    let _still_open = probe(port).unwrap();
    let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    assert!(probe(port).is_err());
}
