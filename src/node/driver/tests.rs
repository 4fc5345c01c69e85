//! Tests the runtime from socket to disk and back, with a core that writes to the journal and
//! echoes.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::socket::{getsockopt, sockopt};

use super::mesh::receive_mail;
use super::shard_io::ShardIo;
use super::test_core::EchoCore;
use super::{Milestone, drive};
use crate::config::{Config, ContainerLimits, JournalSync, RawConfig, Timings};
use crate::data_dir::{DataDir, group_dirs, known_nodes};
use crate::disk::journal_files::{Durability, JournalFiles};
use crate::disk::ring::Ring;
use crate::disk::segment_files::FileHelper;
use crate::disk::sync_probe;
use crate::mail::{Mailbox, ShardMail};
use crate::net::listener::{accept_clients, bind_all};
use crate::os::channel;
use crate::os::clock::Clock;
use crate::os::executor::{spawn_local, start_executor};
use hutong_core::shard::NodeAddress;
use hutong_core::shard::peers::wire::admin_call::Formation;
use hutong_protocol::limits::{FRAME_BYTES_MAX, MemorySizes};
use hutong_protocol::model::ids::{ListenerId, NodeId, RaftGroupId, ShardId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::{ClosedPort, TempDir, with_length};

const SEGMENT_BYTES: u64 = 32 << 20;
const RING: Ring = Ring { segment_bytes: SEGMENT_BYTES, journal_bytes: 0, disk_bytes: u64::MAX };
/// How long a test waits for the shard. Only a shard that hangs takes this long, however busy the
/// machine is.
const TIMEOUT: Duration = Duration::from_secs(60);

/// One shard with an [`EchoCore`] and its own directory.
pub struct EchoShard {
    pub address: SocketAddr,
    dir: TempDir,
    mail: Mailbox,
    milestones: flume::Receiver<Milestone>,
}

fn config(dir: &Path) -> Config {
    let raw = RawConfig {
        data_dir: Some(dir.to_path_buf()),
        listen: Some("127.0.0.1:0".into()),
        segment_bytes: Some(crate::config::ByteSize(SEGMENT_BYTES)),
        shards: Some(1),
        ..RawConfig::default()
    };
    Config::new(raw, &[0]).unwrap()
}

impl EchoShard {
    pub fn start(durability: Durability, connections_max: usize) -> EchoShard {
        EchoShard::with_timings(durability, connections_max, "")
    }

    fn with_timings(durability: Durability, connections_max: usize, timings: &str) -> EchoShard {
        let timings = Timings::parse(timings).unwrap();
        let dir = TempDir::default();
        let (mail, receiver) = channel::unbounded();
        let (sender, milestones) = flume::unbounded();
        let (told_address, address) = flume::bounded(1);
        let mailbox = mail.clone();
        let at = dir.to_path_buf();
        start_executor("echo", Some(0), move || async move {
            let dir = open_dir(&config(&at)).unwrap();
            let mut bound_sockets = bind_all(&["127.0.0.1:0".parse().unwrap()], 1).unwrap();
            told_address.send(bound_sockets.addresses[0]).unwrap();
            let io = ShardIo::new(
                ShardId(0),
                Clock::start(),
                connections_max,
                &MemorySizes::DEFAULT,
                JournalFiles::new(dir.path(), durability),
                FileHelper::start(dir.path(), RING, Default::default()).unwrap(),
                vec![mailbox],
            );
            io.timings.set(timings);
            spawn_local(receive_mail(io.clone(), receiver)).detach();
            let listener_io = io.clone();
            let mut sockets = bound_sockets.sockets.pop();
            drive(io.clone(), EchoCore::new(SEGMENT_BYTES), |milestone| {
                if matches!(milestone, Milestone::Ready) {
                    accept_clients(&listener_io, ListenerId::default(), sockets.take().unwrap());
                }
                sender.send(milestone).unwrap();
            })
            .await;
        })
        .unwrap();
        let shard = EchoShard { address: address.recv().unwrap(), dir, mail, milestones };
        let ready = shard.milestones.recv_timeout(TIMEOUT).unwrap();
        assert!(matches!(ready, Milestone::Ready), "{ready:?}");
        shard
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    /// A connection that is accepted. Closed connections count until the shard has noticed them.
    fn connect_when_there_is_room(&self) -> TcpStream {
        for _ in 0..1000 {
            let mut stream = self.connect();
            let _ = stream.write_all(&with_length(b"hello"));
            if stream.read_exact(&mut [0; 9]).is_ok() {
                return stream;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("no client is taken in ten seconds");
    }

    pub fn stop(self) {
        self.mail.unbounded_send(ShardMail::Shutdown).unwrap();
        let stopped = self.milestones.recv_timeout(TIMEOUT).unwrap();
        assert!(matches!(stopped, Milestone::Stopped), "{stopped:?}");
    }
}

fn order(stream: &mut TcpStream, order: &str, answer: &[u8]) {
    stream.write_all(&with_length(order.as_bytes())).unwrap();
    let mut got = vec![0; answer.len()];
    stream.read_exact(&mut got).unwrap();
    assert_eq!(got, answer);
}

/// Whether the other side closes the connection without sending anything.
fn is_closed(stream: &mut TcpStream) -> bool {
    match stream.read(&mut [0; 8]) {
        Ok(read) => read == 0,
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
    }
}

/// Sends frames of many sizes and reads them back, with a thread for each direction.
fn echo(mut stream: TcpStream, sizes: Vec<usize>) {
    let bytes: Vec<u8> =
        sizes.iter().flat_map(|size| with_length(&vec![*size as u8 | 128; *size])).collect();
    let mut sender = stream.try_clone().unwrap();
    let sent = bytes.clone();
    let thread = std::thread::spawn(move || sender.write_all(&sent).unwrap());
    let mut got = vec![0; bytes.len()];
    stream.read_exact(&mut got).unwrap();
    thread.join().unwrap();
    assert!(got == bytes, "the echo differs");
}

#[test]
fn what_is_sent_comes_back_once_it_is_on_disk() {
    for durability in [Durability::Dsync, Durability::Fdatasync] {
        let shard = EchoShard::start(durability, 100);
        let clients: Vec<_> = (0..4)
            .map(|client| {
                let stream = shard.connect();
                let sizes = vec![1, 100, 5_000, 70_000, 3, 300_000, 2_000_000 + client, 40_000, 9];
                std::thread::spawn(move || echo(stream, sizes))
            })
            .collect();
        clients.into_iter().for_each(|client| client.join().unwrap());
        shard.stop();
    }
}

#[test]
fn the_core_can_pause_close_read_vote_and_change_segments() {
    let shard = EchoShard::start(Durability::Dsync, 100);
    let mut stream = shard.connect();
    order(&mut stream, "!read", b"header\0\0\0\0");
    order(&mut stream, "!vote", b"voted");
    order(&mut stream, "!again", b"again");
    order(&mut stream, "!read", b"header of ");
    let vote = std::fs::read(shard.dir.join("group-0/vote")).unwrap();
    assert!(vote.len() == 8192 && vote[..4096] == [0; 4096] && vote[4096..] == [7; 4096]);
    let checkpoint = shard.dir.join("group-0/checkpoint");
    let written = (0..6000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        std::fs::read(&checkpoint).is_ok_and(|bytes| bytes == b"checkpoint")
    });
    assert!(written);
    let began = Instant::now();
    order(&mut stream, "!pause", b"paused");
    echo(stream.try_clone().unwrap(), vec![5]);
    assert!(began.elapsed() >= Duration::from_millis(50), "reading went on: {:?}", began.elapsed());
    stream.write_all(&with_length(b"!close")).unwrap();
    assert_eq!(stream.read(&mut [0; 8]).unwrap(), 0);
    shard.stop();
}

#[test]
fn the_core_can_dial_others_beside_all_the_clients_it_may_have() {
    let shard = EchoShard::start(Durability::Dsync, 1);
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port();
    let mut client = shard.connect();
    let mut dialed = Vec::new();
    for host in ["127.0.0.1", "localhost"] {
        order(&mut client, &format!("!dial {host} {port}"), b"dialed");
        let (mut stream, _) = other.accept().unwrap();
        let mut hello = [0; 5];
        stream.read_exact(&mut hello).unwrap();
        assert_eq!(&hello, b"hello");
        echo(stream.try_clone().unwrap(), vec![7, 100_000, 3_000_000, 1]);
        dialed.push(stream);
    }
    // Connections that the core has opened don't count towards the client limit.
    assert!(is_closed(&mut shard.connect()), "one client is allowed");
    dialed[0].write_all(&with_length(b"!close")).unwrap();
    assert!(is_closed(&mut dialed[0]));
    assert!(is_closed(&mut shard.connect()), "one client is allowed");
    echo(dialed.remove(1), vec![9]);
    echo(client, vec![9]);
    shard.stop();
}

#[test]
fn a_dial_that_fails_says_why_once() {
    let shard = EchoShard::start(Durability::Dsync, 10);
    let mut client = shard.connect();
    let closed = ClosedPort::reserve();
    let gone = closed.address().port();
    // The name is too long, so no name server is asked.
    let no_name = "n".repeat(70);
    for (host, why) in [("127.0.0.1", "refused"), (no_name.as_str(), "")] {
        client.write_all(&with_length(format!("!dial {host} {gone}").as_bytes())).unwrap();
        let mut said = [0; 1000];
        let length = client.read(&mut said).unwrap();
        let said = std::str::from_utf8(&said[..length]).unwrap();
        assert!(said.starts_with(&format!("can't connect to port {gone} of {host}: ")), "{said}");
        assert!(said.contains(why), "{said}");
        println!("{said}");
    }
    echo(client, vec![5]);
    shard.stop();
}

#[test]
fn bad_lengths_and_too_many_clients_are_turned_away() {
    let shard = EchoShard::start(Durability::Dsync, 2);
    for bad in [-1i32, 0, i32::MAX] {
        let mut stream = shard.connect();
        stream.write_all(&bad.to_be_bytes()).unwrap();
        assert!(is_closed(&mut stream));
        drop(stream);
    }
    let one = shard.connect_when_there_is_room();
    let two = shard.connect_when_there_is_room();
    let mut three = shard.connect();
    assert!(is_closed(&mut three), "the third is turned away");
    drop(one);
    drop(shard.connect_when_there_is_room());
    drop(two);
    shard.stop();
}

#[test]
fn silence_in_the_middle_of_a_frame_ends_a_connection() {
    let shard = EchoShard::with_timings(Durability::Dsync, 10, "half-frame=500");
    let whole = shard.connect();
    let mut half = shard.connect();
    half.write_all(&with_length(b"half of this")[..7]).unwrap();
    assert!(is_closed(&mut half), "closed for its silence");
    echo(whole, vec![10]);
    shard.stop();
}

#[test]
fn unread_answers_end_a_connection() {
    let shard = EchoShard::with_timings(Durability::Dsync, 10, "unread=2000");
    let whole = shard.connect();
    let mut deaf = shard.connect();
    let began = Instant::now();
    // These 24 MiB are more than the sockets on both sides buffer for a client that doesn't read.
    let _ = deaf.write_all(&with_length(&vec![b'x'; 1 << 20]).repeat(24));
    while deaf.write_all(&with_length(b"more")).is_ok() {
        assert!(began.elapsed() < TIMEOUT, "it isn't closed for not reading");
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(began.elapsed() >= Duration::from_secs(2), "it is closed for another reason");
    echo(whole, vec![10]);
    shard.stop();
}

#[test]
fn large_frames_that_the_core_can_not_look_at_are_held_within_a_bound() {
    let shard = EchoShard::with_timings(Durability::Dsync, 20, "held-contended=1000");
    let mut large = with_length(&vec![b'x'; FRAME_BYTES_MAX]);
    large[4..9].copy_from_slice(b"!hold");
    let mut held: Vec<TcpStream> = (0..6).map(|_| shard.connect()).collect();
    held.iter_mut().for_each(|stream| stream.write_all(&large).unwrap());
    // There is no memory for this frame until some of the others were closed.
    echo(shard.connect(), vec![FRAME_BYTES_MAX]);
    assert!(held.iter_mut().any(is_closed));
    shard.stop();
}

#[test]
fn a_port_in_use_is_named_with_the_flag_to_change_it() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let said = bind_all(&[address], 1).unwrap_err().to_string();
    assert!(said.contains(&address.to_string()) && said.contains("--listen"), "{said}");
}

#[test]
fn all_addresses_have_one_port_and_those_of_other_machines_are_left_out() {
    let at = |ip: &str| SocketAddr::new(ip.parse().unwrap(), 0);
    // The last address is reserved for documentation, so no machine has it.
    let bound_sockets = bind_all(&[at("127.0.0.1"), at("127.0.0.2"), at("192.0.2.1")], 2).unwrap();
    let port = bound_sockets.addresses[0].port();
    let expected = ["127.0.0.1", "127.0.0.2"].map(|ip| SocketAddr::new(ip.parse().unwrap(), port));
    assert_eq!(bound_sockets.addresses, expected);
    assert!(bound_sockets.sockets.iter().all(|of_shard| of_shard.len() == 2));
    for ip in ["127.0.0.1", "127.0.0.2"] {
        TcpStream::connect((ip, port + 1)).unwrap();
    }
    let listener = TcpListener::from(bound_sockets.sockets[0][0].try_clone().unwrap());
    listener.set_nonblocking(false).unwrap();
    let _client = TcpStream::connect(bound_sockets.addresses[0]).unwrap();
    let (taken, _) = listener.accept().unwrap();
    assert!(getsockopt(&taken, sockopt::KeepAlive).unwrap(), "one that vanishes is noticed");
    let said = bind_all(&[at("192.0.2.1")], 1).unwrap_err().to_string();
    assert!(said.contains("192.0.2.1") && said.contains("doesn't have that address"), "{said}");
}

#[test]
fn a_data_dir_serves_one_process_of_one_node() {
    let top = TempDir::default();
    let dir = top.join("new");
    let first = open_dir(&config(&dir)).unwrap();
    let cluster = first.facts().cluster_id.clone();
    let said = refusal(&config(&dir));
    assert!(said.contains("in use") && said.contains("--data-dir"), "{said}");
    drop(first);
    let mut other = config(&dir);
    other.groups = Some(7);
    let again = open_dir(&other).unwrap();
    assert_eq!((again.facts().groups, &again.facts().cluster_id), (1, &cluster));
    let files = again.group_files(RaftGroupId(0)).unwrap();
    assert!(files.segments.is_empty() && files.vote.is_empty() && files.checkpoint.is_none());
    drop(again);
    other.node_id = NodeId(3);
    let said = refusal(&other);
    assert!(said.contains("--node-id 0"), "{said}");
}

/// The configuration of a node whose cluster has each group on three nodes.
fn config_of_one_of(dir: &Path, cluster_id: &str, peers: &str) -> Config {
    let raw = RawConfig {
        data_dir: Some(dir.to_path_buf()),
        node_id: Some(4),
        cluster_id: Some(cluster_id.into()),
        peers: Some(peers.parse().unwrap()),
        shards: Some(1),
        groups: Some(6),
        ..RawConfig::default()
    };
    Config::new(raw, &[0]).unwrap()
}

#[test]
fn a_data_dir_has_the_groups_of_its_node_and_stays_with_its_cluster() {
    let dir = TempDir::default();
    let peers = "1@a:9092,2@b:9092,3@c:9092,4@127.0.0.1:9092,5@e:9092";
    let made = open_dir(&config_of_one_of(&dir, "c1", peers)).unwrap();
    assert_eq!((made.facts().cluster_id.as_str(), made.facts().groups), ("c1", 6));
    assert_eq!(made.facts().nodes, [1, 2, 3, 4, 5]);
    let here: Vec<u32> = made.groups_here().unwrap().iter().map(|group| group.0).collect();
    assert_eq!(here, [0, 1, 2, 3]);
    for group in 0..6 {
        assert_eq!(dir.join(format!("group-{group}/vote")).exists(), here.contains(&group));
    }
    drop(made);
    let moved = peers.replace("a:9092", "elsewhere:9192");
    assert_eq!(open_dir(&config_of_one_of(&dir, "c1", &moved)).unwrap().facts().nodes.len(), 5);

    let more = format!("{peers},6@f:9092");
    let fewer = peers.replace("2@b:9092,", "");
    for (cluster_id, peers, parts) in [
        ("c2", peers, ["cluster c1", "--cluster-id says c2"]),
        ("c1", &more, ["names node 6", "'hutong cluster add'"]),
        ("c1", &fewer, ["lacks node 2", "nodes 1, 2, 3, 4, 5"]),
    ] {
        let said = refusal(&config_of_one_of(&dir, cluster_id, peers));
        assert!(parts.iter().all(|part| said.contains(part)), "{said}");
    }
    let alone = Config { peers: vec![], ..config_of_one_of(&dir, "c1", peers) };
    let said = refusal(&alone);
    assert!(said.contains("nodes 1, 2, 3, 4, 5") && said.contains("--peers"), "{said}");
}

/// Opens a data directory that doesn't join a cluster.
fn open_dir(config: &Config) -> anyhow::Result<DataDir> {
    DataDir::open(config, |_| unreachable!("it doesn't join"))
}

fn refusal(config: &Config) -> String {
    open_dir(config).err().unwrap().to_string()
}

#[test]
fn a_data_dir_stores_the_shards_that_limits_gave_it_whatever_level_the_cluster_began_at() {
    for level in [FeatureLevel(2), FeatureLevel::NEWEST] {
        let dir = TempDir::default();
        let raw = RawConfig { data_dir: Some(dir.to_path_buf()), ..RawConfig::default() };
        let free = Config::new(raw, &[0, 1, 2, 3]).unwrap();
        let limits = ContainerLimits { memory: None, cpus: Some(2.5) };
        let nodes = vec![NodeId(1)];
        let formation = Formation { nodes, groups: 1, segment_bytes: SEGMENT_BYTES, level };
        let own = NodeAddress { node: NodeId(0), host: "a".into(), port: 9092, directory: 7 };
        let joining = Config { join: true, limits, ..free.clone() };
        drop(DataDir::open(&joining, |_| Ok((formation, vec![own]))).unwrap());
        assert_eq!(open_dir(&free).unwrap().facts().shards.map(u16::from), Some(2));
    }
}

#[test]
fn a_data_dir_that_joins_has_the_catalog_s_group_and_what_it_is_given() {
    let dir = TempDir::default();
    let peers = "1@a:9092,2@b:9092,4@127.0.0.1:9092";
    let config = Config { join: true, ..config_of_one_of(&dir, "c1", peers) };
    let formation = Formation {
        nodes: [1, 2, 3].map(NodeId).to_vec(),
        groups: 3,
        segment_bytes: 64 << 20,
        level: FeatureLevel(2),
    };
    let address =
        |node: u32| NodeAddress { node: NodeId(node), host: "a".into(), port: 9092, directory: 7 };
    // Only one of the nodes that formed the cluster is left. `--peers` still names another.
    let joined = DataDir::open(&config, |_| Ok((formation, [1, 4, 5].map(address).to_vec())));
    let joined = joined.unwrap();
    assert_eq!(joined.known_nodes().unwrap(), [1, 4, 5].map(address));
    let facts = joined.facts();
    assert_eq!((facts.node_id, &facts.nodes[..], facts.groups), (4, &[1, 2, 3][..], 3));
    assert_eq!((facts.segment_bytes, facts.directory == 0), (64 << 20, false));
    assert_eq!((facts.formed_level(), facts.level()), (FeatureLevel(2), FeatureLevel::FLOOR));
    assert_eq!(joined.groups_here().unwrap(), [RaftGroupId(0)]);
    group_dirs::create(joined.path(), RaftGroupId(2), b"checkpoint").unwrap();
    assert_eq!(joined.groups_here().unwrap(), [0, 2].map(RaftGroupId));
    group_dirs::remove(joined.path(), RaftGroupId(0), b"gone").unwrap();
    known_nodes::write(joined.path(), &[1, 2, 4, 5].map(address)).unwrap();
    drop(joined);
    // A node joins only once. From then on it belongs to the cluster, wherever the other nodes are.
    let peers = "1@elsewhere:9092,4@127.0.0.1:9092,5@e:9092";
    let again = open_dir(&config_of_one_of(&dir, "c1", peers)).unwrap();
    assert_eq!(again.groups_here().unwrap(), [RaftGroupId(2)]);
    assert_eq!(again.known_nodes().unwrap().len(), 4);
    drop(again);
    // `--peers` still names a node that is gone.
    open_dir(&config_of_one_of(&dir, "c1", "4@127.0.0.1:9092,6@f:9092")).unwrap();
}

#[test]
fn a_data_dir_of_another_format_is_left_alone() {
    let dir = TempDir::default();
    drop(open_dir(&config(&dir)).unwrap());
    let file = dir.join("hutong.json");
    let text = std::fs::read_to_string(&file).unwrap();
    for format in [1, 4] {
        let other = text.replace("version\": 3", &format!("version\": {format}"));
        assert_ne!(other, text);
        std::fs::write(&file, &other).unwrap();
        let said = refusal(&config(&dir));
        assert!(said.contains(&format!("has format {format}, which release")), "{said}");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), other);
    }
}

#[test]
fn the_probe_measures_or_says_why_not() {
    let (_, how) = sync_probe::choose(JournalSync::Auto, &std::env::temp_dir());
    assert!(how.contains("each write") && how.ends_with("on this disk"), "{how}");
}
