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
use crate::waiting::Background;

/// The `acks` of a record that is acknowledged before it is on disk.
const RECEIVED: i16 = 2;
/// The pause between two measurements of what the machine does to other processes.
const PROBE_PAUSE: Duration = Duration::from_millis(10);

/// Pins the calling thread to this CPU.
fn pin(cpu: usize) {
    let mut set = CpuSet::new();
    set.set(cpu).unwrap();
    sched_setaffinity(Pid::from_raw(0), &set).unwrap();
}

/// A broker with the topic `hog`, and a busy loop on the CPU of its shard.
struct Hogged {
    broker: Broker,
    client: RawClient,
    shared_cpu: usize,
    free_cpu: usize,
    _hog: Background,
}

impl Hogged {
    /// Also pins the calling thread to another CPU, if there is one.
    fn start() -> Hogged {
        let cpus = hutong_node::config::allowed_cpus().unwrap();
        let shared_cpu = cpus[0];
        let free_cpu = *cpus.last().unwrap();
        let flags = ["--cpus", &shared_cpu.to_string(), "--segment-bytes", "32MiB"];
        let broker = Broker::start_placed(1, &flags);
        let client = broker.with_topic("hog", 1, &[]);
        let hog = Background::start(move |goes_on| {
            pin(shared_cpu);
            while goes_on() {
                std::hint::spin_loop();
            }
        });
        pin(free_cpu);
        Hogged { broker, client, shared_cpu, free_cpu, _hog: hog }
    }

    fn produce(&mut self, acks: i16) {
        let response = self.client.call(PRODUCE, &produce("hog", 0, acks, one_record(100)));
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
}

/// Runs a test on a thread of its own, so that the harness's thread is never pinned.
fn with_hog(test: impl FnOnce(Hogged) + Send + 'static) {
    std::thread::spawn(|| test(Hogged::start())).join().unwrap();
}

#[test]
fn each_request_is_answered_beside_a_busy_loop() {
    with_hog(|mut hogged| {
        for _ in 0..300 {
            hogged.produce(-1);
            hogged.produce(RECEIVED);
        }
    });
}

#[test]
#[ignore = "a measurement"]
fn measure_answers_beside_a_busy_loop() {
    with_hog(|mut hogged| {
        // Delays that the machine causes are measured on their own, and aren't the broker's fault.
        let wakeups = measure(hogged.shared_cpu, || std::thread::sleep(PROBE_PAUSE));
        let disk = File::create(hogged.broker.data_dir().join("probe")).unwrap();
        let writes = measure(hogged.free_cpu, move || {
            disk.write_all_at(&[1; 4096], 0).unwrap();
            disk.sync_data().unwrap();
        });
        let mut durable = histogram();
        let mut received = histogram();
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(60) {
            for (acks, took) in [(-1, &mut durable), (RECEIVED, &mut received)] {
                let asked = Instant::now();
                hogged.produce(acks);
                took.record(asked.elapsed().as_micros() as u64).unwrap();
            }
        }
        println!("beside a hog: durable answers {}", shown(&durable));
        println!("  answers that wait for no disk {}", shown(&received));
        println!("  a thread that sleeps for {PROBE_PAUSE:?} {}", shown(&wakeups.stop()));
        println!("  a file that is written and synced {}", shown(&writes.stop()));
    });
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

fn shown(took: &Histogram<u64>) -> String {
    format!(
        "({}): half within {} us, 99% within {} us, the slowest in {:?}",
        took.len(),
        took.value_at_quantile(0.5),
        took.value_at_quantile(0.99),
        Duration::from_micros(took.max()),
    )
}
