//! Answers the requests of the registry's API, with the rights of their caller.
//!
//! - `routes`: finds out what a request asks for
//! - `rights`: asks the brokers what a caller may do, and remembers that for a moment
//! - `access`: which right an answer needs
//! - `ids`, `reads`: the answers to GET
//! - `writes`, `store`: the other answers, and how a change gets into the topic
//! - `answers`: the bodies of responses and refusals

mod access;
mod answers;
mod ids;
mod reads;
mod rights;
mod routes;
mod store;
mod writes;

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

pub use answers::Problem;
use hutong_node::registry::Schemas;
pub use rights::Rights;
pub use routes::RoutedRequest;

/// A kind of work that blocks. Work of one kind never waits behind that of another.
#[derive(Clone, Copy)]
pub enum BlockingWork {
    /// Waits for the end of the topic, which takes long without a majority.
    Wait,
    /// Makes an answer from memory, such as a list.
    Read,
    /// Parses, compares or writes.
    Decide,
}

/// How the API reaches a broker, and where it may block.
pub trait Host {
    /// Asks a broker with the caller's login.
    async fn metadata(&self, request: &MetadataRequest) -> Result<MetadataResponse, Problem>;

    /// Runs work that blocks.
    async fn run<T: Send + 'static>(
        &self,
        work: BlockingWork,
        job: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem>;
}

/// The API for one caller.
pub struct Api<'a, H> {
    pub schemas: &'a Schemas,
    pub host: &'a H,
    pub rights: &'a Rights,
}
