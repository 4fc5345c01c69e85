//! One thread that sends and receives on its share of the connections, for any kind of client.

mod client;
mod slot;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};

use crate::clock::{Clock, thread_cpu_nanos};
use crate::login::Denied;
use crate::net::links::{Broken, Links};
use crate::pace::Arrivals;
use crate::report::{Interval, Report, RequestFailure, Span};
pub use client::{Client, Moved, Turn};
pub use slot::Slot;

/// How many requests of an open loop may wait in each client because the broker doesn't accept
/// them. No broker could ever catch up with that many. The limit bounds the memory, and ends the
/// run.
const DUE_MAX: usize = 20_000_000;
/// How long to wait for responses after the last request was sent.
const DRAIN: Duration = Duration::from_secs(10);
/// How long to wait for sockets before the clock is checked again.
const IDLE_WAIT: Duration = Duration::from_millis(5);
/// After this time without a pause, an open loop sleeps for a moment, so that the kernel can do its
/// own work on this CPU. On many disks, that is the second half of each durable write, and the
/// broker would be blamed for the delay (kernel-notes/008). A request that is due meanwhile counts
/// from when it was due.
const BUSY_MAX_NANOS: u64 = 200_000;
const REST: Duration = Duration::from_micros(50);
/// If a wait for sockets took this long, others had the CPU meanwhile.
const RESTED_NANOS: u64 = 20_000;
/// How often clients are checked that got no event, and how often while one has no connection.
const LOOK_NANOS: u64 = 100_000_000;
const LOOK_WHILE_LOST_NANOS: u64 = 10_000_000;
/// How long a client may be without a connection before the run gives up.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// What a worker does, and what it needs for that.
pub struct Plan {
    /// In an open loop, when requests are due for this worker's clients.
    pub arrivals: Option<Arrivals>,
    pub span: Span,
    /// Whether the worker never sleeps.
    pub spin: bool,
    pub clock: Clock,
    pub reports: Sender<Report>,
    pub stop: Arc<AtomicBool>,
    /// How many workers still send records that others may wait for.
    pub sending: Arc<AtomicUsize>,
}

/// Connects the clients of a worker. All topics of a run have the same login.
///
/// # Errors
/// A message, if a broker can't be reached or the system has no more sockets.
pub fn connect(slots: &mut [Slot]) -> anyhow::Result<Links> {
    let login = slots.first().map(|slot| slot.leaders.topic.login.clone());
    let mut links = Links::new(login.unwrap_or_default())?;
    for slot in slots {
        links.connect(&slot.assign())?;
    }
    Ok(links)
}

/// A worker with its clients.
pub struct Worker {
    plan: Plan,
    links: Links,
    slots: Vec<Slot>,
    /// The clients that send at a rate. `next_paced` says which of them gets the next due request.
    paced: Vec<usize>,
    next_paced: usize,
    interval: Interval,
    interval_end: u64,
    /// How much CPU time the thread had used when the interval began.
    cpu_nanos: u64,
    /// How much time of the interval it spent spinning without anything to do.
    spun_nanos: u64,
    /// Since when no other thread could have used its CPU.
    busy_since: u64,
    /// When all clients are checked again.
    look_at: u64,
    /// When the last request was sent. `None` until the run has ended.
    sent_until: Option<u64>,
}

impl Worker {
    /// Gives a worker its plan and its clients.
    pub fn new(plan: Plan, links: Links, slots: Vec<Slot>) -> Worker {
        let paced =
            (0..slots.len()).filter(|&link| slots[link].window.pace.rate().is_some()).collect();
        Worker {
            interval_end: plan.span.interval_end(0),
            plan,
            links,
            slots,
            paced,
            next_paced: 0,
            interval: Interval::default(),
            cpu_nanos: 0,
            spun_nanos: 0,
            busy_since: 0,
            look_at: 0,
            sent_until: None,
        }
    }

