//! The page about transactions.

use std::fmt::Write;

use hutong_hist::units::{count, duration};

use super::{all_remarks, command, general, noise, places, ratio, row, rule, with_range};
use crate::results::{Figures, Results};
use crate::system::System;
use crate::workload::Workload;
use crate::workload::transactions::{ALL, EAGER, MANY, ONE, SHARED, WIDE};

/// The whole page.
pub fn page(results: &Results) -> String {
    let args = &results.args;
    let mut text = format!(
        "# Transactions in Hutong and Apache Kafka\n\n\
         Measured on {} by one command, which writes this page; change it there, in \
         `benches/compare/`:\n\n\
         ```sh\n{}\n```\n\n\
         Each producer of [`hutong-load transactions`](load.md#transactions) sends records of 100 \
         bytes, commits, and begins the next transaction at once. Hutong answers when records and \
         commits are on disk. So does \"Kafka, flushing\", whose setting also covers its \
         transaction log. Kafka as it comes answers from memory. When a transaction begins before \
         the last one has all its markers, Kafka waits for 20 ms \
         (`add.partitions.to.txn.retry.backoff.ms`).\n\n\
         \"Hutong, two shards\" has both on the one CPU, and runs with `--avoid-coordinator`: each \
         transaction is decided on one shard and has its records on the other.\n\n\
         A figure is the median of the rounds, with the lowest and the highest in brackets. The \
         raw results are in \
         [benchmarks/results-transactions.json](benchmarks/results-transactions.json).\n\n{}",
        results.host.date,
        command(args),
        figures(results),
    );
    text.push_str("## The workloads\n\n");
    for workload in ALL {
        let _ = write!(text, "**{}**, `{}`. {}\n\n", workload.title, workload.name, workload.what);
        if let Some(run) = results.runs.iter().find(|run| run.workload == workload.name) {
            let _ = write!(text, "```sh\n{}\n```\n\n", general(&run.command));
        }
    }
    all_remarks(&mut text, results, &args.workloads());
    places(&mut text, results, "started once with an empty directory");
    let _ = write!(
        text,
        "Kafka gets {} s of transactions so that its JVM has compiled what it runs. Then each \
         round runs each workload in turn: a warm-up, and {} s measured. There are no \
         replicas.\n\n",
        args.warmup, args.seconds
    );
    noise(&mut text, results);
    text
}

/// The ratios, and the figures that they come from.
pub fn figures(results: &Results) -> String {
    let mut text = String::new();
    in_short(&mut text, results);
    text.push_str("## Transactions a second\n\n");
    table(&mut text, results, |it| Some(it.requests_per_second), |n| count(n as u64));
    for name in ["p50", "p99"] {
        let _ = write!(text, "## The time of a transaction, {name}\n\n");
        table(&mut text, results, |it| it.percentile(ONE.tag, name), duration);
    }
    text
}

fn in_short(text: &mut String, results: &Results) {
    let ours: Vec<System> = results.compared().into_iter().filter(|it| it.is_hutong()).collect();
    let rate = |workload: &Workload, system| {
        results.spread(workload.name, system, |it| Some(it.requests_per_second)).map(|it| it.median)
    };
    text.push_str("## In short\n\n");
    row(text, ["", "aim"].into_iter().chain(ours.iter().map(|it| it.title())));
    rule(text, 2 + ours.len());
    let mut line = |what: &str, aim: &str, cell: &dyn Fn(System) -> String| {
        row(text, [what.into(), aim.into()].into_iter().chain(ours.iter().map(|it| cell(*it))));
    };
    for (workload, other, aim) in [
        (&ONE, System::KafkaFlush, "at least 5x"),
        (&ONE, System::Kafka, "above 1x"),
        (&EAGER, System::KafkaFlush, ""),
        (&EAGER, System::Kafka, ""),
        (&MANY, System::KafkaFlush, ""),
        (&MANY, System::Kafka, ""),
    ] {
        let what = format!("{}: the rate over that of {}", workload.title, other.title());
        line(&what, aim, &|system| ratio(rate(workload, system), rate(workload, other)));
    }
    line(&format!("{}: p99", ONE.title), "far below 20 ms", &|system| {
        let p99 = results.spread(ONE.name, system, |it| it.percentile(ONE.tag, "p99"));
        p99.map_or("-".into(), |it| duration(it.median))
    });
    line("The mean time with 100 partitions over that with one", "at most 2x", &|system| {
        ratio(rate(&ONE, system), rate(&WIDE, system))
    });
    for workload in [&MANY, &SHARED] {
        line(&format!("{}: transactions a second", workload.title), "50,000", &|system| {
            rate(workload, system).map_or("-".into(), |rate| count(rate as u64))
        });
    }
    text.push('\n');
}

/// One figure of each workload on each system.
fn table(
    text: &mut String,
    results: &Results,
    figure: impl Fn(&Figures) -> Option<f64>,
    shown: fn(f64) -> String,
) {
    let systems = results.compared();
    row(text, [""].into_iter().chain(systems.iter().map(|it| it.title())));
    rule(text, 1 + systems.len());
    for workload in ALL {
        let cell = |&system: &System| {
            let spread = results.spread(workload.name, system, &figure);
            spread.map_or("failed".into(), |it| with_range(it, shown))
        };
        row(text, [workload.title.to_owned()].into_iter().chain(systems.iter().map(cell)));
    }
    text.push('\n');
}
