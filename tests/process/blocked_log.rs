//! Tests a broker whose standard error nobody reads, as when a log collector hangs.

use std::fs::File;
use std::io::{BufRead, BufReader, PipeReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Child;

use nix::libc::O_NONBLOCK;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::broker::{Scratch, free_ports, serve};
use crate::raw::{RawClient, batch_of};
use crate::scrape::exchange;
use crate::waiting::{PATIENCE, wait_for, wait_until};

/// A broker that was started on a full pipe. Its audit log goes there, too.
struct Unread {
    child: Child,
    log: PipeReader,
    address: String,
    _dir: Scratch,
}

impl Unread {
    fn start(port: u16, pipe_blocks: bool) -> Unread {
        let dir = Scratch::new();
        let (log, blocking) = std::io::pipe().unwrap();
        let path = format!("/proc/self/fd/{}", blocking.as_raw_fd());
        let mut filler = File::options().write(true).custom_flags(O_NONBLOCK).open(path).unwrap();
        while filler.write(&[b'\n'; 4096]).is_ok() {}
        let mut command = serve(&dir.path.join("data"), port, 1);
        command.args(["--no-pin", "--segment-bytes", "32MiB", "--audit-log", "stderr"]);
        let command = if pipe_blocks { command.stderr(blocking) } else { command.stderr(filler) };
        let address = format!("127.0.0.1:{port}");
        Unread { child: command.spawn().unwrap(), log, address, _dir: dir }
    }

    /// Makes the shard write to both logs, and then store a record.
    fn assert_serves(&self) {
        wait_until("it listens", PATIENCE, || TcpStream::connect(&self.address).is_ok());
        let mut client = RawClient::connect(&self.address);
        client.create_topic("served", 1, &[]);
        exchange(&self.address, b"GET / HTTP/1.1\r\n\r\n");
        assert_eq!(client.produce("served", 0, batch_of(b"one")), (0, 0));
    }

    fn ask_to_stop(&self) {
        kill(Pid::from_raw(self.child.id() as i32), Signal::SIGTERM).unwrap();
    }

    fn exit_code(&mut self) -> Option<i32> {
        wait_for("it ends", PATIENCE, || self.child.try_wait().unwrap()).code()
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_node_starts_serves_and_stops_while_its_log_is_blocked() {
    let mut node = Unread::start(free_ports(1), true);
    node.assert_serves();
    node.ask_to_stop();
    assert_eq!(node.exit_code(), Some(0));
}

#[test]
fn a_node_that_has_failed_ends_while_its_log_is_blocked() {
    let port = free_ports(1);
    let _taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    assert_eq!(Unread::start(port, true).exit_code(), Some(1));
}

#[test]
fn a_reader_that_comes_back_gets_all_lines_in_order() {
    for pipe_blocks in [true, false] {
        let node = Unread::start(free_ports(1), pipe_blocks);
        node.assert_serves();
        node.ask_to_stop();
        let lines = BufReader::new(&node.log).lines().map(Result::unwrap);
        let lines: Vec<String> = lines.filter(|line| !line.is_empty()).collect();
        let place = |words: &str| {
            let found = lines.iter().position(|line| line.contains(words));
            found.unwrap_or_else(|| panic!("no {words} in {lines:#?}"))
        };
        let words = ["release ", "hutong ready: ", "SIGTERM: stopping", "stopped: all is on disk"];
        assert!(words.map(place).is_sorted(), "{lines:#?}");
        assert!(lines[place(r#""audit":"change""#)].contains("served"), "{lines:#?}");
    }
}
