//! Replaces clap's tip about an unknown option or command, where that tip would mislead.
//!
//! clap only compares spellings. So it answers `get` with `set`, and has nothing to say about `-b`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, Error};

/// The verbs with which people ask to see something.
const READING_VERBS: [&str; 8] =
    ["list", "describe", "show", "status", "inspect", "get", "info", "ls"];

/// The names that other tools have for the option with a broker's address.
const ADDRESS_OPTIONS: [&str; 3] = ["-b", "--bootstrap-server", "--broker-list"];

/// Gives the error about the command line `line` a better tip, if there is one. `program` builds
/// all commands, which is only worth its time for such an error.
pub fn improve(mut error: Error, program: fn() -> Command, line: &[OsString]) -> Error {
    let unknown = |kind| error.get(kind).map(ToString::to_string);
    let option =
        unknown(ContextKind::InvalidArg).filter(|_| error.kind() == ErrorKind::UnknownArgument);
    let Some(typed) = option.or_else(|| unknown(ContextKind::InvalidSubcommand)) else {
        return error;
    };
    let mut program = program();
    // This gives each command its full name, and the options of the commands above it.
    program.build();
    let words = Vec::from_iter(line.iter().skip(1).filter_map(|word| word.to_str()));
    let before = words.iter().take_while(|word| **word != typed);
    let command =
        before.fold(&program, |command, word| command.find_subcommand(word).unwrap_or(command));
    let tip = reading_commands(command, &typed)
        .or_else(|| address_option(command, &typed))
        .or_else(|| without_option(command, &typed, &words));
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    } else if typed.starts_with("--") && !command.has_subcommands() {
        // The tip is to pass the word as a value behind `--`, but it was meant as an option.
        error.remove(ContextKind::Suggested);
    }
    error
}

/// For a verb that asks to see something, names the commands that only show things.
fn reading_commands(command: &Command, typed: &str) -> Option<String> {
    let reading = command.get_subcommands().filter(|sub| READING_VERBS.contains(&sub.get_name()));
    let names = Vec::from_iter(reading.filter_map(Command::get_bin_name));
    (READING_VERBS.contains(&typed) && !names.is_empty())
        .then(|| format!("try '{}'", names.join("' or '")))
}

/// For another tool's option with a broker's address, names where this command takes an address.
fn address_option(command: &Command, typed: &str) -> Option<String> {
    if !ADDRESS_OPTIONS.contains(&typed) {
        return None;
    }
    let has = |long: &&str| command.get_arguments().any(|arg| arg.get_long() == Some(*long));
    if let Some(long) = ["bootstrap", "listen"].into_iter().find(has) {
        return Some(format!("the option for the address is --{long} HOST:PORT"));
    }
    if command.has_subcommands() {
        return Some("write --bootstrap HOST:PORT behind the command's name".into());
    }
    let address = command.get_positionals().find(|arg| value_name(arg) == "HOST:PORT")?;
    Some(format!("try '{} {}'", command.get_bin_name()?, value_name(address)))
}

/// For an option such as `--topic`, shows how to write a value that this command takes without one.
fn without_option(command: &Command, typed: &str, words: &[&str]) -> Option<String> {
    let noun = if typed == "-t" { "topic" } else { typed.strip_prefix("--")? };
    let mut usage = command.get_bin_name()?.to_owned();
    // The NAME in `hutong topic create NAME` is that of a topic.
    let is_about_noun = usage.split(' ').nth(1) == Some(noun);
    for name in command.get_positionals().map(value_name) {
        if name.eq_ignore_ascii_case(noun) || (name == "NAME" && is_about_noun) {
            let value = value_of(typed, words).unwrap_or(name);
            return Some(format!("leave it out, as in '{usage} {value}'"));
        }
        usage = format!("{usage} {name}");
    }
    None
}

/// The value that was typed for an option: behind its `=`, or as the next word.
fn value_of<'a>(option: &str, words: &[&'a str]) -> Option<&'a str> {
    let joined = words.iter().find_map(|word| word.strip_prefix(option)?.strip_prefix('='));
    let next = words.iter().copied().skip_while(|word| *word != option).nth(1);
    joined.or(next.filter(|word| !word.starts_with('-')))
}

fn value_name(arg: &Arg) -> &str {
    let first = arg.get_value_names().and_then(<[_]>::first);
    first.map_or(arg.get_id().as_str(), |name| name.as_str())
}
