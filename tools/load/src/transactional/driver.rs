//! Runs many producers on one thread, over connections that they may share.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hutong_client::connection::Endpoint;

use super::producer::Need;
use super::requests::Ask;
use super::{Application, Call, Producer, Settings};
use crate::leaders::Leaders;
use crate::net::links::Links;
use crate::report::{Interval, Trouble};
use crate::routes::Routes;

/// How often the driver looks for requests that have timed out.
const LOOK: Duration = Duration::from_millis(50);

/// The producers of one thread, and their connections.
pub struct Driver {
    /// The records that were acknowledged, and the errors.
    pub tally: Interval,
    settings: Settings,
    leaders: Arc<Leaders>,
    producers: Vec<Producer>,
    /// For each producer, how many of its requests are under way.
    awaited: Vec<usize>,
    links: Links,
    /// A lane has one link to each broker. Producer n uses lane n mod the number of lanes.
    lanes: Vec<Vec<(Endpoint, usize)>>,
    /// For each link, the requests without a response, oldest first.
    in_flight: Vec<VecDeque<Request>>,
    /// The producers that can go on.
    ready: VecDeque<usize>,
    paused: BinaryHeap<Reverse<(Instant, usize)>>,
    resting: Vec<usize>,
    correlation_id: i32,
    looked: Instant,
}

struct Request {
    correlation_id: i32,
    /// `None` if nobody waits for the response.
    producer: Option<usize>,
    ask: Ask,
    sent: Instant,
}

impl Driver {
    /// A driver whose producers rest. They share this many connections to each broker.
    ///
    /// # Errors
    /// The system has no descriptor left.
    pub fn new(
        settings: Settings,
        leaders: Arc<Leaders>,
        producers: Vec<Producer>,
        connections: usize,
    ) -> anyhow::Result<Driver> {
        Ok(Driver {
            tally: Interval::default(),
            awaited: vec![0; producers.len()],
            links: Links::new(leaders.login.clone())?,
            lanes: vec![Vec::new(); connections],
            in_flight: Vec::new(),
            ready: VecDeque::new(),
            paused: BinaryHeap::new(),
            resting: (0..producers.len()).collect(),
            correlation_id: 0,
            looked: Instant::now(),
            settings,
            leaders,
            producers,
        })
    }

    /// Connects to all leaders now. Otherwise each connection is made when it is first needed.
    ///
    /// # Errors
    /// A message that names the broker.
    pub fn connect(&mut self) -> anyhow::Result<()> {
        for broker in self.leaders.routes().brokers() {
            for lane in 0..self.lanes.len() {
                let link = self.link(lane, broker);
                self.links.connect(link)?;
            }
        }
        Ok(())
    }

    /// Lets the producers that rest go on.
    pub fn wake(&mut self) {
        for number in self.resting.drain(..) {
            self.producers[number].finish();
            self.ready.push_back(number);
        }
    }

    /// How many producers don't rest.
    pub fn busy(&self) -> usize {
        self.producers.len() - self.resting.len()
    }

    /// Lets all producers go on that can, and waits for responses for up to `timeout`.
    ///
    /// # Errors
    /// The application has failed, the system can't wait for sockets, or a login is refused.
    pub fn turn(
        &mut self,
        application: &mut impl Application,
        mut timeout: Duration,
    ) -> anyhow::Result<()> {
        let (now, routes) = (Instant::now(), self.leaders.routes());
        while let Some(&Reverse((until, number))) = self.paused.peek()
            && until <= now
        {
            self.paused.pop();
            self.ready.push_back(number);
        }
        while let Some(number) = self.ready.pop_front() {
            self.advance(number, application, &routes, now)?;
        }
        if let Some(Reverse((until, _))) = self.paused.peek() {
            timeout = timeout.min(until.saturating_duration_since(now));
        }
        for link in self.hear(timeout)? {
            self.lost(link);
        }
        if now >= self.looked + LOOK {
            self.looked = now;
            self.cut_silent_links(now);
        }
        Ok(())
    }

