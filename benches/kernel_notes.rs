//! The measurements for `kernel-notes/`. They show, in as little code as possible, how Linux
//! behaves where Hutong relies on it. Run them by hand on an idle machine, one at a time:
//! `cargo test --test kernel_notes NAME -- --ignored --nocapture`.
//!
//! Files are created in the current directory, which must be on the measured disk.

use std::cell::Cell;
use std::fs::{File, OpenOptions, remove_file};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hutong_node::os::aligned::{AlignedMemory, open_direct};
use hutong_node::os::direct_file::DirectFile;
use hutong_node::os::disk_memory::DiskBuffer;
use hutong_node::os::executor::{let_io_in, spawn_local, start_executor};
use nix::fcntl::{FallocateFlags, fallocate};
use nix::libc;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;

const FILE_BYTES: u64 = 512 << 20;
const BLOCK: usize = 4096;
const RUN: Duration = Duration::from_secs(3);
const PATH: &str = "kernel-notes.tmp";

/// Measures writes with io_uring from one thread, as the broker does them. Then measures them with
/// threads.
#[test]
#[ignore = "a measurement"]
fn written_before() {
    for (bytes, in_flight) in [(BLOCK, 1), (BLOCK, 8), (64 << 10, 8), (256 << 10, 8), (1 << 20, 4)]
    {
        for written in [false, true] {
            let blocks = if written { "written before" } else { "only fallocated" };
            drop(Scratch::new(written, 0, true));
            let took = write_by_uring(bytes, in_flight);
            report(&format!("io_uring, {blocks}, {in_flight} x {bytes} bytes"), bytes, took);
            remove_file(PATH).unwrap();
            let file = Scratch::new(written, libc::O_DSYNC, false);
            let took = write_for(&file.0, bytes, in_flight, |_| ());
            report(&format!("threads,  {blocks}, {in_flight} x {bytes} bytes"), bytes, took);
        }
    }
}

fn write_by_uring(bytes: usize, in_flight: usize) -> (Vec<Duration>, Duration) {
    let run = move || async move {
        let file = DirectFile::open(Path::new(PATH), libc::O_DSYNC).await.unwrap();
        let next = Rc::new(Cell::new(0));
        let began = Instant::now();
        let writers: Vec<_> = (0..in_flight)
            .map(|_| {
                let file = file.clone();
                let next = next.clone();
                spawn_local(async move {
                    let mut took = Vec::new();
                    while began.elapsed() < RUN && next.get() + bytes as u64 <= FILE_BYTES {
                        let at = next.replace(next.get() + bytes as u64);
                        let buffer = ones(bytes);
                        let sent = Instant::now();
                        file.write_at(buffer, at).await.unwrap();
                        took.push(sent.elapsed());
                    }
                    took
                })
            })
            .collect();
        let mut all = Vec::new();
        for writer in writers {
            all.extend(writer.await);
        }
        all.sort_unstable();
        (all, began.elapsed())
    };
    start_executor("writer", None, run).unwrap().join().unwrap()
}

#[test]
#[ignore = "a measurement"]
fn dsync_or_fdatasync() {
    for threads in [1, 2, 8] {
        for (name, flags) in [("O_DSYNC", libc::O_DSYNC), ("write and fdatasync", 0)] {
            let file = Scratch::new(true, flags, false);
            let took = write_for(&file.0, BLOCK, threads, |file| {
                if flags == 0 {
                    file.sync_data().unwrap();
                }
            });
            report(&format!("{name}, {threads} x {BLOCK} bytes"), BLOCK, took);
        }
    }
}

/// Measures one durable write after the other, and groups them by duration. The first run uses the
/// machine as it is. In the second one, a thread with the lowest priority keeps each CPU from
/// becoming idle.
#[test]
#[ignore = "a measurement"]
fn two_modes() {
    for busy in [false, true, false, true] {
        let stop = Arc::new(AtomicBool::new(false));
        let cpus = std::thread::available_parallelism().unwrap().get();
        let spinners: Vec<_> = (0..if busy { cpus } else { 0 })
            .map(|cpu| spin(cpu, libc::SCHED_IDLE, stop.clone()))
            .collect();
        let file = Scratch::new(true, libc::O_DSYNC, false);
        let (took, _) = write_for(&file.0, BLOCK, 1, |_| ());
        stop.store(true, Ordering::Relaxed);
        spinners.into_iter().for_each(|spinner| spinner.join().unwrap());
        let edges = [100, 200, 500, 1000, 3900, 4100, 8100, u128::MAX];
        let mut below = 0;
        println!("CPUs {}: {} writes", if busy { "kept busy" } else { "as they are" }, took.len());
        for edge in edges {
            let until = took.iter().filter(|took| took.as_micros() < edge).count();
            let share = 100.0 * (until - below) as f64 / took.len() as f64;
            let edge = if edge == u128::MAX { "more".into() } else { format!("< {edge} us") };
            println!("  {edge:>10}  {share:5.1} %");
            below = until;
        }
    }
}

