//! The plot of latency over rate, as SVG. Both axes are logarithmic.

use hutong_hlog::units::{count, tick};

use crate::load::{self, Table};
use crate::results::{Figure, Results, Row};
use crate::system::System;

const LEFT: f64 = 70.0;
const RIGHT: f64 = 740.0;
const TOP: f64 = 70.0;
const BOTTOM: f64 = 370.0;
/// Readers who are colour-blind can tell these apart.
const LINES: [(System, &str); 3] =
    [(System::Hutong, "#0072b2"), (System::Kafka, "#d55e00"), (System::KafkaFlush, "#009e73")];

/// `None` if no row has a point. A rate that a system didn't hold has none.
pub fn draw(results: &Results) -> Option<String> {
    let loads = || load::ALL.iter().filter(|load| load.table == Table::Latency);
    let points = |system| {
        let rows = loads().filter_map(move |it| Some((it.rate, results.row(it.name, system)?)));
        let has = |row: &Row| !row.missed_rate && row.figures.contains_key(&Figure::ConsumerP99);
        rows.filter(move |(_, row)| has(row))
    };
    let all = || LINES.iter().flat_map(|line| points(line.0)).map(|(_, row)| &row.figures);
    let least = all().map(|it| it[&Figure::ConsumerP50].all).reduce(f64::min)?;
    let most = all().map(|it| it[&Figure::ConsumerP99].range().1).reduce(f64::max)?;
    let (low, high) = (least.log10().floor(), most.log10().floor() + 1.0);
    let y = |ns: f64| BOTTOM - (ns.log10() - low) / (high - low) * (BOTTOM - TOP);
    let log = |rate: u32| f64::from(rate).log10();
    let (first, last) = (log(loads().next()?.rate) - 0.1, log(loads().next_back()?.rate) + 0.1);
    let x = |rate| LEFT + (log(rate) - first) / (last - first) * (RIGHT - LEFT);

    let mut svg = String::from(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 760 420\" width=\"760\" \
         font-family=\"sans-serif\" font-size=\"13\">\n\
         <rect width=\"760\" height=\"420\" fill=\"white\"/>\n",
    );
    let title = "From producer to consumer: p99 with its rounds (solid), and p50 (dashed)";
    svg += &text((LEFT, 24.0), "start", title);
    svg += &text(((LEFT + RIGHT) / 2.0, 410.0), "middle", "records of 1 KiB a second");
    for ns in (low as i32..=high as i32).map(|power| 10f64.powi(power)) {
        svg += &path(&[(LEFT, y(ns)), (RIGHT, y(ns))], "#dddddd", "");
        svg += &text((LEFT - 8.0, y(ns) + 4.0), "end", &tick(ns));
    }
    for rate in loads().map(|load| load.rate) {
        svg += &path(&[(x(rate), TOP), (x(rate), BOTTOM)], "#dddddd", "");
        svg += &text((x(rate), BOTTOM + 18.0), "middle", &count(rate.into()));
    }
    for (nth, (system, colour)) in (0..).zip(LINES) {
        let legend = LEFT + 130.0 * f64::from(nth);
        svg += &path(&[(legend, 46.0), (legend + 24.0, 46.0)], colour, " stroke-width=\"3\"");
        svg += &text((legend + 30.0, 50.0), "start", system.title());
        // The systems stand a little apart, so that their ranges don't hide each other.
        let x = |rate| x(rate) + 4.0 * f64::from(nth - 1);
        for (figure, style) in [
            (Figure::ConsumerP99, " stroke-width=\"2.5\""),
            (Figure::ConsumerP50, " stroke-width=\"1.5\" stroke-dasharray=\"6 4\""),
        ] {
            let line = points(system).map(|(rate, row)| (x(rate), y(row.figures[&figure].all)));
            svg += &path(&line.collect::<Vec<_>>(), colour, style);
        }
        for (rate, row) in points(system) {
            let (low, high) = row.figures[&Figure::ConsumerP99].range();
            let style = " stroke-width=\"5\" stroke-opacity=\"0.5\" stroke-linecap=\"round\"";
            svg += &path(&[(x(rate), y(low)), (x(rate), y(high))], colour, style);
        }
    }
    Some(svg + "</svg>\n")
}

fn path(points: &[(f64, f64)], colour: &str, style: &str) -> String {
    let points: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    format!(
        "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\"{style}/>\n",
        points.join(" ")
    )
}

fn text((x, y): (f64, f64), anchor: &str, words: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{words}</text>\n")
}
