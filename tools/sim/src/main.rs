//! `hutong-sim --seed S` replays one seed, and `hutong-sim --seeds A..B` runs many.

use std::cell::Cell;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use hutong_sim::{Lasting, Options, Report, run};

const USAGE: &str = "\
usage: hutong-sim (--seed S | --seeds A..B) [--nodes N] [--jobs N] [--minutes N] [--keep-going]
                  [--trace] [--large-journals] [--transactions] [--queues] [--racks] [--mirror]
                  [--small-steps] [--bucket] [--moves] [--trash] [--schemas] [--lasting KINDS]

  --seed S      run the seed S: the same each time
  --seeds A..B  run the seeds from A up to, but without, B
  --nodes N     of clusters of so many nodes, 1 to 9 (default 3)
  --jobs N      so many seeds at a time, each in a thread of its own (default 1)
  --minutes N   begin no new seed after so many minutes, such as 20 or 0.5
  --keep-going  run the other seeds too when one fails, and list the failed ones at the end
  --trace       write all that happens to standard error
  --large-journals
                leave out small journals, compacted topics and damage to dense files
  --transactions
                run transactions, and little other load
  --queues      let share groups consume all topics, with little other load
  --racks       put the nodes into three racks that fail, and read from followers
  --mirror      let mirrors copy a log with gaps, with little other load
  --small-steps spread checkpoints, retention and the results of jobs over many turns
  --bucket      move the old records of uncompacted topics to a bucket that has faults
  --moves       move partitions between Raft groups, beside whatever else the run does
  --trash       delete, restore, replace and purge topics, beside whatever else the run does
  --schemas     let schema registries race, and check the records of most topics
  --lasting KINDS
                add faults that last, and change the settings of topics meanwhile. KINDS is
                any part of the list links,one-link,clocks,sectors,writes,removals

Odd seeds above 1000000 run with logins, ACLs and quotas.";

/// No real cluster has more nodes.
const NODES_MAX: usize = 9;
/// No machine can use more threads.
const JOBS_MAX: usize = 1024;
/// How often to print the progress of a long run.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);
/// A run that has panicked keeps its memory, so `--keep-going` ends after this many.
const PANICS_MAX: usize = 50;
/// How the reason for such a failure begins.
const PANIC: &str = "panic: ";

struct Arguments {
    /// The options of the first seed.
    first: Options,
    to: u64,
    jobs: usize,
    /// No seed begins after this time.
    time_limit: Duration,
    keep_going: bool,
}

/// What all threads share.
struct Work {
    arguments: Arguments,
    next: AtomicU64,
    began: Instant,
    /// A thread sends `None` when it ends.
    results: Sender<Option<(u64, Result<Report, String>)>>,
}

thread_local! {
    /// The seed that this thread runs.
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let arguments = match parse(&arguments) {
        Ok(arguments) => arguments,
        Err(why) => {
            eprintln!("hutong-sim: {why}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    run_all(arguments)
}

fn run_all(arguments: Arguments) -> ExitCode {
    let Arguments { first, to, jobs, keep_going, .. } = arguments;
    let (results, finished) = channel();
    let began = Instant::now();
    let all = to - first.seed;
    let work = Arc::new(Work { arguments, next: AtomicU64::new(first.seed), began, results });
    survive_panics(work.clone());
    (0..jobs).for_each(|_| spawn_worker(work.clone()));
    let mut total = Report::default();
    let mut passed = 0;
    let mut told = began;
    let mut failed = Vec::new();
    let mut panics = 0;
    let mut seeds = 0_u64;
    let mut threads = jobs;
    while threads > 0 {
        let Some((seed, result)) = finished.recv().expect("`work` has the sender") else {
            threads -= 1;
            continue;
        };
        seeds += 1;
        match result {
            // The sum doesn't depend on the order in which threads finish.
            Ok(report) => {
                total.add(&report);
                passed += 1;
            }
            Err(why) => {
                println!("{}", Options { seed, ..first }.failure(&why));
                if !keep_going {
                    return ExitCode::FAILURE;
                }
                failed.push(seed);
                panics += usize::from(why.starts_with(PANIC));
            }
        }
        if panics == PANICS_MAX {
            println!("{PANICS_MAX} seeds have panicked, so the rest is left out");
            break;
        }
        if told.elapsed() >= PROGRESS_EVERY {
            told = Instant::now();
            let rate = seeds as f64 / began.elapsed().as_secs_f64();
            eprintln!("{seeds} of {all} seeds, {} failed, {rate:.1} seeds/s", failed.len());
        }
    }
    tell(&total, passed, first.nodes, began);
    println!("{}", total.deliveries);
    if first.transactions {
        println!("{}", total.transactions);
    }
    if first.queues {
        println!("{}", total.queues);
    }
    if first.racks {
        println!("{}", total.racks);
    }
    if first.mirror {
        println!("{}", total.mirror);
    }
    if first.moves {
        println!("{}", total.moves);
    }
    if first.trash {
        println!("{}", total.trash);
    }
    if first.schemas {
        println!("{}", total.schemas);
    }
    if first.bucket {
        println!("{}", total.bucket);
    }
    if first.lasting.is_on() {
        println!("{}", total.lasting);
    }
    if failed.is_empty() {
        return ExitCode::SUCCESS;
    }
    failed.sort_unstable();
    println!("{} of {seeds} seeds failed: {failed:?}", failed.len());
    ExitCode::FAILURE
}

/// Starts a thread that runs seeds until none are left, or the time is over.
fn spawn_worker(work: Arc<Work>) {
    std::thread::spawn(move || {
        while work.began.elapsed() < work.arguments.time_limit {
            let seed = work.next.fetch_add(1, Ordering::Relaxed);
            SEED.set(Some(seed));
            let options = Options { seed, ..work.arguments.first };
            if seed >= work.arguments.to || work.results.send(Some((seed, run(&options)))).is_err()
            {
                break;
            }
        }
        work.results.send(None).ok();
    });
}

/// A release build ends when a panic hook returns. So the thread of a run stays in the hook, and a
/// new thread takes its place.
fn survive_panics(work: Arc<Work>) {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        let Some(seed) = SEED.get() else { return usual(info) };
        if work.results.send(Some((seed, Err(format!("{PANIC}{info}"))))).is_ok() {
            spawn_worker(work.clone());
        }
        loop {
            std::thread::park();
        }
    }));
}

