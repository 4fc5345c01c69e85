//! Lays out the picture: a title, a table of the runs, latency by percentile, and latency over
//! time.
//!
//! Both panels have the same axis for latencies, so a spike in the lower one can be found in the
//! upper one.

use std::io;

use plotters::coord::Shift;
use plotters::coord::combinators::{LogCoord, WithKeyPoints};
use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::plot::data::{Moment, Run};
use crate::plot::theme::{BACKGROUND, FAINT, GRID, Ink, RUNS, TEXT};
use crate::plot::ticks;
use crate::units;

const WIDTH: i32 = 960;
const RIGHT: i32 = WIDTH - 36;
/// The distance from one row of the table to the next.
const ROW: i32 = 22;
const TABLE_TOP: i32 = 70;
/// The heights of the panels, with their headings and labels.
const PERCENTILES_HEIGHT: i32 = 380;
const TIMES_HEIGHT: i32 = 320;
/// The middle of a panel's heading, from the panel's top.
const HEADING: i32 = 22;
/// The longest name in the table, in characters.
const NAME_CHARS_MAX: usize = 34;

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Panel<'a, X> = ChartContext<'a, SVGBackend<'a>, Cartesian2d<X, WithKeyPoints<LogCoord<f64>>>>;
type Drawn<T = ()> = Result<T, DrawingAreaErrorKind<io::Error>>;

/// Draws the runs as SVG. There must be at least one, and each needs at least one value.
pub fn draw(runs: &[Run], title: &str) -> Drawn<String> {
    let table_height = TABLE_TOP + ROW * runs.len() as i32 + 12;
    let size = (WIDTH as u32, (table_height + PERCENTILES_HEIGHT + TIMES_HEIGHT) as u32);
    let mut svg = String::new();
    {
        let all = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        all.fill(&BACKGROUND.light())?;
        all.draw_text(title, &font(20, TEXT, HPos::Left), (24, 32))?;
        table(&all, runs)?;
        let (upper, lower) =
            all.split_vertically(table_height).1.split_vertically(PERCENTILES_HEIGHT);
        percentiles(&upper, runs)?;
        times(&lower, runs)?;
        all.present()?;
    }
    Ok(svg)
}

fn font(pixels: u8, ink: Ink, anchor: HPos) -> TextStyle<'static> {
    // `plotters` divides a size by this number.
    let font = ("sans-serif", f64::from(pixels) * 1.24).into_font();
    font.color(&ink.light()).pos(Pos::new(anchor, VPos::Center))
}

/// One row for each run: its colour, its name and its numbers.
fn table(area: &Area, runs: &[Run]) -> Drawn {
    let row = |cells: [&str; 7], ink, y| {
        let mut cells = cells.into_iter().rev().zip(0..);
        cells.try_for_each(|(cell, at)| {
            area.draw_text(cell, &font(13, ink, HPos::Right), (RIGHT - at * 86, y))
        })
    };
    row(["values", "mean", "p50", "p99", "p99.9", "p99.99", "max"], FAINT, TABLE_TOP)?;
    for ((Run { name, summary: all, .. }, ink), at) in runs.iter().zip(RUNS).zip(1..) {
        let y = TABLE_TOP + ROW * at;
        area.draw(&PathElement::new([(26, y), (50, y)], ink.light().stroke_width(2)))?;
        area.draw_text(&shorten(name), &font(13, TEXT, HPos::Left), (60, y))?;
        let [mean, p50, p99, p99_9, p99_99, max] =
            [all.mean_ns, all.p50, all.p99, all.p99_9, all.p99_99, all.max_ns].map(units::duration);
        row([&units::count(all.count), &mean, &p50, &p99, &p99_9, &p99_99, &max], TEXT, y)?;
    }
    Ok(())
}

fn shorten(name: &str) -> String {
    if name.chars().count() <= NAME_CHARS_MAX {
        return name.to_string();
    }
    // The end of a long name is kept, because that is mostly where the names of runs differ.
    let skip = name.chars().count() - NAME_CHARS_MAX + 1;
    format!("…{}", name.chars().skip(skip).collect::<String>())
}

