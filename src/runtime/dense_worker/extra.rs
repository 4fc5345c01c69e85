//! Further threads that settle while several journals are far behind. One thread can't keep up
//! with many shards.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::{IDLE_AFTER, Queue, Waiting, step};
use crate::runtime::clock::Clock;
use crate::runtime::dense_files::DenseFiles;

/// How long a look at the disk's free space counts. Each write of a job checks it again.
const ROOM_LIFE: Duration = Duration::from_millis(100);

/// The threads. Each ends when it gets no job for a while, which frees its memory.
pub struct ExtraThreads {
    threads: Vec<JoinHandle<()>>,
    threads_max: usize,
    /// Has no room, so that only a waiting thread takes a job.
    jobs: (flume::Sender<Waiting>, flume::Receiver<Waiting>),
    /// When the disk was last asked, and whether it had room for a job on each thread.
    room: Option<(Instant, bool)>,
}

impl ExtraThreads {
    pub fn new(threads_max: usize) -> ExtraThreads {
        ExtraThreads { threads: Vec::new(), threads_max, jobs: flume::bounded(0), room: None }
    }

    fn has_room(&mut self, files: &DenseFiles) -> bool {
        self.room.take_if(|(asked_at, _)| asked_at.elapsed() >= ROOM_LIFE);
        let ask = || (Instant::now(), files.has_room_for(1 + self.threads_max));
        self.room.get_or_insert_with(ask).1
    }

    /// Takes over an urgent job that waits in `queue`. If no thread is free, it starts one for the
    /// next call.
    pub fn relieve(&mut self, queue: &mut Queue, files: &DenseFiles) {
        let urgent = (1..queue.jobs.len()).find(|at| queue.jobs[*at].0.is_urgent);
        // The reserve of a full disk is only enough for one job.
        let Some(at) = urgent.filter(|_| self.has_room(files)) else { return };
        let job = queue.jobs.remove(at).expect("it was just found");
        let Err(refused) = self.jobs.0.try_send(job) else { return };
        queue.jobs.insert(at, refused.into_inner());
        self.threads.retain(|thread| !thread.is_finished());
        if self.threads.len() < self.threads_max {
            let (files, jobs) = (files.for_another_thread(), self.jobs.1.clone());
            let thread = std::thread::Builder::new().name("dense-extra".to_string());
            // If the system refuses the thread, the job waits for its turn.
            self.threads.extend(thread.spawn(move || work(files, &jobs)));
        }
    }
}

fn work(mut files: DenseFiles, jobs: &flume::Receiver<Waiting>) {
    let clock = Clock::start();
    while let Ok(mut job) = jobs.recv_timeout(IDLE_AFTER) {
        while !jobs.is_disconnected() && !step(&mut job, &mut files, clock) {}
    }
}
