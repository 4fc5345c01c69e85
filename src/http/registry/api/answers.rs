//! The bodies of responses and refusals.

use serde::Serialize;
use serde_json::json;

use hutong_node::http::{self, Response};
use hutong_node::registry::Failure;
use hutong_schema::registry::{Code, Refusal};

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// The outcome of a request.
pub type ApiAnswer = Result<Response, Problem>;

/// Why a request isn't carried out.
#[derive(Debug)]
pub struct Problem {
    pub status: u16,
    /// The status, or the status followed by two digits that say more.
    code: u32,
    pub why: String,
}

impl Problem {
    pub fn new(status: u16, why: impl Into<String>) -> Problem {
        Problem { status, code: status.into(), why: why.into() }
    }
}

impl From<Refusal> for Problem {
    fn from(Refusal { code, why }: Refusal) -> Problem {
        let code = code as u32;
        Problem { status: (if code < 1000 { code } else { code / 100 }) as u16, code, why }
    }
}

impl From<http::Refusal> for Problem {
    fn from(refusal: http::Refusal) -> Problem {
        Problem::new(refusal.status, refusal.why)
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Problem {
        let code = match failure {
            Failure::Unavailable(_) => Code::Timeout,
            Failure::NoSpace(_) => Code::Store,
            Failure::Refused(_) => Code::NotPermitted,
        };
        code.because(failure.to_string()).into()
    }
}

impl From<Problem> for Response {
    fn from(Problem { status, code, why }: Problem) -> Response {
        let body = json!({ "error_code": code, "message": why });
        Response::new(status, CONTENT_TYPE, body.to_string().into())
    }
}

/// A successful response with this value as JSON.
pub fn ok(value: &impl Serialize) -> ApiAnswer {
    let body = serde_json::to_vec(value).map_err(|error| Problem::new(500, error.to_string()))?;
    Ok(Response::new(200, CONTENT_TYPE, body.into()))
}

/// A successful response that is the text of a schema.
pub fn text(schema: &str) -> ApiAnswer {
    Ok(Response::ok(CONTENT_TYPE, schema.to_owned()))
}
