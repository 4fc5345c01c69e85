//! A client of the port for records. It checks each response against the OpenAPI file.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::broker::Broker;
use crate::waiting::{PATIENCE, wait_for};

pub static OPENAPI: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../../src/http/records/openapi.json")).unwrap()
});

/// The flags with which a broker serves records over HTTP.
pub fn with_http(flags: &str) -> Vec<&str> {
    flags.split_whitespace().chain(["--http", "127.0.0.1:0"]).collect()
}

#[derive(Clone)]
pub struct Caller {
    pub address: String,
    /// The lines of further headers.
    headers: String,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub head: String,
    pub body: Value,
}

impl Reply {
    /// The body of a response with the status 200.
    #[track_caller]
    pub fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        self.body
    }

    #[track_caller]
    pub fn expect(&self, status: u16, words: &str) {
        let message = self.body["message"].as_str().unwrap_or_default();
        assert!(self.status == status && message.contains(words), "{status} {words}: {self:?}");
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

impl Caller {
    pub fn at(broker: &Broker) -> Caller {
        let said = broker.said();
        let (_, rest) = said.rsplit_once("records over HTTP at http").expect("it has the port");
        Caller { address: rest.split('/').nth(2).unwrap().to_owned(), headers: String::new() }
    }

    /// The same caller with one more header.
    pub fn with(&self, header: &str) -> Caller {
        Caller { address: self.address.clone(), headers: format!("{}{header}\r\n", self.headers) }
    }

    pub fn as_user(&self, user_and_password: &str) -> Caller {
        self.with(&format!("Authorization: Basic {}", STANDARD.encode(user_and_password)))
    }

    /// The bytes of a request. `line` is its method and its target.
    pub fn request(&self, line: &str, body: &[u8]) -> Vec<u8> {
        let headers = &self.headers;
        let length = body.len();
        [format!("{line} HTTP/1.1\r\n{headers}Content-Length: {length}\r\n\r\n").as_bytes(), body]
            .concat()
    }

    /// Sends a request once, on a new connection.
    pub fn try_send(&self, line: &str, body: &[u8]) -> Reply {
        reply_to(line, &self.raw_answer(line, body))
    }

    /// Like [`Caller::try_send`], but the answer isn't parsed, which is slow for large ones.
    pub fn raw_answer(&self, line: &str, body: &[u8]) -> String {
        // A caller that closed its side of the connection would end its long poll.
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        // The port may close the connection before it has read all of a bad request.
        let _ = stream.write_all(&self.with("Connection: close").request(line, body));
        let mut answer = String::new();
        let _ = stream.read_to_string(&mut answer);
        answer
    }

    /// Sends a request again as long as the answer is that nothing was done.
    pub fn send(&self, line: &str, body: &[u8]) -> Reply {
        wait_for(line, PATIENCE, || {
            Some(self.try_send(line, body)).filter(|reply| reply.status != 503)
        })
    }

    pub fn post(&self, path: &str, body: impl AsRef<[u8]>) -> Reply {
        self.send(&format!("POST /topics/{path}"), body.as_ref())
    }

    pub fn get(&self, path: &str) -> Reply {
        self.send(&format!("GET /topics/{path}"), b"")
    }

    /// Reads from where `query` says to the end. Returns the records, and the cursor behind them.
    pub fn read_all(&self, topic: &str, query: &str) -> (Vec<Value>, String) {
        let mut all = Vec::new();
        let mut query = query.to_owned();
        loop {
            let read = self.get(&format!("{topic}/records?{query}")).ok();
            query = format!("cursor={}", read["next"].as_str().unwrap());
            match &read["records"].as_array().unwrap()[..] {
                [] => return (all, query),
                records => all.extend_from_slice(records),
            }
        }
    }
}

/// Reads a response, and checks that the OpenAPI file describes it.
pub fn reply_to(line: &str, answer: &str) -> Reply {
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{answer:?}"));
    let status = &head[9..12];
    let body = serde_json::from_str(body).unwrap_or_default();
    let reply = Reply { status: status.parse().unwrap(), head: head.to_owned(), body };
    let (method, target) = line.split_once(' ').unwrap();
    let steps = Vec::from_iter(target.split('?').next().unwrap().split('/'));
    let is_asked = |(pattern, _): &(&String, &Value)| {
        let fits = |(own, step): (&str, &&str)| own == *step || own.starts_with('{');
        pattern.split('/').count() == steps.len() && pattern.split('/').zip(&steps).all(fits)
    };
    let path = OPENAPI["paths"].as_object().unwrap().iter().find(is_asked);
    if let Some(operation) = path.and_then(|(_, path)| path.get(method.to_lowercase())) {
        let content = &resolved(&operation["responses"][status])["content"];
        let schema = &content[reply.header("Content-Type").unwrap()]["schema"];
        assert!(fits(&reply.body, schema), "openapi.json doesn't describe {line}: {answer:.2000}");
    }
    reply
}

pub fn resolved(part: &Value) -> &Value {
    part["$ref"].as_str().map_or(part, |path| OPENAPI.pointer(&path[1..]).unwrap())
}

/// Whether a value has the schema's type and fields, and no other fields.
fn fits(value: &Value, schema: &Value) -> bool {
    let schema = resolved(schema);
    let (kind, has_parts) = match value {
        Value::Null => ("null", true),
        Value::Bool(_) => ("boolean", true),
        Value::Number(_) => ("integer", true),
        Value::String(_) => ("string", true),
        Value::Array(items) => ("array", items.iter().all(|item| fits(item, &schema["items"]))),
        Value::Object(fields) => {
            let mut required = schema["required"].as_array().into_iter().flatten();
            let known = &schema["properties"];
            let are_known =
                known.is_null() || fields.iter().all(|(name, it)| fits(it, &known[name]));
            (
                "object",
                are_known && required.all(|name| fields.contains_key(name.as_str().unwrap())),
            )
        }
    };
    let kinds = &schema["type"];
    has_parts && (kinds == kind || kinds.as_array().is_some_and(|all| all.contains(&kind.into())))
}

/// The values of records, which must be text.
pub fn values(records: &[Value]) -> Vec<&str> {
    records.iter().map(|record| record["value"].as_str().unwrap()).collect()
}
