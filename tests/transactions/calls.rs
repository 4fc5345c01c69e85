//! Requests whose answers a test takes at once or later.

use std::marker::PhantomData;

use hutong::kafka::error_code::ErrorCode;
use hutong::model::ids::ConnectionId;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::protocol::{Request, StrBytes};

use crate::rig::Cluster;

/// Longer than a broker holds any request of a transaction.
pub const PATIENCE_MS: u64 = 12_000;

/// A request that was sent.
pub struct Call<R> {
    pub node: usize,
    pub connection: ConnectionId,
    version: i16,
    request: PhantomData<R>,
}

impl<R: Request> Call<R> {
    /// The answer, if it comes within this time.
    pub fn within(&self, cluster: &mut Cluster, milliseconds: u64) -> Option<R::Response> {
        cluster.answer::<R>(self.node, self.connection, self.version, milliseconds)
    }

    /// The answer, which must come.
    #[track_caller]
    pub fn answer(&self, cluster: &mut Cluster) -> R::Response {
        self.within(cluster, PATIENCE_MS).expect("an answer")
    }
}

/// A text in the type that a request needs.
pub fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.into()).into()
}

/// The value, unless the code is an error.
pub fn unless<T>(code: i16, value: T) -> Result<T, ErrorCode> {
    if code == 0 { Ok(value) } else { Err(ErrorCode(code)) }
}

impl Cluster {
    /// Sends a request on a new connection, and waits for the answer.
    #[track_caller]
    pub fn call<R: Request>(&mut self, node: usize, version: i16, request: &R) -> R::Response {
        self.begin_call(node, version, request).answer(self)
    }

    /// Sends a request on a new connection.
    pub fn begin_call<R: Request>(&mut self, node: usize, version: i16, request: &R) -> Call<R> {
        let connection = self.new_connection(node);
        self.begin_call_on(node, connection, version, request)
    }

    /// Sends a request on a connection that is open.
    pub fn begin_call_on<R: Request>(
        &mut self,
        node: usize,
        connection: ConnectionId,
        version: i16,
        request: &R,
    ) -> Call<R> {
        self.send_on(node, connection, version, request);
        Call { node, connection, version, request: PhantomData }
    }

    /// Changes a setting of a topic, or of the cluster.
    pub fn set(&mut self, topic: Option<&str>, name: &str, value: &str) -> Result<(), ErrorCode> {
        let config = AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)));
        let resource = AlterConfigsResource::default()
            .with_resource_type(if topic.is_some() { 2 } else { 4 })
            .with_resource_name(text(topic.unwrap_or("")))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let (node, _) = self.shards().next().expect("a node runs");
        let code = self.call(node, 1, &request).responses[0].error_code;
        self.run_ms(10);
        unless(code, ())
    }
}
