//! The figures of a bench: their medians, their ratios, and the table that shows them.

use std::io::{Write, stdout};

use anyhow::{Context, Result};

use crate::page::{head, line, number, with_range};

/// Collects a figure for each row, column and round.
pub struct Table {
    head: Vec<String>,
    figures: Vec<(String, String, f64)>,
}

impl Table {
    /// `head` has the title of the rows, and the columns, with `|` between them. A column called
    /// "A to B" shows the ratio of the columns A and B.
    pub fn new(head: &str) -> Table {
        Table { head: head.split('|').map(String::from).collect(), figures: Vec::new() }
    }

    /// Adds a round to some rows of a column.
    pub fn column(&mut self, column: &str, rows: &[(&str, f64)]) {
        self.figures.extend(rows.iter().map(|&(row, it)| (row.into(), column.into(), it)));
    }

    /// Adds a round to a row, from its first column on.
    pub fn row(&mut self, row: &str, figures: &[f64]) {
        let cells = self.head[1..].iter().zip(figures);
        self.figures.extend(cells.map(|(column, it)| (row.into(), column.clone(), *it)));
    }

    pub fn rounds(&self, row: &str, column: &str) -> Vec<f64> {
        self.figures.iter().filter(|it| it.0 == row && it.1 == column).map(|it| it.2).collect()
    }

    pub fn show(&self) -> Result<()> {
        say(&self.text())
    }

    fn text(&self) -> String {
        let mut text = head(&self.head.iter().map(String::as_str).collect::<Vec<_>>());
        let mut seen = std::collections::BTreeSet::new();
        for (row, ..) in self.figures.iter().filter(|it| seen.insert(&it.0)) {
            let cells = self.head[1..].iter().map(|column| self.cell(row, column));
            text += &line(&[row.clone()].into_iter().chain(cells).collect::<Vec<_>>());
        }
        text
    }

    fn cell(&self, row: &str, column: &str) -> String {
        let Some((one, other)) = column.split_once(" to ") else {
            return spread(self.rounds(row, column), 0);
        };
        let pairs = self.rounds(row, one).into_iter().zip(self.rounds(row, other));
        let ratios: Vec<f64> = pairs.map(|(a, b)| a / b).filter(|it| !it.is_nan()).collect();
        match ratios.len() {
            0 | 1 => spread(ratios, 0),
            count => format!("{}, {count} pairs", spread(ratios, outliers(count))),
        }
    }
}

/// Prints a line. Unlike `println!`, this lets us clean up if the output is closed.
pub fn say(text: &str) -> Result<()> {
    writeln!(stdout(), "{text}").context("can't print the figures")
}

/// The median of at least one figure.
pub fn median(figures: &[f64]) -> f64 {
    let mut sorted = figures.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2])
}

/// The median, and the range without `cut` figures at each end.
fn spread(mut figures: Vec<f64>, cut: usize) -> String {
    figures.sort_by(f64::total_cmp);
    let Some(&low) = figures.get(cut) else { return String::new() };
    let shown = |it: f64| if it.is_finite() { number(it) } else { it.to_string() };
    with_range(median(&figures), (low, figures[figures.len() - 1 - cut]), shown)
}

/// The sign test: how many of `count` figures at each end lie outside the range that holds the true
/// median with a confidence of 90 %.
fn outliers(count: usize) -> usize {
    // Logarithms, because the chance of a single outcome is too small for a float.
    let mut ln_chance = count as f64 * 0.5_f64.ln();
    let mut sum = 0.0;
    let is_unlikely = |&below: &usize| {
        sum += ln_chance.exp();
        ln_chance += ((count - below) as f64 / (below + 1) as f64).ln();
        sum <= 0.05
    };
    (0..count).take_while(is_unlikely).last().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_the_medians_of_rounds_and_of_the_ratios_of_pairs() {
        let mut table = Table::new("load|a|b|b to a");
        table.row("both", &[100.0, 200.0]);
        table.column("b", &[("one", 1.0), ("both", 900.0)]);
        table.column("a", &[("both", 300.0)]);
        let rows = "| both | 200 (100 to 300) | 550 (200 to 900) | 2.50 (2.00 to 3.00), 2 pairs |\n\
                    | one | | 1.00 | |\n";
        assert_eq!(table.text(), format!("| load | a | b | b to a |\n|---|---|---|---|\n{rows}"));
        assert_eq!([1, 7, 8, 20, 300, 2000].map(outliers), [0, 0, 1, 5, 135, 962]);
    }
}
