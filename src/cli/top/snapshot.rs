//! The broker's numbers at one moment, read from its metrics endpoint.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use anyhow::{Error, Result, anyhow, ensure};
use hdrhistogram::Histogram;
use serde::Deserialize;
use ureq::Timeout;

use hutong_client::connection::Endpoint;
use hutong_node::metrics::families::Family;
use hutong_node::metrics::json;
use hutong_tls::https;

/// How long it may take to connect and to read the whole response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Connecting gives up a little earlier, so that the error can tell which of the two took too long.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(9900);
/// The largest response that is accepted.
const ANSWER_BYTES_MAX: u64 = 256 << 20;

/// All metrics at one moment.
pub struct Snapshot {
    /// When the request was sent.
    pub taken: Instant,
    metrics: BTreeMap<String, Metric>,
}

#[derive(Deserialize)]
struct MetricsAnswer {
    metrics: BTreeMap<String, Metric>,
}

#[derive(Deserialize)]
struct Metric {
    samples: Vec<MetricSample>,
}

#[derive(Deserialize)]
struct MetricSample {
    labels: BTreeMap<String, String>,
    #[serde(default)]
    value: f64,
    #[serde(default)]
    hdr: Option<String>,
}

impl Snapshot {
    /// Reads a broker's metrics.
    ///
    /// # Errors
    /// A message with the address, if nobody listens there or it is no broker's metrics endpoint.
    pub fn ask(at: &Endpoint) -> Result<Snapshot> {
        let taken = Instant::now();
        let body = get(at, "/snapshot.json")?;
        let answer: MetricsAnswer = serde_json::from_slice(&body)
            .map_err(|error| anyhow!("{at} did not answer as a broker does: {error}"))?;
        Ok(Snapshot { taken, metrics: answer.metrics })
    }

    /// Reads the metrics from the body of a response.
    #[cfg(test)]
    pub fn from_json(body: &str) -> Snapshot {
        let answer: MetricsAnswer = serde_json::from_str(body).unwrap();
        Snapshot { taken: Instant::now(), metrics: answer.metrics }
    }

    fn samples<'a>(
        &'a self,
        family: &Family,
        labels: &'a [(&'a str, &'a str)],
    ) -> impl Iterator<Item = &'a MetricSample> {
        let samples = self.metrics.get(family.name).map_or(&[][..], |metric| &metric.samples);
        samples.iter().filter(move |sample| {
            labels
                .iter()
                .all(|(name, value)| sample.labels.get(*name).is_some_and(|found| found == value))
        })
    }

    /// The sum of all samples with these labels. It is 0 if there are none.
    pub fn number(&self, family: &Family, labels: &[(&str, &str)]) -> f64 {
        self.samples(family, labels).map(|sample| sample.value).sum()
    }

    /// All samples, each with the values of these labels.
    pub fn labelled<'a, const N: usize>(
        &'a self,
        family: &Family,
        labels: [&'static str; N],
    ) -> impl Iterator<Item = ([&'a str; N], f64)> {
        let samples = self.samples(family, &[]);
        samples.map(move |sample| {
            let value = |label| sample.labels.get(label).map_or("", String::as_str);
            (labels.map(value), sample.value)
        })
    }

    /// The histogram with these labels, if there is one.
    pub fn histogram(&self, family: &Family, labels: &[(&str, &str)]) -> Option<Histogram<u64>> {
        json::decode(self.samples(family, labels).next()?.hdr.as_ref()?)
    }

    /// The different values of `label` among the samples with these labels, in the order of their
    /// appearance.
    pub fn values(&self, family: &Family, label: &str, labels: &[(&str, &str)]) -> Vec<String> {
        let mut values: Vec<String> = Vec::new();
        for sample in self.samples(family, labels) {
            if let Some(value) = sample.labels.get(label)
                && !values.contains(value)
            {
                values.push(value.clone());
            }
        }
        values
    }
}

fn get(at: &Endpoint, path: &str) -> Result<Vec<u8>> {
    // Plain HTTP needs no CAs, and an agent for loopback uses no proxy.
    let agent = https::agent(Some(Vec::new()), true, TIMEOUT);
    let request = agent.get(format!("http://{at}{path}")).header("Connection", "close");
    // The web UI requires this header in all requests for data.
    let request = request.header("Hutong-Session", "none");
    let request = request.config().timeout_connect(Some(CONNECT_TIMEOUT)).build();
    let mut response = request.call().map_err(|error| explain(at, error))?;
    ensure!(
        ![400, 401, 403].contains(&response.status().as_u16()),
        "{at} is no open metrics endpoint; if it is a web UI with TLS or a login, start the broker \
         with --metrics 127.0.0.1:9644"
    );
    ensure!(response.status() == 200 && response.body().content_length().is_some(), foreign(at));
    let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX);
    body.read_to_vec().map_err(|error| explain(at, error))
}

fn foreign(at: &Endpoint) -> Error {
    anyhow!("{at} is no metrics endpoint of a broker")
}

fn explain(at: &Endpoint, error: ureq::Error) -> Error {
    let cause = match error {
        ureq::Error::Timeout(Timeout::Connect) => anyhow!("connection timed out"),
        ureq::Error::Timeout(_) => {
            return anyhow!("{at} did not answer within {} seconds", TIMEOUT.as_secs());
        }
        ureq::Error::BodyExceedsLimit(_) => {
            return anyhow!(
                "{at} sent more than {ANSWER_BYTES_MAX} bytes: it is no metrics endpoint"
            );
        }
        ureq::Error::Protocol(_) | ureq::Error::LargeResponseHeader(..) => return foreign(at),
        ureq::Error::Io(error) => match error.kind() {
            ErrorKind::UnexpectedEof => return foreign(at),
            ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::BrokenPipe => {
                return Error::new(error).context(format!("{at} broke off"));
            }
            _ => Error::new(error),
        },
        error => Error::new(error),
    };
    cause.context(format!(
        "can't reach {at}: does the broker run, and is this the address of its web UI or of \
         --metrics"
    ))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    /// The body that is taken from a server with this answer.
    fn body_of(answer: &[u8]) -> Option<Vec<u8>> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = Endpoint { host: "127.0.0.1".into(), port: listener.local_addr().unwrap().port() };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut lines = BufReader::new(&stream).lines();
                while !lines.next().unwrap().unwrap().is_empty() {}
                stream.write_all(answer).unwrap();
            });
            let is_foreign =
                |error: &Error| assert_eq!(error.to_string(), foreign(&at).to_string());
            get(&at, "/").inspect_err(is_foreign).ok()
        })
    }

    #[test]
    fn only_whole_answers_count() {
        let answer = |length: usize| {
            format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\nbody").into_bytes()
        };
        assert_eq!(body_of(&answer(4)), Some(b"body".to_vec()));
        assert_eq!(body_of(&answer(5)), None);
        assert_eq!(body_of(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"), None);
        assert_eq!(body_of(b"SSH-2.0-OpenSSH"), None);
    }
}
