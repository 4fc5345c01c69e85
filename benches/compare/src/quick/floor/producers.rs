//! The producers of the floor. Each has one request in flight, unless a rate is given.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::Result;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use nix::unistd::Pid;

use super::MESSAGE_BYTES;
use crate::child::go_on;
use crate::quick::Round;

/// Sends requests for the round's time, on a thread of its own. Returns the latency of each, from
/// when it was due.
pub(super) fn run(round: Round<'_>, connections: &[TcpStream]) -> Result<Vec<Duration>> {
    std::thread::scope(|scope| {
        scope.spawn(|| send_requests(round, connections)).join().expect("the producers don't panic")
    })
}

fn send_requests(round: Round<'_>, connections: &[TcpStream]) -> Result<Vec<Duration>> {
    let mut cpus = CpuSet::new();
    cpus.set(round.args.load_cpu)?;
    sched_setaffinity(Pid::from_raw(0), &cpus)?;
    let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
    for (producer, connection) in connections.iter().enumerate() {
        epoll.add(connection, EpollEvent::new(EpollFlags::EPOLLIN, producer as u64))?;
    }
    let request = Vec::from_iter((0..round.request_bytes()).map(|_| fastrand::u8(..)));
    let mut events = vec![EpollEvent::empty(); connections.len()];
    let mut unanswered = vec![VecDeque::new(); connections.len()];
    let mut latencies = Vec::new();
    let send = |producer: usize, due: Instant, unanswered: &mut [VecDeque<Instant>]| {
        unanswered[producer].push_back(due);
        (&connections[producer]).write_all(&request)
    };
    let began = Instant::now();
    let gap = round.args.rate.map(|rate| Duration::from_secs(1) / rate.get());
    if gap.is_none() {
        (0..connections.len()).try_for_each(|producer| send(producer, began, &mut unanswered))?;
    }
    let mut sent = 0;
    let end = began + Duration::from_secs_f64(round.seconds());
    // A stall at the end must count, too.
    while Instant::now() < end || unanswered.iter().any(|requests| !requests.is_empty()) {
        go_on()?;
        let until = end.min(Instant::now());
        while let Some(due) = gap.map(|gap| began + gap * sent).filter(|due| *due < until) {
            send(sent as usize % connections.len(), due, &mut unanswered)?;
            sent += 1;
        }
        if let Some(gap) = gap {
            // epoll's timeout is too coarse. Spinning would hold up the kernel's worker that ends
            // the writes, if this CPU takes the disk's interrupts (`kernel-notes/008-*`).
            let next = (began + gap * sent).saturating_duration_since(Instant::now());
            let answers = PollFd::new(epoll.0.as_fd(), PollFlags::POLLIN);
            ppoll(&mut [answers], Some(if until < end { next } else { gap }.into()), None)?;
        }
        let ready = epoll.wait(&mut events, if gap.is_some() { 0 } else { 100_u8 })?;
        for event in &events[..ready] {
            let producer = event.data() as usize;
            (&connections[producer]).read_exact(&mut [0; MESSAGE_BYTES])?;
            let now = Instant::now();
            latencies.extend(unanswered[producer].pop_front().map(|due| now - due));
            if gap.is_none() && now < end {
                send(producer, now, &mut unanswered)?;
            }
        }
    }
    Ok(latencies)
}