    /// Runs until the plan ends, and reports the results.
    pub fn run(mut self) {
        let result = self.work();
        if self.sent_until.is_none() {
            self.plan.sending.fetch_sub(1, Ordering::Relaxed);
        }
        let sent_until = self.sent_until.unwrap_or_else(|| self.plan.clock.nanos());
        self.end_interval(self.plan.clock.nanos());
        // If nobody receives this, the process is ending.
        let _ = self.plan.reports.send(Report::Done { sent_until, result });
    }

    fn work(&mut self) -> anyhow::Result<()> {
        let clock = self.plan.clock;
        // With the default timer slack, a short sleep would take twice as long. If this fails, it
        // does.
        let _ = nix::sys::prctl::set_timerslack(1);
        // All workers begin at the same time, even those without a schedule.
        let early = self.plan.span.begin().saturating_sub(clock.nanos());
        std::thread::sleep(Duration::from_nanos(early));
        self.cpu_nanos = thread_cpu_nanos();
        loop {
            let now = clock.nanos();
            if now >= self.interval_end {
                self.end_interval(now);
            }
            let over = now >= self.plan.span.end() || self.plan.stop.load(Ordering::Relaxed);
            if over || self.slots.iter().all(|slot| slot.client.is_done()) {
                break;
            }
            self.look(now)?;
            self.rest(now);
            self.take_arrivals(clock.nanos())?;
            let had_work = self.turn(self.timeout(now))?;
            if self.plan.spin && !had_work {
                // A thread that never sleeps uses a whole CPU. So time without any work is
                // subtracted.
                self.spun_nanos += clock.nanos() - now;
            }
        }
        self.drain()
    }

    /// Waits for the remaining responses. Their latencies count, because the requests were due
    /// before the end.
    fn drain(&mut self) -> anyhow::Result<()> {
        let clock = self.plan.clock;
        let now = clock.nanos();
        self.sent_until = Some(now);
        self.plan.sending.fetch_sub(1, Ordering::Relaxed);
        // Responses from here on don't belong to any interval of the run.
        if self.interval_end != u64::MAX {
            self.end_interval(now);
            self.interval_end = u64::MAX;
        }
        let deadline = now + DRAIN.as_nanos() as u64;
        loop {
            let waiting =
                self.slots.iter().any(|it| it.window.unanswered > 0 || it.client.is_waiting());
            let others = self.plan.sending.load(Ordering::Relaxed);
            let now = clock.nanos();
            if (!waiting && others == 0) || now > deadline {
                break;
            }
            self.look(now)?;
            self.turn(IDLE_WAIT)?;
        }
        for Slot { window, .. } in &self.slots {
            self.interval.trouble(RequestFailure::Unanswered, window.unanswered as u64);
            self.interval.trouble(RequestFailure::Unsent, window.due.len() as u64);
        }
        match (0..self.slots.len()).find(|&link| self.links.up(link).is_none()) {
            Some(link) => {
                bail!("the connection to {} was broken at the end", self.links.broker(link))
            }
            None => Ok(()),
        }
    }

    /// Waits for sockets, and lets their clients read and send. Returns true if one was ready.
    fn turn(&mut self, timeout: Duration) -> anyhow::Result<bool> {
        let clock = self.plan.clock;
        let ending = self.sent_until.is_some();
        let began = clock.nanos();
        let is_ready = self.links.wait(timeout)?;
        let ended = clock.nanos();
        if ended - began >= RESTED_NANOS {
            self.busy_since = ended;
        }
        self.links.serve(|link, connection| {
            let Slot { client, window, .. } = &mut self.slots[link];
            let mut turn =
                Turn { now: clock.nanos(), ending, window, interval: &mut self.interval };
            client.take(connection, &mut turn)?;
            client.fill(connection, &mut turn);
            Ok(())
        });
        while let Some(Broken { link, cause }) = self.links.next_broken() {
            if cause.is::<Denied>() {
                return Err(cause);
            }
            self.interval.trouble(RequestFailure::Disconnected, u64::from(!cause.is::<Moved>()));
            self.lose(link);
        }
        Ok(is_ready)
    }

