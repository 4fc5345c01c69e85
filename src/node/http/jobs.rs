//! Runs work that blocks on threads of its own, a few at a time. No thread is kept between jobs.

use std::sync::Arc;

use tokio::sync::{Semaphore, oneshot};

use super::call::{Call, Refusal};
use super::message::Response;
use crate::os::host;

/// Jobs may parse deeply nested schemas. A stack only takes memory as far as it is used.
const STACK_BYTES: usize = 16 << 20;

/// The priority of the threads of jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// The jobs give way to the shards.
    Low,
    Usual,
}

/// A kind of jobs, with its own limit. So jobs of one kind never wait behind those of another.
pub struct Jobs {
    places: Arc<Semaphore>,
    priority: Priority,
}

impl Jobs {
    /// At most `running_max` of these jobs run at the same time.
    pub fn new(running_max: u64, priority: Priority) -> Jobs {
        Jobs { places: Arc::new(Semaphore::new(running_max as usize)), priority }
    }

    /// Runs a job as soon as there is room for it.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.run_for(None, job).await
    }

    /// Runs the job that answers a request. Once it runs, its connection isn't closed to make room.
    pub async fn answer(
        &self,
        call: &Call,
        job: impl FnOnce() -> Response + Send + 'static,
    ) -> Response {
        self.run_for(Some(call), job).await.unwrap_or_else(Response::from)
    }

    async fn run_for<T: Send + 'static>(
        &self,
        call: Option<&Call>,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let place = self.places.clone().acquire_owned().await;
        if let Some(call) = call {
            call.begin_work();
        }
        let priority = self.priority;
        let (tell, told) = oneshot::channel();
        let thread = std::thread::Builder::new().name("http-job".to_owned());
        let started = thread.stack_size(STACK_BYTES).spawn(move || {
            if priority == Priority::Low {
                host::lower_thread_priority();
            }
            let _ = tell.send(job());
            // A job keeps its place until it ends, even if its client goes.
            drop(place);
        });
        started.map_err(|error| Refusal::new(503, format!("no thread starts: {error}")))?;
        told.await.map_err(|_| Refusal::new(500, "the request's thread has ended early"))
    }
}
