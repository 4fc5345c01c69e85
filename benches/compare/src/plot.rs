//! The plots of latency over rate and over time, as SVG. Latency and rate are logarithmic.

use hutong_hlog::units::{count, tick};

use crate::load::{self, Table};
use crate::results::{BEFORE_PAUSE, Figure, Results, Row};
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
    let title = "From producer to consumer: p99 with its rounds (solid), and p50 (dashed)";
    let (mut svg, y) = frame(title, "records of 1 KiB a second", least, most);
    let log = |rate: u32| f64::from(rate).log10();
    let first = log(loads().next()?.rate) - 0.1;
    let last = log(loads().next_back()?.rate) + 0.1;
    let x = |rate| LEFT + (log(rate) - first) / (last - first) * (RIGHT - LEFT);

    for rate in loads().map(|load| load.rate) {
        svg += &mark(x(rate), &count(rate.into()));
    }
    for (nth, (system, colour)) in (0..).zip(LINES) {
        svg += &legend(nth, system, colour);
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

/// The p99 of each second while a replay begins. `None` if that wasn't measured.
pub fn replay(results: &Results) -> Option<String> {
    let lines =
        || LINES.iter().filter_map(|(it, colour)| Some((results.row("replay", *it)?, colour)));
    let all = || lines().flat_map(|(row, _)| row.seconds.iter().flatten().copied());
    let title = "From producer to consumer: the p99 of each second";
    let below = "seconds of the replay";
    let (mut svg, y) = frame(title, below, all().reduce(f64::min)?, all().reduce(f64::max)?);
    let half = |row: &Row| row.seconds.len() as i32 / 2;
    let most = lines().map(|(row, _)| half(row)).max()?;
    let x = |second: i32| LEFT + f64::from(second + most) / f64::from(2 * most) * (RIGHT - LEFT);
    for second in (-most..=most).filter(|second| second % 10 == 0) {
        svg += &mark(x(second), &second.to_string());
    }
    for (nth, (row, colour)) in (0..).zip(lines()) {
        let line = (-half(row)..).zip(&row.seconds).filter_map(|(at, ns)| Some((x(at), y((*ns)?))));
        svg += &legend(nth, row.system, colour);
        svg += &path(&line.collect::<Vec<_>>(), colour, " stroke-width=\"2.5\"");
    }
    Some(svg + "</svg>\n")
}

/// The p99 of each second around both pauses of the consumer. `None` if none was measured.
pub fn pause(results: &Results) -> Option<String> {
    let loads = [("pause-40s", ""), ("pause", " stroke-dasharray=\"6 4\"")];
    let rows = |system| {
        loads
            .into_iter()
            .filter_map(move |(load, dashes)| Some((results.row(load, system)?, dashes)))
    };
    let all_rows = || LINES.iter().flat_map(|(system, _)| rows(*system)).map(|(row, _)| row);
    let all = || all_rows().flat_map(|row| row.seconds.iter().flatten().copied());
    let title = "The consumer's p99 in each second, with a pause of 10 s (dashed) and 40 s (solid)";
    let below = "seconds since the pause began";
    let (mut svg, y) = frame(title, below, all().reduce(f64::min)?, all().reduce(f64::max)?);
    let most = all_rows().map(|row| row.seconds.len()).max()?;
    let x = |index: usize| LEFT + index as f64 / most as f64 * (RIGHT - LEFT);
    for index in (0..=most).step_by(10) {
        svg += &mark(x(index), &(index as i64 - BEFORE_PAUSE as i64).to_string());
    }
    let shown = LINES.into_iter().filter(|(system, _)| rows(*system).next().is_some());
    for (nth, (system, colour)) in (0..).zip(shown) {
        svg += &legend(nth, system, colour);
        for (row, dashes) in rows(system) {
            let points = row.seconds.iter().enumerate();
            let points: Vec<_> = points.map(|(index, ns)| Some((x(index), y((*ns)?)))).collect();
            // The line has a gap while the consumer gets nothing.
            for part in points.split(Option::is_none).filter(|part| !part.is_empty()) {
                let part: Vec<_> = part.iter().flatten().copied().collect();
                svg += &path(&part, colour, &format!(" stroke-width=\"2.5\"{dashes}"));
            }
        }
    }
    Some(svg + "</svg>\n")
}

/// The beginning of a plot for latencies between these nanoseconds, and the height of each.
fn frame(title: &str, below: &str, least: f64, most: f64) -> (String, impl Fn(f64) -> f64) {
    let low = least.log10().floor();
    let high = most.log10().floor() + 1.0;
    let y = move |ns: f64| BOTTOM - (ns.log10() - low) / (high - low) * (BOTTOM - TOP);
    let mut svg = String::from(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 760 420\" width=\"760\" \
         font-family=\"sans-serif\" font-size=\"13\">\n\
         <rect width=\"760\" height=\"420\" fill=\"white\"/>\n",
    );
    svg += &text((LEFT, 24.0), "start", title);
    svg += &text(((LEFT + RIGHT) / 2.0, 410.0), "middle", below);
    for ns in (low as i32..=high as i32).map(|power| 10f64.powi(power)) {
        svg += &path(&[(LEFT, y(ns)), (RIGHT, y(ns))], "#dddddd", "");
        svg += &text((LEFT - 8.0, y(ns) + 4.0), "end", &tick(ns));
    }
    (svg, y)
}

fn mark(x: f64, name: &str) -> String {
    path(&[(x, TOP), (x, BOTTOM)], "#dddddd", "") + &text((x, BOTTOM + 18.0), "middle", name)
}

fn legend(nth: i32, system: System, colour: &str) -> String {
    let x = LEFT + 130.0 * f64::from(nth);
    path(&[(x, 46.0), (x + 24.0, 46.0)], colour, " stroke-width=\"3\"")
        + &text((x + 30.0, 50.0), "start", system.title())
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
