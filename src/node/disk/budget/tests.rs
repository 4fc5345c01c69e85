//! Runs the disk's budget against a model of a cloud volume in simulated time, and its reads
//! against a real file.

use futures_lite::future::zip;

use super::DiskUser::{Backups, Journals, Readers, Replicas, Scrub, Urgent};
use super::*;
use crate::os::direct_file::DirectFile;
use crate::os::executor::start_executor;

/// A model of a cloud volume: one queue with a limit of bytes, and a limit of 3,000 operations a
/// second. Unused capacity is saved for 50 ms, and an operation takes 0.7 ms. Times are in seconds.
struct Disk {
    budget: Arc<DiskBudget>,
    control: Control,
    mb: f64,
    /// The seconds by which a journal write is delayed at a given time, for reasons other than the
    /// disk.
    noise: fn(f64) -> f64,
    now: f64,
    paid: [f64; 2],
}

/// The results of the second half of a simulated minute.
#[derive(Debug)]
struct MinuteResults {
    /// The MB/s of the journal, and then of each other user.
    mb: Vec<f64>,
    write_p99_ms: f64,
}

impl Disk {
    fn new(limits: DiskLimits) -> Disk {
        let budget = DiskBudget::new(limits);
        let control = Control::new(budget.clone());
        Disk { budget, control, mb: 125.0, noise: |_| 0.0, now: 0.0, paid: [0.0; 2] }
    }

    /// How long an operation takes that begins now.
    fn serve(&mut self, bytes: usize) -> f64 {
        let costs = [bytes as f64 / 1e6 / self.mb, bytes.div_ceil(256 << 10) as f64 / 3000.0];
        self.paid = [0, 1].map(|nth| self.paid[nth].max(self.now - 0.05) + costs[nth]);
        (self.paid[0].max(self.paid[1]) - self.now).max(0.0) + 0.0007
    }

    /// Simulates a minute. One journal writes what producers offer, up to a MiB at a time. The
    /// disk's other users read `read_bytes` at a time without end.
    fn run(&mut self, offered_mb: f64, users: &[DiskUser], read_bytes: usize) -> MinuteResults {
        let mut shares =
            Vec::from_iter(users.iter().map(|user| DiskShare::new(&self.budget, *user)));
        let half = self.now + 30.0;
        let end = self.now + 60.0;
        let mut writes = Vec::new();
        let mut due = vec![self.now; 1 + users.len()];
        let mut mb = vec![0.0; 1 + users.len()];
        let mut written_at = self.now - 0.001;
        let mut sampled_at = self.now;
        if offered_mb == 0.0 {
            due[0] = f64::MAX;
        }
        while self.now < end {
            let next =
                (0..due.len()).min_by(|left, right| due[*left].total_cmp(&due[*right])).unwrap();
            self.now = due[next];
            while sampled_at + 0.1 <= self.now {
                self.control.sample(Duration::from_millis(100));
                sampled_at += 0.1;
            }
            let bytes = match next {
                0 => (((self.now - written_at) * offered_mb * 1e6) as usize).min(1 << 20),
                _ => shares[next - 1].piece_bytes(read_bytes),
            };
            let noise = if next == 0 { (self.noise)(self.now) } else { 0.0 };
            let took = Duration::from_secs_f64(self.serve(bytes) + noise);
            due[next] += took.as_secs_f64();
            if next == 0 {
                self.budget.count(Journals, bytes);
                self.budget.note_done(Journals, took);
                writes.extend((self.now > half).then_some(took));
                written_at = self.now;
            } else {
                due[next] += shares[next - 1].pay(bytes, took).as_secs_f64();
            }
            mb[next] += if self.now > half { bytes as f64 / 30e6 } else { 0.0 };
        }
        writes.sort_unstable();
        let p99 = writes.get(writes.len() * 99 / 100).copied().unwrap_or_default();
        MinuteResults { mb, write_p99_ms: p99.as_secs_f64() * 1e3 }
    }

    fn replay(&mut self, offered_mb: f64) -> MinuteResults {
        self.run(offered_mb, &[Readers], 16 << 20)
    }

    #[track_caller]
    fn assert_reader_gets(&mut self, reader_mb: f64) -> MinuteResults {
        let outcome = self.replay(70.0);
        assert!(outcome.mb[0] > 69.9 && outcome.mb[1] > reader_mb, "{outcome:?}");
        outcome
    }

    #[track_caller]
    fn assert_replay_is_harmless(&mut self, reader_mb: f64) {
        let outcome = self.assert_reader_gets(reader_mb);
        assert!(outcome.write_p99_ms < 4.0, "{outcome:?}");
    }
}

