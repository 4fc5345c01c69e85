//! The `hutong-hist plot` command: draws the latency of several runs in one picture, by percentile
//! and over time.
//!
//! `data` reads what is drawn, `ticks` divides the axes, `picture` draws an SVG with `plotters`,
//! `theme` has its colours, and `png` turns it into pixels.

mod data;
mod picture;
mod png;
mod theme;
mod ticks;

use std::fs;

use crate::args::{Plot, Theme, is_png};
use crate::error::Error;
use crate::units;

/// How many runs a picture can have: as many as there are colours that can be told apart.
pub const RUNS_MAX: usize = theme::RUNS.len();

/// Returns the text for standard output, and the warnings for standard error.
///
/// # Errors
/// A log can't be read or holds no values, there are too many runs, or the picture can't be
/// written.
pub fn run(args: &Plot) -> Result<(String, Vec<String>), Error> {
    let (runs, warnings) = data::read(args)?;
    if runs.len() > RUNS_MAX {
        return Err(Error::TooManyRuns { runs: runs.len(), max: RUNS_MAX });
    }
    let theme = match args.theme {
        // A PNG can't adapt to its reader, so it is light.
        Theme::Auto if is_png(&args.output) => Theme::Light,
        theme => theme,
    };
    let svg = picture::draw(&runs, &args.title).map_err(Error::drawing)?;
    let description: Vec<String> = runs.iter().map(data::Run::describe).collect();
    let svg = theme::apply(&svg, theme, &args.title, &description.join("; "));
    let bytes = if is_png(&args.output) { png::render(&svg)? } else { svg.into_bytes() };
    let path = &args.output;
    fs::write(path, bytes).map_err(|source| Error::Picture { path: path.clone(), source })?;
    Ok((format!("{}: {}\n", path.display(), units::several(runs.len() as u64, "run")), warnings))
}
