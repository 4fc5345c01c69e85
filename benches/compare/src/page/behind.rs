//! The part `behind`: how soon a consumer or a node is back, and how fast the newest records come.

use super::{head, line, plain, ranged, remarks, verdict};
use crate::load::{self, Course, Table};
use crate::plot;
use crate::results::{Figure, Results, Row};

pub fn part(results: &Results) -> String {
    let rows: Vec<&Row> = results.rows.iter().filter(|row| row.table == Table::Behind).collect();
    if rows.is_empty() {
        return "Not measured.\n".into();
    }
    let is_read =
        |row: &Row| load::named(&row.load).is_some_and(|load| load.course == Course::Newest);
    let (reads, absences): (Vec<&Row>, Vec<&Row>) = rows.iter().partition(|row| is_read(row));
    let absences = table(&absences, ["back after", "producers' MB/s", "their worst p99"], |row| {
        let back = plain(row, Figure::Back).unwrap_or_else(|| "failed".into());
        let others = [Figure::Megabytes, Figure::WorstP99].map(|figure| plain(row, figure));
        let [megabytes, p99] = others.map(Option::unwrap_or_default);
        [back, megabytes, p99]
    });
    let reads = table(&reads, ["GB/s", "Hutong has"], |row| {
        let ours = row.system.rival().and_then(|rival| results.row(&row.load, rival));
        let rate = ranged(row, Figure::NewestRead).unwrap_or_else(|| "failed".into());
        [rate, verdict(ours, row, Figure::NewestRead)]
    });
    let plot = plot::pause(results).map(|_| {
        "![The p99 from producer to consumer in each second, around a pause](images/pause.svg)\n"
            .to_owned()
    });
    let blocks: Vec<String> = [absences, plot, reads].into_iter().flatten().collect();
    blocks.join("\n") + &remarks(&rows)
}

/// `None` if there are no rows.
fn table<const N: usize>(
    rows: &[&Row],
    columns: [&str; N],
    cells: impl Fn(&Row) -> [String; N],
) -> Option<String> {
    let mut text = head(&[&["load", "system"], &columns[..]].concat());
    for of_load in rows.chunk_by(|a, b| a.load == b.load) {
        let mut title = format!("`{}` {}", of_load[0].load, of_load[0].title);
        for row in of_load {
            let names = [std::mem::take(&mut title), row.system.title().to_owned()];
            text += &line(&[&names[..], &cells(row)].concat());
        }
    }
    (!rows.is_empty()).then_some(text)
}
