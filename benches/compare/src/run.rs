//! A whole run: which rows it has, in which order, and on which broker.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::args::Args;
use crate::broker::{Broker, Setup};
use crate::certificate::Certificate;
use crate::child::{Scratch, go_on, output_of, stop_on_signal};
use crate::kafka::{self, Kafka};
use crate::load::{Client, Course, Load, Times};
use crate::measure::measure;
use crate::nats::{self, Nats};
use crate::results::{Results, Row, Run};
use crate::secured::Secured;
use crate::system::System;
use crate::tools::Tools;
use crate::{client, disk, host, page};

/// The arguments, the tools and the scratch folder that all measurements of a comparison share.
pub struct Workbench<'a> {
    pub args: &'a Args,
    pub tools: Tools,
    pub kafka: Option<Kafka>,
    pub nats: Option<Nats>,
    pub work: Scratch,
}

/// Measures the rows that are asked for, and calls `save` after each. A row that fails is a result.
///
/// # Errors
/// An interruption, or a sentence: something that many rows need is missing.
pub fn run(
    args: &Args,
    results: &mut Results,
    save: impl Fn(&Results) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let rows = order(args);
    anyhow::ensure!(!rows.is_empty(), "none of these systems can take these loads");
    let place = Workbench::new(args, &rows)?;
    let run = place.describe()?;
    let date = run.date.clone();
    let began = Instant::now();
    results.begin(run);
    let mut warm = None;
    for (load, system) in rows {
        let mut row = Row::new(&date, load, system);
        let row_began = Instant::now();
        let mut starting = Duration::ZERO;
        // Only Kafka serves several rows, because it takes a minute to warm up.
        let setup = Setup::of(load, system);
        let kept = warm.take().filter(|broker: &Broker| broker.setup == setup);
        let outcome = kept.map_or_else(|| place.start(load, setup), Ok).and_then(|mut broker| {
            starting = row_began.elapsed();
            measure(&place, &mut broker, load, &mut row)?;
            // The end of any other broker is part of this row's time.
            let has_restarted = matches!(load.course, Course::Restart(_));
            warm = (system.is_kafka() && !has_restarted).then_some(broker);
            Ok(())
        });
        go_on()?;
        if let Err(error) = outcome {
            let folder = place.work.path().display().to_string();
            row.remarks.push(format!("failed: {error:#}").replace(&folder, "DIR"));
        }
        let seconds = began.elapsed().as_secs();
        eprintln!("{}:{:02} {}", seconds / 60, seconds % 60, page::progress(&row));
        let took = row_began.elapsed().as_secs();
        let starting = starting.as_secs();
        eprintln!("  this row took {took} s, {starting} s of them to start and warm up the broker");
        results.put(row);
        save(results)?;
    }
    Ok(())
}

/// The rows of one disk and size of cluster follow each other, and among them those of one broker.
fn order(args: &Args) -> Vec<(&'static Load, System)> {
    let rows = args.loads().flat_map(|load| args.systems.iter().map(move |system| (load, *system)));
    let mut rows: Vec<_> = rows.filter(|(load, system)| load.is_for(*system)).collect();
    rows.sort_by_key(|(load, system)| {
        let stage = args.loads().position(|it| (it.disk, it.nodes) == (load.disk, load.nodes));
        (stage, Setup::of(load, *system).system, load.is_secured)
    });
    rows
}

