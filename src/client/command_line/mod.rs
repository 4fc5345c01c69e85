//! The parts of a command line that `hutong` and `hutong-load` share.
//!
//! - `bootstrap`: the option `--bootstrap`, with which all commands name the cluster
//! - `help`: the order of the parts of a help text
//! - `signals`: an orderly stop after Ctrl-C

pub mod bootstrap;
mod help;
pub mod signals;

use hutong_protocol::model::words::plain;

/// The command can't do what it was asked for. A flag or a setting must change.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);

/// clap's message in one line, without the heading, the usage lines and the hint at `--help`.
pub fn sentence(rendered: &str) -> String {
    let text = rendered.strip_prefix("error: ").unwrap_or(rendered);
    let end = ["\n\nUsage:", "\n\nFor more information"]
        .iter()
        .filter_map(|mark| text.find(mark))
        .min()
        .unwrap_or(text.len());
    let text = text[..end].replace("\n\n  tip:", ";");
    let said = text.split_whitespace().collect::<Vec<_>>().join(" ");
    format!("{} (--help tells more)", plain(&said))
}
