//! Paces the reads for members that lag behind. Only a few are under way at a time, however many
//! members and groups there are. They are also spread over time, so that clients and the live tail
//! still get the disk and the CPUs.

use std::collections::VecDeque;
use std::time::Duration;

use crate::shard::boundary::output::Output;
use hutong_protocol::limits::MEMBER_READS_MAX;
use hutong_protocol::model::time::Time;

/// The lowest rate, in bytes a second. It also applies while nothing has been measured.
const RATE_MIN: f64 = (64 << 20) as f64;
/// How much the rate may grow from one window to the next, as long as the reads keep up.
const GAIN: f64 = 1.5;
/// If less than this part of the rate was reached, the disk or the member has reached its limit.
const SHORT: f64 = 0.8;
/// The part of the measured rate that is used then, so that nothing queues up there.
const CRUISE: f64 = 0.9;
/// For how many windows that lower rate is used, before a higher one is tried again.
const CRUISE_WINDOWS: u32 = 8;
/// How long to measure: twice the 0.1 s by which most rate-limited disks count, and some more.
const WINDOW: Duration = Duration::from_millis(250);

/// The reads of a shard that other nodes wait for.
#[derive(Debug)]
pub(crate) struct MemberReads<P> {
    under_way: usize,
    waiting: VecDeque<(Output<P>, usize)>,
    pace: Pace,
}

impl<P> Default for MemberReads<P> {
    fn default() -> Self {
        MemberReads { under_way: 0, waiting: VecDeque::new(), pace: Pace::default() }
    }
}

impl<P> MemberReads<P> {
    /// Queues a read of this many bytes.
    pub fn add(&mut self, read: Output<P>, bytes: usize) {
        self.waiting.push_back((read, bytes));
    }

    /// One of the reads is done.
    pub fn done(&mut self) {
        self.under_way -= 1;
    }

    /// The next read, if one may begin now.
    pub fn poll(&mut self, now: Time) -> Option<Output<P>> {
        if now < self.next_deadline()? {
            return None;
        }
        let (read, bytes) = self.waiting.pop_front()?;
        self.pace.begin(bytes, now);
        self.under_way += 1;
        Some(read)
    }

    /// When the next read may begin, unless it waits for another one to end.
    pub fn next_deadline(&self) -> Option<Time> {
        let waits = !self.waiting.is_empty() && self.under_way < MEMBER_READS_MAX;
        waits.then_some(self.pace.next)
    }
}

/// How soon one read follows another.
///
/// A disk with a rate limit, such as a cloud's or a cgroup's, hands out the quota of a tenth of a
/// second at once. If it is used up at once, then reads, messages and the member's writes come in
/// bursts. CPUs that nodes share are busy with nothing else for some milliseconds, ten times a
/// second, and the live tail has to wait. It doesn't if the reads are spread out and leave a little
/// of the quota unused. The limit of the disk is found in the way of BBR (Cardwell et al., 2016).
/// The rate grows until no more arrives. Then it stays a little below what arrived, and a higher
/// rate is tried now and then.
#[derive(Debug)]
struct Pace {
    /// Bytes a second.
    rate: f64,
    next: Time,
    /// Bytes read since the window began.
    bytes: u64,
    since: Time,
    /// The rate measured in the window before.
    measured: f64,
    /// How many windows to wait before a higher rate is tried.
    cruises: u32,
}

impl Default for Pace {
    fn default() -> Self {
        let (next, since) = (Time(0), Time(0));
        Pace { rate: RATE_MIN, next, bytes: 0, since, measured: 0.0, cruises: 0 }
    }
}

impl Pace {
    /// Counts a read of this many bytes that begins now.
    fn begin(&mut self, bytes: usize, now: Time) {
        let elapsed = now.since(self.since);
        if elapsed >= WINDOW {
            match elapsed < 2 * WINDOW {
                true => self.adapt(self.bytes as f64 / elapsed.as_secs_f64()),
                // There was a pause in which nobody needed reads.
                false => (self.measured, self.cruises) = (0.0, 0),
            }
            (self.bytes, self.since) = (0, now);
        }
        self.bytes += bytes as u64;
        let takes = Duration::from_secs_f64(bytes as f64 / self.rate);
        // A read that begins a little late doesn't delay the next one.
        let late = now.since(self.next);
        self.next = if late < takes { self.next } else { now } + takes;
    }

