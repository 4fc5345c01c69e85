//! The metrics of a running mirror.

use std::fmt::Write;
use std::net::TcpListener;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};

use hutong_client::connection::Endpoint;
use hutong_client::mirror::run::{Mirror, TopicProgress};
use hutong_client::records::now_ms;
use hutong_node::http::{Call, Request, Response, Server, Site};
use hutong_node::metrics::METRICS_CLIENTS_MAX;
use hutong_node::metrics::text::{CONTENT_TYPE, escape_label};

/// A gauge that is reported for each mirrored topic.
struct Gauge {
    name: &'static str,
    help: &'static str,
    value: fn(&TopicProgress) -> f64,
}

const OF_TOPICS: [Gauge; 4] = [
    Gauge {
        name: "lag_records",
        help: "Offsets that are left to copy.",
        value: |topic| topic.lag as f64,
    },
    Gauge {
        name: "lag_seconds",
        help: "The copy has all that the source had so long ago.",
        value: |topic| age(topic.complete_at_ms),
    },
    Gauge {
        name: "waiting_partitions",
        help: "Partitions that wait for a broker.",
        value: |topic| topic.waiting as f64,
    },
    Gauge {
        name: "stopped_partitions",
        help: "Partitions that wait for an operator.",
        value: |topic| topic.stopped as f64,
    },
];

/// The metrics of a mirror, shared between its main loop and the thread of the HTTP server.
#[derive(Clone, Default)]
pub struct Metrics(Arc<Mutex<Figures>>);

#[derive(Default)]
struct Figures {
    topics: Vec<TopicProgress>,
    written_bytes: u64,
    groups_at_ms: Option<i64>,
}

/// Ages are computed for each scrape, so that they grow while the mirror hangs.
fn age(at_ms: i64) -> f64 {
    (now_ms() - at_ms).max(0) as f64 / 1e3
}

impl Metrics {
    /// Starts an HTTP server that answers `GET /metrics` at this address.
    pub fn serve(at: &Endpoint) -> Result<Metrics> {
        let metrics = Metrics::default();
        let site = metrics.clone();
        TcpListener::bind((at.host.as_str(), at.port))
            .and_then(|listener| Server::new("metrics", listener, || site).start())
            .with_context(|| format!("can't serve --metrics at {at}"))?;
        Ok(metrics)
    }

    /// Copies the mirror's current figures, so that the next scrape reports them.
    pub fn update(&self, mirror: &Mirror, has_worked: bool, has_groups: bool) {
        let mut figures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        figures.written_bytes = mirror.written_bytes();
        figures.groups_at_ms = has_groups.then_some(mirror.groups_at_ms);
        if has_worked {
            figures.topics.clone_from(&mirror.progress);
        }
    }

    fn render(&self) -> String {
        let figures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut text = String::new();
        let mut family = |name: &str, kind: &str, help: &str, samples: Vec<(String, f64)>| {
            let name = format!("hutong_mirror_{name}");
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
            for (labels, value) in samples {
                let _ = writeln!(text, "{name}{labels} {value}");
            }
        };
        for Gauge { name, help, value } in OF_TOPICS {
            let labels = |progress: &TopicProgress| {
                format!("{{topic=\"{}\"}}", escape_label(&progress.topic))
            };
            let samples = figures.topics.iter().map(|progress| (labels(progress), value(progress)));
            family(name, "gauge", help, samples.collect());
        }
        let ages = Vec::from_iter(figures.groups_at_ms.map(|at| (String::new(), age(at))));
        family(
            "groups_lag_seconds",
            "gauge",
            "The age of the copied offsets of consumer groups.",
            ages,
        );
        let bytes = vec![(String::new(), figures.written_bytes as f64)];
        family("written_bytes_total", "counter", "Bytes that the target has taken.", bytes);
        text
    }
}

impl Site for Metrics {
    const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

    fn clients_max(&self) -> usize {
        METRICS_CLIENTS_MAX
    }

    async fn answer(&self, request: Request, _: Call) -> Response {
        match (request.method.as_str(), request.path.as_str()) {
            ("GET", "/metrics") => Response::ok(CONTENT_TYPE, self.render()),
            ("GET", _) => Response::error(404, "a mirror only has /metrics\n"),
            _ => Response::only_get(),
        }
    }
}
