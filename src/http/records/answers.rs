//! The statuses and bodies of responses.
//!
//! A write has one of three fates. With 200 it is durable. With 504 it is unknown, and may still
//! appear. With any other status it was certainly not written. Only a request whose records have
//! different fates gets 500.
//!
//! A request with a failed record never gets 200, because callers such as log shippers only look at
//! the status. There is no `Idempotency-Key`, since all nodes would have to remember the keys.

use std::io::Write;

use kafka_protocol::protocol::StrBytes;
use serde_json::json;

use crate::shared::responses::{JSON, refused, response};
use hutong_client::connection::{is_denial, server_error};
use hutong_node::http::{Refusal, Response};
use hutong_protocol::kafka::error_code::ErrorCode;

const VERSION_2: &str = "application/vnd.kafka.v2+json";

/// The status of a write that may or may not have happened.
pub const UNKNOWN: u16 = 504;

/// A record's offset, or why it has none.
pub type RecordFate = Result<i64, Refusal>;

/// The fates of a request's records. Records that went into a batch together are a *part*.
pub struct WriteResults {
    /// The partition of each part, and the fate of its first record.
    pub parts: Vec<(i32, RecordFate)>,
    /// For each record, its part and its index there.
    pub places: Vec<(usize, usize)>,
}

/// The form of a request that writes, and of its response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WriteForm {
    Value,
    Batch,
    Version2,
}

/// A request that is wrong in itself.
pub fn bad(why: impl Into<String>) -> Refusal {
    Refusal::new(400, why)
}

/// Whether the same request would be refused again.
pub fn is_final(refusal: &Refusal) -> bool {
    refusal.status < 500 && refusal.status != 429
}

/// Turns the error code of a broker into a refusal.
pub fn check(code: i16, message: Option<&StrBytes>) -> Result<(), Refusal> {
    let status = match ErrorCode(code) {
        ErrorCode::NONE => return Ok(()),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED if message.is_none() => {
            let why = "an ACL is missing, or denies this: reading needs the right READ on the \
                       topic, writing needs WRITE, and a new topic CREATE; see 'hutong acl \
                       explain' and 'hutong acl allow'";
            return Err(Refusal::new(403, why));
        }
        code if is_denial(code) => 403,
        ErrorCode::POLICY_VIOLATION => 409,
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => 413,
        ErrorCode::INVALID_RECORD => 422,
        // The port has checked the timestamps by the same rules, so the caller isn't at fault.
        ErrorCode::INVALID_TIMESTAMP => {
            let why = "the clocks of this node and of the partition's leader disagree, so nothing \
                       was written: try again, and set the wrong clock right";
            return Err(Refusal::new(503, why));
        }
        _ => 503,
    };
    Err(Refusal::new(status, server_error(code, message)))
}

impl WriteResults {
    /// The response, with the fate of each record.
    pub fn response(&self, form: WriteForm) -> Response {
        let failure = self.failure();
        let mut body = Vec::with_capacity(128 + 64 * self.places.len());
        match (form, &failure) {
            (WriteForm::Value, Some(failure)) => return refused(failure),
            (WriteForm::Value, None) => {
                self.put_record(&mut body, form, self.places[0]);
                return response(200, JSON, body);
            }
            _ => body.push(b'{'),
        }
        if let Some(Refusal { status, why }) = &failure {
            let _ = write!(body, r#""error_code":{status},"message":{},"#, json!(why));
        }
        if form == WriteForm::Version2 {
            body.extend_from_slice(br#""key_schema_id":null,"value_schema_id":null,"#);
        }
        body.extend_from_slice(br#""offsets":["#);
        for (number, place) in self.places.iter().enumerate() {
            body.extend((number > 0).then_some(b','));
            self.put_record(&mut body, form, *place);
        }
        body.extend_from_slice(b"]}");
        let content_type = if form == WriteForm::Version2 { VERSION_2 } else { JSON };
        response(failure.map_or(200, |failure| failure.status), content_type, body)
    }

    /// The status and the reason of the whole request, unless all its records are written.
    fn failure(&self) -> Option<Refusal> {
        let failures = self.parts.iter().filter_map(|(_, fate)| fate.as_ref().err());
        let worst =
            failures.max_by_key(|failure| (failure.status == UNKNOWN, is_final(failure)))?;
        let written = self.places.iter().filter(|(part, _)| self.parts[*part].1.is_ok()).count();
        Some(match written {
            0 => worst.clone(),
            _ => {
                let all = self.places.len();
                let why = &worst.why;
                let said =
                    format!("only {written} of {all} records are written (see offsets): {why}");
                Refusal::new(500, said)
            }
        })
    }

    fn put_record(&self, body: &mut Vec<u8>, form: WriteForm, (part, index): (usize, usize)) {
        let (partition, fate) = &self.parts[part];
        let _ = match (fate, form) {
            (Ok(first), _) => {
                body.extend_from_slice(br#"{"partition":"#);
                put_number(body, (*partition).into());
                body.extend_from_slice(br#","offset":"#);
                put_number(body, first + index as i64);
                body.write_all(match form {
                    WriteForm::Version2 => br#","error_code":null,"error":null}"#,
                    _ => b"}",
                })
            }
            (Err(refusal), _) => {
                let status = refusal.status;
                let error = &refusal.why;
                let mut told = json!({
                    "partition": partition, "offset": null, "status": status, "error": error
                });
                if form == WriteForm::Version2 {
                    // Confluent's codes tell errors that are final from those that may pass.
                    told["error_code"] = (if is_final(refusal) { 1 } else { 2 }).into();
                }
                write!(body, "{told}")
            }
        };
    }
}

/// This is several times faster than `write!`.
fn put_number(body: &mut Vec<u8>, number: i64) {
    let _ = serde_json::to_writer(body, &number);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_only_denies_a_write_if_no_record_can_be_there() {
        for (statuses, of_all) in [
            ([200, 200], 200),
            ([200, 503], 500),
            ([504, 200], 500),
            ([503, 504], 504),
            ([504, 422], 504),
            ([422, 503], 422),
            ([503, 503], 503),
        ] {
            let fate = |status| if status == 200 { Ok(7) } else { Err(Refusal::new(status, "\"")) };
            let parts = statuses.map(|status| (0, fate(status))).to_vec();
            let written = WriteResults { parts, places: vec![(0, 0), (1, 0), (0, 1)] };
            for form in [WriteForm::Batch, WriteForm::Version2] {
                let response = written.response(form);
                let body: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
                assert_eq!(response.status, of_all, "{statuses:?}");
                assert_eq!(body["offsets"][2]["offset"] == 8, statuses[0] == 200);
            }
        }
    }
}
