//! Runs a broker for a test: finds free ports, makes a data directory, and shows the broker's
//! output if the test fails.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::network::Namespace;
use crate::program::HUTONG;
use crate::raw::RawClient;
use crate::waiting::{PATIENCE, wait_until};

/// Another test may take a free port first. Then other ports are tried.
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
    child: Option<Running>,
    lines: Arc<Mutex<Vec<String>>>,
}

struct Running {
    child: Child,
    reader: JoinHandle<()>,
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

    /// Starts a broker in a control group. It decides its number of shards, which must be one.
    pub fn start_in_cgroup(cgroup: &Path, flags: &[&str]) -> Broker {
        let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), free_ports(1));
        let mut broker = Broker::new(address, Scratch::new(), Vec::new()).with_flags(flags);
        (broker.cgroup, broker.shards) = (Some(cgroup.join("cgroup.procs")), 0);
        broker.restart();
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

    fn new(listen: SocketAddr, dir: Scratch, flags: Vec<String>) -> Broker {
        let (host, port) = (listen.ip(), listen.port());
        let (namespace, child, lines) = (None, None, Arc::default());
        Broker { host, port, namespace, cgroup: None, shards: 1, flags, dir, child, lines }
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
        Broker::new(addresses[number], Scratch::new(), flags)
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
        let wait_ready = self.begin();
        let is_ready = wait_ready.recv_timeout(PATIENCE);
        let took = began.elapsed();
        if is_ready.is_err() {
            self.kill();
            return Err(self.last_words());
        }
        Ok(took)
    }

    /// Starts the process. The receiver gets a message when the broker is ready.
    fn begin(&mut self) -> mpsc::Receiver<()> {
        let listen = SocketAddr::new(self.host, self.port);
        let listen = (!self.flags.iter().any(|flag| flag == "--listeners")).then_some(listen);
        let mut command = serve_at(&self.data_dir(), listen, self.shards);
        // Brokers of different tests would compete for the page's default port.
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
        let mut child = command.args(flags).spawn().unwrap();
        let stderr = child.stderr.take().unwrap();
        let lines = self.lines.clone();
        let (ready, wait_ready) = mpsc::channel();
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                if line.starts_with("hutong ready:") {
                    let _ = ready.send(());
                }
                lines.lock().unwrap().push(line);
            }
        });
        self.child = Some(Running { child, reader });
        wait_ready
    }

    /// Kills it as `kill -9` does.
    pub fn kill(&mut self) {
        if let Some(mut running) = self.child.take() {
            let _ = running.child.kill();
            let _ = running.child.wait();
            let _ = running.reader.join();
        }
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
        let mut running = self.child.take().expect("it runs");
        let began = Instant::now();
        kill(Pid::from_raw(running.child.id() as i32), Signal::SIGTERM).unwrap();
        let status = running.child.wait().unwrap();
        let took = began.elapsed();
        running.reader.join().unwrap();
        (status, took)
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
        self.lines.lock().unwrap().join("\n")
    }

    fn last_words(&self) -> String {
        let lines = self.lines.lock().unwrap();
        lines[lines.len().saturating_sub(20)..].join("\n")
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
            eprintln!("--- the broker's last words:\n{}", self.last_words());
        }
        self.kill();
    }
}

/// The command `hutong serve`, ready to be spawned. The process dies with the thread that spawns
/// it, so that none is left behind when the tests are interrupted.
pub fn serve(data_dir: &Path, port: u16, shards: u16) -> Command {
    let listen = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
    let mut command = serve_at(data_dir, Some(listen), shards);
    command.arg("--no-page");
    command
}

fn serve_at(data_dir: &Path, listen: Option<SocketAddr>, shards: u16) -> Command {
    let other = std::env::var_os("HUTONG_BIN").filter(|name| !name.is_empty());
    let mut command = Command::new(other.unwrap_or(HUTONG.into()));
    command
        .arg("serve")
        .arg("--data-dir")
        .arg(data_dir)
        .args(listen.map(|listen| format!("--listen={listen}")))
        .args((shards > 0).then(|| format!("--shards={shards}")))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    kill_with_test(&mut command);
    command
}

/// Makes the kernel kill the process when the thread that started it ends.
pub fn kill_with_test(command: &mut Command) {
    // SAFETY: between fork and exec only one system call is made.
    unsafe {
        command.pre_exec(|| Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?));
    }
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

/// Finds neighbouring free ports and returns the first. They lie outside the range from which the
/// kernel takes ports for outgoing connections. Otherwise a client that keeps trying to reach a
/// stopped broker would sooner or later be connected to itself.
pub fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap();
    let lowest: u32 = range.split_whitespace().next().unwrap().parse().unwrap();
    let highest = if lowest > 12_000 { lowest } else { 32_768 };
    let span = highest - 10_000 - u32::from(count);
    // Each process begins at another place, and never offers the same ports twice.
    let begin = std::process::id().wrapping_mul(2_654_435_761) % span;
    for _ in 0..1000 {
        let step = NEXT.fetch_add(u32::from(count), Ordering::Relaxed);
        let first = (10_000 + (begin + step) % span) as u16;
        let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        if (first..first + count).all(is_free) {
            return first;
        }
    }
    panic!("found no {count} free ports in a row");
}
