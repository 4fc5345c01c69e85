//! The conclusions that rows allow. Rounds that differ by more than a claim allow none.

use crate::load;
use crate::results::{Figure, Measured, Results, Row};
use crate::system::System;

/// The ratio of two figures, unless their rounds overlap or differ by a larger factor than that.
pub fn claim(ours: &Measured, theirs: &Measured) -> Option<f64> {
    let ratio = ours.all / theirs.all;
    let factor = ratio.max(1.0 / ratio);
    let (our_low, our_high) = ours.range();
    let (their_low, their_high) = theirs.range();
    let are_apart = our_high < their_low || their_high < our_low;
    let are_steady = our_high / our_low < factor && their_high / their_low < factor;
    let have_rounds = ours.rounds.len() > 1 && theirs.rounds.len() > 1;
    (have_rounds && are_apart && are_steady).then_some(ratio)
}

/// The figure that a row is about: the p99 if all systems have the same rate, or else the rate.
pub fn main_figure(row: &Row) -> Figure {
    match row.is_paced {
        true if row.figures.contains_key(&Figure::ConsumerP99) => Figure::ConsumerP99,
        true => Figure::P99,
        false => Figure::Rate,
    }
}

/// Hutong's figure as a multiple of the one in another system's row, if that can be claimed.
pub fn beside(results: &Results, theirs: &Row, figure: Figure) -> Option<f64> {
    ratio(results.row(&theirs.load, theirs.system.rival()?)?, theirs, figure)
}

/// Our figure as a multiple of theirs, if that can be claimed.
pub fn ratio(ours: &Row, theirs: &Row, figure: Figure) -> Option<f64> {
    let ratio = claim(ours.figures.get(&figure)?, theirs.figures.get(&figure)?);
    ratio.filter(|_| !ours.missed_rate && !theirs.missed_rate)
}

/// Whether the README may show this load. Both systems must have held its rate, or the tables say
/// "no claim". It must also be no *burst*: a load at full speed that ends before it has filled the
/// journal. The rate of a burst doesn't last.
pub fn may_headline(results: &Results, load: &str) -> bool {
    let Some(ours) = results.row(load, System::Hutong) else { return false };
    let has_kafka_missed = results.row(load, System::Kafka).is_some_and(|row| row.missed_rate);
    let fills_journal =
        load::named(load).is_some_and(|known| known.begins_empty && known.lead > 0.0);
    !ours.missed_rate && !has_kafka_missed && (ours.is_paced || fills_journal)
}

/// The row, figure and ratio with which Hutong does worst beside the Kafka that doesn't flush,
/// among the loads that the README may show.
pub fn worst(results: &Results) -> Option<(&Row, Figure, f64)> {
    let rows = results.rows.iter().filter(|row| row.system == System::Kafka);
    let rows = rows.filter(|row| may_headline(results, &row.load));
    let all = rows.flat_map(|row| {
        let latencies = [Figure::P50, Figure::P99, Figure::ConsumerP99];
        let figures = if row.is_paced { &latencies[..] } else { &[Figure::Rate] };
        let figures = figures.iter().chain(&[Figure::Backlog, Figure::Cpu]);
        figures.filter_map(|&it| Some((row, it, beside(results, row, it)?))).collect::<Vec<_>>()
    });
    let loss = |&(_, figure, ratio): &(&Row, Figure, f64)| match figure {
        Figure::Rate | Figure::Backlog => 1.0 / ratio,
        _ => ratio,
    };
    all.max_by(|a, b| loss(a).total_cmp(&loss(b)))
}

/// A bound for one of Hutong's figures.
pub struct Aim {
    pub what: &'static str,
    pub load: &'static str,
    /// The Hutong that is judged.
    system: System,
    figure: Figure,
    /// The figure that it is divided by.
    base: Option<(System, Figure)>,
    /// The load of that figure, if it is another one.
    base_load: Option<&'static str>,
    pub bound: Bound,
}

