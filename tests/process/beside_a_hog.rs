//! Tests a shard that shares its CPU with a process that never gives it up.
//!
//! The executor may fall asleep just when its CPU is given to the other process, and must miss
//! nothing then. There is only one request in flight at a time, so no other request would wake it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;

use crate::broker::Broker;
use crate::raw::{PRODUCE, RawClient, one_record, produce};
use crate::waiting::{Background, assert_quick, is_quiet};

const ANSWER_MAX: Duration = Duration::from_secs(1);
/// The pause between two measurements of what the machine does to other processes.
const PROBE_PAUSE: Duration = Duration::from_millis(10);

/// Pins the calling thread to this CPU.
fn pin(cpu: usize) {
    let mut set = CpuSet::new();
    set.set(cpu).unwrap();
    sched_setaffinity(Pid::from_raw(0), &set).unwrap();
}

#[test]
fn no_answer_takes_a_second_beside_a_busy_loop() {
    let cpus = hutong_node::config::allowed_cpus().unwrap();
    let (shared, free) = (cpus[0], *cpus.last().unwrap());
    let flags = ["--cpus", &shared.to_string(), "--segment-bytes", "32MiB"];
    let broker = Broker::start_placed(1, &flags);
    let mut client = broker.with_topic("hog", 1, &[]);
    let disk = File::create(broker.data_dir().join("probe")).unwrap();
    let _hog = Background::start(move |goes_on| {
        pin(shared);
        while goes_on() {
            std::hint::spin_loop();
        }
    });
    let wakeups = measure(shared, || std::thread::sleep(PROBE_PAUSE));
    let writes = measure(free, move || {
        disk.write_all_at(&[1; 4096], 0).unwrap();
        disk.sync_data().unwrap();
    });
    let asked = std::thread::spawn(move || {
        pin(free);
        keep_asking(&mut client)
    });
    let (durable, received) = asked.join().unwrap();
    let (wakeups, writes) = (wakeups.stop(), writes.stop());
    println!("beside a hog: durable answers {}", shown(&durable));
    println!("  answers that wait for no disk {}", shown(&received));
    println!("  a thread that sleeps for {PROBE_PAUSE:?} {}", shown(&wakeups));
    println!("  a file that is written and synced {}", shown(&writes));
    // Delays that the machine causes are measured on their own, and aren't the broker's fault. They
    // can hit the broker as well as the client.
    let machine = worst(&wakeups) - PROBE_PAUSE;
    assert_quick(worst(&received), ANSWER_MAX + machine);
    let machine = machine + worst(&writes);
    assert_quick(worst(&durable), ANSWER_MAX + machine);
}

/// Sends one request at a time. Every other one is acknowledged before the record is on disk.
fn keep_asking(client: &mut RawClient) -> (Histogram<u64>, Histogram<u64>) {
    const RECEIVED: i16 = 2;
    let mut answers = [histogram(), histogram()];
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(if is_quiet() { 60 } else { 3 }) {
        for (acks, answers) in [-1, RECEIVED].into_iter().zip(&mut answers) {
            let asked = Instant::now();
            let response = client.call(PRODUCE, &produce("hog", 0, acks, one_record(100)));
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            let took = asked.elapsed();
            if took > ANSWER_MAX / 2 {
                println!("{:?}: acks {acks} took {took:?}", began.elapsed());
            }
            answers.record(took.as_micros() as u64).unwrap();
        }
    }
    answers.into()
}

/// Measures again and again how long something takes on a CPU, until it is stopped.
fn measure(cpu: usize, something: impl Fn() + Send + 'static) -> Background<Histogram<u64>> {
    Background::start(move |goes_on| {
        pin(cpu);
        let mut took = histogram();
        while goes_on() {
            let began = Instant::now();
            something();
            took.record(began.elapsed().as_micros() as u64).unwrap();
            std::thread::sleep(PROBE_PAUSE);
        }
        took
    })
}

fn histogram() -> Histogram<u64> {
    Histogram::new(3).unwrap()
}

fn worst(took: &Histogram<u64>) -> Duration {
    Duration::from_micros(took.max())
}

fn shown(took: &Histogram<u64>) -> String {
    format!(
        "({}): half within {} us, 99% within {} us, the slowest in {:?}",
        took.len(),
        took.value_at_quantile(0.5),
        took.value_at_quantile(0.99),
        worst(took),
    )
}
