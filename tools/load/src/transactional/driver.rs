//! Runs many producers on one thread, over connections that they may share.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hutong_client::connection::Endpoint;

use super::producer::Need;
use super::requests::Ask;
use super::{Application, Call, Producer, Settings};
use crate::leaders::Leaders;
use crate::net::calls::Calls;
use crate::report::{Interval, RequestFailure};
use crate::routes::Routes;

/// The producers of one thread, and their connections.
pub struct Driver {
    /// The records that were acknowledged, and the errors.
    pub tally: Interval,
    settings: Settings,
    producers: Vec<Producer>,
    /// For each producer, how many of its requests are under way.
    awaited: Vec<usize>,
    calls: Calls<Request>,
    /// A lane has one link to each broker. Producer n uses lane n mod the number of lanes.
    lanes: Vec<Vec<(Endpoint, usize)>>,
    /// The producers that can go on.
    ready: VecDeque<usize>,
    paused: BinaryHeap<Reverse<(Instant, usize)>>,
    resting: Vec<usize>,
}

struct Request {
    /// `None` if nobody waits for the response.
    producer: Option<usize>,
    ask: Ask,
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
            calls: Calls::new(leaders, settings.request_timeout)?,
            lanes: vec![Vec::new(); connections],
            ready: VecDeque::new(),
            paused: BinaryHeap::new(),
            resting: (0..producers.len()).collect(),
            settings,
            producers,
        })
    }

    /// Connects to all leaders now. Otherwise each connection is made when it is first needed.
    ///
    /// # Errors
    /// A message that names the broker.
    pub fn connect(&mut self) -> anyhow::Result<()> {
        for broker in self.calls.leaders.routes().brokers() {
            for lane in &mut self.lanes {
                lane.push((broker.clone(), self.calls.links.connect(broker)?));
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
        let now = Instant::now();
        let routes = self.calls.leaders.routes();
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
        self.hear(timeout)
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
            Ask::Find => vec![fastrand::choice(&self.calls.leaders.topic.brokers).cloned()],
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
        let Some((connection, awaited)) = link.and_then(|link| self.calls.line(link, now)) else {
            self.calls.leaders.are_stale();
            producer.lost(ask);
            return Ok(());
        };
        let batches = producer
            .unacknowledged()
            .filter(|it| ask == Ask::Add || routes.leader(it.partition) == broker.as_ref());
        ask.put(connection.out(), awaited.next_id(), &producer.identity, &self.settings, batches)?;
        let waits = ask == Ask::Find || !matches!(producer.call, Call::CommitBlindly);
        match waits {
            true => self.awaited[number] += 1,
            false => producer.finish(),
        }
        awaited.push(Request { producer: waits.then_some(number), ask }, now);
        Ok(())
    }

    fn link(&mut self, lane: usize, broker: &Endpoint) -> usize {
        if let Some((_, link)) = self.lanes[lane].iter().find(|(at, _)| at == broker) {
            return *link;
        }
        let link = self.calls.links.add(broker);
        self.lanes[lane].push((broker.clone(), link));
        link
    }

    /// Passes responses to their producers, and tells those whose responses will never come.
    fn hear(&mut self, timeout: Duration) -> anyhow::Result<()> {
        let mut ended = |number: usize| {
            self.awaited[number] -= 1;
            self.ready.extend((self.awaited[number] == 0).then_some(number));
        };
        let mut is_stale = false;
        let lost = self.calls.turn(timeout, |request, frame| {
            let Some(number) = request.producer else { return Ok(()) };
            let producer = &mut self.producers[number];
            producer.hear(request.ask.read(producer.identity.version, frame)?, &mut self.tally);
            is_stale |= request.ask == Ask::Produce && producer.must_retry();
            ended(number);
            Ok(())
        })?;
        if is_stale {
            self.calls.leaders.are_stale();
        }
        self.tally.trouble(RequestFailure::Disconnected, lost.len() as u64);
        for request in lost.into_iter().flatten() {
            let Some(number) = request.producer else { continue };
            self.producers[number].lost(request.ask);
            ended(number);
        }
        Ok(())
    }
}
