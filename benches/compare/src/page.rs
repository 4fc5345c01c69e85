//! The parts of a page that come from the results. People write the rest.
//!
//! A part stands between a line `<!-- compare: NAME -->` and a line `<!-- end -->`. The parts
//! `behind`, `headlines` and `levels` have tables of their own kind.

mod behind;
mod headlines;
mod levels;

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use hutong_hlog::units::{count, duration};

use crate::claims::{self, AIMS, Bound, Reached};
use crate::load::Table;
use crate::results::{Figure, Results, Row};
use crate::system::System;

const BEGIN: &str = "<!-- compare: ";
const END: &str = "<!-- end -->";

/// A page with all parts, and no text around them.
pub fn bare() -> String {
    let parts = [
        "Runs",
        "Aims",
        "Rented",
        "Behind",
        "Sustained",
        "Latency",
        "Requests",
        "Levels",
        "Transactions",
    ];
    let part = |name: &str| {
        let heading = if name == "Rented" { "A cloud volume" } else { name };
        format!("\n## {heading}\n\n{BEGIN}{} -->\n{END}\n", name.to_lowercase())
    };
    format!("# Performance\n{}", parts.map(part).concat())
}

/// The same page with all of its parts written anew.
///
/// # Errors
/// A part has an unknown name, or no end.
pub fn fill(page: &str, results: &Results) -> anyhow::Result<String> {
    let mut pieces = page.split(BEGIN);
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let name = piece.split(' ').next().unwrap_or_default();
        let (_, rest) = piece.split_once(END).with_context(|| format!("{name} has no {END}"))?;
        let part = match name {
            "runs" => runs(results),
            "aims" => aims(results),
            "rented" => table(results, Table::Rented),
            "behind" => behind::part(results),
            "levels" => levels::part(results),
            "sustained" => table(results, Table::Sustained),
            "latency" => table(results, Table::Latency),
            "requests" => table(results, Table::Requests),
            "transactions" => table(results, Table::Transactions),
            "headlines" => headlines::all(results),
            "first-headlines" => headlines::first(results),
            _ => bail!("there is no part {name}"),
        };
        text += &format!("{BEGIN}{name} -->\n\n{part}\n{END}{rest}");
    }
    Ok(text)
}

/// A row in one line, for the terminal.
pub fn progress(row: &Row) -> String {
    let figures = row.figures.iter().map(|(it, value)| format!("{it:?} {}", shown(*it, value.all)));
    let words: Vec<String> = figures.chain(row.remarks.iter().cloned()).collect();
    format!("{}, {}: {}", row.load, row.system.title(), words.join("; "))
}

fn runs(results: &Results) -> String {
    let mut lines: Vec<String> = results.runs.iter().map(|run| run.machine.clone()).collect();
    lines.dedup();
    let disk = results.runs.first().and_then(|run| run.doctor.get("disk.write_4k_dsync_x1"));
    lines.extend(disk.map(|found| format!("One durable write of 4 KiB at a time: {found}")));
    for run in &results.runs {
        let rows = results.rows.iter().filter(|row| row.run == run.date);
        let of_c = rows.filter(|row| row.command.starts_with("load.c"));
        let library = of_c.into_iter().find_map(|row| row.library.as_ref());
        let mut versions = run.versions.clone();
        versions.extend(library.map(|version| format!("librdkafka {version}")));
        lines.push(format!("`{}`, {}: {}", run.command, run.date, versions.join(", ")));
    }
    lines.iter().map(|line| format!("- {line}\n")).collect()
}

fn aims(results: &Results) -> String {
    let mut text = head(&["load", "Hutong's figure", "aim", "measured", ""]);
    for aim in AIMS {
        let number = |value| aim.unit().map_or_else(|| number(value), |unit| shown(unit, value));
        let bound = match aim.bound {
            Bound::AtLeast(least) => format!("at least {}", number(least)),
            Bound::AtMost(most) => format!("at most {}", number(most)),
        };
        let (value, verdict) = match aim.reached(results) {
            Some(Reached { measured: Some((value, range)), verdict }) => {
                (with_range(value, range, number), verdict)
            }
            Some(Reached { measured: None, verdict }) => (String::new(), verdict),
            None => (String::new(), "not measured"),
        };
        text += &line(&[format!("`{}`", aim.load).as_str(), aim.what, &bound, &value, verdict]);
    }
    text
}

fn table(results: &Results, table: Table) -> String {
    // The part `levels` has Hutong's other promise.
    let rows = results.rows.iter().filter(|row| row.system != System::HutongMemory);
    let rows: Vec<&Row> = rows.filter(|row| row.table == table).collect();
    if rows.is_empty() {
        return "Not measured.\n".into();
    }
    let rate = match table {
        Table::Requests => ("requests/s", Figure::Rate),
        Table::Transactions => ("transactions/s", Figure::Rate),
        _ => ("MB/s", Figure::Megabytes),
    };
    let mut columns = vec![rate, ("p50", Figure::P50), ("p99", Figure::P99)];
    columns.extend([
        ("p99 to the consumer", Figure::ConsumerP99),
        ("write amplification", Figure::Written),
        ("read amplification", Figure::Read),
        ("CPU s/GB", Figure::Cpu),
    ]);
    columns.retain(|(_, figure)| rows.iter().any(|row| row.figures.contains_key(figure)));
    let names = ["load", "system"].into_iter().chain(columns.iter().map(|column| column.0));
    let mut text = head(&names.chain(["Hutong has"]).collect::<Vec<_>>());
    for of_load in rows.chunk_by(|a, b| a.load == b.load) {
        let mut title = format!("`{}` {}", of_load[0].load, of_load[0].title);
        for row in of_load {
            let mut cells = vec![std::mem::take(&mut title), row.system.title().to_owned()];
            cells.extend(columns.iter().map(|(_, figure)| cell(row, *figure)));
            cells.push(comparison(results, row));
            text += &line(&cells);
        }
    }
    text + &remarks(&rows)
}

