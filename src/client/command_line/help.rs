//! Puts the examples of each command at the end of its help, where a terminal still shows them.

use clap::Command;

/// Moves the examples out of the descriptions of a command and of those below it.
pub fn with_examples_last(command: Command) -> Command {
    let command = command.mut_subcommands(with_examples_last);
    let about = command.get_long_about().map(ToString::to_string).unwrap_or_default();
    let Some(at) = about.find("\n\nExample") else { return command };
    let examples = about[at..].trim_start().to_owned();
    let about = about[..at].to_owned();
    let last = command.get_after_long_help().map(|last| format!("\n\n{last}")).unwrap_or_default();
    command.long_about(about).after_long_help(format!("{examples}{last}")).after_help(examples)
}
