//! The registry's port. Its thread answers known ids itself, and leaves all other work to jobs.

use std::os::fd::RawFd;
use std::time::Duration;

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

use super::api::{Api, BlockingWork, Host, Problem, Rights, RoutedRequest};
use super::audit::{Author, Failures};
use super::limits::{REGISTRY_BODY_BYTES_MAX, REGISTRY_WAITS_MAX};
use crate::shared::brokers::Brokers;
use crate::shared::entrance::Entrance;
use crate::shared::limits::PORT_CLIENT_TIMEOUT;
use crate::shared::responses::refused;
use crate::shared::{self, Port};
use hutong_node::config::RestConfig;
use hutong_node::config::port_memory::PortMemory;
use hutong_node::http::{Call, Jobs, Priority, Refusal, Request, Response, Site};
use hutong_tls::server::Handshake;

/// All that the requests with one login share.
struct RegistryCaller {
    brokers: Brokers,
    rights: Rights,
}

impl shared::LoginState for RegistryCaller {
    fn new(brokers: Brokers) -> RegistryCaller {
        RegistryCaller { brokers, rights: Rights::default() }
    }

    fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    fn tidy(&self) -> bool {
        self.rights.tidy();
        self.brokers.tidy()
    }
}

/// The port of the schema registry.
pub struct RegistryPort {
    port: Port<RegistryCaller>,
    waits: Jobs,
    reads: Jobs,
    decisions: Jobs,
    failures: Failures,
    bodies_bytes_max: usize,
}

impl RegistryPort {
    pub fn new(config: RestConfig, entrance: Entrance, memory: PortMemory) -> RegistryPort {
        let decisions = memory.registry_decisions as u64;
        RegistryPort {
            port: Port::new(config, entrance),
            // Jobs take the state's lock. With a low priority, they could hold up look-ups.
            waits: Jobs::new(REGISTRY_WAITS_MAX, Priority::Usual),
            reads: Jobs::new(decisions.div_ceil(2), Priority::Usual),
            decisions: Jobs::new(decisions, Priority::Usual),
            failures: Failures::default(),
            bodies_bytes_max: memory.registry_bodies,
        }
    }

    async fn route(&self, request: &Request, mut call: Call) -> Result<Response, Refusal> {
        let caller = self.port.logins.caller(request, call.connected()).await?;
        let asked = match RoutedRequest::new(&request.method, &request.path, &request.query) {
            Ok(asked) => asked,
            Err(problem) => return Ok(problem.into()),
        };
        let host = OnPort { site: self, brokers: &caller.brokers };
        let schemas = &self.port.node.entrance.facts.schemas;
        let api = Api { schemas, host: &host, rights: &caller.rights };
        let is_change = asked.is_change();
        let answer = if request.method == "GET" {
            call.begin_work();
            api.read(asked).await
        } else {
            let body = call.body(REGISTRY_BODY_BYTES_MAX).await?;
            call.begin_work();
            Box::pin(api.write(asked, body, self.author(request))).await
        };
        Ok(answer.unwrap_or_else(|problem| {
            if is_change || problem.status == 403 {
                let kind = if problem.status == 403 { "denial" } else { "change" };
                let action = format!("{} {}", request.method, request.path);
                self.failures.add(&self.author(request), kind, &action, &problem.why);
            }
            problem.into()
        }))
    }

    fn author(&self, request: &Request) -> Author {
        Author {
            facts: self.port.node.entrance.facts.clone(),
            principal: self.port.logins.principal(request),
            host: request.route.client.to_string(),
        }
    }
}

impl Site for RegistryPort {
    const CLIENT_TIMEOUT: Duration = PORT_CLIENT_TIMEOUT;
    const HEADERS: &'static [(&'static str, &'static str)] = shared::HEADERS;

    fn clients_max(&self) -> usize {
        self.port.node.files.clients
    }

    fn admits(&self, descriptor: RawFd) -> bool {
        self.port.node.files.admits(descriptor)
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        refused(&refusal)
    }

    fn bodies_bytes_max(&self) -> usize {
        self.bodies_bytes_max
    }

    fn handshake(&self) -> Option<Handshake> {
        self.port.handshake()
    }

    async fn answer(&self, request: Request, call: Call) -> Response {
        self.port.answer(&request, self.route(&request, call)).await
    }

    fn tidy(&self) -> bool {
        self.port.logins.tidy() | self.failures.tidy(&self.port.node.entrance.facts)
    }
}

/// Waits without blocking the port's thread.
struct OnPort<'a> {
    site: &'a RegistryPort,
    brokers: &'a Brokers,
}

impl Host for OnPort<'_> {
    async fn metadata(&self, request: &MetadataRequest) -> Result<MetadataResponse, Problem> {
        Ok(self.brokers.metadata(self.brokers.node.first_broker(), request).await?)
    }

    async fn run<T: Send + 'static>(
        &self,
        work: BlockingWork,
        job: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let jobs = match work {
            BlockingWork::Wait => &self.site.waits,
            BlockingWork::Read => &self.site.reads,
            BlockingWork::Decide => &self.site.decisions,
        };
        jobs.run(job).await?
    }
}
