//! A network between nodes that a test can cut. Each node has a network namespace of its own, and a
//! virtual wire to the namespace of the test, which forwards packets or drops them silently. So a
//! cut looks like a failed switch. When a socket is closed, on the other hand, both ends learn of
//! it.
//!
//! Nothing is left behind: namespaces, wires and rules vanish with the threads and processes that
//! use them.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use nix::sched::{CloneFlags, setns, unshare};

use crate::program::system;
use crate::waiting::wait_until;
use hutong_testkit::or_skip;

/// The network lies in addresses that are reserved for documentation (RFC 5737). Each wire has four
/// of them: the network's own, the test's end, the node's end, and broadcast.
const NETWORK: [u8; 3] = [192, 0, 2];

/// The pause between two packets.
const PAUSE: Duration = Duration::from_millis(100);
/// How long it may take until a packet gets through.
const PATIENCE: Duration = Duration::from_secs(30);

/// The network namespace of a node's process.
#[derive(Clone)]
pub struct Namespace(Arc<File>);

/// A network for a fixed number of nodes.
pub struct Network {
    nodes: Vec<Namespace>,
    /// The commands that undo the cuts.
    repairs: Vec<String>,
}

impl Namespace {
    fn new() -> io::Result<Namespace> {
        // The thread that makes a namespace enters it. The open file keeps the namespace when the
        // thread ends.
        let make = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            File::open("/proc/thread-self/ns/net")
        });
        Ok(Namespace(Arc::new(make.join().expect("it doesn't panic")?)))
    }

    /// Moves the calling thread into this namespace, or a new process between fork and exec.
    ///
    /// # Errors
    /// The system refuses.
    pub fn enter(&self) -> io::Result<()> {
        Ok(setns(&*self.0, CloneFlags::CLONE_NEWNET)?)
    }

    fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }
}

impl Network {
    /// Makes the network. The calling thread moves into a new namespace as well, and so do all
    /// threads and processes that it starts from now on. These are the clients, and reach all
    /// nodes.
    ///
    /// `None` is a skip: namespaces aren't permitted here, or something that they need is missing.
    /// The thread is back in its old namespace then.
    #[track_caller]
    pub fn new(nodes: usize) -> Option<Network> {
        or_skip("nodes in networks of their own", Network::try_new(nodes))
    }

    fn try_new(nodes: usize) -> Result<Network, String> {
        let origin = File::open("/proc/thread-self/ns/net").map_err(|error| error.to_string())?;
        unshare(CloneFlags::CLONE_NEWNET)
            .map_err(|error| format!("no network namespace can be made: {error}"))?;
        Network::around_this_thread(nodes).inspect_err(|_| {
            Namespace(Arc::new(origin)).enter().expect("it came from there");
        })
    }

    fn around_this_thread(nodes: usize) -> Result<Network, String> {
        ip("link set lo up")?;
        // The kernel sets this for the namespace of the thread that writes.
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")
            .map_err(|error| format!("packets can't be passed on: {error}"))?;
        let nodes = (0..nodes).map(connect).collect::<Result<_, _>>()?;
        Ok(Network { nodes, repairs: Vec::new() })
    }

    /// The namespace in which this node's process is to run.
    pub fn namespace(&self, node: usize) -> Namespace {
        self.nodes[node].clone()
    }

    /// The address that a node listens on.
    pub fn address(node: usize) -> Ipv4Addr {
        end(node, 2)
    }

    /// Drops all packets from one node to another from now on, on new connections and on those that
    /// are open. Clients still reach both.
    pub fn cut(&mut self, from: usize, to: usize) {
        let rule = format!("iif wire-{from} to {} blackhole", Network::address(to));
        self.break_by(format!("rule add {rule}"), format!("rule del {rule}"));
    }

