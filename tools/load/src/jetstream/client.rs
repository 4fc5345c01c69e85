//! A publisher: the messages that wait to be sent on its connection, and those that wait for an
//! acknowledgement.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use super::wire::{self, Told};
use crate::net::connection::Connection;
use crate::pace::Pace;
use crate::report::{Flow, Interval, Kind, Trouble};
use crate::worker::{Client, Leads, UNSENT_BYTES_MAX};

/// What all publishers have in common.
#[derive(Debug)]
pub struct Publishing {
    pub subject: String,
    pub pace: Pace,
    pub record_bytes: usize,
    /// Random bytes. Each message has a piece of them.
    pub noise: Vec<u8>,
}

/// A publisher on one connection.
pub struct Publisher {
    publishing: Arc<Publishing>,
    /// The subject under which it gets replies.
    inbox: String,
    has_greeted: bool,
    /// In an open loop, when each message was due that hasn't been sent yet.
    due: VecDeque<u64>,
    /// When each message was due that isn't acknowledged. `None` if it is, but an earlier one
    /// isn't.
    in_flight: VecDeque<Option<u64>>,
    /// The number of the first of these.
    first: u64,
    unanswered: usize,
}

impl Publisher {
    /// `number` is the number of this publisher among all.
    pub fn new(number: usize, publishing: Arc<Publishing>) -> Publisher {
        Publisher {
            publishing,
            inbox: format!("_INBOX.{}-{number}", std::process::id()),
            has_greeted: false,
            due: VecDeque::new(),
            in_flight: VecDeque::new(),
            first: 0,
            unanswered: 0,
        }
    }

    /// When the message of this acknowledgement was due.
    fn answered(&mut self, token: &str) -> io::Result<u64> {
        let at = token.parse::<u64>().ok().and_then(|number| number.checked_sub(self.first));
        let sent = at.and_then(|at| self.in_flight.get_mut(at as usize));
        let due = sent.and_then(Option::take).ok_or_else(|| {
            let what = format!("it acknowledged message {token}, which waits for nothing");
            io::Error::new(io::ErrorKind::InvalidData, what)
        })?;
        while self.in_flight.front() == Some(&None) {
            self.in_flight.pop_front();
            self.first += 1;
        }
        self.unanswered -= 1;
        Ok(due)
    }
}

impl Client for Publisher {
    fn assign(&mut self, _: Vec<u32>) {}

    fn fill(&mut self, to: &mut Connection, now: u64, ending: bool, _: &mut Interval) {
        if !self.has_greeted {
            self.has_greeted = true;
            wire::put_greeting(to.out(), &self.inbox);
        }
        if ending {
            return;
        }
        let publishing = &*self.publishing;
        let mut left = publishing.pace.left(self.due.len(), self.unanswered);
        while left > 0 && to.unsent() < UNSENT_BYTES_MAX {
            let due = self.due.pop_front().unwrap_or(now);
            let token = self.first + self.in_flight.len() as u64;
            let pieces = publishing.noise.len() - publishing.record_bytes + 1;
            let at = token as usize * 61 % pieces;
            let payload = &publishing.noise[at..at + publishing.record_bytes];
            wire::put_message(to.out(), &publishing.subject, &self.inbox, token, payload);
            self.in_flight.push_back(Some(due));
            self.unanswered += 1;
            left -= 1;
        }
    }

    fn take(
        &mut self,
        from: &mut Connection,
        now: u64,
        interval: &mut Interval,
    ) -> io::Result<Leads> {
        let mut pings = 0;
        // Acknowledgements of messages that were due at the same moment are recorded together.
        let mut alike = (0, 0);
        let flow = Flow {
            requests: 1,
            batches: 1,
            records: 1,
            bytes: self.publishing.record_bytes as u64,
        };
        let result = from.messages(|input| {
            let Some((told, bytes)) = wire::next(input)? else { return Ok(0) };
            match told {
                Told::Ping => pings += 1,
                Told::Other => {}
                Told::Error(_) => interval.trouble(Trouble::Refused, 1),
                Told::Message { token, payload } => {
                    let due = self.answered(token)?;
                    // A refused message isn't stored. Its reply has an error instead of a number.
                    if payload.windows(8).any(|part| part == b"\"error\":") {
                        interval.trouble(Trouble::Refused, 1);
                        return Ok(bytes);
                    }
                    interval.produced.add(flow);
                    if alike.0 != due {
                        interval.done(Kind::Produce, now, alike);
                        alike = (due, 0);
                    }
                    alike.1 += 1;
                }
            }
            Ok(bytes)
        });
        interval.done(Kind::Produce, now, alike);
        (0..pings).for_each(|_| from.out().extend_from_slice(b"PONG\r\n"));
        result.map(|()| Leads::AsBefore)
    }

    fn cut_off(&mut self) -> usize {
        self.first += self.in_flight.len() as u64;
        self.in_flight.clear();
        self.has_greeted = false;
        std::mem::take(&mut self.unanswered)
    }

    fn due(&mut self, moment: u64) -> usize {
        self.due.push_back(moment);
        self.due.len()
    }

    fn is_paced(&self) -> bool {
        matches!(self.publishing.pace, Pace::Open)
    }

    fn awaited(&self) -> usize {
        self.unanswered
    }

    fn is_waiting(&self) -> bool {
        self.unanswered > 0
    }

    fn unsent(&self) -> usize {
        self.due.len()
    }
}
