//! Asks the web UI as its scripts do.

use std::process::Command;

use serde_json::Value;

use crate::broker::Broker;
use crate::program::{HUTONG, Ran};
use crate::scrape::exchange;
use crate::waiting::{PATIENCE, wait_for, wait_until};

/// One tab of a browser.
pub struct Browser {
    pub address: String,
    pub token: String,
}

impl Browser {
    pub fn at(broker: &Broker) -> Browser {
        let said = broker.said();
        let (_, rest) = said.rsplit_once("web UI at ").expect("it has a page");
        let (_, rest) = rest.split_once("://").unwrap();
        Browser { address: rest.split('/').next().unwrap().to_owned(), token: "none".into() }
    }

    /// The status and the body of the response.
    pub fn send(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let Browser { address, token } = self;
        let request = format!(
            "{method} /api/{path} HTTP/1.1\r\nHost: {address}\r\nHutong-Session: \
             {token}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let answer = exchange(address, request.as_bytes());
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{answer:?}"));
        (head[9..12].parse().unwrap(), body.to_owned())
    }

    /// Like `send`, but waits while the cluster is busy.
    pub fn insist(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        wait_for(path, PATIENCE, || Some(self.send(method, path, body)).filter(|it| it.0 != 503))
    }

    pub fn status(&self, path: &str) -> u16 {
        self.insist("GET", path, "").0
    }

    pub fn get(&self, path: &str) -> Value {
        let (status, body) = self.insist("GET", path, "");
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Makes a change, and returns the status.
    pub fn change(&self, name: &str, form: &str) -> u16 {
        let (status, body) = self.insist("POST", &format!("change/{name}"), form);
        eprintln!("{name}: {body}");
        status
    }

    /// Returns the status.
    pub fn log_in(&mut self, user: &str, password: &str) -> u16 {
        let form = format!("mechanism=SCRAM-SHA-512&user={user}&password={password}");
        let (status, body) = self.insist("POST", "session", &form);
        if let Ok(answer) = serde_json::from_str::<Value>(&body) {
            self.token = answer["token"].as_str().unwrap().to_owned();
        }
        status
    }
}

/// One field of each object in a list.
pub fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

/// Runs a command against a broker, until the cluster is ready for it.
pub fn hutong(broker: &Broker, line: &str) {
    wait_until(line, PATIENCE, || {
        let mut command = Command::new(HUTONG);
        command.args(line.split_whitespace()).env("HUTONG_BOOTSTRAP", broker.address());
        let ran = Ran::of(&mut command);
        eprint!("{}", ran.err);
        assert_ne!(ran.code, 2, "{line}");
        ran.is_ok()
    });
}
