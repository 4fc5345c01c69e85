//! Measures the disk: one kind of write or read after another, each with a fixed number of
//! operations in flight.

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use nix::libc;

use hutong_node::os::direct_file::DirectFile;
use hutong_node::os::disk_memory::DiskBuffer;
use hutong_node::os::executor::spawn_local;

/// The size of the file that is written. It is so large that a disk's own cache doesn't hide
/// everything.
const AREA_BYTES: u64 = 64 << 20;

/// How long the file is filled. A slow disk gets a smaller file.
const FILL_TIME: Duration = Duration::from_millis(1200);
const FILL_BLOCK: usize = 1 << 20;

const WRITE_DEPTHS: [usize; 6] = [1, 2, 4, 8, 16, 32];
const WRITE_BYTES: usize = 4 << 10;
const WRITE_TIME: Duration = Duration::from_millis(350);

const LARGE_DEPTH: usize = 8;
const LARGE_BYTES: usize = 64 << 10;
const LARGE_TIME: Duration = Duration::from_millis(450);

const READ_DEPTH: usize = 4;
const READ_BYTES: usize = 128 << 10;
const READ_TIME: Duration = Duration::from_millis(450);

/// The byte that the file is filled with. Some devices and virtual disks write zeros in no time.
const FILLING: u8 = 0x5a;

/// The results of all disk measurements of `hutong doctor`.
pub struct Runs {
    /// The measurements of 4 KiB O_DSYNC writes, one for each number of writes in flight.
    pub dsync: Vec<Run>,
    /// The measurement of 4 KiB writes that are each followed by an fdatasync.
    pub fdatasync: Run,
    /// The measurement of 64 KiB O_DSYNC writes.
    pub large: Run,
    /// The measurement of sequential 128 KiB reads.
    pub reads: Run,
}

/// The operations of one kind, and how long they took.
pub struct Run {
    pub plan: RunPlan,
    elapsed: Duration,
    nanos: Histogram<u64>,
}

impl Run {
    /// How many operations there were.
    pub fn operations(&self) -> u64 {
        self.nanos.len()
    }

    /// How many operations there were per second.
    pub fn per_second(&self) -> f64 {
        self.operations() as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    /// How long this share of the operations took at most.
    pub fn quantile(&self, quantile: f64) -> Duration {
        Duration::from_nanos(self.nanos.value_at_quantile(quantile))
    }
}

#[derive(Clone, Copy)]
enum Operation {
    Write,
    WriteAndSync,
    Read,
}

/// The operations of one run, and how long it takes.
#[derive(Clone, Copy)]
pub struct RunPlan {
    operation: Operation,
    /// How many operations are in flight at the same time.
    pub in_flight: usize,
    /// The size of each operation, in bytes.
    pub block_bytes: usize,
    time: Duration,
}

/// Measures the disk with the file at this path. The file must exist, and is overwritten.
pub async fn measure(path: &Path) -> io::Result<Runs> {
    let plain = DirectFile::open(path, 0).await?;
    let durable = DirectFile::open(path, libc::O_DSYNC).await?;
    let area = fill(&plain).await?;
    let plan = |operation, in_flight, block_bytes, time| RunPlan {
        operation,
        in_flight,
        block_bytes,
        time,
    };
    let mut dsync = Vec::new();
    for depth in WRITE_DEPTHS {
        let writes = plan(Operation::Write, depth, WRITE_BYTES, WRITE_TIME);
        dsync.push(run(&durable, area, writes).await?);
    }
    let synced = plan(Operation::WriteAndSync, 1, WRITE_BYTES, WRITE_TIME);
    let fdatasync = run(&plain, area, synced).await?;
    let large = plan(Operation::Write, LARGE_DEPTH, LARGE_BYTES, LARGE_TIME);
    let large = run(&durable, area, large).await?;
    let reads = run(&plain, area, plan(Operation::Read, READ_DEPTH, READ_BYTES, READ_TIME)).await?;
    Ok(Runs { dsync, fdatasync, large, reads })
}

/// Writes the whole file once, because the broker overwrites blocks, too. Returns the file's size.
pub async fn fill(file: &Rc<DirectFile>) -> io::Result<u64> {
    let buffer = filled(FILL_BLOCK);
    let begin = Instant::now();
    let mut position = 0;
    while position < AREA_BYTES && (position == 0 || begin.elapsed() < FILL_TIME) {
        let written = file.write_at(buffer.clone(), position).await?;
        complete(written, FILL_BLOCK)?;
        position += FILL_BLOCK as u64;
    }
    file.fdatasync().await?;
    Ok(position)
}

async fn run(file: &Rc<DirectFile>, area: u64, plan: RunPlan) -> io::Result<Run> {
    let next = Rc::new(Cell::new(0));
    let begin = Instant::now();
    let workers: Vec<_> = (0..plan.in_flight)
        .map(|_| spawn_local(work(file.clone(), next.clone(), area, plan, begin)))
        .collect();
    let mut nanos = new_histogram()?;
    let mut failure = None;
    // Every worker is awaited, even after a failure, because a task must not be dropped while it
    // runs.
    for worker in workers {
        match worker.await {
            Ok(done) => nanos.add(done).map_err(io::Error::other)?,
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(Run { plan, elapsed: begin.elapsed(), nanos }), Err)
}

/// Starts one operation after another until the time is over. Each operation uses the next block
/// of the file, whichever worker used the one before.
async fn work(
    file: Rc<DirectFile>,
    next: Rc<Cell<u64>>,
    area: u64,
    plan: RunPlan,
    begin: Instant,
) -> io::Result<Histogram<u64>> {
    let buffer = filled(plan.block_bytes);
    let mut nanos = new_histogram()?;
    while begin.elapsed() < plan.time {
        let position = next.get();
        next.set((position + plan.block_bytes as u64) % area);
        let before = Instant::now();
        let done = match plan.operation {
            Operation::Read => file.read_at(position, plan.block_bytes).await?.bytes().len(),
            Operation::Write => file.write_at(buffer.clone(), position).await?,
            Operation::WriteAndSync => {
                let written = file.write_at(buffer.clone(), position).await?;
                file.fdatasync().await?;
                written
            }
        };
        complete(done, plan.block_bytes)?;
        nanos.saturating_record(before.elapsed().as_nanos() as u64);
    }
    Ok(nanos)
}

/// A buffer of this size for the test writes, filled with a byte other than zero.
pub fn filled(bytes: usize) -> Rc<DiskBuffer> {
    let mut buffer = DiskBuffer::take(bytes);
    buffer.bytes_mut().fill(FILLING);
    Rc::new(buffer)
}

/// Fails if the disk has read or written fewer bytes than were asked for.
pub fn complete(done: usize, asked: usize) -> io::Result<()> {
    if done == asked {
        return Ok(());
    }
    Err(io::Error::other(format!("{done} of {asked} bytes were done: is the disk full?")))
}

/// A histogram of times up to a minute. Longer times count as a minute.
pub fn new_histogram() -> io::Result<Histogram<u64>> {
    Histogram::new_with_max(60_000_000_000, 3).map_err(io::Error::other)
}