/// Measures how long one durable write takes, and how long it takes until two of three are done on
/// the same disk. That is how three nodes write a record. The writes begin at the same time, or the
/// followers begin 60 us after the leader.
#[test]
#[ignore = "a measurement"]
fn a_majority_on_one_disk() {
    drop(Scratch::new(true, 0, true));
    let measure = || async {
        let file = DirectFile::open(Path::new(PATH), libc::O_DSYNC).await.unwrap();
        for round in 1..=3 {
            for (writes, behind) in [(1, 0), (3, 0), (3, 60)] {
                let took = majority(&file, writes, Duration::from_micros(behind)).await;
                println!("{round}: most of {writes}, others {behind} us behind: {took:?}");
            }
        }
    };
    start_executor("writer", None, measure).unwrap().join().unwrap();
    remove_file(PATH).unwrap();
}

/// The median time until more than half of the writes are done. All but the first begin after a
/// delay.
async fn majority(file: &Rc<DirectFile>, writes: u64, behind: Duration) -> Duration {
    let mut all = Vec::new();
    let began = Instant::now();
    while began.elapsed() < RUN {
        let at = all.len() as u64 % 1000 * BLOCK as u64;
        let sent = Instant::now();
        let running: Vec<_> = (0..writes)
            .map(|nth| {
                let file = file.clone();
                spawn_local(async move {
                    let buffer = ones(BLOCK);
                    while nth > 0 && sent.elapsed() < behind {
                        let_io_in().await;
                    }
                    file.write_at(buffer, nth * (100 << 20) + at).await.unwrap();
                    sent.elapsed()
                })
            })
            .collect();
        let mut took = Vec::new();
        for write in running {
            took.push(write.await);
        }
        took.sort_unstable();
        all.push(took[took.len() / 2]);
    }
    all.sort_unstable();
    all[all.len() / 2]
}

/// Checks whether writes continue after their process has ended, and whether `fallocate` waits for
/// them.
#[test]
#[ignore = "a measurement"]
fn left_by_the_dead() {
    const DIES: &str = "KERNEL_NOTES_DIES";
    const WRITES: u64 = 16;
    const BYTES: usize = 2 << 20;
    if std::env::var_os(DIES).is_some() {
        let begin_and_die = || async {
            let file = DirectFile::open(Path::new(PATH), 0).await.unwrap();
            for nth in 0..WRITES {
                let file = file.clone();
                spawn_local(async move {
                    file.write_at(ones(BYTES), nth * BYTES as u64).await.unwrap();
                })
                .detach();
            }
            let_io_in().await;
            // SAFETY: no other code of this process needs to run after this.
            unsafe { libc::_exit(0) }
        };
        let _ = start_executor("dies", None, begin_and_die).unwrap().join();
    }
    let file = Scratch::new(false, 0, true).0;
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    let child = child.args(["--exact", "left_by_the_dead", "--ignored"]).env(DIES, "1");
    assert!(child.status().unwrap().success());
    let began = Instant::now();
    let at_first = written(&file, WRITES, BYTES as u64);
    let looked = began.elapsed();
    fallocate(&file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, BLOCK as i64).unwrap();
    println!(
        "{at_first} of {WRITES} writes are there {looked:?} after the end, {} after {:?}, when \
         fallocate is done",
        written(&file, WRITES, BYTES as u64),
        began.elapsed()
    );
    remove_file(PATH).unwrap();
}

/// The ways to write a dense file. Each ends with one fdatasync.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    NotAtAll,
    PageCache,
    Dsync,
    Appended,
    Fallocated,
    OverSpare,
}

