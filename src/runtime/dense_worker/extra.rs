//! Further threads that settle while several journals are far behind. One thread can't keep up
//! with many shards.

use std::collections::VecDeque;
use std::thread::JoinHandle;

use super::{IDLE_AFTER, Queue, Waiting};
use crate::runtime::clock::Clock;
use crate::runtime::dense_files::DenseFiles;

/// The threads. Each ends when it gets no job for a while, which frees its memory.
pub struct ExtraThreads {
    threads: Vec<JoinHandle<()>>,
    threads_max: usize,
    /// Has no room, so that only a waiting thread takes a job.
    jobs: (flume::Sender<Waiting>, flume::Receiver<Waiting>),
}

impl ExtraThreads {
    pub fn new(threads_max: usize) -> ExtraThreads {
        ExtraThreads { threads: Vec::new(), threads_max, jobs: flume::bounded(0) }
    }

    /// Takes over an urgent job that waits in `queue`. If no thread is free, it starts one for the
    /// next call.
    pub fn relieve(&mut self, queue: &mut Queue, files: &DenseFiles) {
        let urgent = (1..queue.jobs.len()).find(|at| queue.jobs[*at].0.is_urgent);
        // The reserve of a full disk is only enough for one job.
        let Some(at) = urgent.filter(|_| files.has_room_for(1 + self.threads_max)) else { return };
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
    while let Ok(job) = jobs.recv_timeout(IDLE_AFTER) {
        let mut queue = Queue { jobs: VecDeque::from([job]), waited: 0 };
        while !queue.jobs.is_empty() && !jobs.is_disconnected() {
            queue.step(&mut files, clock);
        }
    }
}
