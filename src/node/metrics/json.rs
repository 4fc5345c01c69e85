//! A page of metrics as JSON, with complete histograms. `hutong top` reads it, and other tools that
//! need more than buckets can, too.
//!
//! The form is `{"metrics": {"NAME": {"type": "counter", "samples": [{"labels": {...}, "value":
//! 1}]}}}`. Instead of `value`, a histogram has `hdr`. That is HdrHistogram's V2 encoding in
//! base64, which its libraries in other languages can read as well. Durations in it are
//! nanoseconds.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer, V2Serializer};
use serde::Serialize;

use super::collect::{MetricSample, Number, Page, Value};
use super::families::FAMILIES;

/// A metric as it is written. A tree of JSON values would copy each label several times.
#[derive(Serialize)]
struct Metric<'a> {
    samples: Vec<JsonMetric<'a>>,
    r#type: &'static str,
}

#[derive(Serialize)]
#[serde(untagged)]
enum JsonMetric<'a> {
    Number { labels: BTreeMap<&'a str, &'a str>, value: Number },
    Histogram { hdr: String, labels: BTreeMap<&'a str, &'a str> },
}

/// Renders all samples of the metrics as JSON.
pub fn render(page: &Page) -> String {
    let metrics = FAMILIES.iter().map(|family| {
        let samples = page.of(family).map(written).collect();
        (family.name, Metric { samples, r#type: family.kind.name() })
    });
    let all = BTreeMap::from([("metrics", BTreeMap::from_iter(metrics))]);
    serde_json::to_string(&all).expect("all keys are strings")
}

fn written(sample: &MetricSample) -> JsonMetric<'_> {
    let names = sample.family.labels.iter().copied();
    let labels = names.zip(sample.labels.iter().map(String::as_str)).collect();
    match &sample.value {
        Value::Number(number) => JsonMetric::Number { labels, value: *number },
        Value::Histogram(histogram) => JsonMetric::Histogram { hdr: encode(histogram), labels },
    }
}

/// Encodes a histogram as text.
pub fn encode(histogram: &Histogram<u64>) -> String {
    let mut bytes = Vec::new();
    let written = V2Serializer::new().serialize(histogram, &mut bytes);
    written.expect("what fits into memory can be written to it");
    BASE64_STANDARD.encode(bytes)
}

/// Decodes a histogram from its text. `None` if the text is invalid.
pub fn decode(text: &str) -> Option<Histogram<u64>> {
    let bytes = BASE64_STANDARD.decode(text).ok()?;
    Deserializer::new().deserialize(&mut bytes.as_slice()).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::metrics::families::{REQUESTS, STAGE};
    use hutong_core::shard::counters::durations;

    #[test]
    fn what_is_written_can_be_read() {
        let mut histogram = durations();
        histogram.saturating_record_n(12_345, 678);
        let mut page = Page::default();
        page.histogram(STAGE, ["0", "flush"], &histogram);
        page.number(REQUESTS, ["0", "Fetch"], u64::MAX);
        let json: Json = serde_json::from_str(&render(&page)).unwrap();
        let stage = &json["metrics"]["hutong_stage_seconds"]["samples"][0];
        assert_eq!(stage["labels"], json!({ "shard": "0", "stage": "flush" }));
        assert_eq!(decode(stage["hdr"].as_str().unwrap()), Some(histogram));
        let requests = &json["metrics"]["hutong_requests_total"];
        assert_eq!(requests["samples"][0]["value"], json!(u64::MAX));
        assert_eq!(requests["type"], "counter");
        assert_eq!(decode("nonsense"), None);
    }
}
