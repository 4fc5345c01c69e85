//! The `hutong-hist diff` command: compares two logs side by side.

use std::fmt::Write;
use std::path::Path;
use std::ptr;

use serde::Serialize;

use crate::args::Diff;
use crate::error::Error;
use crate::show::headline;
use crate::summary::Summary;
use crate::totals::{Total, Totals};
use crate::units;

/// The JSON output for each tag that both logs have.
#[derive(Serialize)]
struct Pair<'a> {
    tag: Option<&'a str>,
    a: Side<'a>,
    b: Side<'a>,
    /// b / a for each column, by the column's name. `null` if a is 0.
    ratio: serde_json::Map<String, serde_json::Value>,
}

#[derive(Serialize)]
struct Side<'a> {
    file: &'a Path,
    #[serde(flatten)]
    summary: Summary,
}

/// Returns the text for standard output, and the warnings for standard error.
///
/// # Errors
/// A log can't be read, or the logs have no tag in common.
pub fn run(args: &Diff) -> Result<(String, Vec<String>), Error> {
    let tag = args.select.tag.as_deref();
    let a = Totals::read(&args.a, tag)?;
    let b = Totals::read(&args.b, tag)?;
    for log in [&a, &b] {
        if log.tags.is_empty() {
            return Err(Error::Empty { path: log.path.clone(), tag: None });
        }
    }
    let mut warnings: Vec<String> = [&a, &b].into_iter().filter_map(Totals::warning).collect();
    let pairs = pairs(&a, &b)?;
    let is_paired =
        |total: &Total| pairs.iter().any(|(x, y)| ptr::eq(*x, total) || ptr::eq(*y, total));
    for (log, other) in [(&a, &b), (&b, &a)] {
        let alone = log.tags.iter().filter(|total| !is_paired(total));
        warnings.extend(alone.map(|total| {
            let has = log.path.display();
            let not = other.path.display();
            format!("{has} has {}, {not} has not; left out", total.name())
        }));
    }
    let summary = |total: &Total| Summary::of_unit(&total.histogram, args.select.unit);
    let out = if args.json {
        let pairs = pairs.iter().map(|(x, y)| Pair {
            tag: x.tag(),
            a: Side { file: &a.path, summary: summary(x) },
            b: Side { file: &b.path, summary: summary(y) },
            ratio: ratios(&summary(x), &summary(y)),
        });
        serde_json::to_string_pretty(&Vec::from_iter(pairs)).expect("plain data") + "\n"
    } else {
        let texts = pairs.iter().map(|(x, y)| {
            let heads = [headline(&a.path, x), headline(&b.path, y)];
            format!("A  {}\nB  {}\n\n{}", heads[0], heads[1], table(&summary(x), &summary(y)))
        });
        Vec::from_iter(texts).join("\n")
    };
    Ok((out, warnings))
}

/// The tags that both logs have. If each log has only one tag, these two are compared, whatever
/// their names are.
fn pairs<'a>(a: &'a Totals, b: &'a Totals) -> Result<Vec<(&'a Total, &'a Total)>, Error> {
    if let ([x], [y]) = (&a.tags[..], &b.tags[..]) {
        return Ok(vec![(x, y)]);
    }
    let pair = |x: &'a Total| Some((x, b.tags.iter().find(|y| y.tag == x.tag)?));
    let pairs: Vec<_> = a.tags.iter().filter_map(pair).collect();
    if pairs.is_empty() {
        return Err(Error::NothingInCommon {
            a: a.path.clone(),
            b: b.path.clone(),
            a_tags: a.names(),
            b_tags: b.names(),
        });
    }
    Ok(pairs)
}

/// All numbers but the count, which isn't a time, with their names.
fn times(summary: &Summary) -> Vec<(&'static str, f64)> {
    let mut times = vec![("mean", summary.mean_ns), ("min", summary.min_ns)];
    times.extend(summary.percentiles());
    times.push(("max", summary.max_ns));
    times
}

fn table(a: &Summary, b: &Summary) -> String {
    let mut text = format!("  {:<9}{:>14}{:>14}{:>10}\n", "", "A", "B", "B/A");
    let mut row = |name: &str, [x, y]: [String; 2], ratio: String| {
        writeln!(text, "  {name:<9}{x:>14}{y:>14}{ratio:>10}").expect("a string");
    };
    let counts = [a.count, b.count];
    row("count", counts.map(units::count), units::ratio(a.count as f64, b.count as f64));
    for ((name, x), (_, y)) in times(a).into_iter().zip(times(b)) {
        // Without any values there are no times.
        let [x, y] = [(x, a), (y, b)].map(|(ns, s)| if s.count == 0 { f64::NAN } else { ns });
        row(name, [x, y].map(units::duration), units::ratio(x, y));
    }
    text
}

fn ratios(a: &Summary, b: &Summary) -> serde_json::Map<String, serde_json::Value> {
    let counts = ("count", (a.count as f64, b.count as f64));
    let times = times(a).into_iter().zip(times(b)).map(|((name, x), (_, y))| (name, (x, y)));
    std::iter::once(counts)
        .chain(times)
        // A ratio that isn't finite becomes `null`.
        .map(|(name, (x, y))| (name.to_string(), serde_json::Value::from(y / x)))
        .collect()
}