    /// Sleeps for a moment if no other thread could use the CPU for a long time.
    fn rest(&mut self, now: u64) {
        if self.plan.arrivals.is_some()
            && !self.plan.spin
            && now.saturating_sub(self.busy_since) >= BUSY_MAX_NANOS
        {
            std::thread::sleep(REST);
            self.busy_since = self.plan.clock.nanos();
        }
    }

    /// At intervals, checks all clients. Some may have something to send although they got no
    /// event. Others need a new connection.
    fn look(&mut self, now: u64) -> anyhow::Result<()> {
        if now < self.look_at {
            return Ok(());
        }
        self.look_at = now + LOOK_NANOS;
        for link in 0..self.slots.len() {
            if self.slots[link].lost.is_none() && self.slots[link].follow(&mut self.links, link) {
                self.lose(link);
            }
            let slot = &mut self.slots[link];
            match slot.reconnect(&mut self.links, link) {
                Ok(()) => self.send(link, now),
                Err(why) if slot.lost.is_some_and(|lost| lost.elapsed() > GIVE_UP_AFTER) => {
                    bail!("{why}, for {} seconds now", GIVE_UP_AFTER.as_secs());
                }
                Err(_) => self.look_at = now + LOOK_WHILE_LOST_NANOS,
            }
        }
        Ok(())
    }

    /// Gives due requests to the clients in turn, and lets these clients send.
    fn take_arrivals(&mut self, now: u64) -> anyhow::Result<()> {
        let Some(arrivals) = &mut self.plan.arrivals else { return Ok(()) };
        let first = self.next_paced;
        let clients = self.paced.len();
        let mut taken = 0;
        while let Some(due) = arrivals.pop(now) {
            // This delay is the generator's own fault.
            self.interval.lag.saturating_record(now - due);
            let waiting = &mut self.slots[self.paced[self.next_paced]].window.due;
            waiting.push_back(due);
            ensure!(
                waiting.len() <= DUE_MAX,
                "the broker is {DUE_MAX} requests behind: lower --rate"
            );
            self.next_paced += 1;
            if self.next_paced == clients {
                self.next_paced = 0;
            }
            taken += 1;
        }
        for client in 0..taken.min(clients) {
            self.send(self.paced[(first + client) % clients], now);
        }
        Ok(())
    }

    /// How long the next wait for sockets may take.
    fn timeout(&self, now: u64) -> Duration {
        match &self.plan.arrivals {
            _ if self.plan.spin => Duration::ZERO,
            Some(arrivals) => {
                Duration::from_nanos(arrivals.peek().saturating_sub(now)).min(IDLE_WAIT)
            }
            None => IDLE_WAIT,
        }
    }

    fn send(&mut self, link: usize, now: u64) {
        let Some(connection) = self.links.up(link) else { return };
        let Slot { client, window, .. } = &mut self.slots[link];
        let ending = self.sent_until.is_some();
        client.fill(connection, &mut Turn { now, ending, window, interval: &mut self.interval });
        self.links.flush(link);
    }

    /// Notes that a client's connection is closed. Requests that are due go out on the next one.
    fn lose(&mut self, link: usize) {
        let slot = &mut self.slots[link];
        let unanswered = slot.client.cut_off(&mut slot.window);
        self.interval.trouble(RequestFailure::Unanswered, unanswered as u64);
        slot.lost.get_or_insert_with(Instant::now);
        self.look_at = self.look_at.min(self.plan.clock.nanos() + LOOK_WHILE_LOST_NANOS);
    }

    fn end_interval(&mut self, now: u64) {
        let cpu_nanos = thread_cpu_nanos();
        let used = cpu_nanos - std::mem::replace(&mut self.cpu_nanos, cpu_nanos);
        self.interval.cpu_nanos = used.saturating_sub(std::mem::take(&mut self.spun_nanos));
        let interval = Box::new(std::mem::take(&mut self.interval));
        let _ = self.plan.reports.send(Report::Interval { end: self.interval_end, interval });
        while self.interval_end <= now {
            self.interval_end = self.plan.span.interval_end(self.interval_end);
        }
    }
}