/// Measures a journal's durable writes while files are written beside it: in each way, in pieces
/// of some size, and with a rest after each MiB that is a multiple of the time for it. The ways
/// take turns, so that they share the noise of the machine.
#[test]
#[ignore = "a measurement"]
fn dense_beside_a_journal() {
    const ROUNDS: usize = 7;
    let ways = [
        (Way::NotAtAll, 1024, 3),
        (Way::PageCache, 1024, 3),
        (Way::Dsync, 1024, 3),
        (Way::Appended, 1024, 3),
        (Way::Fallocated, 1024, 3),
        (Way::OverSpare, 1024, 3),
        (Way::Appended, 256, 3),
        (Way::Appended, 64, 3),
        (Way::Appended, 1024, 0),
    ];
    let journal = Scratch::new(true, libc::O_DSYNC, false).0;
    let spare = Scratch::new(true, 0, false).0;
    let mut found = vec![Vec::new(); ways.len()];
    for _ in 0..ROUNDS {
        for ((way, kib, rest), found) in ways.into_iter().zip(&mut found) {
            std::thread::scope(|scope| {
                let dense = scope.spawn(|| write_dense(way, kib << 10, rest, &spare));
                let block = Block([1; BLOCK]);
                let mut took = Vec::new();
                while !dense.is_finished() {
                    let at = (took.len() * BLOCK) as u64 % FILE_BYTES;
                    let sent = Instant::now();
                    journal.write_all_at(&block.0, at).unwrap();
                    took.push(sent.elapsed().as_micros());
                    std::thread::sleep(Duration::from_micros(200));
                }
                took.sort_unstable();
                let at = |percent| took[(took.len() - 1) * percent / 100];
                found.push([dense.join().unwrap(), at(50), at(99), at(100)]);
            });
            if way != Way::NotAtAll {
                remove_file(PATH).unwrap();
            }
        }
    }
    for ((way, kib, rest), mut found) in ways.into_iter().zip(found) {
        let [speed, p50, p99, most] = [0, 1, 2, 3].map(|figure| {
            found.sort_unstable_by_key(|round| round[figure]);
            found[ROUNDS / 2][figure]
        });
        print!("{way:?}, {kib} KiB, rest {rest}: {speed} MiB/s; ");
        println!("journal: p50 {p50} us, p99 {p99} us, longest {most} us");
    }
}

/// Note 011.
#[test]
#[ignore = "a measurement"]
fn dense_from_huge_pages() {
    const MIB: usize = 1 << 20;
    for _ in 0..3 {
        let kinds = [("small", AlignedMemory::zeroed(MIB)), ("huge", AlignedMemory::huge(MIB))];
        for (pages, mut piece) in kinds {
            piece.bytes_mut().fill(1);
            let file = open_direct(Path::new(PATH), true, libc::O_EXCL).unwrap();
            let speeds = [true, true, false].map(|writes| {
                let began = Instant::now();
                for at in (0..512 << 20).step_by(MIB) {
                    match writes {
                        true => file.write_all_at(piece.bytes(), at).unwrap(),
                        false => file.read_exact_at(piece.bytes_mut(), at).unwrap(),
                    }
                }
                file.sync_data().unwrap();
                (512 << 20) / began.elapsed().as_micros()
            });
            println!("{pages} pages: MB/s of new blocks, written blocks and reads: {speeds:?}");
            remove_file(PATH).unwrap();
        }
    }
}

/// Writes one file as large as a segment. Returns the MiB/s.
fn write_dense(way: Way, piece: usize, rest: u32, spare: &File) -> u128 {
    const MIB: u64 = 128;
    let flags = match way {
        Way::NotAtAll => {
            std::thread::sleep(Duration::from_millis(500));
            return 0;
        }
        Way::PageCache => 0,
        Way::Dsync => libc::O_DIRECT | libc::O_DSYNC,
        _ => libc::O_DIRECT,
    };
    let began = Instant::now();
    let new = OpenOptions::new().write(true).create_new(true).custom_flags(flags).open(PATH);
    let new = new.unwrap();
    if way == Way::Fallocated {
        fallocate(&new, FallocateFlags::empty(), 0, (MIB << 20) as i64).unwrap();
    }
    let file = if way == Way::OverSpare { spare } else { &new };
    let buffer = ones(piece);
    for step in 0..MIB {
        let began = Instant::now();
        for at in (step << 20..(step + 1) << 20).step_by(piece) {
            file.write_all_at(buffer.bytes(), at).unwrap();
        }
        std::thread::sleep(rest * began.elapsed());
    }
    file.sync_data().unwrap();
    u128::from(MIB) * 1_000_000 / began.elapsed().as_micros()
}

