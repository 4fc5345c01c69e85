//! Takes a caller's request, finds out what it asks for and who sent it, and passes it on.

use std::os::fd::RawFd;
use std::rc::Rc;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::answers::{WriteForm, bad};
use super::forms::{self, Embedded, OF_VALUE};
use super::limits::REST_BODY_BYTES_MAX;
use super::query::Query;
use super::read::{OF_READ, ReadOptions, Reads};
use super::topics::RecentTopics;
use super::write::Writers;
use crate::shared::brokers::Brokers;
use crate::shared::entrance::Entrance;
use crate::shared::limits::PORT_CLIENT_TIMEOUT;
use crate::shared::responses::{JSON, refused, response};
use crate::shared::{self, Port, matches};
use hutong_client::cluster::metadata_request;
use hutong_node::config::RestConfig;
use hutong_node::http::{Call, Refusal, Request, Response, Site};
use hutong_tls::server::Handshake;

/// What a request asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Write(WriteForm),
    Read,
    Topics,
    Brokers,
    Describe,
}

/// The method, the path, the action and the parameters of each route. `openapi.json` has the same.
const ROUTES: [(&str, &str, Action, &[&str]); 8] = [
    ("POST", "/topics/{topic}/records", Action::Write(WriteForm::Value), OF_VALUE),
    ("POST", "/topics/{topic}/batch", Action::Write(WriteForm::Batch), &[]),
    ("POST", "/topics/{topic}", Action::Write(WriteForm::Version2), &[]),
    ("POST", "/topics/{topic}/partitions/{partition}", Action::Write(WriteForm::Version2), &[]),
    ("GET", "/topics/{topic}/records", Action::Read, OF_READ),
    ("GET", "/topics", Action::Topics, &[]),
    ("GET", "/brokers", Action::Brokers, &[]),
    ("GET", "/openapi.json", Action::Describe, &[]),
];

/// All that the requests with one login share.
struct RecordsCaller {
    topics: Rc<RecentTopics>,
    writers: Writers,
}

impl shared::LoginState for RecordsCaller {
    fn new(brokers: Brokers) -> RecordsCaller {
        RecordsCaller { topics: Rc::new(RecentTopics::new(brokers)), writers: Writers::default() }
    }

    fn brokers(&self) -> &Brokers {
        &self.topics.brokers
    }

    fn tidy(&self) -> bool {
        self.topics.tidy() | self.writers.tidy()
    }
}

/// The port for records over HTTP.
pub struct Rest {
    port: Port<RecordsCaller>,
    reads: Reads,
    /// The most bytes of all large bodies together.
    room: usize,
}

impl Rest {
    pub fn new(config: RestConfig, entrance: Entrance, room: usize) -> Rest {
        let port = Port::new(config, entrance);
        Rest { reads: Reads::new(port.node.files.clients, room), port, room }
    }

    async fn route(&self, request: &Request, mut call: Call) -> Result<Response, Refusal> {
        let is_asked = |(method, path, ..): &&(&str, &str, Action, &[&str])| {
            *method == request.method && matches(path, &request.path)
        };
        let Some(&(_, _, action, parameters)) = ROUTES.iter().find(is_asked) else {
            return Ok(no_route(&request.path));
        };
        let mut query = Query::new(&request.query, parameters)?;
        if action == Action::Describe {
            return Ok(Response::new(200, JSON, include_str!("openapi.json").into()));
        }
        let caller = self.port.logins.caller(request, call.connected()).await?;
        let mut steps = request.path.split('/');
        let topic = percent_decode_str(steps.nth(2).unwrap_or_default()).decode_utf8_lossy();
        let Action::Write(form) = action else {
            call.begin_work();
            return match action {
                Action::Read => {
                    let asked = ReadOptions::new(&mut query)?;
                    Box::pin(self.reads.read(&call, &caller.topics, &topic, asked)).await
                }
                _ => Box::pin(self.list(&caller, action)).await,
            };
        };
        // Half of the room is left for the records that a body turns into.
        let bytes_max = REST_BODY_BYTES_MAX.min(self.room / 2);
        query.add_headers(request, parameters)?;
        forms::check_encoding(request)?;
        let entries = match form {
            WriteForm::Value => forms::value(&mut query, call.body(bytes_max).await?)?,
            WriteForm::Batch => forms::batch(&call.body(bytes_max).await?)?,
            WriteForm::Version2 => {
                let partition = steps.nth(1).map(str::parse::<i32>).transpose();
                let partition = partition.map_err(|_| bad("the path's partition is no number"))?;
                forms::version_2(Embedded::of(request)?, partition, &call.body(bytes_max).await?)?
            }
        };
        call.hold(forms::overhead(&entries).min(bytes_max))?;
        call.begin_work();
        Ok(caller.writers.write(&caller.topics, &topic, entries).await?.response(form))
    }

    /// Lists the topics that the caller may see, or the brokers, as Confluent's API does.
    async fn list(&self, caller: &RecordsCaller, action: Action) -> Result<Response, Refusal> {
        let request = metadata_request((action == Action::Brokers).then_some(&[][..]), false);
        let told = caller.topics.brokers.metadata(self.port.node.first_broker(), &request).await?;
        let list: Value = match action {
            Action::Brokers => {
                let ids = told.brokers.iter().map(|broker| *broker.node_id);
                json!({ "brokers": Vec::from_iter(ids) })
            }
            _ => {
                told.topics.iter().filter_map(|topic| Some(topic.name.as_ref()?.as_str())).collect()
            }
        };
        Ok(response(200, JSON, list.to_string().into_bytes()))
    }
}

impl Site for Rest {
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
        self.room
    }

    fn handshake(&self) -> Option<Handshake> {
        self.port.handshake()
    }

    async fn answer(&self, request: Request, call: Call) -> Response {
        self.port.answer(&request, self.route(&request, call)).await
    }

    fn tidy(&self) -> bool {
        self.port.logins.tidy()
    }
}

fn no_route(path: &str) -> Response {
    let methods = ROUTES.iter().filter(|(_, pattern, ..)| matches(pattern, path));
    let methods = Vec::from_iter(methods.map(|(method, ..)| *method)).join(", ");
    if !methods.is_empty() {
        let refusal = Refusal::new(405, format!("this path takes only {methods}"));
        return refused(&refusal).with_header("allow", &methods.replace("GET", "GET, HEAD"));
    }
    let why = match path.starts_with("/consumers") {
        true => "there are no consumer instances: read with a cursor at /topics/NAME/records, or \
                 let 'hutong consume --queue GROUP --post URL' send jobs to you"
            .to_owned(),
        false => {
            let routes = ROUTES.map(|(method, path, ..)| format!("{method} {path}"));
            format!("there is no such path: this port has {}", routes.join(", "))
        }
    };
    refused(&Refusal::new(404, why))
}
