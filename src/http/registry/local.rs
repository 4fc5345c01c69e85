//! The registry's reads within the node's process, whether or not its port is open.

use std::cell::RefCell;

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

use super::api::{Api, BlockingWork, Host, Problem, Rights, RoutedRequest};
use hutong_client::cluster::Cluster;
use hutong_node::http::{Refusal, Response};
use hutong_node::metrics::NodeFacts;
use hutong_node::registry::Schemas;

/// The built-in registry, for code that runs on a thread which may block.
#[derive(Clone)]
pub(crate) struct Local {
    schemas: Schemas,
}

impl Local {
    pub fn new(facts: &NodeFacts) -> Local {
        Local { schemas: facts.schemas.clone() }
    }

    /// The status and the body with which the port would answer a GET by the user of `cluster`.
    pub fn get(&self, path_and_query: &str, cluster: &mut Cluster) -> (u16, Vec<u8>) {
        let (path, query) = path_and_query.split_once('?').unwrap_or((path_and_query, ""));
        let host = OwnThread(RefCell::new(cluster));
        let rights = Rights::default();
        let api = Api { schemas: &self.schemas, host: &host, rights: &rights };
        let answer = async { api.read(RoutedRequest::new("GET", path, query)?).await };
        let response = futures_lite::future::block_on(answer).unwrap_or_else(Response::from);
        (response.status, response.body.into())
    }
}

/// Does all work on the calling thread, with a visitor's connection.
struct OwnThread<'a>(RefCell<&'a mut Cluster>);

impl Host for OwnThread<'_> {
    async fn metadata(&self, request: &MetadataRequest) -> Result<MetadataResponse, Problem> {
        let answer = self.0.borrow_mut().any().send(request);
        answer.map_err(|error| Refusal::new(503, error.to_string()).into())
    }

    async fn run<T: Send + 'static>(
        &self,
        _: BlockingWork,
        job: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        job()
    }
}
