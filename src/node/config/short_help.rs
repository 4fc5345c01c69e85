//! The short help of `hutong serve`, which `-h` prints. It fits on a screen of 80 by 24 characters.

use clap::Arg;

/// The last lines of the short help.
pub(super) const MORE: &str = "To try Hutong, run 'hutong serve --dev'.\n\
                               'hutong serve --help' has all options, such as TLS and logins.";

/// The options that a newcomer needs, each with its short text.
const FIRST_OPTIONS: [(&str, &str); 11] = [
    ("config", "Read options from this TOML file"),
    ("dev", "Take defaults for development and tests"),
    ("ephemeral", "Start empty, and delete the data at the end"),
    ("node-id", "This node's number in its cluster"),
    ("cluster-id", "The cluster's name, the same on all nodes"),
    ("peers", "All nodes: 1@host:port,2@host:port,..."),
    ("data-dir", "Where the data is [default: ./hutong-data]"),
    ("listen", "Where to listen [default: localhost:9092]"),
    ("advertise", "The address that clients are told to use"),
    ("metrics", "Serve metrics for Prometheus there"),
    ("page", "Address of the web UI [default: port 9088]"),
];

/// Gives an option its short text, or hides it from `-h`. Its whole text stays in `--help`.
pub(super) fn shorten(option: Arg) -> Arg {
    // The man page leaves out the text of a hidden option unless that is its long help.
    let whole = option.get_long_help().or(option.get_help()).cloned().unwrap_or_default();
    let first = FIRST_OPTIONS.into_iter().find(|(long, _)| option.get_long() == Some(*long));
    match first {
        Some((_, short)) => option.long_help(whole).help(short),
        None => option.long_help(whole).hide_short_help(true),
    }
}