#[derive(Clone, Copy, Debug)]
pub enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

const fn of_hutong(what: &'static str, load: &'static str, figure: Figure, bound: Bound) -> Aim {
    Aim { what, load, system: System::Hutong, figure, base: None, base_load: None, bound }
}

/// Hutong's p50 is ahead of that of another system with the same promise.
const fn ahead(what: &'static str, load: &'static str, other: System) -> Aim {
    Aim {
        system: other.hutong_of_its_promise(),
        base: Some((other, Figure::P50)),
        ..of_hutong(what, load, Figure::P50, Bound::AtMost(1.0))
    }
}

const fn of_kafka(what: &'static str, load: &'static str, figure: Figure, bound: Bound) -> Aim {
    Aim { base: Some((System::Kafka, figure)), ..of_hutong(what, load, figure, bound) }
}

const fn of_replay(what: &'static str, figure: Figure, bound: Bound) -> Aim {
    of_hutong(what, "replay", figure, bound)
}

const fn of_start(what: &'static str, figure: Figure, first: Figure, bound: Bound) -> Aim {
    Aim { base: Some((System::Hutong, first)), ..of_hutong(what, "lasting", figure, bound) }
}

const fn of_cpu(load: &'static str, most: f64) -> Aim {
    of_kafka("CPU time, to Kafka's", load, Figure::Cpu, Bound::AtMost(most))
}

const fn of_writes(load: &'static str, most: f64) -> Aim {
    of_hutong("bytes written for a byte of records", load, Figure::Written, Bound::AtMost(most))
}

impl Aim {
    /// The same aim for the ratio to Hutong's figure under another load.
    const fn against_load(self, load: &'static str) -> Aim {
        Aim { base: Some((self.system, self.figure)), base_load: Some(load), ..self }
    }
}