    /// Goes on with a producer until it must wait.
    fn advance(
        &mut self,
        number: usize,
        application: &mut impl Application,
        routes: &Routes,
        now: Instant,
    ) -> anyhow::Result<()> {
        while self.awaited[number] == 0 {
            let producer = &mut self.producers[number];
            match producer.need(&self.settings, now) {
                Need::Request(ask) => {
                    for broker in self.brokers_for(number, ask, routes) {
                        self.send(number, ask, broker, routes, now)?;
                    }
                }
                Need::NextCall(result) => {
                    let last = std::mem::take(&mut producer.call);
                    let call = application.next(number, producer, last, result)?;
                    producer.begin(call);
                }
                Need::Pause(until) => {
                    self.paused.push(Reverse((until, number)));
                    break;
                }
                Need::Nothing => {
                    self.resting.push(number);
                    break;
                }
            }
        }
        Ok(())
    }

    /// The brokers that get a request each. `None` stands for a leader that isn't known.
    fn brokers_for(&self, number: usize, ask: Ask, routes: &Routes) -> Vec<Option<Endpoint>> {
        let producer = &self.producers[number];
        match ask {
            Ask::Find => vec![fastrand::choice(&self.settings.brokers).cloned()],
            Ask::Produce => {
                let mut leaders: Vec<Option<Endpoint>> = Vec::new();
                for leader in producer.unacknowledged().map(|it| routes.leader(it.partition)) {
                    if !leaders.iter().any(|known| known.as_ref() == leader) {
                        leaders.push(leader.cloned());
                    }
                }
                leaders
            }
            _ => vec![producer.coordinator().cloned()],
        }
    }

    fn send(
        &mut self,
        number: usize,
        ask: Ask,
        broker: Option<Endpoint>,
        routes: &Routes,
        now: Instant,
    ) -> anyhow::Result<()> {
        let link = broker.as_ref().map(|at| self.link(number % self.lanes.len(), at));
        let producer = &mut self.producers[number];
        let connection = link.and_then(|link| self.links.connection(link, now));
        let Some((link, connection)) = link.zip(connection) else {
            self.leaders.are_stale();
            producer.lost(ask);
            return Ok(());
        };
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        let correlation_id = self.correlation_id;
        let batches = producer
            .unacknowledged()
            .filter(|it| ask == Ask::Add || routes.leader(it.partition) == broker.as_ref());
        ask.put(connection.out(), correlation_id, &producer.identity, &self.settings, batches)?;
        let waits = ask == Ask::Find || !matches!(producer.call, Call::CommitBlindly);
        match waits {
            true => self.awaited[number] += 1,
            false => producer.finish(),
        }
        let producer = waits.then_some(number);
        self.in_flight[link].push_back(Request { correlation_id, producer, ask, sent: now });
        Ok(())
    }

    fn link(&mut self, lane: usize, broker: &Endpoint) -> usize {
        if let Some((_, link)) = self.lanes[lane].iter().find(|(at, _)| at == broker) {
            return *link;
        }
        let link = self.links.add(broker);
        self.lanes[lane].push((broker.clone(), link));
        self.in_flight.push(VecDeque::new());
        link
    }

    /// Passes responses to their producers. Returns the links that broke.
    fn hear(&mut self, timeout: Duration) -> anyhow::Result<Vec<usize>> {
        self.links.turn(timeout, |link, frame| {
            let oldest = self.in_flight[link].front();
            let request = oldest.filter(|it| frame.starts_with(&it.correlation_id.to_be_bytes()));
            let request = request.ok_or_else(|| io::Error::other("it answered something else"))?;
            if let Some(number) = request.producer {
                let producer = &mut self.producers[number];
                let heard = request.ask.read(producer.identity.version, frame);
                producer.hear(heard.map_err(io::Error::other)?, &mut self.tally);
                if request.ask == Ask::Produce && producer.must_retry() {
                    self.leaders.are_stale();
                }
                self.awaited[number] -= 1;
                self.ready.extend((self.awaited[number] == 0).then_some(number));
            }
            self.in_flight[link].pop_front();
            Ok(())
        })
    }

    fn cut_silent_links(&mut self, now: Instant) {
        for link in 0..self.in_flight.len() {
            let oldest = self.in_flight[link].front();
            if oldest.is_some_and(|request| now - request.sent > self.settings.request_timeout) {
                self.links.cut(link, now);
                self.lost(link);
            }
        }
    }

    /// Notes that a connection is lost, and with it the responses to its requests.
    fn lost(&mut self, link: usize) {
        self.tally.trouble(Trouble::Disconnected, 1);
        self.leaders.are_stale();
        for request in self.in_flight[link].drain(..) {
            let Some(number) = request.producer else { continue };
            self.producers[number].lost(request.ask);
            self.awaited[number] -= 1;
            self.ready.extend((self.awaited[number] == 0).then_some(number));
        }
    }
}