fn tell(total: &Report, seeds: u64, nodes: usize, began: Instant) {
    let seconds = began.elapsed().as_secs_f64();
    let simulated = total.simulated as f64 / 1e9;
    println!(
        "{seeds} seeds of {nodes} nodes passed: {simulated:.0} s simulated in {seconds:.1} s \
         ({:.0} times real time), {}, {}; trace {:016x}",
        simulated / seconds,
        total.counts,
        total.dense,
        total.trace_hash
    );
}

fn parse(arguments: &[String]) -> Result<Arguments, String> {
    let mut seeds = None;
    let mut nodes = 3;
    let mut jobs = 1;
    let mut time_limit = Duration::MAX;
    let mut keep_going = false;
    let mut trace = false;
    let mut settles = true;
    let mut bucket = false;
    let [mut transactions, mut queues, mut racks, mut small_steps, mut mirror] = [false; 5];
    let [mut moves, mut trash, mut schemas] = [false; 3];
    let mut lasting = Lasting::default();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let mut value = || rest.next().ok_or_else(|| format!("{argument} needs a value"));
        match argument.as_str() {
            "--trace" => trace = true,
            "--large-journals" => settles = false,
            "--transactions" => transactions = true,
            "--queues" => queues = true,
            "--racks" => racks = true,
            "--small-steps" => small_steps = true,
            "--mirror" => mirror = true,
            "--moves" => moves = true,
            "--trash" => trash = true,
            "--schemas" => schemas = true,
            "--bucket" => bucket = true,
            "--lasting" => lasting = value()?.parse()?,
            "--keep-going" => keep_going = true,
            "--jobs" => jobs = number(value()?)? as usize,
            "--minutes" => time_limit = minutes(value()?)?,
            "--seed" => {
                let seed = number(value()?)?;
                seeds = Some((seed, seed + 1));
            }
            "--seeds" => {
                let range = value()?;
                let (from, to) = range
                    .split_once("..")
                    .ok_or_else(|| format!("'{range}' is no range of seeds like 1..100"))?;
                seeds = Some((number(from)?, number(to)?));
            }
            "--nodes" => nodes = number(value()?)? as usize,
            other => return Err(format!("there is no option '{other}'")),
        }
    }
    let (from, to) = seeds.ok_or("say which seeds to run, with --seed or --seeds")?;
    if from >= to {
        return Err(format!("{from}..{to} holds no seed: the second number must be greater"));
    }
    if !(1..=NODES_MAX).contains(&nodes) {
        return Err(format!("--nodes is {nodes}; it must be 1 to {NODES_MAX}"));
    }
    if !(1..=JOBS_MAX).contains(&jobs) {
        return Err(format!("--jobs is {jobs}; it must be 1 to {JOBS_MAX}"));
    }
    let first = Options {
        settles,
        transactions,
        queues,
        racks,
        small_steps,
        mirror,
        moves,
        trash,
        schemas,
        bucket,
        lasting,
        print: trace,
        ..Options::new(from, nodes)
    };
    check_together(&first)?;
    Ok(Arguments { first, to, jobs, time_limit, keep_going })
}

/// Checks that the options go with each other.
fn check_together(options: &Options) -> Result<(), &'static str> {
    let Options { mirror, transactions, queues, bucket, settles, lasting, .. } = *options;
    if mirror && transactions {
        return Err("--mirror doesn't go with --transactions, which write to all topics");
    }
    if bucket && !settles {
        return Err("--bucket doesn't go with --large-journals, which settle nothing");
    }
    if lasting.is_on() && (mirror || transactions || queues || bucket) {
        return Err("--lasting has a load of its own: leave out --transactions, --queues, \
                    --mirror and --bucket");
    }
    Ok(())
}

fn minutes(text: &str) -> Result<Duration, String> {
    let minutes = text.parse::<f64>().ok().filter(|minutes| *minutes > 0.0);
    minutes
        .and_then(|minutes| Duration::try_from_secs_f64(minutes * 60.0).ok())
        .ok_or_else(|| format!("'{text}' is not a number of minutes above 0"))
}

fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("'{text}' is not a number"))
}