pub const AIMS: &[Aim] = {
    use Bound::{AtLeast, AtMost};
    use Figure::{Back, Megabytes, NewestRead, ReadBesideScrub, Uploaded, WorstP99};
    use Figure::{Backlog, BeforeP99, ConsumerP50, ConsumerP99, ReplayRead};
    use Figure::{Cpu, FirstP99, FirstRate, Memory, Network, P50, P99, Rate, Read};
    &[
        of_kafka("the rate, to Kafka's", "full", Rate, AtLeast(0.95)),
        of_writes("full", 1.15),
        of_hutong("bytes read for a byte of records", "full", Read, AtMost(0.05)),
        of_kafka("the p99, to Kafka's", "steady", P99, AtMost(2.0)),
        of_cpu("full", 0.25),
        of_cpu("steady", 0.25),
        of_cpu("defaults", 0.25),
        of_cpu("rented", 0.33),
        of_cpu("fan-out", 0.25),
        of_cpu("three-secured", 0.33),
        of_kafka("the p50, to Kafka's", "defaults", P50, AtMost(1.0)),
        of_hutong("the most memory", "keeping-up", Memory, AtMost(512.0)),
        of_hutong("CPU time, to that with a cache of 48 MiB", "keeping-up", Cpu, AtMost(1.15))
            .against_load("small-cache"),
        of_hutong("CPU seconds of all nodes for a GB", "three-rented", Cpu, AtMost(5.0)),
        of_hutong("requests a second", "three-single", Rate, AtLeast(1.5 * 1.65e6)),
        of_hutong("the p99, to that with 100 partitions", "wide", P99, AtMost(1.5))
            .against_load("narrow"),
        of_hutong("the rate, to that of seconds 41 to 48", "opening", Rate, AtLeast(0.9))
            .against_load("lasting"),
        of_start("the rate, to that of the first 8 seconds", Rate, FirstRate, AtLeast(0.9)),
        of_start("the p99, to that of the first 8 seconds", P99, FirstP99, AtMost(1.5)),
        of_hutong("requests a second", "lasting", Rate, AtLeast(2.5e6)),
        of_kafka("bytes on the network, to Kafka's", "idle", Network, AtMost(1.5)),
        Aim {
            base: Some((System::Hutong, BeforeP99)),
            ..of_replay("the p99 to the consumer, to that before", ConsumerP99, AtMost(2.0))
        },
        of_replay("the replay's MB/s", Backlog, AtLeast(25.0)),
        of_replay("bytes read for a byte of the replay", ReplayRead, AtMost(1.3)),
        of_writes("deadline", 1.15),
        of_writes("rented", 1.25),
        of_writes("journals", 2.0),
        of_kafka("the p50 to the consumer, to Kafka's", "journals", ConsumerP50, AtMost(1.5)),
        of_kafka("the p99 to the consumer, to Kafka's", "journals", ConsumerP99, AtMost(1.5)),
        of_kafka("seconds until the consumer is back, to Kafka's", "pause", Back, AtMost(1.0)),
        of_kafka("seconds until the consumer is back, to Kafka's", "pause-40s", Back, AtMost(1.0)),
        of_hutong("seconds until the consumer is back", "pause", Back, AtMost(5.0)),
        of_hutong("seconds until the consumer is back", "pause-40s", Back, AtMost(13.0)),
        of_hutong("seconds until the node is in sync", "restart", Back, AtMost(88.0)),
        of_hutong("the producers' worst p99", "restart", WorstP99, AtMost(1e9)),
        of_kafka("GB/s, to Kafka's", "newest", NewestRead, AtLeast(0.9)),
        of_hutong(
            "bytes read for a byte, beside the scrub",
            "rented",
            ReadBesideScrub,
            AtMost(0.1),
        ),
        of_hutong("MB/s", "bucket-90", Megabytes, AtLeast(90.0)),
        // A round may end a segment short of its uploads, which is a twentieth of them.
        Aim {
            base: Some((System::Hutong, Megabytes)),
            ..of_hutong("bytes uploaded for a byte", "bucket-90", Uploaded, AtLeast(0.95))
        },
        ahead("the p50 in memory, to Kafka's", "one", System::Kafka),
        ahead("the p50 in memory, to that of NATS", "one", System::Nats),
        ahead("the p50 on disk, to Kafka's when it flushes", "one", System::KafkaFlush),
        ahead("the p50 on disk, to that of NATS when it syncs", "one", System::NatsAlways),
        ahead("the p50 in memory, to Kafka's", "sparse", System::Kafka),
        ahead("the p50 in memory, to that of NATS", "sparse", System::Nats),
        ahead("the p50 on disk, to Kafka's when it flushes", "sparse", System::KafkaFlush),
        ahead("the p50 on disk, to that of NATS when it syncs", "sparse", System::NatsAlways),
    ]
};

const RATE_MISSED: &str = "missed: the rate wasn't held";
const TWO_RUNS: &str = "no claim: the rows are of two runs";

/// How far an aim was reached.
#[derive(Debug, PartialEq)]
pub struct Reached {
    /// The value, and those of the least and the most favourable pair of rounds, the lower one
    /// first. `None` if a system wasn't back.
    pub measured: Option<(f64, (f64, f64))>,
    pub verdict: &'static str,
}

impl Aim {
    /// The figure whose unit the aim has. `None` for a ratio.
    pub fn unit(&self) -> Option<Figure> {
        self.base.is_none().then_some(self.figure)
    }

