//! The parts `headlines` and `first-headlines`: single figures of Hutong beside those of Kafka.

use super::{head, line, name, plain};
use crate::claims;
use crate::load::{self, Client};
use crate::results::{Figure, Results};
use crate::system::System;

/// A line of the table.
#[derive(Clone, Copy)]
struct Headline<'a> {
    title: &'a str,
    load: &'a str,
    figure: Figure,
    /// The Hutong that it shows.
    ours: System,
}

const fn durable<'a>(title: &'a str, load: &'a str, figure: Figure) -> Headline<'a> {
    Headline { title, load, figure, ours: System::Hutong }
}

/// The lines of the README's first screen.
const FIRST: [Headline; 3] = [
    durable("durable requests a second, after 40 s at full speed", "lasting", Figure::Rate),
    durable("CPU seconds for each GB, with default clients at 30 MB/s", "rented", Figure::Cpu),
    durable("producers' p99 while a consumer reads a backlog", "backlog", Figure::P99),
];

const OTHERS: [Headline; 8] = [
    durable("p99 from producer to consumer at 30 MB/s", "rented", Figure::ConsumerP99),
    durable("time to catch up after a consumer's pause of 10 s", "pause", Figure::Back),
    durable("MB/s on a cloud volume of 125 MB/s", "full", Figure::Megabytes),
    durable("CPU seconds for each GB, with large batches at 70 MB/s", "steady", Figure::Cpu),
    durable("CPU seconds for each GB, on three nodes at 10 MB/s", "three", Figure::Cpu),
    durable("write amplification with default clients at 30 MB/s", "rented", Figure::Written),
    durable("write amplification at 10 MB/s on a node of 48 journals", "journals", Figure::Written),
    Headline {
        title: "p50 of 2,000 requests/s, if Hutong also answers from memory (`acks=2`)",
        load: "sparse",
        figure: Figure::P50,
        ours: System::HutongMemory,
    },
];

/// The three figures of the README.
pub fn first(results: &Results) -> String {
    let mut text = head(&["one node on one CPU", "Hutong, on disk", "Kafka, in memory"]);
    for headline in FIRST {
        if let Some([ours, kafka]) = headline.figures(results) {
            text += &line(&[headline.title, &ours, &kafka]);
        }
    }
    text
}

/// All headlines, and then the figure in which Kafka has its largest lead.
pub fn all(results: &Results) -> String {
    let mut text = head(&["", "load", "client", "Hutong, on disk", "Kafka, in memory"]);
    let mut add = |headline: Headline| {
        if let Some([ours, kafka]) = headline.figures(results) {
            let load = format!("`{}`", headline.load);
            text += &line(&[headline.title, &load, headline.client(), &ours, &kafka]);
        }
    };
    FIRST.into_iter().chain(OTHERS).for_each(&mut add);
    if let Some((row, figure, _)) = claims::worst(results) {
        let title = format!("Kafka's largest lead: the {} with {}", name(figure), row.title);
        add(durable(&title, &row.load, figure));
    }
    text
}

impl Headline<'_> {
    /// Hutong's figure and Kafka's. `None` unless [`claims::may_headline`] allows the load.
    fn figures(&self, results: &Results) -> Option<[String; 2]> {
        let has_held_rate = results.row(self.load, self.ours).is_some_and(|row| !row.missed_rate);
        let cell = |system| {
            let text = results.row(self.load, system).and_then(|row| plain(row, self.figure));
            text.unwrap_or_else(|| "not measured".into())
        };
        (has_held_rate && claims::may_headline(results, self.load))
            .then(|| [self.ours, System::Kafka].map(cell))
    }

    fn client(&self) -> &'static str {
        match load::named(self.load).map(|known| known.client) {
            Some(Client::Java) => "Java",
            Some(Client::Librdkafka) => "librdkafka",
            _ => "`hutong-load`",
        }
    }
}