/// Draws a heading, the axis `x`, an axis for the latencies of all runs, and their grid.
fn panel<'a, X>(
    area: &Area<'a>,
    heading: &str,
    runs: &[Run],
    x: X,
    label: impl Fn(&f64) -> String,
) -> Drawn<Panel<'a, X::CoordDescType>>
where
    X: AsRangedCoord<Value = f64, CoordDescType: ValueFormatter<f64>>,
{
    area.draw_text(heading, &font(15, TEXT, HPos::Left), (24, HEADING))?;
    let least = runs.iter().map(|run| run.summary.min_ns).fold(f64::INFINITY, f64::min);
    let most = runs.iter().map(|run| run.summary.max_ns).fold(0.0, f64::max);
    let ticks = ticks::latencies(least, most);
    let y = (ticks[0]..ticks[ticks.len() - 1]).log_scale().with_key_points(ticks);
    let mut chart = ChartBuilder::on(area)
        .margin_top(2 * HEADING)
        .margin_right(WIDTH - RIGHT)
        .x_label_area_size(36)
        .y_label_area_size(72)
        .build_cartesian_2d(x, y)?;
    chart
        .configure_mesh()
        .axis_style(TRANSPARENT)
        .light_line_style(TRANSPARENT)
        .bold_line_style(GRID.light())
        .label_style(font(13, FAINT, HPos::Left))
        .x_label_formatter(&label)
        .y_label_formatter(&|ns| units::tick(*ns))
        .draw()?;
    Ok(chart)
}

fn percentiles(area: &Area, runs: &[Run]) -> Drawn {
    let end = runs.iter().map(|run| run.summary.count as f64).fold(10.0, f64::max);
    let x = (1.0..end).log_scale().with_key_points(ticks::percentiles(end));
    let chart = panel(area, "Latency by percentile", runs, x, |x| ticks::percent(*x))?;
    let panel = chart.plotting_area();
    for (run, ink) in runs.iter().zip(RUNS.map(Ink::light)) {
        let points: Vec<_> =
            run.curve.iter().map(|(x, ns)| (10f64.powf(*x), ns.max(1.0))).collect();
        panel.draw(&Circle::new(points[points.len() - 1], 3, ink.filled()))?;
        panel.draw(&PathElement::new(points, ink.stroke_width(2)))?;
    }
    Ok(())
}

fn times(area: &Area, runs: &[Run]) -> Drawn {
    let all = || runs.iter().flat_map(|run| &run.moments).map(|moment| moment.at);
    let first = all().fold(0.0, f64::min);
    // With a single point in time, the axis would have no length.
    let end = Some(all().fold(0.0, f64::max)).filter(|end| *end > first).unwrap_or(1.0);
    let (unit, seconds) = ticks::time_unit(end - first);
    // The cast drops the error of a step such as 0.1, and the sum drops the sign of a zero.
    let label = |at: &f64| format!("{} {unit}", *at as f32 + 0.0);
    let chart = panel(area, "Latency over time", runs, first / seconds..end / seconds, label)?;
    let panel = chart.plotting_area();
    for (run, ink) in runs.iter().zip(RUNS.map(Ink::light)) {
        let line = |ns: fn(&Moment) -> f64| -> Vec<_> {
            run.moments.iter().map(|moment| (moment.at / seconds, ns(moment).max(1.0))).collect()
        };
        for point in line(|moment| moment.max_ns) {
            panel.draw(&Circle::new(point, 2, ink.filled()))?;
        }
        for (points, width) in
            [(line(|moment| moment.p50_ns), 1), (line(|moment| moment.p99_ns), 2)]
        {
            match points[..] {
                [point] => panel.draw(&Circle::new(point, 3, ink.filled()))?,
                _ => panel.draw(&PathElement::new(points, ink.stroke_width(width)))?,
            }
        }
    }
    // The legend of the three kinds of marks has a colour that no run has.
    let ink = FAINT.light();
    let words = font(13, FAINT, HPos::Left);
    for (name, x, width) in [("p50", RIGHT - 230, 1), ("p99", RIGHT - 156, 2)] {
        area.draw(&PathElement::new([(x, HEADING), (x + 24, HEADING)], ink.stroke_width(width)))?;
        area.draw_text(name, &words, (x + 30, HEADING))?;
    }
    area.draw(&Circle::new((RIGHT - 72, HEADING), 2, ink.filled()))?;
    area.draw_text("maximum", &words, (RIGHT - 62, HEADING))
}