    fn adapt(&mut self, measured: f64) {
        // One window may hold a pause that the disk didn't cause.
        let came = measured.max(self.measured);
        self.measured = measured;
        if came < SHORT * self.rate {
            (self.rate, self.cruises) = (CRUISE * came, CRUISE_WINDOWS);
        } else if self.cruises > 0 {
            self.cruises -= 1;
        } else {
            self.rate = GAIN * came;
        }
        self.rate = self.rate.max(RATE_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::ids::{RaftGroupId, ReadFor, ReadId, SegmentId};

    const BYTES: usize = 1 << 20;
    const STEP: Duration = Duration::from_micros(100);
    const STEPS_PER_SECOND: u32 = 10_000;

    type Reads = MemberReads<Vec<u8>>;

    fn add(reads: &mut Reads) {
        let (group, read, segment) =
            (RaftGroupId(0), ReadId { purpose: ReadFor::CatchUp, number: 0 }, SegmentId(0));
        reads.add(Output::ReadJournal { group, read, segment, at: 0, bytes: BYTES }, BYTES);
    }

    /// Reads for `n` seconds from a disk that hands out `mb` MB at the beginning of every 100 ms.
    /// Returns the bytes read in each second, and how often the quota was used up within 50 ms.
    fn seconds(reads: &mut Reads, begin: Time, n: usize, mb: f64) -> (Vec<f64>, Vec<usize>) {
        let (mut now, mut left, mut rates, mut early) = (begin, 0.0, Vec::new(), Vec::new());
        for _ in 0..n {
            let (mut read, mut exhausted) = (0, 0);
            for step in 0..STEPS_PER_SECOND {
                if step % (STEPS_PER_SECOND / 10) == 0 {
                    left = mb * 1e6;
                }
                while left >= BYTES as f64 && reads.poll(now).is_some() {
                    left -= BYTES as f64;
                    reads.done();
                    add(reads);
                    read += BYTES;
                    let is_last = left < BYTES as f64;
                    let is_early = step % (STEPS_PER_SECOND / 10) < STEPS_PER_SECOND / 20;
                    exhausted += usize::from(is_last && is_early);
                }
                now = now + STEP;
            }
            rates.push(read as f64);
            early.push(exhausted);
        }
        (rates, early)
    }

    #[test]
    fn what_a_disk_gives_at_once_is_read_bit_by_bit() {
        let mut reads = Reads::default();
        add(&mut reads);
        let (rates, early) = seconds(&mut reads, Time(1_000_000_000), 4, 20.0);
        assert!(rates[3] > 170e6, "{rates:?}");
        assert_eq!(early, [0; 4]);
    }

    #[test]
    fn a_disk_that_is_fast_or_becomes_slow_is_found_to_be() {
        let mut reads = Reads::default();
        add(&mut reads);
        let (rates, _) = seconds(&mut reads, Time(1_000_000_000), 4, 200.0);
        assert!(rates[0] < 500e6 && rates[3] > 1.5e9, "{rates:?}");
        let (rates, early) = seconds(&mut reads, Time(5_000_000_000), 2, 20.0);
        assert!(rates[1] > 170e6, "{rates:?}");
        assert!(early[0] > 0 && early[1] == 0, "{early:?}");
    }

    #[test]
    fn a_few_are_under_way_at_a_time() {
        let mut reads = Reads::default();
        let mut now = Time(1_000_000_000);
        (0..=MEMBER_READS_MAX).for_each(|_| add(&mut reads));
        for _ in 0..MEMBER_READS_MAX {
            assert!(reads.poll(now).is_some());
            assert!(reads.poll(now).is_none());
            now = now + 200 * STEP;
        }
        assert_eq!(reads.next_deadline(), None);
        assert!(reads.poll(now).is_none());
        reads.done();
        assert!(reads.poll(now).is_some());
    }
}
