//! A producer that finds out when partition 0 of the topic `load` takes no record.
//!
//! After a refusal it tries the next node at once. `hutong-load` asks for the leaders only every 50
//! ms, which is as long as the difference that is to be measured.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::bench::rig::now;

/// Between a response and the next request.
const REST: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(30);
const TOPIC: &[u8] = b"load";
/// LEADER_NOT_AVAILABLE and NOT_LEADER_OR_FOLLOWER.
const ELSEWHERE: [i16; 2] = [5, 6];

/// When a record was acknowledged, and the id of the node that did it.
#[derive(Clone, Copy)]
struct Ack {
    at: f64,
    node: usize,
}

/// Its thread ends when this is dropped.
pub struct Probe(Receiver<Result<Ack>>);

/// A change of leader, as the probe saw it.
pub struct Change {
    /// The longest time between two acknowledgements, in seconds.
    pub longest_pause: f64,
    /// The time between the old leader's last one and the new leader's first.
    pub last_pause: f64,
    /// When the new leader first acknowledged a record.
    pub at: f64,
}

impl Probe {
    /// `addresses` has those of the nodes 1, 2 and so on, which have one shard each.
    pub fn start(addresses: &[&str]) -> Result<Probe> {
        let connect = |address| {
            let socket = TcpStream::connect(address)?;
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(TIMEOUT)).map(|()| socket)
        };
        let sockets = addresses.iter().map(connect).collect::<Result<Vec<_>, _>>();
        let sockets = sockets.context("the probe can't connect")?;
        let (acks, inbox) = channel();
        thread::spawn(move || produce(&sockets, &acks).map_err(|why| acks.send(Err(why)).is_ok()));
        Ok(Probe(inbox))
    }

    /// Watches an action that gives the partition to a node, and the second after it.
    pub fn watch(&self, node: usize, action: impl FnOnce() -> Result<()>) -> Result<Change> {
        self.0.try_iter().try_for_each(|ack| ack.map(drop))?;
        let mut acks = vec![self.next()?];
        action()?;
        let end = now() + 1.0;
        while acks[acks.len() - 1].at < end {
            acks.push(self.next()?);
        }
        change(&acks, node)
            .with_context(|| format!("the probe didn't see node {node} take the partition over"))
    }

    fn next(&self) -> Result<Ack> {
        self.0.recv_timeout(TIMEOUT).context("the partition has taken no record for 30 s")?
    }
}

/// `None` unless the acknowledgements begin at another node, and end at this one.
fn change(acks: &[Ack], node: usize) -> Option<Change> {
    let old = acks.iter().rposition(|ack| ack.node != node)?;
    let at = acks.get(old + 1)?.at;
    let pauses = acks.windows(2).map(|pair| pair[1].at - pair[0].at);
    Some(Change { longest_pause: pauses.fold(0.0, f64::max), last_pause: at - acks[old].at, at })
}

fn produce(sockets: &[TcpStream], acks: &Sender<Result<Ack>>) -> Result<()> {
    let request = request();
    let mut index = 0;
    loop {
        match exchange(&sockets[index], &request).context("the probe got no response")? {
            0 => acks.send(Ok(Ack { at: now(), node: index + 1 })).ok().context("it has ended")?,
            code if ELSEWHERE.contains(&code) => index = (index + 1) % sockets.len(),
            code => bail!("the probe's record was refused with Kafka's error code {code}"),
        }
        thread::sleep(REST);
    }
}

/// Returns the error code of the response.
fn exchange(mut socket: &TcpStream, request: &[u8]) -> Result<i16> {
    socket.write_all(request)?;
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut response)?;
    // Behind the correlation id, the count of topics, the name, the count of partitions and the
    // partition's number.
    let code = response.get(18 + TOPIC.len()..).and_then(<[u8]>::first_chunk);
    Ok(i16::from_be_bytes(*code.context("it is too short")?))
}

/// A Produce request of version 3 with `acks=all`, and with one record that has no key or value.
fn request() -> Vec<u8> {
    let sized = |bytes: Vec<u8>| [&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat();
    let time = ((now() * 1e3) as u64).to_be_bytes();
    let one = 1_u32.to_be_bytes();
    // The attributes and the last offset's delta, the times, no producer, and the records.
    let checked = [&[0; 6][..], &time, &time, &[0xff; 14], &one, &[12, 0, 0, 0, 1, 1, 0]].concat();
    // No leader epoch, and the format's version.
    let rest = [&[0xff, 0xff, 0xff, 0xff, 2][..], &crc32c(&checked).to_be_bytes(), &checked];
    let batch = sized([vec![0; 8], sized(rest.concat())].concat());
    // The API and its version, and the correlation id. Then no client id, no transactional id, and
    // acks of -1.
    let head = [&[0, 0, 0, 3][..], &one, &[0xff; 6], &(TIMEOUT.as_millis() as u32).to_be_bytes()];
    let topic = [&one[..], &(TOPIC.len() as u16).to_be_bytes(), TOPIC, &one, &[0; 4]];
    sized([head.concat(), topic.concat(), batch].concat())
}

fn crc32c(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_only_if_the_partition_went_to_the_node() {
        let acks = [(0.0, 1), (3.0, 1), (5.0, 2), (6.0, 2)].map(|(at, node)| Ack { at, node });
        let seen = change(&acks, 2).unwrap();
        assert_eq!((seen.longest_pause, seen.last_pause, seen.at), (3.0, 2.0, 5.0));
        assert!(change(&acks, 1).is_none() && change(&acks, 3).is_none());
        assert!(change(&acks[2..], 2).is_none());
    }
}