/// Measures how late a sleeping thread wakes up while a helper computes on its CPU.
#[test]
#[ignore = "a measurement"]
fn beside_a_helper() {
    let compute = |micros| {
        let began = Instant::now();
        while began.elapsed() < Duration::from_micros(micros) {}
    };
    let ways: [(&str, fn()); 3] = [
        ("nice 0", || ()),
        // SAFETY: no memory is passed.
        ("nice 10", || _ = unsafe { libc::nice(10) }),
        ("nice 10 and a longer slice", hutong_node::os::host::lower_thread_priority),
    ];
    pin(0);
    // SAFETY: no memory is passed. By default, a sleep may be 50 us longer.
    unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1) };
    for (way, prepare) in ways {
        let stop = AtomicBool::new(false);
        let mut late = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                prepare();
                while !stop.load(Ordering::Relaxed) {
                    compute(400);
                    std::thread::sleep(Duration::from_micros(200));
                }
            });
            for nth in 0..5000 {
                let began = Instant::now();
                let sleep = Duration::from_micros(100 + nth * 37 % 400);
                std::thread::sleep(sleep);
                late.push(began.elapsed() - sleep);
                compute(30);
            }
            stop.store(true, Ordering::Relaxed);
        });
        late.sort_unstable();
        println!("{way}: p50 {:?}, p90 {:?}, p99 {:?}", late[2500], late[4500], late[4950]);
    }
}

/// A buffer of ones, which differ from the old data in the file.
fn ones(bytes: usize) -> Rc<DiskBuffer> {
    let mut buffer = DiskBuffer::take(bytes);
    buffer.bytes_mut().fill(1);
    Rc::new(buffer)
}

/// How many of these writes have reached the file.
fn written(file: &File, writes: u64, bytes: u64) -> usize {
    let mut block = Block([0; BLOCK]);
    (1..=writes)
        .filter(|nth| {
            file.read_exact_at(&mut block.0, nth * bytes - BLOCK as u64).unwrap();
            block.0[0] == 1
        })
        .count()
}

#[repr(align(4096))]
struct Block([u8; BLOCK]);

/// A thread that keeps a CPU busy until it is told to stop.
fn spin(cpu: usize, policy: i32, stop: Arc<AtomicBool>) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        pin(cpu);
        let parameters = libc::sched_param { sched_priority: 0 };
        // SAFETY: changes the policy of this thread alone; the kernel reads the parameters.
        let changed = unsafe { libc::sched_setscheduler(0, policy, &parameters) };
        assert_eq!(changed, 0);
        while !stop.load(Ordering::Relaxed) {
            std::hint::spin_loop();
        }
    })
}

fn pin(cpu: usize) {
    let mut set = CpuSet::new();
    set.set(cpu).unwrap();
    sched_setaffinity(Pid::from_raw(0), &set).unwrap();
}

/// A file for the writes. Its name is removed at once, unless it is `named`.
struct Scratch(File);

impl Scratch {
    fn new(written: bool, flags: i32, named: bool) -> Scratch {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        let plain = options.clone().create(true).truncate(true).open(PATH).unwrap();
        fallocate(&plain, FallocateFlags::empty(), 0, FILE_BYTES as i64).unwrap();
        if written {
            let zeros = vec![0; 1 << 20];
            (0..FILE_BYTES >> 20).for_each(|at| plain.write_all_at(&zeros, at << 20).unwrap());
        }
        plain.sync_all().unwrap();
        let file = options.custom_flags(libc::O_DIRECT | flags).open(PATH).unwrap();
        if !named {
            remove_file(PATH).unwrap();
        }
        Scratch(file)
    }
}

/// Writes one block after the other for three seconds, or until the end of the file. Returns the
/// sorted durations of the writes, and the total time.
fn write_for(
    file: &File,
    bytes: usize,
    threads: usize,
    then: impl Fn(&File) + Sync,
) -> (Vec<Duration>, Duration) {
    let next = AtomicU64::new(0);
    let began = Instant::now();
    let one = || {
        let memory = vec![1; bytes + BLOCK];
        let aligned = memory.as_ptr().align_offset(BLOCK);
        let mut took = Vec::new();
        while began.elapsed() < RUN {
            let at = next.fetch_add(bytes as u64, Ordering::Relaxed);
            if at + bytes as u64 > FILE_BYTES {
                break;
            }
            let sent = Instant::now();
            file.write_all_at(&memory[aligned..aligned + bytes], at).unwrap();
            then(file);
            took.push(sent.elapsed());
        }
        took
    };
    let mut took: Vec<Duration> = std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(one)).collect();
        running.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    took.sort_unstable();
    (took, began.elapsed())
}

fn report(what: &str, bytes: usize, (took, all): (Vec<Duration>, Duration)) {
    let at = |share: f64| took[(took.len() as f64 * share) as usize];
    let each_second = took.len() as f64 / all.as_secs_f64();
    let megabytes = each_second * bytes as f64 / f64::from(1 << 20);
    println!(
        "{what}: {each_second:.0} writes/s, {megabytes:.0} MiB/s, p50 {:?}, p99 {:?}",
        at(0.5),
        at(0.99)
    );
}