    /// `None` if a figure is missing.
    pub fn reached(&self, results: &Results) -> Option<Reached> {
        let row = results.row(self.load, self.system)?;
        let limit = |row: &Row| {
            let limit = row.figures.get(&Figure::NotBackAfter).map(|limit| limit.all);
            limit.filter(|_| self.figure == Figure::Back)
        };
        if limit(row).is_some() {
            return Some(Reached { measured: None, verdict: "missed: Hutong wasn't back" });
        }
        let ours = row.figures.get(&self.figure)?;
        let (other, base) = match self.base {
            Some((system, figure)) => {
                let other = results.row(self.base_load.unwrap_or(self.load), system)?;
                if limit(other).is_some_and(|limit| ours.all <= limit) {
                    let verdict = match () {
                        _ if row.missed_rate => RATE_MISSED,
                        _ if other.run != row.run => TWO_RUNS,
                        _ => "met: Kafka wasn't back",
                    };
                    return Some(Reached { measured: None, verdict });
                }
                (other, other.figures.get(&figure)?)
            }
            None => (row, &Measured::new(1.0, Vec::new())),
        };
        let range = (ours.range().0 / base.range().1, ours.range().1 / base.range().0);
        let holds = |value| match self.bound {
            Bound::AtLeast(least) => value >= least,
            Bound::AtMost(most) => value <= most,
        };
        let verdict = match (holds(range.0), holds(range.1)) {
            _ if row.missed_rate => RATE_MISSED,
            _ if other.missed_rate => "no claim: the other system didn't hold the rate",
            _ if other.run != row.run => TWO_RUNS,
            (true, true) => "met",
            (false, false) => "missed",
            _ => "no claim: the rounds lie on both sides",
        };
        Some(Reached { measured: Some((ours.all / base.all, range)), verdict })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(rounds: &[f64]) -> Measured {
        Measured::new(rounds[0], rounds.to_vec())
    }

    fn results(rows: &[(&str, System, Figure, &[f64])]) -> Results {
        let mut results = Results::default();
        for (name, system, figure, rounds) in rows {
            let load = load::named(name).unwrap();
            let mut row = Row::new("today", load, *system);
            row.figures.insert(*figure, measured(rounds));
            results.put(row);
        }
        results
    }

    #[test]
    fn rounds_that_differ_by_more_than_the_ratio_claim_nothing() {
        let of = |ours, theirs| claim(&measured(ours), &measured(theirs));
        assert_eq!(of(&[20.0, 21.0], &[10.0, 11.0]), Some(2.0));
        assert_eq!(of(&[10.0, 11.0], &[20.0, 21.0]), Some(0.5));
        assert_eq!(of(&[20.0, 15.0], &[10.0, 16.0]), None, "they overlap");
        assert_eq!(of(&[20.0, 50.0], &[10.0, 11.0]), None, "ours differ");
        assert_eq!(of(&[20.0, 21.0], &[10.0, 4.0]), None, "theirs differ");
        assert_eq!(of(&[20.0], &[10.0]), None, "one round says nothing about noise");
    }

    #[test]
    fn an_aim_is_met_only_by_every_pair_of_rounds_of_one_run() {
        let with = |ours| {
            let kafka = ("full", System::Kafka, Figure::Rate, &[100.0, 102.0][..]);
            results(&[("full", System::Hutong, Figure::Rate, ours), kafka])
        };
        let verdict = |results: &Results| AIMS[0].reached(results).unwrap().verdict;
        assert_eq!(verdict(&with(&[97.0, 99.0])), "met");
        assert_eq!(verdict(&with(&[90.0, 94.0])), "missed");
        assert_eq!(verdict(&with(&[99.0, 96.0])), "no claim: the rounds lie on both sides");
        let mut repeated = with(&[97.0, 99.0]);
        repeated.rows[0].run = "tomorrow".into();
        assert_eq!(verdict(&repeated), "no claim: the rows are of two runs");
        assert_eq!(AIMS[1].reached(&repeated), None);
    }

    #[test]
    fn a_system_that_is_not_back_has_a_verdict_but_no_number() {
        let aim = AIMS.iter().find(|aim| aim.load == "pause").unwrap();
        let reached = |ours, theirs| {
            let kafka = ("pause", System::Kafka, theirs, &[50.0][..]);
            let reached = aim.reached(&results(&[("pause", System::Hutong, ours, &[50.0]), kafka]));
            reached.map(|reached| (reached.measured.is_some(), reached.verdict)).unwrap()
        };
        let back = Figure::Back;
        let not_back = Figure::NotBackAfter;
        assert_eq!(reached(back, back), (true, "met"));
        assert_eq!(reached(back, not_back), (false, "met: Kafka wasn't back"));
        assert_eq!(reached(not_back, back), (false, "missed: Hutong wasn't back"));
        assert_eq!(reached(not_back, not_back), (false, "missed: Hutong wasn't back"));
    }

    #[test]
    fn each_aim_names_rows_that_can_be_measured() {
        for aim in AIMS {
            let load = load::named(aim.load).unwrap();
            assert!(load.is_for(aim.system), "{}", aim.what);
            let other = load::named(aim.base_load.unwrap_or(aim.load)).unwrap();
            assert!(aim.base.is_none_or(|(system, _)| other.is_for(system)), "{}", aim.what);
        }
    }

    #[test]
    fn an_aim_may_compare_two_loads() {
        let aim = AIMS.iter().find(|aim| aim.load == "wide").unwrap();
        let wide = ("wide", System::Hutong, Figure::P99, &[3.0][..]);
        let narrow = |p99| ("narrow", System::Hutong, Figure::P99, p99);
        let verdict = |rows: &[_]| aim.reached(&results(rows)).map(|reached| reached.verdict);
        assert_eq!(verdict(&[wide, narrow(&[2.0][..])]), Some("met"));
        assert_eq!(verdict(&[wide, narrow(&[1.9][..])]), Some("missed"));
        assert_eq!(verdict(&[wide]), None);
    }

    #[test]
    fn the_worst_figure_is_a_low_rate_or_a_high_latency_at_a_rate_that_was_held() {
        let mut results = results(&[
            ("full", System::Hutong, Figure::Rate, &[10.0, 10.0]),
            ("full", System::Kafka, Figure::Rate, &[20.0, 20.0]),
            ("single", System::Hutong, Figure::Rate, &[900.0, 900.0]),
            ("single", System::Kafka, Figure::Rate, &[9.0, 9.0]),
            ("steady", System::Hutong, Figure::P99, &[3.0, 3.0]),
            ("steady", System::Kafka, Figure::P99, &[1.0, 1.0]),
        ]);
        let found = |results: &Results| worst(results).map(|it| (it.0.load.clone(), it.2));
        assert_eq!(found(&results), Some(("steady".into(), 3.0)));
        let steady = results.rows.iter_mut().find(|row| row.load == "steady").unwrap();
        steady.missed_rate = true;
        assert_eq!(found(&results), Some(("full".into(), 0.5)));
    }

    #[test]
    fn no_burst_and_no_load_whose_rate_was_missed_becomes_a_headline() {
        let with_miss = |missed_by: Option<System>| {
            let mut results = results(&[
                ("single", System::Hutong, Figure::Rate, &[1.0, 1.0]),
                ("single", System::Kafka, Figure::Rate, &[9.0, 9.0]),
                ("lasting", System::Hutong, Figure::Rate, &[1.0, 1.0]),
                ("replay", System::Hutong, Figure::P99, &[1.0, 1.0]),
                ("replay", System::Kafka, Figure::P99, &[9.0, 9.0]),
            ]);
            for row in results.rows.iter_mut().filter(|row| row.load == "replay") {
                row.missed_rate = Some(row.system) == missed_by;
            }
            results
        };
        let held = with_miss(None);
        assert!(may_headline(&held, "lasting") && may_headline(&held, "replay"));
        assert!(!may_headline(&held, "single"), "it is a burst");
        assert!(!may_headline(&held, "full"), "it wasn't measured");
        assert_eq!(worst(&held).unwrap().0.load, "replay");
        for system in [System::Hutong, System::Kafka] {
            assert!(!may_headline(&with_miss(Some(system)), "replay"));
        }
    }
}
