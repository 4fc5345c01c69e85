//! When requests are due.
//!
//! In an open loop, the schedule doesn't depend on the responses. So a broker that stalls doesn't
//! slow it down, and each request that should have been sent meanwhile counts with its whole wait.
//! Without that, the latencies would look better than they are ("coordinated omission").

use std::collections::VecDeque;

/// How many requests are in flight by default, to send as fast as possible.
const IN_FLIGHT: usize = 4096;

/// How requests are spread over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Spacing {
    /// As many strangers would send them: a Poisson process
    Poisson,
    /// One every 1/rate seconds
    Even,
}

/// The times when a thread's requests are due, in nanoseconds. They never end.
#[derive(Debug)]
pub struct Arrivals {
    next: f64,
    gap_nanos: f64,
    spacing: Spacing,
    random: fastrand::Rng,
}

impl Arrivals {
    /// `rate` requests per second from `start` on. Equal seeds give equal schedules.
    pub fn new(rate: f64, spacing: Spacing, start: u64, seed: u64) -> Arrivals {
        let gap_nanos = 1e9 / rate;
        let mut random = fastrand::Rng::with_seed(seed);
        // The first one gets a random delay. Otherwise threads with even spacing would all send at
        // the same moments.
        let next = start as f64 + random.f64() * gap_nanos;
        Arrivals { next, gap_nanos, spacing, random }
    }

    /// When the next request is due.
    pub fn peek(&self) -> u64 {
        self.next as u64
    }

    /// Takes the next request if it is due by `now`, and returns when it was due.
    pub fn pop(&mut self, now: u64) -> Option<u64> {
        let due = self.next as u64;
        if due > now {
            return None;
        }
        self.next += match self.spacing {
            Spacing::Even => self.gap_nanos,
            // 1 - x is never zero, so the logarithm is finite.
            Spacing::Poisson => -(1.0 - self.random.f64()).ln() * self.gap_nanos,
        };
        Some(due)
    }
}

/// When the producers of a run send.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// Open loop: `rate` requests a second are due for all of them together, whatever the responses
    /// do.
    Open { rate: f64, spacing: Spacing, seed: u64 },
    /// Closed loop: each sends when fewer requests than this are in flight.
    Closed { in_flight: usize },
}

impl Pace {
    /// An open loop if there is a rate, and else a closed one.
    pub fn new(rate: Option<f64>, in_flight: Option<usize>, spacing: Spacing, seed: u64) -> Pace {
        match rate {
            Some(rate) => Pace::Open { rate, spacing, seed },
            None => Pace::Closed { in_flight: in_flight.unwrap_or(IN_FLIGHT) },
        }
    }

    /// The rate of an open loop.
    pub fn rate(self) -> Option<f64> {
        if let Pace::Open { rate, .. } = self { Some(rate) } else { None }
    }

    /// The requests that are due for a worker. `part` is its part of the clients in an open loop.
    pub fn arrivals(self, part: f64, begin: u64, worker: usize) -> Option<Arrivals> {
        let Pace::Open { rate, spacing, seed } = self else { return None };
        Some(Arrivals::new(rate * part, spacing, begin, seed.wrapping_add(worker as u64)))
    }
}

/// The requests of one client that wait to be sent, and those that wait for a response.
#[derive(Debug)]
pub struct Window {
    pub pace: Pace,
    /// In an open loop, when each request was due that hasn't been sent yet.
    pub due: VecDeque<u64>,
    pub unanswered: usize,
}

impl Window {
    /// How many requests the client may send now.
    pub fn room(&self) -> usize {
        match self.pace {
            Pace::Closed { in_flight } => in_flight.saturating_sub(self.unanswered),
            Pace::Open { .. } => self.due.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrivals(spacing: Spacing, rate: f64, seconds: u64) -> Vec<u64> {
        let mut arrivals = Arrivals::new(rate, spacing, 1_000_000, 7);
        std::iter::from_fn(|| arrivals.pop(1_000_000 + seconds * 1_000_000_000)).collect()
    }

    #[test]
    fn even_arrivals_are_one_gap_apart() {
        let due = arrivals(Spacing::Even, 1000.0, 10);
        assert!((9_999..=10_001).contains(&due.len()), "{}", due.len());
        assert!(due.windows(2).all(|pair| (999_999..=1_000_001).contains(&(pair[1] - pair[0]))));
    }

    #[test]
    fn poisson_arrivals_have_the_rate_and_the_spread_of_strangers() {
        let due = arrivals(Spacing::Poisson, 10_000.0, 10);
        assert!((98_000..=102_000).contains(&due.len()), "{}", due.len());
        // The gaps of a Poisson process have an exponential distribution, so their standard
        // deviation equals their mean.
        let gaps: Vec<f64> = due.windows(2).map(|pair| (pair[1] - pair[0]) as f64).collect();
        let mean = gaps.iter().sum::<f64>() / gaps.len() as f64;
        let variance = gaps.iter().map(|gap| (gap - mean).powi(2)).sum::<f64>() / gaps.len() as f64;
        let spread = variance.sqrt() / mean;
        assert!((0.97..1.03).contains(&spread), "{spread}");
    }

    #[test]
    fn what_was_due_during_a_stall_is_handed_out_with_its_own_moment() {
        let mut arrivals = Arrivals::new(1000.0, Spacing::Even, 0, 1);
        let first = arrivals.peek();
        let late: Vec<u64> = std::iter::from_fn(|| arrivals.pop(5_000_000_000)).collect();
        assert_eq!(late[0], first);
        assert!((4_999..=5_001).contains(&late.len()));
        assert_eq!(arrivals.pop(5_000_000_000), None);
    }
}
