//! A publisher: the messages that wait to be sent on its connection, and those that wait for an
//! acknowledgement.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::Context;

use super::wire::{self, Told};
use crate::net::connection::Connection;
use crate::pace::Window;
use crate::report::{Alike, Flow, Kind, RequestFailure};
use crate::worker::{Client, Turn};

/// What all publishers have in common.
#[derive(Debug)]
pub struct Publishing {
    pub subject: String,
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
    /// When each message was due that isn't acknowledged. `None` if it is, but an earlier one
    /// isn't.
    in_flight: VecDeque<Option<u64>>,
    /// The number of the first of these.
    first: u64,
}

impl Publisher {
    /// `number` is the number of this publisher among all.
    pub fn new(number: usize, publishing: Arc<Publishing>) -> Publisher {
        Publisher {
            publishing,
            inbox: format!("_INBOX.{}-{number}", std::process::id()),
            has_greeted: false,
            in_flight: VecDeque::new(),
            first: 0,
        }
    }

    /// When the message of this acknowledgement was due.
    fn answered(&mut self, token: &str) -> anyhow::Result<u64> {
        let at = token.parse::<u64>().ok().and_then(|number| number.checked_sub(self.first));
        let sent = at.and_then(|at| self.in_flight.get_mut(at as usize));
        let due = sent.and_then(Option::take);
        let due = due
            .with_context(|| format!("it acknowledged message {token}, which waits for nothing"))?;
        while self.in_flight.front() == Some(&None) {
            self.in_flight.pop_front();
            self.first += 1;
        }
        Ok(due)
    }
}

impl Client for Publisher {
    fn assign(&mut self, _: Vec<u32>) {}

    fn fill(&mut self, to: &mut Connection, turn: &mut Turn<'_>) {
        if !self.has_greeted {
            self.has_greeted = true;
            wire::put_greeting(to.out(), &self.inbox);
        }
        if turn.ending {
            return;
        }
        let publishing = &*self.publishing;
        let mut left = turn.window.room();
        while left > 0 && !to.is_full() {
            let due = turn.window.due.pop_front().unwrap_or(turn.now);
            let token = self.first + self.in_flight.len() as u64;
            let pieces = publishing.noise.len() - publishing.record_bytes + 1;
            let at = token as usize * 61 % pieces;
            let payload = &publishing.noise[at..at + publishing.record_bytes];
            wire::put_message(to.out(), &publishing.subject, &self.inbox, token, payload);
            self.in_flight.push_back(Some(due));
            turn.window.unanswered += 1;
            left -= 1;
        }
    }

    fn take(&mut self, from: &mut Connection, turn: &mut Turn<'_>) -> anyhow::Result<()> {
        let Turn { now, window, interval, .. } = turn;
        let mut pings = 0;
        let mut alike = Alike::new(Kind::Produce, *now);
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
                Told::Error(_) => interval.trouble(RequestFailure::Refused, 1),
                Told::Message { token, payload } => {
                    let due = self.answered(token)?;
                    window.unanswered -= 1;
                    // A refused message isn't stored. Its reply has an error instead of a number.
                    if payload.windows(8).any(|part| part == b"\"error\":") {
                        interval.trouble(RequestFailure::Refused, 1);
                        return Ok(bytes);
                    }
                    interval.produced.add(flow);
                    alike.add(interval, due, 1);
                }
            }
            Ok(bytes)
        });
        alike.record(interval);
        (0..pings).for_each(|_| from.out().extend_from_slice(b"PONG\r\n"));
        result
    }

    fn cut_off(&mut self, window: &mut Window) -> usize {
        self.first += self.in_flight.len() as u64;
        self.in_flight.clear();
        self.has_greeted = false;
        std::mem::take(&mut window.unanswered)
    }
}