    /// Drops all packets to and from a node from now on, those of clients as well.
    pub fn unplug(&mut self, node: usize) {
        let wire = format!("link set wire-{node}");
        self.break_by(format!("{wire} down"), format!("{wire} up"));
    }

    /// Undoes all cuts.
    pub fn mend(&mut self) {
        for mend in self.repairs.drain(..) {
            ip(&mend).unwrap();
        }
    }

    fn break_by(&mut self, line: String, mend: String) {
        ip(&line).unwrap();
        self.repairs.push(mend);
    }
}

fn end(node: usize, number: u8) -> Ipv4Addr {
    let [a, b, c] = NETWORK;
    Ipv4Addr::new(a, b, c, 4 * u8::try_from(node).expect("few nodes") + number)
}

/// Makes a namespace for a node, with a wire to the current one.
fn connect(node: usize) -> Result<Namespace, String> {
    let namespace =
        Namespace::new().map_err(|error| format!("no namespace for a node: {error}"))?;
    let path = namespace.path();
    ip(&format!("link add wire-{node} type veth peer name wire netns {path}"))?;
    let here = end(node, 1);
    let there = end(node, 2);
    ip(&format!("address add {here}/30 dev wire-{node}"))?;
    ip(&format!("link set wire-{node} up"))?;
    std::thread::scope(|scope| {
        let inside = scope.spawn(|| {
            namespace.enter().map_err(|error| format!("a namespace can't be entered: {error}"))?;
            ip("link set lo up")?;
            ip(&format!("address add {there}/30 dev wire"))?;
            ip("link set wire up")?;
            ip(&format!("route add default via {here}"))
        });
        inside.join().expect("it doesn't panic")
    })?;
    Ok(namespace)
}

fn ip(line: &str) -> Result<(), String> {
    system("ip", &Vec::from_iter(line.split(' ')))
}

#[test]
fn what_is_cut_lets_nothing_through_in_that_direction_and_nothing_else_is_cut() {
    // `Network::new` moves its thread into another network namespace. Other tests may run on this
    // thread later, so the test gets one of its own.
    std::thread::spawn(|| Network::new(3).map(cut_and_repair)).join().unwrap();
}

fn cut_and_repair(mut network: Network) {
    // The last socket is that of a client.
    let sockets: Vec<UdpSocket> = (0..4)
        .map(|at| {
            let namespace = network.nodes.get(at).cloned();
            let bind = move || {
                namespace.map_or(Ok(()), |it| it.enter()).unwrap();
                UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap()
            };
            std::thread::spawn(bind).join().unwrap()
        })
        .collect();
    // A packet that was sent before a cut may still arrive after it. The round's number tells them
    // apart.
    let round = Cell::new(0);
    let send = |from: usize, to: usize| {
        let message = [from as u8, round.get()];
        let port = sockets[to].local_addr().unwrap().port();
        // Without a wire the sender gets an error. Otherwise a lost packet goes unnoticed.
        let _ = sockets[from].send_to(&message, (Network::address(to), port));
        sockets[to].set_read_timeout(Some(PAUSE)).unwrap();
        let mut came = [0; 2];
        sockets[to].recv(&mut came).is_ok_and(|_| came == message)
    };
    let check = |stopped: &[(usize, usize)]| {
        round.set(round.get() + 1);
        for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 1), (0, 2), (2, 0), (3, 0), (3, 1), (3, 2)] {
            match stopped.contains(&(from, to)) {
                true => assert!((0..3).all(|_| !send(from, to)), "{from} to {to} is cut"),
                false => wait_until("it gets there", PATIENCE, || send(from, to)),
            }
        }
    };
    check(&[]);
    network.cut(0, 1);
    check(&[(0, 1)]);
    network.cut(1, 0);
    check(&[(0, 1), (1, 0)]);
    network.mend();
    network.unplug(2);
    check(&[(1, 2), (2, 1), (0, 2), (2, 0), (3, 2)]);
    network.mend();
    check(&[]);
}
