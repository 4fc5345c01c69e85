//! A client of the registry's port.

use std::io::{Read, Write};
use std::net::TcpStream;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::broker::Broker;
use crate::waiting::{LONG_PATIENCE, wait_for};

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
    /// Reads a whole response. `None` if it is cut off.
    pub fn of(answer: &str) -> Option<Reply> {
        let (head, body) = answer.split_once("\r\n\r\n")?;
        let body = serde_json::from_str(body).unwrap_or_else(|_| body.into());
        Some(Reply { status: head.get(9..12)?.parse().ok()?, head: head.to_owned(), body })
    }

    /// The body of a response with the status 200.
    #[track_caller]
    pub fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        self.body
    }

    /// Checks the `error_code`, the status with which that begins, and the message.
    #[track_caller]
    pub fn expect(&self, code: u32, words: &str) {
        let message = self.body["message"].as_str().unwrap_or_default();
        let has_code =
            self.body["error_code"] == code && code.to_string()[..3] == self.status.to_string();
        assert!(has_code && message.contains(words), "{code} {words}: {self:?}");
    }
}

impl Caller {
    pub fn at(broker: &Broker) -> Caller {
        let said = broker.said();
        let (_, rest) = said.rsplit_once("the schema registry at http").expect("it has the port");
        Caller { address: rest.split('/').nth(2).unwrap().to_owned(), headers: String::new() }
    }

    /// The same caller with one more header.
    pub fn with(&self, header: &str) -> Caller {
        Caller { address: self.address.clone(), headers: format!("{}{header}\r\n", self.headers) }
    }

    pub fn as_user(&self, user_and_password: &str) -> Caller {
        self.with(&format!("Authorization: Basic {}", STANDARD.encode(user_and_password)))
    }

    /// The text of a request. `line` is its method and its target.
    pub fn request(&self, line: &str, body: &Value) -> String {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let headers = &self.headers;
        let length = body.len();
        format!(
            "{line} HTTP/1.1\r\n{headers}Connection: close\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        )
    }

    /// Sends a request once. `None` if the node is down.
    pub fn try_send(&self, line: &str, body: &Value) -> Option<Reply> {
        let mut stream = TcpStream::connect(&self.address).ok()?;
        let mut answer = String::new();
        stream.set_read_timeout(Some(LONG_PATIENCE)).ok()?;
        stream.write_all(self.request(line, body).as_bytes()).ok()?;
        stream.read_to_string(&mut answer).ok()?;
        Reply::of(&answer)
    }

    /// Sends a request again as long as the node has no answer from its cluster.
    pub fn send(&self, line: &str, body: Value) -> Reply {
        let is_final = |reply: &Reply| reply.status != 503 && reply.body["error_code"] != 50002;
        wait_for(line, LONG_PATIENCE, || self.try_send(line, &body).filter(is_final))
    }

    pub fn get(&self, path: &str) -> Reply {
        self.send(&format!("GET {path}"), Value::Null)
    }

    pub fn delete(&self, path: &str) -> Reply {
        self.send(&format!("DELETE {path}"), Value::Null)
    }

    pub fn post(&self, subject: &str, body: Value) -> Reply {
        self.send(&format!("POST /subjects/{subject}/versions"), body)
    }

    /// Registers an Avro schema, and returns its id.
    #[track_caller]
    pub fn register(&self, subject: &str, schema: &str) -> u32 {
        self.post(subject, json!({ "schema": schema })).ok()["id"].as_u64().unwrap() as u32
    }

    /// The text of the schema with this id.
    #[track_caller]
    pub fn text(&self, id: u32) -> Value {
        self.get(&format!("/schemas/ids/{id}")).ok()["schema"].take()
    }
}