#[test]
fn a_reader_gets_what_the_producers_leave_and_all_of_an_idle_disk() {
    let mut disk = Disk::new(DiskLimits::default());
    let idle = disk.replay(0.0);
    assert!(idle.mb[1] > 124.0, "{idle:?}");
    disk.assert_replay_is_harmless(45.0);
    let [(_, bytes), (_, operations)] = disk.budget.limited();
    assert!(bytes.as_secs() > 100 && operations.is_zero(), "{bytes:?} {operations:?}");
    disk.mb = 600.0;
    disk.assert_replay_is_harmless(400.0);
}

#[test]
fn nobody_starves_while_the_limit_is_a_tenth_and_all_is_well_afterwards() {
    let mut disk = Disk::new(DiskLimits::default());
    disk.replay(70.0);
    disk.mb = 12.5;
    let slow = disk.run(70.0, &[Readers, Scrub], 1 << 20);
    assert!(slow.mb[0] > 7.0 && slow.mb[1] > 1.2 && slow.mb[2] > 0.3, "{slow:?}");
    disk.mb = 125.0;
    disk.assert_replay_is_harmless(45.0);
}

#[test]
fn a_disk_whose_writes_take_seconds_is_at_its_limit_all_the_time() {
    let mut disk = Disk::new(DiskLimits::default());
    disk.mb = 0.5;
    disk.run(70.0, &[], 0);
    let [(_, bytes), _] = disk.budget.limited();
    assert!((55..=62).contains(&bytes.as_secs()), "{bytes:?}");
}

#[test]
fn work_that_is_awaited_comes_before_other_work_and_after_the_producers() {
    let mut disk = Disk::new(DiskLimits::default());
    let all = disk.run(70.0, &[Replicas, Readers, Backups, Scrub], 1 << 20);
    let [journal, replicas, readers, backups, scrub] = all.mb[..] else { unreachable!() };
    assert!(journal > 69.9 && backups.min(scrub) > 3.0, "{all:?}");
    assert!(replicas.min(readers) > 2.5 * backups.max(scrub), "{all:?}");
    let [backups, readers, urgent] =
        [Backups, Readers, Urgent].map(|user| disk.run(500.0, &[user], 1 << 20).mb[1]);
    assert!(backups < 20.0 && (12.0..25.0).contains(&readers), "{backups} {readers}");
    assert!(urgent > 35.0, "{urgent}");
}

#[test]
fn a_busy_cpu_is_not_taken_for_a_full_disk() {
    let mut disk = Disk::new(DiskLimits::default());
    disk.run(1.0, &[], 0);
    disk.noise = |now| 0.0005 + 0.004 * ((now * 10.0).floor().powi(2) * 0.618).fract().powi(3);
    disk.assert_reader_gets(45.0);
    disk.mb = 600.0;
    disk.assert_reader_gets(200.0);
}

#[test]
fn small_reads_reach_the_limit_of_operations() {
    let mut disk = Disk::new(DiskLimits::default());
    let outcome = disk.run(5.0, &[Readers; 32], 8 << 10);
    let [(_, bytes), (_, operations)] = disk.budget.limited();
    assert!(
        outcome.write_p99_ms < 6.0 && outcome.mb[1..].iter().sum::<f64>() > 12.0,
        "{outcome:?}"
    );
    assert!(bytes.is_zero() && operations.as_secs() > 40, "{bytes:?} {operations:?}");
}

#[test]
fn right_limits_keep_the_disk_from_queueing_and_wrong_ones_harm_no_producer() {
    let given = |mb: u64| Disk::new(DiskLimits { bytes: Some(mb * 1_000_000), operations: None });
    let right = given(125).replay(70.0);
    assert!(right.write_p99_ms < 0.8 && right.mb[1] > 35.0, "{right:?}");
    given(1).assert_replay_is_harmless(8.0);
    given(100_000).assert_replay_is_harmless(45.0);
}

#[test]
fn reads_in_pieces_give_the_bytes_of_the_file_and_leave_no_share() {
    let test = || async {
        let dir = hutong_testkit::TempDir::default();
        let bytes = Vec::from_iter((0..300_u32 << 10).flat_map(u32::to_le_bytes));
        std::fs::write(dir.join("file"), &bytes).unwrap();
        let file = DirectFile::open(&dir.join("file"), 0).await.unwrap();
        let budget = DiskBudget::new(DiskLimits::default());
        let queue = ReadQueue::new(&budget, Readers);
        for (window, pieces) in [(64 << 10, 10), (512 << 10, 3), (WINDOW_MAX, 2)] {
            budget.window.store(window, Relaxed);
            let before = budget.traffic(Readers).done;
            let (whole, end) =
                zip(queue.read(&file, 4096, 1 << 20), queue.read(&file, 1 << 20, 1 << 20)).await;
            assert!(whole.unwrap().bytes() == &bytes[4096..][..1 << 20]);
            assert!(end.unwrap().bytes() == &bytes[1 << 20..]);
            assert_eq!(budget.traffic(Readers).done - before, pieces);
        }
        assert_eq!(budget.accounts[Readers as usize].shares.load(Relaxed), 0);
    };
    start_executor("pieces", None, test).unwrap().join().unwrap();
}