/// The figure that a row is about comes with its lowest and highest round.
fn cell(row: &Row, figure: Figure) -> String {
    let ranged = |figure| ranged(row, figure);
    let is_rate = matches!(figure, Figure::Rate | Figure::Megabytes);
    let is_main = claims::main_figure(row) == if is_rate { Figure::Rate } else { figure };
    let text = match row.figures.get(&figure) {
        None if is_rate => "failed".into(),
        None => String::new(),
        Some(_) if is_main => ranged(figure).unwrap_or_default(),
        Some(measured) => shown(figure, measured.all),
    };
    match (ranged(Figure::Backlog), ranged(Figure::Uploaded)) {
        (Some(backlog), _) if is_rate => format!("{text}, and {backlog} read"),
        (_, Some(uploaded)) if is_rate => format!("{text}, and {uploaded} uploaded"),
        _ => text,
    }
}

fn comparison(results: &Results, row: &Row) -> String {
    let ours = row.system.rival().and_then(|rival| results.row(&row.load, rival));
    verdict(ours, row, claims::main_figure(row))
}

/// Says how our row compares with another one in this figure.
fn verdict(ours: Option<&Row>, row: &Row, figure: Figure) -> String {
    match (ours, ours.and_then(|ours| claims::ratio(ours, row, figure))) {
        _ if row.missed_rate => "no claim: the rate wasn't held".into(),
        (_, Some(ratio)) => format!("{} times the {}", number(ratio), name(figure)),
        (Some(ours), _) if ours.missed_rate => "no claim".into(),
        (Some(ours), _) if !ours.figures.is_empty() && !row.figures.is_empty() => {
            "within noise".into()
        }
        _ => String::new(),
    }
}

/// Each remark once, with the rows that have it.
fn remarks(rows: &[&Row]) -> String {
    let all: BTreeSet<&String> = rows.iter().flat_map(|row| &row.remarks).collect();
    let item = |remark: &String| {
        let rows = rows.iter().filter(|row| row.remarks.contains(remark));
        let rows = rows.map(|row| format!("`{}` of {}", row.load, row.system.title()));
        // A program's last words must not become markup.
        let plain = remark.split_whitespace().collect::<Vec<_>>().join(" ");
        let plain =
            plain.replace(['`', '*'], "'").replace(['<', '['], "(").replace(['>', ']'], ")");
        format!("- {}: {plain}.\n", rows.collect::<Vec<_>>().join("; "))
    };
    let list: String = all.into_iter().map(item).collect();
    if list.is_empty() { list } else { format!("\n{list}") }
}

/// A figure with its lowest and highest round.
fn ranged(row: &Row, figure: Figure) -> Option<String> {
    let measured = row.figures.get(&figure)?;
    Some(with_range(measured.all, measured.range(), |value| shown(figure, value)))
}

/// A figure without its rounds. A system that wasn't back gets no number for that.
fn plain(row: &Row, figure: Figure) -> Option<String> {
    match row.figures.get(&Figure::NotBackAfter) {
        Some(limit) if figure == Figure::Back => Some(format!("not back within {} s", limit.all)),
        _ => Some(shown(figure, row.figures.get(&figure)?.all)),
    }
}

fn name(figure: Figure) -> &'static str {
    match figure {
        Figure::P50 => "p50",
        Figure::P99 => "p99",
        Figure::ConsumerP99 => "p99 to the consumer",
        Figure::Backlog => "consumer's MB/s",
        Figure::Cpu => "CPU seconds a GB",
        _ => "rate",
    }
}

fn shown(figure: Figure, value: f64) -> String {
    use Figure::{BeforeP99, ConsumerP50, ConsumerP99, FirstP99, P50, P99, P999};
    match figure {
        P50 | P99 | P999 | ConsumerP50 | ConsumerP99 | FirstP99 | BeforeP99 => duration(value),
        Figure::WorstP99 | Figure::DiskP50 | Figure::DiskP99 => duration(value),
        Figure::Back | Figure::NotBackAfter => format!("{value:.0} s"),
        Figure::Memory => format!("{} MiB", number(value)),
        _ => number(value),
    }
}

pub fn number(value: f64) -> String {
    match value {
        0.0 => "0".into(),
        ..0.0995 => format!("{value:.3}"),
        ..9.995 => format!("{value:.2}"),
        ..99.95 => format!("{value:.1}"),
        _ => count(value.round() as u64),
    }
}

pub fn with_range(value: f64, (low, high): (f64, f64), shown: impl Fn(f64) -> String) -> String {
    let [value, low, high] = [value, low, high].map(shown);
    if low == high { value } else { format!("{value} ({low} to {high})") }
}

pub fn head(names: &[&str]) -> String {
    format!("{}{}|\n", line(names), "|---".repeat(names.len()))
}

pub fn line(cells: &[impl AsRef<str>]) -> String {
    let cells: String = cells.iter().map(|cell| format!("| {} ", cell.as_ref().trim())).collect();
    cells.replace("|  ", "| ") + "|\n"
}
