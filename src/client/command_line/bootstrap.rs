//! The `--bootstrap` option: where to find the cluster. All commands of all our tools take it in
//! the same form.
//!
//! A file of client properties can name the cluster, too. The command line wins over the
//! environment, and within each of them an address wins over a file.

use std::any::TypeId;
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;

use clap::builder::{OsStringValueParser, PathBufValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Parser};

use super::help::with_examples_last;
use crate::connection::Endpoint;
use crate::login::PropertiesFile;
use hutong_protocol::model::text::printable;
use hutong_tls::secret_file::meant;

/// The aliases of `--bootstrap`, which include the names that Kafka's own tools use.
const OTHER_NAMES: [&str; 3] = ["bootstrap-server", "brokers", "broker"];

/// An environment variable that sets the option for all commands in a terminal.
const VARIABLE: &str = "HUTONG_BOOTSTRAP";

/// clap's ids of `--bootstrap` and `--command-config`.
const ADDRESSES: &str = "bootstrap";
const FILE: &str = "command_config";

/// An option, a variable or a file that names the brokers of a cluster.
struct Source {
    name: String,
    /// The addresses, or why they can't be used.
    servers: Result<Vec<Endpoint>, String>,
}

/// The command line `P`, in which all commands also take `--bootstrap` by its other names and from
/// the environment.
pub fn command<P: Parser>() -> Command {
    in_all(plain::<P>(), &|argument| match argument.get_id() == ADDRESSES {
        true => argument.aliases(OTHER_NAMES).env(VARIABLE),
        false => argument,
    })
}

/// Parses a command line that was built by [`command`]. If options, variables and files name
/// different clusters, a line on standard error says which one is used.
///
/// # Errors
/// clap's error: what is wrong with the line, or the help text that it asks for.
pub fn parse<P: Parser>(
    line: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<P, clap::Error> {
    let line: Vec<OsString> = line.into_iter().map(Into::into).collect();
    let mut command = command::<P>();
    let mut matches = command.try_get_matches_from_mut(&line)?;
    let mut last = &matches;
    while let Some((_, inner)) = last.subcommand() {
        last = inner;
    }
    if let Ok(Some(addresses)) = last.try_get_many::<Endpoint>(ADDRESSES) {
        let file = properties_file(last);
        let mut servers: Vec<Endpoint> = addresses.cloned().collect();
        if let [first, others @ ..] = &sources(last, &servers, file.as_ref())[..] {
            let refuse = |why| command.error(ErrorKind::ValueValidation, why);
            servers = first.servers.clone().map_err(refuse)?;
            if let Some(note) = disagreement(&first.name, &servers, others) {
                let _ = writeln!(std::io::stderr(), "{}: {}", command.get_name(), printable(&note));
            }
        }
        matches = with_defaults::<P>(&servers, file).try_get_matches_from(&line)?;
    }
    P::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

/// The client properties of a command, if it takes any.
fn properties_file(matches: &ArgMatches) -> Option<PropertiesFile> {
    let typed = matches.try_get_one::<PropertiesFile>(FILE).ok()?;
    typed.cloned().or_else(PropertiesFile::of_variable)
}

/// Lists the options, variables and files that name a cluster. The first one in the list is used.
fn sources(matches: &ArgMatches, given: &[Endpoint], file: Option<&PropertiesFile>) -> Vec<Source> {
    let is_typed = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
    let option = is_typed(ADDRESSES)
        .then(|| Source { name: "--bootstrap".into(), servers: Ok(given.to_vec()) });
    let variable = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()).map(|text| {
        Source { name: VARIABLE.into(), servers: text.split(',').map(str::parse).collect() }
    });
    let is_needed = option.is_none() && variable.is_none();
    let mut filed = file.and_then(|file| {
        let name = format!("bootstrap.servers in {}", file.path().display());
        Some(Source { name, servers: file.servers(is_needed).transpose()? })
    });
    [option, filed.take_if(|_| is_typed(FILE)), variable, filed].into_iter().flatten().collect()
}

/// Builds the warning about options, variables or files that name another cluster than the one that
/// is used.
fn disagreement(name: &str, servers: &[Endpoint], others: &[Source]) -> Option<String> {
    let named = |name: &str, servers: &[Endpoint]| format!("{name} ({})", listed(servers));
    let is_used = |server: &Endpoint| {
        servers
            .iter()
            .any(|own| own.port == server.port && own.host.eq_ignore_ascii_case(&server.host))
    };
    let ignored = others.iter().filter_map(|other| {
        let servers = other.servers.as_ref().ok().filter(|all| !all.iter().any(is_used))?;
        Some(named(&other.name, servers))
    });
    let ignored = ignored.collect::<Vec<_>>().join(" or ");
    (!ignored.is_empty()).then(|| format!("{} counts, and not {ignored}", named(name, servers)))
}

/// Builds the command line with these servers as the default of `--bootstrap`. The properties file
/// is passed in already read, because a pipe can be read only once.
fn with_defaults<P: Parser>(servers: &[Endpoint], file: Option<PropertiesFile>) -> Command {
    // clap's defaults must be static. Leaking the text is harmless, since a process parses its
    // command line only once.
    let servers: &'static str = listed(servers).leak();
    in_all(plain::<P>(), &|argument| match (argument.get_id().as_str(), file.clone()) {
        (ADDRESSES, _) => argument.aliases(OTHER_NAMES).default_value(servers),
        (FILE, Some(file)) => {
            let as_read = OsStringValueParser::new().map(move |_| file.clone());
            argument.default_value("").value_parser(as_read)
        }
        _ => argument,
    })
}

/// The command line `P` with its examples last, and with paths that may begin with `~`.
fn plain<P: Parser>() -> Command {
    in_all(
        with_examples_last(P::command()),
        &|argument| match argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            true => argument.value_parser(PathBufValueParser::new().try_map(|path| meant(&path))),
            false => argument,
        },
    )
}

fn listed(servers: &[Endpoint]) -> String {
    servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn in_all(command: Command, change: &dyn Fn(Arg) -> Arg) -> Command {
    command.mut_args(change).mut_subcommands(|inner| in_all(inner, change))
}