impl<'a> Workbench<'a> {
    /// Gets and builds what these rows need.
    fn new(args: &'a Args, rows: &[(&Load, System)]) -> anyhow::Result<Workbench<'a>> {
        let tools = Tools::build()?;
        let has = |is: fn(System) -> bool| rows.iter().any(|(_, system)| is(*system));
        let uses = |client| rows.iter().any(|(load, _)| load.client == client);
        let kafka = has(System::is_kafka) || uses(Client::Java);
        let kafka = kafka.then(|| Kafka::install(&args.kept_in()?)).transpose()?;
        let nats = has(System::is_nats).then(|| Nats::install(&args.kept_in()?)).transpose()?;
        // From here on there is something to be cleaned up.
        stop_on_signal()?;
        let work = args.work_dir.clone().unwrap_or_else(|| tools.folder().join("compare"));
        let work = std::path::absolute(work)?.join(format!("run-{}", std::process::id()));
        let work = Scratch::new(work)?;
        let is_secured = rows.iter().any(|(load, _)| load.is_secured);
        if has(System::has_tls) || is_secured {
            Certificate::below(work.path()).create(&tools)?;
        }
        if is_secured {
            Secured::below(work.path()).create(&tools)?;
        }
        if let Some(kafka) = &kafka {
            client::build_java(work.path(), kafka)?;
        }
        if uses(Client::Librdkafka) {
            client::build_c(work.path())?;
        }
        Ok(Workbench { args, tools, kafka, nats, work })
    }

    fn describe(&self) -> anyhow::Result<Run> {
        let (machine, doctor) = host::examine(self.tools.command("hutong"), self.work.path())?;
        let hutong = output_of(self.tools.command("hutong").arg("--version"))?;
        let mut versions = vec![hutong.replace("hutong", "Hutong")];
        let kafka = |it: &Kafka| format!("Kafka {} on Java {}", kafka::version(), it.java);
        versions.extend(self.kafka.as_ref().map(kafka));
        versions.extend(self.nats.as_ref().map(|_| format!("NATS {}", nats::version())));
        let date = output_of(Command::new("date").args(["-u", "+%Y-%m-%d %H:%M:%S UTC"]))?;
        Ok(Run { date, command: self.args.shown(), machine, versions, doctor })
    }

    /// Starts a broker, and warms it up if it is Kafka.
    fn start(&self, load: &Load, setup: Setup) -> anyhow::Result<Broker> {
        let most = 1.1 * disk::LIMIT as f64;
        // A backlog comes on top, and so do Hutong's spare segments.
        let with_spare = |bytes: f64| bytes as u64 + 4_000_000_000;
        let room = |load: &Load| {
            let times = load.times(self.args.seconds, self.args.rounds as usize);
            let offered = f64::from(load.rate * load.record_bytes);
            // A cloud volume takes memory, so it gets little to spare.
            let rate = if load.rate > 0 { 1.1 * offered } else { most };
            load.room.unwrap_or(with_spare(times.interval() * times.intervals() as f64 * rate))
        };
        let here = || self.args.loads().filter(|it| it.disk == setup.disk);
        // Three nodes are warmed up at a low rate, which their own load has room for.
        let warm_up = if setup.nodes == 1 { with_spare(self.args.warmup / 2.0 * most) } else { 0 };
        // Kafka serves all loads of this disk.
        let bytes = match setup.system.is_kafka() {
            true => here()
                .filter(|load| load.is_for(setup.system))
                .map(room)
                .fold(warm_up.max(room(load)), u64::max),
            false => room(load),
        };
        let mut broker = Broker::start(self, setup, bytes)?;
        if setup.system.is_kafka() {
            let with_librdkafka = here().any(|it| it.client == Client::Librdkafka);
            let loads = load.warm_up(setup.system, with_librdkafka);
            for (part, load) in &loads {
                let interval_ms = (self.args.warmup * part * 1000.0) as u64;
                let times = Times { interval_ms, lead: 0, rounds: 1, scale: 1.0 };
                let topic = format!("warm_{}", load.name);
                broker.create(self, &topic, load, setup.system)?;
                client::run(self, &broker, &topic, (load, times), |_| {})?;
            }
            // Kafka deletes nothing in its first 30 seconds.
            for (_, load) in &loads {
                broker.delete(self, &format!("warm_{}", load.name))?;
            }
        }
        Ok(broker)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn a_default_run_warms_one_kafka_for_each_disk_and_each_cluster() {
        let rows = order(&Args::parse_from([""]));
        let mut setups: Vec<Setup> = rows.iter().map(|(load, it)| Setup::of(load, *it)).collect();
        setups.dedup();
        assert_eq!(setups.iter().filter(|setup| setup.system.is_kafka()).count(), 6);
        let of_nats = rows.iter().filter(|(_, system)| system.is_nats());
        assert!(of_nats.into_iter().all(|(load, _)| load.client == Client::Own("produce")));
    }
}
