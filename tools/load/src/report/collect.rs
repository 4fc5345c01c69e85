//! Adds up the workers' reports, and shows progress meanwhile.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stderr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;

use hutong_hlog::summary::Summary as Percentiles;
use hutong_hlog::units::{count, duration};

use super::log::IntervalLog;
use super::summary::{Description, Summary, Total};
use super::{Interval, Kind, Report, Span};

/// The intervals with the same end, from all workers that have reported theirs.
#[derive(Default)]
struct Gathering {
    told: usize,
    sum: Interval,
}

/// A run while it is measured.
pub struct Run {
    pub description: Description,
    pub span: Span,
    pub workers: usize,
    pub log: Option<IntervalLog>,
    /// Tells the workers to stop.
    pub stop: Arc<AtomicBool>,
    pub inbox: Receiver<Report>,
}

/// Collects the workers' reports until all are done.
pub fn collect(run: Run) -> Summary {
    let Run { description, span, workers, log, stop, inbox } = run;
    let mut collector = Collector {
        span,
        workers,
        log,
        stop,
        gathering: BTreeMap::new(),
        last_end: 0,
        total: Interval::default(),
        after_end: Interval::default(),
        failures: Vec::new(),
        show: stderr().is_terminal(),
    };
    let mut done = 0;
    let mut sent_until = 0;
    while done < workers {
        // The workers hold the senders. An error means that they are gone without a final report.
        match inbox.recv() {
            Ok(Report::Interval { end, interval }) => collector.take(end, &interval),
            Ok(Report::Done { sent_until: until, result }) => {
                (done, sent_until) = (done + 1, sent_until.max(until));
                if let Err(error) = result {
                    collector.fail(format!("{error:#}"));
                }
            }
            Err(_) => {
                collector.fail("a thread of the generator ended without a word".into());
                break;
            }
        }
    }
    let (total, failures) = collector.finish();
    let measured_nanos = sent_until.min(span.end()).saturating_sub(span.measure_from());
    Summary::new(description, total, span.begin(), measured_nanos, workers, failures)
}

struct Collector {
    span: Span,
    workers: usize,
    log: Option<IntervalLog>,
    stop: Arc<AtomicBool>,
    gathering: BTreeMap<u64, Gathering>,
    /// The end of the last interval that was closed.
    last_end: u64,
    /// Everything that was measured, and the part of it that came after the end of the run.
    total: Interval,
    after_end: Interval,
    failures: Vec<String>,
    show: bool,
}

impl Collector {
    fn take(&mut self, end: u64, interval: &Interval) {
        let gathering = self.gathering.entry(end).or_default();
        gathering.told += 1;
        gathering.sum.add(interval);
        if gathering.told == self.workers {
            self.close(end);
        }
    }

    /// Notes a fatal error, and stops the other workers, because their results would be useless.
    fn fail(&mut self, reason: String) {
        self.stop.store(true, Ordering::Relaxed);
        if !self.failures.contains(&reason) {
            self.failures.push(reason);
        }
    }

    /// Also closes intervals that some workers haven't reported, because these ended early.
    fn finish(mut self) -> (Total, Vec<String>) {
        while let Some((&end, _)) = self.gathering.first_key_value() {
            self.close(end);
        }
        if self.show {
            eprint!("\r\x1b[K");
        }
        (Total { all: self.total, after_end: self.after_end }, self.failures)
    }

    fn close(&mut self, end: u64) {
        let Some(Gathering { sum, .. }) = self.gathering.remove(&end) else { return };
        if end > self.span.measure_from() {
            self.total.add(&sum);
            if end > self.span.end() {
                self.after_end.add(&sum);
            }
            let (begin, length) = self.span.measured(end, self.last_end);
            if let Some(log) = &mut self.log
                && let Err(error) = log.write(begin, length, &sum)
            {
                self.log = None;
                self.fail(error.to_string());
            }
        }
        if self.show && end <= self.span.end() {
            eprint!("\r\x1b[K{}", self.progress(end, &sum));
        }
        self.last_end = end;
    }

    fn progress(&self, end: u64, sum: &Interval) -> String {
        let span = &self.span;
        let (what, seconds) = if end <= span.measure_from() {
            ("warmed up", (span.measure_from() - span.begin()) as f64 / 1e9)
        } else {
            ("", span.measured(end, self.last_end).1.as_secs_f64())
        };
        let after = end.saturating_sub(span.measure_from()) / 1_000_000_000;
        let mut line = format!("{after:>5} s  {what}");
        for (name, flow) in [("produced", sum.produced), ("consumed", sum.consumed)] {
            if flow.records > 0 {
                let rate = count((flow.records as f64 / seconds) as u64);
                line.push_str(&format!("  {name} {rate} records/s"));
            }
        }
        for kind in Kind::ALL {
            if let Some(histogram) = sum.latency(kind) {
                let shown = Percentiles::of(histogram);
                let p50 = duration(shown.p50);
                let p99 = duration(shown.p99);
                line.push_str(&format!("  {} p50 {p50} p99 {p99}", kind.tag()));
            }
        }
        let troubles: u64 = sum.troubles.values().sum();
        line + &format!("  errors {}", count(troubles))
    }
}
