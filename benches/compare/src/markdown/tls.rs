//! The short page about TLS: Hutong beside Kafka, and each of them beside itself in plain text.

use hutong_hist::units::{count, duration};

use super::{all_remarks, command, free, noise, ratio, row, rule, set_up, with_range};
use crate::results::{Figures, Results};
use crate::system::System;
use crate::workload::Workload;

/// The whole page.
pub fn page(results: &Results) -> String {
    let mut text = format!(
        "# Hutong and Apache Kafka with TLS\n\n\
         Measured on {} by one command, which writes this page; change it there, in \
         `benches/compare/`:\n\n\
         ```sh\n{}\n```\n\n\
         Both brokers show the same certificate (ECDSA P-256), use TLS 1.3 with AES-128-GCM, \
         and ask for no login. The client is \
         `hutong-load`, which has one CPU for its own side of TLS. Hutong acknowledges a record \
         when it is on disk, Kafka when it is in memory. \
         [benchmarks.md](benchmarks.md#the-workloads) describes the workloads. The raw results are \
         in [benchmarks/results-tls.json](benchmarks/results-tls.json).\n\n\
         A figure is the median of the rounds. If there are several, the lowest and the highest \
         are in brackets.\n\n",
        results.host.date,
        command(&results.args)
    );
    let chosen = results.args.workloads();
    text.push_str("## Throughput\n\n");
    text.push_str("Requests a second in the workloads that set no rate. Above 1 is better.\n\n");
    let unpaced: Vec<&Workload> = chosen.iter().copied().filter(|it| free(it)).collect();
    table(&mut text, results, &unpaced, |_, it| Some(it.requests_per_second), |n| count(n as u64));
    text.push_str("## Latency\n\nThe p99 of each workload. Below 1 is better.\n\n");
    table(&mut text, results, &chosen, |workload, it| it.percentile(workload.tag, "p99"), duration);
    all_remarks(&mut text, results, &chosen);
    set_up(&mut text, results);
    noise(&mut text, results);
    text
}

/// One figure of each workload with TLS, and its three ratios.
fn table(
    text: &mut String,
    results: &Results,
    workloads: &[&Workload],
    figure: fn(&Workload, &Figures) -> Option<f64>,
    shown: fn(f64) -> String,
) {
    let (hutong, kafka) = (System::HutongTls, System::KafkaTls);
    let ratios = [
        ("Hutong / Kafka", hutong, kafka),
        ("Hutong, TLS / plain", hutong, System::Hutong),
        ("Kafka, TLS / plain", kafka, System::Kafka),
    ];
    row(text, ["", hutong.title(), kafka.title()].into_iter().chain(ratios.map(|it| it.0)));
    rule(text, 3 + ratios.len());
    for workload in workloads {
        let spread = |system| results.spread(workload.name, system, |it| figure(workload, it));
        let median = |system| spread(system).map(|it| it.median);
        let cell = |system| match spread(system) {
            Some(spread) => with_range(spread, shown),
            None if results.args.systems.contains(&system) => "failed".to_owned(),
            None => "-".to_owned(),
        };
        let figures = [workload.title.to_owned(), cell(hutong), cell(kafka)];
        let ratios = ratios.map(|(_, one, other)| ratio(median(one), median(other)));
        row(text, figures.into_iter().chain(ratios));
    }
    text.push('\n');
}
